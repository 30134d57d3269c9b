//! The connection to a store. It follows no redirect, so a login reaches only the server that the location names.

use std::{io, path::Path, sync::Arc, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::{
    Method, Request, StatusCode,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue},
};
use http_body_util::LengthLimitError;
use qd_http::client::{self, ClientError, Connection};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};

use crate::{Error, Location, location::SecretSource};

const MAX_SECRET_BYTES: usize = 64 << 10;
const MAX_RESPONSE_BYTES: usize = 128 << 20;
const MAX_REASON_BYTES: usize = 300;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A client for one [`Location`]. It connects on first use, and again after a failure.
pub struct Client {
    pub(crate) location: Location,
    authorization: Option<HeaderValue>,
    tls: Option<Arc<ClientConfig>>,
    connection: Option<Connection>,
    pub(crate) max_response_bytes: usize,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Client").field(&self.location).finish()
    }
}

fn read_secret(source: &SecretSource) -> Result<String, Error> {
    let text = match source {
        SecretSource::File(path) => {
            qd_os::input::read_text(path, MAX_SECRET_BYTES).map_err(|error| format!("{}: {error}", path.display()))
        }
        SecretSource::Variable(name) => std::env::var(name).map_err(|_| format!("`{name}` is not set")),
    };
    Ok(text.map_err(Error::Secret)?.trim_end_matches(['\r', '\n']).to_owned())
}

fn authorization(location: &Location) -> Result<Option<HeaderValue>, Error> {
    let text = match (&location.user, &location.password, &location.api_key) {
        (Some(user), Some(password), _) => {
            let pair = format!("{user}:{}", read_secret(password)?);
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        }
        (_, _, Some(key)) => format!("ApiKey {}", read_secret(key)?),
        _ => return Ok(None),
    };
    let mut value = HeaderValue::try_from(text).map_err(|_| Error::Secret("it has control characters".to_owned()))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

fn read_pem<T>(path: &Path, read: fn(&Path) -> Result<T, qd_tls::SetupError>) -> Result<T, Error> {
    read(path).map_err(|cause| Error::TlsFile {
        path: path.to_owned(),
        cause,
    })
}

fn tls_config(location: &Location) -> Result<Arc<ClientConfig>, Error> {
    let ca = location.ca.as_deref();
    let ca = ca.map(|path| read_pem(path, qd_tls::read_certificates)).transpose()?;
    let builder = qd_tls::client_builder()?.with_root_certificates(qd_tls::roots(ca)?);
    let Some((cert, key)) = location.cert.as_deref().zip(location.key.as_deref()) else {
        return Ok(Arc::new(builder.with_no_client_auth()));
    };
    let chain = read_pem(cert, qd_tls::read_certificates)?;
    let config = builder.with_client_auth_cert(chain, read_pem(key, qd_tls::read_key)?);
    Ok(Arc::new(config.map_err(qd_tls::SetupError::from)?))
}

/// Returns the explanation in an error object of the API, on one line.
pub(crate) fn reason(error: &Value) -> Option<String> {
    let cause = error.pointer("/root_cause/0").unwrap_or(error);
    let text = cause.as_str().or(cause["reason"].as_str()).or(cause["type"].as_str())?;
    Some(qd_os::text::escape_line(
        &text[..text.floor_char_boundary(MAX_REASON_BYTES)],
    ))
}

fn status_error(status: StatusCode, body: &[u8]) -> Error {
    if status == StatusCode::UNAUTHORIZED {
        return Error::Unauthorized;
    }
    if status.is_redirection() {
        return Error::Redirect(status.as_u16());
    }
    // Other bodies are not quoted, because a proxy's error page may repeat the request's headers.
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    Error::Status {
        status: status.as_u16(),
        reason: reason(&body["error"]).unwrap_or_else(|| status.canonical_reason().unwrap_or("error").to_owned()),
    }
}

impl Client {
    /// Reads the location's secret and certificates, which can block.
    pub fn new(location: Location) -> Result<Self, Error> {
        Ok(Client {
            authorization: authorization(&location)?,
            tls: location.uses_tls().then(|| tls_config(&location)).transpose()?,
            connection: None,
            max_response_bytes: MAX_RESPONSE_BYTES,
            location,
        })
    }

    /// Returns a client with the same login and no connection.
    #[must_use]
    pub fn detached(&self) -> Self {
        Client {
            location: self.location.clone(),
            authorization: self.authorization.clone(),
            tls: self.tls.clone(),
            connection: None,
            max_response_bytes: self.max_response_bytes,
        }
    }

    fn request_error(&self, cause: impl Into<ClientError>) -> Error {
        Error::Request {
            cause: cause.into(),
            is_encrypted: self.tls.is_some(),
        }
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let Location { host, port, .. } = &self.location;
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((host.as_str(), *port))).await;
        let stream = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = stream.map_err(Error::Connect)?;
        stream.set_nodelay(true).map_err(Error::Connect)?;
        let connection = if let Some(config) = &self.tls {
            let name = ServerName::try_from(host.clone()).map_err(|error| Error::Handshake(io::Error::other(error)))?;
            let stream = TlsConnector::from(Arc::clone(config)).connect(name, stream).await;
            client::connect(stream.map_err(Error::Handshake)?).await
        } else {
            client::connect(stream).await
        };
        connection.map_err(|error| self.request_error(error))
    }

    async fn exchange(&mut self, request: Request<Bytes>) -> Result<(StatusCode, Bytes), Error> {
        // The connection is stored again only after a complete response, so a cancelled request closes it.
        let mut reused = self.connection.take();
        if let Some(connection) = &mut reused
            && connection.ready().await.is_err()
        {
            reused = None;
        }
        let mut connection = match reused {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let response = client::send(&mut connection, request, self.max_response_bytes).await;
        let response = response.map_err(|error| {
            if error.is::<LengthLimitError>() {
                Error::ResponseTooLarge(qd_core::Bytes(self.max_response_bytes as u64))
            } else {
                self.request_error(error)
            }
        })?;
        self.connection = Some(connection);
        Ok(response)
    }

    /// Sends a request, and parses its successful response. `path` is relative to the API's root.
    pub(crate) async fn send<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Error> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}/{path}", self.location.prefix))
            .header(HOST, &self.location.authority)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json");
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let request = request.body(Bytes::from(body.map(Value::to_string).unwrap_or_default()));
        let request = request.map_err(|error| self.request_error(error))?;
        // The server stops searching at the timeout, and then needs time to send what it has.
        let limit = self.location.timeout.saturating_mul(2);
        let response = timeout(limit, self.exchange(request)).await;
        let (status, body) = response.map_err(|_| Error::Timeout(limit))??;
        if !status.is_success() {
            return Err(status_error(status, &body));
        }
        serde_json::from_slice(&body).map_err(|_| Error::InvalidResponse)
    }
}
