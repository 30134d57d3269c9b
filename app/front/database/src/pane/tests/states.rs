//! The past, the failures, the other views and the incidents.

use super::*;

#[test]
fn the_past_shows_its_own_sessions_and_refuses_changes() {
    let mut console = locked_console();
    console.sample(healthy(vec![idle(1, "shop")]));
    console.time.set(Some(START));
    assert_shows(
        &console.wait_for("4211"),
        &["✗ 4211 report", "4 × shop", "3 idle shop 2"],
    );
    assert!(console.pane.status().starts_with("✗ 5 sessions wait"));
    assert_shows(&console.press("D"), &["unavailable: this is the past"]);
    assert_shows(&console.press("L"), &["unavailable: the history has no literals"]);
    assert_shows(&console.press("3"), &["not kept for the past"]);

    console.time.set(Some(START.before(Duration::from_secs(600))));
    console.wait_for("not sampled at this time");
    assert_eq!(console.pane.status(), "? no sample");
}

#[test]
fn a_folded_pane_returns_from_the_past() {
    let mut console = locked_console();
    console.sample(healthy(vec![idle(1, "shop")]));
    console.time.set(Some(START));
    console.wait_for("4211");
    console.time.set(None);
    console.pane.events();
    assert!(
        console.pane.status().starts_with("✓ healthy"),
        "{}",
        console.pane.status()
    );
}

#[test]
fn a_pane_that_was_opened_in_the_past_is_drawn_in_the_present() {
    let mut console = Console::new();
    console
        .pane
        .view
        .source
        .set_time(Some(START.before(Duration::from_secs(600))));
    assert_shows(&console.sample(locked(chain_sessions())), &["✗ 4211 report"]);
}

#[test]
fn a_view_that_cannot_be_read_shows_its_cause_and_remedy() {
    let lacks_role = DatabaseError::Unprivileged {
        missing: "pg_read_all_stats".to_owned(),
    };
    for (error, remedy) in [
        (lacks_role, "grant pg_read_all_stats"),
        (DatabaseError::PasswordRequired, "This pane sends no password"),
        (DatabaseError::TimedOut, "r tries now"),
        (DatabaseError::Io("connection refused".to_owned()), "r tries now"),
    ] {
        let mut console = Console::new();
        assert_shows(&console.draw(), &["connecting"]);
        assert_eq!(console.pane.status(), "? connecting");
        console.sample(healthy(vec![idle(1, "shop")]));
        console.sample(failed(&error));
        for (key, view) in [
            ("2", "statements"),
            ("3", "replication"),
            ("4", "tables"),
            ("1", "sessions"),
        ] {
            assert_shows(
                &console.press(key),
                &[&format!("? Cannot read the {view}: {error}"), remedy],
            );
        }
        assert!(console.pane.status().starts_with("? cannot tell") && console.keys().is_empty());
    }
}

#[test]
fn a_named_server_asks_for_its_password_without_showing_it() {
    let login = Login::parse("postgres://app@db.example.org/shop").unwrap();
    let mut console = Console::with_target(Target::Named(login));
    console.sample(healthy(Vec::new()));
    assert!(
        !console
            .pane
            .actions()
            .iter()
            .any(|spec| spec.label.contains("password"))
    );
    assert_shows(
        &console.sample(failed(&DatabaseError::PasswordRequired)),
        &["does not get a password from a URL", "Press Enter to type the password"],
    );
    let screen = console.press(&format!("Enter {LITERAL}"));
    assert!(screen.contains("\npassword:") && !screen.contains(LITERAL), "{screen}");
}

#[test]
fn options_that_could_leak_a_password_are_refused() {
    for (options, message) in [
        (&[("url", "***")][..], "must not contain a password"),
        (&[("url", "mysql://db/shop?pass=plum")], "must not contain a password"),
        (
            &[("url", "postgres://db?pass%77ord=plum")],
            "must not contain a password",
        ),
        (&[("url", "postgres://db/shop"), ("companion", "store")], "companion"),
        (&[("service", "postgres://db/shop")], "use `url`"),
    ] {
        let refusal = named_target(&pane_spec("db", options)).unwrap_err();
        assert!(refusal.0.contains(message), "{refusal}");
    }
}

#[test]
fn keys_lead_to_the_clients_service_and_to_psql() {
    let mut console = locked_console();
    console.press("J");
    assert_eq!(console.opened().args["service"], "report.service");
    console.press("s");
    let client = console.opened();
    assert_eq!(client.args[PaneSpec::RECORD], "false");
    assert_eq!(
        client.command.unwrap()[1..].join(" "),
        "db client --local --database=shop -- postgresql@main.service"
    );
}

#[test]
fn a_blocker_that_is_only_inferred_is_marked_as_such() {
    let mut sessions = chain_sessions();
    sessions.iter_mut().for_each(|session| session.blockers.clear());
    let mut vacuum = active(5, "", "vacuum orders", 70.0);
    vacuum.progress = Some(Progress {
        phase: "scanning heap".to_owned(),
        fraction: Some(0.45),
    });
    sessions.push(vacuum);
    let mut console = Console::new();
    let expected = [
        "✗ sessions wait behind 4211",
        "? 4211 report",
        "4 × shop",
        "5 (server) 45% scanning heap",
        "4211 is the likely blocker",
    ];
    assert_shows(&console.sample(locked(sessions)), &expected);
    assert_shows(
        &console.press("D"),
        &["only infers that it is the blocker", "5 sessions"],
    );
}

#[test]
fn the_graph_leaves_a_time_without_samples_blank() {
    let mut console = Console::new();
    for _ in 0..4 {
        console.sample(locked(chain_sessions()));
    }
    console.now = console.now.after(Duration::from_secs(4));
    console.sample(healthy(Vec::new()));
    let screen = console.sample(healthy(Vec::new()));
    let lock = screen.lines().find(|line| line.starts_with(" lock")).unwrap();
    assert!(lock.trim_end().ends_with(" ██  ▁"), "{screen}");
    assert_shows(&screen, &["No client is connected"]);
}

#[test]
fn the_other_views_name_their_source() {
    let statements = |source| Statements {
        source,
        seconds: 60.0,
        rows: vec![StatementLoad {
            statement: Statement::new("select 1 from orders", Dialect::Postgres),
            load: 2.5,
            ..StatementLoad::default()
        }],
    };
    let replica = ReplicationLink {
        kind: LinkKind::Replica,
        name: "db2".to_owned(),
        state: "streaming, async".to_owned(),
        lag_seconds: Some(42.0),
        lag_bytes: None,
        error: None,
    };
    let tables = Tables {
        database: Some("shop".to_owned()),
        databases: vec!["postgres".to_owned(), "shop".to_owned()],
        total: 300,
        rows: vec![TableStats {
            schema: "public".to_owned(),
            name: "orders".to_owned(),
            dead_rows: Some(12),
            ..TableStats::default()
        }],
    };
    let replication = Replication {
        links: vec![replica],
        ..Replication::default()
    };
    let snapshot = |source| Snapshot {
        statements: Reading::Read(START, Arc::new(statements(source))),
        replication: Reading::Read(START, Arc::new(replication.clone())),
        tables: Reading::Read(START, Arc::new(tables.clone())),
        ..healthy(Vec::new())
    };
    let mut console = Console::new();
    console.sample(snapshot(StatementSource::Samples));
    assert_shows(&console.press("2"), &["2.50 - -", "from orders", "from samples"]);
    assert_shows(
        &console.sample(snapshot(StatementSource::Statistics)),
        &["from the server's statistics"],
    );
    assert_shows(&console.press("3"), &["replica db2 42s - streaming, async", "primary"]);
    assert_shows(
        &console.press("4"),
        &["VACUUM", "public.orders - - - 12 - - -", "the largest 1 of 300 tables"],
    );
    console.press("B k Enter");
    assert_eq!(
        console.pane.lifecycle().changed_options(),
        [("database".to_owned(), "postgres".to_owned())]
    );
}

#[test]
fn pgbouncer_shows_its_pools_above_its_clients() {
    let mut snapshot = healthy(vec![idle(1, "shop")]);
    snapshot.server.as_mut().unwrap().product = Product::PgBouncer;
    let pool = Pool {
        database: "shop".to_owned(),
        user: "app".to_owned(),
        waiting_clients: 3,
        active_servers: 5,
        size: Some(5),
        wait_seconds: 12.0,
        ..Pool::default()
    };
    snapshot.pools = Reading::Read(START, vec![pool]);
    let mut console = Console::new();
    let expected = ["2 Pools", "pool shop/app: 5/5 servers busy", "3 waiting", "1 idle"];
    assert_shows(&console.sample(snapshot), &expected);
    assert_shows(&console.press("2"), &["shop app 3 12s"]);
}

#[test]
fn an_outage_ends_only_with_an_observed_and_lasting_recovery() {
    let mut console = locked_console();
    let incidents = |console: &Console| console.pane.monitor().incidents().unwrap();
    let began = incidents(&console);
    assert_eq!(began[0].summary, "postgresql-main: 5 sessions wait for a lock");
    console.sample(locked(chain_sessions()));
    assert!(began[0].is_outage && Arc::ptr_eq(&began, &incidents(&console)));

    console.sample(failed(&DatabaseError::NoSocket));
    assert!(incidents(&console).is_empty());
    let recovery = console.now;
    for _ in 0..10 {
        console.sample(healthy(Vec::new()));
        assert_eq!(incidents(&console), began);
    }
    console.sample(healthy(Vec::new()));
    assert_eq!(incidents(&console)[0].ended, Some(recovery));
}

#[test]
fn thousands_of_sessions_are_rebuilt_only_for_a_new_sample_and_fit_any_size() {
    let mut sessions = chain_sessions();
    sessions.extend((10_000..15_000).map(|id| active(id, "shop", "select 1", 2.0)));
    let mut console = Console::new();
    console.sample(locked(sessions));
    let rows = console.pane.cx.rows().as_ptr();
    for (columns, height) in [(1, 1), (12, 3), (20, 6), (40, 12), (78, 20), (240, 70)] {
        console.draw_at(Size::new(columns, height));
    }
    console.press("j G");
    assert_eq!((console.pane.cx.rows().as_ptr(), console.keys().len()), (rows, 5004));
}

#[test]
fn the_deadlock_page_opens_once_its_reading_has_arrived() {
    let mut console = locked_console();
    assert!(!console.press("K").contains("no deadlock"));
    let report = Arc::new(qd_database::model::DeadlockReport::NoneDetected);
    let screen = console.sample(Snapshot {
        deadlock: Reading::Read(qd_kit::now().at, report),
        ..healthy(Vec::new())
    });
    assert_shows(&screen, &["latest deadlock", "has detected no deadlock"]);
    assert!(!console.pane.view.awaits_deadlock);
}
