//! Connections between programs as text and JSON.

use qd_host_model::Edge;
use serde_json::json;

/// Formats an edge after its state, with the names of its services: `✗ failing  nginx[812] → 127.0.0.1:8080: refused`.
#[must_use]
pub fn edge_text(edge: &Edge) -> String {
    let mut edge = edge.clone();
    edge.client = edge.client_service.take().unwrap_or(edge.client);
    edge.server = edge.server_service.take().or(edge.server);
    match &edge.failure {
        Some(failure) => format!("\u{2717} failing  {}: {failure}", edge.route()),
        None => format!("{:>4} open  {}", edge.connections, edge.route()),
    }
}

/// Returns an object with every field of an edge, and null for unknown values.
#[must_use]
pub fn edge_json(edge: &Edge) -> serde_json::Value {
    json!({
        "client": edge.client,
        "client_pid": edge.client_pid,
        "address": edge.address,
        "server": edge.server,
        "server_pid": edge.server_pid,
        "client_service": edge.client_service,
        "server_service": edge.server_service,
        "connections": edge.connections,
        "failure": edge.failure,
    })
}
