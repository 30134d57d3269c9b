//! The host pane's data: the live engine, or its history at the time cursor.

use std::sync::Arc;

use qd_core::{Handle, Timestamp};
use qd_host_model::HostSnapshot;
use qd_mux::PaneSpec;

use crate::{Refused, kind::OpenContext};

/// The samples and findings that one host pane shows.
pub(super) struct HostSource {}

impl HostSource {
    /// Connects to the session's host engine, or to the recording in a replay. New data wakes the session.
    pub(super) fn open(_context: &OpenContext<'_>, _spec: &PaneSpec) -> Result<Self, Refused> {
        Ok(Self {})
    }

    /// Moves to a time in the past, or back to live data. The state is loaded in the background.
    pub(super) fn set_time(&mut self, _at: Option<Timestamp>) {}

    /// Returns the state at the chosen time. It is the same `Arc` until something changes.
    pub(super) fn snapshot(&self) -> Arc<HostSnapshot> {
        Arc::default()
    }

    /// Returns the live engine. A replay has none.
    pub(super) fn engine(&self) -> Option<&dyn Handle> {
        None
    }
}
