//! The tree of sessions, and the keys that act on one.

use super::*;

#[test]
fn a_chain_of_locks_fits_a_small_screen_with_the_cursor_on_its_blocker() {
    let mut console = locked_console();
    let screen = console.draw();
    assert_shows(
        &screen,
        &[
            "[1 Sessions] 2 Statements 3 Replication 4 Tables",
            "PID CLIENT STATE FOR STATEMENT",
            "✗ 4211 report idle in transaction 6m update orders",
            "└ 4290 migrate waits for orders 48s alter table",
            "└ ▸ 4 × shop waits for orders 44s select id",
            "▸ 3 idle shop 2, receipts 1",
            "peak 5",
            "lock 5.0 █ ✗ 5 sessions wait for a lock · 4211 blocks 5 sessions · D terminates it",
        ],
    );
    assert_eq!(console.selected(), "4211");
    assert_eq!(
        console.pane.status(),
        "✗ 5 sessions wait for a lock · 9/100 connections"
    );
    assert!(console.pane.unclassified_actions().is_empty());
    assert_shows(
        &console.press("j Enter"),
        &["blocked by 4211 report", "blocks 4301 shop"],
    );
}

#[test]
fn a_new_queue_takes_the_cursor_only_until_the_user_moves_it() {
    let calm = || {
        healthy(vec![
            active(7, "shop", "select 1", 9.0),
            active(8, "shop", "select 2", 3.0),
        ])
    };
    let busy = || locked(chain_sessions().into_iter().chain([idle(8, "shop")]).collect());
    let mut console = Console::new();
    console.sample(calm());
    console.sample(busy());
    assert_eq!(console.selected(), "4211");

    let mut console = Console::new();
    console.sample(calm());
    console.press("j");
    // The session has become idle, and would be folded away.
    console.sample(busy());
    assert_eq!(console.selected(), "8");
    console.press("b");
    assert_eq!(console.selected(), "4211");
}

#[test]
fn groups_unfold() {
    let mut console = locked_console();
    console.press("j j");
    assert_shows(
        &console.press("Enter"),
        &["4 × shop", "4301 shop", "4304 shop", "3 idle"],
    );
    assert!(!console.press("j x").contains("4301"));
    console.press("G x");
    assert_eq!(console.keys()[3..], ["idle", "2", "1", "3"]);
}

#[test]
fn filters_sorting_and_exports_see_the_folded_sessions() {
    let mut console = locked_console();
    for (filter, expected) in [
        ("client:shop", &["4301", "4302", "4303", "4304", "1", "3"][..]),
        ("user:batch", &["4211"]),
        ("seconds>45", &["4211", "4290"]),
        ("state:idle", &["2", "1", "3"]),
        ("pid:4303", &["4303"]),
        ("state:active", &[]),
    ] {
        console.pane.set_filter(filter).unwrap();
        console.draw();
        assert_eq!(console.keys(), expected, "{filter}");
    }
    console.press("Esc");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("sessions.jsonl");
    assert_shows(
        &console.press(&format!("E Ctrl-u {} Enter", path.display())),
        &["exported 9 rows"],
    );
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(
        text.lines().count() == 9 && text.contains("4303") && !text.contains(LITERAL),
        "{text}"
    );
    console.press("S");
    assert_eq!(console.keys().len(), 9);
}

#[test]
fn a_terminate_carries_the_stamp_that_the_question_has_shown() {
    let mut console = locked_console();
    let question = [
        "Terminate session 4211 of postgresql-main?",
        "report",
        "rolled back",
        "update orders set note = ?",
        "y yes",
    ];
    assert_shows(&console.press("D"), &question);
    let mut later = chain_sessions();
    later.last_mut().unwrap().stamp.transaction = Some("second".to_owned());
    console.sample(locked(later));
    console.press("y");
    let [Command::End(request)] = &console.pane.view.source.take_commands()[..] else {
        unreachable!("expected one command");
    };
    assert_eq!((request.ending, request.id), (Ending::Terminate, 4211));
    assert_eq!(request.stamp.transaction.as_deref(), Some("first"));

    let report = EndReport {
        ending: Ending::Terminate,
        id: 4211,
        outcome: EndOutcome::Ended,
        waiters_before: 5,
        waiters_left: Some(0),
    };
    let pane = &mut console.pane;
    pane.view
        .show_ending(request, Reply::Ended(Ok(report.clone())), &mut pane.cx);
    assert_shows(&console.draw(), &[&report.to_string()]);
    assert_shows(&console.press("C"), &["unavailable: it runs no statement"]);
}

#[test]
fn the_command_under_sudo_expects_the_shown_stamp_and_sends_no_password() {
    let request = EndRequest::from_session(Ending::Terminate, chain_sessions().last().unwrap());
    let command = sudo_pane(&request, "postgresql@main.service", false).command.unwrap();
    let expected = format!(
        "db terminate --sudo --expect={} --local -- 4211 postgresql@main.service",
        request.token()
    );
    assert_eq!(command[1..].join(" "), expected);
}

#[test]
fn a_named_login_without_rights_gets_the_role_and_no_sudo() {
    let login = Login::parse("postgres://app@db.example.org/shop").unwrap();
    let mut console = Console::with_target(Target::Named(login));
    let request = EndRequest::from_session(Ending::Terminate, &idle(1, "shop"));
    let denial = DatabaseError::Refused {
        code: "42501".to_owned(),
        message: "permission denied".to_owned(),
    };
    let pane = &mut console.pane;
    pane.view.show_ending(&request, Reply::Ended(Err(denial)), &mut pane.cx);
    assert!(pane.take_events().is_empty());
    assert_shows(&console.draw(), &["permission denied", "pg_signal_backend"]);
}

#[test]
fn literals_and_plans_reach_only_the_screen() {
    let mut console = locked_console();
    assert!(!console.press("Enter").contains(LITERAL));
    assert!(console.press("L").contains(LITERAL));
    let texts = |pane: &dyn Pane| [pane.screen_text(), pane.full_text(), pane.copy_text(), pane.status()].concat();
    assert!(texts(&console.pane).contains("4211") && !texts(&console.pane).contains(LITERAL));
    assert_shows(&console.press("y"), &["literals are not copied; E exports them"]);
    console.press("L y");
    let copied = console.pane.take_events().into_iter().find_map(|event| match event {
        PaneEvent::Clipboard(bytes) => String::from_utf8(bytes).ok(),
        _ => None,
    });
    assert_eq!(copied.as_deref(), Some("update orders set note = ?"));

    assert!(!console.draw().contains(LITERAL));
    let plan = Reply::Plan(Ok(vec![format!("Filter: (note = '{LITERAL}')")]));
    console.pane.view.show_plan(4211, plan, &mut console.pane.cx);
    assert!(console.draw().contains(LITERAL));
    // The kit's copy of the screen has the plan until the next draw.
    console
        .pane
        .input(&InputEvent::Key(KeyEvent::new(qd_tty::Key::Esc, qd_tty::Mods::empty())));
    assert!(!texts(&console.pane).contains(LITERAL));
    assert_eq!(console.draw(), Pane::screen_text(&console.pane));
}

#[test]
fn a_small_pane_hints_at_terminate_and_has_no_verbs_of_the_client() {
    let mut console = locked_console();
    let hints = console.pane.hints();
    assert_eq!([hints[0].0.as_str(), hints[1].0.as_str()], ["/", "D"]);
    console.draw_at(Size::new(160, 40));
    let keys = Vec::from_iter(console.pane.hints().into_iter().map(|(key, _)| key));
    assert_eq!(keys[..4], ["Enter", "/", "J", "D"]);
    assert!(!console.pane.actions().iter().any(|spec| spec.label.contains("restart")));
}

#[test]
fn the_summary_and_a_group_count_all_sessions() {
    let mut console = Console::new();
    console.sample(healthy(vec![active(7, "psql", "select 1", 9.0)]));
    let mut open = idle(9, "shop");
    open.transaction_seconds = Some(3.0);
    let sessions = vec![
        idle(7, "psql"),
        idle(8, "shop"),
        open,
        active(10, "shop", "select 1", 1.0),
    ];
    assert_shows(
        &console.sample(healthy(sessions)),
        &["7 psql (app) idle", "▸ 2 idle", "1 active, 2 idle, 1 in a transaction"],
    );
    assert_shows(&console.press("G Enter"), &["2 sessions, idle", "1 psql", "1 shop"]);
}

#[test]
fn pid_filters_the_sessions_of_mariadb_too() {
    let mut snapshot = locked(chain_sessions());
    snapshot.server.as_mut().unwrap().product = Product::MariaDb;
    let mut console = Console::new();
    console.sample(snapshot);
    console.press("/ pid:4303 Enter");
    assert_eq!(console.keys(), ["4303"]);
}

#[test]
fn the_details_of_other_sessions_follow_the_literals() {
    let mut console = locked_console();
    let wide = Size::new(120, 30);
    console.press("j Enter");
    assert_shows(&console.draw_at(wide), &["blocks 4301", "where id = ?"]);
    console.press("L");
    assert_shows(&console.draw_at(wide), &["blocks 4301", "where id = 4301"]);
}

#[test]
fn a_plan_that_timed_out_names_the_key_to_retry() {
    let mut console = locked_console();
    let reply = Reply::Plan(Err(DatabaseError::TimedOut));
    console.pane.view.show_plan(4211, reply, &mut console.pane.cx);
    assert_shows(&console.draw(), &["cannot explain it: timed out; P tries again"]);
}

#[test]
fn control_characters_stay_text() {
    let mut console = Console::new();
    let mut session = active(7, "sh\x1b[2Jop\nClient: root", "select \x1b]52;c;eA==\x07", 9.0);
    session.user = "a\u{202e}pp".to_owned();
    console.sample(healthy(vec![session]));
    for keys in ["L", "Enter", "D"] {
        let screen = console.press(keys);
        assert!(!screen.contains(['\x1b', '\x07', '\u{202e}']), "{screen:?}");
        assert!(!screen.contains("\n Client: root"), "{screen}");
    }
}
