//! The lifecycle of one container: start, wait, back off and restart.

use std::{fmt::Display, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{ContainerState, ContainerStateRunning, ContainerStatus};
use qd_core::{HumanDuration, Severity};
use tokio::time::{Instant, sleep};

use crate::{
    ResourceError,
    environment::Environment,
    events::Emitter,
    guest::{self, Exit, Guest, GuestSpec},
    image, log, mounts,
    pod::{self, PodRun},
    quantity,
    state_dir::blocking,
    status,
};

/// The longest delay as a multiple of the first: 5 minutes for 10 s.
const MAX_BACKOFF_FACTOR: u32 = 30;

/// A run of this many first delays resets the back-off: 10 minutes for 10 s.
const BACKOFF_RESET_FACTOR: u32 = 60;

const MEMORY_UPDATE_INTERVAL: Duration = Duration::from_millis(200);
const MAX_MESSAGE_BYTES: usize = 2048;

/// The reason and message with which a container waits after a failed start.
#[derive(Debug)]
pub(crate) struct StartError {
    reason: &'static str,
    message: String,
}

impl StartError {
    pub(crate) fn new(reason: &'static str, error: impl Display) -> Self {
        let mut message = format!("{error:#}");
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self { reason, message }
    }

    pub(crate) fn create(error: impl Display) -> Self {
        Self::new("CreateContainerError", error)
    }
}

impl From<ResourceError> for StartError {
    fn from(error: ResourceError) -> Self {
        Self::new("CreateContainerConfigError", error)
    }
}

struct ContainerRun<'a> {
    pod: &'a PodRun,
    /// The position among the init containers and the others.
    index: usize,
    name: String,
    emitter: Emitter,
}

/// Runs a container until its restart policy ends it. Returns whether it succeeded.
pub(crate) async fn run(pod: &PodRun, index: usize) -> bool {
    let snapshot = pod.snapshot();
    let Some((container, earlier)) = snapshot.containers.iter().zip(snapshot.container_statuses()).nth(index) else {
        return false;
    };
    if let Some(code) = status::exit_code(earlier.state.as_ref()) {
        return code == 0;
    }
    let name = &container.name;
    let this = ContainerRun {
        pod,
        index,
        name: name.clone(),
        emitter: pod.emitter.with("container", name),
    };
    let mut run = earlier
        .restart_count
        .saturating_add(status::has_run_before(earlier).into());
    let first_delay = pod.shared.config.backoff;
    let mut delay = first_delay;
    // Held across back-offs, so that neither `qd image rm` nor a moved tag deletes what a restart needs.
    let mut stored = None;
    loop {
        match this.start(run, container.memory_limit, &mut stored).await {
            Ok(guest) => {
                let began = Instant::now();
                let exit = this.wait(guest).await;
                if began.elapsed() >= first_delay * BACKOFF_RESET_FACTOR {
                    delay = first_delay;
                }
                let should_restart = status::should_restart(&snapshot.pod, container.is_init, exit.code);
                this.report_exit(&exit, should_restart.then_some(delay)).await;
                if !should_restart {
                    return exit.code == 0;
                }
                run = run.saturating_add(1);
                sleep(delay).await;
            }
            Err(error) => this.report_failure(error, delay).await,
        }
        delay = (delay * 2).min(first_delay * MAX_BACKOFF_FACTOR);
    }
}

impl ContainerRun<'_> {
    async fn update(&self, change: impl FnOnce(&mut ContainerStatus)) {
        self.pod.update(|pod| {
            status::containers_mut(&mut pod.status)
                .nth(self.index)
                .map_or((), change)
        });
        self.pod.save().await;
    }

    async fn start(
        &self,
        run: i32,
        memory_limit: u64,
        stored: &mut Option<qd_image::Image>,
    ) -> Result<Guest, StartError> {
        let (pod, object, config) = (self.pod, self.pod.object(), &self.pod.shared.config);
        let container = pod::containers(&object)
            .nth(self.index)
            .ok_or_else(|| StartError::create("not found"))?;
        let reference = container.image.clone().unwrap_or_default();
        let image = image::resolve(pod, container, &self.emitter).await?;
        *stored = image.stored;
        let mut env = Environment::resolve(pod, container).await?;
        let arguments = env.arguments(container, &image.config)?;
        let mut mounts = mounts::resolve(pod, container, &mut env)?;
        let working_dir = container.working_dir.clone().filter(|dir| !dir.is_empty());
        for (name, value) in image.config.env.iter().filter_map(|variable| variable.split_once('=')) {
            env.set_default(name, value);
        }
        let hostname = object
            .spec
            .as_ref()
            .and_then(|spec| spec.hostname.as_ref())
            .or(object.metadata.name.as_ref());
        hostname.inspect(|name| env.set_default("HOSTNAME", name));
        working_dir.as_ref().inspect(|dir| env.set_default("PWD", dir));

        let program = qd_wasm::load(image.path, config.cache_dir.clone())
            .await
            .map_err(|error| match error {
                qd_wasm::Error::Read(..) => StartError::new("ErrImagePull", error),
                _ => StartError::create(format!("{reference}: {error}")),
            })?;
        let (scratch, dir) = (pod.dir.join("files").join(&self.name), working_dir.clone());
        if !mounts.is_empty() {
            let adapted = blocking(move || mounts::adapt(mounts, &scratch, dir.as_deref())).await;
            mounts = adapted.map_err(StartError::create)?;
        }
        let cpu_millis = quantity::limit(container, "cpu").and_then(|millis| u32::try_from(millis).ok());
        let guest = guest::start(GuestSpec {
            program,
            arguments,
            variables: env.variables.into_iter().collect(),
            working_dir,
            mounts,
            allow_network: config.allow_network,
            memory_limit,
            cpu_millis: cpu_millis.filter(|millis| *millis < 1000),
            log: status::log_path(&pod.dir, &self.name, run),
            emitter: self.emitter.clone(),
            secrets: if config.redact_output {
                Arc::clone(&pod.secrets)
            } else {
                Arc::default()
            },
            _liveness: [pod.guests.subscribe(), pod.shared.guests.subscribe()],
        });
        let guest = guest.await.map_err(StartError::create)?;
        self.update(|status| {
            let running = Some(ContainerStateRunning {
                started_at: Some(pod.now()),
            });
            status.state = Some(ContainerState {
                running,
                ..ContainerState::default()
            });
            status.container_id = Some(format!("wasmtime://{}-{}-{run}", pod.uid, self.name));
            (status.restart_count, status.image, status.image_id) = (run, reference, image.id);
        })
        .await;
        self.emitter
            .event(Severity::Info, "Started", &format!("Started container {}", self.name))
            .await;
        if run >= 2 {
            let old = status::log_path(&pod.dir, &self.name, run - 2);
            let _not_found = blocking(move || Ok([log::rotated(&old), old].map(std::fs::remove_file))).await;
        }
        Ok(guest)
    }

    /// Runs the guest, and publishes its memory use until it exits.
    async fn wait(&self, guest: Guest) -> Exit {
        let Guest {
            release,
            exit,
            mut memory,
        } = guest;
        let _reported_by_exit = release.send(());
        let publish = async {
            while memory.changed().await.is_ok() {
                let bytes = Some(*memory.borrow_and_update());
                self.pod.update(|pod| {
                    pod.containers
                        .get_mut(self.index)
                        .map_or((), |container| container.memory = bytes)
                });
                sleep(MEMORY_UPDATE_INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            exit = exit => exit.unwrap_or_else(|_| Exit::aborted("the guest's thread crashed".to_owned())),
            never = publish => never,
        }
    }

    async fn report_exit(&self, exit: &Exit, restart_in: Option<Duration>) {
        let severity = if exit.code == 0 { Severity::Info } else { Severity::Warn };
        let detail = exit
            .message
            .as_ref()
            .map(|message| format!(": {message}"))
            .unwrap_or_default();
        let message = format!("Container {} exited with code {}{detail}", self.name, exit.code);
        self.emitter.event(severity, exit.reason, &message).await;
        let backoff = restart_in.map(|delay| {
            let hint = if exit.code == 0 {
                " (restartPolicy is Always)"
            } else {
                ""
            };
            format!(
                "Back-off {} restarting container {}{hint}",
                HumanDuration(delay),
                self.name
            )
        });
        self.update(|status| {
            status::terminate(status, exit.code, exit.reason, exit.message.clone(), &self.pod.now());
            if backoff.is_some() {
                status.last_state =
                    std::mem::replace(&mut status.state, status::waiting("CrashLoopBackOff", backoff.clone()));
            }
        })
        .await;
        if let Some(message) = backoff {
            self.emitter.event(Severity::Warn, "BackOff", &message).await;
        }
    }

    /// Reports a failed start and waits before the next attempt.
    async fn report_failure(&self, StartError { reason, message }: StartError, delay: Duration) {
        self.update(|status| status.state = status::waiting(reason, Some(message.clone())))
            .await;
        self.emitter
            .event(Severity::Warn, "Failed", &format!("{reason}: {message}"))
            .await;
        let first_delay = self.pod.shared.config.backoff;
        sleep(first_delay).await;
        // A missing ConfigMap or Secret is cheap to check again.
        if reason != "CreateContainerConfigError" && delay > first_delay {
            if reason == "ErrImagePull" {
                let message = Some(format!("Back-off pulling image: {message}"));
                self.update(|status| status.state = status::waiting("ImagePullBackOff", message))
                    .await;
            }
            sleep(delay - first_delay).await;
        }
    }
}
