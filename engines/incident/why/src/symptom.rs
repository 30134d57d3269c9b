//! Decides from our own requests and from access logs what the callers suffer. It does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use qd_core::{HumanDuration, Timestamp};
pub(crate) use qd_diagnosis::Symptom;
use qd_diagnosis::{Text, text};
use qd_watch_evidence::{LogEntry, LoggedRequest};
use qd_watch_rules::quote;
use url::Url;

use crate::{
    logs::{ServiceLog, is_about_path, named_request, rejection_status},
    network::Response,
    recovery::{EndedFailures, Recovery, Repair},
    response,
    suspect::Harm,
    work::FailedWork,
};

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
    fn span(&self) -> RangeInclusive<Timestamp> {
        self.time.before(self.duration)..=self.time.after(self.duration)
    }
}

impl Traffic {
    /// Judges the responses, and the first access log on the path. The investigation began at `now`.
    pub(crate) fn new(
        url: Option<&Url>,
        responses: &[Response],
        logs: &[ServiceLog],
        repairs: &[Repair],
        now: Timestamp,
    ) -> Self {
        let mut with_ours = logged_requests(logs, url, responses, now);
        let all = Vec::from_iter(with_ours.iter().copied().filter(|logged| !logged.is_ours()));
        with_ours.retain(|logged| url.is_none_or(|url| url.path() == logged.request.path));
        let for_path = |path: &str| Vec::from_iter(all.iter().copied().filter(|it| it.request.path == path));
        let tries = url.map_or_else(|| all.clone(), |url| for_path(url.path()));
        let rejected = all.iter().filter(|it| matches!(it.request.status, 403 | 404));
        let mut traffic = Self {
            rejected: rejected
                .map(|it| (it.time, it.request.status, it.request.path.clone()))
                .collect(),
            path: url.map(|it| it.path().to_owned()),
            ..Self::default()
        };
        traffic.main_source = crate::load::main_source(logs, url.map(Url::path), now);
        traffic.symptom = url.and_then(|url| from_responses(url, responses));
        if let Some(symptom) = traffic.symptom.as_mut().filter(|it| it.harm == Harm::Failure) {
            symptom.since = onset(&tries);
            symptom.new_failures = count_new(&tries, symptom.status, now);
            return traffic;
        }
        // A redirect or a request for credentials may come from the proxy alone.
        let are_all_served = responses.iter().all(|own| matches!(own.status, Some(200..300)));
        let recovery = Recovery {
            repairs,
            own_successes: if are_all_served { responses.len() } else { 0 },
            is_named: url.is_some(),
            now,
        };
        let (current, ended) = recovery.separate(&with_ours);
        traffic.ended = ended;
        // The page itself may load, while its scripts or its form fail.
        let linked = url
            .zip(responses.first())
            .map(|(url, page)| response::linked_paths(url, page));
        let without_own = Recovery {
            own_successes: 0,
            ..recovery
        };
        let mut linked = (linked.iter().flatten()).map(|path| without_own.separate(&for_path(path)).0);
        let failing = from_log(&current, recovery).or_else(|| linked.find_map(|tries| from_log(&tries, without_own)));
        if let Some((mut symptom, path)) = failing {
            symptom.time = symptom.time.max(traffic.symptom.map(|it| it.time).unwrap_or_default());
            (traffic.symptom, traffic.path) = (Some(symptom), url.map(|_| path));
            return traffic;
        }
        let recent = Vec::from_iter(current.iter().filter(|it| it.time >= now.before(RECENT)));
        let slow = Vec::from_iter(recent.iter().rev().take(MAX_COMPARED).filter(|it| it.duration >= SLOW));
        if let Some(last) = slow
            .first()
            .filter(|_| url.is_some() && 2 * slow.len() >= recent.len().min(MAX_COMPARED))
        {
            let text = text!(
                "{} took {} for other clients",
                last.name(),
                HumanDuration(last.duration)
            );
            traffic
                .symptom
                .get_or_insert(Symptom::new(Harm::Delay, text, last.duration, last.span()));
        }
        let mut failed = (tries.iter()).filter(|it| it.time >= now.before(RECENT) && it.request.status >= 500);
        traffic.past_failures = failed.next_back().map(|last| (failed.count() + 1, last.time));
        let successes = recent.iter().filter(|it| it.request.status < 400).count();
        traffic.is_serving = successes >= MIN_SUCCESSES || responses.iter().any(|it| it.status < Some(400));
        let is_quiet = recent.len() < MIN_SUCCESSES && traffic.ended.is_none();
        if url.is_some() && is_quiet && all.iter().all(|it| it.time < now) {
            traffic.last_tries = recent.last().map(|it| it.span()).into_iter().collect();
        }
        traffic
    }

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

/// Returns the requests in the access logs of the first hop that has one, without those that we have sent since `now`.
fn logged_requests<'a>(
    logs: &'a [ServiceLog],
    url: Option<&Url>,
    responses: &[Response],
    now: Timestamp,
) -> Vec<Logged<'a>> {
    let requests = |log: &'a ServiceLog| {
        log.entries.iter().filter_map(|it| {
            Some(Logged {
                time: it.time?,
                duration: it.duration.unwrap_or_default(),
                request: it.request.as_ref()?,
            })
        })
    };
    // Of the logs of several sites, ours is the one that has our request.
    let sent = responses.first().map(|it| it.started.before(SLOW));
    let rank = |log: &'a ServiceLog| {
        (
            log.hop,
            !requests(log).any(|it| it.is_ours() && sent.is_some_and(|sent| it.time >= sent)),
        )
    };
    let access = logs
        .iter()
        .filter(|log| !log.is_unowned && requests(log).next().is_some());
    let best = access.clone().map(rank).min();
    let mut all = Vec::from_iter(access.filter(|log| Some(rank(log)) == best).flat_map(requests));
    let is_typed = |it: &Logged<'_>| url.is_some_and(|url| url.path() == it.request.path);
    for own in responses
        .iter()
        .filter(|_| best.is_some_and(|(_, lacks_agent)| lacks_agent))
    {
        let span = own.started.before(SLOW)..=own.started.after(own.time + SLOW);
        let same = all
            .iter()
            .rposition(|it| is_typed(it) && Some(it.request.status) == own.status && span.contains(&it.time));
        same.map(|index| all.remove(index));
    }
    all.retain(|it| !it.is_ours() || it.time < now.before(SLOW));
    all.retain(|it| !it.request.is_health_check || is_typed(it));
    all.sort_by_key(|it| it.time);
    all
}

/// Counts the requests that have got a status since the investigation began.
fn count_new(tries: &[Logged<'_>], status: Option<u16>, now: Timestamp) -> u64 {
    let is_new = |logged: &&Logged<'_>| logged.time >= now && Some(logged.request.status) == status;
    tries.iter().filter(is_new).count() as u64
}

fn onset(tries: &[Logged<'_>]) -> Option<Timestamp> {
    Some(
        tries
            .get(tries.iter().rposition(|it| it.request.status < 400)? + 1)?
            .time,
    )
}

pub(crate) fn request_name(method: &str, path: &str) -> String {
    format!("{} {}", quote(method, 10), quote(path, MAX_PATH_CHARS))
}

fn from_responses(url: &Url, responses: &[Response]) -> Option<Symptom> {
    let mut affected = Vec::from_iter(responses.iter().filter(|it| response::failure(url, it).is_some()));
    let (harm, typical, result) = if let Some(&last) = affected.last() {
        (Harm::Failure, last, response::failure(url, last)?)
    } else {
        affected.extend(responses.iter().filter(|it| it.time >= NOTICEABLE));
        affected.sort_by_key(|it| it.time);
        let typical = *affected.get(affected.len() / 2)?;
        // One request among faster ones may have met a cold cache or a brief pause.
        let is_outlier = affected.len() == 1 && responses.len() > 1;
        (!is_outlier || typical.time >= SLOW).then_some(())?;
        (Harm::Delay, typical, text!("takes {}", HumanDuration(typical.time)))
    };
    let mut text = text!("{} {}", request_name("GET", url.path()), result);
    if affected.len() < responses.len() {
        text = text!("{} in {} of {} tries", text, affected.len(), responses.len());
    }
    Some(Symptom {
        harm,
        text,
        status: typical.status,
        time: typical.time,
        requests: affected
            .iter()
            .map(|it| it.started..=it.started.after(it.time))
            .collect(),
        ..Symptom::default()
    })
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

/// Returns the failure of other clients' requests, with the path of the last one. `tries` is sorted by time.
fn from_log(tries: &[Logged<'_>], recovery: Recovery<'_>) -> Option<(Symptom, String)> {
    let Recovery { is_named, now, .. } = recovery;
    let recent = &tries[tries.partition_point(|logged| logged.time < now.before(RECENT))..];
    by_method(recent, is_named).into_iter().find_map(|tries| {
        let failed = failures(&tries, is_named, now)?;
        let last = failed.last()?;
        let mut text = text!(
            "{} got {} ({} of {} logged requests failed)",
            last.name(),
            u32::from(last.request.status),
            failed.len(),
            tries.len()
        );
        // The fault may be over, or may spare us. The reader knows whether there has been a repair.
        if recovery.own_successes > 0 && last.time < now && last.request.method.as_deref() == Some("GET") {
            text = text!("{}, last at {}, but qd's own requests succeed", text, last.time);
        }
        let symptom = Symptom {
            harm: Harm::Failure,
            text,
            status: Some(last.request.status),
            time: last.duration,
            requests: failed.iter().rev().take(MAX_COMPARED).rev().map(Logged::span).collect(),
            new_failures: count_new(&failed, Some(last.request.status), now),
            since: (tries[0].request.status < 400).then_some(failed[0].time),
            ..Symptom::default()
        };
        Some((symptom, last.request.path.clone()))
    })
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
