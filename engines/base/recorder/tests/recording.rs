//! Tests of recordings: writing, crashes, concurrent reads, limits and exports.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "recording/damage.rs"]
mod damage;
#[path = "recording/floods.rs"]
mod floods;
#[path = "recording/search.rs"]
mod search;
#[path = "recording/secrets.rs"]
mod secrets;
#[path = "recording/streams.rs"]
mod streams;

use std::path::Path;

use std::time::{Duration, Instant};

use qd_core::filter::Schema;
use qd_core::{Filter, Mono, Record, Severity, SourceId, TimeContext, Timestamp};
use qd_recorder::{CaptureHint, Limits, Query, Reader, Recorder, Settings, TapeEntry, Track, bundle};

const SECOND: i64 = 1_000_000_000;
const T0: i64 = 1_700_000_000 * SECOND;

fn record(second: i64, severity: Severity, body: &str) -> Record {
    let at = qd_core::Instant {
        wall: Timestamp(T0 + second * SECOND),
        mono: Mono(0),
    };
    Record::build(&SourceId::new("web"), at, severity).body(body).finish()
}

fn open(path: &Path, limits: Limits) -> Recorder {
    let settings = Settings {
        limits,
        ..Settings::default()
    };
    Recorder::open(path, settings).unwrap()
}

fn ages() -> Limits {
    Limits {
        bytes: 1 << 30,
        age: Duration::from_secs(1 << 30),
    }
}

fn find(reader: &Reader, filter: &str) -> Vec<String> {
    let filter = Filter::new(filter, &Schema::records(), &TimeContext::utc(Timestamp(T0))).unwrap();
    let mut query = Query {
        filter,
        ..Query::default()
    };
    let mut all = Vec::new();
    loop {
        let page = reader.records(&query).unwrap();
        all.splice(0..0, page.records.iter().map(|r| r.body().to_owned()));
        query.before = page.next;
        if page.next.is_none() {
            return all;
        }
    }
}

/// Waits until the writer thread makes `done` true.
fn until(what: &str, mut done: impl FnMut() -> bool) {
    let limit = Instant::now() + Duration::from_secs(60);
    while !done() {
        assert!(Instant::now() < limit, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn records_are_found_in_live_and_closed_recordings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    for n in 0..20_000 {
        recorder.record(record(n / 100, Severity::Info, &format!("request {n} password=x{n}")));
    }
    recorder.record(record(300, Severity::Error, "upstream refused"));
    until("written", || recorder.stats().records == 20_001);
    let reader = Reader::open(&path).unwrap();
    assert_eq!(find(&reader, "refused"), ["upstream refused"]);
    recorder.record(record(301, Severity::Fatal, "gone"));
    recorder.close();
    assert_eq!(find(&reader, "level:>=error"), ["upstream refused", "gone"]);
    assert_eq!(find(&reader, "\"request 77 \""), ["request 77 password=[redacted]"]);
    assert_eq!(find(&reader, "request").len(), 20_000);
    let tally = reader.tally(Timestamp(T0), Duration::from_secs(50), 7).unwrap();
    assert_eq!(tally.iter().map(|t| t.counts[2]).sum::<u64>(), 20_000);
    assert_eq!(tally.last().unwrap().counts, [0, 0, 0, 0, 1, 1]);
}

#[test]
fn recording_resumes_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let (path, copy) = (dir.path().join("r.db"), dir.path().join("copy.db"));
    let recorder = open(&path, ages());
    recorder.record(record(1, Severity::Info, "before"));
    until("written", || recorder.stats().records == 1);
    // A process that is killed leaves the files as they are at that moment.
    std::fs::copy(&path, &copy).unwrap();
    std::fs::copy(dir.path().join("r.db-wal"), dir.path().join("copy.db-wal")).unwrap();
    let again = open(&copy, ages());
    again.record(record(2, Severity::Info, "after"));
    again.close();
    assert_eq!(find(&Reader::open(&copy).unwrap(), ""), ["before", "after"]);
}

#[test]
fn it_keeps_within_its_limits() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let limits = Limits {
        bytes: 1 << 20,
        age: Duration::from_secs(3600),
    };
    let recorder = open(&path, limits);
    let mut noise = 1u64;
    let mut sent = 0;
    for round in 0..12 {
        for n in 0..4_000 {
            noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            recorder.record(record(
                round * 10,
                Severity::Info,
                &format!("{noise:016x}{:016x} {n}", noise.rotate_left(7)),
            ));
        }
        sent += 4_000;
        until("written", || recorder.stats().records == sent);
        assert!(
            recorder.stats().size <= limits.bytes + (600 << 10),
            "{:?}",
            recorder.stats()
        );
    }
    recorder.record(record(4_000, Severity::Info, "an hour later"));
    recorder.close();
    assert_eq!(find(&Reader::open(&path).unwrap(), ""), ["an hour later"]);
    assert!(std::fs::metadata(&path).unwrap().len() < 4 << 20);
}

fn text(reader: &Reader, track: Track, second: i64) -> Option<String> {
    let moment = reader.moment(track, Timestamp(T0 + second * SECOND)).unwrap()?;
    let mut text = String::from_utf8(moment.picture).unwrap();
    for (_, entry) in moment.after {
        match entry {
            TapeEntry::Output(bytes) => text.push_str(std::str::from_utf8(&bytes).unwrap()),
            TapeEntry::Size { cols, rows } => text.push_str(&format!("<{cols}x{rows}>")),
            TapeEntry::Picture(_) => panic!("a picture after the picture"),
        }
    }
    Some(text)
}

/// Simulates an emulator whose state is its entire input.
fn feed(recorder: &Recorder, track: Track, second: i64, state: &mut String, more: &str) {
    state.push_str(more);
    let at = Timestamp(T0 + second * SECOND);
    if recorder.output(track, at, more.as_bytes()) != CaptureHint::Output {
        recorder.keyframe(track, at, state.as_bytes());
    }
}

#[test]
fn a_terminal_is_shown_as_it_was_at_any_moment() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    let (one, two) = (Track(1), Track(2));
    let (mut a, mut b) = (String::new(), String::new());
    let mut then = vec![String::new()];
    recorder.name(one, "shell");
    for second in 1..400 {
        feed(&recorder, one, second, &mut a, &format!("line {second}\n").repeat(90));
        if second % 3 == 0 {
            feed(&recorder, two, second, &mut b, "x");
        }
        then.push(a.clone());
        if second % 100 == 0 {
            recorder.flush().unwrap();
        }
    }
    recorder.resized(two, Timestamp(T0 + 500 * SECOND), 80, 24);
    recorder.close();
    let reader = Reader::open(&path).unwrap();
    for second in [1, 2, 37, 100, 101, 250, 399] {
        assert!(
            text(&reader, one, second).unwrap() == then[second as usize],
            "second {second}"
        );
    }
    assert_eq!(text(&reader, one, 0), None);
    assert_eq!(text(&reader, two, 10).unwrap(), "xxx");
    assert_eq!(text(&reader, two, 600).unwrap(), format!("{b}<80x24>"));
    let tracks = reader.tracks().unwrap();
    assert_eq!((tracks.len(), tracks[0].name.as_str()), (2, "shell"));
}

#[test]
fn a_flood_is_skipped_and_a_keyframe_is_requested() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    let track = Track(7);
    recorder.keyframe(track, Timestamp(T0), b"");
    assert_eq!(
        recorder.output(track, Timestamp(T0), &[b'y'; 200_000]),
        CaptureHint::Picture
    );
    assert_eq!(recorder.output(track, Timestamp(T0), b"y"), CaptureHint::Picture);
    recorder.keyframe(track, Timestamp(T0 + 2 * SECOND), b"the end of it");
    assert_eq!(recorder.stats().output_skipped, 200_001);
    recorder.close();
    let reader = Reader::open(&path).unwrap();
    assert_eq!(text(&reader, track, 2).unwrap(), "the end of it");
}

#[test]
fn a_bundle_has_its_time_range_and_the_preceding_keyframe() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    let mut state = String::new();
    for second in 1..=5 {
        feed(&recorder, Track(1), second, &mut state, &second.to_string());
        recorder.record(record(second, Severity::Info, &format!("at {second}")));
    }
    recorder.close();
    let reader = Reader::open(&path).unwrap();
    let out = dir.path().join("incident.qdb");
    let extra = bundle::Attachments {
        about: &[("note", "what we saw".to_owned())],
        files: &[("config.kdl", b"theme \"nord\"".to_vec())],
        tracks: None,
    };
    let (from, to) = (Timestamp(T0 + 3 * SECOND), Timestamp(T0 + 4 * SECOND));
    bundle::write(&reader, from, to, &extra, &[], &qd_recorder::Redaction::default(), &out).unwrap();
    let carried = Reader::open(&out).unwrap();
    assert_eq!(text(&carried, Track(1), 4).unwrap(), "1234");
    assert_eq!(find(&carried, ""), ["at 3", "at 4"]);
    assert_eq!(text(&carried, Track(1), 5).unwrap(), "1234");
    assert_eq!(carried.file("config.kdl").unwrap().unwrap(), b"theme \"nord\"");
    assert!(
        carried
            .about()
            .unwrap()
            .contains(&("note".to_owned(), "what we saw".to_owned()))
    );
}

#[test]
fn files_that_are_no_recordings_are_refused_or_put_aside() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    std::fs::write(
        &path,
        "this is a text and no database at all, and longer than a header would be.".repeat(20),
    )
    .unwrap();
    assert!(Reader::open(&path).is_err());
    let recorder = open(&path, ages());
    recorder.record(record(1, Severity::Info, "new"));
    recorder.close();
    assert_eq!(find(&Reader::open(&path).unwrap(), ""), ["new"]);
    assert!(dir.path().join("r.damaged").exists());
}

#[test]
fn a_secret_on_a_tape_is_masked_however_it_is_split() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let redaction = qd_recorder::Redaction::with([r"card (\d+)"]).unwrap();
    let recorder = Recorder::open(
        &path,
        Settings {
            limits: ages(),
            redaction,
        },
    )
    .unwrap();
    recorder.keyframe(Track(1), Timestamp(T0), b"token: abc|\r\n");
    for byte in "DB_PASSWORD=\x1b[1mhu\x1b[mn\u{e9} card 42 ok\r\nPassword: \r\nnext".bytes() {
        let _ = recorder.output(Track(1), Timestamp(T0), &[byte]);
        recorder.flush().unwrap();
    }
    let shown = text(&Reader::open(&path).unwrap(), Track(1), 1).unwrap();
    assert_eq!(
        shown,
        "token: ****\r\nDB_PASSWORD=\x1b[1m**\x1b[m**\0 card ** ok\r\nPassword: \r\nnext"
    );
}

#[test]
fn the_index_never_hides_what_a_filter_matches() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let mut all = Vec::new();
    // Each run of the recorder closes a pack: with few values, with many, and with mixed types.
    for (pack, values) in [1_u64, 3, 40, 40, 200, 40].into_iter().enumerate() {
        let recorder = open(&path, ages());
        for n in (0..values).map(|n| n + 100 * pack as u64) {
            let at = qd_core::Instant {
                wall: Timestamp(T0),
                mono: Mono(0),
            };
            let mixed: qd_core::Value = if pack == 5 && n % 2 == 0 {
                n.to_string().into()
            } else {
                n.into()
            };
            let made = Record::build(&SourceId::new(format!("s{pack}")), at, Severity::ALL[pack])
                .field("n", mixed)
                .field("took", Duration::from_millis(n))
                .field("path", format!("/Api/{n}"))
                .field(format!("f{n}"), true);
            all.push(made.body(format!("body {n}")).finish());
            recorder.record(all.last().unwrap().clone());
        }
    }
    let reader = Reader::open(&path).unwrap();
    let mut found = 0;
    for n in (0..620).step_by(17) {
        for form in "n:#,n:>#,n:<=#,n:!=#,n:#..400,-n:#,n:#*,took:>#ms,took:#ms,path:/api/#,path:*#*,path:/#$/,f#:true,\
                     body:#,source:s2 OR n:#,level:>=warn n:<#"
            .split(',')
        {
            let text = form.replace('#', &n.to_string());
            let filter = Filter::new(&text, &Schema::records(), &TimeContext::utc(Timestamp(T0))).unwrap();
            let want: Vec<&str> = all.iter().filter(|r| filter.matches(*r)).map(Record::body).collect();
            assert_eq!(find(&reader, &text), want, "{text}");
            found += want.len();
        }
    }
    assert!(found > 1000);
}

#[test]
fn a_tape_leaves_as_asciicast() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let (recorder, at) = (open(&path, ages()), |second| Timestamp(T0 + second * SECOND));
    recorder.keyframe(
        Track(1),
        at(0),
        &[qd_recorder::keyframe_header(80, 24), b"$ ".to_vec()].concat(),
    );
    let _ = recorder.output(Track(1), at(2), b"caf\xc3");
    let _ = recorder.output(Track(1), at(3), b"\xa9");
    recorder.resized(Track(1), at(4), 100, 30);
    recorder.close();
    let mut cast = Vec::new();
    qd_recorder::export::asciicast(
        &Reader::open(&path).unwrap(),
        Track(1),
        at(1),
        at(9),
        &qd_recorder::Redaction::default(),
        &mut cast,
    )
    .unwrap();
    let lines: Vec<serde_json::Value> = String::from_utf8(cast)
        .unwrap()
        .lines()
        .map(|l| l.parse().unwrap())
        .collect();
    let want = serde_json::json!([
        { "version": 2, "width": 80, "height": 24, "timestamp": 1_700_000_001 },
        [0.0, "o", "\x1bc$ "], [1.0, "o", "caf"], [2.0, "o", "\u{e9}"], [3.0, "r", "100x30"]
    ]);
    assert_eq!(serde_json::Value::from(lines), want);
}

#[test]
fn an_unwritable_path_is_reported_and_retried() {
    let dir = tempfile::tempdir().unwrap();
    let (blocked, path) = (dir.path().join("d"), dir.path().join("d/r.db"));
    std::fs::write(&blocked, "a file where the directory should be").unwrap();
    let recorder = open(&path, ages());
    recorder.record(record(1, Severity::Info, "lost"));
    assert!(recorder.flush().unwrap_err().contains("d/r.db"));
    std::fs::remove_file(&blocked).unwrap();
    recorder.record(record(2, Severity::Info, "kept"));
    recorder.flush().unwrap();
    assert_eq!(recorder.stats().records_lost, 1);
    assert_eq!(find(&Reader::open(&path).unwrap(), ""), ["kept"]);
}
