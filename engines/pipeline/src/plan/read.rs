//! Parses components and global options from the configuration.

use std::sync::Arc;

use qd_pipeline_config::{ComponentSpec, Config, ConfigError, Node, Role, Span, nearest};
use qd_pipeline_model::{Catalog, Globals, LogSchema, ProxySettings};
use vrl::path::OwnedValuePath;

use super::{ComponentPlan, TransformPlan};
use crate::unsupported;

/// Reads a transform; its inputs are not known yet.
pub(crate) fn parse_transform(
    catalog: &Catalog,
    spec: &ComponentSpec,
    errors: &mut Vec<ConfigError>,
) -> Option<TransformPlan> {
    let config = parse(&catalog.transforms, spec, errors)?;
    Some(TransformPlan {
        common: common(spec),
        config,
        inputs: Vec::new(),
    })
}

pub(super) fn common(spec: &ComponentSpec) -> ComponentPlan {
    ComponentPlan {
        id: Arc::from(spec.id.as_str()),
        kind: spec.kind.clone(),
        node: spec.node.clone(),
    }
}

/// Keys that every sink has.
const COMMON_TO_SINKS: [&str; 5] = ["inputs", "buffer", "healthcheck", "proxy", "graph"];

/// Reports unknown component types. This works on a configuration that failed to load completely.
pub(crate) fn unknown_types(config: &Config, catalog: &Catalog) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for spec in config.components() {
        let known = match spec.role {
            Role::Source => catalog.sources.iter().any(|e| e.name == spec.kind),
            Role::Transform => catalog.transforms.iter().any(|e| e.name == spec.kind),
            Role::Sink => catalog.sinks.iter().any(|e| e.name == spec.kind),
            _ => true,
        };
        if !known {
            errors.push(unknown_type(spec, std::iter::empty()));
        }
    }
    errors
}

fn unknown_type(spec: &ComponentSpec, known: impl Iterator<Item = &'static str>) -> ConfigError {
    let mut error = if unsupported::is_known(spec.role, &spec.kind) {
        ConfigError::new(format!(
            "unsupported type `{}`: this Vector {} is not implemented",
            spec.kind,
            spec.role.as_str()
        ))
    } else {
        let known = known.chain(unsupported::names(spec.role));
        ConfigError::new(format!(
            "unknown type `{}` for {} `{}`",
            spec.kind,
            spec.role.as_str(),
            spec.id.as_str()
        ))
        .suggest(nearest(&spec.kind, known))
    };
    error.path = vec![
        spec.role.section().to_owned(),
        spec.id.as_str().to_owned(),
        "type".to_owned(),
    ];
    error.at(spec.kind_span.or(spec.span))
}

pub(super) fn parse<T: ?Sized>(
    entries: &[qd_pipeline_model::Entry<T>],
    spec: &ComponentSpec,
    errors: &mut Vec<ConfigError>,
) -> Option<Arc<T>> {
    let section = spec.role.section();
    let id = spec.id.as_str();
    let Some(entry) = entries.iter().find(|e| e.name == spec.kind) else {
        errors.push(unknown_type(spec, entries.iter().map(|e| e.name)));
        return None;
    };
    match (entry.parse)(&spec.node) {
        Ok(parsed) => {
            let refused = spec.refused_keys().into_iter();
            errors.extend(refused.map(|error| error.within(id).within(section)));
            Some(Arc::from(parsed))
        }
        Err(mut e) => {
            unsupported::reword(spec.role, &spec.kind, &mut e);
            // The unknown key may be a typo for one that all sinks have.
            let slip = e
                .path
                .last()
                .filter(|_| spec.role == Role::Sink && e.message.starts_with("unknown key"));
            if let Some(common) = slip.and_then(|k| nearest(k, COMMON_TO_SINKS.iter().copied())) {
                e.suggestion = Some(common);
            }
            e.path.splice(0..0, [section.to_owned(), id.to_owned()]);
            errors.push(e.at(spec.span));
            None
        }
    }
}

/// Attaches the component's span to an error about it.
pub(super) fn place(config: &Config, error: ConfigError) -> ConfigError {
    let span: Option<Span> = error.path.get(1).and_then(|id| config.component(id)).and_then(|spec| {
        match error.path.get(2).map(String::as_str) {
            Some("inputs") => spec.inputs.first().and_then(|i| i.span).or(spec.key_span),
            _ => spec.key_span.or(spec.span),
        }
    });
    error.at(span)
}

pub(super) fn proxy(p: &qd_pipeline_config::common::ProxyConfig) -> Arc<ProxySettings> {
    Arc::new(ProxySettings {
        enabled: p.enabled,
        http: p.http.clone(),
        https: p.https.clone(),
        no_proxy: p.no_proxy.clone(),
    })
}

pub(crate) fn globals_of(config: &Config, errors: &mut Vec<ConfigError>) -> Globals {
    let g = &config.globals;
    let mut key = |name: &str, text: &str| -> Option<OwnedValuePath> {
        if text.is_empty() {
            return None;
        }
        // Event paths are often written with a leading dot.
        match qd_pipeline_limits::parse_value_path(text.strip_prefix('.').unwrap_or(text)) {
            Ok(path) => Some(path),
            Err(cause) => {
                let mut e = ConfigError::new(format!("invalid field path `{text}`: {cause}"));
                e.path = vec!["log_schema".to_owned(), name.to_owned()];
                errors.push(e);
                None
            }
        }
    };
    let log_schema = LogSchema {
        message_key: key("message_key", &g.log_schema.message_key)
            .unwrap_or_else(|| OwnedValuePath::single_field("message")),
        timestamp_key: key("timestamp_key", &g.log_schema.timestamp_key),
        host_key: key("host_key", &g.log_schema.host_key),
        source_type_key: key("source_type_key", &g.log_schema.source_type_key),
        metadata_key: key("metadata_key", &g.log_schema.metadata_key),
    };
    Globals {
        data_dir: g.data_dir.clone(),
        timezone: g.timezone.clone(),
        log_schema,
        hostname: hostname(),
        proxy: proxy(&g.proxy),
    }
}

/// Returns the host name, or `localhost` if it is unknown.
pub fn hostname() -> Arc<str> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let name = name.or_else(|| std::env::var("HOSTNAME").ok()).unwrap_or_default();
    match name.trim() {
        "" => Arc::from("localhost"),
        text => Arc::from(text),
    }
}

/// Returns whether two trees are equal, ignoring spans and key order.
pub fn same(a: &Node, b: &Node) -> bool {
    a.same(b)
}
