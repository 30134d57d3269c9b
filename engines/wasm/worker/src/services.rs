//! Service bindings, and `version_metadata`.

use std::sync::{Arc, OnceLock, Weak};

use futures::future::{BoxFuture, ready};
use qd_tree::Spanned;
use qd_worker_js::{Binding, Service};
use qd_worker_model::{Entrypoint, Event, Handler, HandlerError, Outbound, Request, Response};
use serde::Deserialize;
use tokio::sync::Semaphore;

use crate::wrangler::{Config, Warnings};

/// The limit on a Worker's calls to itself that wait for a response. It ends an endless recursion.
const MAX_SELF_CALLS: usize = 256;

type Reply = BoxFuture<'static, Result<Response, HandlerError>>;

#[derive(Deserialize)]
pub(crate) struct ServiceConfig {
    pub(crate) binding: Spanned<String>,
    service: String,
    entrypoint: Option<String>,
    props: Option<serde_json::Value>,
    environment: Option<String>,
    #[serde(default, alias = "experimental_remote")]
    remote: bool,
}

/// A binding to another Worker, which the host has to provide.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceBinding {
    /// The property of `env`.
    pub binding: String,
    /// The name of the Worker.
    pub service: String,
}

#[derive(Deserialize)]
pub(crate) struct VersionMetadataConfig {
    pub(crate) binding: Spanned<String>,
}

impl Config {
    fn other_services(&self) -> impl Iterator<Item = &ServiceConfig> {
        let services = self.services.iter();
        services.filter(|config| self.name.as_ref() != Some(&config.service))
    }

    pub(crate) fn service_bindings(&self) -> Vec<ServiceBinding> {
        let binding = |config: &ServiceConfig| ServiceBinding {
            binding: config.binding.value.clone(),
            service: config.service.clone(),
        };
        self.other_services().map(binding).collect()
    }

    /// Reports each binding that selects another Worker than the local one of its name.
    pub(crate) fn check_services(&self, refusals: &mut Warnings) {
        for config in &self.services {
            let key = match config {
                ServiceConfig { remote: true, .. } => "remote",
                ServiceConfig {
                    environment: Some(_), ..
                } => "environment",
                _ => continue,
            };
            let binding = &config.binding;
            refusals.push((
                binding.span,
                format!("`{key}` of `{binding}` in `services` is unsupported"),
            ));
        }
    }
}

impl ServiceConfig {
    /// Returns the binding. Of those to the Worker itself, only a plain one goes through `own` and the static assets.
    pub(crate) fn to_binding(&self, own_name: Option<&str>, own: &Arc<SelfService>) -> Binding {
        if own_name != Some(self.service.as_str()) {
            let props = self.props.as_ref().map(ToString::to_string);
            return Binding::Worker {
                service: self.service.clone(),
                entrypoint: Entrypoint::new(self.entrypoint.as_deref(), props),
            };
        }
        match (self.entrypoint.as_deref().unwrap_or("default"), &self.props) {
            ("default", None) => Binding::OwnWorker(Service::new(own.clone())),
            (name, props) => Binding::Entrypoint {
                name: name.to_owned(),
                props: props.clone().unwrap_or_else(|| serde_json::json!({})),
            },
        }
    }
}

/// Returns the value of a `version_metadata` binding. As in `wrangler dev`, each load is a new version.
pub(crate) fn version_metadata() -> serde_json::Value {
    let timestamp = format!("{:.3}", jiff::Timestamp::now());
    serde_json::json!({"id": uuid::Uuid::new_v4().to_string(), "tag": "", "timestamp": timestamp})
}

/// The target of a Worker's binding to itself.
pub(crate) struct SelfService {
    /// A strong reference would keep the Worker's thread alive after a reload.
    target: OnceLock<Weak<dyn Handler>>,
    calls: Arc<Semaphore>,
}

impl SelfService {
    pub(crate) fn new() -> Arc<SelfService> {
        Arc::new(SelfService {
            target: OnceLock::new(),
            calls: Arc::new(Semaphore::new(MAX_SELF_CALLS)),
        })
    }

    /// Sets the Worker, once it has loaded.
    pub(crate) fn connect(&self, handler: &Arc<dyn Handler>) {
        self.target.get_or_init(|| Arc::downgrade(handler));
    }

    fn call(&self, start: impl FnOnce(&dyn Handler) -> Reply) -> Reply {
        let target = self.target.get().and_then(Weak::upgrade);
        let (Some(target), Ok(permit)) = (target, Arc::clone(&self.calls).try_acquire_owned()) else {
            return Box::pin(ready(Err(HandlerError::Unavailable)));
        };
        let response = start(&*target);
        Box::pin(async move {
            let _permit = permit;
            response.await
        })
    }
}

impl Handler for SelfService {
    fn fetch(&self, request: Request, outbound: Arc<dyn Outbound>) -> Reply {
        self.call(|target| target.fetch(request, outbound))
    }

    fn invoke(&self, event: Event, outbound: Arc<dyn Outbound>) -> Reply {
        self.call(|target| target.invoke(event, outbound))
    }
}
