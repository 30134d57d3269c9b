//! Reads Pod, ConfigMap and Secret documents from files.

use std::{
    collections::HashMap,
    fmt,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use k8s_openapi::{
    api::core::v1::{ConfigMap, Pod, Secret},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use qd_tree::{ConfigError, Files, Format, Node, NodeValue, Span};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::Value;

use crate::{PodRequest, ResourceFuture, Resources, RunnerConfig, TokenRequest, runner::MAX_PODS, validate};

/// Candidates for a misspelt field in objects for which [`validate::accepted_fields`] has no list.
const COMMON_FIELDS: &str = "metadata spec name generateName namespace labels annotations data binaryData stringData type \
    value valueFrom configMapKeyRef secretKeyRef fieldRef fieldPath resourceFieldRef resource containerName divisor key \
    optional prefix configMapRef secretRef secretName items path mode defaultMode sources audience expirationSeconds \
    containerPort protocol operator effect tolerationSeconds";

/// The error for manifests that cannot be run. Its text lists each problem with the file, line and field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ManifestError(String);

/// The objects in a set of manifest files.
#[derive(Default)]
pub struct Manifests {
    /// The pods in file order, each with a new UID.
    pub pods: Vec<PodRequest>,
    config_maps: Vec<ConfigMap>,
    secrets: Vec<Secret>,
}

impl fmt::Debug for Manifests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manifests").finish_non_exhaustive()
    }
}

impl Manifests {
    /// Reads and checks YAML or JSON files, which must contain at least one Pod. The path `-` is standard input.
    pub fn load(paths: &[PathBuf]) -> Result<Self, ManifestError> {
        let mut loader = Loader::default();
        for path in paths {
            let failed = |error| ManifestError(format!("cannot read {}: {error}", path.display()));
            let text = read(path).map_err(failed)?;
            let mut base_dir = std::path::absolute(path).map_err(failed)?;
            base_dir.pop();
            let file = loader.files.add(path.display().to_string(), text.as_str());
            let file = file.ok_or_else(|| ManifestError("too many manifest files".to_owned()))?;
            // The YAML parser rejects JSON's surrogate pairs, and a pipe has no extension.
            let is_json =
                Format::from_path(path) == Some(Format::Json) || serde_json::from_str::<IgnoredAny>(&text).is_ok();
            let format = if is_json { Format::Json } else { Format::Yaml };
            match qd_tree::parse_documents(&text, format, file) {
                Ok(documents) => documents
                    .into_iter()
                    .for_each(|document| loader.add(document, &base_dir)),
                Err(mut errors) if text.contains("Secret") => {
                    // The parser quotes the text that it rejects, such as a password that starts with `!`.
                    for ConfigError { message, .. } in &mut errors {
                        message.truncate(message.find(" `").unwrap_or(message.len()));
                    }
                    loader.report(errors, true);
                }
                Err(errors) => loader.report(errors, false),
            }
        }
        match loader.manifests.pods.len() {
            _ if !loader.errors.is_empty() => Err(ManifestError(loader.errors.join("\n"))),
            0 => Err(ManifestError("no Pod found in the manifests".to_owned())),
            1..=MAX_PODS => Ok(loader.manifests),
            _ => Err(ManifestError(format!("the manifests have more than {MAX_PODS} pods"))),
        }
    }

    /// Returns the default configuration with these pods, ConfigMaps and Secrets.
    pub fn into_config(mut self) -> RunnerConfig {
        RunnerConfig {
            pods: std::mem::take(&mut self.pods),
            ..RunnerConfig::new(Arc::new(self))
        }
    }
}

impl RunnerConfig {
    /// Checks that the configuration grants what its pods need. The runner would keep the others `Pending`.
    pub fn check_permissions(&self) -> Result<(), ManifestError> {
        let mut lines = Vec::new();
        for PodRequest { pod, .. } in &self.pods {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let problems = validate::check_permissions(pod, self).into_iter();
            lines.extend(problems.map(|problem| format!("pod {name}: {}: {}", problem.path, problem.message)));
        }
        if lines.is_empty() {
            Ok(())
        } else {
            Err(ManifestError(lines.join("\n")))
        }
    }
}

fn is_named(metadata: &ObjectMeta, namespace: &str, name: &str) -> bool {
    metadata.namespace.as_deref().unwrap_or("default") == namespace && metadata.name.as_deref() == Some(name)
}

impl Resources for Manifests {
    fn config_map<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<ConfigMap>> {
        Box::pin(async {
            Ok(self
                .config_maps
                .iter()
                .find(|map| is_named(&map.metadata, namespace, name))
                .cloned())
        })
    }

    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<Secret>> {
        Box::pin(async {
            Ok(self
                .secrets
                .iter()
                .find(|secret| is_named(&secret.metadata, namespace, name))
                .cloned())
        })
    }

    fn token<'a>(&'a self, _: TokenRequest<'a>) -> ResourceFuture<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

fn read(path: &Path) -> io::Result<String> {
    if path
        .extension()
        .is_some_and(|extension| extension == "wasm" || extension == "wat")
    {
        Err(io::Error::other(
            "expected a Pod manifest; name this program as a container's `image` in one",
        ))
    } else if path == Path::new("-") {
        io::read_to_string(io::stdin().take(qd_tree::MAX_FILE_BYTES as u64 + 1))
    } else {
        qd_os::input::read_text(path, qd_tree::MAX_FILE_BYTES)
    }
}

#[derive(Default)]
struct Loader {
    manifests: Manifests,
    files: Files,
    /// The first definition of each kind, namespace and name.
    names: HashMap<[String; 3], Option<Span>>,
    errors: Vec<String>,
}

impl Loader {
    /// Renders errors. Source lines that may hold a secret value are left out.
    fn report(&mut self, errors: Vec<ConfigError>, is_secret: bool) {
        for error in errors
            .iter()
            .take(qd_tree::MAX_ERRORS.saturating_sub(self.errors.len()))
        {
            // In JSON, a Pod can share its line with a Secret.
            let has_secret = |span: Span, line: usize| {
                let line = self
                    .files
                    .text(span.file)
                    .and_then(|text| text.lines().nth(line.saturating_sub(1)));
                line.is_some_and(|line| line.contains("Secret"))
            };
            self.errors.push(
                match error.span.and_then(|span| Some((span, self.files.position(span)?))) {
                    Some((span, at)) if is_secret || has_secret(span, at.line) => {
                        // A mistyped value can become a key.
                        let path = error.path.iter().take(if is_secret { 1 } else { usize::MAX });
                        let path = Vec::from_iter(path.map(String::as_str)).join(".");
                        let field = if path.is_empty() { path } else { format!(" ({path})") };
                        format!("{error}\n --> {}:{}:{}{field}\n", at.file, at.line, at.column)
                    }
                    _ => self.files.render(error),
                },
            );
        }
    }

    fn add(&mut self, mut node: Node, base_dir: &Path) {
        let kind = node.get("kind").and_then(Node::as_str).unwrap_or_default().to_owned();
        node.take("status");
        if kind == "Pod" {
            read_octal_modes(&mut node, "", false);
        }
        let result = match kind.as_str() {
            _ if node.value == NodeValue::Null || node.entries() == Some(&[]) => return,
            "List" => match node.take("items").map(|(_, items)| items.value) {
                Some(NodeValue::Array(items)) => return items.into_iter().for_each(|item| self.add(item, base_dir)),
                Some(NodeValue::Null) => return,
                _ => Err(vec![locate(&node, "", "invalid List: expected an array in `items`")]),
            },
            "Pod" => decode(&node).and_then(|pod| self.add_pod(pod, &node, base_dir)),
            "ConfigMap" => decode(&node).map(|map| self.manifests.config_maps.push(map)),
            "Secret" => decode(&node).map(|secret| self.manifests.secrets.push(secret)),
            "" => Err(vec![locate(
                &node,
                "",
                "missing field `kind`: expected a Pod, ConfigMap or Secret",
            )]),
            _ => Err(vec![locate(
                &node,
                "kind",
                format!("unsupported kind `{kind}`: expected Pod, ConfigMap or Secret"),
            )]),
        };
        let errors = result.err().unwrap_or_else(|| self.check_names(&kind, &node));
        self.report(errors, kind == "Secret");
    }

    fn add_pod(&mut self, mut pod: Pod, node: &Node, base_dir: &Path) -> Result<(), Vec<ConfigError>> {
        let problems = validate::check(&pod);
        if !problems.is_empty() {
            return Err(problems
                .into_iter()
                .map(|problem| locate(node, &problem.path, problem.message))
                .collect());
        }
        if let (None, Some(prefix)) = (&pod.metadata.name, &pod.metadata.generate_name) {
            pod.metadata.name = Some(format!("{prefix}{:.5}", uuid::Uuid::new_v4().to_string()));
        }
        self.manifests.pods.push(
            PodRequest {
                pod,
                base_dir: Some(base_dir.to_owned()),
            }
            .with_new_uid(),
        );
        Ok(())
    }

    /// Checks the object's name, namespace and data keys.
    fn check_names(&mut self, kind: &str, node: &Node) -> Vec<ConfigError> {
        let field = |key| node.get("metadata")?.get(key)?.as_str();
        let mut errors = Vec::new();
        for key in ["name", "namespace"] {
            if let Some(name) = field(key).filter(|name| !validate::is_dns_name(name)) {
                let message = format!("invalid {key} `{name}`: expected lower-case letters, digits, `-` and `.`");
                errors.push(locate(node, &format!("metadata.{key}"), message));
            }
        }
        if let Some(name) = field("name") {
            let error = locate(node, "metadata.name", format!("duplicate {kind} `{name}`"));
            let key = [kind, field("namespace").unwrap_or("default"), name].map(str::to_owned);
            errors.extend(
                self.names
                    .insert(key, error.span)
                    .map(|first| error.related("first defined here", first)),
            );
        } else if kind != "Pod" || field("generateName").is_none() {
            errors.push(locate(node, "metadata", "missing field `metadata.name`"));
        }
        for (key, _) in ["data", "binaryData", "stringData"]
            .iter()
            .filter_map(|key| node.get(key)?.entries())
            .flatten()
        {
            let is_valid = key.name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            if !is_valid || matches!(key.name.as_str(), "" | "." | "..") {
                let message = format!("invalid key `{}`: expected letters, digits, `-`, `_` and `.`", key.name);
                errors.push(ConfigError::new(message).at(key.span));
            }
        }
        errors
    }
}

/// Converts file modes such as `0644`, which are numbers in Kubernetes' YAML 1.1 and strings in YAML 1.2.
fn read_octal_modes(node: &mut Node, key: &str, is_in_volume: bool) {
    let is_in_volume = is_in_volume || key == "volumes";
    match &mut node.value {
        NodeValue::Array(items) => items
            .iter_mut()
            .for_each(|item| read_octal_modes(item, key, is_in_volume)),
        NodeValue::Table(entries) => entries
            .iter_mut()
            .for_each(|(key, value)| read_octal_modes(value, &key.name, is_in_volume)),
        NodeValue::String(text) if is_in_volume && matches!(key, "mode" | "defaultMode") => {
            if let Ok(mode) = i64::from_str_radix(text, 8) {
                node.value = NodeValue::Int(mode);
            }
        }
        _ => {}
    }
}

/// Creates an error at a dotted path, or at the part of it that exists.
fn locate(root: &Node, path: &str, message: impl Into<String>) -> ConfigError {
    let mut error = ConfigError::new(message).at(root.span);
    error.path = path.split_terminator('.').map(str::to_owned).collect();
    let mut node = root;
    for part in &error.path {
        let child = match &node.value {
            NodeValue::Array(items) => part
                .parse()
                .ok()
                .and_then(|i: usize| items.get(i))
                .map(|item| (item.span, item)),
            NodeValue::Table(entries) => entries
                .iter()
                .find(|(key, _)| key.name == *part)
                .map(|(key, value)| (key.span, value)),
            _ => None,
        };
        let Some((span, child)) = child else { break };
        (error.span, node) = (span.or(error.span), child);
    }
    error
}

fn decode<T: DeserializeOwned + Serialize>(node: &Node) -> Result<T, Vec<ConfigError>> {
    let object: T = qd_tree::decode(node).map_err(|mut error| {
        // Serde's message would quote the value.
        match error
            .path
            .first()
            .filter(|_| node.get("kind").and_then(Node::as_str) == Some("Secret"))
            .map(String::as_str)
        {
            Some("data") => {
                error.message = "invalid value: expected base64 (use `stringData` for plain text)".to_owned()
            }
            Some("stringData") => error.message = "invalid value: expected a string".to_owned(),
            _ => {}
        }
        vec![error]
    })?;
    let mut errors = Vec::new();
    find_unknown(
        node,
        &serde_json::to_value(&object).unwrap_or_default(),
        "",
        &mut Vec::new(),
        &mut errors,
    );
    if errors.is_empty() { Ok(object) } else { Err(errors) }
}

/// Reports the fields that did not survive decoding, because k8s-openapi's types ignore unknown ones.
fn find_unknown(node: &Node, decoded: &Value, parent: &str, path: &mut Vec<String>, errors: &mut Vec<ConfigError>) {
    if let NodeValue::Array(items) = &node.value {
        for (index, item) in items.iter().enumerate() {
            path.push(index.to_string());
            find_unknown(item, &decoded[index], parent, path, errors);
            path.pop();
        }
    }
    for (key, value) in node
        .entries()
        .unwrap_or_default()
        .iter()
        .filter(|(_, value)| value.value != NodeValue::Null)
    {
        path.push(key.name.clone());
        if let Some(decoded) = decoded.get(&key.name) {
            find_unknown(value, decoded, &key.name, path, errors);
        } else if errors.len() < qd_tree::MAX_ERRORS {
            let candidates = validate::accepted_fields(parent)
                .unwrap_or(COMMON_FIELDS)
                .split_whitespace();
            let suggestion = qd_tree::nearest(&key.name, candidates).filter(|word| *word != key.name);
            let error = ConfigError::new(format!("unknown field `{}`", key.name))
                .at(key.span)
                .suggest(suggestion);
            errors.push(ConfigError {
                path: path.clone(),
                ..error
            });
        }
        path.pop();
    }
}
