use qd_core::Timestamp;
use qd_inspect::sql::Dialect;
use qd_redact::Redactor;

use super::{
    publisher::failed_snapshot,
    sampler::{Sampler, is_login_error},
    *,
};
use crate::{
    connection::{LocalServer, Login, TcpListener},
    error::Reading,
    model::{StatementLoad, StatementSource, Statements},
    redact::ValueRedactor,
    statement::Statement,
    verdict::{Fault, Health, Verdict},
};

fn at(second: u64) -> Timestamp {
    Timestamp(1_800_000_000_000_000_000).after(Duration::from_secs(second))
}

/// The health, blocker and recovery of each reported change.
#[derive(Default)]
struct Changes(Mutex<Vec<(Health, Option<u64>, bool)>>);

impl Observer for Changes {
    fn needs_keyframe(&self) -> bool {
        false
    }

    fn store(&self, _: &Entry) {}

    fn verdict_changed(&self, change: &VerdictChange<'_>) {
        let blocker = change.blocker.map(|session| session.id);
        self.0.lock().push((change.verdict.health, blocker, change.is_recovery));
    }

    fn session_ended(&self, _: &EndRequest, _: Option<&Session>, _: &Result<EndReport>) {}
}

struct Fixture {
    publisher: Publisher,
    published: WatchCell<Snapshot>,
    changes: Arc<Changes>,
    history: Arc<Mutex<History>>,
}

/// Returns a publisher without a backend, so nothing is connected to.
fn fixture(view: View) -> Fixture {
    let changes = Arc::<Changes>::default();
    let history = Arc::<Mutex<History>>::default();
    let config = MonitorConfig {
        target: WatchCell::new(Target::Named(Login::parse("postgres://web@db.invalid/shop").unwrap())),
        name: ServerName::default(),
        views: WatchCell::new(vec![view]),
        history: Arc::clone(&history),
        observer: Arc::<Changes>::clone(&changes),
    };
    let published = WatchCell::new(sample(0, Health::Healthy, None));
    Fixture {
        publisher: Publisher::new(config, published.clone()),
        published,
        changes,
        history,
    }
}

fn statement() -> Statement {
    Statement::new("select * from orders where note = 'planted'", Dialect::Postgres)
}

fn sample(second: u64, health: Health, blocker: Option<u64>) -> Snapshot {
    let session = Session {
        id: blocker.unwrap_or(1),
        is_active: true,
        statement: statement(),
        literal_text: Some("select * from orders where note = 'planted'".to_owned()),
        wait: "IO:DataFileRead".to_owned(),
        ..Session::default()
    };
    let fault = blocker.map(|id| Fault {
        session: Some(id),
        health,
        ..Fault::default()
    });
    Snapshot {
        time: at(second),
        verdict: Verdict {
            health,
            faults: Vec::from_iter(fault),
            ..Verdict::default()
        },
        sessions: Reading::Read(at(second), Arc::new(vec![session])),
        ..Snapshot::default()
    }
}

#[test]
fn a_restart_withdraws_the_snapshot_of_the_run_before() {
    assert_eq!(*fixture(View::Sessions).published.load(), Snapshot::default());
}

#[test]
fn a_stale_sample_is_withdrawn_and_a_late_view_does_not_bring_it_back() {
    let mut fixture = fixture(View::Sessions);
    assert!(fixture.publisher.receive(sample(1, Health::Healthy, None)));
    fixture.publisher.stall(at(5));
    assert!(!fixture.publisher.receive(sample(1, Health::Healthy, None)));
    let recorded = fixture.history.lock().at(at(5)).unwrap().unwrap();
    for snapshot in [&*fixture.published.load(), &recorded] {
        assert_eq!(snapshot.verdict.health, Health::Unknown);
        assert_eq!(snapshot.sessions, Reading::Failed(DatabaseError::TimedOut));
    }
    assert!(fixture.publisher.receive(sample(6, Health::Healthy, None)));
    assert_eq!(fixture.published.load().verdict.health, Health::Healthy);
}

#[test]
fn a_failure_stays_between_attempts_to_connect() {
    let mut fixture = fixture(View::Sessions);
    let verdict = Verdict {
        health: Health::Failing,
        headline: "no connection slot is free".to_owned(),
        ..Verdict::default()
    };
    let error = DatabaseError::Io("too many clients".to_owned());
    fixture
        .publisher
        .receive(failed_snapshot(at(1), verdict.clone(), &error));
    fixture.publisher.stall(at(5));
    assert_eq!(*fixture.published.load(), failed_snapshot(at(5), verdict, &error));
}

#[test]
fn a_fault_its_blockers_and_its_end_are_each_reported_once() {
    let mut fixture = fixture(View::Sessions);
    for second in 1..60 {
        let (health, blocker) = match second {
            10..20 => (Health::Failing, Some(7)),
            20..30 => (Health::Failing, Some(8)),
            30..40 => (Health::Unknown, None),
            _ => (Health::Healthy, None),
        };
        fixture.publisher.receive(sample(second, health, blocker));
    }
    let expected = [
        (Health::Failing, Some(7), false),
        (Health::Failing, Some(8), false),
        (Health::Healthy, None, true),
    ];
    assert_eq!(*fixture.changes.0.lock(), expected);
}

#[test]
fn a_flapping_verdict_is_reported_every_five_seconds_at_most() {
    let mut fixture = fixture(View::Sessions);
    for second in 1..=60 {
        fixture.publisher.receive(sample(second, Health::Failing, Some(second)));
    }
    assert_eq!(fixture.changes.0.lock().len(), 12);
}

#[test]
fn samples_rank_the_statements_until_the_server_has_statistics() {
    let mut fixture = fixture(View::Statements);
    let mut receive = |snapshot| {
        fixture.publisher.receive(snapshot);
        match &fixture.published.load().statements {
            Reading::Read(_, statements) => (statements.source, statements.rows[0].clone()),
            other => panic!("{other:?}"),
        }
    };
    let (source, row) = receive(sample(1, Health::Healthy, None));
    assert_eq!((source, row.load), (StatementSource::Samples, 1.0));

    let statistics = Statements {
        source: StatementSource::Statistics,
        seconds: 5.0,
        rows: vec![StatementLoad {
            statement: statement(),
            load: 0.7,
            ..StatementLoad::default()
        }],
    };
    let (source, row) = receive(Snapshot {
        statements: Reading::Read(at(2), Arc::new(statistics)),
        ..sample(2, Health::Healthy, None)
    });
    assert_eq!((source, row.load), (StatementSource::Statistics, 0.7));
    assert_eq!(row.wait.as_deref(), Some("IO:DataFileRead"));
}

#[test]
fn only_a_refused_login_is_retried_slowly() {
    for (code, message, expected) in [
        ("28P01", "password authentication failed for user \"web\"", true),
        ("1045", "Access denied for user 'web'", true),
        ("08P01", "SASL authentication failed", true),
        ("08P01", "no more connections allowed (max_client_conn)", false),
        ("53300", "sorry, too many clients already", false),
        ("57P03", "the database system is starting up", false),
        ("1040", "Too many connections", false),
    ] {
        let error = DatabaseError::Refused {
            code: code.to_owned(),
            message: message.to_owned(),
        };
        assert_eq!(is_login_error(&error), expected, "{message}");
    }
}

#[test]
fn the_worker_sends_neither_literals_nor_secrets() {
    let mut snapshot = sample(1, Health::Failing, Some(7));
    snapshot.verdict.headline = "cannot reach postgres://repl:Vt8xQ2mZr5Kp@standby".to_owned();
    let mut line = Vec::new();
    worker::write_snapshot(&mut line, &snapshot, &mut ValueRedactor::new(Redactor::default())).unwrap();
    let text = String::from_utf8(line).unwrap();
    assert!(!text.contains("planted") && !text.contains("Vt8xQ2mZr5Kp"), "{text}");
    let received: Snapshot = serde_json::from_str(&text).unwrap();
    assert_eq!(received.verdict.faults, snapshot.verdict.faults);
    assert!(matches!(received.sessions, Reading::Read(_, sessions) if sessions[0].statement == statement()));
}

#[test]
fn the_port_of_a_server_that_has_exited_is_not_dialled() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let exited = LocalServer {
        // It exceeds the kernel's highest.
        pid: 5_000_000,
        tcp: Some(TcpListener {
            address: listener.local_addr().unwrap(),
            namespace: None,
            is_own: true,
        }),
        ..LocalServer::default()
    };
    let mut sampler = Sampler::new(Target::Local(exited), Vec::new(), Arc::new(qd_core::RealClock::new()));
    assert!(sampler.step());
    assert_eq!(sampler.snapshot().sessions, Reading::Failed(DatabaseError::NoSocket));
    assert_eq!(sampler.snapshot().verdict.headline, "it does not run");
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
