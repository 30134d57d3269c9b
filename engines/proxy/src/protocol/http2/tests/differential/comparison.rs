//! One client that sends the same bytes to both servers.

use std::collections::BTreeMap;

use super::*;

const DEFAULT_WINDOW: usize = 65_535;

pub(super) struct Comparison {
    seed: u64,
    pub(super) generator: Generator,
    /// Our server, then `h2`.
    pub(super) peers: [Peer; 2],
    pub(super) next_id: u32,
    pub(super) reads_bodies: bool,
    /// The streams that are not closed, and the bytes that each request's body still lacks.
    pub(super) streams: BTreeMap<u32, usize>,
    /// Flow-controlled bytes sent on each stream, and on the connection.
    sent: BTreeMap<u32, usize>,
    /// Whether responses can exhaust the connection's window. They then run one at a time, because a server may divide
    /// that window as it likes (RFC 9113, section 5.2.1).
    has_small_window: bool,
}

impl Drop for Comparison {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the seed was {}", self.seed);
        }
    }
}

impl Comparison {
    pub(super) fn new(seed: u64) -> Comparison {
        let mut comparison = Comparison {
            seed,
            generator: Generator::new(seed),
            peers: [Peer::new(OurServer::new()), Peer::new(H2Server::new())],
            next_id: 1,
            reads_bodies: true,
            streams: BTreeMap::new(),
            sent: BTreeMap::new(),
            has_small_window: seed.is_multiple_of(2),
        };
        comparison.send(&[0, ACK].map(|flags| encode_frame(SETTINGS, flags, 0, &[])).concat());
        if !comparison.has_small_window {
            comparison.send(&encode_frame(WINDOW_UPDATE, 0, 0, &[0x40, 0, 0, 0]));
        }
        comparison
    }

    /// Sends bytes in chunks of random sizes, and returns the reactions of our server and of `h2`.
    pub(super) fn send(&mut self, mut bytes: &[u8]) -> [Outcome; 2] {
        loop {
            let limit = self.generator.pick(&[HEADER_BYTES, bytes.len(), bytes.len() * 8]);
            let length = (1 + self.generator.below(limit + 1)).min(bytes.len());
            let chunk = bytes.split_off(..length).unwrap();
            for peer in &mut self.peers {
                peer.server.receive(chunk);
                peer.settle(self.reads_bodies);
            }
            if bytes.is_empty() {
                return self
                    .peers
                    .each_mut()
                    .map(|peer| std::mem::replace(&mut peer.outcome, Accepted));
            }
        }
    }

    /// Asserts that the transcripts are equal, and releases the streams that have closed.
    pub(super) fn check(&mut self) {
        let [ours, theirs] = &mut self.peers;
        assert_eq!(ours.transcript, theirs.transcript);
        self.streams.retain(|id, _| {
            let is_answered = ours
                .transcript
                .responses
                .get(id)
                .is_some_and(|response| response.is_complete);
            let is_closed = ours
                .transcript
                .deliveries
                .get(id)
                .is_none_or(|request| request.is_aborted || (request.trailers.is_some() && is_answered));
            if is_closed {
                ours.server.release(*id);
                theirs.server.release(*id);
            }
            !is_closed
        });
    }

    pub(super) fn new_stream(&mut self, body_length: usize) -> u32 {
        let id = self.next_id;
        self.next_id += self.generator.pick(&[2, 2, 6]);
        self.streams.insert(id, body_length);
        id
    }

    pub(super) fn headers(&mut self, id: u32, flags: u8, fields: &[String]) -> Vec<u8> {
        let (block, continuations) = (self.generator.block(fields), self.generator.pick(&[0, 0, 1, 4]));
        self.generator.headers(id, flags, &block, continuations)
    }

    /// Opens a stream whose body is yet to be sent.
    pub(super) fn open(&mut self, body_length: usize) -> u32 {
        let (id, fields) = (self.new_stream(body_length), self.generator.request_fields());
        let bytes = self.headers(id, 0, &fields);
        assert_eq!(self.send(&bytes), [Accepted; 2]);
        id
    }

    fn request(&mut self) -> Vec<u8> {
        let length = self.generator.pick(&[0, 0, 1, 300, 20_000]);
        let (id, mut fields) = (self.new_stream(length), self.generator.request_fields());
        if self.generator.one_in(2) && fields[0] != ":method=CONNECT" {
            fields.push(format!("content-length={length}"));
        }
        if length == 0 && self.generator.one_in(2) {
            return self.headers(id, END_STREAM, &fields);
        }
        let mut bytes = self.headers(id, 0, &fields);
        if self.streams.len() <= MAX_STREAMS as usize && self.generator.one_in(2) {
            bytes.extend(self.upload(id));
        }
        bytes
    }

    /// Returns the next part of a request's body, and asserts that both servers have granted the window for it.
    pub(super) fn upload(&mut self, id: u32) -> Vec<u8> {
        let left = self.streams[&id];
        if left == 0 && !self.generator.one_in(3) {
            let trailers = self.generator.regular_fields();
            return self.headers(id, END_STREAM, &trailers);
        }
        let length = self.generator.pick(&[left, left, left / 2]).min(MAX_PAYLOAD_BYTES);
        self.streams.insert(id, left - length);
        let flags = if length == left {
            self.generator.pick(&[0, END_STREAM])
        } else {
            0
        };
        let data = self.generator.bytes(length);
        let bytes = self.generator.padded(DATA, flags, id, &data);
        for (id, initial, limit) in [
            (0, DEFAULT_WINDOW, CONNECTION_WINDOW),
            (id, STREAM_WINDOW as usize, STREAM_WINDOW),
        ] {
            let (sent, size) = (self.sent.entry(id).or_default(), bytes.len() - HEADER_BYTES);
            for peer in &self.peers {
                let window = initial + peer.credit.get(&id).unwrap_or(&0) - *sent;
                assert!(
                    (size..=limit as usize).contains(&window),
                    "stream {id} has a window of {window}"
                );
            }
            *sent += size;
        }
        bytes
    }

    fn respond(&mut self, id: u32) {
        let mut head = ResponseHead::new(self.generator.pick(&[200, 404, 418]));
        for field in self.generator.regular_fields() {
            let (name, value) = field.split_once('=').unwrap();
            head.fields.push(name.as_bytes(), value.as_bytes());
        }
        let length = self.generator.pick(&[0, 1, 500, 70_000]);
        let body = Bytes::from(self.generator.bytes(length));
        let mut trailers = qd_proxy_wire::Fields::new();
        trailers.push(b"grpc-status", b"0");
        let trailers = self.generator.one_in(3).then_some(trailers);
        for peer in &mut self.peers {
            peer.server.respond(id, &head, body.clone(), trailers.clone());
        }
    }

    /// Takes valid steps of the client and of the application, and compares the servers after each.
    pub(super) fn run_valid(&mut self, steps: usize) {
        for _ in 0..steps {
            let (bytes, expected) = self.valid_step();
            assert_eq!(self.send(&bytes), [expected; 2]);
            self.check();
        }
    }

    fn valid_step(&mut self) -> (Vec<u8>, Outcome) {
        if self.streams.is_empty() || self.generator.one_in(5) {
            let is_full = self.streams.len() == MAX_STREAMS as usize;
            let expected = if is_full {
                Reset(self.next_id, Reason::REFUSED_STREAM)
            } else {
                Accepted
            };
            return (self.request(), expected);
        }
        let id = self.generator.pick(&Vec::from_iter(self.streams.keys().copied()));
        let Transcript {
            deliveries, responses, ..
        } = &self.peers[0].transcript;
        let is_responding = |id| responses.get(id).is_some_and(|response| !response.is_complete);
        let must_wait = self.has_small_window && self.streams.keys().any(is_responding);
        let amount = self.generator.pick(&[1u32, 100, 16_384, 70_000]);
        let bytes = match self.generator.below(16) {
            0..5 if deliveries[&id].trailers.is_none() => self.upload(id),
            0..8 if !responses.contains_key(&id) && !must_wait => {
                self.respond(id);
                Vec::new()
            }
            8 if !is_responding(&id) => {
                let reason = if responses.contains_key(&id) {
                    Reason::NO_ERROR
                } else {
                    Reason::CANCEL
                };
                self.streams.remove(&id);
                self.peers.iter_mut().for_each(|peer| peer.server.release(id));
                return (Vec::new(), Reset(id, reason));
            }
            9 => encode_frame(RST_STREAM, 0, id, &[0, 0, 0, self.generator.pick(&[0, 2, 8, 99])]),
            10 | 11 => {
                let setting = self
                    .generator
                    .pick(&[INITIAL_WINDOW_SIZE, INITIAL_WINDOW_SIZE, HEADER_TABLE_SIZE, 99]);
                encode_frame(SETTINGS, 0, 0, &encode_setting(setting, amount - 1))
            }
            12 => encode_frame(self.generator.pick(&[PING, 0xfa]), 0, 0, &self.generator.bytes(8)),
            13 => encode_frame(PRIORITY, 0, id + amount, &[0; 5]),
            _ => encode_frame(WINDOW_UPDATE, 0, self.generator.pick(&[0, id]), &amount.to_be_bytes()),
        };
        (bytes, Accepted)
    }
}
