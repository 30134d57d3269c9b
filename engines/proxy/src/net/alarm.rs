//! A deadline that moves on every request and rarely expires.
//!
//! Registering a timer costs more than parsing a small request. So a later deadline leaves the timer alone, and the
//! timer is reset only when it fires early.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, Sleep};

#[derive(Debug, Default)]
pub(crate) struct Alarm {
    deadline: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Alarm {
    pub(crate) fn set(&mut self, at: Instant) {
        self.deadline = Some(at);
        if let Some(timer) = &mut self.timer
            && timer.deadline() > at
        {
            timer.as_mut().reset(at);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.deadline = None;
    }

    pub(crate) fn after(&mut self, time: Duration) {
        self.set(Instant::now() + time);
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(deadline) = self.deadline else {
            return Poll::Pending;
        };
        loop {
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
            if timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if Instant::now() >= deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_deadline_counts_whichever_way_it_moved() {
        let mut alarm = Alarm::default();
        let ring = async |alarm: &mut Alarm| std::future::poll_fn(|cx| alarm.poll(cx)).await;
        let soon = Duration::from_millis(20);
        // Poll once to register the timer, then postpone the deadline.
        alarm.after(soon);
        assert!(tokio::time::timeout(Duration::ZERO, ring(&mut alarm)).await.is_err());
        let later = Instant::now() + 4 * soon;
        alarm.set(later);
        ring(&mut alarm).await;
        assert!(Instant::now() >= later);
        // An earlier deadline fires before the registered timer.
        alarm.after(Duration::from_secs(3600));
        assert!(tokio::time::timeout(Duration::ZERO, ring(&mut alarm)).await.is_err());
        alarm.after(soon);
        ring(&mut alarm).await;
        alarm.clear();
        assert!(tokio::time::timeout(soon, ring(&mut alarm)).await.is_err());
    }
}
