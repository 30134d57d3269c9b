//! Credential plugins (`users[].user.exec`).
//!
//! `kube` would run a plugin several times per client, with no timeout, so they are run here instead.

use std::{process::Stdio, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use kube::config::{AuthInfo, ExecConfig};
use serde_json::{Value, json};

use crate::Error;

const PLUGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the plugin without a terminal and stores its token or certificate in `user`. Returns their expiry, if any.
pub(crate) async fn run_plugin(plugin: &ExecConfig, user: &mut AuthInfo) -> Result<Option<Timestamp>, Error> {
    let program = plugin.command.as_deref().unwrap_or_default();
    let failure = |cause: String| Error::Credentials(format!("plugin `{program}` {}", cause.trim_end()));
    let mut request =
        json!({"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": {"interactive": false}});
    if let Some(cluster) = &plugin.cluster {
        request["spec"]["cluster"] = serde_json::to_value(cluster)?;
    }
    let variables = plugin
        .env
        .iter()
        .flatten()
        .filter_map(|entry| entry.get("name").zip(entry.get("value")));
    let mut command = tokio::process::Command::new(program);
    command
        .args(plugin.args.iter().flatten())
        .envs(variables)
        .env("KUBERNETES_EXEC_INFO", request.to_string());
    let output = tokio::time::timeout(PLUGIN_TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output())
        .await
        .map_err(|_| {
            failure(format!(
                "timed out after {} s; log in from a terminal",
                PLUGIN_TIMEOUT.as_secs()
            ))
        })?
        .map_err(|error| {
            failure(format!(
                "cannot start: {error} {}",
                plugin.install_hint.as_deref().unwrap_or("")
            ))
        })?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason: String = stderr
            .trim()
            .lines()
            .last()
            .unwrap_or("no message")
            .chars()
            .take(300)
            .collect();
        return Err(failure(format!("failed ({}): {reason}", output.status)));
    }
    let response: Value = serde_json::from_slice(&output.stdout).map_err(|_| failure("printed invalid JSON".into()))?;
    let field = |name: &str| response["status"][name].as_str().filter(|text| !text.is_empty());
    let certificate = field("clientCertificateData").zip(field("clientKeyData"));
    if field("token").is_none() && certificate.is_none() {
        return Err(failure("returned neither a token nor a certificate".into()));
    }
    user.token = field("token").map(Into::into);
    if let Some((certificate, key)) = certificate {
        user.client_certificate_data = Some(BASE64_STANDARD.encode(certificate));
        user.client_key_data = Some(BASE64_STANDARD.encode(key).into());
    }
    Ok(field("expirationTimestamp").and_then(|text| text.parse().ok()))
}
