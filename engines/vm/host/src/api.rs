//! Firecracker's API on a Unix socket: HTTP/1.1 with keep-alive, chunked bodies and a body size limit.
//!
//! The instance handles requests from all clients one at a time. Sockets in the runtime directory also serve `/qd/`,
//! which `qd vm` uses to inspect and stop an instance and to attach to its console. The server calls hyper directly,
//! since `qd_http` offers neither connection upgrades nor Firecracker's response headers.

use std::convert::Infallible;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, SERVER, UPGRADE};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;

use crate::Instance;
use crate::names;

/// Default request body limit in bytes.
pub const PAYLOAD: usize = 51_200;
/// Maximum concurrent clients. Further ones wait.
const MAX_CLIENTS: usize = 64;
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a guest has to shut down before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const CHUNK_SIZE: usize = 64 << 10;
/// Bytes of queued console input above which a client has to wait.
const MAX_PENDING_INPUT: usize = 512 << 10;
const INPUT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The routes that a socket serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paths {
    /// Firecracker's API only.
    Firecracker,
    /// Firecracker's API and `/qd/`.
    Ours,
}

/// The API server of an instance. Dropping it removes the socket.
#[derive(Debug)]
pub struct Api {
    path: PathBuf,
    _file: Option<qd_os::socket::SocketGuard>,
    task: tokio::task::AbortHandle,
}

impl Api {
    /// Returns the socket path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Listens at `path`. Must be called within a Tokio runtime.
    /// Fails if the path is already in use or cannot be bound.
    pub fn listen(path: &Path, instance: &Arc<Instance>, paths: Paths, payload: usize) -> io::Result<Api> {
        Api::serve(path, names::listen(path)?, instance, paths, payload)
    }

    /// Serves on an existing listener. Must be called within a Tokio runtime.
    /// Fails if the listener cannot be registered with the runtime.
    pub fn serve(
        path: &Path,
        listener: UnixListener,
        instance: &Arc<Instance>,
        paths: Paths,
        payload: usize,
    ) -> io::Result<Api> {
        let listener = tokio::net::UnixListener::from_std(listener)?;
        let instance = Arc::clone(instance);
        let room = Arc::new(Semaphore::new(MAX_CLIENTS));
        let task = tokio::spawn(async move {
            loop {
                let Ok(seat) = Arc::clone(&room).acquire_owned().await else {
                    return;
                };
                let stream = match listener.accept().await {
                    Ok((stream, _)) => stream,
                    Err(_) => {
                        // Probably out of file descriptors. Retry once some are closed.
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        continue;
                    }
                };
                let instance = Arc::clone(&instance);
                tokio::spawn(async move {
                    let answer = service_fn(move |request| {
                        let instance = Arc::clone(&instance);
                        async move { Ok::<_, Infallible>(answer(request, instance, paths, payload).await) }
                    });
                    let served = hyper::server::conn::http1::Builder::new()
                        .timer(TokioTimer::new())
                        .header_read_timeout(HEADER_TIMEOUT)
                        .serve_connection(TokioIo::new(stream), answer)
                        .with_upgrades();
                    // A client disconnect is not an error.
                    let _ended = served.await;
                    drop(seat);
                });
            }
        });
        Ok(Api {
            path: path.to_owned(),
            _file: qd_os::socket::SocketGuard::new(path).ok(),
            task: task.abort_handle(),
        })
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn reply(status: u16, body: Option<String>) -> Response<Full<Bytes>> {
    let has_body = body.is_some();
    let mut response = Response::new(Full::new(Bytes::from(body.unwrap_or_default())));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(SERVER, hyper::header::HeaderValue::from_static("Firecracker API"));
    if has_body {
        headers.insert(
            CONTENT_TYPE,
            hyper::header::HeaderValue::from_static("application/json"),
        );
    }
    response
}

fn fault(words: &str) -> Option<String> {
    Some(serde_json::json!({ "fault_message": words }).to_string())
}

async fn answer(
    mut request: Request<Incoming>,
    instance: Arc<Instance>,
    paths: Paths,
    payload: usize,
) -> Response<Full<Bytes>> {
    let (method, path) = (request.method().as_str().to_owned(), request.uri().path().to_owned());
    let own_path = path.strip_prefix("/qd/").filter(|_| paths == Paths::Ours);
    if own_path == Some("console") && request.headers().contains_key(UPGRADE) {
        tokio::spawn(console(hyper::upgrade::on(&mut request), instance));
        let mut response = reply(101, None);
        let headers = response.headers_mut();
        headers.insert(UPGRADE, hyper::header::HeaderValue::from_static("console"));
        headers.insert(CONNECTION, hyper::header::HeaderValue::from_static("upgrade"));
        return response;
    }
    let body = match Limited::new(request.into_body(), payload).collect().await {
        Ok(body) => body.to_bytes(),
        Err(e) if e.is::<LengthLimitError>() => {
            let why = format!("Request payload is larger than the limit of {payload} bytes allowed by the server.");
            let mut response = reply(400, fault(&why));
            // The rest of the body is not read.
            response
                .headers_mut()
                .insert(CONNECTION, hyper::header::HeaderValue::from_static("close"));
            return response;
        }
        Err(e) => return reply(400, fault(&format!("Cannot read the request body: {e}"))),
    };
    if let Some(what) = own_path {
        return own(&method, what, body, instance).await;
    }
    let done = tokio::task::spawn_blocking(move || {
        let body = (!body.is_empty()).then_some(body.as_ref());
        instance.request(&method, &path, body)
    });
    match done.await {
        Ok(answer) => reply(answer.status, answer.body),
        Err(e) => reply(500, fault(&format!("The request failed: {e}"))),
    }
}

/// Handles the routes under `/qd/`.
async fn own(method: &str, what: &str, body: Bytes, instance: Arc<Instance>) -> Response<Full<Bytes>> {
    let what = match (method, what) {
        ("GET", "state" | "output") | ("PUT", "stop" | "kill" | "restart" | "snapshot" | "size") => what.to_owned(),
        _ => return reply(400, fault("unknown method or path under /qd/")),
    };
    let done = tokio::task::spawn_blocking(move || match what.as_str() {
        "state" => {
            let mut state = instance.view().json();
            state["problem"] = instance.problem().map(|problem| problem.to_string()).into();
            state["emulated"] = instance.emulation().is_some().into();
            reply(200, Some(state.to_string()))
        }
        "output" => reply(200, Some(serde_json::Value::from(recent_output(&instance)).to_string())),
        "size" => match serde_json::from_slice(&body) {
            Ok(size) => {
                instance.stage.resize(|sizes| sizes.attached = Some(size));
                reply(204, None)
            }
            Err(e) => reply(400, fault(&format!("invalid size: {e}"))),
        },
        "restart" => match instance.restart() {
            Ok(()) => reply(204, None),
            Err(e) => reply(400, Some(e.body())),
        },
        "snapshot" => {
            let dir = serde_json::from_slice::<PathBuf>(&body).map_err(|e| e.to_string());
            match dir.and_then(|dir| crate::snapshots::write(&dir, &instance)) {
                Ok(()) => reply(204, None),
                Err(why) => reply(400, fault(&why)),
            }
        }
        "stop" => {
            instance.stop(STOP_TIMEOUT);
            reply(204, None)
        }
        _ => {
            instance.kill();
            reply(204, None)
        }
    });
    done.await
        .unwrap_or_else(|e| reply(500, fault(&format!("The request failed: {e}"))))
}

/// Returns the last lines of the console as plain text. Unlike an attachment, it leaves the guest's window size alone.
fn recent_output(instance: &Instance) -> String {
    const MAX_BYTES: u16 = 16 << 10;
    let Some(output) = instance.output() else {
        return String::new();
    };
    let start = output.console.end().saturating_sub(MAX_BYTES.into());
    let (mut lines, mut all) = (crate::lines::Lines::default(), Vec::new());
    let bytes = output.console.read(start, MAX_BYTES.into()).bytes;
    lines.feed(&bytes, |line| all.push(line.to_owned()));
    all.push(String::from_utf8_lossy(lines.unfinished()).into_owned());
    // The first line may have lost its start, and with it the name of a secret.
    all[usize::from(start > 0)..].join("\n")
}

async fn console(upgrade: hyper::upgrade::OnUpgrade, instance: Arc<Instance>) {
    if let Ok(upgraded) = upgrade.await {
        join(TokioIo::new(upgraded), Arc::clone(&instance)).await;
        instance.stage.resize(|sizes| sizes.attached = None);
    }
}

/// Connects a stream to an instance's console until either closes. Buffered output is sent first.
pub async fn join(stream: impl AsyncRead + AsyncWrite + Send, instance: Arc<Instance>) {
    let (mut read, mut write) = tokio::io::split(stream);
    let typist = Arc::clone(&instance);
    let typing = async move {
        let mut bytes = [0; 4096];
        while let Ok(n @ 1..) = read.read(&mut bytes).await {
            typist.input(bytes.get(..n).unwrap_or_default());
            // A file or pipe is faster than the serial line, and the instance drops what its queue cannot hold.
            while typist.stage.queue.lock().len() > MAX_PENDING_INPUT {
                tokio::time::sleep(INPUT_POLL_INTERVAL).await;
            }
        }
    };
    let showing = async move {
        let mut news = instance.news();
        let (mut life, mut from) = (0, 0);
        loop {
            news.borrow_and_update();
            let Some(out) = instance.output() else {
                if news.changed().await.is_err() {
                    return;
                }
                continue;
            };
            if out.life != life {
                (life, from) = (out.life, 0);
            }
            let piece = out.console.read(from, CHUNK_SIZE);
            from = piece.next;
            if !piece.bytes.is_empty() {
                if write.write_all(&piece.bytes).await.is_err() {
                    return;
                }
                continue;
            }
            // Drain the console before closing.
            if !instance.life().is_alive() && out.console.end() == from {
                let _gone = write.shutdown().await;
                return;
            }
            if news.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = typing => {}
        () = showing => {}
    }
}
