//! Tests of a session, frame by frame and without sockets.

mod differential;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use bytes::Bytes;
use h2::Reason;
use parking_lot::Mutex;
use qd_proxy_wire::ResponseHead;
use rand::{RngExt, SeedableRng};

use super::{
    DownH2, Session,
    frame::{self, *},
    hpack::Decoder,
    receive::{MAX_EARLY_RESETS, MAX_EMPTY_FRAMES, MAX_STREAM_ERRORS},
    session::{CONNECTION_WINDOW, SHUTDOWN_PING, STREAM_WINDOW},
};
use crate::{
    protocol::side::{BufferedBody, Filled, Sink, Source},
    protocol::translate::Untranslatable,
};

const MAX_STREAMS: u32 = 8;
const MAX_HEAD_BYTES: usize = 1024;
const GET: &str = ":method=GET|:scheme=http|:path=/|:authority=h";
const FULL_FRAME: &[u8] = &[b'x'; MAX_PAYLOAD_BYTES];

/// A frame that the session sent.
#[derive(Debug, PartialEq)]
enum Sent {
    Headers(u32, String, bool),
    Data(u32, usize, bool),
    Reset(u32, Reason),
    Window(u32, u32),
    GoAway(u32, Reason),
    Other(u8, u8),
}

/// Encodes `name=value|…` as literals.
fn block(fields: &str) -> Vec<u8> {
    let encode = |field: &str| {
        let (name, value) = field.split_once('=').unwrap();
        [
            &[0, name.len() as u8],
            name.as_bytes(),
            &[value.len() as u8],
            value.as_bytes(),
        ]
        .concat()
    };
    fields.split('|').flat_map(encode).collect()
}

struct Client {
    session: Arc<Mutex<Session>>,
    decoder: Decoder,
}

impl Client {
    fn new() -> Client {
        let mut session = Session::new(MAX_STREAMS, MAX_HEAD_BYTES);
        assert_eq!(session.receive(PREFACE), PREFACE.len());
        session.output.clear();
        Client {
            session: Arc::new(Mutex::new(session)),
            decoder: Decoder::default(),
        }
    }

    fn send(&self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let mut bytes = Vec::new();
        frame::write(&mut bytes, kind, flags, stream, payload);
        assert_eq!(self.session.lock().receive(&bytes), bytes.len());
    }

    fn send_headers(&self, stream: u32, flags: u8, fields: &str) {
        self.send(HEADERS, flags | END_HEADERS, stream, &block(fields));
    }

    fn send_setting(&self, id: u16, value: u32) {
        self.send(SETTINGS, 0, 0, &[&id.to_be_bytes()[..], &value.to_be_bytes()].concat());
    }

    fn cancel(&self, stream: u32) {
        self.send(RST_STREAM, 0, stream, &8u32.to_be_bytes());
    }

    fn accept(&self) -> Vec<DownH2> {
        let mut requests = Vec::new();
        self.session.lock().take_requests(&mut requests);
        let handle = |request| DownH2::new(Arc::clone(&self.session), request, None);
        requests.into_iter().map(handle).collect()
    }

    fn open(&self, stream: u32, flags: u8, fields: &str) -> DownH2 {
        self.send_headers(stream, flags, fields);
        self.accept().pop().unwrap()
    }

    /// Opens a stream and starts its response.
    fn download(&mut self, stream: u32) -> DownH2 {
        let mut down = self.open(stream, END_STREAM, GET);
        down.send_head(&ResponseHead::new(200), false).unwrap();
        self.received();
        down
    }

    fn received(&mut self) -> Vec<Sent> {
        let (mut output, mut sent, mut offset) = (Vec::new(), Vec::new(), 0);
        let (mut fragments, mut is_last) = (Vec::new(), false);
        self.session.lock().take_output(&mut output);
        while let Some(frame) = Frame::parse(&output[offset..]).unwrap() {
            offset += HEADER_BYTES + frame.payload.len();
            let word = |index: usize| u32::from_be_bytes(frame.payload.as_chunks().0[index]);
            sent.push(match frame.kind {
                HEADERS | CONTINUATION => {
                    assert_eq!(frame.kind == HEADERS, fragments.is_empty());
                    fragments.extend_from_slice(frame.payload);
                    is_last |= frame.has(END_STREAM);
                    if !frame.has(END_HEADERS) {
                        continue;
                    }
                    let mut fields = Vec::new();
                    let mut on_field =
                        |n: &[u8], v: &[u8]| fields.push(format!("{}={}", n.escape_ascii(), v.escape_ascii()));
                    self.decoder
                        .decode(&std::mem::take(&mut fragments), usize::MAX, &mut on_field)
                        .unwrap();
                    Sent::Headers(frame.stream, fields.join("|"), std::mem::take(&mut is_last))
                }
                DATA => Sent::Data(frame.stream, frame.payload.len(), frame.has(END_STREAM)),
                RST_STREAM => Sent::Reset(frame.stream, word(0).into()),
                WINDOW_UPDATE => Sent::Window(frame.stream, word(0)),
                GOAWAY => Sent::GoAway(word(0), word(1).into()),
                kind => Sent::Other(kind, frame.flags),
            });
        }
        assert_eq!(offset, output.len());
        sent
    }

    /// Returns the reason of the GOAWAY that closed the session.
    fn failure(&mut self) -> Option<Reason> {
        match self.received().pop() {
            Some(Sent::GoAway(_, reason)) if self.session.lock().is_closed() => Some(reason),
            _ => None,
        }
    }
}

fn noop() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

/// Writes as much of a body as the stream takes, up to `length` bytes, and returns the amount.
fn write(down: &mut DownH2, length: usize) -> usize {
    let Poll::Ready(room) = down.poll_room(&mut noop()) else {
        return 0;
    };
    let length = room.unwrap().min(length);
    down.put(&mut BufferedBody(Bytes::from(vec![0; length])), length)
        .unwrap();
    length
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Registers a stream that cannot send, and returns a function that reports whether it was woken.
fn wait_for_room(down: &mut DownH2) -> impl Fn() -> bool + use<> {
    let flag = Arc::new(WakeFlag::default());
    let waker = Waker::from(Arc::clone(&flag));
    assert!(down.poll_room(&mut Context::from_waker(&waker)).is_pending());
    move || flag.0.load(Ordering::Relaxed)
}

#[test]
fn a_request_may_be_padded_fragmented_and_split_at_any_byte() {
    let encoded = block(":method=PUT|:scheme=https|:path=/a?b|:authority=h|cookie=a|host=H|x=1|cookie=b");
    let (first, second) = encoded.split_at(5);
    let mut bytes = PREFACE.to_vec();
    let payload = [&[2, 0, 0, 0, 0, 9], first, &[0, 0]].concat();
    frame::write(&mut bytes, HEADERS, PADDED | HAS_PRIORITY, 1, &payload);
    frame::write(&mut bytes, CONTINUATION, END_HEADERS, 1, second);
    frame::write(&mut bytes, 0xfa, 0xff, 1, b"unknown");
    frame::write(&mut bytes, DATA, PADDED, 1, b"\x01body\0");
    frame::write(&mut bytes, HEADERS, END_HEADERS | END_STREAM, 1, &block("t=1"));
    let (client, mut offset) = (Client::new(), 0);
    *client.session.lock() = Session::new(MAX_STREAMS, MAX_HEAD_BYTES);
    for end in 0..=bytes.len() {
        offset += client.session.lock().receive(&bytes[offset..end]);
    }
    let mut down = client.accept().pop().unwrap();
    let (head, mut text) = (&down.request_mut().unwrap().head, Vec::new());
    head.write_line(&mut text);
    head.fields.write(&mut text);
    assert_eq!(text, b"PUT /a?b HTTP/1.1\r\nhost: h\r\nx: 1\r\ncookie: a; b\r\n");
    assert!(matches!(down.poll_fill(&mut noop()), Poll::Ready(Ok(Filled::Data(4)))));
    assert_eq!(down.take(4), "body");
    let end = down.poll_fill(&mut noop());
    assert!(matches!(end, Poll::Ready(Ok(Filled::End(Some(trailers)))) if trailers.get(b"t").unwrap() == b"1"));
}

#[test]
fn malformed_requests_are_reset_and_reach_no_task() {
    let extra = [
        "X=1",
        "a b=1",
        "a:b=1",
        "=1",
        "x=a\r\ny: b",
        "x=\0",
        "connection=close",
        "transfer-encoding=chunked",
        "upgrade=x",
        "keep-alive=1",
        "proxy-connection=x",
        "te=gzip",
        ":path=/",
        ":status=200",
        ":protocol=x",
        ":x=1",
        "content-length=1",
        "content-length=+0",
        "content-length=",
        "content-length=0, 0",
        "content-length=1|content-length=0",
        "content-length=18446744073709551616",
    ];
    let replaced = [
        ("GET", "GET /x"),
        ("GET", ""),
        ("GET", "CONNECT"),
        ("=/", "="),
        ("=/", "=?a"),
        ("=/", "=#a"),
        ("=/", "=/a b"),
        ("=/", "=/\r\n"),
        ("=/", "=http://x/"),
        ("y=h", "y=h\r\nx"),
        ("y=h", "y=h/x"),
        ("=http", "=a b"),
        (":method=GET|", ""),
        (":scheme=http|", ""),
        (":path=/|", ""),
        (":path", "x=1|:path"),
        ("GET", "CONNECT|:protocol=a\r\nb: c"),
    ];
    let extra = extra.map(|field| format!("{GET}|{field}"));
    let mut client = Client::new();
    for (stream, fields) in (1..)
        .step_by(2)
        .zip(extra.into_iter().chain(replaced.map(|(a, b)| GET.replace(a, b))))
    {
        client.send_headers(stream, END_STREAM, &fields);
        assert_eq!(
            client.received(),
            [Sent::Reset(stream, Reason::PROTOCOL_ERROR)],
            "{fields:?}"
        );
        assert!(client.accept().is_empty());
    }
}

#[test]
fn a_missing_or_conflicting_host_is_an_error_of_the_request() {
    for fields in [
        ":method=GET|:scheme=http|:path=/",
        ":method=GET|:scheme=http|:path=/|host=h|host=h",
        ":method=GET|:scheme=http|:path=/|:authority=h|host=other",
        ":method=CONNECT|host=h:1",
    ] {
        let mut down = Client::new().open(1, END_STREAM, fields);
        assert_eq!(
            down.request_mut().unwrap().error,
            Some(Untranslatable::Host),
            "{fields}"
        );
    }
}

#[test]
fn invalid_frames_close_the_connection_and_abort_its_streams() {
    let (protocol, size, flow) = (
        Reason::PROTOCOL_ERROR,
        Reason::FRAME_SIZE_ERROR,
        Reason::FLOW_CONTROL_ERROR,
    );
    let request = block(GET);
    let cases: &[(u8, u8, u32, &[u8], Reason)] = &[
        (DATA, 0, 0, b"x", protocol),
        (DATA, 0, 2, b"x", protocol),
        (DATA, 0, 5, b"x", protocol),
        (DATA, PADDED, 3, b"\x02x", protocol),
        (DATA, 0, 3, &[0; MAX_PAYLOAD_BYTES + 1], size),
        (HEADERS, END_HEADERS, 1, &request, protocol),
        (HEADERS, END_HEADERS, 4, &request, protocol),
        (HEADERS, HAS_PRIORITY, 5, b"1234", size),
        (HEADERS, END_HEADERS, 5, b"\x80", Reason::COMPRESSION_ERROR),
        (CONTINUATION, END_HEADERS, 3, b"", protocol),
        (PRIORITY, 0, 3, b"1234", size),
        (RST_STREAM, 0, 5, &[0; 4], protocol),
        (PUSH_PROMISE, END_HEADERS, 3, &[0, 0, 0, 2], protocol),
        (SETTINGS, 0, 3, b"", protocol),
        (SETTINGS, 0, 0, &[0; 5], size),
        (SETTINGS, ACK, 0, &[0; 6], size),
        (SETTINGS, 0, 0, &[0, 2, 0, 0, 0, 2], protocol),
        (SETTINGS, 0, 0, &[0, 4, 0x80, 0, 0, 0], flow),
        (SETTINGS, 0, 0, &[0, 5, 0, 0, 0x3f, 0xff], protocol),
        (PING, 0, 3, &[0; 8], protocol),
        (GOAWAY, 0, 3, &[0; 8], protocol),
        (WINDOW_UPDATE, 0, 0, &[0; 4], protocol),
        (WINDOW_UPDATE, 0, 5, &[0, 0, 0, 1], protocol),
        (WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff], flow),
    ];
    for &(kind, flags, stream, payload, reason) in cases {
        let mut client = Client::new();
        let mut down = client.open(3, 0, GET);
        client.send(kind, flags, stream, payload);
        assert_eq!(client.failure(), Some(reason), "type {kind} on stream {stream}");
        assert!(matches!(down.poll_fill(&mut noop()), Poll::Ready(Err(_))));
    }
    let mut client = Client::new();
    client.send(HEADERS, 0, 1, &request);
    client.send(PING, 0, 0, &[0; 8]);
    assert_eq!(client.failure(), Some(protocol));
}

#[test]
fn an_invalid_body_never_looks_complete() {
    let (trailers, pseudo, large) = (block("t=1"), block(":path=/"), block(&["t=1"; 32].join("|")));
    let last = END_HEADERS | END_STREAM;
    let cases: [(&str, u8, u8, &[u8]); 6] = [
        ("3", DATA, 0, b"abcd"),
        ("3", DATA, END_STREAM, b"ab"),
        ("3", HEADERS, last, &trailers),
        ("0", HEADERS, END_HEADERS, &trailers),
        ("0", HEADERS, last, &pseudo),
        ("0", HEADERS, last, &large),
    ];
    for (length, kind, flags, payload) in cases {
        let mut client = Client::new();
        let mut down = client.open(1, 0, &format!("{GET}|content-length={length}"));
        client.send(kind, flags, 1, payload);
        client.send(DATA, END_STREAM, 1, b"");
        assert_eq!(client.received(), [Sent::Reset(1, Reason::PROTOCOL_ERROR)]);
        assert!(matches!(down.poll_fill(&mut noop()), Poll::Ready(Err(_))));
    }
}

#[test]
fn floods_close_the_connection_exactly_at_their_limits() {
    let check = |limit: usize, step: &dyn Fn(&Client, u32)| {
        let (mut client, limit) = (Client::new(), limit as u32);
        (0..limit).for_each(|round| step(&client, round * 2 + 1));
        assert_eq!(client.failure(), None);
        step(&client, limit * 2 + 1);
        assert_eq!(client.failure(), Some(Reason::ENHANCE_YOUR_CALM));
    };
    check(MAX_EARLY_RESETS, &|client, stream| {
        client.send_headers(stream, END_STREAM, GET);
        client.cancel(stream);
    });
    check(MAX_STREAM_ERRORS, &|client, stream| {
        let _down = client.open(stream, END_STREAM, GET);
        client.send(WINDOW_UPDATE, 0, stream, &MAX_U31.to_be_bytes());
    });
    check(MAX_STREAM_ERRORS + MAX_STREAMS as usize, &|client, stream| {
        client.send_headers(stream, END_STREAM, GET);
    });
    check(MAX_EMPTY_FRAMES, &|client, stream| {
        let _down = client.open(stream, 0, GET);
        client.send(DATA, 0, stream, b"");
    });
    // HEADERS and five CONTINUATION frames.
    check(6, &|client, round| {
        client.send(if round == 1 { HEADERS } else { CONTINUATION }, 0, 1, b"")
    });
}

#[test]
fn streams_beyond_the_limit_are_refused_but_update_the_table() {
    let mut client = Client::new();
    let _open = Vec::from_iter((0..MAX_STREAMS).map(|n| client.open(n * 2 + 1, 0, GET)));
    client.send(HEADERS, END_HEADERS, 101, b"\x82\x86\x84\x41\x03new");
    client.send(DATA, 0, 101, b"in flight");
    client.send_headers(101, END_STREAM, "t=1");
    assert_eq!(client.received(), [Sent::Reset(101, Reason::REFUSED_STREAM)]);
    client.cancel(1);
    client.send(HEADERS, END_HEADERS, 103, b"\x82\x86\x84\xbe");
    assert_eq!(client.accept()[0].request_mut().unwrap().head.host().unwrap(), b"new");
}

#[test]
fn reset_streams_get_no_task_and_their_running_tasks_are_bounded() {
    let mut client = Client::new();
    client.send_headers(1, END_STREAM, GET);
    client.cancel(1);
    assert!(client.accept().is_empty() && !client.session.lock().has_streams());
    let mut running = Vec::new();
    for stream in (3..).step_by(2).take(MAX_STREAMS as usize + MAX_EARLY_RESETS + 1) {
        running.push(client.open(stream, END_STREAM, GET));
        client.cancel(stream);
    }
    assert!(running.iter_mut().all(|down| down.poll_gone(&mut noop()).is_ready()));
    client.send_headers(101, END_STREAM, GET);
    running.pop();
    let _accepted = client.open(103, END_STREAM, GET);
    assert_eq!(client.received(), [Sent::Reset(101, Reason::REFUSED_STREAM)]);
}

#[test]
fn a_large_head_gets_431_and_a_compression_bomb_closes_the_connection() {
    let mut client = Client::new();
    // One entry of 133 bytes, and references to it.
    let repeated = |count| [&block(GET), &b"\x40\x01x\x64"[..], &[b'v'; 100], &vec![0xbe; count]].concat();
    client.send(HEADERS, END_HEADERS, 1, &repeated(6));
    let response = Sent::Headers(1, ":status=431".into(), true);
    assert_eq!(client.received(), [response, Sent::Reset(1, Reason::NO_ERROR)]);
    assert!(client.accept().is_empty());
    client.send(HEADERS, END_HEADERS | END_STREAM, 3, &repeated(5));
    assert_eq!(client.accept().len(), 1);
    client.send(HEADERS, END_HEADERS, 5, &repeated(30));
    assert_eq!(client.failure(), Some(Reason::ENHANCE_YOUR_CALM));
}

#[test]
fn input_pauses_while_acknowledgements_are_unsent() {
    for (kind, payload) in [(PING, &[0; 8][..]), (SETTINGS, &[])] {
        let mut client = Client::new();
        let is_paused = (0..30_000).any(|_| {
            client.send(kind, 0, 0, payload);
            !client.session.lock().wants_input()
        });
        assert!(is_paused);
        assert!(client.received().iter().all(|sent| *sent == Sent::Other(kind, ACK)));
        assert!(client.session.lock().wants_input());
    }
}

/// Sends a whole stream window of DATA.
fn fill_window(client: &Client, stream: u32) {
    (0..STREAM_WINDOW as usize / FULL_FRAME.len()).for_each(|_| client.send(DATA, 0, stream, FULL_FRAME));
}

#[test]
fn unread_bodies_are_bounded_by_both_windows() {
    let mut client = Client::new();
    let _open = [1, 3, 5, 7, 9].map(|stream| client.open(stream, 0, GET));
    fill_window(&client, 1);
    assert_eq!(client.received(), []);
    client.send(DATA, 0, 1, b"x");
    assert_eq!(client.received(), [Sent::Reset(1, Reason::FLOW_CONTROL_ERROR)]);
    [3, 5, 7].into_iter().for_each(|stream| fill_window(&client, stream));
    assert_eq!(client.failure(), Some(Reason::FLOW_CONTROL_ERROR));
}

#[test]
fn consumed_and_abandoned_bytes_return_to_the_windows() {
    let mut client = Client::new();
    let [mut reader, mut second, third, fourth] = [1, 3, 5, 7].map(|stream| client.open(stream, 0, GET));
    // Small frames are joined.
    (0..1000).for_each(|_| client.send(DATA, 0, 1, b"x"));
    assert!(matches!(
        reader.poll_fill(&mut noop()),
        Poll::Ready(Ok(Filled::Data(1000)))
    ));
    reader.consume(1000);
    assert_eq!(client.received(), []);
    [3, 5, 7].into_iter().for_each(|stream| fill_window(&client, stream));
    (0..15).for_each(|_| client.send(DATA, 0, 1, FULL_FRAME));
    // The collected bytes become due when the windows run out, although nothing more was consumed.
    client.send(DATA, 0, 1, &FULL_FRAME[1000..]);
    assert_eq!(client.received(), [Sent::Window(0, 1000), Sent::Window(1, 1000)]);
    assert!(second.poll_fill(&mut noop()).is_ready());
    drop((second, third, fourth, reader));
    let increment = |sent| {
        if let Sent::Window(0, increment) = sent {
            increment
        } else {
            0
        }
    };
    let returned: u32 = client.received().into_iter().map(increment).sum();
    assert_eq!(returned, CONNECTION_WINDOW - 1000);
}

#[test]
fn sending_follows_the_stream_window_through_changes_of_settings() {
    let mut client = Client::new();
    client.send_setting(INITIAL_WINDOW_SIZE, 10);
    let mut down = client.download(1);
    assert_eq!(write(&mut down, 100), 10);
    let is_woken = wait_for_room(&mut down);
    client.send_setting(INITIAL_WINDOW_SIZE, 4);
    client.send(WINDOW_UPDATE, 0, 1, &6u32.to_be_bytes());
    assert!(!is_woken());
    client.send_setting(INITIAL_WINDOW_SIZE, 7);
    assert!(is_woken());
    assert_eq!(write(&mut down, 100), 3);
}

#[test]
fn blocked_streams_take_turns_and_an_idle_one_passes_its_turn_on() {
    let mut client = Client::new();
    client.send_setting(INITIAL_WINDOW_SIZE, MAX_U31);
    let mut streams = [1, 3, 5].map(|stream| client.download(stream));
    assert_eq!(write(&mut streams[0], 1 << 20), 65_535);
    let sizes = [16_384, 16_384, 16_384, 16_383];
    assert_eq!(client.received(), sizes.map(|size| Sent::Data(1, size, false)));
    let [first, idle, last] = streams.each_mut().map(wait_for_room);
    let park = |client: &Client| client.session.lock().park(Waker::noop().clone());
    park(&client);
    assert!(!first());
    client.send(WINDOW_UPDATE, 0, 0, &(1u32 << 20).to_be_bytes());
    park(&client);
    assert_eq!([first(), idle(), last()], [true, false, false]);
    // The output buffer is the limit now.
    assert_eq!(write(&mut streams[0], 1 << 20), 65_536);
    let first = wait_for_room(&mut streams[0]);
    park(&client);
    assert!(!idle());
    client.received();
    park(&client);
    park(&client);
    assert_eq!([first(), idle(), last()], [false, true, true]);
}

#[test]
fn a_large_response_head_is_continued_and_has_no_connection_fields() {
    let (mut client, mut head, value) = (Client::new(), ResponseHead::new(201), "~".repeat(40_000));
    head.fields.push(b"Connection", b"close");
    head.fields.push(b"X-Large", value.as_bytes());
    client.open(1, END_STREAM, GET).send_head(&head, true).unwrap();
    assert_eq!(
        client.received(),
        [Sent::Headers(1, format!(":status=201|x-large={value}"), true)]
    );
}

#[test]
fn dropping_a_stream_resets_what_is_incomplete() {
    let mut client = Client::new();
    drop(client.download(1));
    assert_eq!(client.received(), [Sent::Reset(1, Reason::CANCEL)]);
    client.open(3, 0, GET).send_head(&ResponseHead::new(204), true).unwrap();
    client.send(DATA, 0, 3, b"in flight");
    assert_eq!(client.received()[1..], [Sent::Reset(3, Reason::NO_ERROR)]);
    client.download(5).end(None).unwrap();
    assert_eq!(client.received(), [Sent::Data(5, 0, true)]);
    client.send(DATA, 0, 5, b"late");
    assert_eq!(client.received(), [Sent::Reset(5, Reason::STREAM_CLOSED)]);
}

#[test]
fn graceful_shutdown_serves_requests_in_flight() {
    let mut client = Client::new();
    let is_closed = |client: &Client| {
        let mut session = client.session.lock();
        session.close_if_drained();
        session.is_closed()
    };
    client.session.lock().shut_down();
    assert_eq!(
        client.received(),
        [Sent::GoAway(MAX_U31, Reason::NO_ERROR), Sent::Other(PING, 0)]
    );
    assert!(!is_closed(&client));
    let mut in_flight = client.download(1);
    client.send(PING, ACK, 0, &SHUTDOWN_PING);
    client.send_headers(3, 0, GET);
    client.send(DATA, END_STREAM, 3, b"too late");
    assert_eq!(client.received(), [Sent::GoAway(1, Reason::NO_ERROR)]);
    assert!(client.accept().is_empty() && !is_closed(&client));
    in_flight.end(None).unwrap();
    drop(in_flight);
    assert!(is_closed(&client));

    // The client's own GOAWAY also waits for streams.
    let mut client = Client::new();
    let down = client.download(1);
    client.send(GOAWAY, 0, 0, &[0; 8]);
    assert!(!is_closed(&client));
    drop(down);
    assert!(is_closed(&client));
}

#[test]
fn corrupted_input_yields_valid_output_and_leaks_no_stream() {
    let mut valid = Vec::new();
    frame::write(&mut valid, SETTINGS, 0, 0, &[0, 4, 0, 0, 1, 0]);
    for stream in [1, 3, 5] {
        frame::write(
            &mut valid,
            HEADERS,
            PADDED,
            stream,
            b"\x01\x83\x86\x84\x41\x82\x1c\x64\0",
        );
        frame::write(
            &mut valid,
            CONTINUATION,
            END_HEADERS,
            stream,
            b"\x5c\x013\x40\x01x\x01y\xbe",
        );
        frame::write(&mut valid, DATA, PADDED, stream, b"\x01abc\0");
        frame::write(&mut valid, WINDOW_UPDATE, 0, stream, &[0, 0, 0, 1]);
        frame::write(&mut valid, HEADERS, END_HEADERS | END_STREAM, stream, b"\xbe");
    }
    let (mut rng, mut served) = (rand::rngs::StdRng::seed_from_u64(1), 0);
    for _ in 0..3000 {
        let (mut client, mut input) = (Client::new(), valid.clone());
        for _ in 0..rng.random_range(1..4) {
            input[rng.random_range(0..valid.len())] ^= 1 << rng.random_range(0..8);
        }
        assert!(client.session.lock().receive(&input) <= input.len());
        for mut down in client.accept() {
            down.send_head(&ResponseHead::new(200), true).unwrap();
            served += 1;
        }
        client.received();
        assert!(!client.session.lock().has_streams());
    }
    assert!(served > 1000, "{served}");
}
