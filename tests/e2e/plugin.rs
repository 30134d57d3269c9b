//! zellij's plugins, with small modules in the text format. `tests/real/plugin/zellij_plugins.py` runs real ones.

use crate::{
    harness::{House, until},
    term::Term,
};

/// The commands `RequestPluginPermissions([ChangeApplicationState])`, `NewTab`, `HideSelf` and `SetSelectable(false)`.
const REQUEST: &str = "[8,66,178,2,3,10,1,1]";
const NEW_TAB: &str = "[8,20]";
const HIDE_SELF: &str = "[8,16]";
const UNSELECTABLE: &str = "[8,2,32,0]";
/// `Subscribe([CommandPaneExited, EditPaneExited])`.
const SUBSCRIBE: &str = "[8,0,18,6,10,4,10,2,20,23]";
/// `OpenCommandPaneFloating` of `false`, 30 columns wide.
const RUN_FALSE: &str = "[8,10,74,15,10,7,10,5,102,97,108,115,101,18,4,26,2,16,30]";
/// `OpenFile` of `a`.
const EDIT_FILE: &str = "[8,5,58,5,10,3,10,1,97]";
const QUESTION: &str = "Grant these permissions";

/// Writes a plugin that sends the commands in `on_load`, and runs `on_pipe` for a message. It renders `ready`, and the
/// bytes of the last message or event. In `on_pipe`, `(call $command)` sends `NewTab`.
fn write_plugin(house: &House, name: &str, on_load: &str, on_pipe: &str) -> String {
    let send = |offset: usize, text: &str| {
        format!(
            "(call $print (i32.const {offset}) (i32.const {})) (call $run)",
            text.len()
        )
    };
    let load = on_load
        .split_whitespace()
        .map(|text| send(100 + on_load.find(text).unwrap(), text));
    let module = format!(
        r#"(module
        (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
        (import "zellij" "host_run_plugin_command" (func $run))
        (memory (export "memory") 1)
        (data (i32.const 100) "{on_load}\n") (data (i32.const 200) "{NEW_TAB}\n") (data (i32.const 300) "ready ")
        (func $print (param i32 i32)
            (i32.store (i32.const 0) (local.get 0)) (i32.store (i32.const 4) (local.get 1))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))))
        (func $command {})
        (func (export "_start"))
        (func (export "load") {})
        (func (export "pipe") (result i32) (drop (call $receive)) {on_pipe} (i32.const 1))
        (func $receive (export "update") (result i32)
            (i32.store (i32.const 0) (i32.const 306)) (i32.store (i32.const 4) (i32.const 4000))
            (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
            (i32.const 1))
        (func (export "render") (param i32 i32)
            (call $print (i32.const 300) (i32.add (i32.const 5) (i32.load (i32.const 16))))))"#,
        send(200, NEW_TAB),
        String::from_iter(load),
    );
    format!("file:{}", house.file(name, &module).display())
}

/// Makes the default layout two tabs with this bar.
fn use_bar(house: &House, location: &str) {
    let bar = format!("pane size=1 borderless=true {{ plugin location=\"{location}\" {{ colour \"red\"; }}; }}");
    let layout = format!("layout {{\n default_tab_template {{\n {bar}\n children\n }}\n tab\n tab\n}}\n");
    house.file("config/quarterdeck/layouts/default.kdl", &layout);
}

/// Answers the prompt with `y` or with Enter, after the pause in typing that it requires.
fn answer(term: &Term, is_granted: bool) {
    term.wait_text(QUESTION);
    until("the prompt to take the answer", || {
        std::thread::sleep(std::time::Duration::from_millis(900));
        let is_open = term.text().contains(QUESTION);
        is_open
            .then(|| term.send(if is_granted { "y" } else { "\r" }))
            .is_none()
            .then_some(())
    });
}

fn wait_plugins(house: &House, state: &str, count: usize) {
    until(state, || {
        (house.act("list-plugins").matches(state).count() == count).then_some(())
    });
}

#[test]
fn one_prompt_waits_for_a_client_and_grants_every_instance() {
    let house = House::new();
    let location = write_plugin(&house, "bar.wasm", REQUEST, "(call $command)");
    use_bar(&house, &location);
    house.ok(&["attach", "--create-background", "main"]);
    wait_plugins(&house, "prompting", 2);
    let watcher = house.term(&["watch"], 100, 30);
    watcher.wait_mode("WATCH");
    let mut term = house.term(&["attach"], 100, 30);
    term.wait_text("bar.wasm");
    watcher.wait_text(QUESTION);
    // Neither a spectator nor a user who is typing a command answers it.
    watcher.send("y");
    term.send("sudo systemctl\r");
    term.settle();
    assert!(term.text().contains(QUESTION));
    answer(&term, true);
    wait_plugins(&house, "running", 2);
    term.wait_text("ready");
    assert!(!term.text().contains("1 shell"), "the bar replaces the built-in ones");
    assert!(
        house
            .act("list-plugins")
            .contains(&format!("granted to {location}: ChangeApplicationState"))
    );

    house.act("message-plugin --id 2");
    wait_plugins(&house, "running", 3);
    assert_eq!(house.list("list-tabs").len(), 3);
    assert_eq!(house.act("dump-layout").matches("colour \"red\"").count(), 4);

    house.act("revoke-plugin-permissions bar.wasm");
    wait_plugins(&house, "prompting", 3);
    // Bars keep neither their tabs nor the session alive.
    (0..3).for_each(|_| drop(house.act("close-pane")));
    term.wait_end();
}

#[test]
fn a_denied_plugin_can_do_nothing_and_its_bar_gives_way() {
    let house = House::new();
    use_bar(&house, &write_plugin(&house, "bar.wasm", REQUEST, "(call $command)"));
    let term = house.term(&[], 100, 30);
    term.wait_text(QUESTION);
    wait_plugins(&house, "prompting", 2);
    answer(&term, false);
    term.wait_text("1 shell");
    house.act("message-plugin hello");
    assert_eq!(house.list("list-tabs").len(), 2);
    house.act("new-tab");
    wait_plugins(&house, "running", 3);
    assert!(!house.act("list-plugins").contains("granted"));
    term.shell("true");
}

#[test]
fn keys_and_commands_start_plugins_and_send_them_messages() {
    let house = House::new();
    let location = write_plugin(&house, "echo.wasm", "", "");
    let background = write_plugin(&house, "hidden.wasm", HIDE_SELF, "");
    let house = house.config(&format!(
        r#"plugins {{ echo location="{location}"; }}
        load_plugins {{ "{background}"; "zellij:link"; }}
        keybinds {{ normal {{
            bind "Alt a" {{ LaunchOrFocusPlugin "echo" {{ floating true; }}; }}
            bind "Alt b" {{ MessagePlugin "echo" {{ payload "AB"; }}; }}
            bind "Alt c" {{ MessagePluginId 3 {{ payload "CD"; }}; }}
            bind "Alt d" {{ LaunchPlugin "echo"; }}
        }}; }}"#
    ));
    let term = house.term(&[], 120, 30);
    term.wait_prompt();
    term.send("\x1ba\x1ba\x1bb");
    term.wait_text("65,66");
    term.send("\x1bc");
    term.wait_text("67,68");
    house.ok(&["pipe", "EF"]);
    term.wait_text("69,70");
    assert_eq!(house.list("list-panes").len(), 2);
    assert!(house.act("list-plugins").contains("2    background"));
    term.send("\x1bd");
    house.wait_panes("a second instance", |panes| panes.len() == 3);
    assert!(
        house
            .fails(&["action", "load-plugin", "file:missing.wasm"], 1)
            .contains("not found")
    );
}

#[test]
fn a_plugin_that_refuses_the_focus_passes_it_on() {
    let house = House::new();
    write_plugin(&house, "side.wasm", UNSELECTABLE, "");
    let mut term = house.term(&[], 100, 30);
    term.wait_prompt();
    assert_eq!(house.act("load-plugin file:side.wasm"), "2");
    house.wait_panes("the shell to have the focus", |panes| panes[0]["focused"] == true);
    term.line("exit");
    term.wait_end();
}

#[test]
fn a_trap_or_an_endless_loop_fails_only_its_pane() {
    let house = House::new();
    use_bar(&house, &write_plugin(&house, "trap.wasm", "", "unreachable"));
    write_plugin(&house, "loop.wasm", "", "(loop (br 0))");
    let term = house.term(&[], 100, 30);
    term.wait_text("ready");
    house.act("load-plugin --no-focus loop.wasm");
    term.line("qd pipe go 2>/dev/null &".replace("qd", crate::harness::qd()).as_str());
    term.wait_text("1 shell");
    term.line("echo alive$((6*7))");
    term.wait_text("alive42");
    wait_plugins(&house, "stopped", 3);
    house.act("start-or-reload-plugin trap.wasm");
    term.wait_gone("1 shell");
}

#[test]
fn plugins_restart_with_the_server_and_in_a_restored_session() {
    let house = House::new();
    use_bar(&house, &write_plugin(&house, "bar.wasm", "", ""));
    let mut term = house.term(&["--session", "main"], 100, 30);
    term.wait_text("ready");
    house.act("message-plugin AB");
    term.wait_text("65,66");
    house.ok(&["upgrade"]);
    term.wait("a new instance", |screen| {
        screen.contents().lines().next().map(str::trim) == Some("ready")
    });
    house.act("quit");
    term.wait_end();
    let files = [house.socket("main"), house.socket("main").with_extension("lock")];
    until("the server to exit", || {
        files.iter().all(|file| !file.exists()).then_some(())
    });
    house.file("config/quarterdeck/layouts/default.kdl", "layout");
    house.term(&["attach", "--restore", "main"], 100, 30).wait_text("ready");
    assert!(house.act("dump-layout").contains("colour \"red\""));
}

#[test]
fn keys_work_although_their_plugin_is_missing() {
    let house = House::new().config(
        r#"keybinds { normal {
            bind "Enter" { MessagePlugin "autolock"; WriteChars "\r"; }
            bind "Ctrl u" { MessagePlugin "navigator" { payload "left"; }; }
        }; }"#,
    );
    let term = house.term(&[], 100, 30);
    term.wait_prompt();
    term.send("# junk\x15echo $((6*7))y\recho $((6*8))z\r");
    term.wait_text("42y");
    term.wait_text("48z");
    assert!(!term.text().contains('\u{d7}'), "no warning is repeated");
}

#[test]
fn a_plugin_places_its_command_pane_and_receives_the_exits() {
    let house = House::new().env("EDITOR", "true").env("VISUAL", "true");
    write_plugin(&house, "run.wasm", &format!("{SUBSCRIBE} {RUN_FALSE}"), "");
    write_plugin(&house, "edit.wasm", &format!("{SUBSCRIBE} {EDIT_FILE}"), "");
    let term = house.term(&[], 160, 40);
    term.wait_prompt();
    // The event's type, the pane's ID and the exit status, which is unknown for a pane that has closed.
    for (file, event) in [
        ("run.wasm", "[8,20,138,1,4,8,3,16,1]"),
        ("edit.wasm", "[8,23,162,1,2,8,5]"),
    ] {
        let pane = house.act(&format!("load-plugin {file}"));
        answer(&term, true);
        let screen = || house.act(&format!("dump-screen --pane-id {pane}"));
        until(event, || screen().contains(event).then_some(()));
    }
    assert_eq!(
        house.list("list-panes").iter().find(|pane| pane["id"] == 3).unwrap()["columns"],
        28
    );
}

#[test]
fn a_narrow_plugin_is_drawn_and_recorded_and_a_bar_stays_live() {
    let house = House::new();
    let plugin = format!("plugin location=\"{}\";", write_plugin(&house, "side.wasm", "", ""));
    let panes = format!("pane split_direction=\"vertical\" {{ pane size=16 {{ {plugin} }}; pane focus=true; }}");
    let layout = format!("layout {{\n pane size=1 borderless=true {{ {plugin} }}\n {panes}\n}}\n");
    house.file("config/quarterdeck/layouts/default.kdl", &layout);
    let term = house.term(&[], 80, 24);
    term.wait("both plugins", |screen| screen.contents().matches("ready").count() == 2);
    house.act("export all.qdb");
    house.act("time now");
    term.wait_text("as at");
    term.wait("both plugins", |screen| screen.contents().matches("ready").count() == 2);
    let replay = house.term(&["replay", "all.qdb"], 80, 24);
    replay.wait_text("ready");
    replay.wait_text("as at");
    assert!(!replay.text().contains("no recording") && replay.text().contains("Tab #1"));
}

#[test]
fn the_scratch_directory_of_a_killed_server_is_removed() {
    let house = House::new();
    let tmp = house
        .file("tmp/qd-plugin-other/file", "")
        .ancestors()
        .nth(2)
        .unwrap()
        .to_owned();
    let house = house.env("TMPDIR", tmp.to_str().unwrap());
    for name in ["data", "tmp", "cache"] {
        house.file(&format!("tmp/qd-plugin-killed/{name}/file"), "");
    }
    write_plugin(&house, "a.wasm", "", "");
    let term = house.term(&[], 100, 30);
    term.wait_prompt();
    for count in 1..=2 {
        house.act("load-plugin a.wasm");
        term.wait("the plugin", |screen| {
            screen.contents().matches("ready").count() == count
        });
    }
    assert!(!tmp.join("qd-plugin-killed").exists() && tmp.join("qd-plugin-other").exists());
    let running = tmp
        .read_dir()
        .unwrap()
        .filter(|entry| entry.as_ref().unwrap().path().join("data").exists());
    assert_eq!(running.count(), 2);
}
