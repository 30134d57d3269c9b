//! Finds the windows in which callers were harmed.

use std::cmp::Reverse;

use qd_host_model::evidence::ErrorClass;

use super::{
    events::EventKind,
    history::{Bucket, Fault, History, Log, MACHINE, Occurrence, Period, TopValues},
};

/// Healthy servers have a few faults in a row.
const MIN_FAULTS: u32 = 5;
/// The log-likelihood ratio from which a rise is not chance.
const MIN_SURPRISE: f64 = 12.0;
/// The share of faults that is assumed of a log without any.
const MIN_USUAL_SHARE: f64 = 0.001;
/// The seconds without faults that end a window, if enough requests succeed in them.
const RECOVERY_TIME: i64 = 90;
/// The seconds without an error that end a burst.
const BURST_PAUSE: i64 = 300;
/// An ordinary restart takes fewer seconds.
const MIN_DOWNTIME: i64 = 30;
/// A log may be buffered for up to this many seconds.
const MIN_SILENCE: i64 = 60;
/// The buckets on each side of a silence that show the usual pauses.
const SILENCE_CONTEXT: usize = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HarmKind {
    Requests(Fault),
    Downtime,
    Silence,
    Errors,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct HarmWindow<'a> {
    pub(super) kind: HarmKind,
    /// The log that shows it.
    pub(super) log: &'a Log,
    pub(super) victim: usize,
    pub(super) period: Period,
    /// The number of harmed or missing requests, or of errors.
    pub(super) count: u32,
    pub(super) is_over: bool,
}

impl<'a> HarmWindow<'a> {
    fn new(kind: HarmKind, log: &'a Log, period: Period, count: u32) -> Self {
        Self {
            kind,
            log,
            victim: log.owner,
            period,
            count,
            is_over: true,
        }
    }

    /// Returns the commonest status of the harmed requests.
    pub(super) fn status(&self) -> Option<&'a str> {
        let HarmKind::Requests(fault) = self.kind else {
            return None;
        };
        let buckets = self.log.buckets(self.period).iter();
        TopValues::top(buckets.map(|it| &it.faults[fault as usize].statuses)).map(|it| it.0)
    }
}

/// Returns the access logs that are closest to the callers. If some are named after the site, only those count.
pub(super) fn access_logs<'a>(history: &'a History, site: Option<&str>) -> Vec<&'a Log> {
    let depth = |log: &Log| history.parties[log.owner].depth;
    let mut logs = Vec::from_iter(
        history
            .logs
            .iter()
            .filter(|it| !it.traffic.is_empty() && it.extent.start.is_some()),
    );
    if history.has_path() {
        let front = logs.iter().filter_map(|it| depth(it)).min();
        logs.retain(|it| front.is_some() && depth(it) == front);
    }
    let is_own = |log: &&Log| site.is_some_and(|site| log.label.contains(site));
    if logs.iter().any(is_own) {
        logs.retain(is_own);
    }
    logs
}

/// Returns the windows of harm, the worst first. Of those that overlap, the one closest to the callers stays.
pub(super) fn find<'a>(history: &'a History, access: &[&'a Log]) -> Vec<HarmWindow<'a>> {
    let mut all = downtimes(history, access);
    for log in access {
        all.extend(
            [Fault::Failed, Fault::Rejected, Fault::Slow]
                .into_iter()
                .flat_map(|it| rises(log, it)),
        );
        all.extend(silences(log));
    }
    for log in history.logs.iter().filter(|it| history.is_entry(it.owner)) {
        all.extend(log.patterns.iter().flat_map(|it| bursts(history, access, log, it)));
    }
    all.sort_by_key(|it| {
        // A failed request is worse than a slow or refused one, and an error need not have harmed any.
        let weight = match it.kind {
            HarmKind::Requests(Fault::Failed) | HarmKind::Downtime => 4,
            HarmKind::Errors => 0,
            _ => 1,
        };
        Reverse((weight * u64::from(it.count.max(1)), it.count, it.period.length()))
    });
    let mut kept = Vec::<HarmWindow<'_>>::new();
    for window in all {
        // Two logs may show one incident up to a timeout apart.
        if !kept.iter().any(|it| it.period.widened(30, 30).overlaps(window.period)) {
            kept.push(window);
        }
    }
    kept
}

/// Returns the numbers of faults and of requests.
fn totals(buckets: &[Bucket], fault: Fault) -> (f64, f64) {
    buckets.iter().fold((0.0, 0.0), |(faults, all), it| {
        (
            faults + f64::from(it.faults[fault as usize].count),
            all + f64::from(it.count),
        )
    })
}

fn share(buckets: &[Bucket], fault: Fault) -> f64 {
    let (faults, all) = totals(buckets, fault);
    faults / all.max(1.0)
}

/// Returns the runs of buckets whose faults exceed a share by the most (CUSUM).
fn segments(buckets: &[Bucket], fault: Fault, threshold: f64) -> Vec<&[Bucket]> {
    let (mut found, mut start) = (Vec::new(), 0);
    while start < buckets.len() {
        let (mut sum, mut best, mut end, mut faults, mut all) = (0.0, 0.0, start, 0.0, 0.0);
        let (mut later, mut spacing) = (0.0, 0.0);
        for (index, bucket) in buckets.iter().enumerate().skip(start) {
            let (bad, count) = (f64::from(bucket.faults[fault as usize].count), f64::from(bucket.count));
            // Faults that were this far overdue have ended.
            if later > 8.0 * spacing && bucket.period.start - buckets[end].period.end > RECOVERY_TIME {
                break;
            }
            (sum, faults, all, later) = (sum + bad - threshold * count, faults + bad, all + count, later + count);
            if sum <= 0.0 {
                break;
            } else if sum > best {
                (best, end, later, spacing) = (sum, index, 0.0, all / faults);
            }
        }
        found.extend((best > 0.0).then(|| &buckets[start..=end]));
        start = end + 1;
    }
    found
}

fn rises(log: &Log, fault: Fault) -> Vec<HarmWindow<'_>> {
    let traffic = &log.traffic[..];
    let mut shares = Vec::from_iter(traffic.chunks(traffic.len().div_ceil(8)).map(|it| share(it, fault)));
    shares.sort_by(f64::total_cmp);
    // Healthy servers have far more slow and refused requests than failed ones.
    let floor = if fault == Fault::Failed { 0.005 } else { 0.05 };
    // The lower quartile is the usual share, even if the harm fills most of the log.
    let threshold = floor + 3.0 * shares[shares.len() / 4].min(0.15);
    // The second pass removes the usual faults from the edges.
    let rough = segments(traffic, fault, threshold).into_iter();
    let found = Vec::from_iter(
        rough.flat_map(|it| segments(it, fault, (share(it, fault) / 3.0).clamp(threshold, 4.0 * threshold))),
    );
    let is_outage = |(faults, all): (f64, f64)| faults >= 10.0 && faults >= all / 2.0;
    let without = |a: (f64, f64), b: (f64, f64)| (a.0 - b.0, a.1 - b.1);
    let outages = found.iter().map(|it| totals(it, fault)).filter(|it| is_outage(*it));
    let calm = outages.fold(totals(traffic, fault), without);
    let window = |buckets: &[Bucket]| {
        let own @ (faults, all) = totals(buckets, fault);
        let others = if is_outage(own) { calm } else { without(calm, own) };
        let expected = all * (others.0 / others.1.max(1.0)).max(MIN_USUAL_SHARE);
        let [first, last] = [buckets.first()?, buckets.last()?].map(|it| it.faults[fault as usize].period);
        let period = Period::new(first.start, last.end);
        // Slow and refused requests come in bunches from one page, so they must also last.
        let is_enough = match fault {
            Fault::Failed => faults >= MIN_FAULTS.into() || faults >= 3.0 && faults == all && period.length() >= 10,
            _ => faults >= MIN_FAULTS.into() && period.length() >= 10,
        };
        let is_rise = faults >= 3.0 * expected && faults * (faults / expected).ln() - faults + expected >= MIN_SURPRISE;
        (is_enough && is_rise && !is_provoked(log, buckets, fault, period)).then(|| HarmWindow {
            // Five further faults would have been due among the later requests.
            is_over: f64::from(log.requests(Period::new(period.end + 1, i64::MAX))) > 5.0 * (all / faults - 1.0),
            ..HarmWindow::new(HarmKind::Requests(fault), log, period, faults as u32)
        })
    };
    found.into_iter().filter_map(window).collect()
}

/// Returns whether the faults are those of one unusual client or agent, such as a scanner.
fn is_provoked(log: &Log, buckets: &[Bucket], fault: Fault, period: Period) -> bool {
    let faults = || buckets.iter().map(|it| &it.faults[fault as usize]);
    let is_most = |count: u32| f64::from(count) >= 0.9 * totals(buckets, fault).0;
    let before = log.buckets(Period::new(i64::MIN, period.start - 30));
    let is_stranger = |origin: usize| {
        TopValues::top(faults().map(|it| &it.origins[origin])).is_some_and(|(name, count)| {
            let earlier: u32 = before.iter().map(|it| it.origins[origin].count(name)).sum();
            is_most(count) && f64::from(earlier) < 0.05 * totals(before, fault).1
        })
    };
    is_most(faults().map(|it| it.provokable).sum()) && (0..2).any(is_stranger)
}

/// Returns the pauses of a busy log that are far longer than those before and after.
fn silences(log: &Log) -> Vec<HarmWindow<'_>> {
    let pauses = Vec::from_iter(
        log.traffic
            .windows(2)
            .map(|it| Period::new(it[0].period.end, it[1].period.start)),
    );
    let silence = |(index, pause): (usize, &Period)| {
        let before = &pauses[index.checked_sub(SILENCE_CONTEXT)?..index];
        let around = before.iter().chain(pauses[index + 1..].iter().take(SILENCE_CONTEXT));
        let usual = around.map(|it| it.length()).max()?;
        // Traffic that comes in batches has many such pauses.
        let similar = pauses.iter().filter(|it| 2 * it.length() >= pause.length()).count();
        let missing = log.expected_requests(*pause);
        (pause.length() >= 5 * usual && similar <= 2 && missing >= 20.0)
            .then(|| HarmWindow::new(HarmKind::Silence, log, *pause, missing as u32))
    };
    let long = (pauses.iter().enumerate()).filter(|it| it.1.length() >= MIN_SILENCE && !log.extent.is_sampled);
    long.filter_map(silence).collect()
}

/// Returns the times from a service's exit to its next start or request.
fn downtimes<'a>(history: &'a History, access: &[&'a Log]) -> Vec<HarmWindow<'a>> {
    let patterns = || (history.logs.iter()).flat_map(|log| log.patterns.iter().map(move |it| (log, it)));
    let mut found = Vec::new();
    for (victim, party) in history.parties.iter().enumerate() {
        if !history.is_entry(victim) || party.depth.is_none() && party.endpoints.is_empty() {
            continue;
        }
        let is_own = |it: &Occurrence| {
            it.line.subject == victim || it.line.subject == MACHINE && it.line.kind == EventKind::Reboot
        };
        let own = Vec::from_iter(patterns().filter(|it| is_own(&it.1[0])));
        let exits = own.iter().filter(|it| it.1[0].line.kind.is_exit());
        let mut exits = Vec::from_iter(exits.flat_map(|(log, all)| all.iter().map(|it| (it.period.start, *log))));
        exits.sort_by_key(|it| it.0);
        let mut resumed = i64::MIN;
        for &(start, log) in &exits {
            if start < resumed || party.started.is_some_and(|started| started < start) {
                continue;
            }
            // A start that fails at once does not end the downtime.
            let has_held = |time: &i64| {
                let next = exits.get(exits.partition_point(|it| it.0 < (*time).max(start + 3)));
                next.is_none_or(|it| it.0 > time + 5) || *time == exits[exits.len() - 1].0
            };
            let signs = own.iter().filter_map(|(_, all)| {
                let mut times = all.iter().map(|it| it.period.end);
                match all[0].line.kind {
                    EventKind::Start => times.filter(|time| *time >= start).find(has_held),
                    EventKind::Other if all.get(10).is_some_and(|it| it.period.end < start) => {
                        times.find(|it| *it > start + 5)
                    }
                    _ => None,
                }
            });
            let later = Period::new(start + 5, i64::MAX);
            let requests = access
                .iter()
                .filter_map(|it| Some(it.buckets(later).first()?.period.start));
            let end = signs.chain(requests).chain(party.started).min();
            let period = Period::new(start, end.unwrap_or(history.period.end));
            resumed = period.end;
            let missing = access.iter().map(|it| it.expected_requests(period)).sum::<f64>() as u32;
            let is_noticed = missing >= MIN_FAULTS || access.is_empty() && history.has_path();
            if period.length() >= MIN_DOWNTIME && is_noticed {
                found.push(HarmWindow {
                    victim,
                    is_over: end.is_some(),
                    ..HarmWindow::new(HarmKind::Downtime, log, period, missing)
                });
            }
        }
    }
    found
}

/// Returns the bursts of an error that is otherwise rare, unless the service's requests went on as before.
fn bursts<'a>(history: &History, access: &[&Log], log: &'a Log, pattern: &[Occurrence]) -> Vec<HarmWindow<'a>> {
    let (line, count) = (&pattern[0].line, |all: &[Occurrence]| {
        all.iter().map(|it| it.count).fold(0, u32::saturating_add)
    });
    let class = line.message.class;
    let is_error = matches!(line.kind, EventKind::Error | EventKind::Crash | EventKind::OomKill);
    if !is_error || line.message.is_client_fault || !history.has_path() && !class.is_systemic() {
        return Vec::new();
    }
    let observed = history.period.end - log.extent.start.unwrap_or(history.period.end).max(history.period.start);
    let total = count(pattern);
    let burst = |run: &[Occurrence]| {
        let (period, own) = (
            Period::new(run.first()?.period.start, run.last()?.period.end),
            count(run),
        );
        let rest = observed - period.length();
        // It must have five times the rate of the rest of the log.
        let is_new = rest > BURST_PAUSE
            && i64::from(total - own) * period.length().max(BURST_PAUSE) * 5 <= i64::from(own) * rest;
        let is_served = (access.iter().filter(|it| it.owner == log.owner || history.has_path()))
            .any(|it| f64::from(it.requests(period) + MIN_FAULTS) > it.expected_requests(period) / 2.0);
        // An error of no known class is more often harmless.
        let is_enough = own >= MIN_FAULTS * if class == ErrorClass::Other { 2 } else { 1 } && period.length() >= 10;
        (is_enough && is_new && !is_served).then(|| HarmWindow {
            // Five further errors would have been due, and the log may lag.
            is_over: history.period.end - period.end > 30 + 5 * period.length() / i64::from(own),
            ..HarmWindow::new(HarmKind::Errors, log, period, own)
        })
    };
    pattern
        .chunk_by(|a, b| b.period.start - a.period.end <= BURST_PAUSE)
        .filter_map(burst)
        .collect()
}
