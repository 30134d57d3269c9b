//! The link to `qd-worker`. Builds without Workers use `unsupported.rs` instead.

use qd_worker::{LoadError, Settings, State, Worker};
use qd_worker_model::{Console, Handler};

use super::{WorkerError, WorkerSpec, WorkerView};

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
    settings
}

fn failure(spec: &WorkerSpec, error: &LoadError) -> WorkerError {
    WorkerError {
        line: error.position.as_ref().map(|position| position.line),
        ..WorkerError::new(spec, &error.to_string())
    }
}

impl Script {
    pub(super) fn start(spec: &WorkerSpec, console: Console) -> Result<Script, WorkerError> {
        Ok(Script(Worker::start(settings(spec), console)))
    }

    /// Loads a Worker without serving it, and returns its warnings.
    pub(super) fn check(spec: &WorkerSpec) -> Result<Vec<String>, WorkerError> {
        let summary = qd_worker::check(&settings(spec));
        Ok(summary.map_err(|error| failure(spec, &error))?.warnings)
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
        }
    }
}
