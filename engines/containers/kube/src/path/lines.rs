//! Measures how the messages of a node's pods relate to the symptom. It does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use qd_catalog::{Catalog, Tag, named_request};
use qd_core::Timestamp;
use qd_diagnosis::{LineRate, Mark, Series, Symptom};
use qd_host_model::evidence::{ErrorClass, UpstreamReport};

use super::{graph::Node, survey::Survey};
use crate::findings::{
    activity::{ContainerLog, LogTarget, LoggedMessage, LoggedRequest, PERIOD, route},
    is_telemetry,
};

/// An error is logged shortly before or after its request, and the node has its own clock.
const TIME_TOLERANCE: Duration = Duration::from_millis(1200);
/// Without a symptom, a line or request of this age still shows the present state.
pub(super) const RECENT: Duration = Duration::from_secs(180);
/// The cause is logged at most this long before the first failed request ends, which may have waited for a timeout.
const MAX_LEAD: Duration = Duration::from_secs(10);
/// The most messages of one node that become facts. Those that were logged last are kept.
const MAX_LINES: usize = 32;
/// Fewer earlier lines may be an earlier failure, and do not show that a message is usual.
const MIN_USUAL_LINES: u64 = 3;

/// A message that reports trouble, in all replicas of a workload.
pub(super) struct Line<'a> {
    /// The first container that has logged it.
    pub(super) target: &'a LogTarget,
    pub(super) message: &'a LoggedMessage,
    pub(super) times: RangeInclusive<Timestamp>,
    pub(super) series: Series,
    /// Whether it is new and goes with the affected requests. Without a symptom, whether it is recent.
    pub(super) is_current: bool,
}

impl Line<'_> {
    pub(super) fn class(&self) -> ErrorClass {
        self.message.entry.message.class
    }

    /// Returns the entry as one line, which is not redacted.
    pub(super) fn text(&self) -> &str {
        &self.message.entry.message.text
    }

    /// Returns whether it reports a call that has failed.
    pub(super) fn is_about_call(&self) -> bool {
        let is_from_library = || {
            Catalog::current()
                .programs()
                .any(|server| server.is_client_error(self.text()))
        };
        self.series.has(Mark::PassedOn) || self.series.has(Mark::Relay) || is_from_library()
    }
}

fn is_delay(message: &LoggedMessage) -> bool {
    message.is_slow_statement || message.entry.meaning.has(Tag::Delay)
}

/// Returns whether a message could explain harm. A mere warning may be logged for every request, so it needs a class.
fn is_trouble(message: &LoggedMessage) -> bool {
    let entry = &message.entry;
    let is_specific = entry.meaning.has(Tag::Trouble) && entry.message.class < ErrorClass::Other;
    let is_crash = entry.meaning.has(Tag::Crash) || entry.meaning.has(Tag::OomKill);
    (message.is_failure || is_specific || is_crash || is_delay(message)) && !is_telemetry(&entry.message.text)
}

pub(super) fn is_during(request: &RangeInclusive<Timestamp>, time: Timestamp) -> bool {
    (request.start().before(TIME_TOLERANCE)..=request.end().after(TIME_TOLERANCE)).contains(&time)
}

/// Returns the requests that a node has logged while the affected ones ran.
pub(super) fn requests_during<'a>(survey: &'a Survey, node: &'a Node, symptom: &Symptom) -> Vec<&'a LoggedRequest> {
    let requests = survey.logs_of(node).flat_map(|log| &log.requests);
    let is_simultaneous = |logged: &&LoggedRequest| symptom.requests.iter().any(|own| is_during(own, logged.time));
    requests.filter(is_simultaneous).collect()
}

fn wording_marks(message: &LoggedMessage) -> [(Mark, bool); 12] {
    use ErrorClass::{Limit, Locked, Lookup, Other, Refused, Reset, TimedOut, Unreachable};
    let (error, meaning) = (&message.entry.message, &message.entry.meaning);
    let is_network = matches!(error.class, Lookup | Refused | Reset | TimedOut | Unreachable);
    // A stack trace's cause follows the ellipsis.
    let is_generic = meaning.has(Tag::Generic) && !error.text.contains('…');
    let is_rejection = error.is_client_fault || meaning.has(Tag::Rejection) || meaning.has(Tag::BadInput);
    let is_relay = error.upstream == Some(UpstreamReport::Failed) && (is_network || is_generic);
    [
        (Mark::Error, message.is_failure),
        (Mark::Specific, error.class < Other || is_delay(message)),
        (
            Mark::Systemic,
            error.class.is_systemic() && !is_network && !is_rejection,
        ),
        (Mark::Limit, matches!(error.class, Limit | Locked)),
        (Mark::Generic, is_generic),
        (Mark::Relay, is_relay),
        (Mark::PassedOn, is_network || meaning.has(Tag::PeerFailure)),
        (Mark::Peer, message.peer().is_some()),
        (Mark::Rejection, is_rejection),
        (Mark::BadInput, meaning.has(Tag::BadInput)),
        (
            Mark::ClientFault,
            error.is_client_fault || meaning.has(Tag::ClientStatus),
        ),
        (Mark::Declined, meaning.has(Tag::Declined)),
    ]
}

/// The circumstances in which messages are measured.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) symptom: Option<&'a Symptom>,
    /// When the investigation started.
    pub(super) start: Timestamp,
    /// The route of the requests that were sent.
    pub(super) route: &'a str,
}

impl Context<'_> {
    /// `times` is sorted.
    fn series(&self, message: &LoggedMessage, times: &[Timestamp], position: usize) -> Series {
        let count_from = |start: Timestamp| (times.len() - times.partition_point(|time| *time < start)) as u64;
        let accompanies = |request: &RangeInclusive<Timestamp>| times.iter().any(|time| is_during(request, *time));
        let requests = self.symptom.map_or(&[][..], |symptom| &symptom.requests[..]);
        let onset = self.symptom.and_then(|symptom| symptom.since);
        let recent_start = onset.map_or(self.start.before(RECENT), |onset| onset.before(MAX_LEAD));
        let recent = count_from(recent_start);
        let first = times.first().copied().unwrap_or(recent_start);
        let is_at_onset = onset.is_some_and(|onset| (recent_start..onset.after(MAX_LEAD)).contains(&first));
        let circumstances = [
            (Mark::AtOnset, is_at_onset),
            (Mark::AtLastRequest, requests.last().is_some_and(accompanies)),
        ];
        let marks = circumstances.into_iter().chain(wording_marks(message));
        Series {
            level: message.level,
            marks: marks.filter_map(|(mark, holds)| holds.then_some(mark)).collect(),
            count: times.len() as u64,
            recent: LineRate::new(recent, self.start.since(recent_start).min(PERIOD).as_secs().max(1)),
            usual: LineRate::new(times.len() as u64 - recent, recent_start.since(first).as_secs()),
            new_count: count_from(self.start),
            compared_requests: requests.len() as u64,
            matched_requests: requests.iter().filter(|request| accompanies(request)).count() as u64,
            position,
            ..Series::default()
        }
    }

    /// Returns whether a message announces a state that still holds, and that fits the symptom.
    fn is_lasting(&self, log: &ContainerLog, message: &LoggedMessage) -> bool {
        let Some(symptom) = self.symptom else { return false };
        if !log.is_lasting(message) {
            return false;
        }
        // A proxy that has served requests since has other backends, and the one that is down may not be this path's.
        let is_later_success = |request: &LoggedRequest| {
            request.is_success() && Some(&request.time.before(TIME_TOLERANCE)) > message.times.last()
        };
        !message.is_backend_down() || symptom.status >= Some(502) && !log.requests.iter().any(is_later_success)
    }

    /// Returns whether a server gives its reason for refusing the very request. It takes that for the client's fault.
    fn explains_refusal(&self, message: &LoggedMessage) -> bool {
        let status = self.symptom.and_then(|symptom| symptom.status);
        match named_request(&message.entry.message.text) {
            Some(path) => matches!(status, Some(400..=498)) && route(path) == self.route,
            // Scanners get 403 and 404 all the time, so only then must the line name the request.
            None => status == Some(400) && message.entry.meaning.has(Tag::Trouble),
        }
    }

    /// Returns the messages of a node that report trouble, the latest first.
    pub(super) fn lines<'a>(&self, survey: &'a Survey, node: &'a Node) -> Vec<Line<'a>> {
        let mut groups = BTreeMap::new();
        let mut lasting = BTreeSet::new();
        for log in survey.logs_of(node) {
            let messages = log.messages.iter().enumerate();
            for (position, message) in messages {
                if self.is_lasting(log, message) {
                    lasting.insert((&log.target.workload, &message.template));
                } else if !is_trouble(message) && !self.explains_refusal(message) {
                    continue;
                }
                let group = groups.entry((&log.target.workload, &message.template));
                let (.., times) = group.or_insert((&log.target, message, position, Vec::<Timestamp>::new()));
                times.extend(message.times.iter().copied());
            }
        }
        let mut lines = Vec::new();
        for (target, message, position, mut times) in groups.into_values() {
            times.sort();
            let (Some(&first), Some(&last)) = (times.first(), times.last()) else {
                continue;
            };
            let mut series = self.series(message, &times, position);
            if lasting.contains(&(&target.workload, &message.template)) {
                series.marks.insert(Mark::Lasting);
            }
            let is_current = match self.symptom {
                Some(symptom) => {
                    series.is_coincident() && (symptom.since.is_none() || series.usual.count < MIN_USUAL_LINES)
                }
                None => series.recent.count > 0,
            };
            lines.push(Line {
                target,
                message,
                times: first..=last,
                series,
                is_current,
            });
        }
        lines.sort_by_key(|line| std::cmp::Reverse(*line.times.end()));
        lines.truncate(MAX_LINES);
        lines
    }
}
