//! The last lines of one container's log, for a view that follows a selection.

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use futures::FutureExt;
use parking_lot::Mutex;
use qd_core::{
    Wake,
    follow::{FollowState, FollowStatus},
};
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc},
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use crate::{Client, Container, Error, LogLine, LogOptions};

const MAX_LINES: usize = 200;
const MAX_LINE_BYTES: usize = 2000;
/// The wait before the first request, so that a selection that moves on causes none.
const START_DELAY: Duration = Duration::from_millis(150);
/// The time after the last [`LogTail::renew`] at which reading stops.
const LEASE: Duration = Duration::from_secs(5);
const WAKE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of lines within one [`FLOOD_INTERVAL`] above which the log is no longer read in full.
const FLOOD_LINES: usize = 2000;
const FLOOD_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

struct Shared {
    lines: Mutex<VecDeque<LogLine>>,
    expires: Mutex<Instant>,
    status: FollowStatus,
    wake: Wake,
}

/// Follows the last 200 lines of a log, each cut to 2,000 bytes. It stops when it is dropped or no longer renewed.
pub struct LogTail {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Shared {
    /// Stores lines until the log ends, or until it floods if `skips_floods` is set. The first replace the old ones.
    async fn collect(&self, mut receiver: mpsc::Receiver<LogLine>, skips_floods: bool, changed: &Notify) {
        let (mut batch, mut is_first) = (Vec::new(), true);
        let (mut counted_from, mut count) = (Instant::now(), 0);
        while receiver.recv_many(&mut batch, MAX_LINES).await > 0 {
            if counted_from.elapsed() > FLOOD_INTERVAL {
                (counted_from, count) = (Instant::now(), 0);
            }
            count += batch.len();
            let mut lines = self.lines.lock();
            if std::mem::take(&mut is_first) {
                lines.clear();
            }
            for mut line in batch.drain(..) {
                if line.text.len() > MAX_LINE_BYTES {
                    line.text = [&line.text[..MAX_LINE_BYTES], "\u{2026}".as_bytes()].concat();
                }
                if lines.len() == MAX_LINES {
                    lines.pop_front();
                }
                lines.push_back(line);
            }
            changed.notify_one();
            if skips_floods && count > FLOOD_LINES {
                return;
            }
        }
    }

    /// Reads the log from its last lines on. Returns when it floods, or when the container has been removed.
    async fn read(&self, container: &Container, changed: &Notify) -> Result<(), Error> {
        let client = Client::connect(&container.endpoint).await?;
        // Elsewhere, finding the last lines costs more than reading on.
        let skips_floods = client.docker_api().is_ok_and(|daemon| !daemon.has_faulty_tail);
        let (sender, receiver) = mpsc::channel(MAX_LINES);
        let options = LogOptions {
            tail: Some(MAX_LINES as u64),
            follow: true,
        };
        let send = client.send_named_logs(container, options, sender, &self.status).boxed();
        tokio::join!(send, self.collect(receiver, skips_floods, changed)).0
    }

    async fn follow(&self, container: &Container, changed: &Notify) -> Infallible {
        sleep(START_DELAY).await;
        loop {
            match self.read(container, changed).await {
                Ok(()) => sleep(FLOOD_INTERVAL).await,
                Err(error) => {
                    self.status.set(FollowState::Reconnecting(error.to_string()));
                    if error.is_refused_login() {
                        std::future::pending::<!>().await;
                    }
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn run(&self, container: &Container) {
        let changed = Notify::new();
        let wake = async {
            loop {
                changed.notified().await;
                (self.wake)();
                sleep(WAKE_INTERVAL).await;
            }
        };
        let expire = async {
            loop {
                let expires = *self.expires.lock();
                if expires <= Instant::now() {
                    return;
                }
                sleep_until(expires).await;
            }
        };
        tokio::select! {
            never = self.follow(container, &changed).boxed() => match never {},
            () = wake => {}
            () = expire => {}
        }
    }
}

impl LogTail {
    /// Starts to follow a log. `wake` is called after changes, at most ten times a second for new lines.
    #[must_use]
    pub fn start(runtime: &Handle, container: Arc<Container>, wake: Wake) -> Self {
        let shared = Arc::new(Shared {
            lines: Mutex::default(),
            expires: Mutex::new(Instant::now() + LEASE),
            status: FollowStatus::new(Arc::clone(&wake)),
            wake,
        });
        let own = Arc::clone(&shared);
        let task = runtime.spawn(async move { own.run(&container).await });
        Self { shared, task }
    }

    /// Keeps it reading for another 5 s. Returns false if it has stopped.
    #[must_use]
    pub fn renew(&self) -> bool {
        let (mut expires, now) = (self.shared.expires.lock(), Instant::now());
        let is_live = *expires > now;
        if is_live {
            *expires = now + LEASE;
        }
        is_live
    }

    /// Returns up to `count` of the last lines, oldest first.
    #[must_use]
    pub fn last(&self, count: usize) -> Vec<LogLine> {
        let lines = self.shared.lines.lock();
        lines.iter().skip(lines.len().saturating_sub(count)).cloned().collect()
    }

    /// Returns the state of the connection.
    #[must_use]
    pub fn state(&self) -> FollowState {
        self.shared.status.get()
    }
}

impl Drop for LogTail {
    fn drop(&mut self) {
        self.task.abort();
    }
}
