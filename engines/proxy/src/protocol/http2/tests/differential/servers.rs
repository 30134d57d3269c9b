//! Both servers behind one interface, each with an application that records what it receives.

use std::{collections::BTreeMap, task::Poll, time::Duration};

use bytes::Bytes;
use futures::FutureExt;
use h2::{RecvStream, SendStream, server::SendResponse};
use qd_proxy_wire::{Fields, RequestHead, ResponseHead};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

/// A request as the application has seen it so far.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Delivery {
    /// `None` if the host is missing or ambiguous.
    pub(super) head: Option<String>,
    pub(super) body: Vec<u8>,
    /// Set at the end of the body, and empty without trailers.
    pub(super) trailers: Option<String>,
    pub(super) is_aborted: bool,
}

pub(super) type Deliveries = BTreeMap<u32, Delivery>;

pub(super) trait Server {
    fn receive(&mut self, input: &[u8]);
    /// Runs the server and its application once, and returns the output. Bodies stay unread unless `reads`.
    fn run(&mut self, deliveries: &mut Deliveries, reads: bool) -> Vec<u8>;
    fn respond(&mut self, id: u32, head: &ResponseHead, body: Bytes, trailers: Option<Fields>);
    /// Drops the application's handle.
    fn release(&mut self, id: u32);
}

/// Formats fields by name, because `h2` keeps only the order of those with the same name.
fn format_fields(fields: &Fields) -> String {
    let mut fields = Vec::from_iter(fields.iter());
    fields.sort_by_key(|(name, _)| *name);
    // Equal lengths may be merged (RFC 9110, section 8.6, through RFC 9113, section 8.1.1).
    fields.dedup_by(|a, b| a == b && a.0 == b"content-length");
    let format = |(name, value): &(&[u8], &[u8])| format!("{}={}|", name.escape_ascii(), value.escape_ascii());
    fields.iter().map(format).collect()
}

fn format_head(head: &RequestHead, protocol: Option<&[u8]>) -> String {
    let (method, target) = (head.method().escape_ascii(), head.target().escape_ascii());
    format!("{method} {target} {protocol:?} {}", format_fields(&head.fields))
}

pub(super) struct OurServer {
    client: Client,
    input: Vec<u8>,
    streams: BTreeMap<u32, DownH2>,
    responses: BTreeMap<u32, (BufferedBody, Option<Fields>)>,
}

impl OurServer {
    pub(super) fn new() -> OurServer {
        let client = Client::new();
        *client.session.lock() = Session::new(MAX_STREAMS, MAX_HEAD_BYTES);
        OurServer {
            client,
            input: PREFACE.to_vec(),
            streams: BTreeMap::new(),
            responses: BTreeMap::new(),
        }
    }
}

impl Server for OurServer {
    fn receive(&mut self, input: &[u8]) {
        let mut session = self.client.session.lock();
        if session.wants_input() {
            self.input.extend_from_slice(input);
            self.input.drain(..session.receive(&self.input));
        }
    }

    fn run(&mut self, deliveries: &mut Deliveries, reads: bool) -> Vec<u8> {
        for mut down in self.client.accept() {
            down.tunnel();
            let request = down.request_mut().unwrap();
            let head = format_head(&request.head, request.protocol.as_deref());
            deliveries.entry(request.stream).or_default().head = request.error.is_none().then_some(head);
            self.streams.insert(request.stream, down);
        }
        self.streams.retain(|id, down| {
            let delivery = deliveries.get_mut(id).unwrap();
            while reads
                && delivery.trailers.is_none()
                && let Poll::Ready(Ok(filled)) = down.poll_fill(&mut noop())
            {
                match filled {
                    Filled::Data(length) => delivery.body.extend_from_slice(&down.take(length)),
                    Filled::End(trailers) => delivery.trailers = Some(format_fields(&trailers.unwrap_or_default())),
                }
            }
            delivery.is_aborted = down.poll_gone(&mut noop()).is_ready();
            if !delivery.is_aborted
                && let Some((body, trailers)) = self.responses.get_mut(id)
            {
                if let Poll::Ready(capacity) = down.poll_room(&mut noop()) {
                    let length = capacity.unwrap().min(body.0.len());
                    down.put(body, length).unwrap();
                }
                if body.0.is_empty() {
                    down.end(trailers.take().map(Box::new)).unwrap();
                }
            }
            !delivery.is_aborted
        });
        let (mut session, mut output) = (self.client.session.lock(), Vec::new());
        session.close_if_drained();
        session.take_output(&mut output);
        output
    }

    fn respond(&mut self, id: u32, head: &ResponseHead, body: Bytes, trailers: Option<Fields>) {
        let is_last = body.is_empty() && trailers.is_none();
        self.streams.get_mut(&id).unwrap().send_head(head, is_last).unwrap();
        self.responses.insert(id, (BufferedBody(body), trailers));
    }

    fn release(&mut self, id: u32) {
        self.streams.remove(&id);
    }
}

type H2Stream = (RecvStream, SendResponse<Bytes>, Option<SendStream<Bytes>>);

pub(super) struct H2Server {
    client: DuplexStream,
    connection: Option<h2::server::Connection<DuplexStream, Bytes>>,
    streams: BTreeMap<u32, H2Stream>,
    responses: BTreeMap<u32, (Bytes, Option<Fields>)>,
}

impl H2Server {
    pub(super) fn new() -> H2Server {
        let (mut client, server) = tokio::io::duplex(usize::MAX);
        client.write_all(PREFACE).now_or_never().unwrap().unwrap();
        let handshake = h2::server::Builder::new()
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(MAX_HEAD_BYTES as u32)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .enable_connect_protocol()
            // The results must not depend on the clock.
            .reset_stream_duration(Duration::MAX)
            .handshake(server);
        H2Server {
            client,
            connection: Some(handshake.now_or_never().unwrap().unwrap()),
            streams: BTreeMap::new(),
            responses: BTreeMap::new(),
        }
    }
}

impl Server for H2Server {
    fn receive(&mut self, input: &[u8]) {
        if self.connection.is_some() {
            self.client.write_all(input).now_or_never().unwrap().unwrap();
        }
    }

    fn run(&mut self, deliveries: &mut Deliveries, reads: bool) -> Vec<u8> {
        while let Some(connection) = &mut self.connection
            && let Poll::Ready(next) = connection.poll_accept(&mut noop())
        {
            let Some(Ok((request, respond))) = next else {
                self.connection = None;
                break;
            };
            let (id, (mut parts, body)) = (respond.stream_id().as_u32(), request.into_parts());
            let protocol = parts.extensions.remove::<h2::ext::Protocol>();
            if protocol.is_some() {
                parts.method = http::Method::GET;
            }
            let mut head = RequestHead::default();
            let translated = translate::request_from_h2(&parts, &mut head).ok();
            deliveries.entry(id).or_default().head =
                translated.map(|()| format_head(&head, protocol.as_ref().map(AsRef::as_ref)));
            self.streams.insert(id, (body, respond, None));
        }
        self.streams.retain(|id, (body, respond, response)| {
            let delivery = deliveries.get_mut(id).unwrap();
            while reads && let Poll::Ready(Some(Ok(data))) = body.poll_data(&mut noop()) {
                delivery.body.extend_from_slice(&data);
                body.flow_control().release_capacity(data.len()).unwrap();
            }
            if reads
                && delivery.trailers.is_none()
                && let Poll::Ready(Ok(trailers)) = body.poll_trailers(&mut noop())
            {
                delivery.trailers = Some(format_fields(&translate::fields(&trailers.unwrap_or_default())));
            }
            let reset = match response {
                Some(response) => response.poll_reset(&mut noop()),
                None => respond.poll_reset(&mut noop()),
            };
            delivery.is_aborted = reset.is_ready() || self.connection.is_none();
            if !delivery.is_aborted
                && let Some((response, (body, trailers))) = response.as_mut().zip(self.responses.get_mut(id))
            {
                response.reserve_capacity(body.len());
                let data = body.split_to(response.capacity().min(body.len()));
                if !data.is_empty() {
                    response.send_data(data, body.is_empty() && trailers.is_none()).unwrap();
                }
                if let Some(trailers) = trailers.take_if(|_| body.is_empty()) {
                    response.send_trailers(translate::map(&trailers)).unwrap();
                }
            }
            !delivery.is_aborted
        });
        let mut output = Vec::new();
        while let Some(Ok(1..)) = self.client.read_buf(&mut output).now_or_never() {}
        output
    }

    fn respond(&mut self, id: u32, head: &ResponseHead, body: Bytes, trailers: Option<Fields>) {
        let (_, respond, response) = self.streams.get_mut(&id).unwrap();
        let (head, is_last) = (
            translate::response_to_h2(head).unwrap(),
            body.is_empty() && trailers.is_none(),
        );
        *response = Some(respond.send_response(head, is_last).unwrap());
        self.responses.insert(id, (body, trailers));
    }

    fn release(&mut self, id: u32) {
        self.streams.remove(&id);
    }
}

/// A response as the client has seen it so far, whatever its division into frames.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Response {
    fields: String,
    body: Vec<u8>,
    pub(super) is_complete: bool,
}

/// Everything that must be equal for both servers.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Transcript {
    pub(super) deliveries: Deliveries,
    pub(super) responses: BTreeMap<u32, Response>,
    /// The type and payload of each acknowledgement.
    acknowledgements: Vec<(u8, Vec<u8>)>,
}

/// A server's strongest reaction to one step.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Accepted,
    Reset(u32, Reason),
    Closed(Reason),
}

/// A server, and the client's view of it.
pub(super) struct Peer {
    pub(super) server: Box<dyn Server>,
    pub(super) transcript: Transcript,
    pub(super) outcome: Outcome,
    /// The sum of the WINDOW_UPDATE frames of each stream. Their timing is free (RFC 9113, section 5.2.1).
    pub(super) credit: BTreeMap<u32, usize>,
    decoder: Decoder,
}

impl Peer {
    pub(super) fn new(server: impl Server + 'static) -> Peer {
        Peer {
            server: Box::new(server),
            transcript: Transcript::default(),
            outcome: Outcome::Accepted,
            credit: BTreeMap::new(),
            decoder: Decoder::default(),
        }
    }

    /// Runs the server until it has nothing more to send.
    pub(super) fn settle(&mut self, reads: bool) {
        loop {
            // The second run sends what the application caused in the first.
            let output = [(); 2]
                .map(|()| self.server.run(&mut self.transcript.deliveries, reads))
                .concat();
            let mut rest = &output[..];
            if rest.is_empty() {
                return;
            }
            while !rest.is_empty() {
                let frame = Frame::parse(rest).unwrap().unwrap();
                rest = &rest[HEADER_BYTES + frame.payload.len()..];
                self.record(frame);
            }
        }
    }

    fn record(&mut self, frame: Frame<'_>) {
        let word = |index: usize| u32::from_be_bytes(frame.payload.as_chunks().0[index]);
        match frame.kind {
            HEADERS | DATA => {
                let response = self.transcript.responses.entry(frame.stream).or_default();
                assert!(!std::mem::replace(&mut response.is_complete, frame.has(END_STREAM)));
                if frame.kind == DATA {
                    return response.body.extend_from_slice(frame.payload);
                }
                let mut fields = Fields::new();
                self.decoder
                    .decode(frame.payload, usize::MAX, &mut |name, value| fields.push(name, value))
                    .unwrap();
                response.fields += &format_fields(&fields);
            }
            RST_STREAM if self.outcome == Outcome::Accepted => {
                self.outcome = Outcome::Reset(frame.stream, word(0).into())
            }
            GOAWAY => self.outcome = Outcome::Closed(word(1).into()),
            WINDOW_UPDATE => *self.credit.entry(frame.stream).or_default() += word(0) as usize,
            SETTINGS | PING if frame.has(ACK) => self
                .transcript
                .acknowledgements
                .push((frame.kind, frame.payload.to_vec())),
            _ => {}
        }
    }
}
