//! The harm that callers suffer, and the thresholds at which logged requests count as failing.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use qd_catalog::Tag;
use qd_core::Timestamp;
pub(crate) use qd_diagnosis::Symptom;
use qd_diagnosis::Text;
use qd_watch_evidence::{LogEntry, LoggedRequest};
use qd_watch_rules::quote;

use crate::log_wording::{is_about_path, named_request, rejection_status};

/// The time in which the user's own tries are looked for.
pub(crate) const RECENT: Duration = Duration::from_secs(15 * 60);
pub(crate) const NOTICEABLE: Duration = Symptom::NOTICEABLE;
pub(crate) const SLOW: Duration = Symptom::SLOW;
/// The latest failed requests that log lines are compared with.
pub(crate) const MAX_COMPARED: usize = Symptom::MAX_COMPARED;
pub(crate) const MIN_SUCCESSES: usize = 10;
const MAX_PATH_CHARS: usize = 60;
/// The most time between a rejected request and its error, since logs round times and collectors add a delay.
pub(crate) const MAX_ERROR_OFFSET: Duration = Duration::from_secs(2);

/// The state of the target's requests.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Traffic {
    pub(crate) symptom: Option<Symptom>,
    /// Whether requests are known to succeed.
    pub(crate) is_serving: bool,
    /// The path of the requests in question, unless all are.
    pub(crate) path: Option<String>,
    /// The times of the last requests for the URL, if there has been no other traffic since.
    pub(crate) last_tries: Vec<RangeInclusive<Timestamp>>,
    /// A clause about the client or other path that has most of the requests.
    pub(crate) main_source: Option<Text>,
    /// The number of recent server errors that have ceased, and the time of the last.
    pub(crate) past_failures: Option<(usize, Timestamp)>,
    /// The latest outage, if it is over.
    pub(crate) ended: Option<EndedFailures>,
    /// The time, status and path of the logged requests that got 403 or 404.
    pub(crate) rejected: Vec<(Timestamp, u16, String)>,
    /// The lines that the symptom counts, if it comes from the service's own log.
    pub(crate) failed_work: FailedWork,
    /// The time of the last success in the entry's own log.
    pub(crate) last_success: Option<Timestamp>,
}

/// A request in an access log.
#[derive(Clone, Copy)]
pub(crate) struct Logged<'a> {
    pub(crate) time: Timestamp,
    pub(crate) duration: Duration,
    pub(crate) request: &'a LoggedRequest,
}

impl Logged<'_> {
    /// Returns whether this or an earlier investigation has sent it.
    pub(crate) fn is_ours(&self) -> bool {
        self.request.caller.contains("qd-why")
    }

    pub(crate) fn name(&self) -> String {
        request_name(self.request.method.as_deref().unwrap_or("request"), &self.request.path)
    }

    /// Servers date a request by its start or by its end.
    pub(crate) fn span(&self) -> RangeInclusive<Timestamp> {
        self.time.before(self.duration)..=self.time.after(self.duration)
    }
}

impl Traffic {
    /// Returns false for a log entry that is about another request.
    pub(crate) fn concerns(&self, entry: &LogEntry) -> bool {
        named_request(&entry.message.text)
            .zip(self.path.as_deref())
            .is_none_or(|(named, own)| named == own)
            && !self.is_other_rejection(entry)
            && !self.failed_work.is_strangers(entry)
    }

    /// Returns whether an entry is the reason for a 403 or 404, while callers suffer something else.
    fn is_other_rejection(&self, entry: &LogEntry) -> bool {
        let (Some(symptom), Some(status), Some(logged)) = (&self.symptom, rejection_status(entry), entry.time) else {
            return false;
        };
        let near = logged.before(MAX_ERROR_OFFSET)..=logged.after(MAX_ERROR_OFFSET);
        symptom.status != Some(status)
            && self.rejected.iter().any(|(time, own, path)| {
                *own == status && near.contains(time) && is_about_path(&entry.message.text, path)
            })
    }
}

pub(crate) fn request_name(method: &str, path: &str) -> String {
    format!("{} {}", quote(method, 10), quote(path, MAX_PATH_CHARS))
}

/// Groups requests by their method, if the user has named their path.
pub(crate) fn by_method<'a>(tries: &[Logged<'a>], is_named: bool) -> Vec<Vec<Logged<'a>>> {
    let mut by_method = BTreeMap::<_, Vec<_>>::new();
    for it in tries {
        // Scanners send anything to the front page.
        let is_apart = is_named && it.request.path != "/";
        by_method
            .entry(it.request.method.as_ref().filter(|_| is_apart))
            .or_default()
            .push(*it);
    }
    by_method.into_values().collect()
}

/// Returns the failed ones of some requests, if they are the last tries on a quiet site or a share that continues.
pub(crate) fn failures<'a>(tries: &[Logged<'a>], is_named: bool, now: Timestamp) -> Option<Vec<Logged<'a>>> {
    // A person repeats the request that fails, and a scanner tries the next path.
    let is_same = |it: &Logged<'_>| {
        tries
            .last()
            .is_some_and(|last| (&it.request.caller, &it.request.path) == (&last.request.caller, &last.request.path))
    };
    let repeats = tries
        .iter()
        .rev()
        .take_while(|it| is_same(it) && it.request.status >= 400 && !it.request.path.contains("/."))
        .count();
    let is_refused_to_all = tries.len() >= MIN_SUCCESSES
        && tries
            .iter()
            .rev()
            .take(3 * MIN_SUCCESSES)
            .all(|it| matches!(it.request.status, 400..=403 | 407 | 429 | 499));
    let is_named = is_named || repeats >= 2 && tries.last()?.time < now || is_refused_to_all;
    let is_failed = |it: &Logged<'_>| match it.request.status {
        501 | 505 | 444 | 408 => false,
        404 | 405 => is_named && it.request.path != "/",
        413 | 500.. => true,
        status => is_named && status >= 400,
    };
    let (first, last) = (tries.iter().position(is_failed)?, tries.iter().rposition(is_failed)?);
    let failed = Vec::from_iter(tries.iter().copied().filter(is_failed));
    let (successes, status) = (tries.len() - 1 - last, tries[last].request.status);
    if successes == 0 && tries[last].time < now {
        return Some(failed);
    }
    let continues = successes < 4 * (last - first + 1) / failed.len();
    let one_in = match status {
        // A server error that recurs while we watch is not over, so a smaller share counts.
        500.. if tries[last].time >= now => 100,
        500.. => 40,
        _ => 5,
    };
    let is_frequent = failed.len() * one_in >= (tries.len() - first).max(tries.len().min(100));
    // A client that is refused while others are served has a problem of its own.
    let refused = BTreeSet::from_iter(failed.iter().map(|it| &it.request.caller));
    let others = BTreeSet::from_iter(tries[first..].iter().map(|it| &it.request.caller)).len() - refused.len();
    (failed.len() >= 3 && continues && is_frequent && (status >= 500 || refused.len() > others)).then_some(failed)
}

/// Failures that no longer occur.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct EndedFailures {
    /// A clause: `GET /cart got 502`.
    pub(crate) text: Text,
    pub(crate) count: usize,
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
    /// A clause about the change that has ended them, if it is known.
    pub(crate) repair: Option<Text>,
    /// Whether a request has succeeded since.
    pub(crate) is_confirmed: bool,
}

/// The texts of the log lines that a symptom counts as failures.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct FailedWork(pub(crate) BTreeSet<String>);

impl FailedWork {
    pub(crate) fn contains(&self, entry: &LogEntry) -> bool {
        self.0.contains(&entry.message.text)
    }

    /// Returns whether an entry is the refusal of a client that has no part in these failures.
    pub(crate) fn is_strangers(&self, entry: &LogEntry) -> bool {
        let is_client_fault = || entry.message.is_client_fault || entry.meaning().has(Tag::ClientFault);
        !self.0.is_empty() && !self.contains(entry) && is_client_fault()
    }
}
