//! Resolves references to Secrets and ConfigMaps, through the maps `secrets` and `caCertificates`.

use std::cell::Cell;
use std::collections::BTreeMap;

use qd_tree::{ConfigError, Node, Span, Spanned};
use serde::Deserialize;

use super::{Manifest, take_map};
use crate::listener::PEM_CERTIFICATE;

/// The key of a map that stands for every other name.
const ANY_NAME: &str = "*";
/// The key of a ConfigMap that holds CA certificates.
const CA_KEY: &str = "ca.crt";

#[derive(Deserialize)]
pub(super) struct ObjectRef {
    #[serde(default)]
    kind: Option<Spanned<String>>,
    name: Spanned<String>,
    #[serde(default)]
    namespace: Option<String>,
}

impl ObjectRef {
    /// Returns the entry for `NAME.NAMESPACE`, or else for `NAME`.
    fn entry<'a>(&self, map: &'a BTreeMap<String, Node>, default_namespace: &str) -> Option<&'a Node> {
        let namespace = self.namespace.as_deref().unwrap_or(default_namespace);
        map.get(&format!("{}.{namespace}", self.name))
            .or_else(|| map.get(self.name.as_str()))
    }

    /// Fails unless the reference has one of `kinds`, or none.
    pub(super) fn expect_kind(&self, kinds: &[&str]) -> Result<(), ConfigError> {
        match &self.kind {
            Some(kind) if !kinds.contains(&kind.as_str()) => {
                let message = format!("a certificate in a {kind} is unsupported; use a {}", kinds.join(" or "));
                Err(ConfigError::new(message).at(kind.span))
            }
            _ => Ok(()),
        }
    }
}

struct ConfigMap {
    manifest: Manifest,
    is_used: Cell<bool>,
}

pub(super) struct Certificates {
    secrets: BTreeMap<String, Node>,
    ca_files: BTreeMap<String, Node>,
    config_maps: Vec<ConfigMap>,
}

impl Certificates {
    pub(super) fn take_from(root: &mut Node, config_maps: Vec<Manifest>) -> Result<Certificates, ConfigError> {
        let unused = |manifest| ConfigMap {
            manifest,
            is_used: Cell::new(false),
        };
        Ok(Certificates {
            secrets: take_map(root, "secrets")?,
            ca_files: take_map(root, "caCertificates")?,
            config_maps: config_maps.into_iter().map(unused).collect(),
        })
    }

    /// Returns the table with a Secret's `certificate` and `key`.
    pub(super) fn key_pair(&self, secret: &ObjectRef, namespace: &str) -> Result<&Node, ConfigError> {
        let name = &secret.name;
        let files = secret.entry(&self.secrets, namespace);
        files.or_else(|| self.secrets.get(ANY_NAME)).ok_or_else(|| {
            let example = format!("secrets: {{ {name}: {{ certificate: site.crt, key: site.key }} }}");
            let message = format!("secret `{name}` has no files; add `{example}` to the configuration");
            ConfigError::new(message).at(name.span)
        })
    }

    /// Returns the value of a CA setting for `caCertificateRefs`: one file, or the PEM text of all ConfigMaps.
    pub(super) fn ca(&self, refs: &[ObjectRef], namespace: &str, span: Option<Span>) -> Result<String, ConfigError> {
        let mut sources: Vec<String> = Vec::new();
        for reference in refs {
            let source = self.ca_source(reference, namespace)?;
            if !sources.contains(&source) {
                sources.push(source);
            }
        }
        if sources.is_empty() {
            return Err(ConfigError::new("invalid `caCertificateRefs`: expected at least one entry").at(span));
        }
        if sources.len() > 1 && !sources.iter().all(|source| source.contains(PEM_CERTIFICATE)) {
            let message = "a CA file together with other CA certificates is unsupported; put all into one file, and \
                           map each name to it in `caCertificates`";
            return Err(ConfigError::new(message).at(span));
        }
        Ok(sources.join("\n"))
    }

    fn ca_source(&self, reference: &ObjectRef, default_namespace: &str) -> Result<String, ConfigError> {
        reference.expect_kind(&["ConfigMap", "Secret"])?;
        if let Some(file) = reference.entry(&self.ca_files, default_namespace) {
            return qd_tree::decode(file);
        }
        let name = &reference.name;
        let namespace = reference.namespace.as_deref().unwrap_or(default_namespace);
        let is_config_map = reference.kind.as_ref().is_none_or(|kind| kind.as_str() == "ConfigMap");
        let is_named =
            |map: &&ConfigMap| map.manifest.metadata.name == name.value && map.manifest.namespace() == namespace;
        // As with `kubectl apply`, the last manifest of a name wins.
        if let Some(map) = self.config_maps.iter().rfind(is_named).filter(|_| is_config_map) {
            map.is_used.set(true);
            let pem = map.manifest.data.as_ref().and_then(|data| data.get(CA_KEY)?.as_str());
            let pem = pem.filter(|pem| pem.contains(PEM_CERTIFICATE)).map(str::to_owned);
            return pem.ok_or_else(|| map.manifest.finding(&format!("has no PEM certificate in `{CA_KEY}`")));
        }
        let file = self.ca_files.get(ANY_NAME).ok_or_else(|| {
            let message = format!(
                "CA certificate `{name}` not found in namespace `{namespace}`; add its ConfigMap to the manifests, or \
                 `caCertificates: {{ {name}: ca.crt }}` to the configuration"
            );
            ConfigError::new(message).at(name.span)
        })?;
        qd_tree::decode(file)
    }

    pub(super) fn report_unused(&self, warnings: &mut Vec<ConfigError>) {
        let unused = self.config_maps.iter().filter(|map| !map.is_used.get());
        warnings.extend(unused.map(|map| map.manifest.finding("is ignored")));
    }
}
