//! Sinks of hosted services, each of which is the `http` sink with the service's address, headers and encoding.

pub(super) mod axiom;
pub(super) mod datadog;

use qd_pipeline_config::{ConfigError, Node, NodeValue, decode};

use super::http::HttpConfig;

/// Returns the configuration that has the service's settings, and the keys of the user's that the `http` sink reads itself.
/// Both services take zstd.
fn http_config(service: serde_json::Value, user: &Node) -> Result<HttpConfig, ConfigError> {
    let mut http = Node::from(service);
    if let NodeValue::Table(entries) = &mut http.value {
        let zstd = Node::from(serde_json::json!({"compression": "zstd"}));
        for name in ["batch", "compression", "request", "retry_strategy", "tls"] {
            let mut all = user.entries().into_iter().chain(zstd.entries()).flatten();
            entries.extend(all.find(|(key, _)| key.name == name).cloned());
        }
    }
    decode(&http)
}
