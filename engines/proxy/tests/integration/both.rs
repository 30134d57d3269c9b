//! Cases from the HTTP/1 modules, repeated with HTTP/2 at either end.

use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use http::{Method, Request, Response, StatusCode, header::HeaderMap};
use qd_proxy::plan::UpstreamProtocol;

use crate::{
    h2_client::connect,
    h2_server::{handler, upstream_with},
    harness::*,
};

const SHORT: Duration = Duration::from_millis(60);

fn get(path: &str) -> http::request::Builder {
    Request::builder().uri(format!("http://h.example{path}"))
}

/// Sends a bodiless request and returns the response.
async fn ask(client: &SendRequest<Bytes>, request: Request<()>) -> (http::response::Parts, Vec<u8>) {
    let mut ready = client.clone().ready().await.unwrap();
    let (answer, _) = ready.send_request(request, true).unwrap();
    let (head, mut recv) = answer.await.unwrap().into_parts();
    let mut all = Vec::new();
    while let Some(data) = recv.data().await {
        let data = data.unwrap();
        recv.flow_control().release_capacity(data.len()).unwrap();
        all.extend_from_slice(&data);
    }
    (head, all)
}

fn cause(headers: &HeaderMap) -> Option<&str> {
    headers.get("l5d-proxy-error").and_then(|v| v.to_str().ok())
}

/// Runs an HTTP/1 upstream that maps each path to a raw response.
fn answering(origin: Origin, answer: impl Fn(&str) -> String + Send + 'static) {
    std::thread::spawn(move || {
        while let Some(mut wire) = origin.try_accept(TIMEOUT) {
            let head = wire.head();
            let path = head.split(' ').nth(1).unwrap().to_owned();
            let _gone = std::io::Write::write_all(&mut wire.stream, answer(&path).as_bytes());
            if path == "/silent" {
                wire.rest();
            }
        }
    });
}

/// Bodiless responses have no body, whatever their Content-Length.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn head_204_and_304_have_no_body_for_clients_of_http_2() {
    let origin = Origin::new();
    let front = front_with(&origin, |p| p.clusters[0].protocol = UpstreamProtocol::Http1);
    answering(origin, |path| match path {
        "/head" => "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\n".to_owned(),
        other => format!("HTTP/1.1 {} X\r\nConnection: close\r\n\r\n", &other[1..]),
    });
    let client = connect(&front).await;
    let head = get("/head").method(Method::HEAD).body(()).unwrap();
    let (head, body) = ask(&client, head).await;
    assert_eq!((head.status.as_u16(), body.len()), (200, 0));
    assert_eq!(head.headers["content-length"], "5");
    for status in [204, 304] {
        let (head, body) = ask(&client, get(&format!("/{status}")).body(()).unwrap()).await;
        assert_eq!((head.status.as_u16(), body.len()), (status, 0));
        assert!(!head.headers.contains_key("connection"));
    }
}

/// Streams refused by GOAWAY are resent on another connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_goodbye_of_the_upstream_costs_no_request() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = qd_proxy::plan::Address::Tcp("127.0.0.1".to_owned(), listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        // Each connection serves three requests, then sends GOAWAY.
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(stream).await.unwrap();
                let mut served = 0;
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    served += 1;
                    if served == 3 {
                        connection.graceful_shutdown();
                    }
                    let _gone = respond.send_response(Response::new(()), true);
                }
            });
        }
    });
    let bind = qd_proxy::plan::Bind::Tcp("127.0.0.1:0".parse().unwrap());
    let mut plan = qd_proxy::Plan::simple(vec![bind], vec![to]);
    plan.clusters[0].protocol = UpstreamProtocol::Http2;
    let front = start(&plan);
    let client = connect(&front).await;
    // Sequential, because a concurrent request could be refused repeatedly and resends are limited.
    for n in 0..40 {
        let (head, _) = ask(&client, get(&format!("/{n}")).body(()).unwrap()).await;
        assert_eq!(head.status, StatusCode::OK);
    }
}

/// Idle and upstream timeouts apply to HTTP/2 clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silence_ends_for_clients_of_http_2_too() {
    let origin = Origin::new();
    let front = front_with(&origin, |p| {
        p.clusters[0].protocol = UpstreamProtocol::Http1;
        p.listeners[0].routes[0].timeout = Some(SHORT);
        p.listeners[0].bounds.idle_timeout = Duration::from_millis(300);
    });
    answering(origin, |_| String::new());
    let client = connect(&front).await;
    let (head, _) = ask(&client, get("/silent").body(()).unwrap()).await;
    assert_eq!((head.status.as_u16(), cause(&head.headers)), (504, Some("timeout")));
    // A connection without streams is closed.
    let proxy = front.proxy.clone();
    let gone = move || eventually("it is closed", || proxy.snapshot().connection_count == 0);
    tokio::task::spawn_blocking(gone).await.unwrap();
    drop(client);
}

/// Header limits, connection reuse and latency metrics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounds_pools_and_numbers_hold_for_http_2_at_both_ends() {
    let answers = handler(async |_, mut respond| {
        let mut send = respond.send_response(Response::new(()), false).unwrap();
        send.send_data(Bytes::from_static(b"a"), false).unwrap();
        // Latency is measured to the end of the response.
        tokio::time::sleep(SHORT).await;
        send.send_data(Bytes::from_static(b"b"), true).unwrap();
    });
    let front = upstream_with(h2::server::Builder::new(), answers).await;
    let client = connect(&front).await;
    for n in 0..3 {
        let (head, body) = ask(&client, get(&format!("/{n}")).body(()).unwrap()).await;
        assert_eq!((head.status.as_u16(), body.as_slice()), (200, &b"ab"[..]));
    }
    let large = get("/large").header("x-large", "b".repeat(70_000)).body(()).unwrap();
    let (head, _) = ask(&client, large).await;
    assert_eq!(head.status.as_u16(), 431);
    let proxy = front.proxy.clone();
    let counted = move || {
        eventually("all are counted", || proxy.snapshot().totals.requests >= 3);
        let s = proxy.snapshot();
        assert_eq!((s.endpoints[0].connects, s.endpoints[0].requests), (1, 3));
        let route = s.routes.iter().find(|r| r.requests >= 3).unwrap();
        let p50 = route.effective.p50_ms.unwrap();
        assert!(p50 >= SHORT.as_secs_f64() * 900.0, "{p50}");
    };
    tokio::task::spawn_blocking(counted).await.unwrap();
}
