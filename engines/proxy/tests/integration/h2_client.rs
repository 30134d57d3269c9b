//! HTTP/2 clients, with upstreams of either protocol.

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, client::SendRequest};
use http::{HeaderMap, Method, Request, Response};
use qd_proxy::plan::{Forward, UpstreamProtocol};
use tokio::net::TcpStream;

use crate::harness::*;

pub(crate) async fn connect(front: &Front) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(front.address).await.unwrap();
    let (send, connection) = h2::client::Builder::new()
        .enable_push(false)
        // An unread stream must not exhaust the connection window.
        .initial_connection_window_size(1 << 20)
        .handshake(stream)
        .await
        .unwrap();
    tokio::spawn(async move {
        let _ = connection.await;
    });
    send.ready().await.unwrap()
}

fn request(method: &str, path: &str) -> http::request::Builder {
    Request::builder().method(method).uri(format!("http://h.example{path}"))
}

type Answer = tokio::task::JoinHandle<Result<Response<RecvStream>, h2::Error>>;

/// Sends a request; the answer is waited for aside.
async fn ask(client: &mut SendRequest<Bytes>, request: Request<()>, end: bool) -> (Answer, SendStream<Bytes>) {
    let mut ready = client.clone().ready().await.unwrap();
    let (answer, send) = ready.send_request(request, end).unwrap();
    (tokio::spawn(answer), send)
}

async fn body(recv: &mut RecvStream) -> Result<(String, Option<HeaderMap>), h2::Error> {
    let mut all = Vec::new();
    while let Some(data) = recv.data().await {
        let data = data?;
        recv.flow_control().release_capacity(data.len()).unwrap();
        all.extend_from_slice(&data);
    }
    Ok((String::from_utf8(all).unwrap(), recv.trailers().await?))
}

fn h1_front(origin: &Origin) -> Front {
    front_with(origin, |p| p.clusters[0].protocol = UpstreamProtocol::Http1)
}

/// Plays the upstream on a thread of its own, since its calls block.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_headers_get_431() {
    let origin = Origin::new();
    let front = front_with(&origin, |plan| {
        plan.clusters[0].protocol = UpstreamProtocol::Http1;
        plan.listeners[0].bounds.head.fields = 3;
    });
    let mut client = connect(&front).await;
    // The authority counts as one field, and so do all cookies together.
    let at_limit = || {
        let request = request("GET", "/").header("x-a", "1");
        request.header("cookie", "a=1").header("cookie", "b=2")
    };
    let (answer, _) = ask(&mut client, at_limit().header("x-b", "2").body(()).unwrap(), true).await;
    assert_eq!(answer.await.unwrap().unwrap().status(), 431);
    assert!(!origin.was_asked());
    let (answer, _) = ask(&mut client, at_limit().body(()).unwrap(), true).await;
    let _upstream = aside(move || {
        let mut upstream = origin.accept();
        upstream.head();
        upstream.send(OK);
        upstream
    })
    .await;
    assert_eq!(answer.await.unwrap().unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_becomes_one_of_http_1() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let ask_for = request("GET", "/a%2F?b")
        .header("cookie", "a=1")
        .header("cookie", "b=2")
        .header("te", "trailers")
        .header("x-raw", http::HeaderValue::from_bytes(b"\xff").unwrap())
        .body(())
        .unwrap();
    let (answer, _) = ask(&mut client, ask_for, true).await;
    let asked = aside(move || {
        let mut upstream = origin.accept();
        let asked = upstream.head();
        upstream.send("HTTP/1.1 200 OK\r\nConnection: X-A\r\nX-A: 1\r\nKeep-Alive: 1\r\nSet-Cookie: a\r\nSet-Cookie: b\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-T: 1\r\n\r\n");
        asked
    })
    .await;
    assert!(asked.starts_with("GET /a%2F?b HTTP/1.1\r\n"), "{asked}");
    assert_eq!(headers(&asked, "host"), ["h.example"]);
    assert_eq!(headers(&asked, "cookie"), ["a=1; b=2"]);
    assert_eq!(header(&asked, "te"), Some("trailers"));
    assert_eq!(header(&asked, "x-raw"), Some("\u{ff}"));
    assert!(header(&asked, "via").unwrap().starts_with("2.0 qd-"));
    let mut answer = answer.await.unwrap().unwrap();
    for gone in ["connection", "x-a", "keep-alive", "transfer-encoding"] {
        assert!(!answer.headers().contains_key(gone), "{gone}");
    }
    assert_eq!(answer.headers().get_all("set-cookie").iter().count(), 2);
    let (text, trailers) = body(answer.body_mut()).await.unwrap();
    assert_eq!((text.as_str(), trailers.unwrap()["x-t"].as_bytes()), ("ok", &b"1"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_inherits_nothing_from_the_one_before() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let first = request("POST", "/1").header("x-first", "1").header("content-length", 3);
    let (response, mut send) = ask(&mut client, first.body(()).unwrap(), false).await;
    send.send_data(Bytes::from_static(b"one"), true).unwrap();
    let mut upstream = tokio::task::block_in_place(|| origin.accept());
    assert_eq!(tokio::task::block_in_place(|| upstream.message()).1, "one");
    upstream.send("HTTP/1.1 201 Created\r\nX-First: 1\r\nContent-Length: 1\r\n\r\n1");
    assert_eq!(body(response.await.unwrap().unwrap().body_mut()).await.unwrap().0, "1");

    let second = request("POST", "/2").header("content-length", 4);
    let (response, mut send) = ask(&mut client, second.body(()).unwrap(), false).await;
    send.send_data(Bytes::from_static(b"next"), true).unwrap();
    let (head, text) = tokio::task::block_in_place(|| upstream.message());
    assert!(head.starts_with("POST /2 "), "{head}");
    assert_eq!((header(&head, "x-first"), text.as_str()), (None, "next"));
    upstream.send(OK);
    let mut response = response.await.unwrap().unwrap();
    assert_eq!(
        (response.status().as_u16(), response.headers().get("x-first")),
        (200, None)
    );
    assert_eq!(body(response.body_mut()).await.unwrap().0, "ok");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_without_a_length_becomes_chunks_and_trailers_follow() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let (answer, mut send) = ask(&mut client, request("POST", "/").body(()).unwrap(), false).await;
    send.send_data(Bytes::from_static(b"hello"), false).unwrap();
    let mut trailers = HeaderMap::new();
    trailers.insert("x-sum", http::HeaderValue::from_static("1"));
    send.send_trailers(trailers).unwrap();
    let (asked, text) = aside(move || {
        let mut upstream = origin.accept();
        let asked = upstream.head();
        let text = upstream.until("\r\n\r\n");
        upstream.send("HTTP/1.1 204 No Content\r\n\r\n");
        (asked, text)
    })
    .await;
    assert_eq!(header(&asked, "transfer-encoding"), Some("chunked"));
    assert_eq!(text, "5\r\nhello\r\n0\r\nx-sum: 1\r\n\r\n");
    let answer = answer.await.unwrap().unwrap();
    assert_eq!(answer.status(), 204);
    assert!(answer.body().is_end_stream());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_length_stays_a_length_and_no_body_is_none() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let sized = request("PUT", "/").header("content-length", "3").body(()).unwrap();
    let (answer, mut send) = ask(&mut client, sized, false).await;
    send.send_data(Bytes::from_static(b"abc"), true).unwrap();
    let mut upstream = aside(move || {
        let mut upstream = origin.accept();
        let (asked, text) = upstream.message();
        assert_eq!((header(&asked, "transfer-encoding"), text.as_str()), (None, "abc"));
        upstream.send(OK);
        upstream
    })
    .await;
    assert_eq!(body(answer.await.unwrap().unwrap().body_mut()).await.unwrap().0, "ok");
    let (answer, _) = ask(&mut client, request("POST", "/").body(()).unwrap(), true).await;
    aside(move || {
        assert_eq!(header(&upstream.head(), "content-length"), Some("0"));
        upstream.send("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nab");
        // and goes: five were announced
    })
    .await;
    // The reset may overtake the head.
    let error = match answer.await.unwrap() {
        Ok(mut answer) => body(answer.body_mut()).await.unwrap_err(),
        Err(error) => error,
    };
    assert!(error.is_reset(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_by_the_client_reaches_the_upstream() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let (answer, mut send) = ask(&mut client, request("POST", "/").body(()).unwrap(), false).await;
    let mut upstream = aside(move || {
        let mut upstream = origin.accept();
        upstream.head();
        upstream
    })
    .await;
    send.send_reset(Reason::CANCEL);
    aside(move || {
        let rest = upstream.rest();
        assert!(!rest.contains("0\r\n\r\n"), "{rest}");
    })
    .await;
    assert!(answer.await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interim_answers_are_passed_on() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let client = connect(&front).await;
    let mut ready = client.ready().await.unwrap();
    let (mut answer, _) = ready.send_request(request("GET", "/").body(()).unwrap(), true).unwrap();
    aside(move || {
        let mut upstream = origin.accept();
        upstream.head();
        upstream.send("HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n");
        upstream.send(OK);
    })
    .await;
    let early = std::future::poll_fn(|cx| answer.poll_informational(cx)).await;
    let early = early.unwrap().unwrap();
    assert_eq!(
        (early.status().as_u16(), early.headers()["link"].as_bytes()),
        (103, &b"a"[..])
    );
    assert_eq!(answer.await.unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_hosts_are_one_too_many() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let two = request("GET", "/").header("host", "other.example").body(()).unwrap();
    let (answer, _) = ask(&mut client, two, true).await;
    assert_eq!(answer.await.unwrap().unwrap().status(), 400);
    assert!(!origin.was_asked());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_streams_are_served_side_by_side() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let mut answers = Vec::new();
    for n in 0..50 {
        let (answer, _) = ask(&mut client, request("GET", &format!("/{n}")).body(()).unwrap(), true).await;
        answers.push((n, answer));
    }
    aside(move || {
        let mut upstreams: Vec<Wire> = (0..50).map(|_| origin.accept()).collect();
        for upstream in upstreams.iter_mut().rev() {
            let asked = upstream.head();
            let path = asked.split(' ').nth(1).unwrap();
            upstream.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{path}",
                path.len()
            ));
        }
    })
    .await;
    for (n, answer) in answers {
        let text = body(answer.await.unwrap().unwrap().body_mut()).await.unwrap().0;
        assert_eq!(text, format!("/{n}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_is_a_tunnel() {
    let origin = Origin::new();
    let front = front_with(&origin, |p| p.listeners[0].forward = Forward::On);
    let mut client = connect(&front).await;
    let mut tunnel = Request::new(());
    *tunnel.method_mut() = Method::CONNECT;
    *tunnel.uri_mut() = origin.address.to_string().parse().unwrap();
    let (answer, mut send) = ask(&mut client, tunnel, false).await;
    let mut upstream = aside(move || origin.accept()).await;
    let mut answer = answer.await.unwrap().unwrap();
    assert_eq!(answer.status(), 200);
    send.send_data(Bytes::from_static(b"ping"), true).unwrap();
    aside(move || {
        assert_eq!(upstream.rest(), "ping");
        upstream.send("pong");
    })
    .await;
    assert_eq!(body(answer.body_mut()).await.unwrap().0, "pong");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_stream_does_not_hold_the_others_up() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = connect(&front).await;
    let (stalled, _) = ask(&mut client, request("GET", "/big").body(()).unwrap(), true).await;
    let origin = aside(move || {
        let mut upstream = origin.accept();
        upstream.head();
        std::thread::spawn(move || {
            upstream.send("HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n");
            // As much as anyone takes.
            while std::io::Write::write_all(&mut upstream.stream, &[0; 65536]).is_ok() {}
        });
        origin
    })
    .await;
    let _stalled = stalled.await.unwrap().unwrap();
    let (answer, _) = ask(&mut client, request("GET", "/small").body(()).unwrap(), true).await;
    aside(move || {
        let mut upstream = origin.accept();
        upstream.head();
        upstream.send(OK);
    })
    .await;
    assert_eq!(body(answer.await.unwrap().unwrap().body_mut()).await.unwrap().0, "ok");
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = u32::try_from(payload.len()).unwrap().to_be_bytes()[1..].to_vec();
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
    out
}

fn raw(front: &Front) -> Wire {
    let mut client = front.connect();
    client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    client.send(frame(4, 0, 0, &[]));
    client
}

/// `GET /` of `h`, in HPACK without compression.
const HEADERS: &[u8] = b"\x82\x86\x84\x41\x01h";

/// Writes until the other end closes; whether it did before `most` pieces.
fn floods(client: &mut Wire, most: usize, mut piece: impl FnMut(usize) -> Vec<u8>) -> bool {
    let mut reader = client.stream.try_clone().unwrap();
    std::thread::spawn(move || {
        // Keep reading, so that the proxy never blocks on a write.
        let mut chunk = [0; 65536];
        while std::io::Read::read(&mut reader, &mut chunk).is_ok_and(|n| n > 0) {}
    });
    (0..most).any(|n| std::io::Write::write_all(&mut client.stream, &piece(n)).is_err())
}

#[test]
fn a_flood_of_resets_ends_the_connection() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = raw(&front);
    let ended = floods(&mut client, 200_000, |n| {
        let stream = u32::try_from(n * 2 + 1).unwrap();
        [frame(1, 5, stream, HEADERS), frame(3, 0, stream, &[0, 0, 0, 8])].concat()
    });
    assert!(ended);
}

#[test]
fn a_flood_of_continuations_ends_the_connection() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = raw(&front);
    client.send(frame(1, 1, 1, HEADERS));
    let field = [&b"\x00\x03abc\x7f\x81\x01"[..], &[b'x'; 256][..]].concat();
    assert!(floods(&mut client, 100_000, |_| frame(9, 0, 1, &field)));
}

#[test]
fn control_bytes_in_a_value_never_reach_an_upstream_of_http_1() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    for evil in [&b"a\r\nx: y"[..], b"a\nb", b"a\0b"] {
        let mut client = raw(&front);
        let mut block = HEADERS.to_vec();
        block.extend_from_slice(b"\x00\x03abc");
        block.push(u8::try_from(evil.len()).unwrap());
        block.extend_from_slice(evil);
        client.send(frame(1, 5, 1, &block));
        // A stream error or the end of the connection, whichever: then a request that is sound is tried.
        client.send(frame(6, 0, 0, &[0; 8]));
        let mut head = client.exactly(9);
        while ![3, 7].contains(&head[3]) && head[3] != 6 {
            let n = usize::from(head[1]) << 8 | usize::from(head[2]);
            client.exactly(n);
            head = client.exactly(9);
        }
        assert!(!origin.was_asked(), "{evil:?}");
    }
}

#[test]
fn an_empty_body_with_a_length_is_not_sent_in_chunks() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let mut client = raw(&front);
    // `content-length: 0`, and the end of the stream in a frame of its own.
    client.send([frame(1, 4, 1, &[HEADERS, b"\x5c\x010"].concat()), frame(0, 1, 1, &[])].concat());
    let head = origin.accept().head();
    assert_eq!(headers(&head, "content-length"), ["0"]);
    assert_eq!(header(&head, "transfer-encoding"), None);
}

#[test]
fn an_idle_connection_gets_goaway_and_is_closed() {
    let origin = Origin::new();
    let front = front_with(&origin, |plan| {
        plan.listeners[0].bounds.idle_timeout = std::time::Duration::from_millis(50);
    });
    let mut client = front.connect();
    client.send([&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat());
    let goaway = frame(7, 0, 0, &[0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]);
    let goaway = String::from_iter(goaway.into_iter().map(char::from));
    assert!(client.rest().contains(&goaway));
}

/// The `h2` crate's HPACK is the reference. The tables of both directions overflow many times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn header_compression_agrees_with_another_implementation() {
    let origin = Origin::new();
    let front = h1_front(&origin);
    let (mut client, mut upstream) = (connect(&front).await, None);
    let names = [
        "accept",
        "accept-charset",
        "accept-encoding",
        "accept-language",
        "accept-ranges",
        "age",
        "allow",
        "access-control-allow-origin",
        "authorization",
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-location",
        "content-range",
        "content-type",
        "cookie",
        "date",
        "etag",
        "expires",
        "from",
        "if-match",
        "if-modified-since",
        "if-none-match",
        "if-range",
        "if-unmodified-since",
        "last-modified",
        "link",
        "location",
        "range",
        "referer",
        "refresh",
        "retry-after",
        "server",
        "set-cookie",
        "strict-transport-security",
        "user-agent",
        "vary",
        "www-authenticate",
        "x-one",
        "x-two",
    ];
    for round in 0..16_usize {
        // Half of the values repeat. The others contain every byte from 0x20 on, except DEL.
        let value = |index: usize| {
            let byte = (0x20 + (index / 2 + round * 20) % 224) as u8;
            let byte = if index.is_multiple_of(2) || byte == 0x7f {
                b'-'
            } else {
                byte
            };
            [&b"aaaaaaaaaaaaaaaa"[..], &[byte], b"a"].concat()
        };
        let (mut sent, mut reply) = (request("GET", "/"), b"HTTP/1.1 204 No Content\r\n".to_vec());
        for (index, name) in names.into_iter().enumerate() {
            sent = sent.header(name, value(index));
            reply.extend([name.as_bytes(), b": ", &value(index), b"\r\n"].concat());
        }
        let (response, _) = ask(&mut client, sent.body(()).unwrap(), true).await;
        let head = tokio::task::block_in_place(|| {
            let upstream = upstream.get_or_insert_with(|| origin.accept());
            let head = upstream.head();
            upstream.send([&reply[..], b"\r\n"].concat());
            head
        });
        let response = response.await.unwrap().unwrap();
        for (index, name) in names.into_iter().enumerate() {
            let text = String::from_iter(value(index).into_iter().map(char::from));
            assert_eq!(headers(&head, name), [text.as_str()], "{name}");
            assert_eq!(response.headers()[name].as_bytes(), value(index), "{name}");
        }
    }
}
