//! A connection as the traced client sees it, and builders of messages.

use std::time::Duration;

use proptest::test_runner::{Config, RngSeed};
use qd_core::Timestamp;
use qd_probe_protocols::{ConnectionDecoder, DecoderConfig, Operation, Segment, Side};

pub(crate) const CLIENT: Side = Side::Local;
pub(crate) const SERVER: Side = Side::Peer;
pub(crate) const TICK: Duration = Duration::from_millis(1);
/// The value that tests and recordings use for literals, keys and passwords.
pub(crate) const SECRET: &str = "hunter2";
/// The bound that README.md states.
const MAX_MEMORY_BYTES: usize = 6 << 20;

pub(crate) fn seeded(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    }
}

pub(crate) struct Capture {
    pub decoder: ConnectionDecoder,
    pub operations: Vec<Operation>,
    pub offsets: [u64; 2],
    pub time: Timestamp,
}

impl Capture {
    pub(crate) fn new(is_from_start: bool, server: Option<Side>) -> Self {
        let mut config = DecoderConfig::default();
        (config.is_from_start, config.server, config.max_body_bytes) = (is_from_start, server, 8);
        Self {
            decoder: ConnectionDecoder::new(config),
            operations: Vec::new(),
            offsets: [0; 2],
            time: Timestamp(0),
        }
    }

    pub(crate) fn from_start() -> Self {
        Self::new(true, Some(SERVER))
    }

    pub(crate) fn late() -> Self {
        Self::new(false, Some(SERVER))
    }

    /// Feeds a call at the current time, of which only `captured` bytes are captured.
    pub(crate) fn feed(&mut self, sender: Side, bytes: &[u8], captured: usize) {
        let (data, rest) = bytes.split_at(captured.min(bytes.len()));
        let mut segment = Segment::new(sender, self.offsets[sender as usize], data, self.time);
        (segment.uncaptured, segment.opposite_offset) = (rest.len() as u64, self.offsets[sender.opposite() as usize]);
        self.decoder.feed(&segment, &mut self.operations);
        self.offsets[sender as usize] += bytes.len() as u64;
        assert!(self.decoder.memory_bytes() < MAX_MEMORY_BYTES);
    }

    /// Feeds a call one tick later.
    pub(crate) fn call(&mut self, sender: Side, bytes: impl AsRef<[u8]>, captured: usize) -> &mut Self {
        self.time = self.time.after(TICK);
        self.feed(sender, bytes.as_ref(), captured);
        self
    }

    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.call(CLIENT, bytes, usize::MAX)
    }

    pub(crate) fn receive(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.call(SERVER, bytes, usize::MAX)
    }

    pub(crate) fn lose(&mut self, sender: Side, length: usize) -> &mut Self {
        self.time = self.time.after(TICK);
        self.offsets[sender as usize] += length as u64;
        self
    }

    pub(crate) fn idle(&mut self) -> Vec<String> {
        self.time = self.time.after(Duration::from_secs(1));
        self.decoder.flush_idle(self.time, &mut self.operations);
        self.operations.iter().map(describe).collect()
    }

    pub(crate) fn close(&mut self) -> Vec<String> {
        self.decoder.finish(Some(self.time.after(TICK)), &mut self.operations);
        self.operations.iter().map(describe).collect()
    }
}

/// Formats the known fields of an operation.
pub(crate) fn describe(operation: &Operation) -> String {
    let fields = [
        Some(operation.protocol.as_str().to_owned()),
        operation.shape.clone(),
        Some(format!("{:?}", operation.outcome)),
        operation.status.clone(),
        operation.rows.map(|rows| format!("{rows} rows")),
        operation.duration.map(|duration| format!("{duration:?}")),
        operation.waits_by_design.then(|| "waits".to_owned()),
        operation.undecoded.map(|reason| format!("{reason:?}")),
    ];
    fields.into_iter().flatten().collect::<Vec<_>>().join(" | ")
}

pub(crate) fn postgres(messages: &[(u8, &[u8])]) -> Vec<u8> {
    messages
        .iter()
        .flat_map(|(tag, body)| [&[*tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat())
        .collect()
}

pub(crate) fn mysql(first_sequence: u8, packets: &[&[u8]]) -> Vec<u8> {
    let numbered = packets.iter().zip(first_sequence..);
    numbered
        .map(|(body, sequence)| [&body.len().to_le_bytes()[..3], &[sequence], body].concat())
        .collect::<Vec<_>>()
        .concat()
}

pub(crate) fn redis(command: &str) -> String {
    let words: Vec<_> = command
        .split(' ')
        .map(|word| format!("${}\r\n{word}\r\n", word.len()))
        .collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}
