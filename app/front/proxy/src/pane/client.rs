//! The pane's own HTTP requests to its listeners. Their responses are discarded, since the tap reports the flows.

use std::{io, net::SocketAddr, time::Duration};

use qd_core::{EngineHandle, EngineState};
use qd_flows::FlowRecord;
use qd_proxy::{ProxyEngine, telemetry::Message};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Leaves time for the tap to attach.
const FIRST_PROBE_DELAY: Duration = Duration::from_millis(500);
const MAX_RESPONSE_BYTES: u64 = 64 << 20;
/// Headers that belong to one connection, or that are generated for each request.
const SKIPPED_HEADERS: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "content-length",
    "host",
];

/// Sends a flow's request on a new HTTP/1.1 connection and reads the response.
///
/// This does not use hyper, which would reject or normalize the targets and headers that a replay must send unchanged.
pub(super) async fn send(address: SocketAddr, flow: &FlowRecord, timeout: Duration) -> io::Result<()> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&encode(flow)).await?;
        tokio::io::copy(&mut stream.take(MAX_RESPONSE_BYTES), &mut tokio::io::sink())
            .await
            .map(drop)
    };
    let timed_out = |_| io::Error::other(format!("timed out after {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, exchange).await.map_err(timed_out)?
}

fn encode(flow: &FlowRecord) -> Vec<u8> {
    let mut out = format!("{} {} HTTP/1.1\r\nHost: {}\r\n", flow.method, flow.path, flow.host).into_bytes();
    for (name, value) in &flow.request.headers {
        if !name.starts_with(':') && !SKIPPED_HEADERS.iter().any(|skipped| name.eq_ignore_ascii_case(skipped)) {
            out.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
        }
    }
    let expects_body = !matches!(flow.method.as_str(), "GET" | "HEAD" | "OPTIONS" | "DELETE" | "TRACE");
    if expects_body || !flow.request.body.is_empty() {
        out.extend(format!("Content-Length: {}\r\n", flow.request.body.len()).bytes());
    }
    out.extend_from_slice(b"Connection: close\r\n\r\n");
    out.extend_from_slice(&flow.request.body);
    out
}

/// Periodically requests a path through the first listener, as any client would.
pub(super) async fn probe(handle: EngineHandle<ProxyEngine>, path: String) {
    let request = Message {
        headers: vec![("User-Agent".to_owned(), b"qd-probe".to_vec())],
        ..Message::default()
    };
    let mut flow = FlowRecord {
        method: "GET".to_owned(),
        path,
        request,
        ..FlowRecord::default()
    };
    handle.wait_state(EngineState::is_running).await;
    tokio::time::sleep(FIRST_PROBE_DELAY).await;
    loop {
        flow.host = match handle.snapshot().listeners.first() {
            Some(listener) => listener.address.clone(),
            None => String::new(),
        };
        if let Ok(address) = flow.host.parse() {
            let _shown_as_flow = send(address, &flow, PROBE_INTERVAL).await;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_headers_are_replaced() {
        let headers = [
            ("host", "h:1"),
            ("Connection", "x"),
            ("X-A", "1"),
            ("transfer-encoding", "chunked"),
        ];
        let mut flow = FlowRecord::default();
        (flow.method, flow.path, flow.host) = ("POST".into(), "/a?b".into(), "h:1".into());
        flow.request.headers = headers.map(|(name, value)| (name.into(), value.into())).to_vec();
        flow.request.body = b"hi".to_vec();
        let expected = "POST /a?b HTTP/1.1\r\nHost: h:1\r\nX-A: 1\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi";
        assert_eq!(String::from_utf8(encode(&flow)).unwrap(), expected);
    }
}
