//! Finds the routes whose requests end worse: they fail, are rejected or redirected, or no longer come.

use super::{
    Difference, Setting, Uncertainty,
    align::{Aligned, Route},
    exceptions::Sighting,
    rise::{Rise, RiseTest, sum},
    statistics::{Rate, Share, chance_of_higher_rate, chance_of_rise, mid_p_limit},
};
use crate::RouteTally;

/// The chance of a false alarm in one look at all routes that have failures. Looks a second apart share nearly all their
/// data, so that all of them together have about five times this chance, as with Pocock's constant boundary.
const PROOF_CHANCE: f64 = 0.002;
const DOUBT_CHANCE: f64 = 0.1;
/// An exception that is new and recurs is evidence of its own, so its failures need less.
const NEW_EXCEPTION_CHANCES: [(u64, f64); 2] = [(2, 0.05), (3, 0.15)];
/// The least rises that matter, as shares of a route's requests. Clients cause some rejections and redirections.
const MIN_FAILED_RISE: f64 = 0.005;
const MIN_REJECTED_RISE: f64 = 0.15;
const MIN_REDIRECTED_RISE: f64 = 0.5;
/// A share must double, or else rise by both this much and this part of itself.
const AMPLE_RISE: (f64, f64) = (0.03, 0.25);
/// A service that starts may fail all requests while it connects to its stores. The first time is with a new exception.
const START_SECONDS: (i64, i64) = (15, 25);
/// A start fails all requests of some routes, and not a few among many.
const MIN_STARTING_SHARE: f64 = 0.15;
const WARM_UP_SECONDS: i64 = 60;
/// Fewer requests do not show how a route used to end.
const MIN_KNOWN_REQUESTS: u32 = 5;
/// A route is silent once it would have had this many requests at its earlier rate.
const MIN_MISSING_REQUESTS: f64 = 15.0;

fn failed(tally: &RouteTally) -> Share {
    Share::new(tally.failed, tally.requests)
}

fn rejected(tally: &RouteTally) -> Share {
    Share::new(tally.rejected, tally.requests)
}

fn redirected(tally: &RouteTally) -> Share {
    Share::new(tally.redirected, tally.requests)
}

fn has_risen(before: Share, after: Share, min_rise: f64) -> bool {
    let rise = after.ratio() - before.ratio();
    rise >= min_rise && (rise >= before.ratio() || rise >= AMPLE_RISE.0.max(AMPLE_RISE.1 * before.ratio()))
}

/// Returns the status of the given kind whose share has risen most.
fn risen_status(before: &RouteTally, after: &RouteTally, is_of_kind: fn(&str) -> bool) -> Option<String> {
    let share = |tally: &RouteTally, status: &str| Share::new(tally.statuses.get(status), tally.requests).ratio();
    let statuses = after.statuses.iter().map(|(status, _)| status);
    let rise = |status: &str| share(after, status) - share(before, status);
    let risen = (statuses.filter(|status| is_of_kind(status))).max_by(|a, b| rise(a).total_cmp(&rise(b)));
    risen.cloned()
}

fn is_failure(status: &str) -> bool {
    let outcome = status.parse().map(crate::Outcome::from_http_status);
    outcome.ok().is_none_or(|outcome| outcome == crate::Outcome::Failed)
}

/// The judge of one source's outcomes.
pub(super) struct OutcomeJudge<'a> {
    pub(super) aligned: &'a Aligned<'a>,
    pub(super) setting: &'a Setting,
}

impl OutcomeJudge<'_> {
    /// Returns the share of failures that a route would have if nothing had changed.
    fn usual_failures(&self, route: &Route) -> Share {
        let service = failed(&self.aligned.total.before);
        if !std::ptr::eq(route, &self.aligned.total) {
            let is_known = route.before.requests >= MIN_KNOWN_REQUESTS || route.before.failed > 0;
            return if is_known { failed(&route.before) } else { service };
        }
        // More requests to a route that has always failed are no regression.
        let routes = self.aligned.routes.iter();
        let expected = routes.map(|route| self.usual_failures(route).ratio() * f64::from(route.after.requests));
        let share = expected.sum::<f64>() / f64::from(route.after.requests.max(1));
        Share::new(
            service.hits.max((share * service.total as f64).ceil() as u64),
            service.total,
        )
    }

    fn with_test<T>(
        &self,
        before: Share,
        count: fn(&RouteTally) -> Share,
        min_rise: f64,
        chances: (f64, f64),
        run: impl FnOnce(&RiseTest<'_>) -> T,
    ) -> T {
        run(&RiseTest {
            before,
            count: &count,
            is_large: &|after| has_risen(before, after, min_rise),
            looks_like_warm_up: &|head, tail| count(head).ratio() >= 0.5 && count(tail).hits == 0,
            chances,
            warm_up_end: self.setting.warm_up_end(WARM_UP_SECONDS),
            min_level_seconds: START_SECONDS.1,
        })
    }

    fn proof_chance(&self, count: fn(&RouteTally) -> Share) -> f64 {
        // A route without a bad request cannot give an alarm, so it takes no part of the chance (Tarone's correction).
        let tested = self.aligned.routes.iter().filter(|route| count(&route.after).hits > 1);
        PROOF_CHANCE / tested.count().max(1) as f64
    }

    /// Returns the failures that came after the restart proper, and ended by themselves.
    pub(super) fn warm_up_failures(&self) -> u64 {
        let total = &self.aligned.total;
        let level = self.with_test(Share::default(), failed, 0.0, (0.0, 0.0), |test| {
            test.after_warm_up(&total.steps)
        });
        let early = sum(&total.steps[..total.steps.len() - level.len()]);
        let later_share = failed(&sum(level)).ratio();
        (f64::from(early.failed) - later_share * f64::from(early.requests)).round() as u64
    }

    fn failures(&self, route: &Route, exception: Option<&Sighting>) -> Option<Difference> {
        let before = self.usual_failures(route);
        let count = exception.map_or(0, |new| new.failures_on(route));
        let eased = NEW_EXCEPTION_CHANCES.iter().rfind(|(min_count, _)| count >= *min_count);
        let proof_chance = mid_p_limit(before, self.proof_chance(failed));
        let (chances, min_rise) = match eased {
            Some((_, chance)) => ((*chance, 1.0), 0.0),
            None if count > 0 => ((proof_chance, 1.0), MIN_FAILED_RISE),
            None => ((proof_chance, DOUBT_CHANCE), MIN_FAILED_RISE),
        };
        let Rise { steps, uncertainty } =
            self.with_test(before, failed, min_rise, chances, |test| test.judge(&route.steps))?;
        let after = sum(steps);
        let share = failed(&after).ratio();
        let is_starting = match eased {
            _ if after.failed == 0 => return None,
            Some(_) => share >= MIN_STARTING_SHARE && self.setting.is_starting(START_SECONDS.0),
            None => self.setting.is_starting(START_SECONDS.1),
        };
        Some(Difference::Fails {
            share,
            status: risen_status(&route.before, &after, is_failure),
            exception: exception.filter(|_| count > 0).map(|new| new.summary.clone()),
            uncertainty: uncertainty.or(is_starting.then_some(Uncertainty::Starting)),
        })
    }

    /// Returns a rise in answers that clients can also cause, unless they came on top of the route's usual traffic.
    /// `usual` counts the answers that they would displace.
    fn displacing<'r>(
        &self,
        route: &'r Route,
        count: fn(&RouteTally) -> Share,
        usual: fn(&RouteTally) -> u32,
        min_rise: f64,
    ) -> Option<Rise<'r>> {
        let [before, after] = self.aligned.rates(route);
        let has_more_traffic = chance_of_higher_rate(before, after) < 0.05;
        let [served_before, served_after] =
            [(&route.before, before), (&route.after, after)].map(|(tally, rate)| Rate {
                count: (f64::from(rate.count) * Share::new(usual(tally), tally.requests).ratio()) as u32,
                ..rate
            });
        let kept = served_after.per_second() / served_before.per_second();
        let serves_as_many = kept >= 0.9 || kept >= 0.5 && chance_of_higher_rate(served_after, served_before) > 0.01;
        if route.is_mixed() || usual(&route.before) < MIN_KNOWN_REQUESTS || has_more_traffic && serves_as_many {
            return None;
        }
        let chances = (self.proof_chance(count), PROOF_CHANCE * 5.0);
        self.with_test(count(&route.before), count, min_rise, chances, |test| {
            test.judge(&route.steps)
        })
    }

    fn is_silent(&self, route: &Route) -> bool {
        let [before, after] = self.aligned.rates(route);
        let silence = self.aligned.silence(route);
        let expected = before.per_second() * silence as f64;
        let is_unusual = after.count == 0 || silence > START_SECONDS.1.max(3 * route.longest_pause);
        let had_work = route.was_steady() && !route.is_mixed() && route.before.served() > 0;
        had_work && is_unusual && expected >= MIN_MISSING_REQUESTS && !self.setting.is_starting(START_SECONDS.1)
    }

    /// Returns the differences of a route. `exception` is the new one that goes best with its failures.
    pub(super) fn differences(&self, route: &Route, exception: Option<&Sighting>) -> Vec<Difference> {
        let is_starting = self.setting.is_starting(START_SECONDS.1);
        // A form that succeeds usually answers with a redirection.
        let rejects = self
            .displacing(route, rejected, RouteTally::served, MIN_REJECTED_RISE)
            .map(|rise| {
                let after = sum(rise.steps);
                Difference::Rejects {
                    share: rejected(&after).ratio(),
                    status: risen_status(&route.before, &after, |status| {
                        !is_failure(status) && !status.starts_with('3')
                    }),
                    uncertainty: rise.uncertainty.or(is_starting.then_some(Uncertainty::Starting)),
                }
            });
        let redirects = self
            .displacing(route, redirected, RouteTally::succeeded, MIN_REDIRECTED_RISE)
            .map(|rise| Difference::Redirects {
                share: redirected(&sum(rise.steps)).ratio(),
            });
        let (before, after) = (failed(&route.before), failed(&route.after));
        let fails_less = has_risen(after, before, MIN_FAILED_RISE) && chance_of_rise(after, before) <= PROOF_CHANCE;
        let others = [
            rejects,
            redirects,
            self.is_silent(route).then_some(Difference::Silent),
            fails_less.then_some(Difference::FailsLess),
        ];
        (self.failures(route, exception).into_iter())
            .chain(others.into_iter().flatten())
            .collect()
    }
}
