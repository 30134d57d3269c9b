//! Sends the same generated frames to our server and to the `h2` crate's, without sockets, threads or clocks.
//!
//! After each step, the requests delivered, the responses and the errors must be equal. The two `is_allowed` functions
//! list the exceptions. Sections are those of RFC 9113.

mod comparison;
mod generator;
mod servers;

use comparison::Comparison;
use generator::{Generator, encode_frame, encode_setting};
use servers::{
    H2Server, OurServer,
    Outcome::{self, Accepted, Closed, Reset},
    Peer, Transcript,
};

use super::*;
use crate::protocol::translate;

const PROTOCOL: Reason = Reason::PROTOCOL_ERROR;
const COMPRESSION: Reason = Reason::COMPRESSION_ERROR;
const FLOW_CONTROL: Reason = Reason::FLOW_CONTROL_ERROR;

/// Returns whether our server and `h2` may react to a frame in these ways.
fn is_allowed_for_frame(outcomes: [Outcome; 2], frame: Frame<'_>, transcript: &Transcript) -> bool {
    let request = transcript.deliveries.get(&frame.stream);
    let response = transcript.responses.get(&frame.stream);
    let is_answered = response.is_some_and(|response| response.is_complete);
    let depends_on_itself = frame.payload.starts_with(&frame.stream.to_be_bytes());
    match (frame.kind, outcomes) {
        // 5.4: a generic code may replace the specific one of 4.2, 4.3 or 6.5.2.
        (_, [Closed(Reason::FRAME_SIZE_ERROR), Closed(PROTOCOL)])
        | (HEADERS, [Closed(COMPRESSION), Closed(PROTOCOL)])
        | (SETTINGS, [Closed(FLOW_CONTROL), Closed(PROTOCOL)]) => true,
        // 5.1 prescribes STREAM_CLOSED after END_STREAM, and 5.4.1 lets `h2` close the connection instead.
        (DATA | HEADERS, [Reset(_, Reason::STREAM_CLOSED), Closed(PROTOCOL) | Reset(_, PROTOCOL)]) => {
            request.is_some_and(|request| request.trailers.is_some())
        }
        // `h2` stops at the priority. It misses an idle stream (6.4), a wrong ID (5.1.1) or an invalid block (4.3).
        (HEADERS | PRIORITY, [Closed(PROTOCOL | COMPRESSION), Reset(_, PROTOCOL)]) => depends_on_itself,
        // 8.1.1: trailers must not cut a body short. `h2` sends no reset after its response.
        (HEADERS, [Reset(_, PROTOCOL), Accepted]) if is_answered => true,
        // 8.1: trailers with pseudo-header fields are malformed. `h2` drops those fields.
        (HEADERS, [Reset(_, PROTOCOL), Accepted]) => request.is_some() && frame.payload.ends_with(&block(GET)),
        // 6.5.3 defines no error for an acknowledgement that nothing awaits.
        (SETTINGS, [Accepted, Closed(PROTOCOL)]) => frame.has(ACK) && frame.stream == 0 && frame.payload.is_empty(),
        // 8.4: a client cannot push. `h2` first waits for the rest of the block.
        (PUSH_PROMISE, [Closed(PROTOCOL), Accepted]) => !frame.has(END_HEADERS),
        // 6.9.1: a window must not overflow. `h2` stops counting after its response.
        (WINDOW_UPDATE, [Reset(_, FLOW_CONTROL), Accepted]) => is_answered,
        _ => false,
    }
}

/// Returns whether our server and `h2` may react to a header block in these ways.
fn is_allowed_for_fields(outcomes: [Outcome; 2], fields: &[String], is_trailers: bool) -> bool {
    let mut fields = fields.iter().map(|field| field.split_once('=').unwrap());
    let lacks_path = fields
        .clone()
        .all(|field| field.0 != ":path" && field != (":method", "CONNECT"));
    match outcomes {
        // 5.4 and 5.4.1: `h2` may use a generic code, and close the connection for a stream error.
        [Reset(_, PROTOCOL) | Closed(COMPRESSION), Closed(PROTOCOL)] => true,
        // 8.2.2 allows `te: trailers`, and HTTP's grammar ignores the case of that value.
        [Accepted, Reset(_, PROTOCOL)] => {
            fields.any(|(name, value)| name == "te" && value != "trailers" && value.eq_ignore_ascii_case("trailers"))
        }
        // 8.3.1: only CONNECT has no path.
        [Reset(_, PROTOCOL), Accepted] if lacks_path && !is_trailers => true,
        [Reset(_, PROTOCOL), Accepted] => fields.any(|(name, value)| match name {
            // 8.1: trailers have no pseudo-header fields.
            _ if is_trailers && name.starts_with(':') => true,
            // 8.3.1: the path is absolute.
            ":path" => value.starts_with(['?', '#']),
            // 8.1.1: this is not the length of the body.
            "content-length" => value.is_empty(),
            // 8.2.1: names and values follow HTTP's grammar.
            ":protocol" => value.contains(char::is_control),
            _ => name.contains('"'),
        }),
        _ => false,
    }
}

fn for_each_seed(count: u64, property: impl Fn(&mut Comparison)) {
    (0..count).for_each(|seed| property(&mut Comparison::new(seed)));
}

#[test]
fn valid_traffic_has_the_same_results() {
    for_each_seed(100, |both| both.run_valid(60));
}

#[test]
fn streams_beyond_the_limit_are_refused_alike() {
    for_each_seed(20, |both| {
        for _ in 0..MAX_STREAMS {
            both.open(10);
        }
        both.run_valid(20);
    });
}

#[test]
fn arbitrary_frames_have_the_same_results_in_every_stream_state() {
    for_each_seed(1000, |both| {
        both.run_valid(6);
        let id = both.generator.below(both.next_id as usize + 1) as u32;
        let id = both.generator.pick(&[0, 1, id, id | 1, id | 1]);
        let bytes = both.generator.arbitrary_frame(id);
        let outcomes = both.send(&bytes);
        if outcomes[0] == outcomes[1] {
            return both.check();
        }
        let frame = Frame::parse(&bytes).unwrap().unwrap();
        assert!(
            is_allowed_for_frame(outcomes, frame, &both.peers[1].transcript),
            "{outcomes:?} for {frame:?}"
        );
    });
}

#[test]
fn mutated_heads_and_trailers_have_the_same_results() {
    for_each_seed(1000, |both| {
        let is_trailers = both.generator.one_in(4);
        let (id, mut fields) = if is_trailers {
            (both.open(0), vec!["t=1".to_owned()])
        } else {
            (both.new_stream(0), both.generator.request_fields())
        };
        both.generator.mutate(&mut fields);
        let block = both.generator.block(&fields);
        let bytes = both.generator.headers(id, END_STREAM, &block, 0);
        let outcomes = both.send(&bytes);
        if outcomes[0] == outcomes[1] {
            // A rejected block must still have updated the dynamic table.
            both.open(0);
            return both.check();
        }
        assert!(
            is_allowed_for_fields(outcomes, &fields, is_trailers),
            "{outcomes:?} for {fields:?}"
        );
    });
}

#[test]
fn corrupted_header_blocks_have_the_same_results() {
    for_each_seed(1000, |both| {
        let fields = both.generator.request_fields();
        let mut block = both.generator.block(&fields);
        let bit = both.generator.below(block.len() * 8);
        block[bit / 8] ^= 1 << (bit % 8);
        let outcomes = both.send(&encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, &block));
        if outcomes[0] == outcomes[1] {
            return both.check();
        }
        let mut fields = Vec::new();
        let _ = Decoder::default().decode(&block, usize::MAX, &mut |name, value| {
            fields.push([name, value].map(String::from_utf8_lossy).join("="));
        });
        assert!(
            is_allowed_for_fields(outcomes, &fields, false),
            "{outcomes:?} for {fields:?}"
        );
    });
}

#[test]
fn an_interrupted_header_block_closes_both_connections() {
    for_each_seed(50, |both| {
        let (kind, id) = (both.generator.below(11) as u8, both.generator.pick(&[0, 1, 3]));
        let id = if kind == CONTINUATION { id + 2 } else { id };
        let frames = [
            encode_frame(HEADERS, 0, 1, &block(GET)),
            encode_frame(kind, END_HEADERS, id, &[]),
        ];
        assert_eq!(both.send(&frames.concat()), [Closed(PROTOCOL); 2]);
        both.check();
    });
}

#[test]
fn heads_around_the_size_limit_have_the_same_results() {
    for_each_seed(30, |both| {
        let mut fields = Vec::from_iter(GET.split('|').chain(["x="]).map(str::to_owned));
        let size: usize = fields.iter().map(|field| field.len() + 31).sum();
        fields[4] += &"a".repeat(MAX_HEAD_BYTES - size - 2 + both.generator.below(5));
        let bytes = both.headers(1, END_STREAM, &fields);
        assert_eq!(both.send(&bytes), [Accepted; 2]);
        both.check();
    });
}

#[test]
fn a_body_of_the_wrong_length_resets_only_its_stream() {
    for_each_seed(50, |both| {
        both.run_valid(5);
        let length = both.generator.pick(&[0, 99, 101, 20_000]);
        let id = both.new_stream(length);
        let mut bytes = encode_frame(HEADERS, END_HEADERS, id, &block(&format!("{GET}|content-length=100")));
        let outcomes = loop {
            match both.send(&bytes) {
                [Accepted, Accepted] => bytes = both.upload(id),
                outcomes => break outcomes,
            }
        };
        assert_eq!(outcomes, [Reset(id, PROTOCOL); 2]);
        both.check();
        both.run_valid(5);
    });
}

#[test]
fn a_body_that_is_read_may_exceed_both_windows() {
    for_each_seed(2, |both| {
        let id = both.open(2 * CONNECTION_WINDOW as usize);
        while both.streams[&id] > 0 {
            let bytes = both.upload(id);
            assert_eq!(both.send(&bytes), [Accepted; 2]);
        }
        both.check();
    });
}

#[test]
fn unread_bodies_exhaust_the_windows_at_the_same_byte() {
    for (count, expected) in [
        (1, Reset(1, FLOW_CONTROL)),
        (CONNECTION_WINDOW / STREAM_WINDOW, Closed(FLOW_CONTROL)),
    ] {
        let mut both = Comparison::new(0);
        both.reads_bodies = false;
        for _ in 0..count {
            let bytes =
                encode_frame(DATA, 0, both.open(0), FULL_FRAME).repeat(STREAM_WINDOW as usize / MAX_PAYLOAD_BYTES);
            assert_eq!(both.send(&bytes), [Accepted; 2]);
        }
        assert_eq!(both.send(&encode_frame(DATA, 0, 1, b"x")), [expected; 2]);
        both.check();
    }
}
