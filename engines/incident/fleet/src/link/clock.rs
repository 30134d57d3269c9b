//! Estimates how far a host's clock is ahead, as NTP does: from the sample with the shortest round trip.

use std::{collections::VecDeque, time::Duration};

use qd_core::Timestamp;

const MAX_SAMPLES: usize = 8;

#[derive(Debug, Clone, Copy)]
struct Sample {
    round_trip: Duration,
    /// Nanoseconds. The true offset is within `error` of it.
    offset: i64,
    error: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ClockEstimate(VecDeque<Sample>);

impl ClockEstimate {
    /// Adds the host's time, which it read during a round trip and rounded down to `resolution`.
    pub(crate) fn add(&mut self, sent: Timestamp, round_trip: Duration, theirs: Timestamp, resolution: Duration) {
        let sample = Sample {
            round_trip,
            offset: theirs
                .after(resolution / 2)
                .0
                .saturating_sub(sent.after(round_trip / 2).0),
            error: ((round_trip + resolution) / 2).as_nanos() as u64,
        };
        // Samples that contradict this one are from before a clock was set.
        self.0
            .retain(|old| old.offset.abs_diff(sample.offset) <= old.error + sample.error);
        self.0.drain(..(self.0.len() + 1).saturating_sub(MAX_SAMPLES));
        self.0.push_back(sample);
    }

    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.0.iter().map(|sample| sample.round_trip).min()
    }

    /// Returns the offset in nanoseconds. It is zero if the clocks may agree, since a correction would only add noise.
    pub(crate) fn offset(&self) -> i64 {
        let best = self.0.iter().min_by_key(|sample| sample.error);
        best.filter(|best| best.offset.unsigned_abs() > best.error)
            .map_or(0, |best| best.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_sample_counts_until_the_clock_is_set() {
        const MILLI: i64 = 1_000_000;
        let mut clock = ClockEstimate::default();
        let mut add = |round_trip, theirs| {
            clock.add(
                Timestamp(0),
                Duration::from_millis(round_trip),
                Timestamp(theirs * MILLI),
                Duration::ZERO,
            );
            clock.offset() / MILLI
        };
        assert_eq!(add(800, 700), 0);
        assert_eq!(add(10, 105), 100);
        assert_eq!(add(600, 650), 100);
        assert_eq!(add(40, -59_980), -60_000);
    }
}
