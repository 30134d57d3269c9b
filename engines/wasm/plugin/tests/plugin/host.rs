//! Rendering, events, queries, workers and background commands.

use std::sync::Arc;

use qd_plugin::{BACKGROUND, ORANGE, SELECTION};
use qd_plugin_protocol::{
    self as protocol, CommandName, EventType, Message, Permission,
    session::{Command, PipeMessage, PipeSource, SessionState},
    single_field,
};
use qd_tty::{Color, InputEvent, Size};

use crate::harness::*;

#[test]
fn components_are_laid_out_and_coloured() {
    let world = World::new();
    let output = "plain\n\x1bPztable;2;2;65;66;x67,67,67;68\x1b\\\x1bPznested_list;69;|x70\x1b\\\
        \x1bPztext;10/0/3/;x1$97,195,169,99,100\x1b\\\x1bPzribbon;20/0//;x82\x1b\\\x1b]52;c;aGk=\x07\n";
    let mut session = world.run(&module("", &write(1, output)), None);
    session.shows("plain");
    assert_eq!(
        session.screen(),
        "plain     aéc       \u{e0b0} R \u{e0b0}\nA   B\nCCC D\n > E\n   - F\n\n"
    );
    let picture = session.plugin.picture().unwrap();
    let colors = |x: usize| (picture.rows[0][x].fg, picture.rows[0][x].bg);
    assert_eq!(colors(11), (Color::indexed(ORANGE), Color::indexed(SELECTION)));
    assert_eq!(colors(22), (Color::indexed(BACKGROUND), Color::indexed(2)));
}

#[test]
fn one_row_survives_a_final_line_feed_and_a_command_in_the_middle() {
    let world = World::new();
    let render = write(1, "\x1b[1mleft ") + &command(CommandName::GetZellijVersion, "") + &write(1, "right\n");
    let mut session = world.run(&module("", &render), None);
    session.plugin.resize(Size::new(20, 1));
    session.wait("one row", |session| session.screen() == "left right\n");
}

#[test]
fn every_query_has_a_reply_and_an_unsupported_command_is_logged_once() {
    let world = World::new();
    let ask = |name| command(name, "") + "(drop (call $echo))";
    let load = [
        CommandName::GetZellijVersion,
        CommandName::GetPaneCwd,
        CommandName::GetPaneCwd,
        CommandName::GetLayoutDir,
    ];
    let mut session = world.run(&module(&load.map(ask).concat(), ""), None);
    session.logs("[]");
    let (version, error) = (
        json(&single_field(1, "0.45.1")),
        json(&single_field(2, "unsupported by Quarterdeck")),
    );
    let warning = |name| format!("command {name} failed: unsupported by Quarterdeck");
    let (cwd, layouts) = (warning("GetPaneCwd"), warning("GetLayoutDir"));
    assert_eq!(
        session.log,
        format!("{version}\n{cwd}\n{error}\n{error}\n{layouts}\n[]\n")
    );
}

#[test]
fn only_subscribed_and_changed_events_arrive() {
    let world = World::new();
    let load = subscribe(&[EventType::TabUpdate, EventType::PastedText, EventType::PaneClosed]);
    let mut session = world.run(&module(&load, ""), Some(true));
    let mut state = state();
    let lines_after = |session: &mut Session, state: &SessionState, text: &str| {
        session.plugin.sync(OWN_PANE, true, &Arc::new(state.clone()));
        session.press("a");
        session.plugin.input(&InputEvent::Paste(text.into()));
        session.receives(EventType::PastedText, |event| {
            event.pasted.get_or_insert_default().text = text.to_owned()
        });
        session.log.lines().count()
    };
    assert_eq!(lines_after(&mut session, &state, "1"), 2);
    state.tabs[0].panes[0].title = "no part of a tab".to_owned();
    assert_eq!(lines_after(&mut session, &state, "2"), 3);
    state.tabs[0].name = "renamed".to_owned();
    assert_eq!(lines_after(&mut session, &state, "3"), 5);
    state.tabs.pop();
    lines_after(&mut session, &state, "4");
    let pane = Some(protocol::PaneId {
        is_plugin: false,
        id: 2,
    });
    session.receives(EventType::PaneClosed, |event| {
        event.closed = Some(protocol::PaneTarget { pane })
    });
}

#[test]
fn timers_run_while_a_worker_computes() {
    let world = World::new();
    let message = |worker: Option<&str>| {
        let message = protocol::WorkerMessage {
            name: "name".to_owned(),
            payload: "payload".to_owned(),
            worker: worker.map(str::to_owned),
        };
        single_field(1, message.encode_to_vec())
    };
    let timeout = |seconds| command(CommandName::SetTimeout, protocol::Timeout { seconds }.encode_to_vec());
    let load = subscribe(&[EventType::CustomMessage, EventType::Timer])
        + &command(CommandName::PostMessageTo, message(Some("search")))
        + &[f64::INFINITY, 0.2].map(timeout).concat();
    let work = command(CommandName::PostMessageToPlugin, message(None));
    let worker = format!(r#"(func (export "search_worker") {work} (loop (br 0))) (export "pipe""#);
    let mut session = world.run(&module(&load, "").replace(r#"(export "pipe""#, &worker), None);
    let (name, value) = ("name".to_owned(), "payload".to_owned());
    session.receives(EventType::CustomMessage, |event| {
        event.custom = Some(protocol::Pair { name, value })
    });
    session.logs(&format!("[8,{},", EventType::Timer as u32));
}

#[test]
fn a_pipe_message_is_delivered_and_then_released() {
    let world = World::new();
    let mut session = world.run(&module("", ""), None);
    session.plugin.pipe(PipeMessage {
        source: PipeSource::Cli("i".to_owned()),
        name: "n".to_owned(),
        ..PipeMessage::default()
    });
    session.sends(&Command::PipeDone("i".to_owned()));
    session.logs(&json(&[single_field(2, "i"), single_field(4, "n")].concat()));
}

fn run_command(argv: &[&str]) -> String {
    let run = protocol::RunCommand {
        argv: argv.iter().map(|word| (*word).to_owned()).collect(),
        cwd: ".".to_owned(),
        ..protocol::RunCommand::default()
    };
    command(CommandName::RunCommand, run.encode_to_vec())
}

#[test]
fn commands_run_without_a_shell_within_limits_and_end_with_the_plugin() {
    let world = World::new();
    let load = request(&[Permission::RunCommands])
        + &subscribe(&[EventType::RunCommandResult])
        + &run_command(&["echo", "$HOME;"])
        + &run_command(&["sh", "-c", "sleep 600 & echo $! >pid; wait"]);
    let mut session = world.run(&module(&load, ""), Some(true));
    session.receives(EventType::RunCommandResult, |event| {
        let result = event.command.get_or_insert_default();
        (result.exit_code, result.stdout) = (Some(0), b"$HOME;\n".to_vec());
    });
    let pid = || std::fs::read_to_string(world.host().join("pid")).unwrap_or_default();
    wait_until("the child", || pid().ends_with('\n'));
    let is_running = || {
        let status = std::fs::read_to_string(format!("/proc/{}/stat", pid().trim()));
        status.is_ok_and(|status| !status.contains(") Z "))
    };
    assert!(is_running());
    drop(session);
    wait_until("the child's end", || !is_running());

    let mut session = world.run(&module(&run_command(&["yes"]), ""), Some(true));
    session.logs("the output of yes was cut at 4194304 bytes");
}
