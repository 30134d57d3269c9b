//! The session's read-only HTTP service: Prometheus metrics, and the session and its panes as JSON.
//!
//! It listens on an abstract unix socket, which needs no directory and no free inode, and admits only the session's user.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    sync::Arc,
    time::Duration,
};

use qd_os::access::Access;
use qd_pane::{Console, Page};
use qd_proxy::pages::{self, PageServer, TextResponse};
use tokio::{net::UnixListener, sync::oneshot};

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
    /// Starts the service. `hosts` selects the rule for the `Host` header; `None` accepts any. Fails when the socket
    /// cannot be created.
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
        let server = PageServer {
            hosts,
            keep_alive: true,
            header_timeout: IDLE_TIMEOUT,
            max_head_bytes: 64 * 1024,
            max_headers: 128,
        };
        let task = runtime.spawn(async move {
            while let Ok(permit) = Arc::clone(&limit).acquire_owned().await {
                match listener.accept().await {
                    Ok((stream, _)) if Access::Owner.admits(&stream) => {
                        let console = Arc::clone(&console);
                        tokio::spawn(async move {
                            server
                                .serve(stream, |request| respond(&console, request.map(drop)))
                                .await;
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

const INDEX: &str = "/metrics        session metrics in Prometheus' text format\n\
                     /api/session    the session as JSON\n\
                     /api/panes      the panes as JSON\n";

async fn respond(console: &Console, request: pages::Request<()>) -> TextResponse {
    if !matches!(request.method().as_str(), "GET" | "HEAD") {
        return TextResponse::text(405, "only GET and HEAD are supported\n");
    }
    let (page, content_type) = match request.uri().path() {
        "/" => return TextResponse::text(200, INDEX),
        "/metrics" => (Page::Metrics, pages::PROMETHEUS),
        "/api/session" => (Page::Session, pages::JSON),
        "/api/panes" => (Page::Panes, pages::JSON),
        _ => return TextResponse::text(404, format!("page not found; available pages:\n{INDEX}")),
    };
    let (reply, page_body) = oneshot::channel();
    console(page, reply);
    match tokio::time::timeout(PAGE_TIMEOUT, page_body).await {
        Ok(Ok(body)) => TextResponse::ok(content_type, body),
        _ => TextResponse::text(503, "timed out waiting for the session\n"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::UnixStream,
    };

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
