//! End-to-end acknowledgements.
//!
//! A source that can resume attaches a [`Token`] to each batch, and every copy or part of the batch carries a clone.
//! Dropping the last clone runs a callback with the worst [`Delivery`] reported. Transforms drop events on purpose, so
//! a drop without a report counts as delivered. The exceptions are a panic and an aborted pipeline
//! ([`Token::abort_flag`]), after which the events must be read again.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU8, Ordering},
};

use smallvec::SmallVec;

/// The delivery status of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Delivery {
    /// Accepted by the destination or a disk buffer, or dropped on purpose.
    Delivered = 0,
    /// Not delivered. A retry may succeed.
    Errored = 1,
    /// Permanently rejected by the destination.
    Rejected = 2,
}

type Callback = Box<dyn FnOnce(Delivery) + Send + Sync>;

struct Inner {
    /// One bit for each [`Delivery`] that was reported.
    reported: AtomicU8,
    aborted: Option<Arc<AtomicBool>>,
    is_awaited: AtomicBool,
    is_only_copy: AtomicBool,
    done: Option<Callback>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        let lost = std::thread::panicking() || self.aborted.as_ref().is_some_and(|a| a.load(Ordering::Acquire));
        let has = |delivery: Delivery| self.reported.load(Ordering::Acquire) & (1 << delivery as u8) != 0;
        // One rejected event must not acknowledge the others, which still have to be read again.
        let status = if lost || has(Delivery::Errored) {
            Delivery::Errored
        } else if has(Delivery::Rejected) {
            Delivery::Rejected
        } else {
            Delivery::Delivered
        };
        if let Some(done) = self.done.take() {
            done(status);
        }
    }
}

/// A shared handle that reports a batch's delivery status when its last clone is dropped.
#[derive(Clone)]
pub struct Token(Arc<Inner>);

impl Token {
    /// Creates a token that calls `done` once, on the thread that drops the last clone. `done` must not block.
    pub fn new(done: impl FnOnce(Delivery) + Send + Sync + 'static) -> Token {
        Token(Arc::new(Inner {
            reported: AtomicU8::new(0),
            aborted: None,
            is_awaited: AtomicBool::new(false),
            is_only_copy: AtomicBool::new(false),
            done: Some(Box::new(done)),
        }))
    }

    /// As [`Token::new`], but events still in flight once `aborted` is set are reported as [`Delivery::Errored`].
    pub fn abort_flag(aborted: Arc<AtomicBool>, done: impl FnOnce(Delivery) + Send + Sync + 'static) -> Token {
        Token(Arc::new(Inner {
            reported: AtomicU8::new(0),
            aborted: Some(aborted),
            is_awaited: AtomicBool::new(false),
            is_only_copy: AtomicBool::new(false),
            done: Some(Box::new(done)),
        }))
    }

    /// Sets whether a sender is waiting for the status. Sinks send such events without waiting for a batch timeout.
    #[must_use]
    pub fn awaited(self, is_awaited: bool) -> Token {
        self.0.is_awaited.store(is_awaited, Ordering::Relaxed);
        self
    }

    /// Sets whether the events come from a disk buffer, so that their source will not send them again. A sink that gives
    /// up on such events stores them as dead letters.
    #[must_use]
    pub fn only_copy(self, is_only_copy: bool) -> Token {
        self.0.is_only_copy.store(is_only_copy, Ordering::Relaxed);
        self
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

/// The acknowledgement tokens attached to some events.
#[derive(Debug, Clone, Default)]
pub struct Finalizers(SmallVec<Token, 1>);

impl Finalizers {
    /// Returns an empty set.
    pub fn none() -> Finalizers {
        Finalizers::default()
    }

    /// Returns a set with one token.
    pub fn one(token: Token) -> Finalizers {
        Finalizers(SmallVec::from_iter([token]))
    }

    /// Returns whether there are no tokens.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a sender is waiting for any of the tokens.
    pub fn is_awaited(&self) -> bool {
        self.0.iter().any(|token| token.0.is_awaited.load(Ordering::Relaxed))
    }

    /// Returns whether any of the tokens is marked with [`Token::only_copy`].
    pub fn is_only_copy(&self) -> bool {
        self.0.iter().any(|token| token.0.is_only_copy.load(Ordering::Relaxed))
    }

    /// Adds the tokens of `other`, skipping duplicates of recently added ones.
    pub fn merge(&mut self, other: Finalizers) {
        for t in other.0 {
            if !self.0.iter().rev().take(8).any(|o| Arc::ptr_eq(&o.0, &t.0)) {
                self.0.push(t);
            }
        }
    }

    /// Reports a status; call this before the last clone is dropped. `Errored` overrides `Rejected`, and both override
    /// `Delivered`.
    pub fn report(&self, delivery: Delivery) {
        for t in &self.0 {
            t.0.reported.fetch_or(1 << delivery as u8, Ordering::AcqRel);
        }
    }

    /// Takes the tokens, leaving an empty set.
    pub fn take(&mut self) -> Finalizers {
        Finalizers(std::mem::take(&mut self.0))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn token() -> (Finalizers, mpsc::Receiver<Delivery>) {
        let (tx, rx) = mpsc::channel();
        let tx = parking_lot::Mutex::new(tx);
        let f = Finalizers::one(Token::new(move |d| {
            let _ = tx.lock().send(d);
        }));
        (f, rx)
    }

    #[test]
    fn the_last_clone_reports_the_worst() {
        let (f, rx) = token();
        let g = f.clone();
        g.report(Delivery::Errored);
        drop(g);
        assert!(rx.try_recv().is_err());
        f.report(Delivery::Delivered);
        drop(f);
        assert_eq!(rx.try_recv(), Ok(Delivery::Errored));
    }

    #[test]
    fn a_rejection_does_not_hide_events_that_were_not_delivered() {
        let (f, rx) = token();
        f.report(Delivery::Errored);
        f.report(Delivery::Rejected);
        drop(f);
        assert_eq!(rx.try_recv(), Ok(Delivery::Errored));
    }

    #[test]
    fn a_silent_drop_is_delivery() {
        let (f, rx) = token();
        drop(f);
        assert_eq!(rx.try_recv(), Ok(Delivery::Delivered));
    }

    #[test]
    fn a_panic_is_not() {
        let (f, rx) = token();
        let r = std::thread::spawn(move || {
            let _kept = f;
            panic!("on purpose");
        })
        .join();
        assert!(r.is_err());
        assert_eq!(rx.try_recv(), Ok(Delivery::Errored));
    }

    #[test]
    fn an_abort_is_not() {
        let flag = Arc::new(AtomicBool::new(false));
        let (tx, rx) = mpsc::channel();
        let tx = parking_lot::Mutex::new(tx);
        let t = Token::abort_flag(flag.clone(), move |d| {
            let _ = tx.lock().send(d);
        });
        flag.store(true, Ordering::Release);
        drop(Finalizers::one(t));
        assert_eq!(rx.try_recv(), Ok(Delivery::Errored));
    }
}
