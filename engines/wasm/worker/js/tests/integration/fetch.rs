//! Bodies in both directions, outbound requests and content codings.

use std::{
    io::{Read, Write},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use futures::{FutureExt, StreamExt, channel::mpsc, future, stream};
use qd_worker_model::{Body, HandlerError, Headers, NetworkError, Request, Response};

use crate::harness::{Network, TestWorker, eval, get, read, script, wait};

fn handler(body: &str) -> TestWorker {
    TestWorker::new(&format!(
        "export default {{ async fetch(request, env, ctx) {{ {body} }} }}"
    ))
}

fn with_origin(worker: TestWorker, origin: impl Fn(Request) -> Response + Send + Sync + 'static) -> TestWorker {
    TestWorker {
        network: Arc::new(Network(Box::new(move |request| future::ok(origin(request)).boxed()))),
        ..worker
    }
}

fn response(status: u16, headers: &[(&'static str, &'static str)], body: Body) -> Response {
    let headers = headers
        .iter()
        .map(|&(name, value)| (name.into(), value.into()))
        .collect();
    Response {
        status,
        reason: String::new(),
        headers,
        body,
    }
}

fn values<'a>(headers: &'a Headers, name: &str) -> Vec<&'a str> {
    headers
        .iter()
        .filter(|field| field.0 == name)
        .map(|field| str::from_utf8(&field.1).unwrap())
        .collect()
}

fn post(body: Body) -> Request {
    Request {
        method: "POST".into(),
        body,
        ..get("/")
    }
}

fn chunked(data: &[u8], size: usize) -> Body {
    let chunks: Vec<_> = data
        .chunks(size)
        .map(|chunk| Ok(Bytes::copy_from_slice(chunk)))
        .collect();
    Body::Stream {
        length: None,
        chunks: stream::iter(chunks).boxed(),
    }
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn gunzip(data: &[u8]) -> String {
    let mut text = String::new();
    GzDecoder::new(data).read_to_string(&mut text).unwrap();
    text
}

#[test]
fn headers_are_validated_and_cookies_stay_apart() {
    let worker = handler(
        "const headers = new Headers([['Set-Cookie', 'a=1'], ['X', ' é '], ['Content-Length', '99']]);
         headers.append('set-cookie', 'b=2');
         return new Response('hi', { status: 201, headers });",
    );
    let response = worker.send(get("/")).unwrap();
    assert_eq!(response.status, 201);
    assert_eq!(values(&response.headers, "set-cookie"), ["a=1", "b=2"]);
    assert_eq!(values(&response.headers, "x"), ["é"]);
    assert_eq!(values(&response.headers, "content-type"), ["text/plain;charset=UTF-8"]);
    assert!(values(&response.headers, "content-length").is_empty());
    assert_eq!(
        eval(r"new Headers({ a: 'b\r\nc: d' })"),
        "TypeError: Invalid header value."
    );
    assert_eq!(eval(r"new Headers({ 'a\n': 'b' })"), "TypeError: Invalid header name.");
    assert_eq!(
        eval("request.headers.set('a', 'b')"),
        "TypeError: Can't modify immutable headers."
    );
    let body = "const h = new Headers([['b', 'a'], ['a', '1'], ['A', '2']]); return [h.get('a'), h.has('1'), ...h]";
    assert_eq!(eval(body), r#"["1, 2",false,["a","1, 2"],["b","a"]]"#);
}

#[test]
fn bodies_are_read_once_unless_cloned() {
    let worker = TestWorker::new(&script(
        "const copy = request.clone(), before = request.bodyUsed;
         return [await request.json(), await copy.text(), before, request.bodyUsed, await copy.text().catch((e) => e.name)]",
    ));
    let body = read(worker.send(post(chunked("[\"é\"]".as_bytes(), 1))).unwrap().body).unwrap();
    assert_eq!(
        str::from_utf8(&body).unwrap(),
        r#"[["é"],"[\"é\"]",false,true,"TypeError"]"#
    );
}

#[test]
fn an_untouched_body_is_passed_on_without_a_copy() {
    static DATA: &[u8] = b"payload";
    for body in [
        "return fetch(request)",
        "return fetch('http://origin.test/', request)",
        "const r = await fetch(new Request(request, { headers: { a: 'b' } })); return new Response(r.body, r)",
    ] {
        let worker = with_origin(handler(body), |request| {
            assert!(values(&request.headers, "host").is_empty());
            response(200, &[], request.body)
        });
        let body = worker.send(post(Body::Full(Bytes::from_static(DATA)))).unwrap().body;
        assert!(matches!(body, Body::Full(data) if data.as_ptr() == DATA.as_ptr()));
    }
}

#[test]
fn a_transform_streams_both_ways() {
    let worker = handler(
        "const transform = (chunk, out) => out.enqueue(chunk.map((byte) => byte - 32));
         return new Response(request.body.pipeThrough(new TransformStream({ transform })))",
    );
    let (sender, chunks) = mpsc::unbounded();
    let response = worker
        .send(post(Body::Stream {
            length: None,
            chunks: chunks.boxed(),
        }))
        .unwrap();
    let Body::Stream { mut chunks, .. } = response.body else {
        panic!("not a stream")
    };
    for text in ["one", "two"] {
        sender.unbounded_send(Ok(text.into())).unwrap();
        assert_eq!(wait(chunks.next()), Some(Ok(text.to_uppercase().into())));
    }
    sender.unbounded_send(Err(NetworkError("reset".into()))).unwrap();
    assert!(wait(chunks.next()).unwrap().is_err());
}

#[test]
fn a_slow_client_holds_back_the_producer_and_cancels_it() {
    let worker = handler(
        "let count = 0;
         return new Response(new ReadableStream({
           pull(out) { count++; out.enqueue(new Uint8Array(1000)) },
           async cancel() { await scheduler.wait(1); console.log('cancelled', count < 20) } }))",
    );
    let Body::Stream { mut chunks, .. } = worker.send(get("/")).unwrap().body else {
        panic!("not a stream")
    };
    for _ in 0..5 {
        assert_eq!(wait(chunks.next()).unwrap().unwrap().len(), 1000);
    }
    drop(chunks);
    assert_eq!(worker.wait_for_log("cancelled"), "cancelled true");
}

#[test]
fn a_failed_stream_is_truncated() {
    for (pull, message) in [
        ("throw new Error('broken')", "Uncaught Error: broken"),
        ("out.enqueue('text')", "did not return bytes"),
        ("await new Promise(() => {})", "never finish a body"),
        ("new ArrayBuffer(2 ** 30)", "memory limit"),
    ] {
        let worker = handler(&format!(
            "return new Response(new ReadableStream({{ async pull(out) {{ await scheduler.wait(1); {pull} }} }}))"
        ));
        assert!(read(worker.send(get("/")).unwrap().body).is_err(), "{pull}");
        worker.wait_for_log(message);
    }
}

#[test]
fn an_unread_request_body_is_dropped_with_the_request() {
    let (sender, chunks) = mpsc::unbounded();
    let worker = handler("globalThis.kept = request; return new Response()");
    worker
        .send(post(Body::Stream {
            length: None,
            chunks: chunks.boxed(),
        }))
        .unwrap();
    assert!(wait(async {
        while !sender.is_closed() {
            tokio::task::yield_now().await;
        }
        sender.unbounded_send(Ok(Bytes::new())).is_err()
    }));
}

#[test]
fn redirects_are_followed() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    let worker = TestWorker::new(&script(
        "const r = await fetch('http://a.test/307#x', { method: 'post', body: 'data', headers: { authorization: 'k' } });
         const manual = await fetch('http://a.test/307', { redirect: 'manual' });
         return [r.url, r.redirected, r.statusText, manual.status, await fetch('http://a.test/loop').catch(String)]",
    ));
    let worker = with_origin(
        worker,
        move |Request {
                  method,
                  url,
                  headers,
                  body,
              }| {
            let data = if let Body::Full(data) = body {
                data
            } else {
                Bytes::new()
            };
            log.lock()
                .unwrap()
                .push(format!("{method} {url} {} {data:?}", headers.len()));
            match url.rsplit('/').next().unwrap() {
                "307" => response(307, &[("Location", "/303")], Body::Empty),
                "303" => response(303, &[("Location", "//b.test/end")], Body::Empty),
                "loop" => response(302, &[("Location", "loop")], Body::Empty),
                _ => response(200, &[], Body::Empty),
            }
        },
    );
    let expected = r#"["http://b.test/end",true,"OK",307,"TypeError: Too many redirects: http://a.test/loop"]"#;
    assert_eq!(worker.text("/"), expected);
    let expected = [
        r#"POST http://a.test/307 2 b"data""#,
        r#"POST http://a.test/303 2 b"data""#,
        r#"GET http://b.test/end 0 b"""#,
    ];
    assert_eq!(seen.lock().unwrap()[..3], expected);
}

#[test]
fn a_signal_aborts_a_request_and_its_body() {
    let body = "await (await fetch('http://a.test/', { signal: AbortSignal.timeout(20) })).text()";
    let silent = Arc::new(Network(Box::new(|_| future::pending().boxed())));
    assert!(
        TestWorker {
            network: silent,
            ..TestWorker::new(&script(body))
        }
        .text("/")
        .starts_with("TimeoutError")
    );
    let stalled = |_| {
        response(
            200,
            &[],
            Body::Stream {
                length: None,
                chunks: stream::pending().boxed(),
            },
        )
    };
    assert!(
        with_origin(TestWorker::new(&script(body)), stalled)
            .text("/")
            .starts_with("TimeoutError")
    );
    assert_eq!(eval("await fetch('http://a.test/')"), "TypeError: no network");
    assert_eq!(
        eval("await fetch('file:///x')"),
        "TypeError: Fetch API cannot load: file:///x"
    );
}

#[test]
fn content_encoding_stays_true_to_the_body() {
    let text = "all work and no play ".repeat(10_000);
    let packed = gzip(text.as_bytes());
    let run = |body: &str| {
        let packed = packed.clone();
        let worker = handler(&format!("const r = await fetch('http://a.test/'); {body}"));
        let origin = move |_| response(200, &[("Content-Encoding", "gzip")], chunked(&packed, 7));
        let response = with_origin(worker, origin).send(get("/")).unwrap();
        (
            values(&response.headers, "content-encoding").join(","),
            read(response.body).unwrap(),
        )
    };
    assert_eq!(run("return r"), ("gzip".into(), packed.clone()));
    assert_eq!(run("return new Response(r.body)"), (String::new(), text.clone().into()));
    assert_eq!(
        run("return new Response(r.body, { headers: { 'content-encoding': 'br' } })"),
        run("return new Response(await r.text())")
    );
    let (coding, data) = run("return new Response(await r.text() + '!', r)");
    assert_eq!((coding, gunzip(&data)), ("gzip".into(), format!("{text}!")));
    assert_eq!(
        run("return new Response('raw', { headers: r.headers, encodeBody: 'manual' })").1,
        b"raw"
    );
}

#[test]
fn brotli_is_decoded_and_damage_is_an_error() {
    let run = |coding: &'static str, data: Vec<u8>| {
        let worker = TestWorker::new(&script("return (await fetch('http://a.test/')).text()"));
        with_origin(worker, move |_| {
            response(200, &[("content-encoding", coding)], chunked(&data, 1))
        })
        .text("/")
    };
    assert_eq!(run("br", b"\x0b\x02\x80hello\x03".to_vec()), "\"hello\"");
    assert!(run("br", b"\x0b\x02\x80hel".to_vec()).starts_with("TypeError: cannot decompress"));
    assert!(run("gzip", gzip(b"hello")[..16].to_vec()).starts_with("TypeError: cannot decompress"));
    assert_eq!(run("gzip", Vec::new()), "\"\"");
}

#[test]
fn an_exception_can_pass_the_request_through() {
    let body = "ctx.passThroughOnException(); throw new Error('boom')";
    let worker = with_origin(handler(body), |request| {
        response(200, &[], Body::Full(request.url.into()))
    });
    assert_eq!(worker.text("/a"), "http://worker.test/a");
    worker.wait_for_log("boom");
    assert_eq!(handler(body).send(get("/")).err(), Some(HandlerError::Exception));
}
