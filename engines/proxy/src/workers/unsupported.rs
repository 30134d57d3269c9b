//! Stands in for `script.rs` in builds without Workers, where none can start.

use std::time::SystemTime;

use qd_worker_model::{Console, Handler};

use super::{WorkerError, WorkerSpec, WorkerView, services::ServiceNames};

const UNSUPPORTED: &str = "Workers are unsupported in this build; build with the `worker` feature";

pub(super) enum Script {}

impl Script {
    pub(super) fn start(spec: &WorkerSpec, _: Console) -> Result<Script, WorkerError> {
        Err(WorkerError::new(spec, UNSUPPORTED))
    }

    pub(super) fn check(spec: &WorkerSpec) -> Result<(Vec<String>, ServiceNames), WorkerError> {
        Err(WorkerError::new(spec, UNSUPPORTED))
    }

    pub(super) fn read_service_names(spec: &WorkerSpec) -> Result<ServiceNames, WorkerError> {
        Err(WorkerError::new(spec, UNSUPPORTED))
    }

    pub(super) fn service_names(&self) -> ServiceNames {
        match *self {}
    }

    pub(super) fn has_name(&self, _: &str) -> bool {
        match *self {}
    }

    pub(super) fn due_triggers(&self, _: SystemTime) -> Vec<String> {
        match *self {}
    }

    pub(super) fn runs(&self, _: &WorkerSpec) -> bool {
        match *self {}
    }

    pub(super) fn is_loaded(&self, _: &WorkerSpec) -> Result<bool, WorkerError> {
        match *self {}
    }

    pub(super) fn handler(&self) -> &dyn Handler {
        match *self {}
    }

    pub(super) fn reload(&self) {
        match *self {}
    }

    pub(super) fn view(&self, _: &WorkerSpec) -> WorkerView {
        match *self {}
    }
}
