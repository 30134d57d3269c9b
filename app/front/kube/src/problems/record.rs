//! Sends the facts of each check to the recorder, and the findings that began or ended to the bus.

use std::sync::{Arc, Mutex, PoisonError};

use qd_bus::Outlet;
use qd_core::Severity;
use qd_facts::{FactWriter, KUBE_STREAM};
use qd_kube::{FindingTracker, Findings};
use qd_redact::Redactor;

/// The state that one pane's checks share. They use it on their own tasks, off the session's thread.
pub(super) struct CheckRecorder {
    outlet: Arc<Outlet>,
    state: Mutex<(FactWriter, FindingTracker)>,
}

impl CheckRecorder {
    pub(super) fn new(outlet: &Arc<Outlet>) -> CheckRecorder {
        CheckRecorder {
            outlet: Arc::clone(outlet),
            state: Mutex::new((FactWriter::new(KUBE_STREAM), FindingTracker::default())),
        }
    }

    /// Records a check, and passes the tracker that has seen it to `read`.
    pub(super) fn record<T>(&self, all: &Findings, read: impl FnOnce(&FindingTracker) -> T) -> T {
        let (writer, tracker) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, windows) = (self.outlet.bus().clock().now(), std::slice::from_ref(&all.window));
        let mut records = tracker.update(all, self.outlet.source(), now);
        if let Some(recorder) = self.outlet.recorder()
            && let Err(error) = writer.write(now.wall, windows, &Redactor::configured(), &recorder)
        {
            records.push(
                self.outlet
                    .record(Severity::Warn)
                    .body(format!("cannot record the check: {error}"))
                    .finish(),
            );
        }
        self.outlet.publish(records);
        read(tracker)
    }
}
