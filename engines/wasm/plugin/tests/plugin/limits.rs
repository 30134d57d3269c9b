//! Bad plugins fail with a message, and only themselves.

use qd_plugin_protocol::{
    CommandName, EventType, Permission,
    location::{is_installed, same_location},
    session::{Command, PipeMessage, PipeSource},
};
use qd_tty::{InputEvent, Size};

use crate::harness::*;

#[test]
fn a_bad_module_fails_and_a_restart_reads_the_file_again() {
    let world = World::new();
    let flood = "(loop (call $write (i32.const 1) (i32.const 60000)) (br 0))";
    let commands = format!("(loop {} (br 0))", command(CommandName::HideSelf, ""));
    let report = "boom\r\n\rPanicHookInfo {\r\n    file: \"src/main.rs\",\r\n    line: 12,\r\n}";
    let cases = [
        ("hello".to_owned(), "not a WebAssembly module"),
        ("\0asm\u{1}\0\0\0junk".to_owned(), "invalid WebAssembly"),
        ("(module)".to_owned(), "does not export `render`"),
        (
            r#"(module (import "a" "b" (func)) (func (export "render")))"#.to_owned(),
            "unknown import",
        ),
        (module("unreachable", ""), "plugin failed in `load`: wasm trap"),
        (
            module("", "(loop (br 0))"),
            "in `render`: CPU time limit of 5 s exceeded",
        ),
        (
            module("(loop (drop (memory.grow (i32.const 100))) (br 0))", ""),
            "memory limit",
        ),
        (module("", flood), "output limit of 8 MiB exceeded"),
        (module(&commands, ""), "limit of 1000 commands"),
        (
            module(&(command(CommandName::ReportCrash, report) + "unreachable"), ""),
            "plugin panicked in `load`: boom (at src/main.rs:12)",
        ),
    ];
    for (source, message) in cases {
        let mut session = world.run(&source, None);
        session.fails(message);
        std::fs::write(world.host().join("test.wasm"), module("", &write(1, "repaired"))).unwrap();
        session.plugin.restart();
        session.shows("repaired");
    }
}

#[test]
fn a_missing_plugin_explains_how_to_get_it() {
    let world = World::new();
    std::fs::write(world.host().join("absent-plugin.wasm"), module("", "")).unwrap();
    for (location, help) in [
        ("zellij:absent-plugin", "Copy absent-plugin.wasm to a plugin directory"),
        ("absent-plugin", "not found"),
        ("https://example.invalid/v1/absent-plugin.wasm", "never downloaded"),
        ("file:other.wasm", "There is no file"),
    ] {
        assert!(!is_installed(location, &world.host()));
        world.open(location, Size::new(20, 2), None).fails(help);
    }
    assert!(same_location("strider", "zellij:strider"));
    assert!(!same_location("strider", "file:strider.wasm"));
}

#[test]
fn a_full_queue_drops_and_counts_input() {
    let world = World::new();
    let load = request(&[Permission::OpenFiles]) + &subscribe(&[EventType::Key]);
    let mut session = world.run(&module(&load, ""), None);
    session.wait("prompt", |session| session.plugin.permission_request().is_some());
    let accepted = (0..2050).filter(|_| session.plugin.input(&InputEvent::Paste(vec![b'a'])));
    assert_eq!(accepted.count(), 2048);
    session.answer = Some(false);
    session.logs("2 events dropped");
}

#[test]
fn a_failed_plugin_releases_its_pipes() {
    let world = World::new();
    let mut session = world.run(&module(&(request(&[Permission::OpenFiles]) + "unreachable"), ""), None);
    let message = PipeMessage {
        source: PipeSource::Cli("id".to_owned()),
        ..PipeMessage::default()
    };
    assert!(session.plugin.pipe(message.clone()));
    session.answer = Some(true);
    session.sends(&Command::PipeDone("id".to_owned()));
    assert!(!session.plugin.pipe(message));
}

#[test]
fn odd_components_and_commands_are_harmless() {
    let world = World::new();
    let huge = usize::MAX;
    let output = format!(
        "\x1bPztable;0;0;65\x1b\\\x1bPztable;{huge};1;65\x1b\\\x1bPztext;{huge}/{huge}/{huge}/{huge};x65\x1b\\\
         \x1bPznested_list;0/0/{huge}/;||x9999$65\x1b\\\x1bPzribbon;0/1/{huge}/;\x1b\\\x1bPzother\x1b\\\x1b[5;1Hend\x1bPztext;6"
    );
    let load = write(1, "[8,255,1]\n") + "(call $command)" + &write(1, "junk") + "(call $command)";
    let mut session = world.run(&module(&load, &write(1, &output)), None);
    session.shows("end");
    session.logs("unknown command 255 ignored\ninvalid command ignored");
}
