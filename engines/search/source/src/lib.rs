//! Searchable sources. A pane implements [`Source`], or fills [`Texts`], and [`run::search`] runs a [`Query`] over it.
//!
//! This crate has no runtime and no index, so offering a source does not link the search engine.

mod haystack;
mod query;
pub mod results;
pub mod run;
mod text;
mod token;
mod work;

pub use haystack::{Haystack, Kind, Scope, Source};
pub use query::{Case, CompiledQuery, Field, Query, QueryError, shell_quote};
pub use results::{Entry, Position, Results};
pub use text::{Text, Texts};
pub use token::{Generations, Token};
pub use work::{Fault, IndexUnavailable, Progress, VisitResult, Visitor, Work};
