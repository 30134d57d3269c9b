//! The API objects that pods refer to.

use std::{collections::BTreeMap, fmt, pin::Pin, time::Duration};

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};

use crate::pod::PodRun;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a [`Resources`] request.
pub type ResourceFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ResourceError>> + Send + 'a>>;

/// A failed [`Resources`] request. The text appears in the pod's status, and the request is retried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ResourceError(pub String);

/// A request for a token of the pod's service account, bound to the pod.
#[derive(Debug, Clone, Copy)]
pub struct TokenRequest<'a> {
    /// The pod, with its namespace, name, UID and `serviceAccountName`.
    pub pod: &'a Pod,
    /// The intended recipient. `None` means the API server.
    pub audience: Option<&'a str>,
    /// The requested validity.
    pub expiration: Duration,
}

/// The source of ConfigMaps, Secrets and tokens: manifests when standalone, and the API server on a node.
///
/// The runner calls it before it starts a container, and about once a minute to refresh the volumes of a running pod.
/// It applies its own timeout, and a running pod keeps its files if a request fails.
pub trait Resources: fmt::Debug + Send + Sync {
    /// Returns a ConfigMap, or `None` if it does not exist.
    fn config_map<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<ConfigMap>>;

    /// Returns a Secret, or `None` if it does not exist.
    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<Secret>>;

    /// Returns a new token, or `None` if there is no cluster. The runner renews it after half of its validity.
    fn token<'a>(&'a self, request: TokenRequest<'a>) -> ResourceFuture<'a, Option<String>>;
}

/// The keys and values of a ConfigMap or Secret.
pub(crate) type Data = BTreeMap<String, Vec<u8>>;

/// A reference to a ConfigMap or Secret in a pod's namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DataRef<'a> {
    is_secret: bool,
    name: &'a str,
    is_optional: bool,
}

impl<'a> DataRef<'a> {
    pub(crate) fn config_map(name: &'a str, optional: Option<bool>) -> Self {
        Self {
            is_secret: false,
            name,
            is_optional: optional == Some(true),
        }
    }

    pub(crate) fn secret(name: &'a str, optional: Option<bool>) -> Self {
        Self {
            is_secret: true,
            ..Self::config_map(name, optional)
        }
    }

    /// Returns the data, which is empty for a missing optional object. `binaryData` is only included for volumes.
    pub(crate) async fn fetch(self, pod: &PodRun, is_volume: bool) -> Result<Data, ResourceError> {
        let (resources, namespace) = (&pod.shared.config.resources, pod.namespace.as_str());
        let parts = if self.is_secret {
            with_timeout(resources.secret(namespace, self.name))
                .await?
                .map(|secret| (secret.data, secret.string_data))
        } else {
            let map = with_timeout(resources.config_map(namespace, self.name)).await?;
            map.map(|map| (map.binary_data.filter(|_| is_volume), map.data))
        };
        if parts.is_none() && !self.is_optional {
            return Err(ResourceError(format!("{self} not found")));
        }
        let (binary, text) = parts.unwrap_or_default();
        let binary = binary.into_iter().flatten().map(|(key, value)| (key, value.0));
        let text = text.into_iter().flatten().map(|(key, value)| (key, value.into_bytes()));
        let data = Data::from_iter(binary.chain(text));
        if self.is_secret {
            data.values().for_each(|value| pod.secrets.add(value));
        }
        Ok(data)
    }

    /// Returns a key's value. A missing key is an error unless the reference is optional.
    pub(crate) fn select(self, data: &Data, key: &str) -> Result<Option<Vec<u8>>, ResourceError> {
        match data.get(key) {
            None if !self.is_optional => Err(ResourceError(format!("key \"{key}\" not found in {self}"))),
            value => Ok(value.cloned()),
        }
    }
}

impl fmt::Display for DataRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} \"{}\"",
            if self.is_secret { "secret" } else { "configmap" },
            self.name
        )
    }
}

pub(crate) async fn with_timeout<T>(request: ResourceFuture<'_, T>) -> Result<T, ResourceError> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    result.map_err(|_| ResourceError("the request to the API server timed out".to_owned()))?
}
