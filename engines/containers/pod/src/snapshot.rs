//! The runner's published state.

use std::{path::PathBuf, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use qd_core::{Timestamp, crash_loop::Instability};

/// All pods of a runner.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The pods in the order in which they were applied. An unchanged pod keeps its `Arc`.
    pub pods: Vec<Arc<PodSnapshot>>,
}

impl Snapshot {
    /// Returns the pod with this UID.
    pub fn pod(&self, uid: &str) -> Option<&Arc<PodSnapshot>> {
        self.pods.iter().find(|pod| pod.uid == uid)
    }
}

/// The state of one pod.
#[derive(Debug, Clone, PartialEq)]
pub struct PodSnapshot {
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.namespace`.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
    /// The pod as applied, without its status. Its `env` values may be secret.
    pub pod: Arc<Pod>,
    /// The status as a kubelet reports it. It changes only with the lifecycle, so it can be compared with the last one
    /// sent. `qosClass` is left to the API server.
    pub status: PodStatus,
    /// The init containers, then the others.
    pub containers: Vec<ContainerSnapshot>,
}

/// The parts of a container's state that `PodStatus` lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerSnapshot {
    /// The container's name.
    pub name: String,
    /// Whether it is an init container.
    pub is_init: bool,
    /// Bytes of linear memory and tables while it runs, updated up to five times a second.
    pub memory: Option<u64>,
    /// Its memory limit in bytes.
    pub memory_limit: u64,
    /// The log of the current or last run, in the CRI format. `None` before the first start.
    pub log: Option<PathBuf>,
    /// The log that `kubectl logs --previous` shows: that of the run described by `lastState`.
    pub previous_log: Option<PathBuf>,
}

impl PodSnapshot {
    /// Returns `Pending`, `Running`, `Succeeded` or `Failed`.
    pub fn phase(&self) -> &str {
        self.status.phase.as_deref().unwrap_or("Pending")
    }

    /// Returns whether the phase is `Succeeded` or `Failed`. No container runs then.
    pub fn is_finished(&self) -> bool {
        matches!(self.phase(), "Succeeded" | "Failed")
    }

    /// Returns the statuses in the order of [`PodSnapshot::containers`].
    pub fn container_statuses(&self) -> impl Iterator<Item = &ContainerStatus> {
        let status = &self.status;
        status
            .init_container_statuses
            .iter()
            .chain(&status.container_statuses)
            .flatten()
    }

    /// Returns the STATUS column of `kubectl get pods`, such as `Running`, `Init:0/2` or `CrashLoopBackOff`.
    pub fn display_status(&self) -> String {
        let problem = |status: &ContainerStatus| {
            let state = status.state.as_ref()?;
            let waiting = state.waiting.as_ref().and_then(|waiting| waiting.reason.clone());
            waiting.or_else(|| state.terminated.as_ref()?.reason.clone())
        };
        if let Some(reason) = &self.status.reason {
            return reason.clone();
        }
        let init = self.status.init_container_statuses.as_deref().unwrap_or_default();
        for (index, status) in init.iter().enumerate() {
            match problem(status).as_deref() {
                Some("Completed") => {}
                None | Some("PodInitializing" | "ContainerCreating") => return format!("Init:{index}/{}", init.len()),
                Some(reason) => return format!("Init:{reason}"),
            }
        }
        let mut reasons = self.status.container_statuses.iter().flatten().filter_map(problem);
        match reasons.find(|reason| reason != "Completed") {
            Some(reason) => reason,
            None if self.phase() == "Succeeded" => "Completed".to_owned(),
            None => self.phase().to_owned(),
        }
    }

    /// Returns the worst sign that a running container has crashed recently, which the status `Running` does not show.
    pub fn instability(&self, now: Timestamp) -> Option<Instability> {
        let judge = |status: &ContainerStatus| {
            let started = status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?;
            let uptime = u64::try_from(now.0 / 1_000_000_000 - started.0.as_second()).unwrap_or(0);
            Instability::from_restarts(status.restart_count.try_into().ok()?, Duration::from_secs(uptime))
        };
        self.container_statuses().filter_map(judge).max()
    }

    /// Returns 0 for `Succeeded`, the first container's nonzero exit code (or 1) for `Failed`, and otherwise `None`.
    pub fn exit_code(&self) -> Option<i32> {
        let mut codes = self
            .container_statuses()
            .filter_map(|status| Some(status.state.as_ref()?.terminated.as_ref()?.exit_code));
        match self.phase() {
            "Succeeded" => Some(0),
            "Failed" => Some(codes.find(|code| *code != 0).unwrap_or(1)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_pod_is_crashing_until_its_restarts_are_old() {
        let container = serde_json::json!({
            "name": "app", "image": "", "imageID": "", "ready": true, "restartCount": 3,
            "state": {"running": {"startedAt": "1970-01-01T00:01:00Z"}},
        });
        let pod = PodSnapshot {
            uid: String::new(),
            namespace: String::new(),
            name: String::new(),
            pod: Arc::default(),
            status: serde_json::from_value(serde_json::json!({"containerStatuses": [container]})).unwrap(),
            containers: Vec::new(),
        };
        let found = [71, 240].map(|seconds| pod.instability(Timestamp(seconds * 1_000_000_000)));
        assert_eq!(found, [Some(Instability::Crashing), None]);
    }
}
