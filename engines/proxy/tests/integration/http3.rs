//! HTTP/3 listeners, with requests written frame by frame.

use std::{future::poll_fn, sync::Arc};

use bytes::{Buf, Bytes};
use qd_proxy::{Plan, ServerTls, TapRequest};
use quinn::{ReadError, ReadToEndError, crypto::rustls::QuicClientConfig};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::block_in_place,
};

use crate::{
    harness::*,
    tls::{Authority, client_config},
};

const MESSAGE_ERROR: u64 = 0x10e;

struct Setup {
    dir: TempDir,
    ca: Authority,
    origin: Origin,
    plan: Plan,
    front: Front,
}

fn setup(change: impl FnOnce(&mut ServerTls, &std::path::Path)) -> Setup {
    let (dir, ca, origin) = (tempfile::tempdir().unwrap(), Authority::new(), Origin::new());
    ca.issue(dir.path(), "server", "localhost");
    ca.issue(dir.path(), "client", "client.example");
    ca.write(dir.path());
    let mut tls = ServerTls::new(dir.path().join("server.crt"), dir.path().join("server.key"));
    tls.alpn.push(b"h3".to_vec());
    change(&mut tls, dir.path());
    let mut plan = plan(&[&origin]);
    plan.listeners[0].tls = Some(tls);
    plan.clusters[0].protocol = qd_proxy::plan::UpstreamProtocol::Http1;
    let front = start(&plan);
    Setup {
        dir,
        ca,
        origin,
        plan,
        front,
    }
}

impl Setup {
    async fn try_connect(&self, identity: Option<&str>) -> Result<quinn::Connection, quinn::ConnectionError> {
        let tls = client_config(&self.ca, identity.map(|file| (self.dir.path(), file)), &["h3"]);
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        endpoint
            .connect_with(config, self.front.address, "localhost")
            .unwrap()
            .await
    }

    async fn connect(&self) -> quinn::Connection {
        self.try_connect(None).await.unwrap()
    }

    fn upstream(&self) -> (Wire, String) {
        block_in_place(|| {
            let mut wire = self.origin.accept();
            let head = wire.head();
            (wire, head)
        })
    }
}

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    [
        &[kind][..],
        &(0x8000_0000 | payload.len() as u32).to_be_bytes(),
        payload,
    ]
    .concat()
}

/// Encodes a HEADERS frame with QPACK's literals.
fn fields(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = vec![0, 0];
    for (name, value) in fields {
        match name.len() as u8 {
            length @ ..7 => block.push(0x20 | length),
            length => block.extend([0x27, length - 7]),
        }
        block.extend(name.bytes().chain([value.len() as u8]).chain(value.bytes()));
    }
    frame(1, &block)
}

fn head(method: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let pseudo = [
        (":method", method),
        (":scheme", "https"),
        (":authority", "shop.example"),
        (":path", "/a?b"),
    ];
    fields(&[&pseudo, more].concat())
}

async fn send(connection: &quinn::Connection, frames: &[&[u8]]) -> quinn::RecvStream {
    let (mut send, receive) = connection.open_bi().await.unwrap();
    // The proxy may stop reading an invalid request.
    let _ = send.write_all(&frames.concat()).await;
    receive
}

/// Returns the response's frames, or the code of its reset.
async fn response(mut stream: quinn::RecvStream) -> Result<Vec<u8>, u64> {
    match tokio::time::timeout(TIMEOUT, stream.read_to_end(1 << 20))
        .await
        .unwrap()
    {
        Err(ReadToEndError::Read(ReadError::Reset(code))) => Err(code.into_inner()),
        other => Ok(other.unwrap()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_forwarded_as_http1_and_recorded() {
    let setup = setup(|_, _| {});
    let mut tap = setup.front.proxy.tap(TapRequest { queue: 8, body: 64 });
    let (mut driver, mut client) = h3::client::new(h3_quinn::Connection::new(setup.connect().await))
        .await
        .unwrap();
    tokio::spawn(async move { poll_fn(|cx| driver.poll_close(cx)).await });
    let request = http::Request::get("https://shop.example/a?b")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    let mut stream = client.send_request(request.body(()).unwrap()).await.unwrap();
    stream.finish().await.unwrap();
    let (mut upstream, head) = setup.upstream();
    assert!(
        head.starts_with("GET /a?b HTTP/1.1\r\nhost: shop.example\r\n"),
        "{head}"
    );
    assert_eq!(headers(&head, "cookie"), ["a=1; b=2"]);
    assert_eq!(header(&head, "transfer-encoding"), None);
    assert_eq!(header(&head, "x-forwarded-proto"), Some("https"));
    assert!(header(&head, "via").unwrap().starts_with("3.0 "));
    upstream.send("HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n");
    let response = stream.recv_response().await.unwrap();
    assert_eq!((response.status().as_u16(), response.headers().len()), (201, 0));
    let mut data = stream.recv_data().await.unwrap().unwrap();
    assert_eq!(data.copy_to_bytes(data.remaining()), Bytes::from("ok"));
    assert!(stream.recv_data().await.unwrap().is_none());
    assert_eq!(stream.recv_trailers().await.unwrap().unwrap()["x-sum"], "1");
    let flow = tap.next().await.unwrap();
    assert_eq!((flow.version, flow.tls, flow.status()), ("HTTP/3.0", true, Some(201)));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_and_unknown_frames_do_not_end_a_body() {
    let setup = setup(|_, _| {});
    let connection = setup.connect().await;
    let (data, empty, unknown) = (frame(0, b"ab"), frame(0, b""), frame(0x21, &[0; 100_000]));
    let head = head("POST", &[("content-length", "4")]);
    let stream = send(&connection, &[&head, &empty, &data, &empty, &unknown, &data]).await;
    let (mut upstream, _) = setup.upstream();
    assert_eq!(block_in_place(|| upstream.exactly(4)), b"abab");
    upstream.send(OK);
    assert!(response(stream).await.unwrap().ends_with(b"ok"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_request_resets_only_its_stream() {
    let setup = setup(|_, _| {});
    let connection = setup.connect().await;
    for request in [
        head("GET", &[("connection", "close")]),
        head("GET", &[("transfer-encoding", "chunked")]),
        head("GET", &[("host", "other.example")]),
        head("GET", &[("Upper", "case")]),
        head("GET", &[("split", "a\r\nb: c")]),
        head("POST", &[("content-length", "x")]),
        fields(&[(":method", "GET")]),
        frame(1, &[0; 100_000]),
        head("GET", &[])[..9].to_vec(),
    ] {
        assert_eq!(response(send(&connection, &[&request]).await).await, Err(MESSAGE_ERROR));
    }
    assert!(!setup.origin.was_asked());
    let stream = send(&connection, &[&head("GET", &[])]).await;
    setup.upstream().0.send(OK);
    assert!(response(stream).await.unwrap().ends_with(b"ok"));
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_headers_get_431() {
    let mut setup = setup(|_, _| {});
    setup.plan.listeners[0].bounds.head.fields = 3;
    block_in_place(|| setup.front.proxy.apply(&setup.plan)).unwrap();
    let (mut driver, mut client) = h3::client::new(h3_quinn::Connection::new(setup.connect().await))
        .await
        .unwrap();
    tokio::spawn(async move { poll_fn(|cx| driver.poll_close(cx)).await });
    // The authority counts as one field, and so do all cookies together.
    let at_limit = || {
        let request = http::Request::get("https://shop.example/").header("x-a", "1");
        request.header("cookie", "a=1").header("cookie", "b=2")
    };
    let over_limit = at_limit().header("x-b", "2").body(()).unwrap();
    let mut stream = client.send_request(over_limit).await.unwrap();
    stream.finish().await.unwrap();
    let refusal = tokio::time::timeout(TIMEOUT, stream.recv_response()).await.unwrap();
    assert_eq!(refusal.unwrap().status(), 431);
    assert!(!setup.origin.was_asked());
    let mut stream = client.send_request(at_limit().body(()).unwrap()).await.unwrap();
    stream.finish().await.unwrap();
    let (mut upstream, _) = setup.upstream();
    upstream.send(OK);
    assert_eq!(stream.recv_response().await.unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_body_must_match_its_length() {
    let setup = setup(|_, _| {});
    let connection = setup.connect().await;
    for length in ["1", "3"] {
        let stream = send(
            &connection,
            &[&head("POST", &[("content-length", length)]), &frame(0, b"ab")],
        )
        .await;
        assert_eq!(response(stream).await, Err(MESSAGE_ERROR));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_response_does_not_stop_the_upload() {
    let setup = setup(|_, _| {});
    let connection = setup.connect().await;
    let (mut upload, stream) = connection.open_bi().await.unwrap();
    let head = head("POST", &[("content-length", "2000000")]);
    upload.write_all(&head).await.unwrap();
    let (mut upstream, _) = setup.upstream();
    upstream.send("HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno");
    assert!(response(stream).await.unwrap().ends_with(b"no"));
    // This exceeds the stream's window.
    upload.write_all(&frame(0, &vec![0; 2_000_000])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_response_is_reset_and_a_cancelled_request_ends_upstream() {
    let setup = setup(|_, _| {});
    let connection = setup.connect().await;
    let stream = send(&connection, &[&head("GET", &[])]).await;
    setup
        .upstream()
        .0
        .send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n");
    assert!(response(stream).await.is_err());

    let stream = send(&connection, &[&head("GET", &[])]).await;
    let (mut upstream, _) = setup.upstream();
    drop(stream);
    assert_eq!(block_in_place(|| upstream.rest()), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_announces_http3_until_a_reload_disables_it() {
    let mut setup = setup(|_, _| {});
    let alt_svc = async |setup: &Setup| {
        let connector = tokio_rustls::TlsConnector::from(client_config(&setup.ca, None, &["h3", "http/1.1"]));
        let tcp = tokio::net::TcpStream::connect(setup.front.address).await.unwrap();
        let mut tls = connector.connect("localhost".try_into().unwrap(), tcp).await.unwrap();
        tls.write_all(b"CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\nConnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut text = String::new();
        tls.read_to_string(&mut text).await.unwrap();
        header(&text, "alt-svc").map(str::to_owned)
    };
    let expected = format!("h3=\":{}\"; ma=86400", setup.front.address.port());
    assert_eq!(alt_svc(&setup).await, Some(expected));

    let connection = setup.connect().await;
    let stream = send(&connection, &[&head("GET", &[])]).await;
    let (mut upstream, _) = setup.upstream();
    setup.plan.listeners[0].tls.as_mut().unwrap().alpn.pop();
    setup.front.proxy.apply(&setup.plan).unwrap();
    assert_eq!(alt_svc(&setup).await, None);
    upstream.send(OK);
    assert!(response(stream).await.unwrap().ends_with(b"ok"));
    let reason = tokio::time::timeout(TIMEOUT, connection.closed()).await.unwrap();
    assert!(
        matches!(reason, quinn::ConnectionError::ApplicationClosed(_)),
        "{reason}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn http3_is_enabled_again_while_its_connections_drain() {
    let setup = setup(|_, _| {});
    let old = setup.connect().await;
    let slow = send(&old, &[&head("GET", &[])]).await;
    let (mut upstream, _) = setup.upstream();
    let mut disabled = setup.plan.clone();
    disabled.listeners[0].tls.as_mut().unwrap().alpn.pop();
    setup.front.proxy.apply(&disabled).unwrap();
    setup.front.proxy.apply(&setup.plan).unwrap();
    let new = setup.connect().await;
    let stream = send(&new, &[&head("GET", &[])]).await;
    setup.upstream().0.send(OK);
    assert!(response(stream).await.unwrap().ends_with(b"ok"));
    upstream.send(OK);
    assert!(response(slow).await.unwrap().ends_with(b"ok"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_is_required_and_names_the_connection() {
    let setup = setup(|tls, dir| tls.client_ca = Some(dir.join("ca.crt")));
    // A TLS 1.3 client finishes its handshake before the server has judged it.
    if let Ok(connection) = setup.try_connect(None).await {
        tokio::time::timeout(TIMEOUT, connection.closed()).await.unwrap();
    }
    assert_eq!(setup.front.proxy.snapshot().connection_count, 0);
    let connection = setup.try_connect(Some("client")).await.unwrap();
    let _stream = send(&connection, &[&head("GET", &[])]).await;
    let _upstream = setup.upstream();
    let snapshot = setup.front.proxy.snapshot();
    assert_eq!(snapshot.connections[0].identity.as_deref(), Some("client.example"));
    assert_eq!(snapshot.connections[0].spoken, qd_proxy::ConnProtocol::Http3);
}
