//! The loop that follows a log, wherever it comes from.
//!
//! A [`LogSource`] finds its log and reads it from where it stopped. [`follow`] calls it again after every end and
//! failure, with backoff, and publishes a [`FollowState`].

use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hasher},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    Timestamp, Wake,
    retry::{Retry, RetryPolicy},
};

/// The delays between attempts. The longest is also the interval at which a stopped or missing source is checked.
const POLICY: RetryPolicy = RetryPolicy::new(Duration::from_millis(250), Duration::from_secs(4));
/// An attempt that lasts this long resets the backoff, even without new lines.
const STABLE_TIME: Duration = Duration::from_secs(10);
/// A stream that has not ended after this time counts as established.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// The number of distinct lines within one second that a [`ReplayFilter`] recognises.
const MAX_LINES_PER_SECOND: usize = 1 << 20;

/// The decision after a failed login. Frequent attempts lock accounts, and some open a browser.
pub const LOGIN_RETRY: Retry = Retry::After(Duration::from_secs(30));

/// The state of a followed log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum FollowState {
    /// The first attempt has no result yet.
    #[default]
    Connecting,
    /// New lines arrive as they are written.
    Following,
    /// Nothing can be read for this reason, such as a stopped container.
    Waiting(String),
    /// The last attempt failed with this error.
    Reconnecting(String),
}

impl fmt::Display for FollowState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FollowState::Connecting => f.write_str("connecting"),
            FollowState::Following => f.write_str("following"),
            FollowState::Waiting(reason) => write!(f, "waiting: {reason}"),
            FollowState::Reconnecting(error) => write!(f, "reconnecting: {error}"),
        }
    }
}

/// The published [`FollowState`] of one log. Clones share it.
#[derive(Clone, Default)]
pub struct FollowStatus {
    state: Arc<Mutex<FollowState>>,
    on_change: Option<Wake>,
}

impl fmt::Debug for FollowStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FollowStatus").field(&self.get()).finish()
    }
}

impl FollowStatus {
    /// Creates a status that calls `on_change` whenever the state becomes a different one.
    pub fn new(on_change: Wake) -> FollowStatus {
        FollowStatus {
            state: Arc::default(),
            on_change: Some(on_change),
        }
    }

    /// Returns the current state.
    pub fn get(&self) -> FollowState {
        self.state.lock().clone()
    }

    /// Publishes a state.
    pub fn set(&self, state: FollowState) {
        let previous = std::mem::replace(&mut *self.state.lock(), state.clone());
        if let Some(on_change) = self.on_change.as_ref().filter(|_| previous != state) {
            on_change();
        }
    }

    /// Awaits a stream that gives no sign of being established. It counts as followed unless it ends at once.
    pub async fn during<T>(&self, stream: impl Future<Output = T>) -> T {
        let mut stream = pin!(stream);
        if let Ok(result) = timeout(SETTLE_TIME, &mut stream).await {
            return result;
        }
        self.set(FollowState::Following);
        stream.await
    }
}

/// The end of one successful [`LogSource::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadEnd {
    /// The stream ended, but the log may continue.
    Closed,
    /// There is nothing to read for now, for this reason.
    Waiting(String),
    /// The log cannot continue, or its reader is gone.
    Finished,
}

/// A log that can be read again from where the last read stopped.
pub trait LogSource {
    /// The failure of one read.
    type Error: fmt::Display;

    /// Finds the log by its name, and passes on the lines that no earlier call has, until the stream ends.
    fn read(&mut self, status: &FollowStatus) -> impl Future<Output = Result<ReadEnd, Self::Error>> + Send;

    /// Returns a counter that changes whenever something new was read.
    fn progress(&self) -> u64;

    /// Classifies a failure. [`Retry::Never`] is for what only the user can correct, such as a mistyped name.
    fn retry(&self, error: &Self::Error) -> Retry;
}

/// Reads `source` until it is finished or fails permanently. Dropping the future stops it.
pub async fn follow<S: LogSource>(source: &mut S, status: &FollowStatus) -> Result<(), S::Error> {
    let mut backoff = POLICY.backoff();
    loop {
        let (started, progress) = (Instant::now(), source.progress());
        let (state, retry) = match source.read(status).await {
            Ok(ReadEnd::Finished) => return Ok(()),
            Ok(ReadEnd::Closed) => (FollowState::Following, Retry::Backoff),
            Ok(ReadEnd::Waiting(reason)) => (FollowState::Waiting(reason), Retry::Backoff),
            Err(error) => match source.retry(&error) {
                Retry::Never => return Err(error),
                retry => (FollowState::Reconnecting(error.to_string()), retry),
            },
        };
        status.set(state);
        if source.progress() != progress || started.elapsed() >= STABLE_TIME {
            backoff.reset();
        }
        sleep(backoff.reconnect_delay(retry)).await;
    }
}

/// The position in a log that is reopened by time. It drops the lines that a new stream repeats.
///
/// Servers resume at whole seconds, lines share timestamps, and two output streams are not ordered between them. So the
/// lines of the newest second are recognised by their content.
#[derive(Debug, Default)]
pub struct ReplayFilter {
    /// The newest line's time, in seconds since 1970.
    second: Option<i64>,
    /// The number of admitted lines of that second, by hash.
    admitted: HashMap<u64, u32>,
    /// While a stream repeats old lines, the part of `admitted` that is still to come.
    expected: Option<HashMap<u64, u32>>,
    count: u64,
}

impl ReplayFilter {
    /// Returns the time, in seconds since 1970, at or before which the next stream must start.
    pub fn resume_at(&self) -> Option<i64> {
        self.second
    }

    /// Returns the number of admitted lines.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Prepares for a new stream.
    pub fn rewind(&mut self) {
        self.expected = Some(self.admitted.clone());
    }

    /// Returns whether `line`, which includes its timestamp, is new. A line without a time counts as the oldest.
    pub fn admit(&mut self, time: Option<Timestamp>, line: &[u8]) -> bool {
        let second = time.map(|time| time.0.div_euclid(1_000_000_000));
        if second > self.second {
            (self.second, self.expected) = (second, None);
            self.admitted.clear();
        }
        if second == self.second {
            let mut hasher = DefaultHasher::new();
            hasher.write(line);
            let hash = hasher.finish();
            let expected = self.expected.as_mut().and_then(|expected| expected.get_mut(&hash));
            if let Some(remaining) = expected.filter(|remaining| **remaining > 0) {
                *remaining -= 1;
                return false;
            }
            if self.admitted.len() < MAX_LINES_PER_SECOND {
                *self.admitted.entry(hash).or_default() += 1;
            }
        } else if self.expected.is_some() {
            return false;
        }
        self.count += 1;
        true
    }
}

/// Removes the repetitions of a line's leading timestamp. Docker puts one before each 16 KiB of a long line.
pub fn join_docker_chunks(line: &[u8]) -> Vec<u8> {
    let stamp = line.split_inclusive(|byte| *byte == b' ').next().unwrap_or_default();
    let (mut joined, mut rest) = (Vec::with_capacity(line.len()), line);
    while let Some((byte, after)) = rest.split_first() {
        joined.push(*byte);
        rest = after.strip_prefix(stamp).unwrap_or(after);
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each result once, and then waits.
    struct Script {
        results: std::vec::IntoIter<Result<ReadEnd, &'static str>>,
        states: Vec<String>,
    }

    impl LogSource for Script {
        type Error = &'static str;

        async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, &'static str> {
            self.states.push(status.get().to_string());
            self.results.next().unwrap_or(Ok(ReadEnd::Waiting("stopped".into())))
        }

        fn progress(&self) -> u64 {
            0
        }

        fn retry(&self, error: &&'static str) -> Retry {
            Retry::when(*error != "typo")
        }
    }

    fn script(results: Vec<Result<ReadEnd, &'static str>>) -> Script {
        Script {
            results: results.into_iter(),
            states: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_permanent_failure_ends_following() {
        let waiting = ReadEnd::Waiting("gone".into());
        let mut source = script(vec![Err("cut"), Ok(ReadEnd::Closed), Ok(waiting), Err("typo")]);
        assert_eq!(follow(&mut source, &FollowStatus::default()).await, Err("typo"));
        assert_eq!(
            source.states,
            ["connecting", "reconnecting: cut", "following", "waiting: gone"]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_resting_source_is_checked_rarely_and_reported_once() {
        let (mut source, changes) = (script(Vec::new()), Arc::new(Mutex::new(0)));
        let counter = Arc::clone(&changes);
        let status = FollowStatus::new(Arc::new(move || *counter.lock() += 1));
        let result = timeout(Duration::from_secs(600), follow(&mut source, &status)).await;
        assert!(result.is_err());
        assert!((150..=305).contains(&source.states.len()), "{}", source.states.len());
        assert_eq!(*changes.lock(), 1);
    }

    #[test]
    fn a_new_stream_yields_only_new_lines() {
        let mut filter = ReplayFilter::default();
        let mut read = |lines: &[(i64, &str)]| {
            filter.rewind();
            let is_new =
                |(millis, text): &&(i64, &str)| filter.admit(Some(Timestamp(millis * 1_000_000)), text.as_bytes());
            Vec::from_iter(lines.iter().filter(is_new).map(|line| line.1)).join(" ")
        };
        let log = [(900, "a"), (1500, "b"), (1500, "b"), (1500, "b"), (1499, "late")];
        assert_eq!(read(&log[..3]), "a b b");
        assert_eq!(read(&log), "b late");
        assert_eq!(read(&log), "");
        // The earlier lines were rotated away.
        assert_eq!(read(&[(1500, "c"), (2000, "d"), (1999, "e")]), "c d e");
    }
}
