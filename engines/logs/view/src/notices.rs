//! Warnings that a view's entries may not be in time order.

use std::sync::Arc;

use qd_logs_entry::internal::EntryOrder;

use crate::source::{Kind, Source};

/// The logs here were written by this machine, so its zone is not a guess.
const LOCAL_LOG_DIRECTORY: &str = "/var/log";

/// Returns a notice if a pipe is newest first.
pub(crate) fn pipe_order(source: &Source) -> Option<String> {
    let Kind::File(store) = &source.kind else { return None };
    let is_reversed = source.index().profile.as_ref()?.order == EntryOrder::NewestFirst;
    let notice = "entries are newest first, and a pipe keeps its order, so the last ones are the oldest: \
                  save them to a file to have them sorted";
    (is_reversed && store.load().is_pipe()).then(|| notice.to_owned())
}

/// Returns the ID of the first source whose times lack the zone that another's have, with a warning.
pub(crate) fn mixed_zones(sources: &[Arc<Source>]) -> Option<(u32, String)> {
    let has_zone = |source: &Source| source.index().profile.as_ref().and_then(|profile| profile.has_zone);
    let zoned = sources.iter().find(|source| has_zone(source) == Some(true))?;
    let is_local = |source: &Source| source.path().is_some_and(|path| path.starts_with(LOCAL_LOG_DIRECTORY));
    let mut guessed = sources
        .iter()
        .filter(|source| has_zone(source) == Some(false) && source.is_zone_assumed() && !is_local(source));
    let first = guessed.next()?;
    let subject = match guessed.count() {
        0 => "its times".to_owned(),
        others => format!("its times and those of {others} more"),
    };
    let warning = format!(
        "{subject} have no time zone, unlike those of {}, and are merged as local time: set the time zone (--timezone) \
         if that is wrong",
        zoned.name
    );
    Some((first.id, warning))
}
