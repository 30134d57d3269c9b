//! A simulated service with random arrivals, whose behaviour changes at second 0.

use std::time::Duration;

use qd_history::{
    Circumstances, Comparison, ExceptionTally, Outcome, Second, ServiceHistory, Side, Source, SourceKind, Verdict,
    Work, compare,
};
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};

/// The routes, with their shares of the requests and their median durations in milliseconds.
pub(crate) const ROUTES: [(&str, f64, f64); 6] = [
    ("GET /product/{id}", 0.3, 8.0),
    ("GET /cart", 0.2, 24.0),
    ("GET /", 0.2, 3.0),
    ("GET /search", 0.15, 60.0),
    ("POST /checkout", 0.1, 120.0),
    ("GET /report", 0.05, 400.0),
];

/// A request, which a scenario may alter.
pub(crate) struct Request {
    pub(crate) second: Second,
    pub(crate) route: String,
    pub(crate) millis: f64,
    pub(crate) status: u16,
    pub(crate) exception: Option<u64>,
    pub(crate) is_dropped: bool,
    /// Whether the log has its duration as a bare number.
    pub(crate) is_unitless: bool,
    /// A random number from 0 to 1.
    pub(crate) draw: f64,
}

impl Request {
    /// Returns whether it came after the change, to the route with this index.
    pub(crate) fn is_new_on(&self, route: usize) -> bool {
        self.second >= 0 && self.route == ROUTES[route].0
    }
}

pub(crate) struct Service {
    pub(crate) history: ServiceHistory,
    pub(crate) circumstances: Circumstances,
    start: Second,
}

pub(crate) fn log() -> Source {
    Source::new(SourceKind::Log, "access.log")
}

impl Service {
    pub(crate) fn run(seed: u64, rate: f64, seconds: std::ops::Range<Second>, alter: &dyn Fn(&mut Request)) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut history = ServiceHistory::default();
        let series = history.series_mut(&log());
        series.cover(seconds.clone());
        let mut time = seconds.start as f64;
        loop {
            time -= (1.0 - random.random::<f64>()).ln() / rate;
            if time >= seconds.end as f64 {
                break;
            }
            let mut choice = random.random::<f64>();
            let is_chosen = |(_, share, _): &&(&str, f64, f64)| {
                choice -= share;
                choice < 0.0
            };
            let (route, _, median) = ROUTES.iter().find(is_chosen).unwrap_or(&ROUTES[0]);
            // The logarithm of a duration has a standard deviation of 0.35, and one request in 100 is an outlier.
            let normal = (0..3).map(|_| 2.0 * random.random::<f64>() - 1.0).sum::<f64>();
            let outlier = if random.random_bool(0.01) { 8.0 } else { 1.0 };
            let mut request = Request {
                second: time.floor() as Second,
                route: (*route).to_owned(),
                millis: median * (0.35 * normal).exp() * outlier,
                status: 200,
                exception: None,
                is_dropped: false,
                is_unitless: false,
                draw: random.random(),
            };
            if (0..2).contains(&request.second) {
                request.status = 502;
            } else {
                alter(&mut request);
            }
            if request.is_dropped {
                continue;
            }
            let work = Work {
                route: &request.route,
                outcome: Outcome::from_http_status(request.status),
                status: Some(&request.status.to_string()),
                duration: (request.millis >= 0.0 && !request.is_unitless)
                    .then(|| Duration::from_millis(request.millis.round() as u64)),
                unseen: 0.0,
            };
            series.add(request.second, &work);
            if request.is_unitless && work.outcome.is_served() {
                let tally = series.interval_mut(request.second).route_mut(&request.route);
                tally
                    .unitless_durations
                    .add(Duration::from_secs_f64(request.millis.round()));
            }
            if let Some(group) = request.exception {
                series.interval_mut(request.second).add_exception(&ExceptionTally {
                    group,
                    summary: "KeyError 'coupon' in cart.py:31".to_owned(),
                    route: None,
                    count: 1,
                });
            }
        }
        let circumstances = Circumstances {
            has_restarted: true,
            ..Circumstances::default()
        };
        Self {
            history,
            circumstances,
            start: seconds.start,
        }
    }

    pub(crate) fn compare_at(&self, now: Second) -> Comparison {
        let side = |period| Side {
            history: &self.history,
            period,
        };
        compare(&side(self.start..0), &side(0..now), &self.circumstances)
    }

    /// Asks at each of these seconds, and returns the first verdict of "worse".
    pub(crate) fn first_alarm(&self, seconds: impl IntoIterator<Item = Second>) -> Option<Comparison> {
        let mut comparisons = seconds.into_iter().map(|now| self.compare_at(now));
        comparisons.find(|comparison| comparison.verdict == Verdict::Worse)
    }
}
