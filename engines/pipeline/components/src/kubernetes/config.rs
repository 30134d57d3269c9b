//! The keys of the `kubernetes_logs` source: Vector's, and `pod_logs_dir`.

use std::path::PathBuf;

use qd_kube_client::ListQuery;
use qd_pipeline_model::BuildError;
use serde::Deserialize;

use crate::local::sources::{
    file::config::{FileConfig, Fingerprint, InternalMetricsOptions, ReadFrom},
    keys::OptionalPath,
};

const NODE_NAME_VARIABLE: &str = "VECTOR_SELF_NODE_NAME";
const NOT_EXCLUDED: &str = "vector.dev/exclude!=true";

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct KubernetesLogsConfig {
    self_node_name: String,
    extra_field_selector: String,
    extra_label_selector: String,
    extra_namespace_label_selector: String,
    pub(crate) insert_namespace_fields: bool,
    pub(crate) kube_config_file: Option<PathBuf>,
    pub(crate) use_apiserver_cache: bool,
    pub(crate) delay_deletion_ms: u64,
    #[serde(alias = "annotation_fields")]
    pub(crate) pod_annotation_fields: PodFields,
    pub(crate) namespace_annotation_fields: NamespaceFields,
    pub(crate) node_annotation_fields: NodeFields,
    pub(crate) ingestion_timestamp_field: Option<OptionalPath>,
    /// Unused, as in Vector: both formats have an offset in each timestamp.
    pub(crate) timezone: Option<String>,
    pub(crate) auto_partial_merge: bool,
    pub(crate) max_merged_line_bytes: Option<usize>,
    pub(crate) max_merged_line_action: OversizedAction,
    /// The kubelet's `podLogsDir`.
    pod_logs_dir: String,
    pub(crate) include_paths_glob_patterns: Vec<String>,
    pub(crate) exclude_paths_glob_patterns: Vec<String>,
    data_dir: Option<PathBuf>,
    read_from: ReadFrom,
    ignore_older_secs: Option<u64>,
    max_read_bytes: Option<usize>,
    pub(crate) oldest_first: bool,
    pub(crate) max_line_bytes: usize,
    fingerprint_lines: usize,
    glob_minimum_cooldown_ms: u64,
    rotate_wait_secs: Option<u64>,
    internal_metrics: InternalMetricsOptions,
    log_namespace: Option<bool>,
}

impl Default for KubernetesLogsConfig {
    fn default() -> Self {
        KubernetesLogsConfig {
            self_node_name: String::new(),
            extra_field_selector: String::new(),
            extra_label_selector: String::new(),
            extra_namespace_label_selector: String::new(),
            insert_namespace_fields: true,
            kube_config_file: None,
            use_apiserver_cache: false,
            delay_deletion_ms: 60_000,
            pod_annotation_fields: PodFields::default(),
            namespace_annotation_fields: NamespaceFields::default(),
            node_annotation_fields: NodeFields::default(),
            ingestion_timestamp_field: None,
            timezone: None,
            auto_partial_merge: true,
            max_merged_line_bytes: None,
            max_merged_line_action: OversizedAction::Truncate,
            pod_logs_dir: "/var/log/pods".to_owned(),
            include_paths_glob_patterns: vec!["**/*".to_owned()],
            exclude_paths_glob_patterns: vec!["**/*.gz".to_owned(), "**/*.tmp".to_owned()],
            data_dir: None,
            read_from: ReadFrom::Beginning,
            ignore_older_secs: None,
            max_read_bytes: None,
            oldest_first: true,
            max_line_bytes: 32 << 10,
            fingerprint_lines: 1,
            // With Vector's 60 s, a short-lived pod can be gone before its file is found.
            glob_minimum_cooldown_ms: 1000,
            rotate_wait_secs: None,
            internal_metrics: InternalMetricsOptions::default(),
            log_namespace: None,
        }
    }
}

/// The treatment of a message that exceeds `max_merged_line_bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OversizedAction {
    Drop,
    Truncate,
}

/// Declares a table of field paths. Each defaults to `kubernetes.KEY`.
macro_rules! field_paths {
    ($table:ident { $($key:ident),* }) => {
        #[derive(Debug, Clone, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(crate) struct $table {
            $(pub(crate) $key: OptionalPath,)*
        }

        impl Default for $table {
            fn default() -> Self {
                $table { $($key: kubernetes_field(stringify!($key)),)* }
            }
        }
    };
}

field_paths!(PodFields {
    pod_name,
    pod_namespace,
    pod_uid,
    pod_ip,
    pod_ips,
    pod_labels,
    pod_annotations,
    pod_node_name,
    pod_owner,
    container_name,
    container_id,
    container_image,
    container_image_id
});
field_paths!(NamespaceFields { namespace_labels });
field_paths!(NodeFields { node_labels });

pub(crate) fn kubernetes_field(name: &str) -> OptionalPath {
    OptionalPath(
        OptionalPath::field("kubernetes")
            .0
            .map(|path| path.with_field_appended(name)),
    )
}

/// The collections to watch.
#[derive(Debug)]
pub(crate) struct Queries {
    pub(crate) pods: ListQuery,
    pub(crate) namespaces: Option<ListQuery>,
    pub(crate) node: ListQuery,
}

impl KubernetesLogsConfig {
    fn node_name(&self) -> Result<String, BuildError> {
        // Vector's default is this reference, which it resolves even without interpolation.
        if !self.self_node_name.is_empty() && self.self_node_name != format!("${{{NODE_NAME_VARIABLE}}}") {
            return Ok(self.self_node_name.clone());
        }
        let message = format!("self_node_name config value or {NODE_NAME_VARIABLE} env var is not set");
        let name = std::env::var(NODE_NAME_VARIABLE).ok().filter(|name| !name.is_empty());
        name.ok_or_else(|| BuildError::at("self_node_name", message))
    }

    pub(crate) fn queries(&self) -> Result<Queries, BuildError> {
        let node = self.node_name()?;
        if !node
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        {
            let message = format!(
                "invalid node name `{}`: expected letters, digits, dots and hyphens",
                node.escape_debug()
            );
            return Err(BuildError::at("self_node_name", message));
        }
        let join = |base: &str, extra: &str| {
            if extra.is_empty() {
                base.to_owned()
            } else {
                format!("{base},{extra}")
            }
        };
        let query = |path: &str, label_selector, field_selector| ListQuery {
            label_selector,
            field_selector,
            ..ListQuery::new(path)
        };
        let on_node = join(&format!("spec.nodeName={node}"), &self.extra_field_selector);
        let namespace_labels = join(NOT_EXCLUDED, &self.extra_namespace_label_selector);
        Ok(Queries {
            pods: query("/api/v1/pods", join(NOT_EXCLUDED, &self.extra_label_selector), on_node),
            namespaces: self
                .insert_namespace_fields
                .then(|| query("/api/v1/namespaces", namespace_labels, String::new())),
            node: query("/api/v1/nodes", String::new(), format!("metadata.name={node}")),
        })
    }

    pub(crate) fn file_config(&self) -> Result<FileConfig, BuildError> {
        if !self.insert_namespace_fields && !self.extra_namespace_label_selector.is_empty() {
            let message = "`extra_namespace_label_selector` needs `insert_namespace_fields: true`";
            return Err(BuildError::at("extra_namespace_label_selector", message));
        }
        let include = format!(
            "{}/*/*/*.log*",
            glob::Pattern::escape(self.pod_logs_dir.trim_end_matches('/'))
        );
        let defaults: FileConfig = serde_json::from_value(serde_json::json!({ "include": [include] }))
            .map_err(|error| BuildError::at("pod_logs_dir", error.to_string()))?;
        Ok(FileConfig {
            data_dir: self.data_dir.clone(),
            read_from: self.read_from,
            ignore_older_secs: self.ignore_older_secs,
            max_read_bytes: self.max_read_bytes,
            oldest_first: self.oldest_first,
            max_line_bytes: self.max_line_bytes,
            fingerprint: Fingerprint::Checksum {
                ignored_header_bytes: 0,
                lines: self.fingerprint_lines,
            },
            glob_minimum_cooldown_ms: self.glob_minimum_cooldown_ms,
            rotate_wait_secs: self.rotate_wait_secs,
            internal_metrics: self.internal_metrics,
            log_namespace: self.log_namespace,
            ignore_not_found: true,
            ..defaults
        })
    }
}
