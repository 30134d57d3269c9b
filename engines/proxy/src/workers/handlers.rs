//! Handlers: scripts that an operator puts in front of a route's backends while the proxy runs.
//!
//! They are laid over every plan, so they survive a reload and never touch the configuration file. No request
//! bypasses them: gRPC, and upgrades other than WebSocket, are refused.

use std::{
    os::unix::fs::PermissionsExt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use qd_proxy_config::{self as config, FetchRule, FetchRuleError};

use super::{
    WorkerSpec, Workers,
    registry::Applied,
    spec::{OriginRoute, Role, backends},
};
use crate::{
    manage::{listener_state::PlanError, proxy::Proxy},
    plan::{Backend, Plan, Retry, Route},
};

const MAX_HANDLERS: usize = 64;
const FILE_NAME: &str = "handler.js";
/// The time that a handler has for its fallback, after a timeout of the route's backends.
const FALLBACK_TIME: Duration = Duration::from_secs(5);
/// The start of a line that lists private destinations, like `allowFetch` in a configuration.
pub(super) const ALLOW_DIRECTIVE: &str = "// allowFetch:";

/// A script in front of a route's backends.
#[derive(Debug, Clone)]
pub struct RouteHandler {
    /// The route's name.
    pub route: Arc<str>,
    /// The name of its Worker.
    pub worker: String,
    /// The script.
    pub code: Arc<str>,
    /// The listeners that have the route. It is empty, and the handler unused, while the plan lacks the route.
    pub listeners: Vec<String>,
    /// The listener that it was created for.
    pub listener: String,
    allow_fetch: Vec<FetchRule>,
    dir: Arc<tempfile::TempDir>,
}

/// The reason that a handler was not applied. The route stays as it was.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// The script does not load. The text names `handler.js` and the line.
    #[error("{0}")]
    Script(String),
    /// The route is gone, or it responds without a backend.
    #[error("route `{0}` was not found or has no backends")]
    NoRoute(String),
    /// There are too many handlers.
    #[error("cannot add more than {MAX_HANDLERS} handlers")]
    TooMany,
    /// An invalid `// allowFetch:` line.
    #[error(transparent)]
    Rule(#[from] FetchRuleError),
    /// The script cannot be stored.
    #[error("cannot write the handler to a temporary file: {0}")]
    Write(#[from] std::io::Error),
    /// The plan was rejected for another reason.
    #[error(transparent)]
    Plan(PlanError),
}

/// Returns a route that has backends, and a copy of them.
fn find(plan: &Plan, listener: &str, route: &str) -> Option<(Route, Vec<Backend>)> {
    let listener = plan.listeners.iter().find(|l| l.name == listener)?;
    let mut route = listener.routes.iter().find(|r| *r.name == *route)?.clone();
    let list = backends(&mut route.action)?.clone();
    Some((route, list))
}

impl RouteHandler {
    /// Returns whether it handles a route of a listener.
    pub fn handles(&self, listener: &str, route: &str) -> bool {
        *self.route == *route && (self.listener == listener || self.listeners.iter().any(|l| l == listener))
    }

    /// Makes the handler the route's only backend, on every listener that has the same route. The route's backends,
    /// retries and timeouts then apply to the handler's `fetch`.
    pub(super) fn insert_into(&mut self, plan: &mut Plan) {
        self.listeners.clear();
        // Without its route the Worker stays loaded, so that it is listed and resumes when the route returns.
        let (original, list) = find(plan, &self.listener, &self.route).unwrap_or((Route::to(""), Vec::new()));
        for listener in plan.listeners.iter_mut().filter(|_| !list.is_empty()) {
            for route in listener.routes.iter_mut().filter(|route| route.name == original.name) {
                let Some(backends) = backends(&mut route.action).filter(|backends| **backends == list) else {
                    continue;
                };
                *backends = vec![Backend::new(self.worker.as_str())];
                let idle = route.idle_timeout.unwrap_or(listener.bounds.idle_timeout);
                route.idle_timeout = Some(idle.saturating_add(FALLBACK_TIME));
                route.timeout = route.timeout.map(|timeout| timeout.saturating_add(FALLBACK_TIME));
                (route.attempt_timeout, route.retry) = (None, Retry::default());
                self.listeners.push(listener.name.clone());
            }
        }
        let mut config = config::Worker::new(self.worker.as_str(), self.dir.path().join(FILE_NAME));
        config.allow_fetch.clone_from(&self.allow_fetch);
        let spec = WorkerSpec {
            config: Arc::new(config),
            origin: Some(OriginRoute::from_route(original)),
            state_dir: None,
            role: Role::Handler,
            serves_scheduled: false,
        };
        plan.clusters.push(spec.into_cluster());
    }
}

impl Workers {
    /// Returns the handlers, the most recently applied last.
    pub fn handlers(&self) -> Vec<RouteHandler> {
        self.0.handlers.lock().clone()
    }

    /// Puts a script in front of a route's backends, or replaces the one that is there. Blocks while it loads.
    pub fn set_handler(&self, listener: &str, route: &str, code: &str) -> Result<(), HandlerError> {
        let applied = self.0.applied.lock();
        let mut handlers = self.handlers();
        let replaced = handlers
            .extract_if(.., |handler| handler.handles(listener, route))
            .next();
        if handlers.len() >= MAX_HANDLERS {
            return Err(HandlerError::TooMany);
        }
        find(&applied.plan, listener, route).ok_or_else(|| HandlerError::NoRoute(route.to_owned()))?;
        let lists = code
            .lines()
            .filter_map(|line| line.trim().strip_prefix(ALLOW_DIRECTIVE));
        let rules = lists
            .flat_map(|list| list.split([',', ' ']))
            .filter(|rule| !rule.is_empty());
        let dir = tempfile::Builder::new()
            .prefix("qd-handler-")
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir()?;
        std::fs::write(dir.path().join(FILE_NAME), code)?;
        // The search for a wrangler file must end here, and not in a parent directory.
        std::fs::write(dir.path().join("wrangler.toml"), format!("main = \"{FILE_NAME}\""))?;
        let prefix = format!("{}/", dir.path().display());
        let worker = replaced.map_or_else(|| format!("{listener}/{route}"), |old| old.worker);
        handlers.push(RouteHandler {
            route: Arc::from(route),
            worker: worker.clone(),
            code: Arc::from(code),
            listeners: Vec::new(),
            listener: listener.to_owned(),
            allow_fetch: rules.map(str::parse).collect::<Result<_, _>>()?,
            dir: Arc::new(dir),
        });
        self.reapply(&applied, handlers).map_err(|error| match error {
            PlanError::Worker(error) if error.worker == worker => {
                HandlerError::Script(error.cause.replace(&prefix, ""))
            }
            other => HandlerError::Plan(other),
        })
    }

    /// Removes the handler whose Worker has this name, so that its route uses its backends again. Blocks the thread.
    pub fn remove_handler(&self, worker: &str) -> Result<(), PlanError> {
        let applied = self.0.applied.lock();
        let mut handlers = self.handlers();
        handlers.retain(|handler| handler.worker != worker);
        self.reapply(&applied, handlers)
    }

    fn reapply(&self, applied: &Applied, handlers: Vec<RouteHandler>) -> Result<(), PlanError> {
        // A plan would open the listeners of a stopping proxy again.
        let proxy = applied
            .proxy
            .upgrade()
            .filter(|proxy| proxy.shared.ready.load(Ordering::Acquire));
        let proxy = proxy.ok_or_else(|| PlanError::Stopped("it has stopped".to_owned()))?;
        self.apply_with(&Proxy(proxy), &applied.plan, handlers).map(drop)
    }
}
