use qd_diagnosis::ProcessName;
use qd_inspect::sql::Dialect;
use qd_redact::{MARKER, Redactor};

use super::*;
use crate::{
    model::{ClientAddress, ConnectionUse, IdleCount, Origin, Progress, ServerInfo, Session, WaitKind},
    statement::Statement,
    verdict::{Health, Verdict},
};

const START: Timestamp = Timestamp(1_800_000_000_000_000_000);
const LITERAL: &str = "planted-4711";

fn at(second: u64) -> Timestamp {
    START.after(Duration::from_secs(second))
}

fn idle(id: u64, client: &str) -> Session {
    Session {
        id,
        user: "web".to_owned(),
        database: "shop".to_owned(),
        client: ClientAddress {
            address: format!("10.0.0.7:{}", 30_000 + id % 30_000),
            label: client.to_owned(),
            ..ClientAddress::default()
        },
        seconds: 1.5,
        ..Session::default()
    }
}

fn active(id: u64, sql: &str) -> Session {
    Session {
        is_active: true,
        statement: Statement::new(sql, Dialect::Postgres),
        ..idle(id, "shop")
    }
}

fn waiting(id: u64, blockers: impl IntoIterator<Item = u64>) -> Session {
    Session {
        wait: "Lock:relation".to_owned(),
        blockers: Vec::from_iter(blockers),
        ..active(id, "select * from orders")
    }
}

fn snapshot(second: u64, sessions: Vec<Session>) -> Snapshot {
    Snapshot {
        time: at(second),
        server: Some(ServerInfo::default()),
        verdict: Verdict {
            health: Health::Healthy,
            headline: "no session waits".to_owned(),
            ..Verdict::default()
        },
        connections: Some(ConnectionUse { used: 9, limit: 100 }),
        sessions: Reading::Read(at(second), Arc::new(sessions)),
        ..Snapshot::default()
    }
}

fn encode(snapshots: impl IntoIterator<Item = Snapshot>) -> Vec<Entry> {
    let mut encoder = Encoder::new(ServerName::default());
    let rules = Redactor::default();
    Vec::from_iter(snapshots.into_iter().map(|next| encoder.encode(&next, &rules).unwrap()))
}

fn history_of(entries: impl IntoIterator<Item = Entry>) -> History {
    let mut history = History::default();
    for entry in entries {
        history.push(Entry::parse(entry.time, entry.bytes.to_vec()).unwrap());
    }
    history
}

fn sessions_at(history: &History, second: u64) -> Option<Vec<Session>> {
    match history.at(at(second)).unwrap()?.sessions {
        Reading::Read(_, sessions) => Some(sessions.to_vec()),
        other => panic!("{other:?}"),
    }
}

fn total_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.bytes.len()).sum()
}

/// Returns samples in which each session runs another of 40 statements each second, and a tenth queues for one row.
fn busy_samples(count: u64, seconds: u64) -> impl Iterator<Item = Snapshot> {
    let templates = Vec::from_iter((0..40).map(|table| active(0, &format!("select * from t{table} where id = 1"))));
    (0..seconds).map(move |second| {
        let session = |index: u64| {
            let id = 100_000 + index;
            if index % 10 == 9 {
                return waiting(id, (100_000..id).step_by(10));
            }
            Session {
                id,
                ..templates[((index + second) % 40) as usize].clone()
            }
        };
        snapshot(second, Vec::from_iter((0..count).map(session)))
    })
}

#[test]
fn the_holder_of_a_lock_is_found_at_a_past_time() {
    let holder = Session {
        origin: Some(Origin {
            name: "report (cron)".to_owned(),
            service: Some("report.service".to_owned()),
            process: Some(ProcessName::new("python3", Some(812))),
        }),
        is_active: false,
        is_aborted: true,
        transaction_seconds: Some(360.25),
        has_written: Some(true),
        rows_modified: Some(3),
        ..active(4211, "update orders set total = 1")
    };
    let waiter = Session {
        is_monitor: true,
        locked_object: Some("orders".to_owned()),
        progress: Some(Progress {
            phase: "building index".to_owned(),
            fraction: Some(0.5),
        }),
        ..waiting(4290, [4211, 4300])
    };
    let locked = vec![holder, waiter, idle(4300, "advisory")];
    let history = history_of(encode((0..200).map(|second| {
        let mut sessions = vec![idle(1, "receipts"), idle(2, "shop"), idle(3, "shop")];
        if (70..130).contains(&second) {
            sessions.extend(locked.clone());
        }
        snapshot(second, sessions)
    })));
    for second in [70, 119, 120, 129] {
        assert_eq!(sessions_at(&history, second).as_ref(), Some(&locked), "{second}");
    }
    assert_eq!(sessions_at(&history, 130), Some(Vec::new()));
    let past = history.at(at(100)).unwrap().unwrap();
    let count = |client: &str, count| IdleCount {
        client: client.to_owned(),
        count,
    };
    assert_eq!(past.idle, [count("shop", 2), count("receipts", 1)]);
    let present = snapshot(100, Vec::new());
    assert_eq!((past.verdict, past.connections), (present.verdict, present.connections));
}

#[test]
fn a_time_without_a_sample_is_neither_idle_nor_healthy() {
    let failed = Snapshot {
        time: at(2),
        sessions: Reading::Failed(DatabaseError::TimedOut),
        ..Snapshot::default()
    };
    let busy = vec![waiting(1, [2]), active(2, "select 1")];
    let history = history_of(encode([snapshot(0, busy), snapshot(1, Vec::new()), failed]));
    let mut load = [0.0; 4];
    load[WaitKind::Lock as usize] = 1.0;
    load[WaitKind::Cpu as usize] = 1.0;
    assert_eq!(
        history.load(at(3), Duration::from_secs(5), 5),
        [None, Some(load), Some([0.0; 4]), None, None]
    );
    let past = history.at(at(2)).unwrap().unwrap();
    assert_eq!(past.sessions, Reading::Failed(DatabaseError::TimedOut));
    assert_eq!(past.statements, Reading::Failed(DatabaseError::TimedOut));
    assert_eq!((past.verdict.health, past.connections), (Health::Unknown, None));
    assert_eq!(history.at(at(10)).unwrap(), None);
    assert_eq!(history.at(START.before(Duration::from_secs(1))).unwrap(), None);
}

#[test]
fn entries_after_a_lost_one_are_ignored_until_the_next_keyframe() {
    let mut entries = encode((0..70).map(|second| snapshot(second, vec![active(second, "select 1")])));
    entries.remove(10);
    let history = history_of(entries);
    let id_at = |second| sessions_at(&history, second).map(|sessions| sessions[0].id);
    assert_eq!([id_at(9), id_at(30), id_at(61)], [Some(9), None, Some(61)]);
}

#[test]
fn the_later_sample_counts_after_the_clock_was_set_back() {
    let samples = [(10, 1), (11, 2), (12, 3), (10, 4), (11, 5)];
    let history = history_of(encode(
        samples.map(|(second, id)| snapshot(second, vec![active(id, "select 1")])),
    ));
    assert_eq!(sessions_at(&history, 11).unwrap()[0].id, 5);
}

#[test]
fn statements_are_ranked_by_the_last_minute() {
    let history = history_of(encode((0..150).map(|second| {
        let mut sessions = vec![waiting(1, [9]), waiting(2, [9])];
        sessions.extend((second % 2 == 0).then(|| active(3, &format!("delete from carts where id = {second}"))));
        sessions.extend((second < 80).then(|| active(4, "vacuum")));
        snapshot(second, sessions)
    })));
    let statements = history.statements(at(149)).unwrap().unwrap();
    let rows = Vec::from_iter(statements.rows.iter().map(|row| (row.load, row.wait.as_deref())));
    assert_eq!(rows, [(2.0, Some("Lock:relation")), (0.5, None)]);
    assert_eq!(statements.rows[0].statement, waiting(0, []).statement);
    assert_eq!(statements.rows[0].client.as_deref(), Some("shop"));
    assert_eq!(statements.seconds, 60.0);
}

#[test]
fn a_long_queue_keeps_the_session_that_holds_the_lock() {
    let mut sessions = Vec::from_iter((1..50).map(|id| waiting(id, (1..id).chain([99]))));
    sessions.push(idle(99, "report"));
    let past = sessions_at(&history_of(encode([snapshot(0, sessions)])), 0).unwrap();
    assert!(past[..49].iter().all(|session| session.blockers.contains(&99)));
    assert_eq!(past[49].id, 99);
}

#[test]
fn ten_times_the_sessions_take_at_most_ten_times_the_bytes() {
    let [few, many] = [500, 5000].map(|count| total_bytes(&encode(busy_samples(count, 5))));
    assert!(many <= 10 * few, "{many} and {few}");
}

#[test]
fn an_hour_of_busy_sessions_stays_within_the_limit_and_keeps_its_load() {
    let minute = encode(busy_samples(500, 60));
    let shifted = |offset: u64| {
        minute.iter().map(move |entry| Entry {
            time: entry.time.after(Duration::from_secs(60 * offset)),
            ..entry.clone()
        })
    };
    let history = history_of((0..90).flat_map(shifted));
    let end = 90 * 60 - 1;
    let bytes: usize = history.entries.iter().map(Entry::memory_bytes).sum();
    assert!(bytes <= MAX_BYTES && history.loads.len() <= 3601, "{bytes}");
    assert_eq!(sessions_at(&history, end - 20 * 60).unwrap().len(), 500);
    let load = history.load(at(end), MAX_AGE, 60);
    assert!(load.iter().all(|mean| mean.unwrap().iter().sum::<f64>() == 500.0));
}

#[test]
fn a_day_at_rest_is_small_before_compression() {
    let sessions = Vec::from_iter((0..200).map(|id| idle(id, "shop")));
    let minutes = encode((0..120).map(|second| snapshot(second, sessions.clone())));
    let day = total_bytes(&minutes) * 720;
    assert!(day < 3 << 20, "{day}");
}

#[test]
fn a_literal_is_in_no_serialised_form() {
    let sql = format!("select * from users where email = '{LITERAL}'");
    let session = Session {
        literal_text: Some(sql.clone()),
        ..active(1, &sql)
    };
    let present = snapshot(0, vec![session]);
    let entries = encode([present.clone()]);
    let forms = [
        serde_json::to_vec(&present).unwrap(),
        entries[0].bytes.to_vec(),
        redact_entry(&entries[0].bytes, &Redactor::default()).unwrap(),
        format!("{:?}", history_of(entries).at(at(0))).into_bytes(),
    ];
    for form in forms {
        let text = String::from_utf8_lossy(&form);
        assert!(text.contains("users") && !text.contains(LITERAL), "{text}");
    }
}

#[test]
fn an_export_redacts_every_text_but_no_variant() {
    let mut present = snapshot(0, vec![active(1, "select * from postgres")]);
    present.verdict.headline = "postgres is blocked".to_owned();
    present.server.as_mut().unwrap().login = "postgres".to_owned();
    let mut rules = Redactor::default();
    rules.add_rule("postgres").unwrap();
    let exported = redact_entry(&encode([present])[0].bytes, &rules).unwrap();
    let history = history_of([Entry::parse(at(0), exported).unwrap()]);
    let past = history.at(at(0)).unwrap().unwrap();
    let server = past.server.unwrap();
    assert_eq!((server.product, server.login.as_str()), (Product::Postgres, MARKER));
    assert_eq!(past.verdict.headline, format!("{MARKER} is blocked"));
    assert!(
        sessions_at(&history, 0).unwrap()[0]
            .statement
            .as_str()
            .ends_with(MARKER)
    );
}

#[test]
fn an_excerpt_has_the_same_snapshot_as_the_whole_history() {
    let history = history_of(encode(busy_samples(20, 300)));
    for second in [0, 59, 60, 150, 299, 302, 400] {
        let excerpt = history.excerpt(at(second));
        assert_eq!(excerpt.at(at(second)).unwrap(), history.at(at(second)).unwrap());
        assert!(excerpt.entries.len() <= 120, "{second}");
    }
}

#[test]
fn a_small_entry_cannot_unfold_into_a_huge_snapshot() {
    let (header, mut changes) = {
        let entries = encode([snapshot(0, vec![active(1, "select 1")])]);
        let (header, changes, _) = format::split(&entries[0].bytes).unwrap();
        (header, changes)
    };
    let decode = |changes: &format::Changes, count: u64| {
        let entries = encode([snapshot(0, Vec::from_iter((0..count).map(|id| active(id, "select 1"))))]);
        let mut bytes = format::encode_start(&header, changes).unwrap();
        bytes.extend(format::split(&entries[0].bytes).unwrap().2);
        history_of([Entry::parse(START, bytes).unwrap()]).at(START)
    };
    assert!(matches!(decode(&changes, 20_001), Err(HistoryError::TooLarge)));
    changes.texts.fill("x".repeat(100_000));
    assert!(matches!(decode(&changes, 2000), Err(HistoryError::TooLarge)));
    let statements = decode(&changes, 1).unwrap().unwrap().statements;
    assert!(matches!(statements, Reading::Read(_, ranked) if ranked.rows[0].database.len() == 8 << 10));
}

#[test]
fn a_segment_has_a_limited_number_of_entries() {
    let mut entries = encode((0..300).map(|_| snapshot(0, Vec::new())));
    assert_eq!(history_of(entries.clone()).entries.len(), 300);
    let continuation = entries[1].clone();
    entries.truncate(1);
    let mut history = history_of(entries);
    for sequence in 1..1000 {
        let mut entry = continuation.clone();
        entry.header.sequence = sequence;
        history.push(entry);
    }
    assert_eq!(history.entries.len(), format::MAX_SEGMENT_ENTRIES as usize);
}

#[test]
fn a_newer_format_is_reported() {
    let error = Entry::parse(START, vec![format::VERSION + 1, 0]).unwrap_err();
    assert!(error.to_string().starts_with("unsupported database history format 2"));
}

proptest::proptest! {
    #[test]
    fn a_damaged_entry_causes_no_panic(position: usize, byte: u8) {
        let mut bytes = encode([snapshot(0, vec![waiting(1, [2]), idle(3, "shop")])])[0].bytes.to_vec();
        let position = position % bytes.len();
        bytes[position] = byte;
        let _invalid = redact_entry(&bytes, &Redactor::default());
        if let Ok(entry) = Entry::parse(START, bytes) {
            let _invalid = history_of([entry]).at(START);
        }
    }
}
