//! WebSockets of Workers: invalid input, limits and HTTP/2. `tests/real/worker/worker_sockets.py` compares with workerd.

use bytes::Bytes;
use h2::ext::Protocol;

use crate::{
    h2_client,
    harness::{Front, Origin, Wire, header, start, status},
    workers::{Project, get, wait_for_log},
};

const SERVER: &str = "
    if (path == '/count') return new Response(count);
    if (path == '/pass') return fetch(request);
    const [client, server] = Object.values(new WebSocketPair());
    server.accept();
    server.addEventListener('close', (event) => console.log(`closed with ${event.code}`));
    server.addEventListener('error', (event) => console.log(event.message));
    server.addEventListener('message', ({ data }) => {
      if (data == 'loop') for (;;);
      if (data == 'work') for (const end = performance.now() + 30; performance.now() < end;);
      if (data != 'flood') return server.send(data);
      const chunk = new Uint8Array(1 << 20);
      for (let i = 0; i < 100; i++) server.send(chunk);
    });
    count++;
    return new Response(null, { status: 101, webSocket: client });";
const RESTARTED: u16 = 1012;

fn serve(project: &Project) -> Front {
    start(&project.plan("limits: {cpu: 60s}", ""))
}

fn request(front: &Front, path: &str) -> Wire {
    let mut client = front.connect();
    client.send(format!(
        "GET {path} HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    ));
    client
}

fn connect(front: &Front) -> Wire {
    let mut client = request(front, "/");
    let accept = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
    assert_eq!(header(&client.head(), "sec-websocket-accept"), Some(accept));
    client
}

/// Returns a short frame with a mask that changes nothing.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    [&[first, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload].concat()
}

fn assert_echo(client: &mut Wire, text: &str) {
    client.send(frame(0x81, text.as_bytes()));
    assert_eq!(client.exactly(2), [0x81, text.len() as u8]);
    assert_eq!(client.exactly(text.len()), text.as_bytes());
}

/// Skips large messages, and returns the code of the Close frame that ends the connection.
fn close_code(client: &mut Wire) -> u16 {
    loop {
        let head = client.exactly(2);
        if head == [0x82, 127] {
            let length = u64::from_be_bytes(client.exactly(8).try_into().unwrap());
            client.exactly(length as usize);
            continue;
        }
        assert_eq!(head[0], 0x88);
        let payload = client.exactly(head[1].into());
        assert_eq!(client.rest(), "");
        return u16::from_be_bytes([payload[0], payload[1]]);
    }
}

#[test]
fn invalid_frames_close_only_their_socket() {
    let project = Project::new(SERVER);
    let front = serve(&project);
    let mut other = connect(&front);
    let too_large = [&[0x82, 0xff][..], &((32_u64 << 20) + 1).to_be_bytes(), &[0; 4]].concat();
    for (bytes, code) in [
        (b"\x81\x01a".to_vec(), 1002),
        (frame(0xc1, b"a"), 1002),
        (frame(0x83, b"a"), 1002),
        (frame(0x80, b"a"), 1002),
        ([frame(0x01, b"a"), frame(0x81, b"b")].concat(), 1002),
        (frame(0x09, b"a"), 1002),
        (frame(0x88, b"\x03"), 1002),
        (frame(0x88, &1006_u16.to_be_bytes()), 1002),
        (frame(0x81, b"\xff"), 1007),
        (too_large, 1009),
    ] {
        let mut client = connect(&front);
        client.send(&bytes);
        assert_eq!(close_code(&mut client), code, "{bytes:?}");
    }
    wait_for_log(&front, "console", "Message is too large");
    assert_echo(&mut other, "still open");
    drop(other);
    wait_for_log(&front, "console", "closed with 1006");
}

#[test]
fn a_close_frame_is_echoed_if_the_worker_does_not_reply() {
    let project = Project::new(SERVER);
    let front = serve(&project);
    let mut client = connect(&front);
    client.send(frame(0x88, &4000_u16.to_be_bytes()));
    assert_eq!(close_code(&mut client), 4000);
    wait_for_log(&front, "console", "closed with 4000");
}

#[test]
fn a_client_that_does_not_read_loses_its_socket_without_a_restart() {
    let project = Project::new(SERVER);
    let front = serve(&project);
    let mut client = connect(&front);
    client.send(frame(0x81, b"flood"));
    wait_for_log(&front, "console", "closed with 1013");
    assert_eq!(close_code(&mut client), 1013);
    assert_eq!(get(&front, "/count").1, "1");
}

#[test]
fn the_cpu_limit_applies_to_each_event() {
    let project = Project::new(SERVER);
    let front = start(&project.plan("limits: {cpu: 1s}", ""));
    let (mut client, mut other) = (connect(&front), connect(&front));
    (0..45).for_each(|_| assert_echo(&mut client, "work"));
    client.send(frame(0x81, b"loop"));
    assert_eq!(
        (close_code(&mut client), close_code(&mut other)),
        (RESTARTED, RESTARTED)
    );
    wait_for_log(&front, "limit", "CPU limit");
    assert_echo(&mut connect(&front), "new isolate");
}

#[test]
fn a_new_plan_closes_sockets_only_if_it_replaces_the_worker() {
    let project = Project::new(SERVER);
    let front = start(&project.plan("", ""));
    let mut client = connect(&front);
    front.proxy.apply(&project.plan("allowFetch: 10.0.0.0/8", "")).unwrap();
    assert_echo(&mut client, "kept");
    front.proxy.apply(&project.plan("vars: {A: x}", "")).unwrap();
    assert_eq!(close_code(&mut client), RESTARTED);
}

#[test]
fn an_origin_must_complete_the_handshake() {
    let (project, origin) = (Project::new(SERVER), Origin::new());
    let front = project.serve_before(&origin);
    let mut client = request(&front, "/pass");
    let mut upstream = origin.accept();
    assert_eq!(header(&upstream.head(), "upgrade"), Some("websocket"));
    upstream.send("HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\n");
    assert_eq!(status(&client.head()), 500);
    wait_for_log(&front, "exception", "invalid WebSocket handshake");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extended_connect_reaches_a_worker() {
    let project = Project::new(SERVER);
    let front = serve(&project);
    let request = http::Request::connect("http://h/")
        .header("sec-websocket-version", "13")
        .extension(Protocol::from_static("websocket"));
    let mut client = h2_client::connect(&front).await.ready().await.unwrap();
    let (response, mut send) = client.send_request(request.body(()).unwrap(), false).unwrap();
    let response = response.await.unwrap();
    assert_eq!(response.status(), 200);
    send.send_data(Bytes::from(frame(0x81, b"hi")), false).unwrap();
    assert_eq!(response.into_body().data().await.unwrap().unwrap(), &b"\x81\x02hi"[..]);
}
