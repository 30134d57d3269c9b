//! The HTTP client: TLS, proxies, authentication and response classification.

mod acknowledgement;
mod auth;
mod client;
mod retry;

pub(crate) use acknowledgement::Acknowledgement;
pub(crate) use auth::Auth;
pub(crate) use client::{Client, HttpResponse, MAX_RESPONSE_BYTES, Protocol};
pub(crate) use retry::{RetryStrategy, standard};

use http::{HeaderMap, HeaderName, HeaderValue, header::AUTHORIZATION};
use indexmap::IndexMap;
use qd_pipeline_model::BuildError;
use reqwest::Url;

/// Parses an `http://` or `https://` URL. Credentials in the URL conflict with an `auth` table.
pub(crate) fn endpoint(text: &str, key: &str, auth: Option<&Auth>) -> Result<Url, BuildError> {
    let with_scheme = match text.contains("://") {
        true => text.to_owned(),
        false => format!("http://{text}"),
    };
    let url = Url::parse(&with_scheme).map_err(|e| BuildError::at(key, format!("invalid URL `{text}`: {e}")))?;
    if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() {
        return Err(BuildError::at(
            key,
            format!("`{text}` must have the scheme `http` or `https` and a host"),
        ));
    }
    if auth.is_some() && !url.username().is_empty() {
        return Err(BuildError::at(
            key,
            "credentials are set in both the URL and `auth`; remove one of them",
        ));
    }
    Ok(url)
}

/// Appends a path to a URL's own.
pub(crate) fn joined(url: &Url, path: &str) -> Url {
    let mut url = url.clone();
    let base = url.path().trim_end_matches('/').to_owned();
    url.set_path(&format!("{base}/{}", path.trim_start_matches('/')));
    url
}

/// Returns the headers of `request.headers`, and that of `auth`.
pub(crate) fn static_headers(given: &IndexMap<String, String>, auth: Option<&Auth>) -> Result<HeaderMap, BuildError> {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
        let (name, value) =
            header.ok_or_else(|| BuildError::at("request.headers", format!("the header `{name}` is invalid")))?;
        headers.insert(name, value);
    }
    if let Some(value) = auth.and_then(|auth| auth.header().ok())
        && headers.insert(AUTHORIZATION, value).is_some()
    {
        return Err(BuildError::at(
            "request.headers",
            "the header `Authorization` cannot be set together with `auth`",
        ));
    }
    Ok(headers)
}
