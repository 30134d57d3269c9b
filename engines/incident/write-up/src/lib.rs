//! The write-up of a session's incidents, on its host and in its clusters.
//!
//! The recorded windows of facts are diagnosed again, in their order (`replay`). That gives each outage with its cause
//! and its victims, also after its findings are gone. The records add what users did (`timeline`), and the
//! histories of the victims how many requests failed (`losses`).

mod cause;
mod impact;
mod involved;
mod losses;
mod outage;
mod page;
mod recording;
mod replay;
#[cfg(test)]
mod tests;
mod text;
mod timeline;

use std::time::Duration;

use qd_core::{TimeContext, Timestamp};
use qd_diagnosis::Window;
use qd_history_store::HistoryStore;
use qd_host_model::Change;
use qd_recorder::Reader;
use qd_redact::Redactor;

use crate::{
    outage::Outage,
    page::Page,
    recording::Recording,
    replay::{Origin, Replay},
    text::Formatter,
};

/// An outage that ended this long ago is still written up. The host keeps its changes for as long.
const LOOKBACK: Duration = Duration::from_secs(24 * 3600);
/// A finding is detected some seconds after its start, to which `t c` moves the time cursor.
const CURSOR_TOLERANCE: Duration = Duration::from_secs(30);

/// The material of a write-up.
#[derive(Debug, Default)]
pub struct Sources<'a> {
    /// A session's recording or a bundle, or the reason why it cannot be read.
    pub recording: Option<Result<&'a Reader, &'a str>>,
    /// The histories of a running session, whose last seconds are not recorded yet.
    pub histories: Option<&'a HistoryStore>,
    /// The host's facts at `now`. They are used if the recording lacks them.
    pub present: Option<&'a Window>,
    /// The host's changes.
    pub changes: &'a [Change],
    /// The present, or the end of a bundle.
    pub now: Timestamp,
    /// A past time whose outage leads. Outages that began after it are left out.
    pub cursor: Option<Timestamp>,
    /// Outages that ended before this time are left out (default: a day before the cursor or `now`).
    pub since: Option<Timestamp>,
    /// The start of the bundle that goes with the write-up.
    pub bundle_start: Option<Timestamp>,
}

/// Returns the write-up in Markdown, with `host_report` as its appendix. Blocks on the disk.
///
/// Without an outage it returns the host report, followed by the recent faults of databases and the user's notes. All
/// text but `host_report` is redacted here, and foreign text is enclosed in code.
#[must_use]
pub fn write_up(sources: &Sources<'_>, host_report: &str, rules: &Redactor) -> String {
    let clock = TimeContext::local(sources.now);
    let since = sources.since.unwrap_or(sources.focus().before(LOOKBACK));
    let mut recording = Recording::new(sources.recording);
    let mut replay = Replay::new(&clock);
    recording.replay(since, sources.focus(), &mut replay);
    if let Some(window) = sources
        .present
        .filter(|window| !replay.has_recent_host_window(window.end))
    {
        replay.add(Origin::Host, window);
    }
    let outages = select(replay.outages(), sources, since);
    let start = outages.first().map_or(sources.focus(), |lead| lead.since);
    let records = recording.actions(start.before(timeline::CHANGES_LEAD).max(since.min(start)));
    let histories = outages.first().map(|lead| recording.histories(lead, sources.histories));
    let page = Page {
        format: Formatter { rules, clock: &clock },
        sources,
        replay: &replay,
        records: &records,
        histories: &histories.unwrap_or_default(),
        gaps: &recording.into_gaps(),
    };
    page.render(&outages, host_report)
}

impl Sources<'_> {
    fn focus(&self) -> Timestamp {
        self.cursor.unwrap_or(self.now)
    }
}

/// Returns the outages to write up, the leading one first.
fn select<'a>(mut outages: Vec<&'a Outage>, sources: &Sources<'_>, since: Timestamp) -> Vec<&'a Outage> {
    let focus = sources.focus();
    outages.retain(|outage| outage.last_seen >= since && outage.since <= focus.after(CURSOR_TOLERANCE));
    outages.sort_by_key(|outage| {
        let is_current = outage.is_running(sources.now) || outage.last_harm >= focus;
        // A unit that failed last week is still down, and must not displace the outage that was just repaired.
        let last_event = if is_current { outage.since } else { outage.last_harm };
        std::cmp::Reverse((is_current && outage.fails_requests(), last_event))
    });
    outages
}
