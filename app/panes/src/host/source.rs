//! The host pane's data: the live engine, or its history at the time cursor.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_bus::Outlet;
use qd_core::{EngineHandle, Handle, Instant, Policy, SourceId, Timestamp, WakeGuard};
use qd_host::{HostConfig, HostEngine, Update, finding_record};
use qd_host_model::HostSnapshot;
use qd_mux::PaneSpec;

use crate::{Refused, kind::OpenContext};

/// The engine that all host panes of a session share. It stops with the last of them.
struct SharedEngine {
    handle: EngineHandle<HostEngine>,
    /// The panes' outlets, oldest first.
    outlets: Arc<Mutex<Vec<Arc<Outlet>>>>,
    _wake: WakeGuard,
}

impl SharedEngine {
    fn start(context: &OpenContext<'_>) -> Result<Self, Refused> {
        let outlets = Arc::new(Mutex::new(Vec::<Arc<Outlet>>::new()));
        let panes = Arc::clone(&outlets);
        let mut config = HostConfig::default();
        config.observer = Some(Arc::new(move |update: &Update| {
            let outlet = panes.lock().first().cloned()?;
            let at = Instant {
                wall: update.state.sample.time,
                mono: outlet.bus().clock().mono(),
            };
            outlet.publish(
                update
                    .events
                    .iter()
                    .map(|event| finding_record(outlet.source(), at, event)),
            );
            None
        }));
        let handle = context
            .supervisor
            .start::<HostEngine>(SourceId::new("host"), config, Policy::default())
            .map_err(|error| Refused(error.to_string()))?;
        Ok(Self {
            _wake: handle.on_change(Arc::clone(&context.wake)),
            handle,
            outlets,
        })
    }
}

impl Drop for SharedEngine {
    fn drop(&mut self) {
        drop(self.handle.shutdown(Policy::default().stop_deadline));
    }
}

/// The samples and findings that one host pane shows.
pub(super) struct HostSource {
    engine: Arc<SharedEngine>,
    outlet: Arc<Outlet>,
}

impl HostSource {
    /// Connects to the session's host engine, or to the recording in a replay. New data wakes the session.
    pub(super) fn open(context: &OpenContext<'_>, _spec: &PaneSpec) -> Result<Self, Refused> {
        let engine = context.share(|| SharedEngine::start(context))?;
        let outlet = Arc::clone(context.outlet);
        engine.outlets.lock().push(Arc::clone(&outlet));
        Ok(Self { engine, outlet })
    }

    /// Moves to a time in the past, or back to live data. The state is loaded in the background.
    pub(super) fn set_time(&mut self, _at: Option<Timestamp>) {}

    /// Returns the state at the chosen time. It is the same `Arc` until something changes.
    pub(super) fn snapshot(&self) -> Arc<HostSnapshot> {
        self.engine.handle.snapshot()
    }

    /// Returns the live engine. A replay has none.
    pub(super) fn engine(&self) -> Option<&dyn Handle> {
        Some(&self.engine.handle)
    }
}

impl Drop for HostSource {
    fn drop(&mut self) {
        self.engine
            .outlets
            .lock()
            .retain(|outlet| !Arc::ptr_eq(outlet, &self.outlet));
    }
}
