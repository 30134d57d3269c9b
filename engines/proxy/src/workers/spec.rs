//! A Worker in a plan, its status and its errors.

use std::{
    hash::{Hash, Hasher},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use qd_os::text::escape_line;
use qd_proxy_config as config;
use qd_proxy_policy::BreakerConfig;

use super::{WorkerEvent, script::Script, services::check_bindings};
use crate::plan::{Action, Address, Backend, Cluster, Plan, Retry, Route};

/// A Worker as an endpoint of a plan.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkerSpec {
    pub(super) config: Arc<config::Worker>,
    pub(super) origin: Option<OriginRoute>,
    pub(super) state_dir: Option<PathBuf>,
    pub(super) role: Role,
    /// Whether a request can run the `scheduled` handler.
    pub(super) serves_scheduled: bool,
}

/// The parts of a route that apply to a `fetch` of the request's own origin.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct OriginRoute {
    backends: Vec<Backend>,
    timeout: Option<Duration>,
    attempt_timeout: Option<Duration>,
    idle_timeout: Option<Duration>,
    retry: Retry,
}

impl OriginRoute {
    pub(super) fn from_route(mut route: Route) -> OriginRoute {
        OriginRoute {
            backends: backends(&mut route.action).map(std::mem::take).unwrap_or_default(),
            timeout: route.timeout,
            attempt_timeout: route.attempt_timeout,
            idle_timeout: route.idle_timeout,
            retry: route.retry,
        }
    }

    /// Returns `base` with these backends, timeouts and retries.
    pub(super) fn to_route(&self, base: Route) -> Route {
        Route {
            action: Action::Forward(self.backends.clone()),
            timeout: self.timeout,
            attempt_timeout: self.attempt_timeout,
            idle_timeout: self.idle_timeout,
            retry: self.retry.clone(),
            ..base
        }
    }
}

/// Returns whether a backend is the handler of a route.
pub(crate) fn is_handler(backend: &Cluster) -> bool {
    matches!(&backend.endpoints[..], [(Address::Worker(spec), _)] if spec.role == Role::Handler)
}

/// Returns the backends of an action that forwards.
pub(super) fn backends(action: &mut Action) -> Option<&mut Vec<Backend>> {
    match action {
        Action::Forward(backends) => Some(backends),
        Action::Redirect { .. } | Action::Respond { .. } => None,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// An entry of `workers`.
    Configured,
    /// A Worker of `qd worker dev`.
    Dev,
    /// A route's handler.
    Handler,
}

// The fractions in `origin` come from a validated configuration, so they are never NaN.
impl Eq for WorkerSpec {}

impl Hash for WorkerSpec {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.config.hash(state);
    }
}

impl WorkerSpec {
    pub(crate) fn new(config: &Arc<config::Worker>) -> WorkerSpec {
        WorkerSpec {
            config: Arc::clone(config),
            origin: config
                .origin
                .as_ref()
                .map(|name| OriginRoute::from_route(Route::to(name))),
            state_dir: None,
            role: Role::Configured,
            serves_scheduled: false,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.config.name
    }

    /// Returns the Worker's cluster. It has no circuit breaker, which would keep corrected code from serving.
    pub(crate) fn into_cluster(self) -> Cluster {
        let breaker = BreakerConfig {
            consecutive: None,
            ..BreakerConfig::default()
        };
        Cluster {
            breaker,
            ..Cluster::new(self.name().to_owned(), [Address::Worker(Arc::new(self))])
        }
    }
}

/// Returns the Workers of a plan.
pub(super) fn specs(plan: &Plan) -> impl Iterator<Item = &Arc<WorkerSpec>> {
    let endpoints = plan.clusters.iter().flat_map(|cluster| &cluster.endpoints);
    endpoints.filter_map(|(address, _)| match address {
        Address::Worker(spec) => Some(spec),
        _ => None,
    })
}

/// Loads every Worker of a plan without serving it, and returns the warnings. Blocks the thread.
pub fn check(plan: &Plan) -> Result<Vec<String>, WorkerError> {
    let mut warnings = Vec::new();
    let mut workers = Vec::new();
    for spec in specs(plan) {
        let named = |warning: String| format!("Worker `{}`: {}", spec.name(), escape_line(&warning));
        let (own_warnings, names) = Script::check(spec)?;
        warnings.extend(own_warnings.into_iter().map(named));
        workers.push((&**spec, names));
    }
    check_bindings(&workers)?;
    Ok(warnings)
}

/// Reads the wrangler files of a plan's Workers, and fails if one has a binding to a Worker that the plan lacks.
pub fn check_services(plan: &Plan) -> Result<(), WorkerError> {
    let read = |spec| Ok((spec, Script::read_service_names(spec)?));
    let workers: Result<Vec<_>, WorkerError> = specs(plan).map(Arc::as_ref).map(read).collect();
    check_bindings(&workers?)
}

/// The reason that a Worker cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot load Worker `{worker}`: {cause}")]
pub struct WorkerError {
    /// The Worker's name.
    pub worker: String,
    /// The cause with its file position, redacted and escaped. It may have several lines.
    pub cause: String,
    /// The line of the first problem, from 1.
    pub line: Option<u32>,
}

impl WorkerError {
    pub(super) fn new(spec: &WorkerSpec, cause: &str) -> WorkerError {
        WorkerError {
            worker: spec.name().to_owned(),
            cause: Vec::from_iter(qd_redact::Redactor::configured().text(cause).lines().map(escape_line)).join("\n"),
            line: None,
        }
    }
}

/// A snapshot of a Worker.
#[derive(Debug, Clone)]
pub struct WorkerView {
    /// Its name.
    pub name: String,
    /// Its entry file.
    pub main: PathBuf,
    /// `loading`, `running`, `stale` (a reload failed, and the previous code serves) or `failed`.
    pub state: &'static str,
    /// The error of the last load, if it failed.
    pub load_error: Option<WorkerError>,
    /// The last exception or exceeded limit of the code that is loaded.
    pub last_error: Option<Arc<WorkerEvent>>,
    /// Total requests.
    pub requests: u64,
    /// Total exceptions.
    pub exceptions: u64,
    /// Times that it exceeded a limit.
    pub overruns: u64,
    /// Times that it was reloaded.
    pub reloads: u64,
    /// The expressions of its cron triggers.
    pub triggers: Vec<String>,
    /// Whether those fire.
    pub fires_triggers: bool,
}
