//! Arbitrary conversations, cut into arbitrary calls, of which some are lost.

use proptest::prelude::*;

use crate::tests::source::{MAX_BODY, Source};
use crate::{ChunkKind, Direction, Incomplete, ObservedFlow, Role};

#[derive(Debug, Clone)]
struct Pair {
    is_head: bool,
    has_interim: bool,
    /// The length of each body, and whether it is chunked.
    bodies: [(usize, bool); 2],
}

fn body(index: usize, length: usize) -> Vec<u8> {
    format!("<{index}>").bytes().cycle().take(length).collect()
}

fn message(first_line: &str, index: usize, (length, is_chunked): (usize, bool), has_body: bool) -> Vec<u8> {
    let framing = if is_chunked {
        "Transfer-Encoding: chunked".to_owned()
    } else {
        format!("Content-Length: {length}")
    };
    let mut bytes = format!("{first_line}\r\nX-Index: {index}\r\n{framing}\r\n\r\n").into_bytes();
    if has_body && is_chunked {
        for chunk in body(index, length).chunks(23) {
            qd_proxy_wire::body::write_chunk(&mut bytes, chunk);
        }
        qd_proxy_wire::body::write_last_chunk(&mut bytes, None);
    } else if has_body {
        bytes.extend(body(index, length));
    }
    bytes
}

impl Pair {
    fn messages(&self, index: usize) -> [Vec<u8>; 2] {
        let method = if self.is_head { "HEAD" } else { "POST" };
        let interim = if self.has_interim {
            "HTTP/1.1 103 Early Hints\r\n\r\n"
        } else {
            ""
        };
        [
            message(&format!("{method} /{index} HTTP/1.1"), index, self.bodies[0], true),
            message(
                &format!("{interim}HTTP/1.1 200 OK"),
                index,
                self.bodies[1],
                !self.is_head,
            ),
        ]
    }
}

fn pairs() -> impl Strategy<Value = Vec<Pair>> {
    let body = || (0..90usize, any::<bool>());
    let pair = (prop::bool::weighted(0.2), prop::bool::weighted(0.2), body(), body());
    let pair = pair.prop_map(|(is_head, has_interim, request, response)| Pair {
        is_head,
        has_interim,
        bodies: [request, response],
    });
    prop::collection::vec(pair, 1..14)
}

/// For each call: its longest size, whether to prefer a request, and whether it is lost.
fn calls(loss: f64) -> impl Strategy<Value = Vec<(usize, bool, bool)>> {
    let size = prop_oneof![1..12usize, 12..200usize, Just(usize::MAX)];
    prop::collection::vec((size, any::<bool>(), prop::bool::weighted(loss)), 20..60)
}

/// Plays the conversation with up to `window` unanswered requests. Returns the flows, and which pairs lost no byte.
fn play(pairs: &[Pair], calls: &[(usize, bool, bool)], window: usize, role: Role) -> (Vec<ObservedFlow>, Vec<bool>) {
    let messages: Vec<_> = pairs
        .iter()
        .enumerate()
        .map(|(index, pair)| pair.messages(index))
        .collect();
    let streams = [0, 1].map(|side| Vec::from_iter(messages.iter().flat_map(|pair| pair[side].clone())));
    let starts = [0, 1].map(|side| {
        Vec::from_iter((0..=pairs.len()).map(|count| messages[..count].iter().map(|m| m[side].len()).sum::<usize>()))
    });
    let (mut source, mut sent, mut is_intact) = (Source::new(role, true), [0, 0], vec![true; pairs.len()]);
    for &(size, prefers_request, is_lost) in calls.iter().cycle() {
        let done = [0, 1].map(|side| starts[side].partition_point(|start| *start <= sent[side]) - 1);
        let limits = [starts[0][(done[1] + window).min(pairs.len())], starts[1][done[0]]];
        let order = if prefers_request { [0, 1] } else { [1, 0] };
        let Some(side) = order.into_iter().find(|side| sent[*side] < limits[*side]) else {
            break;
        };
        let range = sent[side]..sent[side].saturating_add(size).min(limits[side]);
        sent[side] = range.end;
        let begun = starts[side].partition_point(|start| *start < range.end);
        let direction = [source.requests, source.responses][side];
        if is_lost {
            is_intact[done[side]..begun].fill(false);
            source.lose(direction, range.len() as u64);
        }
        // The eBPF program sees the start of every call, and counts the request lines in those that it drops.
        let is_visible = is_lost || starts[0].contains(&range.start);
        source.template.is_pipelined |= side == 0 && is_visible && begun > done[1] + 1;
        if !is_lost {
            source.send(direction, ChunkKind::CallStart, &streams[side][range], 0);
        }
    }
    (source.close(), is_intact)
}

/// Checks that whatever a flow states is true, and returns its index.
fn check(observed: &ObservedFlow, pairs: &[Pair]) -> usize {
    let (flow, index) = (&observed.flow, observed.flow.path[1..].parse::<usize>().unwrap());
    let pair = &pairs[index];
    let lengths = [pair.bodies[0].0, if pair.is_head { 0 } else { pair.bodies[1].0 }];
    assert!(body(index, lengths[0]).starts_with(&flow.request.body));
    assert!(body(index, lengths[1]).starts_with(&flow.response.body));
    assert!(observed.observation.is_request_partial || flow.request.size == lengths[0] as u64);
    if flow.status.is_some() {
        assert_eq!(flow.response.header("x-index").unwrap(), index.to_string().as_bytes());
    }
    match observed.observation.incomplete {
        None => assert_eq!((flow.status, flow.response.size), (Some(200), lengths[1] as u64)),
        Some(reason) => assert!(matches!(reason, Incomplete::Gap | Incomplete::Unmatched), "{reason:?}"),
    }
    index
}

fn roles() -> impl Strategy<Value = Role> {
    prop_oneof![Just(Role::Server), Just(Role::Client)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn splits_change_nothing(pairs in pairs(), calls in calls(0.0), window in 1..5usize, role in roles()) {
        let (flows, _) = play(&pairs, &calls, window, role);
        assert_eq!(flows.len(), pairs.len());
        for (index, observed) in flows.iter().enumerate() {
            assert_eq!((check(observed, &pairs), observed.observation.incomplete), (index, None));
            assert_eq!(observed.observation.role, role);
            for message in [&observed.flow.request, &observed.flow.response] {
                assert_eq!(message.body.len(), MAX_BODY.min(message.size as usize));
            }
        }
    }

    #[test]
    fn no_flow_is_wrong_after_losses(pairs in pairs(), calls in calls(0.15), window in 1..5usize, role in roles()) {
        let (flows, _) = play(&pairs, &calls, window, role);
        let indexes = Vec::from_iter(flows.iter().map(|observed| check(observed, &pairs)));
        assert!(indexes.is_sorted_by(|a, b| a < b), "{indexes:?}");
    }

    #[test]
    fn whole_messages_survive_the_loss_of_others(pairs in pairs(), mut calls in calls(0.3), role in roles()) {
        calls.iter_mut().for_each(|call| call.0 = usize::MAX);
        let (flows, is_intact) = play(&pairs, &calls, 1, role);
        let complete = flows.iter().filter(|observed| observed.observation.incomplete.is_none());
        let expected = (0..pairs.len()).filter(|index| is_intact[*index]);
        assert_eq!(Vec::from_iter(complete.map(|observed| check(observed, &pairs))), Vec::from_iter(expected));
    }

    #[test]
    fn arbitrary_input_is_harmless(steps in prop::collection::vec((0..12usize, 0..8u8, 0..3u64), 0..60)) {
        let texts = [
            "GET / HTTP/1.1\r\n", "HTTP/1.1 200 OK\r\n", "HTTP/1.1 101 X\r\n", "HTTP/1.1 100 X\r\n", "\r\n", "\r\n\r\n", "\n",
            "Transfer-Encoding: chunked\r\n", "Content-Length: 9999999999999999999\r\n", "0\r\n", "fffffffffffffff\r\n", "\0",
        ];
        let mut source = Source::new(Role::Server, true);
        for (text, choice, uncaptured) in steps {
            let direction = if choice % 2 == 0 { Direction::Read } else { Direction::Write };
            let kind = if choice == 7 { ChunkKind::EndOfStream } else { ChunkKind::CallStart };
            source.send(direction, kind, texts[text].as_bytes(), uncaptured / 2 * 100_000);
        }
        source.close();
        assert_eq!((source.reassembler.memory(), source.reassembler.stats().pending), (0, 0));
    }
}
