//! The epoch ticker, which makes a computing guest yield and sleeps while none computes.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, Thread},
    time::Duration,
};

const TICK: Duration = Duration::from_millis(10);

/// The number of guests that are being polled.
static ACTIVE: AtomicUsize = AtomicUsize::new(0);
static TICKER: OnceLock<Thread> = OnceLock::new();

pub(crate) fn start_ticker(engine: wasmtime::Engine) -> io::Result<()> {
    let ticker = thread::Builder::new().name("qd-wasm-epoch".to_owned()).spawn(move || {
        loop {
            if ACTIVE.load(Ordering::SeqCst) == 0 {
                thread::park();
            }
            thread::sleep(TICK);
            engine.increment_epoch();
        }
    })?;
    TICKER.get_or_init(|| ticker.thread().clone());
    Ok(())
}

struct ActiveGuard;

impl Drop for ActiveGuard {
    fn drop(&mut self) {
        ACTIVE.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Runs a future that calls guest code, and advances the epoch every 10 ms while it is being polled.
pub async fn preemptible<F: Future>(guest: F) -> F::Output {
    let mut guest = pin!(guest);
    poll_fn(|cx| {
        if ACTIVE.fetch_add(1, Ordering::SeqCst) == 0 {
            TICKER.get().inspect(|ticker| ticker.unpark());
        }
        let _guard = ActiveGuard;
        guest.as_mut().poll(cx)
    })
    .await
}
