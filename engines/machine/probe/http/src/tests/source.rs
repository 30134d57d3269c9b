//! A stand-in for the eBPF program.

use std::borrow::Cow;

use qd_core::Timestamp;

use crate::{Chunk, ChunkKind, Config, Direction, ObservedFlow, Reassembler, Role};

pub(crate) const MAX_BODY: usize = 32;

pub(crate) struct Source {
    pub(crate) reassembler: Reassembler,
    /// The fields that all chunks share.
    pub(crate) template: Chunk<'static>,
    pub(crate) requests: Direction,
    pub(crate) responses: Direction,
    pub(crate) offsets: [u64; 2],
}

impl Source {
    pub(crate) fn new(role: Role, is_from_start: bool) -> Self {
        let requests = if role == Role::Server {
            Direction::Read
        } else {
            Direction::Write
        };
        Self {
            reassembler: Reassembler::new(Config {
                max_body: MAX_BODY,
                max_memory: 4 << 20,
            }),
            template: Chunk {
                is_from_start,
                ..Chunk::default()
            },
            requests,
            responses: requests.opposite(),
            offsets: [0; 2],
        }
    }

    pub(crate) fn send(&mut self, direction: Direction, kind: ChunkKind, data: &[u8], uncaptured: u64) {
        self.template.time = Timestamp(self.template.time.0 + 1000);
        self.reassembler.push(Chunk {
            direction,
            kind,
            offset: self.offsets[direction as usize],
            opposite_offset: self.offsets[direction.opposite() as usize],
            data: Cow::Borrowed(data),
            uncaptured,
            ..self.template.clone()
        });
        self.lose(direction, data.len() as u64 + uncaptured);
    }

    pub(crate) fn lose(&mut self, direction: Direction, count: u64) {
        self.offsets[direction as usize] += count;
    }

    pub(crate) fn request(&mut self, text: &str) {
        self.send(self.requests, ChunkKind::CallStart, text.as_bytes(), 0);
    }

    pub(crate) fn get(&mut self, path: &str) {
        self.request(&format!("GET {path} HTTP/1.1\r\nHost: h\r\n\r\n"));
    }

    pub(crate) fn response(&mut self, text: &str) {
        self.send(self.responses, ChunkKind::CallStart, text.as_bytes(), 0);
    }

    pub(crate) fn ok(&mut self, body: &str) {
        self.response(&format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ));
    }

    pub(crate) fn close(&mut self) -> Vec<ObservedFlow> {
        self.send(Direction::Read, ChunkKind::Close, b"", 0);
        self.reassembler.take_flows()
    }

    /// Closes the connection, and returns a line for each flow.
    pub(crate) fn lines(&mut self) -> Vec<String> {
        self.close().iter().map(line).collect()
    }
}

pub(crate) fn line(observed: &ObservedFlow) -> String {
    let flow = &observed.flow;
    let (status, body) = (flow.status.unwrap_or(0), String::from_utf8_lossy(&flow.response.body));
    let text = format!(
        "{} {} {status} {}:{body} {}",
        flow.method, flow.path, flow.response.size, flow.error
    );
    text.trim_end().to_owned()
}
