//! Loads and validates a configuration file.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use qd_proxy_policy::shed::MAX_IN_FLIGHT;
use qd_tree::{ConfigError, Files, Format, Node, NodeValue, Spanned, decode_all};
use serde::Deserialize;

use crate::check::check;
use crate::cluster::Cluster;
use crate::gateway;
use crate::listener::{Admin, Listener};
use crate::policy::Access;
use crate::route::Route;
use crate::value;
use crate::worker::{self, WorkerEntries};

/// Span export settings.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Tracing {
    /// The OTLP/HTTP collector, such as `http://127.0.0.1:4318`.
    pub endpoint: String,
    /// The fraction of new traces to sample, 0 to 1; default 1. A client's own sampling decision is kept.
    #[serde(default = "whole")]
    pub sample: f64,
    /// The service name in spans. Default `quarterdeck-proxy`.
    #[serde(default = "service")]
    pub service: String,
}

fn whole() -> f64 {
    1.0
}

fn service() -> String {
    "quarterdeck-proxy".to_owned()
}

/// The access log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AccessFormat {
    /// One JSON object per line.
    #[default]
    Json,
    /// The common log format of web servers.
    Common,
    /// The same with referrer and user agent.
    Combined,
}

/// A file with a line for each request.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessLog {
    /// The file to append to. It is reopened after rotation.
    pub path: PathBuf,
    /// The format; default `json`.
    #[serde(default)]
    pub format: AccessFormat,
}

/// Graceful shutdown settings.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Shutdown {
    /// Time allowed for requests in flight; default 30 s.
    #[serde(deserialize_with = "value::duration")]
    pub deadline: Duration,
}

impl Default for Shutdown {
    fn default() -> Self {
        Shutdown {
            deadline: Duration::from_secs(30),
        }
    }
}

/// A whole configuration.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Config {
    /// The admin endpoint.
    pub admin: Option<Admin>,
    /// The listeners.
    pub listeners: Vec<Listener>,
    /// The upstream clusters.
    pub clusters: Vec<Cluster>,
    /// The routes from listeners to clusters.
    pub routes: Vec<Route>,
    /// Named access policies.
    pub access: Vec<Access>,
    /// Maximum concurrent requests; more are rejected. Default 100,000.
    pub max_in_flight: usize,
    /// Span export.
    pub tracing: Option<Spanned<Tracing>>,
    /// The access log.
    pub access_log: Option<AccessLog>,
    /// Graceful shutdown.
    pub shutdown: Shutdown,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            admin: None,
            listeners: Vec::new(),
            clusters: Vec::new(),
            routes: Vec::new(),
            access: Vec::new(),
            max_in_flight: MAX_IN_FLIGHT,
            tracing: None,
            access_log: None,
            shutdown: Shutdown::default(),
        }
    }
}

impl Config {
    /// Finds a listener by name.
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|l| *l.name == name)
    }

    /// Finds a cluster by name.
    pub fn cluster(&self, name: &str) -> Option<&Cluster> {
        self.clusters.iter().find(|c| *c.name == name)
    }

    /// Finds an access policy by name.
    pub fn access(&self, name: &str) -> Option<&Access> {
        self.access.iter().find(|a| *a.name == name)
    }

    /// Returns a listener's routes with their indices in [`Config::routes`]. A route without `parentRefs` attaches to
    /// every listener of a matching protocol.
    pub fn routes_of<'a>(&'a self, listener: &'a str) -> impl Iterator<Item = (usize, &'a Route)> {
        let bytes = self.listener(listener).is_some_and(|l| {
            matches!(l.protocol.value, crate::Protocol::Tcp | crate::Protocol::Tls)
                || l.mode.value == crate::Mode::Opaque
        });
        self.routes.iter().enumerate().filter(move |(_, route)| {
            let streams = matches!(route, Route::Tcp(_) | Route::Tls(_));
            let named = route.parents().iter().any(|p| *p.listener == listener);
            named || route.parents().is_empty() && streams == bytes
        })
    }
}

/// A validated configuration and its source files.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    /// The configuration.
    pub config: Config,
    /// The source text, for rendering diagnostics.
    pub files: Files,
    /// Settings that work but are probably mistakes.
    pub warnings: Vec<ConfigError>,
}

/// The errors of an invalid configuration.
#[derive(Debug, Clone)]
pub struct LoadError {
    /// At least one error.
    pub errors: Vec<ConfigError>,
    /// The source text, for rendering diagnostics.
    pub files: Files,
}

impl fmt::Display for LoadError {
    /// Renders each error with its source line and a marker.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, error) in self.errors.iter().enumerate() {
            if at > 0 {
                writeln!(f)?;
            }
            f.write_str(&self.files.render(error))?;
        }
        Ok(())
    }
}

impl std::error::Error for LoadError {}

/// Parses a configuration. `name` is the file name in diagnostics.
///
/// # Errors
/// All syntax errors, unknown keys, invalid values, unresolved names and conflicting settings.
pub fn parse(name: &str, text: &str, format: Format) -> Result<LoadedConfig, LoadError> {
    parse_in(Path::new(""), name, text, format)
}

/// Parses a configuration whose relative paths start at `dir`.
fn parse_in(dir: &Path, name: &str, text: &str, format: Format) -> Result<LoadedConfig, LoadError> {
    let mut files = Files::default();
    let mut decode = || {
        let (mut root, mut manifests) = read_documents(&mut files, name, text, format)?;
        for path in take_manifest_paths(&mut root, dir).map_err(|error| vec![error])? {
            let text = read_file(&path.value).map_err(|error| vec![error.at(path.span)])?;
            let format = Format::from_path(&path.value).unwrap_or(Format::Yaml);
            let (rest, more) = read_documents(&mut files, &path.display().to_string(), &text, format)?;
            if rest.entries().is_none_or(|entries| !entries.is_empty()) {
                let error = ConfigError::new("invalid manifest: expected `apiVersion` and `kind`");
                return Err(vec![error.at(rest.span)]);
            }
            manifests.extend(more);
        }
        take_capture_size(&mut root).map_err(|error| vec![error])?;
        let workers = WorkerEntries::take_from(&mut root)?;
        let mut warnings = gateway::translate(&mut root, &manifests)?;
        let mut config: Config = decode_all(&root)?;
        let worker_errors = workers.complete(&mut config, dir);
        let mut findings = check(&config);
        findings.errors.extend(worker_errors);
        if !findings.errors.is_empty() {
            return Err(findings.errors);
        }
        warnings.extend(findings.warnings);
        Ok((config, warnings))
    };
    match decode() {
        Ok((config, warnings)) => Ok(LoadedConfig {
            config,
            files,
            warnings: qd_tree::limit_errors(warnings),
        }),
        Err(errors) => Err(LoadError {
            errors: qd_tree::limit_errors(errors),
            files,
        }),
    }
}

/// Returns the proxy's own document, which is empty if the file has none, and the Kubernetes manifests.
fn read_documents(
    files: &mut Files,
    name: &str,
    text: &str,
    format: Format,
) -> Result<(Node, Vec<Node>), Vec<ConfigError>> {
    let file = files
        .add(name, text)
        .ok_or_else(|| vec![ConfigError::new("too many configuration files")])?;
    let documents = qd_tree::parse_documents(text, format, file)?
        .into_iter()
        .filter(|node| node.value != NodeValue::Null);
    let (manifests, own): (Vec<_>, Vec<_>) =
        documents.partition(|node| node.get("apiVersion").and(node.get("kind")).is_some());
    let mut own = own.into_iter();
    let root = own.next().unwrap_or_else(Node::table);
    match own.next() {
        Some(second) => Err(vec![
            ConfigError::new("second configuration document: a file can have only one besides its manifests")
                .at(second.span),
        ]),
        None => Ok((root, manifests)),
    }
}

/// Removes the key `manifests` and returns the files that it names. A directory stands for its YAML and JSON files.
fn take_manifest_paths(root: &mut Node, dir: &Path) -> Result<Vec<Spanned<PathBuf>>, ConfigError> {
    let Some((_, list)) = root.take("manifests") else {
        return Ok(Vec::new());
    };
    let names: Vec<Spanned<String>> = match list.value {
        NodeValue::Array(_) => qd_tree::decode(&list)?,
        _ => vec![qd_tree::decode(&list)?],
    };
    let mut paths = Vec::new();
    for name in names {
        let path = dir.join(qd_os::path::expand(&name));
        let is_manifest = |path: &PathBuf| matches!(Format::from_path(path), Some(Format::Yaml | Format::Json));
        let mut found: Vec<PathBuf> = match std::fs::read_dir(&path) {
            Ok(entries) => entries
                .flatten()
                .map(|entry| entry.path())
                .filter(is_manifest)
                .collect(),
            Err(_) => vec![path],
        };
        // On a reload, an emptied directory would otherwise remove all of its routes.
        if found.is_empty() {
            return Err(ConfigError::new(format!("the directory `{name}` has no YAML or JSON file")).at(name.span));
        }
        found.sort();
        paths.extend(found.into_iter().map(|value| Spanned { value, span: name.span }));
    }
    Ok(paths)
}

/// The largest capture size in bytes.
pub const MAX_CAPTURE_SIZE: u64 = 16 << 20;

/// Removes the key `captureSize` and returns its value in bytes.
fn take_capture_size(root: &mut Node) -> Result<Option<u64>, ConfigError> {
    let Some((_, node)) = root.take("captureSize") else {
        return Ok(None);
    };
    match value::text(&node)?.parse() {
        Ok(qd_core::Bytes(size @ ..=MAX_CAPTURE_SIZE)) => Ok(Some(size)),
        _ => Err(ConfigError::new("invalid `captureSize`: expected a size of at most 16MiB").at(node.span)),
    }
}

/// Returns a file's `captureSize` in bytes, or `None` if it has none or is invalid. [`load`] reports the errors.
pub fn capture_size(path: &Path) -> Option<u64> {
    let format = Format::from_path(path).unwrap_or(Format::Yaml);
    let (mut root, _) = read_documents(&mut Files::default(), "", &read_file(path).ok()?, format).ok()?;
    take_capture_size(&mut root).ok()?
}

fn read_file(path: &Path) -> Result<String, ConfigError> {
    qd_os::input::read_text(path, MAX_FILE_BYTES)
        .map_err(|e| ConfigError::new(format!("cannot read {}: {e}", path.display())))
}

/// Returns the files that a configuration includes with `manifests`, or none if it is invalid.
pub fn manifest_files(path: &Path) -> Vec<PathBuf> {
    let list = || {
        let text = read_file(path).ok().filter(|text| text.contains("manifests"))?;
        let format = Format::from_path(path).unwrap_or(Format::Yaml);
        let (mut root, _) = read_documents(&mut Files::default(), "", &text, format).ok()?;
        take_manifest_paths(&mut root, path.parent()?).ok()
    };
    list().into_iter().flatten().map(|path| path.value).collect()
}

/// Expands the paths of certificates and logs. A relative one is beside the configuration if the file exists there and
/// not in the working directory. So is a new file if the working directory is the root, as in a session's server.
fn resolve_paths(config: &mut Config, dir: &Path) {
    let mut paths: Vec<&mut PathBuf> = config.access_log.iter_mut().map(|log| &mut log.path).collect();
    for listener in &mut config.listeners {
        if let Some(Spanned { value: tls, .. }) = &mut listener.tls {
            paths.extend(
                tls.certificates
                    .iter_mut()
                    .flat_map(|files| [&mut files.certificate, &mut files.key]),
            );
            paths.extend(&mut tls.client_ca);
        }
        if let Some(intercept) = &mut listener.intercept {
            paths.extend([&mut intercept.ca.certificate, &mut intercept.ca.key]);
            paths.extend(&mut intercept.upstream_ca);
        }
    }
    for Spanned { value: tls, .. } in config.clusters.iter_mut().filter_map(|cluster| cluster.tls.as_mut()) {
        paths.extend([&mut tls.ca, &mut tls.certificate, &mut tls.key].into_iter().flatten());
    }
    let is_in_root = std::env::current_dir().is_ok_and(|current| current.parent().is_none());
    for path in paths.into_iter().filter(|path| crate::inline_pem(path).is_none()) {
        *path = qd_os::path::expand(&path.to_string_lossy());
        if !path.exists() && (is_in_root || dir.join(&path).exists()) {
            *path = dir.join(&path);
        }
    }
}

const MAX_FILE_BYTES: usize = 16 << 20;

/// Reads a configuration from a file: YAML, or TOML or JSON if its name ends so.
///
/// # Errors
/// The file cannot be read or has no listener, or any error of [`parse`].
pub fn load(path: &Path) -> Result<LoadedConfig, LoadError> {
    let failed = |error| LoadError {
        errors: vec![error],
        files: Files::default(),
    };
    let (name, dir) = (path.display().to_string(), path.parent().unwrap_or(Path::new("")));
    let format = Format::from_path(path).unwrap_or(Format::Yaml);
    let mut loaded = parse_in(dir, &name, &read_file(path).map_err(failed)?, format)?;
    if loaded.config.listeners.is_empty() && loaded.config.admin.is_none() {
        return Err(failed(ConfigError::new(format!(
            "{name} is empty or has no listener; add `listeners: [{{ name: web, address: \"127.0.0.1:8080\" }}]`"
        ))));
    }
    resolve_paths(&mut loaded.config, dir);
    let errors = worker::missing_files(&loaded.config);
    if !errors.is_empty() {
        let files = loaded.files;
        return Err(LoadError { errors, files });
    }
    Ok(loaded)
}
