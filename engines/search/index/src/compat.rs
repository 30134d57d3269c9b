//! Deprecated aliases of renamed items.

use regex_syntax::hir::Hir;

use crate::{CancelToken, Query, plan_hir};

/// The former name of [`crate::QueryResult`].
#[deprecated(note = "renamed to `QueryResult`")]
pub type Answer = crate::QueryResult;

/// The former name of [`crate::DirectoryIndex`].
#[deprecated(note = "renamed to `DirectoryIndex`")]
pub type Below = crate::DirectoryIndex;

/// The former name of [`crate::IndexHome`].
#[deprecated(note = "renamed to `IndexHome`")]
pub type Home = crate::IndexHome;

/// The former name of [`crate::WatcherConfig`].
#[deprecated(note = "renamed to `WatcherConfig`")]
pub type Manners = crate::WatcherConfig;

/// The former name of [`crate::IndexLocation`].
#[deprecated(note = "renamed to `IndexLocation`")]
pub type Place = crate::IndexLocation;

/// The former name of [`crate::WatcherStatus`].
#[deprecated(note = "renamed to `WatcherStatus`")]
pub type Watching = crate::WatcherStatus;

/// The former name of [`crate::QueryRequest`].
#[deprecated(note = "renamed to `QueryRequest`")]
pub type Ask<'a> = crate::QueryRequest<'a>;

/// The former name of [`CancelToken`].
#[deprecated(note = "renamed to `CancelToken`")]
pub type Wanted<'a> = CancelToken<'a>;

/// The former name of [`plan_hir`].
#[deprecated(note = "renamed to `plan_hir`")]
pub fn of_hir(hir: &Hir) -> Query {
    plan_hir(hir)
}

impl<'a> CancelToken<'a> {
    /// The former name of [`CancelToken::NEVER`].
    #[deprecated(note = "renamed to `NEVER`")]
    pub const ALWAYS: CancelToken<'static> = CancelToken::NEVER;

    /// The former name of [`CancelToken::from_fn`].
    #[deprecated(note = "renamed to `from_fn`")]
    pub fn so_long(is_wanted: &'a (dyn Fn() -> bool + Sync)) -> Self {
        Self::from_fn(is_wanted)
    }
}
