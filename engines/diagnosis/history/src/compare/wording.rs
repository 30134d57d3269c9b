//! The sentences of a comparison.

use std::{fmt, time::Duration};

use qd_core::HumanDuration;

use super::{Comparison, Difference, Doubt, Figures, RouteComparison, Sensitivity, Uncertainty, Verdict};

/// The routes that a headline names.
const MAX_NAMED_ROUTES: usize = 2;

fn percent(share: f64) -> String {
    match share * 100.0 {
        0.0 => "0".to_owned(),
        percent if percent < 0.1 => "<0.1 %".to_owned(),
        percent if percent < 2.0 => format!("{percent:.1} %"),
        percent => format!("{percent:.0} %"),
    }
}

fn latency(seconds: f64) -> String {
    match seconds {
        ..0.00095 => "<1 ms".to_owned(),
        ..0.9995 => format!("{:.0} ms", seconds * 1e3),
        ..60.0 => format!("{seconds:.1} s"),
        _ => HumanDuration(Duration::from_secs(seconds as u64)).to_string(),
    }
}

fn times(factor: f64) -> String {
    format!("{factor:.*} times", usize::from(factor < 9.95))
}

fn requests(count: u64) -> String {
    format!("{count} request{}", if count == 1 { "" } else { "s" })
}

impl fmt::Display for Uncertainty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "the service has only just started",
            Self::Falling => "the figures still fall, as with a cold cache",
            Self::Neighbours => "the load has changed too",
            Self::OtherPaths => "those may be other paths than before",
            Self::Chance => "that may be chance",
        })
    }
}

impl Difference {
    fn clause(&self) -> String {
        let with = |status: &Option<String>| {
            status
                .as_ref()
                .map(|status| format!(" with {status}"))
                .unwrap_or_default()
        };
        match self {
            Self::Fails {
                share,
                exception: Some(exception),
                ..
            } => format!("fails {} with a new {exception}", percent(*share)),
            Self::Fails { share, status, .. } => format!("fails {}{}", percent(*share), with(status)),
            Self::Rejects { share, status, .. } => format!("rejects {}{}", percent(*share), with(status)),
            // Logs round to milliseconds, so a ratio to less would be made up.
            &Self::Slower {
                quantile,
                before,
                after,
                ..
            } => match (quantile > 0.5, before < 0.00095) {
                (false, false) => format!("is {} as slow", times(after / before)),
                (false, true) => format!("takes {} instead of {}", latency(after), latency(before)),
                (true, _) => format!(
                    "is slower at p{:.0}: {} \u{2192} {}",
                    quantile * 100.0,
                    latency(before),
                    latency(after)
                ),
            },
            &Self::SlowerByRatio { quantile, factor, .. } if quantile > 0.5 => {
                format!("is {} as slow at p{:.0}", times(factor), quantile * 100.0)
            }
            Self::SlowerByRatio { factor, .. } => format!("is {} as slow", times(*factor)),
            Self::Redirects { share } => format!("now redirects {}", percent(*share)),
            Self::Silent => "had steady traffic, and now has none".to_owned(),
            Self::MoreCalls {
                upstream,
                before,
                after,
            } => format!("makes {before:.0} \u{2192} {after:.0} calls to {upstream} each"),
            Self::FailsLess => "fails less".to_owned(),
            Self::Faster { factor } => format!("is {} as fast", times(*factor)),
            Self::Unknown => "differs".to_owned(),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clause())?;
        match self {
            Self::Fails { uncertainty, .. }
            | Self::Rejects { uncertainty, .. }
            | Self::Slower { uncertainty, .. }
            | Self::SlowerByRatio { uncertainty, .. } => {
                uncertainty.map_or(Ok(()), |reason| write!(f, ", but {reason}"))
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoBefore => f.write_str("no source has requests from before to compare with"),
            Self::FewBefore { requests: count } => write!(f, "only {} before", requests(*count)),
            Self::NoDurations => f.write_str("no durations are logged, so only errors were compared"),
            Self::FewAfter { requests: 0 } => f.write_str("no request since"),
            Self::FewAfter { requests: count } => write!(f, "only {} since", requests(*count)),
            Self::FewOnRoute { route, requests: count } => write!(f, "{route} has had only {}", requests(*count)),
            Self::Route { route, difference } => write!(f, "{route} {difference}"),
            Self::NoCommonRoute => f.write_str("no route has enough requests both before and after"),
            Self::NewException { summary } => write!(f, "a new {summary} recurs, but is not proven to fail requests"),
            Self::Unknown => f.write_str("the reason is unknown"),
        }
    }
}

impl fmt::Display for Sensitivity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "up to {} more errors", percent(self.failed_share))?;
        match self.slowdown {
            Some(factor) => write!(
                f,
                ", or a busy route's median up to {} as slow,",
                times(factor.max(1.05) + 0.05)
            )?,
            None => f.write_str(", or any slowdown,")?,
        }
        f.write_str(" could have been missed")
    }
}

impl RouteComparison {
    fn both(&self, format: fn(&Figures) -> Option<String>) -> String {
        let [before, after] = [&self.before, &self.after].map(|side| format(side).unwrap_or_else(|| "-".to_owned()));
        format!("{before} \u{2192} {after}")
    }

    /// Returns the shares that failed, as `0 → 9 %`.
    #[must_use]
    pub fn errors_text(&self) -> String {
        self.both(|side| side.failed_share().map(percent))
    }

    /// Returns the 95th percentiles, as `8 ms → 149 ms`.
    #[must_use]
    pub fn p95_text(&self) -> String {
        self.both(|side| side.p95.map(latency))
    }
}

impl Comparison {
    /// Returns the regressions, the worst first, as `GET /cart fails 9 % with 500`. The first few are named.
    #[must_use]
    pub fn regressions_text(&self) -> String {
        let worse = self.routes.iter().chain([&self.total]).filter(|route| route.is_worse());
        let clauses = worse.filter_map(|route| Some(format!("{} {}", route.route, route.differences.first()?)));
        let down = self.is_down.then(|| "the service is down".to_owned());
        let mut clauses = Vec::from_iter(down.into_iter().chain(clauses));
        match clauses.len().saturating_sub(MAX_NAMED_ROUTES) {
            0 => clauses.join(", and "),
            more => {
                clauses.truncate(MAX_NAMED_ROUTES);
                let verb = if more == 1 { "route is" } else { "routes are" };
                format!("{}, and {more} more {verb} worse", clauses.join(", "))
            }
        }
    }

    /// Returns the verdict with its reason, as one sentence.
    #[must_use]
    pub fn headline(&self) -> String {
        match (self.verdict, self.doubts.first()) {
            (Verdict::Worse, _) => format!("Worse: {}.", self.regressions_text()),
            (Verdict::NoWorse, _) => {
                let limit = self.sensitivity.map(|limit| format!("; {limit}")).unwrap_or_default();
                format!("No worse in {}{limit}.", requests(self.total.after.requests))
            }
            (Verdict::CannotTell, Some(doubt)) => format!("Cannot tell: {doubt}."),
            (Verdict::CannotTell, None) => "Cannot tell.".to_owned(),
        }
    }

    /// Returns the sentences that belong below the routes: on the restart, other loads, and exceptions without a route.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let restart = (self.restart_failures > 0)
            .then(|| format!("{} failed during the restart.", requests(self.restart_failures)));
        let neighbours = (self.neighbours.as_ref()).map(|other| format!("At the same time, {}.", other.description));
        let unattributed = self.exceptions.iter().filter(|new| new.route.is_none());
        let exceptions = unattributed.map(|new| format!("New exception: {} (\u{d7}{}).", new.summary, new.count));
        restart.into_iter().chain(neighbours).chain(exceptions).collect()
    }

    /// Returns whether more requests can still lead to "no worse".
    #[must_use]
    pub fn can_be_cleared(&self) -> bool {
        let is_lasting =
            |doubt: &Doubt| matches!(doubt, Doubt::NoBefore | Doubt::FewBefore { .. } | Doubt::NoDurations);
        !self.doubts.iter().any(is_lasting)
    }
}
