//! Configurations, commands and keys from zellij and tmux.

use crate::harness::{House, until};

fn focused(house: &House) -> serde_json::Value {
    let panes = house.list("list-panes");
    panes.iter().find(|pane| pane["focused"] == true).unwrap()["id"].clone()
}

#[test]
fn a_zellij_mode_lasts_until_a_binding_leaves_it() {
    let house = House::new().config(
        r#"keybinds clear-defaults=true {
            normal { bind "Ctrl Space" { SwitchToMode "Pane"; }; }
            pane {
                bind "h" { MoveFocus "Left"; }
                bind "l" { MoveFocus "Right"; }
                bind "Enter" { SwitchToMode "Normal"; }
            }
        }"#,
    );
    let term = house.term(&[], 100, 24);
    term.wait_prompt();
    house.act("new-pane -d right");
    // The second `h` has no pane to go to, and `q` is not bound.
    term.send("\0hhqlh");
    term.wait_mode("WINDOW");
    term.send("\recho typed$((6*7))\r");
    term.wait_text("typed42");
    assert_eq!(focused(&house), 1);
    assert!(house.act("dump-screen --pane-id 1").starts_with("$ echo typed"));
}

#[test]
fn a_zellij_configuration_brings_its_theme_layout_and_paths() {
    let house = House::new().config(
        "plugins { tab-bar location=\"zellij:tab-bar\"; }\ntheme \"harbour\"\ntheme_dir \"~/colours\"\n\
         default_layout \"$HOME/work.kdl\"\n",
    );
    let colors = [
        "fg", "black", "red", "green", "yellow", "blue", "magenta", "cyan", "white", "orange",
    ];
    let colors = colors.map(|name| format!("{name} \"#c0d0e0\"\n")).concat();
    house.file(
        "home/colours/any.kdl",
        &format!("themes {{ harbour {{\nbg \"#101820\"\n{colors}}}; }}\n"),
    );
    house.file("home/project/marker", "");
    house.file(
        "home/work.kdl",
        "layout {\n pane size=1 { plugin location=\"file:zjstatus.wasm\"; }\n\
         pane size=\"20%\" { plugin location=\"strider\"; }\n pane cwd=\"$HOME/project\"\n}\n",
    );
    let house = house.env("COLORTERM", "truecolor");
    assert!(house.ok(&["setup", "--check"]).contains("valid, with warnings"));
    let term = house.term(&[], 100, 30);
    term.wait_wire(0, b"48;2;16;24;32");
    house.wait_panes("the placeholder and the shell", |panes| panes.len() == 2);
    term.line("ls");
    term.wait_text("marker");
}

#[test]
fn zellijs_everyday_commands_have_their_effect() {
    let house = House::new();
    house.ok(&["attach", "-b", "café"]);
    assert_eq!(house.ok(&["ls", "-s"]), "café\n");
    house.act("new-tab -l compact");
    house.act("new-tab -c /usr");
    house.act("resize + left");
    assert!(house.act("dump-layout").contains("cwd=\"/usr\""));
    assert!(house.act("new-pane --help").contains("-d, --direction"));
    house.ok(&["r", "-f", "--pinned", "true", "--", "touch", "ran"]);
    until("the command's file", || house.path().join("ran").exists().then_some(()));
    assert!(
        house
            .fails(&["run", "--pinnde", "true", "--", "true"], 2)
            .contains("--pinnde")
    );
    assert!(house.fails(&["delete-session", "café"], 1).contains("--force"));
    assert!(house.fails(&["kill-all-sessions"], 2).contains("--yes"));
    house.ok(&["kill-all-sessions", "-y"]);
    assert_eq!(house.ok(&["ls", "-ns"]), "");
    house.ok(&["delete-session", "café"]);
    house.fails(&["delete-session", "café"], 1);
}

#[test]
fn options_override_the_configuration_of_a_new_session() {
    let house = House::new();
    assert!(
        house
            .fails(&["options", "--simplified-ui", "true"], 2)
            .contains("no effect")
    );
    assert!(house.fails(&["options", "--theme", "none"], 2).contains("no theme"));
    for option in ["--theme-dark", "--default-layout", "--default-shell"] {
        assert!(
            house
                .fails(&["options", option, "/none"], 2)
                .contains(&format!("{option}: "))
        );
    }
    let term = house.term(&["options", "--default-mode", "locked", "--default-cwd=/usr"], 80, 24);
    term.wait_mode("LOCK");
    term.line("echo $PWD-$QD_OPTIONS-");
    term.wait_text("/usr--");
    assert!(house.fails(&["options", "--theme", "nord"], 1).contains("is running"));
}

#[test]
fn a_layout_is_used_or_reported() {
    let house = House::new();
    house.file("broken.kdl", "layout { pane {");
    house.file("more.kdl", "layout { tab name=\"extra\"; }");
    assert!(
        house
            .fails(&["--layout", "./missing.kdl", "attach", "-b"], 2)
            .contains("missing.kdl")
    );
    assert!(
        house
            .fails(&["--layout", "broken.kdl", "attach", "-b"], 2)
            .contains("broken.kdl:1")
    );
    house.ok(&["attach", "-b"]);
    let term = house.term(&["--layout", "more.kdl"], 120, 24);
    term.wait_text("--layout was not used");
    term.line(&format!(
        "{} --layout {}/more.kdl",
        crate::harness::qd(),
        house.path().display()
    ));
    until("the added tab", || (house.list("list-tabs").len() == 2).then_some(()));
}

#[test]
fn copied_text_can_be_pasted() {
    let house = House::new().config("keybinds preset=\"tmux\"\n");
    let term = house.term(&[], 80, 24);
    term.wait_prompt();
    assert!(
        house
            .fails(&["action", "paste-buffer"], 1)
            .contains("nothing was copied")
    );
    term.shell("echo anchor");
    term.send("\x02[kk0 e\r");
    term.wait_mode("TERMINAL");
    term.send("\x02]");
    term.wait_text("$ anchor");
    term.send("\x02=");
    term.wait_text("paste buffers");
    term.send("\r");
    term.wait_text("$ anchoranchor");
    assert_eq!(house.act("list-buffers"), "0: 6 bytes: anchor");
}

#[test]
fn clusters_and_links_reach_the_terminal_whole() {
    let house = House::new();
    let clusters = [
        "\u{1f469}\u{200d}\u{1f4bb}",
        "\u{1f44d}\u{1f3fd}",
        "\u{1f1f3}\u{1f1f4}",
        "\u{915}\u{93f}",
    ];
    let link = "\x1b]8;;http://127.0.0.1/page\x1b\\label\x1b]8;;\x1b\\";
    let file = house.file("text", &format!("{}|{link}\n", clusters.join("|")));
    let term = house.term(&[], 80, 24);
    term.wait_prompt();
    term.wait_wire(0, b"\x1b[>4;1m");
    term.line(&format!("cat {}", file.display()));
    for expected in clusters.into_iter().chain(["http://127.0.0.1/page"]) {
        term.wait_wire(0, expected.as_bytes());
    }
}

#[test]
fn each_client_returns_to_its_own_tab_after_a_server_restart() {
    let house = House::new();
    let first = house.term(&[], 80, 24);
    first.wait_prompt();
    first.shell("echo tab-$((0+1))");
    let second = house.term(&[], 80, 24);
    second.wait_text("tab-1");
    second.leader("tn");
    second.wait_gone("tab-1");
    second.wait_prompt();
    second.shell("echo tab-$((1+1))");
    house.act("list-tabs");
    let server = house.server_pid("main");
    let pid = rustix::process::Pid::from_raw(server).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    until("both clients at the next server", || {
        let sessions: serde_json::Value = serde_json::from_slice(&house.run(&["ls", "--json"]).stdout).ok()?;
        (sessions[0]["pid"] != server && sessions[0]["clients"] == 2).then_some(())
    });
    for (term, pane) in [(&first, 1), (&second, 2)] {
        term.line("echo pane-$QD_PANE_ID");
        term.wait_text(&format!("pane-{pane}"));
    }
}

#[test]
fn a_binding_with_ctrl_and_shift_leaves_the_plain_key_alone() {
    let house = House::new().config("keybinds { normal { bind \"Ctrl Shift a\" { NewTab; }; }; }\n");
    let term = house.term(&[], 80, 24);
    term.wait_prompt();
    term.send("$((6*7))x\x01echo \r");
    term.wait_text("42x");
    assert_eq!(house.list("list-tabs").len(), 1);
    term.send("\x1b[97;6u");
    until("a tab", || (house.list("list-tabs").len() == 2).then_some(()));
}
