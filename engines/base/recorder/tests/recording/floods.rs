//! A source or a terminal that fills the recording replaces only its own data.

use super::*;

const LIMITS: Limits = Limits {
    bytes: 4 << 20,
    age: Duration::from_secs(3600),
};
const ROUNDS: i64 = 60;
const FLOOD_PER_ROUND: u64 = 3_000;

fn from(source: &str, second: i64, body: &str) -> Record {
    let at = qd_core::Instant {
        wall: Timestamp(T0 + second * SECOND),
        mono: Mono(0),
    };
    Record::build(&SourceId::new(source), at, Severity::Info)
        .body(body)
        .finish()
}

/// Returns text that does not compress well.
fn noise(state: &mut u64) -> String {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    format!("{state:016x}{:016x}", state.wrapping_mul(*state >> 17))
}

/// Records an incident, then calls `flood` in rounds between the lines of a quiet source, and checks that both remain.
fn survives(mut flood: impl FnMut(&Recorder, i64)) -> (tempfile::TempDir, Reader) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, LIMITS);
    recorder.record(from("db", 0, "the incident"));
    feed(&recorder, Track(1), 0, &mut String::new(), "the shell");
    for round in 1..=ROUNDS {
        flood(&recorder, round);
        recorder.record(from("quiet", round, &format!("line {round}")));
        recorder.flush().unwrap();
        assert!(recorder.stats().size <= LIMITS.bytes, "{:?}", recorder.stats());
    }
    recorder.close();
    let reader = Reader::open(&path).unwrap();
    assert_eq!(find(&reader, "incident"), ["the incident"]);
    assert_eq!(
        find(&reader, "source:quiet"),
        Vec::from_iter((1..=ROUNDS).map(|round| format!("line {round}")))
    );
    assert_eq!(text(&reader, Track(1), ROUNDS).as_deref(), Some("the shell"));
    (dir, reader)
}

#[test]
fn a_flood_of_records_evicts_only_its_own_and_says_how_many() {
    let mut state = 1;
    let (_dir, reader) = survives(|recorder, round| {
        (0..FLOOD_PER_ROUND).for_each(|_| recorder.record(from("flood", round, &noise(&mut state))));
    });
    let (notices, kept): (Vec<_>, Vec<_>) = find(&reader, "source:flood")
        .into_iter()
        .partition(|body| body.contains("were removed"));
    let count = |notice: &String| notice.split(' ').next().unwrap().parse::<u64>().unwrap();
    let removed: u64 = notices.iter().map(count).sum();
    assert!(removed > 0 && notices.len() < 5, "{notices:?}");
    assert_eq!(removed + kept.len() as u64, FLOOD_PER_ROUND * ROUNDS as u64);
    assert_eq!(find(&reader, "removed"), notices, "the index knows the notices");
}

#[test]
fn a_flood_in_a_terminal_evicts_only_its_own_output() {
    let mut state = 1;
    let (_dir, reader) = survives(|recorder, round| {
        let screen = String::from_iter((0..FLOOD_PER_ROUND * 2).map(|_| noise(&mut state)));
        recorder.keyframe(Track(2), Timestamp(T0 + round * SECOND), screen.as_bytes());
    });
    assert_eq!(text(&reader, Track(2), 1), None);
    assert!(text(&reader, Track(2), ROUNDS).is_some());
}
