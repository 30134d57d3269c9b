//! Arranges the work that one source has on both sides by route, and sets the failures of a restart apart.

use std::{collections::BTreeMap, ops::Range};

use super::{Figures, Side, statistics::Rate};
use crate::{Interval, OTHER_ROUTES, RouteTally, Second, Series, Source, Work};

/// The name of the sum of all routes.
const ALL_ROUTES: &str = "the service";
/// The statuses of requests that reach no running server.
const UNREACHED: [&str; 5] = ["502", "503", "504", "499", Work::NO_RESPONSE];
/// A restart lasts at least the first of these times, and until a request succeeds, but at most the second.
const RESTART_SECONDS: (i64, i64) = (10, 30);
/// A route with fewer requests on each side shows nothing by itself.
const MIN_ROUTE_REQUESTS: u32 = 5;
/// This many rare paths with one parent are one route, with a name where others have an ID.
const MIN_SIBLINGS: usize = 8;
/// A sibling that has at most this share of its parent's requests is rare.
const MAX_SIBLING_SHARE: f64 = 0.15;
/// A route's traffic is steady if each of this many parts of the earlier side has some.
const STEADY_PARTS: i64 = 4;

/// The work of one route on both sides.
#[derive(Debug, Default)]
pub(super) struct Route {
    pub(super) name: String,
    pub(super) before: RouteTally,
    pub(super) after: RouteTally,
    /// The later side by interval, oldest first.
    pub(super) steps: Vec<(Range<Second>, RouteTally)>,
    /// A bit for each part of the earlier side that has requests.
    active_parts: u8,
    /// The longest time without a request on the earlier side.
    pub(super) longest_pause: i64,
    last_before: Option<Second>,
}

impl Route {
    pub(super) fn was_steady(&self) -> bool {
        i64::from(self.active_parts.count_ones()) == STEADY_PARTS
    }

    /// Returns whether it mixes paths that have nothing in common, such as those of scanners.
    pub(super) fn is_mixed(&self) -> bool {
        self.name == OTHER_ROUTES || self.name == ALL_ROUTES
    }

    /// Replaces its durations by those without a unit.
    fn use_unitless_durations(&mut self) {
        let steps = self.steps.iter_mut().map(|(_, tally)| tally);
        for tally in steps.chain([&mut self.before, &mut self.after]) {
            tally.durations = std::mem::take(&mut tally.unitless_durations);
        }
    }

    fn add_step(&mut self, interval: &Interval, tally: &RouteTally) {
        self.after.merge(tally);
        match self.steps.last_mut() {
            Some((seconds, sum)) if seconds.start == interval.start => sum.merge(tally),
            _ => self.steps.push((interval.start..interval.end, tally.clone())),
        }
    }
}

/// The work of one source on both sides.
#[derive(Debug)]
pub(super) struct Aligned<'a> {
    pub(super) source: &'a Source,
    pub(super) seconds_before: i64,
    pub(super) seconds_after: i64,
    covered_after: Vec<Range<Second>>,
    pub(super) routes: Vec<Route>,
    pub(super) total: Route,
    pub(super) restart_failures: u64,
    /// Whether the durations are in an unknown unit.
    pub(super) is_unitless: bool,
}

fn parent(route: &str) -> Option<&str> {
    let (parent, _) = route.trim_end_matches('/').rsplit_once('/')?;
    parent.contains('/').then_some(parent)
}

/// Returns the name under which each route is judged.
fn group_names<'a>(before: &'a [Interval], after: &'a [Interval]) -> BTreeMap<&'a str, String> {
    let mut counts = BTreeMap::<&str, [u32; 2]>::new();
    for (side, intervals) in [before, after].into_iter().enumerate() {
        for (name, tally) in intervals.iter().flat_map(Interval::routes) {
            let count = &mut counts.entry(name).or_default()[side];
            *count = count.saturating_add(tally.requests);
        }
    }
    let mut parents = BTreeMap::<&str, (usize, f64)>::new();
    for (name, [before, _]) in counts.iter().filter(|(_, [before, _])| *before > 0) {
        if let Some(parent) = parent(name) {
            let (siblings, requests) = parents.entry(parent).or_default();
            (*siblings, *requests) = (*siblings + 1, *requests + f64::from(*before));
        }
    }
    let group = |name: &'a str, [before, after]: [u32; 2]| {
        let family = parent(name).and_then(|parent| Some((parent, parents.get(parent)?)));
        // Paths that are names of endpoints recur, so each has more than a few requests.
        let is_rare = before.max(after) < 4 * MIN_ROUTE_REQUESTS;
        match family {
            Some((parent, (siblings, requests)))
                if is_rare && *siblings >= MIN_SIBLINGS && f64::from(before) <= requests * MAX_SIBLING_SHARE =>
            {
                format!("{parent}/*")
            }
            _ if before.max(after) < MIN_ROUTE_REQUESTS => OTHER_ROUTES.to_owned(),
            _ => name.to_owned(),
        }
    };
    (counts.into_iter())
        .map(|(name, counts)| (name, group(name, counts)))
        .collect()
}

fn restart_end(after: &[Interval], start: Second) -> Second {
    let has_success = |interval: &&Interval| interval.routes().any(|(_, tally)| tally.failed < tally.requests);
    // The old process may still answer in the first seconds.
    let later = after
        .iter()
        .filter(|interval| interval.end >= start + RESTART_SECONDS.0);
    let first_success = later.into_iter().find(has_success).map(|interval| interval.end);
    first_success.unwrap_or(Second::MAX).min(start + RESTART_SECONDS.1)
}

/// Returns a tally without the requests that reached no server.
fn without_unreached(tally: &RouteTally) -> RouteTally {
    let mut rest = tally.clone();
    for status in UNREACHED {
        let count = rest.statuses.remove(status).min(rest.failed);
        (rest.requests, rest.failed) = (rest.requests.saturating_sub(count), rest.failed - count);
    }
    rest
}

fn seconds_since(covered: &[Range<Second>], start: Second) -> i64 {
    let lengths = covered.iter().map(|part| part.end - part.start.max(start));
    lengths.filter(|length| *length > 0).sum()
}

impl<'a> Aligned<'a> {
    /// Returns `None` unless the source has requests on the earlier side, and the later side has the source.
    pub(super) fn new(source: &'a Source, before: &Side<'_>, after: &Side<'_>, has_restarted: bool) -> Option<Self> {
        let (earlier, later): (&Series, &Series) = (before.history.series(source)?, after.history.series(source)?);
        let (old, new) = (
            earlier.intervals(before.period.clone()),
            later.intervals(after.period.clone()),
        );
        let names = group_names(old, new);
        let mut routes = BTreeMap::<&str, Route>::new();
        let mut total = Route::default();
        let first = earlier.covered(before.period.clone()).next()?.start;
        for interval in old {
            let part = STEADY_PARTS * (interval.start - first) / (before.period.end - first);
            for (name, tally) in interval.routes() {
                for route in [routes.entry(&names[name]).or_default(), &mut total] {
                    route.before.merge(tally);
                    let pause = route.last_before.replace(interval.end).map(|last| interval.end - last);
                    route.longest_pause = route.longest_pause.max(pause.unwrap_or(0));
                    route.active_parts |= 1 << part.clamp(0, STEADY_PARTS - 1);
                }
            }
        }
        let restart_end = has_restarted.then(|| restart_end(new, after.period.start));
        let mut restart_failures = 0;
        for interval in new {
            for (name, tally) in interval.routes() {
                let rest = (Some(interval.start) < restart_end).then(|| without_unreached(tally));
                let counted = rest.as_ref().unwrap_or(tally);
                restart_failures += u64::from(tally.failed - counted.failed);
                if counted.requests > 0 {
                    routes.entry(&names[name]).or_default().add_step(interval, counted);
                    total.add_step(interval, counted);
                }
            }
        }
        ALL_ROUTES.clone_into(&mut total.name);
        let is_untimed = total.before.durations.is_empty() && total.after.durations.is_empty();
        let is_unitless = is_untimed && !total.before.unitless_durations.is_empty();
        if is_unitless {
            (routes.values_mut().chain([&mut total])).for_each(Route::use_unitless_durations);
        }
        let named = routes.into_iter().map(|(name, route)| Route {
            name: name.to_owned(),
            ..route
        });
        let covered_after = later.wholly_covered(after.period.clone());
        let aligned = Self {
            source,
            seconds_before: seconds_since(&earlier.wholly_covered(before.period.clone()), Second::MIN),
            seconds_after: seconds_since(&covered_after, Second::MIN),
            covered_after,
            routes: named.collect(),
            total,
            restart_failures,
            is_unitless,
        };
        (aligned.total.before.requests > 0).then_some(aligned)
    }

    /// Returns the observed seconds since a route's last request on the later side, or else all of them.
    pub(super) fn silence(&self, route: &Route) -> i64 {
        let last = route.steps.last().map(|(seconds, _)| seconds.end);
        seconds_since(&self.covered_after, last.unwrap_or(Second::MIN))
    }

    /// Returns a route's rates before and after.
    pub(super) fn rates(&self, route: &Route) -> [Rate; 2] {
        [(&route.before, self.seconds_before), (&route.after, self.seconds_after)].map(|(tally, seconds)| Rate {
            count: tally.estimated_requests() as u32,
            seconds,
        })
    }

    /// Returns a route's figures before and after.
    pub(super) fn figures(&self, route: &Route) -> [Figures; 2] {
        let [before, after] = self.rates(route);
        let seconds = |tally: &RouteTally, quantile: f64| {
            let time = tally.durations.quantile(quantile).filter(|_| !self.is_unitless);
            time.map(|time| time.as_secs_f64())
        };
        [(&route.before, before), (&route.after, after)].map(|(tally, rate)| Figures {
            requests: tally.requests.into(),
            failed: tally.failed.into(),
            rate: rate.per_second(),
            p50: seconds(tally, 0.5),
            p95: seconds(tally, 0.95),
        })
    }

    /// Returns whether both sides have durations. A side without a success cannot have any, and is no reason to doubt it.
    pub(super) fn has_durations(&self) -> bool {
        let sides = [&self.total.before, &self.total.after];
        let is_timed = |side: &&RouteTally| !side.durations.is_empty();
        sides.iter().any(is_timed) && sides.iter().all(|side| is_timed(side) || side.succeeded() == 0)
    }
}
