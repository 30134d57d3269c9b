//! Decides whether a change has ended a slowdown, or another regression that fails no request.

use std::ops::Range;

use qd_history::{Circumstances, Comparison, DeployKind, Difference, Second, ServiceHistory, Side, compare, second_of};
use qd_watch::verdicts::{RECENT_SECONDS, lacks, repeats};

/// The time before the change that stands for the state which it was to repair.
const FAULT_SECONDS: i64 = 5 * 60;
/// A slowdown that no deploy dates may be brief.
const UNDATED_FAULT_SECONDS: i64 = 30;
/// The slow requests that there would have been by now, if their absence is to count.
const EXPECTED_REQUESTS: f64 = 5.0;
/// A smaller gain is not worth reporting.
const MIN_SPEED_UP: f64 = 1.5;

/// The state of a service's regression since a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Speed {
    /// None is known from before the change.
    #[default]
    Unchanged,
    /// The result, as `still slow: GET / is 18 times as slow`.
    Lasts(String),
    /// The reason why its end is not proven.
    Unproven(String),
    /// It has ended, with a clause on the route that has gained most.
    Ended(Option<String>),
}

fn compare_periods(history: &ServiceHistory, periods: [Range<Second>; 2], has_restarted: bool) -> Comparison {
    let [before, after] = periods.map(|period| Side { history, period });
    let circumstances = Circumstances {
        has_restarted,
        ..Circumstances::default()
    };
    compare(&before, &after, &circumstances)
}

/// Returns the period before the service's last recent deploy, apart from the change itself.
pub(super) fn last_sound_period(history: &ServiceHistory, changed_at: Second) -> Option<Range<Second>> {
    let deploys = history.deploys();
    let earlier = deploys.iter().filter(|deploy| deploy.kind != DeployKind::Restart);
    let mut recent = earlier.filter(|deploy| (1..=RECENT_SECONDS).contains(&(changed_at - second_of(deploy.time))));
    let [before, _] = recent.next_back()?.periods(deploys, changed_at);
    Some(before)
}

/// Compares the time since a change with the `sound` period, if the service was worse than that before the change.
pub(super) fn judge(history: &ServiceHistory, sound: &Range<Second>, since_change: Range<Second>) -> Speed {
    let fault = sound.end.max(since_change.start - FAULT_SECONDS)..since_change.start;
    let mut regression = compare_periods(history, [sound.clone(), fault], false);
    // The end of failures shows in the run of successes, and sooner.
    for route in regression.routes.iter_mut().chain([&mut regression.total]) {
        let is_kept = |found: &Difference| found.is_regression() && !matches!(found, Difference::Fails { .. });
        route.differences.retain(is_kept);
    }
    let mut routes = regression.routes.iter().chain([&regression.total]);
    let Some(worst) = routes.find(|route| route.is_worse()) else {
        return Speed::Unchanged;
    };
    let present = compare_periods(history, [sound.clone(), since_change], true);
    let mut present_routes = present.routes.iter().chain([&present.total]);
    let route = present_routes.find(|route| route.route == worst.route);
    if repeats(&regression, &present) {
        let is_slow = matches!(
            worst.differences.first(),
            Some(Difference::Slower { .. } | Difference::SlowerByRatio { .. })
        );
        let word = if is_slow { "slow" } else { "worse" };
        Speed::Lasts(format!("still {word}: {}", present.regressions_text()))
    } else if lacks(&regression, &present, EXPECTED_REQUESTS) {
        let factor = route.and_then(|route| Some(worst.after.p50? / route.after.p50?));
        let gain = factor.filter(|factor| factor.is_finite() && *factor >= MIN_SPEED_UP);
        Speed::Ended(gain.map(|factor| format!("{} {}", worst.route, Difference::Faster { factor })))
    } else {
        let doubt = route.and_then(|route| route.differences.iter().find(|found| found.is_doubtful()));
        Speed::Unproven(match doubt {
            Some(difference) => format!("{} {difference}", worst.route),
            None => format!("{} was worse, and has had too few since", worst.route),
        })
    }
}

/// Returns a clause on a route that has become faster with a change, whatever had slowed it.
pub(super) fn gain(history: &ServiceHistory, since_change: Range<Second>) -> Option<String> {
    let before = since_change.start - UNDATED_FAULT_SECONDS..since_change.start;
    let comparison = compare_periods(history, [before, since_change], true);
    comparison.routes.iter().find_map(|route| {
        let mut differences = route.differences.iter();
        let faster = differences.find(|found| matches!(found, Difference::Faster { .. }))?;
        Some(format!("{} {faster}", route.route))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use qd_history::{Source, Work};

    use super::*;

    /// Judges a route that took 8 ms, then `before` until the second 700, and then `after` for some seconds.
    fn speed(before: u64, after: u64, seconds: Second) -> Speed {
        let mut history = ServiceHistory::default();
        let series = history.series_mut(&Source::default());
        for (period, millis) in [(0..600, 8), (600..700, before), (700..700 + seconds, after)] {
            series.cover(period.clone());
            let work = Work {
                route: "GET /product/{id}",
                duration: Some(Duration::from_millis(millis)),
                ..Work::default()
            };
            for second in period.flat_map(|second| [second; 3]) {
                series.add(second, &work);
            }
        }
        judge(&history, &(0..600), 700..700 + seconds)
    }

    #[test]
    fn the_end_of_a_slowdown_needs_fast_requests() {
        let gain = "GET /product/{id} is 16 times as fast".to_owned();
        assert_eq!(speed(128, 8, 8), Speed::Ended(Some(gain)));
        assert!(matches!(speed(128, 8, 1), Speed::Unproven(_)));
        let lasting = "still slow: GET /product/{id} is 16 times as slow".to_owned();
        assert_eq!(speed(128, 128, 90), Speed::Lasts(lasting));
        assert_eq!(speed(8, 8, 8), Speed::Unchanged);
    }
}
