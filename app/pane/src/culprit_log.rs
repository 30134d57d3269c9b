//! The link from the session's host panes to its log panes with `follow "findings"`.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use qd_mux::PaneSpec;

use crate::{Refused, kind::OpenContext};

/// The log that a host pane's selection leads to.
#[derive(Clone, Default, PartialEq)]
pub enum LogTarget {
    /// There is no finding, or its culprit has no log.
    #[default]
    None,
    /// The culprit's name and logs.
    Culprit(String, PaneSpec),
    /// A service's name and logs, for a machine without a system log.
    Service(String, PaneSpec),
    /// The reason why the culprit's logs cannot be found.
    Hidden(String),
}

/// The log that is selected in a session's host panes, and the number of log panes that follow it.
#[derive(Default)]
pub struct CulpritLog {
    target: Mutex<Arc<LogTarget>>,
    followers: AtomicUsize,
    followers_without_system_log: AtomicUsize,
}

impl CulpritLog {
    /// Returns the session's link.
    pub fn shared(context: &OpenContext<'_>) -> Result<Arc<Self>, Refused> {
        context.share(|| Ok(Self::default()))
    }

    /// Returns whether any log pane follows.
    pub fn has_followers(&self) -> bool {
        self.followers.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a follower would show a [`LogTarget::Service`].
    pub fn needs_service(&self) -> bool {
        self.followers_without_system_log.load(Ordering::Relaxed) > 0
    }

    /// Replaces the target. Returns whether it changed.
    pub fn publish(&self, target: LogTarget) -> bool {
        let mut current = self.target.lock();
        let has_changed = **current != target;
        if has_changed {
            *current = Arc::new(target);
        }
        has_changed
    }
}

/// A log pane's end of the link. Host panes look logs up only while one exists.
pub struct Subscription {
    link: Arc<CulpritLog>,
    /// Whether the pane has a system log to show without a culprit.
    pub has_system_log: bool,
}

impl Subscription {
    /// Starts to follow.
    pub fn new(link: Arc<CulpritLog>, has_system_log: bool) -> Self {
        link.followers.fetch_add(1, Ordering::Relaxed);
        link.followers_without_system_log
            .fetch_add(usize::from(!has_system_log), Ordering::Relaxed);
        Self { link, has_system_log }
    }

    /// Returns another subscription to the same link.
    pub fn renew(&self, has_system_log: bool) -> Self {
        Self::new(Arc::clone(&self.link), has_system_log)
    }

    /// Returns the target, which is the same `Arc` until it changes.
    pub fn target(&self) -> Arc<LogTarget> {
        Arc::clone(&self.link.target.lock())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.link.followers.fetch_sub(1, Ordering::Relaxed);
        self.link
            .followers_without_system_log
            .fetch_sub(usize::from(!self.has_system_log), Ordering::Relaxed);
    }
}
