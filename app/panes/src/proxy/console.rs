//! The session's read-only HTTP service: Prometheus metrics, and the session and its panes as JSON.
//!
//! It listens on an abstract unix socket, which needs no directory and no free inode, and admits only the session's user.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    sync::Arc,
    time::Duration,
};

use qd_os::access::{Access, INVALID_HOST};
use qd_proxy::wire::{HeadError, Limits, RequestHead, Scan};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    sync::oneshot,
};

use crate::{Console, Page};

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the session may take to respond. It responds late while it starts after an upgrade.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Must exceed the proxy's pool, whose idle connections would otherwise keep new ones waiting.
const MAX_CONNECTIONS: usize = 4096;
/// The pause after a failed accept, usually for lack of descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The running service. Dropping it closes the socket.
#[derive(Debug)]
pub(super) struct Service {
    name: String,
    task: tokio::task::AbortHandle,
}

impl Drop for Service {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Service {
    /// Starts the service. `hosts` selects the rule for the `Host` header; `None` accepts any.
    ///
    /// # Errors
    /// When the socket cannot be created.
    pub(super) fn start(
        runtime: &tokio::runtime::Handle,
        hosts: Option<Access>,
        console: Console,
    ) -> io::Result<Service> {
        // The name is random, so that another user cannot bind it first.
        let name = format!("qd-console-{:016x}", RandomState::new().hash_one(std::process::id()));
        let _guard = runtime.enter();
        let listener = UnixListener::bind(format!("\0{name}"))?;
        let limit = Arc::new(tokio::sync::Semaphore::new(MAX_CONNECTIONS));
        let task = runtime.spawn(async move {
            while let Ok(permit) = Arc::clone(&limit).acquire_owned().await {
                match listener.accept().await {
                    Ok((stream, _)) if Access::Owner.admits(&stream) => {
                        let console = Arc::clone(&console);
                        tokio::spawn(async move {
                            let _ended = serve(stream, hosts, &console).await;
                            drop(permit);
                        });
                    }
                    Ok(_other_user) => {}
                    Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
                }
            }
        });
        Ok(Service {
            name,
            task: task.abort_handle(),
        })
    }

    /// Returns the socket's address in the form that follows `unix:` in a proxy's endpoint.
    pub(super) fn address(&self) -> String {
        format!("@{}", self.name)
    }
}

struct Response {
    status: &'static str,
    content_type: &'static str,
    body: String,
}

impl Response {
    fn text(status: &'static str, body: impl Into<String>) -> Response {
        Response {
            status,
            content_type: "text/plain; charset=utf-8",
            body: body.into(),
        }
    }
}

const INDEX: &str = "/metrics        session metrics in Prometheus' text format\n\
                     /api/session    the session as JSON\n\
                     /api/panes      the panes as JSON\n";

async fn page(console: &Console, path: &[u8]) -> Response {
    let (page, content_type) = match path {
        b"/" => return Response::text("200 OK", INDEX),
        b"/metrics" => (Page::Metrics, "text/plain; version=0.0.4; charset=utf-8"),
        b"/api/session" => (Page::Session, "application/json"),
        b"/api/panes" => (Page::Panes, "application/json"),
        _ => return Response::text("404 Not Found", format!("page not found; available pages:\n{INDEX}")),
    };
    let (reply, page_body) = oneshot::channel();
    console(page, reply);
    match tokio::time::timeout(PAGE_TIMEOUT, page_body).await {
        Ok(Ok(body)) => Response {
            status: "200 OK",
            content_type,
            body,
        },
        _ => Response::text("503 Service Unavailable", "timed out waiting for the session\n"),
    }
}

async fn serve(mut stream: UnixStream, hosts: Option<Access>, console: &Console) -> io::Result<()> {
    let mut buffer = Vec::new();
    let limits = Limits::default();
    loop {
        let mut scan = Scan::default();
        let end = loop {
            match scan.find(&buffer, &limits) {
                Ok(Some(end)) => break end,
                Ok(None) => {}
                Err(e) => return refuse(&mut stream, &e).await,
            }
            match tokio::time::timeout(IDLE_TIMEOUT, stream.read_buf(&mut buffer)).await {
                Ok(Ok(0)) | Err(_) => return Ok(()),
                Ok(got) => got?,
            };
        };
        let mut head = RequestHead::default();
        let text: Vec<u8> = buffer.drain(..end).collect();
        if let Err(e) = head.parse(&text, &limits) {
            return refuse(&mut stream, &e).await;
        }
        let only_head = head.method() == b"HEAD";
        let is_foreign = hosts
            .zip(head.host())
            .is_some_and(|(rule, host)| !rule.admits_host(host));
        let response = match head.method() {
            _ if is_foreign => Response::text("403 Forbidden", INVALID_HOST),
            b"GET" | b"HEAD" => page(console, head.path()).await,
            _ => Response::text("405 Method Not Allowed", "only GET and HEAD are supported\n"),
        };
        // Request bodies are not read, so the connection cannot be reused after one.
        let body = head.fields.get(b"content-length").is_some_and(|n| n != b"0")
            || head.fields.get(b"transfer-encoding").is_some();
        let connection = head.fields.get(b"connection").unwrap_or_default();
        let close =
            body || connection.eq_ignore_ascii_case(b"close") || head.version != qd_proxy::wire::Version::Http11;
        let mut out = format!(
            "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Length: {}\r\nCache-Control: no-store\r\n{}\r\n",
            response.status,
            response.content_type,
            response.body.len(),
            if close { "Connection: close\r\n" } else { "" },
        );
        if !only_head {
            out.push_str(&response.body);
        }
        stream.write_all(out.as_bytes()).await?;
        if close {
            return Ok(());
        }
    }
}

async fn refuse(stream: &mut UnixStream, e: &HeadError) -> io::Result<()> {
    let body = format!("{e}\n");
    let text = format!(
        "HTTP/1.1 {} Refused\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        e.status(),
        body.len()
    );
    stream.write_all(text.as_bytes()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn serves_pages_and_rejects_other_requests() {
        let console: Console = Arc::new(|page, reply| {
            let _ = reply.send(format!("{page:?}"));
        });
        let service = Service::start(&tokio::runtime::Handle::current(), Some(Access::Everyone), console).unwrap();
        let path = format!("\0{}", service.name);
        let mut stream = UnixStream::connect(&path).await.unwrap();
        let requests = "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\nHEAD /api/panes HTTP/1.1\r\nHost: x\r\n\r\n\
                    GET /api/panes HTTP/1.1\r\nHost: site.example\r\n\r\n\
                    GET /none HTTP/1.1\r\nHost: x\r\n\r\nPOST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        stream.write_all(requests.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        let statuses: Vec<&str> = text
            .lines()
            .filter_map(|l| l.split_once("HTTP/1.1 ")?.1.split(' ').next())
            .collect();
        assert_eq!(statuses, ["200", "200", "403", "404", "405"]);
        assert!(text.contains("\r\n\r\nMetrics") && !text.contains("Panes"), "{text}");
        let mut stream = UnixStream::connect(&path).await.unwrap();
        stream.write_all(b"\x00\r\n\r\n").await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        assert!(text.starts_with("HTTP/1.1 400 "), "{text}");
    }
}
