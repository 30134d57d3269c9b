//! The `auth-provider` entries that preceded credential plugins.

use std::{process::Stdio, sync::Arc};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use http::{Request, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use jiff::Timestamp;
use serde_json::Value;

use super::{PLUGIN_TIMEOUT, is_fresh, one_line};
use crate::{
    config::proxy_from_env,
    connection::embedded_or_file,
    error::innermost,
    percent_encode,
    tls::{self, Trust},
    transport::{self, Connector, HttpClient},
};

const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Returns the provider's token and its expiry. Renewed tokens are stored in `provider`, and never in the kubeconfig.
pub(super) async fn token(provider: &mut Value) -> Result<(String, Option<Timestamp>), String> {
    let name = provider["name"].as_str().unwrap_or_default().to_owned();
    let config = &mut provider["config"];
    let token = async {
        match name.as_str() {
            "oidc" => oidc(config).await,
            "gcp" => gcp(config).await,
            _ => Err("unsupported; use a credential plugin (`exec`)".to_owned()),
        }
    };
    let token = tokio::time::timeout(PLUGIN_TIMEOUT, token).await;
    let token = token.unwrap_or_else(|_| Err(format!("timed out after {} s", PLUGIN_TIMEOUT.as_secs())));
    token.map_err(|cause| format!("auth-provider `{name}`: {cause}"))
}

fn text<'a>(fields: &'a Value, name: &str) -> Option<&'a str> {
    fields[name].as_str().filter(|text| !text.is_empty())
}

fn jwt_expiry(token: &str) -> Option<Timestamp> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('='));
    let claims: Value = serde_json::from_slice(&claims.ok()?).ok()?;
    Timestamp::from_second(claims["exp"].as_f64()? as i64).ok()
}

async fn oidc(config: &mut Value) -> Result<(String, Option<Timestamp>), String> {
    if !text(config, "id-token").and_then(jwt_expiry).is_some_and(is_fresh) {
        let response = refresh(config).await?;
        let token = text(&response, "id_token").ok_or("the issuer returned no ID token")?;
        config["id-token"] = token.into();
        if let Some(rotated) = text(&response, "refresh_token") {
            config["refresh-token"] = rotated.into();
        }
    }
    let token = text(config, "id-token").unwrap_or_default();
    Ok((token.to_owned(), jwt_expiry(token)))
}

/// Returns the issuer's response to the refresh token.
async fn refresh(config: &Value) -> Result<Value, String> {
    let required = |name: &str| {
        text(config, name).ok_or_else(|| format!("the ID token has expired and `{name}` is missing; log in again"))
    };
    let (token, issuer, id) = (
        required("refresh-token")?,
        required("idp-issuer-url")?,
        required("client-id")?,
    );
    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let discovery: Uri = discovery.parse().map_err(|_| "invalid `idp-issuer-url`")?;
    let roots = embedded_or_file(config, "idp-certificate-authority")?.map(|pem| tls::certificates(&pem));
    let tls = tls::client_config(Trust::roots_or_system(roots), None).map_err(|error| error.to_string())?;
    let connector = Connector {
        tls: Arc::new(tls),
        server_name: None,
        proxy: proxy_from_env(&discovery),
    };
    let http = connector.into_client();
    let metadata = exchange(&http, Request::get(discovery), String::new()).await?;
    let endpoint = text(&metadata, "token_endpoint").ok_or("the issuer has no token endpoint")?;
    let post = || Request::post(endpoint).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let (id, secret) = (percent_encode(id), text(config, "client-secret").map(percent_encode));
    let form = format!("grant_type=refresh_token&refresh_token={}", percent_encode(token));
    // Issuers expect the client's ID either in the header or in the form, and Go tries them in this order.
    let login = transport::basic_auth(&id, secret.as_deref().unwrap_or_default());
    if let Ok(response) = exchange(&http, post().header(header::AUTHORIZATION, login), form.clone()).await {
        return Ok(response);
    }
    let secret = secret.map(|secret| format!("&client_secret={secret}"));
    exchange(
        &http,
        post(),
        format!("{form}&client_id={id}{}", secret.unwrap_or_default()),
    )
    .await
}

async fn exchange(http: &HttpClient, request: http::request::Builder, body: String) -> Result<Value, String> {
    let failure = |error: &(dyn std::error::Error + 'static)| format!("cannot reach the issuer: {}", innermost(error));
    let request = request.body(Full::from(body)).map_err(|error| failure(&error))?;
    let (head, body) = http
        .request(request)
        .await
        .map_err(|error| failure(&error))?
        .into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| failure(&*error))?.to_bytes();
    let response: Value = serde_json::from_slice(&body).unwrap_or_default();
    if head.status.is_success() {
        return Ok(response);
    }
    let code = text(&response, "error").map(|code| format!(" ({})", one_line(code)));
    Err(format!(
        "the issuer returned {}{}; log in again",
        head.status,
        code.unwrap_or_default()
    ))
}

/// Returns the stored token of an old GKE kubeconfig, or runs its command for a new one.
async fn gcp(config: &Value) -> Result<(String, Option<Timestamp>), String> {
    let expiry = text(config, "expiry").and_then(|time| time.parse().ok());
    let stored = text(config, "access-token").filter(|_| expiry.is_some_and(is_fresh));
    match (text(config, "id-token"), stored) {
        (Some(token), _) => return Ok((token.to_owned(), None)),
        (_, Some(token)) => return Ok((token.to_owned(), expiry)),
        _ => {}
    }
    let program = text(config, "cmd-path").ok_or("`cmd-path` is missing; use gke-gcloud-auth-plugin")?;
    let mut command = tokio::process::Command::new(program);
    command.args(text(config, "cmd-args").unwrap_or_default().split_whitespace());
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.map_err(|error| format!("cannot start {program}: {error}"))?;
    if !output.status.success() {
        let reason = one_line(&String::from_utf8_lossy(&output.stderr));
        return Err(format!("{program} failed ({}): {reason}", output.status));
    }
    if text(config, "token-key").is_none() {
        return Ok((String::from_utf8_lossy(&output.stdout).into_owned(), None));
    }
    let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    // A key is a path such as `{.credential.access_token}`.
    let select = |key: &str| {
        let path = text(config, key)?.trim_matches(['"', '{', '}', '$', '.']);
        path.split('.').fold(&response, |value, name| &value[name]).as_str()
    };
    let token = select("token-key").ok_or_else(|| format!("{program} printed no token"))?;
    Ok((
        token.to_owned(),
        select("expiry-key").and_then(|time| time.parse().ok()),
    ))
}
