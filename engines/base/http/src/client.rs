//! An HTTP/1.1 client on a stream that the caller has opened. The caller also sets the timeout.

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request, StatusCode,
    body::Bytes,
    client::conn::http1::{self, SendRequest},
    header::HOST,
};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection, protocol or size limit error.
pub type ClientError = Box<dyn std::error::Error + Send + Sync>;

/// One connection, which is closed once this and its responses are dropped.
pub type Connection = SendRequest<Full<Bytes>>;

/// Starts a connection that supports upgrades, in a task of the current Tokio runtime.
pub async fn connect(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> hyper::Result<Connection> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Connection errors reach the caller through the response future.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Sends a request and reads the whole response. Fails if its body exceeds `limit` bytes.
pub async fn send(
    connection: &mut Connection,
    request: Request<Bytes>,
    limit: usize,
) -> Result<(StatusCode, Bytes), ClientError> {
    let (head, body) = connection.send_request(request.map(Full::new)).await?.into_parts();
    Ok((head.status, Limited::new(body, limit).collect().await?.to_bytes()))
}

/// Sends one GET request on a new connection, as [`send`] does.
pub async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
    limit: usize,
) -> Result<(StatusCode, Bytes), ClientError> {
    let request = Request::get(path).header(HOST, host).body(Bytes::new())?;
    send(&mut connect(stream).await?, request, limit).await
}
