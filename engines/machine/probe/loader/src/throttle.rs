//! The measurement of a probe's cost, from the map of `cost.h`.

use std::time::{Duration, Instant};

use aya::maps::{MapData, PerCpuArray};

use crate::{Budget, LoadError, Overhead, Probe, budget::Account};

/// The longest time between two checks of the cost, if the caller waits as [`Throttle::limit_wait`] allows.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// The same while the probe is paused, or has cost nothing since the last check.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The cost of a probe against its budget. The owner detaches and attaches the programs as this directs.
pub struct Throttle {
    map: PerCpuArray<MapData, [u64; 2]>,
    /// The sums of `struct cost` at the last check.
    counted: [u64; 2],
    uprobe_cost: Duration,
    checked_at: Instant,
    /// The CPUs that the probe took between the last two checks.
    last_rate: f64,
    account: Account,
}

impl Throttle {
    /// Starts measuring, without a budget. The object includes `cost.h`, and all its programs are loaded.
    pub fn new(probe: &mut Probe) -> Result<Self, LoadError> {
        let mut throttle = Self {
            map: probe.take_map("cost")?,
            counted: [0; 2],
            uprobe_cost: Duration::ZERO,
            checked_at: Instant::now(),
            last_rate: 0.0,
            account: Account::new(),
        };
        throttle.counted = throttle.read();
        Ok(throttle)
    }

    /// Sets the limit on the cost.
    pub fn set_budget(&mut self, budget: Budget) {
        self.account.budget = budget;
    }

    /// Sets the cost of the traps of one call that the programs count with `count_uprobe_call`.
    pub fn set_uprobe_cost(&mut self, cost: Duration) {
        self.uprobe_cost = cost;
    }

    /// Shortens a wait for events, so that the next check is not late.
    pub fn limit_wait(&self, timeout: Duration) -> Duration {
        timeout.min(if self.last_rate > 0.0 {
            CHECK_INTERVAL
        } else {
            IDLE_CHECK_INTERVAL
        })
    }

    /// Adds the cost since the last check. If it returns true, a pause has begun and the caller must detach.
    pub fn try_pause(&mut self) -> bool {
        self.measure();
        let should_pause = self.account.should_pause();
        if should_pause {
            self.account.set_paused(true);
        }
        should_pause
    }

    /// Adds the cost of a time in which the programs could not count, at the rate of the last check.
    pub fn add_uncounted(&mut self, time: Duration) {
        self.account.advance(Duration::ZERO, time.mul_f64(self.last_rate));
    }

    /// Returns whether the pause has lasted long enough. The caller then attaches, and calls [`Throttle::resume`].
    pub fn should_resume(&self) -> bool {
        self.account.should_resume()
    }

    /// Ends the pause.
    pub fn resume(&mut self) {
        self.measure();
        self.account.set_paused(false);
        // The load that caused the pause has probably not ended.
        self.last_rate = self.last_rate.max(f64::MIN_POSITIVE);
    }

    /// Returns whether the probe is paused.
    pub fn is_paused(&self) -> bool {
        self.account.is_paused()
    }

    /// Adds the cost since the last check, without pausing.
    pub fn measure(&mut self) {
        let (now, counts) = (Instant::now(), self.read());
        let [nanos, calls] = [0, 1].map(|index| counts[index].saturating_sub(self.counted[index]));
        let cost = Duration::from_nanos(nanos) + self.uprobe_cost.mul_f64(calls as f64);
        let elapsed = now - self.checked_at;
        self.last_rate = cost.div_duration_f64(elapsed.max(Duration::from_millis(1)));
        (self.counted, self.checked_at) = (counts, now);
        self.account.advance(elapsed, cost);
    }

    /// Returns the cost up to the last check.
    pub fn overhead(&self) -> Overhead {
        self.account.overhead()
    }

    fn read(&self) -> [u64; 2] {
        let sum = |cpus: &[[u64; 2]]| [0, 1].map(|index| cpus.iter().map(|cpu| cpu[index]).sum::<u64>());
        self.map.get(&0, 0).map_or(self.counted, |cpus| sum(&cpus))
    }
}
