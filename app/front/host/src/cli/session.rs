//! Takes a command's samples from the session in whose shell it runs.

use std::{os::unix::net::UnixStream, sync::Arc, time::Duration};

use qd_diagnosis::{Coverage, text};
use qd_host_model::{Change, FindingEvent, HostState};
use qd_pane::service::SessionService;
use qd_watch::feed::{self, FeedUpdate, Updates};
use qd_watch_rules::DETECTION_TIME;

use super::sampling::{EXTENDED_TIME, Examination};

pub(crate) const SERVICE: SessionService = SessionService::new("host", |stream| {
    feed::subscribe().map_or(Ok(()), |updates| feed::write(updates, stream))
});

/// The updates that may still be the user's own after the root view has started.
const MAX_STALE_UPDATES: usize = 3;
/// Two samplers date the same change up to this far apart.
const CHANGE_TOLERANCE: Duration = Duration::from_secs(2);
/// From this many sockets on, the samples of a pane leave out ordinary connections.
const MAX_PANE_SOCKETS: usize = 2000;
const NO_ROOT_SAMPLES: &str = "This command sees less than the panes: it gets no samples from the root view";

fn socket_limit_notice() -> String {
    format!("The root view lists about {MAX_PANE_SOCKETS} sockets; for all, use sudo.")
}

/// Returns the updates of the session's host pane, or else of its root view.
pub(crate) fn connect() -> Option<Updates> {
    read_updates(qd_command::service::connect(SERVICE.name)?)
}

/// Returns an update of this command's session, or else of its tool, or else of another session of the account.
pub(crate) fn nearest_update() -> Option<FeedUpdate> {
    let first_update = |stream| read_updates(stream)?.next();
    (connect().and_then(|mut updates| updates.next()))
        .or_else(|| qd_command::service::connect_to_tool(SERVICE.name).and_then(first_update))
        .or_else(|| qd_command::service::connect_to_all(SERVICE.name).find_map(first_update))
}

fn read_updates(stream: UnixStream) -> Option<Updates> {
    stream.set_read_timeout(Some(feed::TIMEOUT)).ok()?;
    feed::read(stream)
}

/// Keeps the root helper's updates, up to the end of the root view.
pub(super) fn only_root(updates: Updates) -> Updates {
    let fresh = (updates.enumerate()).skip_while(|(index, next)| !next.is_root && *index < MAX_STALE_UPDATES);
    Box::new(fresh.map(|(_, next)| next).take_while(|next| next.is_root))
}

/// Makes the findings that are active at the start begin with the first update.
pub(super) fn with_initial_events(mut updates: Updates) -> Option<Updates> {
    let mut first = updates.next()?;
    let active = first.update.state.findings.iter().filter(|it| it.ended.is_none());
    first.update.events = active.cloned().map(FindingEvent::Began).collect();
    Some(Box::new(std::iter::once(first).chain(updates)))
}

impl From<FeedUpdate> for Examination {
    fn from(last: FeedUpdate) -> Self {
        Self {
            state: last.update.state,
            facts: last.facts,
            changes: last.changes,
            ..Self::default()
        }
    }
}

/// Returns the first update for which `is_enough` holds, given the time since the first. Rates are averages over that.
fn observe_until(
    mut updates: impl Iterator<Item = FeedUpdate>,
    is_enough: impl Fn(&FeedUpdate, Duration) -> bool,
) -> Option<Examination> {
    let mut last = updates.next()?;
    let first = Arc::clone(&last.update.state.sample);
    while !is_enough(&last, last.update.state.sample.uptime.saturating_sub(first.uptime)) {
        last = updates.next()?;
        Arc::make_mut(&mut last.update.state).previous = Some(Arc::clone(&first));
    }
    Some(last.into())
}

/// Returns whether the sampler has had the time to read logs and changes.
fn is_settled(last: &FeedUpdate) -> bool {
    last.update.state.sample.uptime >= last.first_uptime + EXTENDED_TIME
}

pub(crate) fn has_problems(state: &HostState) -> bool {
    state.findings.iter().any(|finding| qd_watch::is_problem(finding))
}

pub(super) fn observe(updates: impl Iterator<Item = FeedUpdate>, duration: Duration) -> Option<Examination> {
    observe_until(updates, |_, elapsed| elapsed >= duration)
}

/// Returns the pane's state after a duration. A sampler that has just started gets its time first.
pub(super) fn observe_settled(updates: Updates, duration: Duration) -> Option<Examination> {
    observe_until(updates, |last, elapsed| is_settled(last) && elapsed >= duration)
}

/// Returns the pane's problems at once. Without any it waits, since a fault may be too new for the rules.
pub(super) fn diagnose(updates: impl Iterator<Item = FeedUpdate>) -> Option<Examination> {
    observe_until(updates, |last, elapsed| {
        is_settled(last) && (has_problems(&last.update.state) || elapsed >= DETECTION_TIME)
    })
}

/// Returns the gap in a verdict that was reached without the root view, although that is on.
pub(super) fn missing_root_gap() -> Coverage {
    Coverage::hidden("root view", text!("{}", NO_ROOT_SAMPLES.to_owned())).with_remedy(text!("run it with sudo"))
}

impl Examination {
    pub(super) fn add_notice(&mut self, notice: String) {
        Arc::make_mut(&mut Arc::make_mut(&mut self.state).sample)
            .notices
            .push(notice);
    }

    pub(super) fn with_socket_notice(mut self) -> Self {
        if self.state.sample.sockets.len() >= MAX_PANE_SOCKETS {
            self.add_notice(socket_limit_notice());
        }
        self
    }

    /// Returns whether the root view has left sockets out.
    pub(super) fn lacks_sockets(&self) -> bool {
        self.state.sample.notices.contains(&socket_limit_notice())
    }

    /// Marks the result of a command that could not use the root view.
    pub(super) fn without_root_view(mut self) -> Self {
        self.facts.add_gap(missing_root_gap());
        self.add_notice(format!("{NO_ROOT_SAMPLES}; run it with sudo."));
        self
    }

    /// Adds the changes that the pane lacks, because it keeps fewer and for one day only.
    pub(super) fn add_changes(&mut self, others: &[Change]) {
        let is_same = |a: &Change, b: &Change| {
            a.kind == b.kind
                && a.subject == b.subject
                && a.time.since(b.time).max(b.time.since(a.time)) <= CHANGE_TOLERANCE
        };
        let missing = others
            .iter()
            .filter(|other| !self.changes.iter().any(|own| is_same(own, other)));
        let mut all = Vec::from_iter(self.changes.iter().chain(missing).cloned());
        all.sort_by_key(|change| std::cmp::Reverse(change.time));
        self.changes = all.into();
    }
}
