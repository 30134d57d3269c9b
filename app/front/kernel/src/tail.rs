//! Keeps the newest entries of a log that is read once, whether it is oldest or newest first.

use std::collections::VecDeque;

/// The texts of the first and the last entries, and the directions in which the time has changed.
#[derive(Default)]
pub(crate) struct Tail {
    count: usize,
    first: Vec<String>,
    last: VecDeque<String>,
    previous_time: Option<i128>,
    forward_steps: u64,
    backward_steps: u64,
}

impl Tail {
    pub(crate) fn new(count: usize) -> Self {
        Self {
            count,
            ..Self::default()
        }
    }

    /// Notes the time of the next entry in nanoseconds, also if it does not match.
    pub(crate) fn observe(&mut self, time: i128) {
        let previous = self.previous_time.replace(time).unwrap_or(time);
        self.forward_steps += u64::from(time > previous);
        self.backward_steps += u64::from(time < previous);
    }

    pub(crate) fn push(&mut self, text: String) {
        if self.first.len() < self.count {
            self.first.push(text.clone());
        }
        self.last.push_back(text);
        self.last.drain(..self.last.len().saturating_sub(self.count));
    }

    /// Returns the newest entries, the oldest of them first.
    pub(crate) fn into_text(self) -> String {
        // As in the log viewer, one late line or reboot does not reverse a log.
        let is_newest_first = self.backward_steps >= 2 && self.forward_steps * 4 <= self.backward_steps;
        if is_newest_first {
            self.first.into_iter().rev().collect()
        } else {
            self.last.into_iter().collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_are_kept_in_either_order() {
        for (times, expected) in [([1, 2, 3, 4], "34"), ([4, 3, 2, 1], "34"), ([7, 8, 1, 2], "12")] {
            let mut tail = Tail::new(2);
            for time in times {
                tail.observe(time);
                tail.push(time.to_string());
            }
            assert_eq!(tail.into_text(), expected);
        }
    }
}
