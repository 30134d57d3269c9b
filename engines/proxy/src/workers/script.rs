//! The link to `qd-worker`. Builds without Workers use `unsupported.rs` instead.

use std::time::SystemTime;

use qd_worker::{LoadError, Project, ServiceBinding, Settings, State, Worker};
use qd_worker_model::{Console, Handler};

use super::{WorkerError, WorkerSpec, WorkerView, services::ServiceNames};

/// A running Worker.
pub(super) struct Script(Worker);

fn settings(spec: &WorkerSpec) -> Settings {
    let config = &spec.config;
    let mut settings = Settings::new(&config.main);
    settings.env.clone_from(&config.env);
    settings.vars.clone_from(&config.vars);
    settings.cpu_limit = config.limits.cpu;
    settings.memory_limit = config.limits.memory.map(|n| usize::try_from(n).unwrap_or(usize::MAX));
    settings.state_dir.clone_from(&spec.state_dir);
    settings.fires_triggers = config.cron;
    settings.serves_scheduled = spec.serves_scheduled;
    settings
}

fn failure(spec: &WorkerSpec, error: &LoadError) -> WorkerError {
    WorkerError {
        line: error.position.as_ref().map(|position| position.line),
        ..WorkerError::new(spec, &error.to_string())
    }
}

fn service_names(own: Option<&str>, services: Vec<ServiceBinding>) -> ServiceNames {
    ServiceNames {
        own: own.map(str::to_owned),
        bound: Vec::from_iter(services.into_iter().map(|bound| (bound.binding, bound.service))),
    }
}

impl Script {
    pub(super) fn start(spec: &WorkerSpec, console: Console) -> Result<Script, WorkerError> {
        Ok(Script(Worker::start(settings(spec), console)))
    }

    /// Loads a Worker without serving it, and returns its warnings.
    pub(super) fn check(spec: &WorkerSpec) -> Result<(Vec<String>, ServiceNames), WorkerError> {
        let project = qd_worker::check(&settings(spec)).map_err(|error| failure(spec, &error))?;
        let names = service_names(project.name(), project.services());
        Ok((project.warnings, names))
    }

    pub(super) fn read_service_names(spec: &WorkerSpec) -> Result<ServiceNames, WorkerError> {
        let project = Project::read(&settings(spec)).map_err(|error| failure(spec, &error))?;
        Ok(service_names(project.name(), project.services()))
    }

    pub(super) fn service_names(&self) -> ServiceNames {
        service_names(self.0.name().as_deref(), self.0.services())
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.0.name().is_some_and(|own| own == name)
    }

    /// Returns the expressions of the triggers that fire in the minute of `time`.
    pub(super) fn due_triggers(&self, time: SystemTime) -> Vec<String> {
        if !self.0.settings().fires_triggers {
            return Vec::new();
        }
        let due = self.0.triggers().into_iter().filter(|trigger| trigger.is_due(time));
        due.map(|trigger| trigger.as_str().to_owned()).collect()
    }

    /// Returns whether `spec` differs at most in settings that the proxy applies itself.
    pub(super) fn runs(&self, spec: &WorkerSpec) -> bool {
        *self.0.settings() == settings(spec)
    }

    /// Returns whether the first load has finished. Fails if no code is serving after it.
    pub(super) fn is_loaded(&self, spec: &WorkerSpec) -> Result<bool, WorkerError> {
        let status = self.0.status();
        match (status.state, status.error) {
            (State::Failed, Some(error)) => Err(failure(spec, &error)),
            (state, _) => Ok(state != State::Loading),
        }
    }

    pub(super) fn handler(&self) -> &dyn Handler {
        &self.0
    }

    pub(super) fn reload(&self) {
        self.0.reload();
    }

    pub(super) fn view(&self, spec: &WorkerSpec) -> WorkerView {
        let status = self.0.status();
        WorkerView {
            name: spec.config.name.clone(),
            main: status.main.unwrap_or_else(|| spec.config.main.clone()),
            state: status.state.as_str(),
            load_error: status.error.map(|error| failure(spec, &error)),
            last_error: None,
            requests: status.requests,
            exceptions: status.exceptions,
            overruns: status.overruns,
            reloads: status.reloads,
            triggers: Vec::from_iter(self.0.triggers().iter().map(|trigger| trigger.as_str().to_owned())),
            fires_triggers: spec.config.cron,
        }
    }
}
