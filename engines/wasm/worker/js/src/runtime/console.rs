//! The size and rate limits of a Worker's messages.

use std::{
    cell::RefCell,
    time::{Duration, Instant},
};

use qd_worker_model::{Console, LogEntry, LogKind, LogLevel};

const MAX_MESSAGE_BYTES: usize = 16 << 10;
const WINDOW: Duration = Duration::from_secs(1);
/// The number of messages per window. Console output leaves a tenth of it to exceptions.
const MAX_MESSAGES: u32 = 1000;

struct Limiter {
    console: Console,
    window_end: Instant,
    sent: u32,
    dropped: u64,
}

thread_local! {
    static LIMITER: RefCell<Option<Limiter>> = const { RefCell::new(None) };
}

pub(super) fn install(console: Console) {
    LIMITER.set(Some(Limiter {
        console,
        window_end: Instant::now(),
        sent: 0,
        dropped: 0,
    }));
}

pub(super) fn log(level: LogLevel, kind: LogKind, mut message: String) {
    if super::watchdog::is_abandoned() {
        return;
    }
    if message.len() > MAX_MESSAGE_BYTES {
        let end = message.floor_char_boundary(MAX_MESSAGE_BYTES);
        message = format!("{}… ({} more bytes)", &message[..end], message.len() - end);
    }
    LIMITER.with_borrow_mut(|limiter| {
        let Some(limiter) = limiter else { return };
        let now = Instant::now();
        if now >= limiter.window_end {
            limiter.report_dropped();
            (limiter.window_end, limiter.sent) = (now + WINDOW, 0);
        }
        let reserved = if kind == LogKind::Console { MAX_MESSAGES / 10 } else { 0 };
        if limiter.sent + reserved < MAX_MESSAGES {
            limiter.sent += 1;
            (limiter.console)(LogEntry { level, kind, message });
        } else {
            limiter.dropped += 1;
        }
    });
}

/// Reports dropped messages once their window has ended. Returns the time of the next report, if one is due.
pub(super) fn flush(now: Instant) -> Option<Instant> {
    LIMITER.with_borrow_mut(|limiter| {
        let limiter = limiter.as_mut()?;
        if now >= limiter.window_end {
            limiter.report_dropped();
        }
        (limiter.dropped > 0).then_some(limiter.window_end)
    })
}

/// Reports dropped messages and releases the console.
pub(super) fn close() {
    if let Some(mut limiter) = LIMITER.take() {
        limiter.report_dropped();
    }
}

impl Limiter {
    fn report_dropped(&mut self) {
        if self.dropped > 0 {
            let message = format!(
                "{} messages dropped: the limit is {MAX_MESSAGES} per second",
                self.dropped
            );
            (self.console)(LogEntry {
                level: LogLevel::Warn,
                kind: LogKind::Console,
                message,
            });
            self.dropped = 0;
        }
    }
}
