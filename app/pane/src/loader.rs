//! Loads past states on a thread, skipping the times that the cursor has already left.

use std::{
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::{Timestamp, Wake};

use crate::{LoadGuard, panic_message};

/// How long the state of another time stays on the screen during a load. Without it, scrubbing would flicker.
const STALE_PERIOD: Duration = Duration::from_millis(250);

/// The time that the pane wants, and the last result.
struct LoadState<T> {
    wanted: Option<Timestamp>,
    /// The load of `wanted`, until the thread takes it.
    guard: Option<LoadGuard>,
    data: T,
    /// Since when the thread has been working on its next result, unless the snapshot is the wanted one.
    stale_since: Option<Instant>,
}

/// The handle of a loading thread, which ends when this is dropped.
pub struct HistoryLoader<T> {
    state: Arc<Mutex<LoadState<T>>>,
    /// Wakes the thread. There is none if it could not be started.
    requests: Option<mpsc::SyncSender<()>>,
    loading: T,
}

impl<T: Clone + Default + Send + 'static> HistoryLoader<T> {
    /// Starts with the snapshot `shown`. `load` returns a snapshot, and the delay after which to load it again.
    /// `notice` returns the snapshot that shows an error.
    pub fn start(
        shown: T,
        wake: Wake,
        notice: fn(String) -> T,
        load: impl Fn(Timestamp) -> (T, Option<Duration>) + Send + 'static,
    ) -> Self {
        let state = Arc::new(Mutex::new(LoadState {
            wanted: None,
            guard: None,
            data: shown,
            stale_since: None,
        }));
        let (shared, (requests, receiver)) = (Arc::clone(&state), mpsc::sync_channel(1));
        let thread = std::thread::Builder::new().name("qd-history".to_owned());
        let started = thread.spawn(move || serve(&shared, &receiver, &wake, notice, load));
        if let Err(error) = &started {
            state.lock().data = notice(format!("cannot start the thread that loads history: {error}"));
        }
        Self {
            state,
            requests: started.is_ok().then_some(requests),
            loading: T::default(),
        }
    }

    /// Loads the snapshot at a time, unless that was requested last. The guard is held until it is ready.
    pub fn request(&mut self, at: Timestamp, guard: LoadGuard) {
        let mut state = self.state.lock();
        if let Some(requests) = &self.requests
            && state.wanted.replace(at) != Some(at)
        {
            state.guard = Some(guard);
            state.stale_since.get_or_insert_with(Instant::now);
            let _already_requested = requests.try_send(());
        }
    }

    /// Returns the last result, or the default while a load is slow.
    pub fn data(&self) -> T {
        let state = self.state.lock();
        let is_slow = state.stale_since.is_some_and(|since| since.elapsed() > STALE_PERIOD);
        T::clone(if is_slow { &self.loading } else { &state.data })
    }
}

fn serve<T>(
    state: &Mutex<LoadState<T>>,
    requests: &mpsc::Receiver<()>,
    wake: &Wake,
    notice: fn(String) -> T,
    load: impl Fn(Timestamp) -> (T, Option<Duration>),
) {
    let mut retry = None;
    while requests.recv_timeout(retry.unwrap_or(Duration::MAX)) != Err(mpsc::RecvTimeoutError::Disconnected) {
        let (wanted, guard) = {
            let mut state = state.lock();
            (state.wanted, state.guard.take())
        };
        let Some(at) = wanted else { continue };
        let loaded = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| load(at)));
        let failure = |cause| (notice(format!("cannot load the history: {cause}")), None);
        let (data, delay) = loaded.unwrap_or_else(|panic| failure(panic_message(&*panic)));
        retry = delay;
        let mut state = state.lock();
        state.stale_since = (state.wanted != wanted).then(Instant::now);
        let replaced = std::mem::replace(&mut state.data, data);
        drop((state, replaced, guard));
        wake();
    }
}
