//! Properties that hold however a recording is split, cut or damaged.

use proptest::{collection::vec, prelude::*, sample::Index};
use qd_probe_protocols::{HttpMessage, Operation, Outcome};

use crate::{
    recordings::{RECORDINGS, Recording},
    support::{CLIENT, Capture, SECRET, SERVER, TICK, describe, mysql, postgres, redis, seeded},
};

fn is_unknown_or_equal<T: PartialEq>(seen: &Option<T>, truth: &Option<T>) -> bool {
    seen.is_none() || seen == truth
}

fn has_only_true_content(seen: &HttpMessage, truth: &HttpMessage) -> bool {
    truth.body.starts_with(&seen.body)
        && seen
            .headers
            .iter()
            .chain(&seen.trailers)
            .all(|field| truth.headers.contains(field) || truth.trailers.contains(field))
}

fn agrees(seen: &Operation, truth: &Operation) -> bool {
    let is_same_request = match (&seen.http, &truth.http) {
        (Some(seen), Some(truth)) => {
            seen.stream_id == truth.stream_id
                && has_only_true_content(&seen.request, &truth.request)
// The whole recording ignores the frames that follow a reset.
&& (!truth.response.is_complete || has_only_true_content(&seen.response, &truth.response))
        }
        _ => {
            let [seen_text, true_text] = [seen, truth].map(|operation| {
                operation
                    .shape
                    .as_deref()
                    .unwrap_or_default()
                    .trim_start_matches("(prepare) ")
                    .trim_start_matches("(bind) ")
                    .trim_end_matches([' ', '…'])
            });
            (truth.start..=truth.start.after(truth.duration.unwrap_or_default())).contains(&seen.start)
                && (true_text.starts_with(seen_text) || seen_text.starts_with(true_text))
        }
    };
    is_same_request
        && (seen.outcome == Outcome::Unknown || seen.outcome == truth.outcome)
        && is_unknown_or_equal(&seen.rows, &truth.rows)
}

/// Returns the operations that state something which the whole recording contradicts.
fn contradictions(recording: &Recording, seen: &[Operation]) -> Vec<String> {
    let truth = recording.replay(Capture::from_start(), 0, usize::MAX).operations;
    let claims = seen
        .iter()
        .filter(|seen| seen.shape.is_some() || seen.http.is_some() || seen.outcome != Outcome::Unknown);
    claims
        .filter(|seen| !truth.iter().any(|truth| agrees(seen, truth)))
        .map(describe)
        .collect()
}

#[test]
fn joining_at_any_call_states_nothing_false() {
    for recording in RECORDINGS.iter() {
        for skipped in 1..recording.calls.len() {
            let seen = recording.replay(Capture::late(), skipped, usize::MAX).operations;
            assert_eq!(
                contradictions(recording, &seen),
                [""; 0],
                "{} from call {skipped}",
                recording.name
            );
        }
    }
}

#[test]
fn unanswered_requests_stay_within_the_memory_bound() {
    let text = format!("SELECT {} FROM t", "c".repeat(2000));
    let [mut to_postgres, mut to_mysql, mut to_redis] = [(); 3].map(|()| Capture::from_start());
    for index in 0..1100 {
        to_postgres.send(postgres(&[(b'P', format!("s{index}\0{text}\0\0\0").as_bytes())]));
        to_mysql.send(mysql(0, &[format!("\x03{text}").as_bytes()]));
        to_redis.send(redis("GET a"));
    }
    for capture in [to_postgres, to_mysql, to_redis] {
        let pending = capture.decoder.pending();
        assert_eq!(pending.len(), 1024);
        assert!(describe(&pending[1023]).ends_with("LimitExceeded"));
    }
}

proptest! {
    #![proptest_config(seeded(500))]

    #[test]
    fn any_split_gives_the_same_operations(recording: Index, sizes in vec(1..40usize, 1..6)) {
        let recording = recording.get(&RECORDINGS);
        let mut capture = Capture::from_start();
        for ((sender, bytes), size) in recording.calls.iter().zip(sizes.iter().cycle()) {
            capture.time = capture.time.after(TICK);
            bytes.chunks(*size).for_each(|part| capture.feed(*sender, part, usize::MAX));
        }
        capture.close();
        let whole = recording.replay(Capture::from_start(), 0, usize::MAX);
        prop_assert_eq!(capture.operations, whole.operations, "{}", recording.name);
    }

    #[test]
    fn gaps_cause_no_false_statement_or_leak(recording: Index, gaps in vec(any::<(Index, Option<Index>)>(), 1..4)) {
        let recording = recording.get(&RECORDINGS);
        let mut capture = Capture::from_start();
        for (index, (sender, bytes)) in recording.calls.iter().enumerate() {
            match gaps.iter().find(|gap| gap.0.index(recording.calls.len()) == index) {
                Some((_, None)) => capture.lose(*sender, bytes.len()),
                Some((_, Some(cut))) => capture.call(*sender, bytes, cut.index(bytes.len())),
                None => capture.call(*sender, bytes, usize::MAX),
            };
        }
        // The offsets of the close reveal a loss at the end.
        let lines = capture.send("").close();
        prop_assert!(!lines.concat().to_lowercase().contains(SECRET), "{lines:#?}");
        prop_assert_eq!(contradictions(recording, &capture.operations), [""; 0], "{} {:#?}", recording.name, lines);
    }

    #[test]
    fn damaged_traffic_stays_bounded_and_finishes(
        recording: Index,
        is_from_start: bool,
        edits in vec(any::<(Index, Index, u8)>(), 0..12),
        noise in vec((any::<(Index, bool)>(), vec(prop_oneof![0..10u8, any::<u8>()], 1..60)), 0..4),
        captured in 0..600usize,
    ) {
        let mut calls = recording.get(&RECORDINGS).calls.clone();
        for (call, position, byte) in edits {
            *position.get_mut(&mut call.get_mut(&mut calls).1) = byte;
        }
        for ((position, is_client), bytes) in noise {
            calls.insert(position.index(calls.len()), (if is_client { CLIENT } else { SERVER }, bytes));
        }
        let mut capture = Capture::new(is_from_start, None);
        for (sender, bytes) in calls {
            capture.call(sender, bytes, captured);
        }
        capture.idle();
        capture.close();
        prop_assert!(capture.decoder.pending().is_empty());
    }
}
