//! The lifecycle of one pod.

use std::{
    future::pending,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::{
    api::core::v1::{Container, Pod, PodStatus},
    apimachinery::pkg::apis::meta::v1::Time,
};
use parking_lot::Mutex;
use qd_core::{Severity, Timestamp};
use qd_os::atomic::{self, Fsync};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use crate::{
    ContainerSnapshot, PodRequest, PodSnapshot, container,
    events::Emitter,
    quantity,
    runner::{STOP_TIMEOUT, Shared},
    secrets::SecretValues,
    state_dir::blocking,
    status, validate,
    volumes::{self, Projector},
};

const STATUS_FILE: &str = "status.json";

/// The interval between refreshes of volumes as a multiple of the first back-off delay: 1 minute for 10 s.
const REFRESH_FACTOR: u32 = 6;

/// Returns the init containers, then the others.
pub(crate) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let lists = pod.spec.as_ref().map(|spec| {
        (
            spec.init_containers.as_deref().unwrap_or_default(),
            &spec.containers[..],
        )
    });
    let (init, main) = lists.unwrap_or_default();
    init.iter().chain(main)
}

/// Reads the status that an earlier runner saved.
pub(crate) fn saved_status(dir: &Path) -> std::io::Result<PodStatus> {
    Ok(serde_json::from_slice(&std::fs::read(dir.join(STATUS_FILE))?)?)
}

/// A pod in a runner.
pub(crate) struct PodRun {
    pub(crate) shared: Arc<Shared>,
    pub(crate) uid: String,
    pub(crate) namespace: String,
    pub(crate) dir: PathBuf,
    pub(crate) base_dir: Option<PathBuf>,
    pub(crate) emitter: Emitter,
    pub(crate) secrets: Arc<SecretValues>,
    /// The pod's task has the only receiver, so the channel closes when the pod has ended.
    pub(crate) stop: watch::Sender<bool>,
    /// Each guest thread of this pod has a receiver.
    pub(crate) guests: watch::Sender<()>,
    started: Timestamp,
    state: Arc<Mutex<Arc<PodSnapshot>>>,
    /// Serializes writes of the status file.
    saving: Arc<Mutex<()>>,
    deadline_changed: Notify,
}

impl PodRun {
    pub(crate) fn new(shared: Arc<Shared>, uid: String, request: PodRequest) -> Self {
        let PodRequest { mut pod, base_dir } = request;
        let config = &shared.config;
        let namespace = pod
            .metadata
            .namespace
            .get_or_insert_with(|| "default".to_owned())
            .clone();
        let name = pod.metadata.name.clone().unwrap_or_default();
        let spec = pod.spec.get_or_insert_default();
        spec.node_name.get_or_insert_with(|| config.node_name.clone());
        let init_count = spec.init_containers.as_ref().map_or(0, Vec::len);
        let (earlier, now) = (pod.status.take().unwrap_or_default(), shared.emitter.clock.now().wall);
        let started = earlier
            .start_time
            .as_ref()
            .map_or(now, |time| Timestamp(time.0.as_second().saturating_mul(1_000_000_000)));
        let container = |(index, container): (usize, &Container)| ContainerSnapshot {
            name: container.name.clone(),
            is_init: index < init_count,
            memory: None,
            memory_limit: quantity::limit(container, "memory").map_or(config.default_memory_limit, quantity::units),
            log: None,
            previous_log: None,
        };
        let mut snapshot = PodSnapshot {
            uid: uid.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
            status: status::initial(&pod, earlier, config.node_ip.to_string(), &status::time(now)),
            containers: containers(&pod).enumerate().map(container).collect(),
            pod: Arc::new(pod),
        };
        let dir = shared.pods_dir.join(&uid);
        status::derive(&mut snapshot, &dir, &status::time(now));
        let problems = validate::check(&snapshot.pod)
            .into_iter()
            .chain(validate::check_permissions(&snapshot.pod, config));
        let problems = Vec::from_iter(
            problems
                .take(10)
                .map(|problem| format!("{}: {}", problem.path, problem.message)),
        );
        if !problems.is_empty() && !snapshot.is_finished() {
            (snapshot.status.reason, snapshot.status.message) =
                (Some(status::UNSUPPORTED.to_owned()), Some(problems.join("; ")));
        }
        Self {
            emitter: shared
                .emitter
                .with("namespace", &namespace)
                .with("pod", &name)
                .with("uid", &uid),
            stop: watch::Sender::new(snapshot.pod.metadata.deletion_timestamp.is_some()),
            guests: watch::Sender::new(()),
            state: Arc::new(Mutex::new(Arc::new(snapshot))),
            secrets: Arc::default(),
            saving: Arc::default(),
            deadline_changed: Notify::new(),
            shared,
            uid,
            namespace,
            dir,
            base_dir,
            started,
        }
    }

    pub(crate) fn snapshot(&self) -> Arc<PodSnapshot> {
        Arc::clone(&self.state.lock())
    }

    pub(crate) fn object(&self) -> Arc<Pod> {
        Arc::clone(&self.state.lock().pod)
    }

    pub(crate) fn now(&self) -> Time {
        status::time(self.emitter.clock.now().wall)
    }

    /// Changes the snapshot and publishes it.
    pub(crate) fn update(&self, change: impl FnOnce(&mut PodSnapshot)) {
        let mut state = self.state.lock();
        let mut snapshot = PodSnapshot::clone(&state);
        change(&mut snapshot);
        status::derive(&mut snapshot, &self.dir, &self.now());
        if snapshot != **state {
            *state = Arc::new(snapshot);
            self.shared.publish(|pods| {
                pods.iter_mut()
                    .filter(|pod| pod.uid == self.uid)
                    .for_each(|pod| *pod = Arc::clone(&state));
            });
        }
    }

    /// Saves the status for the next runner, in case the API server has not received it by then.
    pub(crate) async fn save(&self) {
        if self.shared.config.state_dir.is_some() {
            let (state, saving, path) = (
                Arc::clone(&self.state),
                Arc::clone(&self.saving),
                self.dir.join(STATUS_FILE),
            );
            let _api_status_is_used = blocking(move || {
                let (_guard, snapshot) = (saving.lock(), Arc::clone(&state.lock()));
                let status = serde_json::to_vec(&snapshot.status)?;
                atomic::write(&path, path.with_extension("next"), &status, Fsync::Skip)
            })
            .await;
        }
    }

    /// Takes over the fields that Kubernetes allows to change. A new image is used from the next start.
    pub(crate) fn apply(&self, new: Pod) {
        let mut pod = Pod::clone(&self.object());
        (pod.metadata.labels, pod.metadata.annotations) = (new.metadata.labels, new.metadata.annotations);
        if let (Some(spec), Some(new)) = (&mut pod.spec, new.spec) {
            spec.active_deadline_seconds = new.active_deadline_seconds;
            let old = spec.init_containers.iter_mut().flatten().chain(&mut spec.containers);
            old.zip(new.init_containers.into_iter().flatten().chain(new.containers))
                .for_each(|(old, new)| old.image = new.image);
        }
        if new.metadata.deletion_timestamp.is_some() {
            pod.metadata.deletion_timestamp = new.metadata.deletion_timestamp;
            self.stop.send_replace(true);
        }
        self.update(|snapshot| snapshot.pod = Arc::new(pod));
        self.deadline_changed.notify_one();
    }

    /// Runs the pod until it is finished.
    pub(crate) async fn run(&self, stop: &mut watch::Receiver<bool>) {
        if self.snapshot().is_finished() {
            return;
        }
        let stopped = async { stop.wait_for(|stop| *stop).await.is_ok() };
        let failure = tokio::select! {
            biased;
            _ = stopped => None,
            () = self.wait_for_deadline() => {
                Some(("DeadlineExceeded", "Pod was active on the node longer than the specified deadline".to_owned()))
            }
            message = volumes::wait_for_overflow(self) => Some(("Evicted", message)),
            () = self.run_containers() => return,
        };
        let _abandoned = timeout(STOP_TIMEOUT, self.guests.closed()).await;
        if let Some((reason, message)) = &failure {
            self.emitter.event(Severity::Warn, reason, message).await;
        }
        for container in &self.snapshot().containers {
            if container.memory.is_some() {
                let message = format!("Stopping container {}", container.name);
                self.emitter
                    .with("container", &container.name)
                    .event(Severity::Info, "Killing", &message)
                    .await;
            }
        }
        self.update(|pod| {
            status::kill(&mut pod.status, &self.now());
            if failure.is_some() || pod.containers.is_empty() {
                pod.status.phase = Some("Failed".to_owned());
            }
            if let Some((reason, message)) = failure {
                (pod.status.reason, pod.status.message) = (Some(reason.to_owned()), Some(message));
            }
        });
        self.save().await;
    }

    async fn wait_for_deadline(&self) {
        loop {
            if let Some(seconds) = self
                .object()
                .spec
                .as_ref()
                .and_then(|spec| spec.active_deadline_seconds)
            {
                let deadline = self.started.after(Duration::from_secs(seconds.unsigned_abs()));
                let remaining = deadline.since(self.emitter.clock.now().wall);
                if remaining.is_zero() {
                    return;
                }
                let _checked_again = timeout(remaining, self.deadline_changed.notified()).await;
            } else {
                self.deadline_changed.notified().await;
            }
        }
    }

    async fn run_containers(&self) {
        let snapshot = self.snapshot();
        if let Some(message) = &snapshot.status.message {
            // A controller would replace a failed pod at once, so it stays pending.
            self.emitter.event(Severity::Warn, status::UNSUPPORTED, message).await;
            return pending().await;
        }
        // Only a pod from a manifest file has a directory.
        let has_cluster = self.base_dir.is_none();
        if let Some(message) = crate::ignored::warning(&snapshot.pod, &self.shared.config.node_name, has_cluster) {
            self.emitter.event(Severity::Warn, "UnsupportedField", &message).await;
        }
        let (mut projector, backoff) = (Projector::default(), self.shared.config.backoff);
        while let Err(error) = self.set_up(&mut projector).await {
            self.set_waiting_message(Some(&error));
            self.emitter.event(Severity::Warn, "FailedMount", &error).await;
            sleep(backoff).await;
        }
        self.set_waiting_message(None);
        let refresh = async {
            let mut last_error = None;
            loop {
                sleep(backoff * REFRESH_FACTOR).await;
                let error = projector.sync(self).await.err();
                if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                    self.emitter.event(Severity::Warn, "FailedMount", &error.0).await;
                }
                last_error = error;
            }
        };
        let run = async {
            let init_count = snapshot.containers.iter().filter(|container| container.is_init).count();
            for index in 0..init_count {
                if !container::run(self, index).await {
                    return;
                }
            }
            futures::future::join_all((init_count..snapshot.containers.len()).map(|index| container::run(self, index)))
                .await;
        };
        tokio::select! {
            () = run => {}
            never = refresh => never,
        }
    }

    async fn set_up(&self, projector: &mut Projector) -> Result<(), String> {
        let has_volumes = self.object().spec.as_ref().is_some_and(|spec| spec.volumes.is_some());
        if !has_volumes && self.shared.config.state_dir.is_none() {
            return Ok(());
        }
        let dir = self.dir.clone();
        let created = blocking(move || qd_os::private::create_dir_all(dir)).await;
        created.map_err(|error| format!("cannot create {}: {error}", self.dir.display()))?;
        projector.sync(self).await.map_err(|error| error.0)
    }

    fn set_waiting_message(&self, message: Option<&str>) {
        self.update(|pod| {
            let states =
                status::containers_mut(&mut pod.status).filter_map(|status| status.state.as_mut()?.waiting.as_mut());
            states.for_each(|waiting| waiting.message = message.map(str::to_owned));
        });
    }
}
