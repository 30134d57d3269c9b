//! Service bindings between the Workers of one proxy.

use std::sync::Arc;

use futures::future::BoxFuture;
use qd_worker_model::{Callee, Event, Handler, HandlerError, NetworkError, Outbound, Request, Response};

use super::{
    Backend, SubrequestEvent, Subrequests, WorkerError, WorkerSpec,
    fetch::Fetcher,
    script::Script,
    spec::{Role, specs},
};
use crate::plan::Plan;

type Reply = BoxFuture<'static, Result<Response, HandlerError>>;

/// The part of a project that concerns other Workers.
#[derive(Default)]
pub(super) struct ServiceNames {
    /// The `name` in its wrangler file.
    pub(super) own: Option<String>,
    /// The name of each binding to another Worker, and of that Worker.
    pub(super) bound: Vec<(String, String)>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum LookupError {
    #[error("not found; add it to `workers`")]
    NotConfigured,
    #[error("not found; add --service with the path of its project")]
    NotStarted,
    #[error("several Workers have that name in their wrangler files")]
    Ambiguous,
}

/// Returns the entry of `workers` that has a name, or else the only Worker whose wrangler file has it.
fn find<'a, T>(
    caller: &WorkerSpec,
    name: &str,
    workers: &'a [T],
    spec: impl Fn(&T) -> &WorkerSpec,
    has_name: impl Fn(&T) -> bool,
) -> Result<&'a T, LookupError> {
    let is_entry = |worker: &&T| spec(worker).role == Role::Configured && spec(worker).name() == name;
    if let Some(entry) = workers.iter().find(is_entry) {
        return Ok(entry);
    }
    let mut named = workers.iter().filter(|worker| has_name(worker));
    match (named.next(), named.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => Err(LookupError::Ambiguous),
        (None, _) if caller.role == Role::Dev => Err(LookupError::NotStarted),
        (None, _) => Err(LookupError::NotConfigured),
    }
}

/// Fails if one of the Workers has a binding to a Worker that is not among them.
pub(super) fn check_bindings(workers: &[(&WorkerSpec, ServiceNames)]) -> Result<(), WorkerError> {
    for (caller, names) in workers {
        for (binding, service) in &names.bound {
            let has_name = |worker: &(&WorkerSpec, ServiceNames)| worker.1.own.as_ref() == Some(service);
            if let Err(error) = find(caller, service, workers, |worker| worker.0, has_name) {
                let cause = format!("cannot bind `{binding}` in `services` to the Worker `{service}`: {error}");
                return Err(WorkerError::new(caller, &cause));
            }
        }
    }
    Ok(())
}

/// Returns the names of the Workers that another one has a binding to. Reads their wrangler files, and leaves it to
/// loading to report an invalid one.
pub(crate) fn called_workers(plan: &Plan) -> Vec<String> {
    let read = |spec| Some((spec, Script::read_service_names(spec).ok()?));
    let workers: Vec<(&WorkerSpec, ServiceNames)> = specs(plan).map(Arc::as_ref).filter_map(read).collect();
    let mut called = Vec::new();
    for (caller, names) in &workers {
        for (_, service) in &names.bound {
            let has_name = |worker: &(&WorkerSpec, ServiceNames)| worker.1.own.as_ref() == Some(service);
            if let Ok((callee, _)) = find(caller, service, &workers, |worker| worker.0, has_name) {
                called.push(callee.name().to_owned());
            }
        }
    }
    called
}

impl Fetcher {
    /// Returns a Worker of the active plan. It serves the same client as its caller, but has its own `allowFetch` and
    /// `origin`.
    pub(super) fn callee(&self, name: &str) -> Result<Callee, NetworkError> {
        let failure = |cause: &dyn std::fmt::Display| {
            self.subrequests.record(SubrequestEvent::Failed);
            NetworkError(format!("cannot call the Worker `{name}`: {cause}"))
        };
        let shared = self.backend.shared.upgrade();
        let shared = shared.ok_or_else(|| failure(&"the proxy is not running"))?;
        let backends = shared.session.workers.backends_of(&shared);
        let has_name = |backend: &Arc<Backend>| backend.running.script.has_name(name);
        let backend = find(&self.backend.spec, name, &backends, |backend| &*backend.spec, has_name);
        let backend = backend.map_err(|error| failure(&error))?;
        let mut stopping = backend.running.stopping.subscribe();
        let stopping = Box::pin(async move { drop(stopping.changed().await) });
        let handler = ServiceHandler {
            backend: Arc::clone(backend),
            subrequests: Arc::clone(&self.subrequests),
        };
        let outbound = Fetcher {
            backend: Arc::clone(backend),
            upgrade: None,
            ..self.clone()
        };
        Ok(Callee::new(Arc::new(handler), Arc::new(outbound), stopping))
    }
}

/// A Worker that another one calls. Its failures count as failed subrequests, so that no fallback is cached.
struct ServiceHandler {
    backend: Arc<Backend>,
    subrequests: Arc<Subrequests>,
}

impl ServiceHandler {
    fn record(&self, response: Reply) -> Reply {
        let subrequests = Arc::clone(&self.subrequests);
        Box::pin(async move {
            let response = response.await;
            let status = response
                .as_ref()
                .map_or_else(|error| error.status(), |response| response.status);
            if matches!(status, 408 | 429 | 500..) {
                subrequests.record(SubrequestEvent::Failed);
            }
            response
        })
    }
}

impl Handler for ServiceHandler {
    fn fetch(&self, request: Request, outbound: Arc<dyn Outbound>) -> Reply {
        self.record(self.backend.running.script.handler().fetch(request, outbound))
    }

    fn invoke(&self, event: Event, outbound: Arc<dyn Outbound>) -> Reply {
        self.record(self.backend.running.script.handler().invoke(event, outbound))
    }
}
