//! Decides when a stream has delivered its past. Pipes and programs do not mark that point.

use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_core::follow::FollowState;
use qd_logs_entry::internal::Missing;
use qd_logs_source::FileId;

use crate::source::Source;
use crate::view::View;

/// The interval over which the growth of streams is measured.
const INTERVAL: Duration = Duration::from_millis(300);
/// A stream that grows by fewer bytes in that interval has delivered its past.
const QUIET_BYTES: u64 = 16 << 10;
/// The longest wait for the end of a busy pipe, unless its end determines how its dates are read.
const PIPE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of bytes of a pipe after which its end is not awaited.
const MAX_PIPE_BYTES: u64 = 512 << 20;
/// The longest wait for the past of a followed stream.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether a source is a pipe or a program's output.
pub(super) fn is_stream(source: &Source) -> bool {
    source.identity() == FileId::default()
}

/// Returns whether a time in nanoseconds is between `start` and now.
pub(super) fn is_since(time: i64, start: i64) -> bool {
    (start..=super::wall_time()).contains(&time)
}

impl View {
    /// Returns whether the only source is a pipe that stays open, and so needs a [`crate::Follower`]. It blocks until
    /// the pipe ends, pauses, or has been busy for some time.
    pub fn is_open_pipe(&self) -> bool {
        let (shared, started) = (self.shared(), Instant::now());
        let sources = shared.sources.all();
        let [pipe] = &sources[..] else { return false };
        if !is_stream(pipe) || !shared.programs.is_empty() {
            return false;
        }
        let is_large = || pipe.index().len >= MAX_PIPE_BYTES.min(shared.options.spill_limit / 2);
        loop {
            let before = pipe.index().len;
            if self.wait_until(INTERVAL, |_| !pipe.index().is_unpacking || is_large()) {
                return pipe.index().is_unpacking;
            }
            let index = pipe.index();
            let has_guesses = (index.profile.as_ref())
                .is_some_and(|profile| profile.missing > Some(Missing::Nothing) || !profile.warnings.is_empty());
            if before > 0 && (index.len - before < QUIET_BYTES || !has_guesses && started.elapsed() >= PIPE_TIMEOUT) {
                return true;
            }
        }
    }

    /// Blocks until archives are unpacked, and each stream is quiet or has reached the time `start`.
    pub(super) fn wait_for_history(&self, start: i64) {
        let (shared, started) = (self.shared(), Instant::now());
        loop {
            let sources = shared.sources.all();
            let lengths = Vec::from_iter(sources.iter().map(|source| source.index().len));
            let is_connecting = self
                .follow_states()
                .iter()
                .any(|(_, state)| *state == FollowState::Connecting);
            self.wait_until(INTERVAL, |_| {
                !is_connecting && sources.iter().all(|source| !source.index().is_unpacking)
            });
            let is_late = started.elapsed() >= HISTORY_TIMEOUT;
            let has_history = |(source, before): (&Arc<Source>, u64)| {
                let index = source.index();
                let is_current = || {
                    let last = source.load(&index, index.blocks.saturating_sub(1));
                    last.is_ok_and(|lines| lines.list.iter().any(|line| is_since(line.time, start)))
                };
                !index.is_unpacking
                    || is_stream(source) && (is_late || index.len - before < QUIET_BYTES || is_current())
            };
            if (is_late || !is_connecting) && sources.iter().zip(lengths).all(has_history) {
                return;
            }
        }
    }
}
