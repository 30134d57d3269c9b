//! Plain HTTP requests over a gRPC channel, for the status, commands and watches of `qd kv serve`.

use std::error::Error;
use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use qd_grpc::MAX_MESSAGE_BYTES;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::Channel;

use crate::dial::CONNECT_ERROR_PREFIX;

/// An HTTP request failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestError {
    /// The request had no effect, and can be retried here or elsewhere.
    #[error("{0}")]
    Unavailable(String),
    /// The request was rejected, or its outcome is unknown.
    #[error("{0}")]
    Failed(String),
}

fn broken(e: &(dyn Error + 'static)) -> RestError {
    let cause = std::iter::successors(Some(e), |e| (*e).source())
        .last()
        .unwrap_or(e)
        .to_string();
    if cause.starts_with(CONNECT_ERROR_PREFIX) {
        RestError::Unavailable(cause)
    } else {
        RestError::Failed(format!(
            "connection failed: {cause}; if the server uses TLS, check the certificates"
        ))
    }
}

/// A streaming response body.
#[derive(Debug)]
pub struct Chunks(Body);

impl Chunks {
    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, RestError> {
        let frame = self.0.frame().await.transpose().map_err(|e| broken(&e))?;
        Ok(frame.and_then(|f| f.into_data().ok()))
    }

    async fn text(self) -> Result<String, RestError> {
        let all = Limited::new(self.0, MAX_MESSAGE_BYTES)
            .collect()
            .await
            .map_err(|e| broken(&*e))?;
        Ok(String::from_utf8_lossy(&all.to_bytes()).trim_end().to_owned())
    }
}

/// Sends a GET request, or a POST if there is a body. Fails on any status other than 200.
pub async fn open(channel: &Channel, path: &str, body: Option<String>) -> Result<Chunks, RestError> {
    let request = match body {
        Some(text) => Request::post(path).body(Body::new(Full::from(text))),
        None => Request::get(path).body(Body::empty()),
    };
    let mut channel = channel.clone();
    poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|e| broken(&e))?;
    let response = channel
        .call(request.map_err(|e| broken(&e))?)
        .await
        .map_err(|e| broken(&e))?;
    let (status, body) = (response.status(), Chunks(response.into_body()));
    match status {
        StatusCode::OK => Ok(body),
        StatusCode::SERVICE_UNAVAILABLE => Err(RestError::Unavailable(body.text().await?)),
        StatusCode::CONFLICT | StatusCode::BAD_REQUEST => Err(RestError::Failed(body.text().await?)),
        _ => Err(RestError::Failed(format!(
            "not a `qd kv serve` endpoint: HTTP status {status}"
        ))),
    }
}

/// Like [`open`], but returns the whole response as text.
///
/// # Errors
/// As [`open`], and on a timeout.
pub async fn fetch(
    channel: &Channel,
    path: &str,
    body: Option<String>,
    timeout: Duration,
) -> Result<String, RestError> {
    let work = async { open(channel, path, body).await?.text().await };
    let late = |_| RestError::Failed(format!("request timed out after {timeout:?}"));
    tokio::time::timeout(timeout, work).await.map_err(late)?
}
