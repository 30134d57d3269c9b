//! Service bindings to the Worker itself, and `version_metadata`.

use std::sync::{Arc, OnceLock, Weak};

use futures::future::{BoxFuture, ready};
use qd_tree::Spanned;
use qd_worker_js::{Binding, Service};
use qd_worker_model::{Handler, HandlerError, Outbound, Request, Response};
use serde::Deserialize;
use tokio::sync::Semaphore;

use crate::wrangler::{Config, Warnings};

/// The limit on a Worker's calls to itself that wait for a response. It ends an endless recursion.
const MAX_SELF_CALLS: usize = 256;

#[derive(Deserialize)]
pub(crate) struct ServiceConfig {
    pub(crate) binding: Spanned<String>,
    service: String,
    entrypoint: Option<String>,
    props: Option<serde_json::Value>,
}

#[derive(Deserialize)]
pub(crate) struct VersionMetadataConfig {
    pub(crate) binding: Spanned<String>,
}

impl Config {
    /// Reports each service binding to another Worker.
    pub(crate) fn check_services(&self, refusals: &mut Warnings) {
        for ServiceConfig { binding, service, .. } in &self.services {
            if self.name.as_ref() != Some(service) {
                let message = format!("`{binding}` in `services` is unsupported: `{service}` is another Worker");
                refusals.push((binding.span, message));
            }
        }
    }
}

impl ServiceConfig {
    /// Returns the binding. Only a plain one goes through `own`, and so through the static assets.
    pub(crate) fn to_binding(&self, own: &Arc<SelfService>) -> Binding {
        match (self.entrypoint.as_deref().unwrap_or("default"), &self.props) {
            ("default", None) => Binding::Service(Service::new(own.clone())),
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
}

impl Handler for SelfService {
    fn fetch(
        &self,
        request: Request,
        outbound: Arc<dyn Outbound>,
    ) -> BoxFuture<'static, Result<Response, HandlerError>> {
        let target = self.target.get().and_then(Weak::upgrade);
        let (Some(target), Ok(permit)) = (target, Arc::clone(&self.calls).try_acquire_owned()) else {
            return Box::pin(ready(Err(HandlerError::Unavailable)));
        };
        let response = target.fetch(request, outbound);
        Box::pin(async move {
            let _permit = permit;
            response.await
        })
    }
}
