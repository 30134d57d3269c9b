//! The overhead budget: when a probe must pause, and how much it has cost. This does no I/O.

use std::{fmt, str::FromStr, time::Duration};

/// A probe may save up the budget of this much time, and spend it in one burst.
const BURST_SECONDS: f64 = 1.0;
/// The time over which the recent cost of an uninterrupted probe is averaged.
const PERIOD_SECONDS: f64 = 1.0;
const MIN_PERCENT: f64 = 0.01;
const MAX_PERCENT: f64 = 10_000.0;

/// The CPU time that a probe may take from other processes, as a percentage of one CPU.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Budget(Option<f64>);

impl Budget {
    /// No limit.
    pub const OFF: Self = Self(None);
    /// The default of the commands.
    pub const DEFAULT: Self = Self(Some(3.0));

    fn share(self) -> Option<f64> {
        self.0.map(|percent| percent / 100.0)
    }
}

/// A text that is not a [`Budget`].
#[derive(Debug, thiserror::Error)]
#[error("expected `off`, or a percentage of one CPU from {MIN_PERCENT} to {MAX_PERCENT}")]
pub struct ParseBudgetError;

impl FromStr for Budget {
    type Err = ParseBudgetError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.strip_suffix('%').unwrap_or(text).parse::<f64>() {
            _ if text == "off" => Ok(Self::OFF),
            Ok(percent) if (MIN_PERCENT..=MAX_PERCENT).contains(&percent) => Ok(Self(Some(percent))),
            _ => Err(ParseBudgetError),
        }
    }
}

impl fmt::Display for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(percent) => write!(f, "{percent}%"),
            None => f.write_str("off"),
        }
    }
}

/// The averages of a span of time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Usage {
    /// The CPU time that the probe took from other processes, where 1 is a whole CPU.
    pub cost: f64,
    /// The share of the time in which it traced. Below 1, its events are a sample.
    pub coverage: f64,
}

impl Usage {
    /// Returns whether the probe paused.
    pub fn is_sampled(self) -> bool {
        self.coverage < 1.0
    }
}

/// The cost of a running probe.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Overhead {
    /// The limit on the cost.
    pub budget: Budget,
    /// The last second of tracing, or the current pause together with the tracing that caused it.
    pub recent: Usage,
    /// The whole run.
    pub total: Usage,
}

/// Running totals, in seconds.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    elapsed: f64,
    paused: f64,
    cost: f64,
}

impl Totals {
    fn usage_since(self, start: Self) -> Usage {
        let elapsed = (self.elapsed - start.elapsed).max(f64::EPSILON);
        Usage {
            cost: (self.cost - start.cost) / elapsed,
            coverage: 1.0 - (self.paused - start.paused) / elapsed,
        }
    }
}

/// A token bucket of CPU time. The probe pauses when it is empty, and resumes when it is full.
#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) budget: Budget,
    /// The seconds of CPU time that the budget has not yet made up for.
    debt: f64,
    is_paused: bool,
    totals: Totals,
    period_start: Totals,
    /// The totals when the debt began to grow.
    debt_start: Totals,
    recent: Usage,
}

impl Account {
    pub(crate) fn new() -> Self {
        let totals = Totals::default();
        Self {
            budget: Budget::OFF,
            debt: 0.0,
            is_paused: false,
            totals,
            period_start: totals,
            debt_start: totals,
            recent: totals.usage_since(totals),
        }
    }

    /// Records the cost of the time since the last call.
    pub(crate) fn advance(&mut self, elapsed: Duration, cost: Duration) {
        let (elapsed, cost) = (elapsed.as_secs_f64(), cost.as_secs_f64());
        if self.debt == 0.0 && !self.is_paused {
            self.debt_start = self.totals;
        }
        self.totals.elapsed += elapsed;
        self.totals.cost += cost;
        let debt = |share: f64| (self.debt + cost - elapsed * share).max(0.0);
        self.debt = self.budget.share().map_or(0.0, debt);
        if self.is_paused {
            self.totals.paused += elapsed;
        } else if self.totals.elapsed - self.period_start.elapsed >= PERIOD_SECONDS && !self.should_pause() {
            self.recent = self.totals.usage_since(self.period_start);
            self.period_start = self.totals;
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(crate) fn should_pause(&self) -> bool {
        let is_spent = |share: f64| self.debt > share * BURST_SECONDS;
        !self.is_paused && self.budget.share().is_some_and(is_spent)
    }

    pub(crate) fn should_resume(&self) -> bool {
        self.is_paused && self.debt == 0.0
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        if !is_paused {
            self.recent = self.totals.usage_since(self.debt_start);
            self.period_start = self.totals;
        }
    }

    pub(crate) fn overhead(&self) -> Overhead {
        // The end of a pause is known in advance.
        let rest = self.budget.share().map_or(0.0, |share| self.debt / share);
        let at_resumption = Totals {
            elapsed: self.totals.elapsed + rest,
            paused: self.totals.paused + rest,
            ..self.totals
        };
        Overhead {
            budget: self.budget,
            recent: if self.is_paused {
                at_resumption.usage_since(self.debt_start)
            } else {
                self.recent
            },
            total: self.totals.usage_since(Totals::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(10);

    fn account(budget: &str) -> Account {
        let mut account = Account::new();
        account.budget = budget.parse().unwrap();
        account
    }

    /// Runs a load that takes `cost` CPUs while it is traced.
    fn run(account: &mut Account, seconds: u32, cost: f64) -> Overhead {
        for _ in 0..seconds * 100 {
            account.advance(STEP, STEP.mul_f64(if account.is_paused { 0.0 } else { cost }));
            if account.should_pause() || account.should_resume() {
                account.set_paused(!account.is_paused);
            }
        }
        account.overhead()
    }

    #[track_caller]
    fn assert_near(usage: Usage, cost: f64, coverage: f64) {
        let is_near = |value: f64, expected: f64| (value / expected - 1.0).abs() < 0.05;
        assert!(
            is_near(usage.cost, cost) && is_near(usage.coverage, coverage),
            "{usage:?}"
        );
    }

    #[test]
    fn a_load_within_the_budget_is_never_sampled() {
        for (budget, cost) in [("5", 0.049), ("off", 3.0)] {
            let overhead = run(&mut account(budget), 60, cost);
            assert!(!overhead.total.is_sampled());
            assert_near(overhead.recent, cost, 1.0);
        }
    }

    #[test]
    fn a_heavy_load_costs_the_budget_until_it_ends() {
        for cost in [0.2, 0.8, 20.0] {
            let mut account = account("5%");
            let overhead = run(&mut account, 200, cost);
            assert_near(overhead.total, 0.05, 0.05 / cost);
            assert_near(overhead.recent, 0.05, 0.05 / cost);
            let overhead = run(&mut account, 10, 0.01);
            assert!(overhead.total.is_sampled() && !overhead.recent.is_sampled());
        }
    }

    #[test]
    fn a_pause_is_reported_with_all_the_tracing_that_caused_it() {
        let mut account = account("5");
        run(&mut account, 10, 0.0);
        // The burst lasts 2.5 s, and the pause 1 s.
        assert_near(run(&mut account, 3, 0.07).recent, 0.05, 2.5 / 3.5);
    }

    #[test]
    fn an_idle_time_saves_up_only_one_burst() {
        let mut account = account("5");
        run(&mut account, 60, 0.0);
        account.advance(Duration::ZERO, Duration::from_millis(49));
        assert!(!account.should_pause());
        account.advance(Duration::ZERO, Duration::from_millis(2));
        assert!(account.should_pause());
    }

    #[test]
    fn a_budget_is_a_percentage_or_off() {
        let parse = |text: &str| text.parse::<Budget>().ok().map(|budget| budget.to_string());
        for (text, expected) in [("5", "5%"), ("0.5%", "0.5%"), ("200%", "200%"), ("off", "off")] {
            assert_eq!(parse(text).as_deref(), Some(expected));
        }
        for text in ["", "0", "-1", "NaN", "inf", "5%%", "off%"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
