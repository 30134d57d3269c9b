//! Search as you type. A query runs over any set of sources (files, scrollback, logs, history or any other
//! [`Haystack`]), is cancelled by the next keystroke, and stores its results in bounded memory. [`replace`] adds
//! replacement with a preview and a multi-file undo.
//!
//! This crate has no UI. Panes use [`engine::LiveEngine`]. Without it, call [`Query::compile`], then [`run::search`] on
//! your own thread, then [`paging::page`].

mod compat;
pub mod engine;
mod files;
mod haystack;
mod history;
mod index;
pub mod paging;
mod query;
pub mod replace;
pub mod results;
pub mod run;
pub mod saved;
mod text;
mod token;
mod watcher;
mod work;

pub use files::{Candidates, Files, IndexUnavailable};
pub use haystack::{Haystack, Kind, Scope, Source};
pub use history::ShellHistory;
pub use index::TreeIndex;
pub use query::{Case, CompiledQuery, Field, Query, QueryError, shell_quote};
pub use results::{Entry, Position, Results};
pub use text::{Text, Texts};
pub use token::{Generations, Token};
pub use watcher::{TreeChanges, TreeWatcher};
pub use work::{Fault, Progress, VisitResult, Visitor, Work};

#[allow(deprecated)]
pub use compat::{Compiled, Go, Place, Silence, keep, look};
