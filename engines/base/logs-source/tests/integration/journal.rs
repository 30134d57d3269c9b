use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_logs_source::journal::{
    History, JournalError, JournalReader, Output, StopHandle, field_text, last_cursor, query_journal,
};
use serde_json::json;

const DIRECTORY_VARIABLE: &str = "QD_TEST_JOURNALCTL";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the calling test again in a process whose journalctl is `script`. There it returns the file in which the
/// arguments of each run are recorded, and here `None`.
fn fake_journalctl(script: &str) -> Option<PathBuf> {
    if let Some(directory) = env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from) {
        let program = directory.join("journalctl");
        let prelude = r#"echo "$*" >>"$0.runs"; entry() { echo "{\"__CURSOR\":\"$1\"}"; }"#;
        fs::write(&program, format!("#!/bin/sh\n{prelude}\n{script}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        return Some(program.with_extension("runs"));
    }
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", &qd_test_support::test_name()])
        .env(DIRECTORY_VARIABLE, directory.path())
        .env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
    None
}

/// Returns the cursors of the records up to the next failure.
fn read_until_failure(reader: &mut JournalReader) -> (Vec<String>, JournalError) {
    let mut cursors = Vec::new();
    loop {
        match reader.read(TIMEOUT) {
            Ok(Output::Records(records)) => {
                cursors.extend(records.split(|byte| *byte == b'\n').filter_map(last_cursor))
            }
            Ok(other) => panic!("{other:?} after {cursors:?}"),
            Err(error) => return (cursors, error),
        }
    }
}

#[test]
fn a_follower_reads_all_boots_first_and_resumes_after_a_failure() {
    let script = r#"case $* in
        --lines=0) ;;
        *--follow*cursor=c4*) ;;
        *--follow*) entry 's=2;b=old;m=2'; entry c3; printf '{"__CURSOR":"c4"'; echo 'out of memory' >&2; exit 3 ;;
        *cursor=c3*) entry c4 ;;
        *) entry c1; entry 's=1;b=old;m=2' ;;
    esac"#;
    let Some(runs) = fake_journalctl(script) else { return };
    let mut reader = JournalReader::new("shop", History::Since(Timestamp(5_900_000_000))).following();
    let (cursors, error) = read_until_failure(&mut reader);
    assert_eq!(cursors, ["c1", "s=1;b=old;m=2", "c3"]);
    assert_eq!(error.to_string(), "journalctl failed with exit status 3: out of memory");
    assert!(reader.can_resume(&error));
    let (cursors, error) = read_until_failure(&mut reader);
    assert_eq!(cursors, ["c4"]);
    assert!(matches!(error, JournalError::Ended), "{error}");
    let runs = fs::read_to_string(runs).unwrap();
    assert_eq!(
        Vec::from_iter(runs.lines().filter(|run| *run != "--lines=0")),
        [
            "--no-tail --all --output=json --unit=shop --since=@5",
            "--no-tail --all --output=json --follow --cursor=s=1;b=old;m=2 --unit=shop",
            "--no-tail --all --output=json --after-cursor=c3 --unit=shop",
            "--no-tail --all --output=json --follow --after-cursor=c4 --unit=shop",
        ]
    );
}

#[test]
fn a_refusal_is_not_retried() {
    if fake_journalctl("exit 1").is_some() {
        let mut reader = JournalReader::new("", History::Recent).following();
        let (_, error) = read_until_failure(&mut reader);
        assert!(!reader.can_resume(&error), "{error}");
    }
}

#[test]
fn left_out_entries_are_reported() {
    let script = r#"case $* in
        --lines=0) echo 'Hint: You are currently not seeing messages from other users and the system.' >&2 ;;
        --lines=10000*) yes '{"__CURSOR":"c"}' | head -n 10000 ;;
    esac"#;
    if fake_journalctl(script).is_some() {
        let mut reader = JournalReader::new("", History::Recent);
        assert_eq!(reader.read_to_end(1 << 20).unwrap().len(), 170_000);
        assert!(reader.lacks_history());
        assert!(reader.omission().unwrap().starts_with("only this user's entries"));
        assert_eq!(reader.read_to_end(1 << 20).unwrap(), b"");
    }
}

#[test]
fn a_huge_record_is_cut_and_a_flood_of_warnings_does_not_block() {
    let script = "head -c 1000000 /dev/zero >&2; head -c 20000000 /dev/zero; echo; printf last";
    if fake_journalctl(script).is_some() {
        let records = query_journal(&[], 32 << 20).unwrap();
        let lengths = Vec::from_iter(records.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::len));
        assert_eq!(lengths, [(4 << 20) + 1, 5]);
    }
}

#[test]
fn a_run_ends_when_it_is_stopped_or_dropped() {
    if fake_journalctl("[ $1 = --lines=0 ] && exit; entry $$; exec sleep 600").is_none() {
        return;
    }
    let stop = StopHandle::default();
    let mut reader = JournalReader::new("", History::All).stopped_by(stop.clone());
    let start = |reader: &mut JournalReader| match reader.read(TIMEOUT).unwrap() {
        Output::Records(records) => PathBuf::from("/proc").join(last_cursor(&records).unwrap()),
        other => panic!("{other:?}"),
    };
    start(&mut reader);
    assert_eq!(reader.read(Duration::ZERO).unwrap(), Output::Silence);
    stop.stop();
    assert!(read_until_failure(&mut reader).1.to_string().contains("SIGTERM"));
    let process = start(&mut reader);
    let started = Instant::now();
    drop(reader);
    assert!(!process.exists() && started.elapsed() < TIMEOUT);
}

#[test]
fn binary_and_repeated_values_become_text() {
    for (value, text) in [
        (json!("hi"), Some("hi")),
        (json!([104, 105, 255]), Some("hi\u{fffd}")),
        (json!(["a", [98], null]), Some("a b")),
        (json!(null), None),
    ] {
        assert_eq!(field_text(&value).as_deref(), text);
    }
}
