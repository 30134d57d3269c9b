//! Search as you type. A query runs over any set of sources (files, scrollback, logs, history or any other
//! [`Haystack`]), is cancelled by the next keystroke, and stores its results in bounded memory. [`replace`] adds
//! replacement with a preview and a multi-file undo.
//!
//! This crate has no UI. Panes use [`engine::LiveEngine`]. Without it, call [`Query::compile`], then [`run::search`] on
//! your own thread, then [`paging::page`].

pub mod engine;
mod files;
mod history;
mod index;
pub mod paging;
pub mod replace;
pub mod saved;
#[cfg(test)]
mod tests;
mod watcher;

pub use files::{Candidates, Files};
pub use history::ShellHistory;
pub use index::TreeIndex;
pub use qd_search_source::{
    Case, CompiledQuery, Entry, Fault, Field, Generations, Haystack, IndexUnavailable, Kind, Position, Progress, Query,
    QueryError, Results, Scope, Source, Text, Texts, Token, VisitResult, Visitor, Work, results, run, shell_quote,
};
pub use watcher::{TreeChanges, TreeWatcher};
