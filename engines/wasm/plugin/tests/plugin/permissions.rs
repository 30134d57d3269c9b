//! Prompts, stored grants and the boundaries of the file system.

use std::os::unix::fs::{PermissionsExt, symlink};

use qd_plugin_protocol::{CommandName, EventType, Number, Permission::*, single_field};
use qd_tty::Size;

use crate::harness::*;

fn typing_plugin(text: &str) -> String {
    let load =
        request(&[WriteToStdin]) + &command(CommandName::WriteChars, "-ls") + &command(CommandName::QuitZellij, "");
    module(&(load + &subscribe(&[EventType::TabUpdate])), &write(1, text))
}

#[test]
fn only_granted_commands_and_events_pass() {
    let world = World::new();
    let mut session = world.run(&typing_plugin("ready"), Some(false));
    session.receives(EventType::PermissionRequestResult, |event| {
        event.granted = Some(Number { value: 0 })
    });
    session.logs("command WriteChars failed: permission WriteToStdin not granted");
    assert_eq!(session.commands, []);

    let mut session = world.run(&typing_plugin("ready"), Some(true));
    session.receives(EventType::PermissionRequestResult, |event| {
        event.granted = Some(Number { value: 1 })
    });
    session.logs("command QuitZellij failed: permission ChangeApplicationState not granted");
    session.logs("event TabUpdate withheld");
    assert_eq!(session.commands, [action("write-chars -- -ls")]);
    assert_eq!(session.prompts, [[WriteToStdin]]);
}

#[test]
fn a_grant_is_private_and_bound_to_the_path_and_content() {
    let world = World::new();
    let prompts = |mut session: Session| {
        session.shows("ready");
        session.prompts.len()
    };
    assert_eq!(prompts(world.run(&typing_plugin("ready"), Some(true))), 1);
    let mut files = world.dir.path().join("state/grants").read_dir().unwrap();
    let file = files.next().unwrap().unwrap().path();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(prompts(world.run(&typing_plugin("ready"), Some(false))), 0);
    assert_eq!(prompts(world.run(&typing_plugin("ready!"), Some(false))), 1);

    std::fs::write(world.host().join("copy.wasm"), typing_plugin("ready")).unwrap();
    assert_eq!(prompts(world.open("file:copy.wasm", Size::new(9, 1), Some(false))), 1);

    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("\"version\":1", "\"version\":2")).unwrap();
    let mut session = world.run(&typing_plugin("ready"), Some(true));
    session.shows("ready");
    assert_eq!(session.prompts.len(), 1);

    std::fs::remove_file(&file).unwrap();
    session.plugin.restart();
    session.wait("second prompt", |session| session.prompts.len() == 2);
}

#[test]
fn a_built_in_name_earns_one_prompt_for_all_its_panes_and_no_trust() {
    let world = World::new();
    let source = module(&command(CommandName::GoToNextTab, ""), "");
    std::fs::write(world.host().join("tab-bar.wasm"), source).unwrap();
    let mut bars = [(); 2].map(|()| world.open("file:tab-bar.wasm", Size::new(9, 1), None));
    for bar in &mut bars {
        bar.wait("prompt", |session| session.plugin.permission_request().is_some());
        let request = bar.plugin.permission_request().unwrap();
        assert_eq!(request.permissions, [ReadApplicationState, ChangeApplicationState]);
        assert_eq!(bar.commands, []);
    }
    bars[0].plugin.answer_permissions(true);
    assert_eq!(bars[1].plugin.permission_request(), None);
    bars.iter_mut().for_each(|bar| bar.sends(&action("go-to-next-tab")));
}

/// Returns instructions that open a path in a preopened directory, and log `NAME yes` or `NAME no`.
fn try_open(name: &str, fd: u32, path: &str, creates: bool) -> String {
    let (flags, rights) = if creates { (1, 64) } else { (0, 2) };
    format!(
        "{} (if (call $path_open (i32.const {fd}) (i32.const 1) (i32.const 1024) (i32.const {}) (i32.const {flags})
            (i64.const {rights}) (i64.const 0) (i32.const 0) (i32.const 16)) (then {}) (else {}))",
        store(path),
        path.len(),
        write(2, &format!("{name} no\n")),
        write(2, &format!("{name} yes\n")),
    )
}

#[test]
fn files_outside_the_mounts_are_out_of_reach() {
    let world = World::new();
    let outside = world.dir.path().join("outside");
    std::fs::write(&outside, "").unwrap();
    symlink(world.dir.path(), world.host().join("link")).unwrap();
    let load = [
        request(&[]),
        try_open("read", 3, "test.wasm", false),
        try_open("parent", 3, "../outside", false),
        try_open("link", 3, "link/outside", false),
        try_open("absolute", 3, outside.to_str().unwrap(), false),
        try_open("write", 3, "new", true),
        try_open("data", 4, "new", true),
        try_open("cache", 5, "new", true),
        try_open("tmp", 6, "new", true),
        try_open("grants", 5, "../../new", true),
        command(CommandName::ScanHostFolder, "/host/link"),
        command(CommandName::ScanHostFolder, "/host/.."),
        command(CommandName::ChangeHostFolder, single_field(1, "..")),
        request(&[FullHdAccess]),
        command(CommandName::ChangeHostFolder, single_field(1, "..")),
        try_open("changed", 3, "outside", true),
    ];
    let mut session = world.run(&module(&load.concat(), ""), Some(true));
    session.logs("changed");
    let expected = "read yes\nparent no\nlink no\nabsolute no\nwrite no\ndata yes\ncache yes\ntmp yes\ngrants no\n\
        command ScanHostFolder failed: cannot scan /host/link: it is outside /host\n\
        command ScanHostFolder failed: cannot scan /host/..: it is outside /host\n\
        command ChangeHostFolder failed: permission FullHdAccess not granted\nchanged yes\n";
    assert!(session.log.starts_with(expected), "{}", session.log);
}
