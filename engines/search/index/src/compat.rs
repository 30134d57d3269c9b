//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use regex_syntax::hir::Hir;

use crate::{CancelToken, Query, plan_hir};
#[deprecated(note = "renamed to `QueryResult`")]
pub type Answer = crate::QueryResult;
#[deprecated(note = "renamed to `DirectoryIndex`")]
pub type Below = crate::DirectoryIndex;
#[deprecated(note = "renamed to `IndexHome`")]
pub type Home = crate::IndexHome;
#[deprecated(note = "renamed to `WatcherConfig`")]
pub type Manners = crate::WatcherConfig;
#[deprecated(note = "renamed to `IndexLocation`")]
pub type Place = crate::IndexLocation;
#[deprecated(note = "renamed to `WatcherStatus`")]
pub type Watching = crate::WatcherStatus;
#[deprecated(note = "renamed to `QueryRequest`")]
pub type Ask<'a> = crate::QueryRequest<'a>;
#[deprecated(note = "renamed to `CancelToken`")]
pub type Wanted<'a> = CancelToken<'a>;
#[deprecated(note = "renamed to `plan_hir`")]
pub fn of_hir(hir: &Hir) -> Query {
    plan_hir(hir)
}

impl<'a> CancelToken<'a> {
    #[deprecated(note = "renamed to `NEVER`")]
    pub const ALWAYS: CancelToken<'static> = CancelToken::NEVER;

    #[deprecated(note = "renamed to `from_fn`")]
    pub fn so_long(is_wanted: &'a (dyn Fn() -> bool + Sync)) -> Self {
        Self::from_fn(is_wanted)
    }
}
