//! The contract of every registered kind of pane: readable cells in every theme, and one meaning for each verb's key.

#[path = "../../../../engines/containers/container/src/tests/mock.rs"]
mod mock;

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_frame::{ColorDepth, Frame};
use qd_mux::{Action, PaneSpec, VERBS};
use qd_pane::{Focus, Pane, PaneContext, PaneEvent, PaneRegistry, TestKinds, TimeCursor};
use qd_tty::{Attrs, Cell, Chord, InputEvent, KeyEvent, Size};
use qd_ui::{Glyphs, ResolvedTheme, Role, Theme, contrast_ratio, theme::rgb_of};

const MIN_CONTRAST: f64 = 4.5;
const BLACK: (u8, u8, u8) = (0, 0, 0);
const WHITE: (u8, u8, u8) = (255, 255, 255);
const SIZES: [Size; 2] = [Size::new(78, 20), Size::new(158, 41)];
/// Every level, and colours that are unreadable on either a dark or a light background.
const LOG: &str = "2026-01-31T12:00:00Z DEBUG starting\n\
    2026-01-31T12:00:01Z INFO \x1b[30mblack\x1b[34mblue\x1b[97mwhite\x1b[38;5;232mgrey\x1b[38;2;255;255;200mpale\x1b[0m\n\
    2026-01-31T12:00:02Z WARN \x1b[41;35mon red\x1b[0m \x1b[2mdim\x1b[0m\n2026-01-31T12:00:03Z ERROR needle\n";
const PIPELINE: &str = "sources: {demo: {type: demo_logs, format: json, interval: 0.05}}\n\
    sinks: {out: {type: blackhole, inputs: [demo]}}\n";
const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: a}, \
    spec: {restartPolicy: Never, containers: [{name: a, image: a.wat}]}}";
const PROGRAM: &str = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;
/// Renders a selected row, a ribbon and text with emphasis.
const PLUGIN: &str = r#"(module
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "\10\00\00\00\48")
    (data (i32.const 16) "\1bPztext;0/0/9/;x0$1$97,98\1b\\\n\1bPzribbon;0$99,100\1b\\\1b[34m drawn")
    (func (export "render") (param i32 i32) (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#;

/// A stand-in for ruff, because the built-in one is a child of the `qd` executable.
const RUFF: &str = r#"#!/bin/sh
case "$*" in
  *--show-files*) echo "$PWD/a.py" ;;
  *json-lines*) printf '{"filename":"%s/a.py","location":{"row":1,"column":8},"code":"F401","message":"unused"}\n' "$PWD" ;;
  *) echo "pass" ;;
esac
"#;

const KERNEL_LOG: &str = include_str!("../../../../engines/machine/kernel/tests/kernel/data/debian.log");
const STACKS: &str = "app;main;parse 6\napp;main;[libc.so.6];vfs_write_[k] 3\napp;fib_[j] 1\n";

/// A kind's options, the text that shows that it has data, and keys that lead to its states beyond the common ones.
type Fixture = (
    &'static [(&'static str, &'static str)],
    &'static str,
    &'static [&'static str],
);

fn fixture(kind: &str) -> Fixture {
    match kind {
        "build" => (&[], "compile", &["3 Enter", "1 l", "1 W"]),
        "container" => (
            &[("endpoint", "unix://DIR/docker.sock")],
            "running",
            &["Enter", "Space", "D"],
        ),
        "db" => (
            &[("url", "mysql://app@/shop?socket=DIR/absent.sock")],
            "Cannot read the sessions",
            &["i", "4 a"],
        ),
        "diagnostics" => (&[("ruff", "./ruff")], "F401", &["1 p", "1 = f"]),
        "files" => (
            &[("service", "contract"), ("file", "pipeline.yaml")],
            "blackhole",
            &["/ demo Enter"],
        ),
        "fleet" => (
            &[("hosts", "127.0.0.1:[1-2]")],
            "down",
            &["1 Space", "1 d", "2 Enter", "4 o", "4 i"],
        ),
        "guests" => (&[("below", "DIR/")], "shut off", &["d Right", "U", "Enter"]),
        "host" => (&[], "mem ", &["2 x", "2 Enter", "4 B", "5 I", "6", "8", "2 D"]),
        "kernel" => (
            &[("file", "kernel.log")],
            "sysrq",
            &["2 Enter", "2 Enter Right", "3 Enter", "i"],
        ),
        "kube" => (
            &[("kubeconfig", "missing")],
            "no kubeconfig found",
            &["2", "3", "4", "K"],
        ),
        "kv" => (
            &[("listen", "127.0.0.1:0")],
            "follower",
            &["2 + a/b=1 Enter", "2 Enter", "2 D"],
        ),
        "kv redis" => (&[("redis", "DIR/absent.sock")], "Cannot tell", &["9", "L", "T", "i"]),
        "logs" => (
            &[("path", "a.log")],
            "needle",
            &["k", "k k", "k k k", "t h", "x", "c", "/ Ctrl-t needle Enter"],
        ),
        "pipeline" => (&[("config", "pipeline.yaml")], "blackhole", &["x", "l", "Tab"]),
        "plugin" => (&[("location", "file:plugin.wat")], "drawn", &[]),
        "pod" => (&[("file", "pod.yaml")], "Completed", &["Enter", "D"]),
        "probe" => (
            &[("probe", "profile"), ("file", "a.folded")],
            "parse",
            &["1 j j Enter", "1 / parse Enter n", "2 d", "E"],
        ),
        "proxy" => (
            &[("to", "127.0.0.1:1"), ("listen", "127.0.0.1:0")],
            "/contract",
            &["Enter Right", "Space", "3 D"],
        ),
        "search" => (&[("path", "."), ("query", "needle")], "a.log", &["p", "x"]),
        "service" => (&[("service", "nonesuch")], "Its map appears when it starts", &[]),
        "traffic" => (&[("source", "logs")], "SERVICE", &["Enter 3", "Enter 4"]),
        "vm" => (&[("config", "none.json")], "", &["M", "x", "+"]),
        "why" => (
            &[("target", "shop"), ("passive", "true")],
            "not started",
            &["e", "e / Enter"],
        ),
        other => panic!("add a fixture for the kind {other}"),
    }
}

fn theme(name: &str, depth: ColorDepth) -> ResolvedTheme {
    ResolvedTheme::new(&Theme::builtin(name).unwrap(), depth, Glyphs::Unicode)
}

fn draw(pane: &mut dyn Pane, size: Size, theme: &ResolvedTheme) -> Frame {
    let mut frame = Frame::new(size);
    let area = frame.area();
    pane.resize(size);
    pane.draw(&mut frame, area, theme, Focus::Focused);
    frame
}

/// Presses keys, separated by blanks. A word that is not a key is pasted.
pub(super) fn press(pane: &mut dyn Pane, keys: &str) {
    for word in keys.split(' ').filter(|word| !word.is_empty()) {
        pane.input(&match word.parse::<Chord>() {
            Ok(chord) => InputEvent::Key(KeyEvent::new(chord.key, chord.mods)),
            Err(_) => InputEvent::Paste(word.as_bytes().to_vec()),
        });
    }
}

/// Sends a request through a proxy pane whose title names its listener.
fn send_request(pane: &mut dyn Pane) {
    for event in pane.events() {
        let PaneEvent::Title(title) = event else { continue };
        if let Some(mut stream) = title
            .split(' ')
            .nth(2)
            .filter(|at| *at != "127.0.0.1:1")
            .and_then(|at| TcpStream::connect(at).ok())
        {
            stream
                .write_all(b"GET /contract HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
                .unwrap();
            stream.read_to_end(&mut Vec::new()).unwrap();
        }
    }
}

fn open(factories: &PaneRegistry, kind: &str, dir: &Path) -> Box<dyn Pane> {
    let (options, ready, _) = fixture(kind);
    let dir = dir.to_str().unwrap();
    let args = options
        .iter()
        .chain(&[("state", dir)])
        .map(|(k, v)| ((*k).to_owned(), v.replace("DIR/", &format!("{dir}/"))))
        .collect();
    let spec = PaneSpec {
        kind: kind.split(' ').next().unwrap().to_owned(),
        cwd: Some(dir.to_owned()),
        args,
        ..PaneSpec::default()
    };
    let mut pane = factories.make(&spec, SIZES[1], &factories.bus().outlet(kind)).unwrap();
    let (deadline, theme) = (
        Instant::now() + Duration::from_secs(60),
        theme("nord", ColorDepth::True),
    );
    loop {
        let screen = draw(&mut *pane, SIZES[1], &theme).to_text();
        if screen.contains(ready) {
            return pane;
        }
        assert!(Instant::now() < deadline, "{kind} shows no {ready}:\n{screen}");
        if kind == "proxy" {
            // Flows before the pane's tap is attached are not listed.
            press(&mut *pane, "a Esc");
            send_request(&mut *pane);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Runs a check on each kind of pane, and fails with the problems that it returns.
pub(super) fn for_each_kind(mut check: impl FnMut(&str, &mut dyn Pane, &mut BTreeSet<String>)) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("a.log"), LOG).unwrap();
    std::fs::write(dir.path().join("kernel.log"), KERNEL_LOG).unwrap();
    std::fs::write(dir.path().join("a.folded"), STACKS).unwrap();
    std::fs::write(dir.path().join("pipeline.yaml"), PIPELINE).unwrap();
    std::fs::write(dir.path().join("pod.yaml"), POD).unwrap();
    std::fs::write(dir.path().join("a.wat"), PROGRAM).unwrap();
    std::fs::write(dir.path().join("plugin.wat"), PLUGIN).unwrap();
    std::fs::write(dir.path().join("turbo.json"), r#"{"tasks": {"compile": {}}}"#).unwrap();
    let package = r#"{"name": "a", "packageManager": "npm@10.0.0", "scripts": {"compile": "echo done"}}"#;
    std::fs::write(dir.path().join("package.json"), package).unwrap();
    std::fs::write(dir.path().join("a.py"), "import os\n").unwrap();
    // A child writes the program. Another test's fork could inherit our descriptor, and make it busy.
    let write = ["-c", "printf %s \"$0\" >ruff && chmod +x ruff", RUFF];
    assert!(
        std::process::Command::new("sh")
            .args(write)
            .current_dir(&dir)
            .status()
            .unwrap()
            .success()
    );
    let domain = "<domain><name>web</name><uuid>00000000-0000-0000-0000-000000000001</uuid><devices/></domain>";
    std::fs::create_dir_all(dir.path().join("etc/libvirt/qemu")).unwrap();
    std::fs::write(dir.path().join("etc/libvirt/qemu/web.xml"), domain).unwrap();
    mock::MockDaemon::start(dir.path(), &["web"]);
    let context = PaneContext {
        state: Some(dir.path().to_owned()),
        ..PaneContext::default()
    };
    let factories = PaneRegistry::new(
        crate::FRONTS,
        Arc::new(|| {}),
        TestKinds::Hidden,
        context,
        TimeCursor::default(),
    );
    let mut problems = BTreeSet::new();
    for kind in factories.pane_kinds() {
        assert!(
            !kind.templates.is_empty(),
            "{} is missing from the New pane list",
            kind.name
        );
        check(kind.name, &mut *open(&factories, kind.name, dir.path()), &mut problems);
        if kind.attach_options.contains(&"redis") {
            check(
                "kv redis",
                &mut *open(&factories, "kv redis", dir.path()),
                &mut problems,
            );
        }
    }
    factories.shut_down(Duration::from_secs(10));
    assert!(
        problems.is_empty(),
        "{}",
        Vec::from_iter(problems.into_iter().take(40)).join("\n")
    );
}

fn is_text(cell: &Cell) -> bool {
    let mut text = String::new();
    cell.sym.push_to(&mut text);
    text.chars().any(|c| c.is_alphanumeric() || c.is_ascii_punctuation())
}

/// Returns whether two cells are equal in everything that [`problem`] reads.
fn has_same_problems(a: &Cell, b: &Cell) -> bool {
    a.fg == b.fg && a.bg == b.bg && a.attrs == b.attrs && (a.sym == b.sym || is_text(a) == is_text(b))
}

/// Returns what is wrong with a cell on a terminal with these default colours.
fn problem(
    cell: &Cell,
    theme: &ResolvedTheme,
    (default_fg, default_bg): ((u8, u8, u8), (u8, u8, u8)),
) -> Option<String> {
    let is_text = is_text(cell);
    if theme.style(Role::Background).bg.is_default() {
        // The sixteen colours are the terminal's choice, so only colours that cancel each other can be detected.
        let is_hidden = cell.fg == cell.bg && !cell.fg.is_default() || cell.attrs.contains(Attrs::REVERSE | Attrs::DIM);
        return (is_text && is_hidden).then(|| "hidden text".to_owned());
    }
    if cell.bg.is_default() && !cell.fg.is_default() {
        return Some("the terminal's background".to_owned());
    }
    let color = |color: qd_tty::Color, default| {
        if color.is_default() {
            Some(default)
        } else {
            rgb_of(color)
        }
    };
    let ratio = color(cell.fg, default_fg)
        .zip(color(cell.bg, default_bg))
        .map_or(0.0, |(fg, bg)| contrast_ratio(fg, bg));
    (is_text && (ratio < MIN_CONTRAST || cell.attrs.contains(Attrs::DIM))).then(|| format!("contrast {ratio:.2}"))
}

#[test]
fn text_is_readable_in_every_theme_on_dark_and_light_terminals() {
    let depths = [
        ColorDepth::True,
        ColorDepth::Indexed256,
        ColorDepth::Ansi16,
        ColorDepth::Mono,
    ];
    let names = Theme::builtin_names().iter();
    let themes: Vec<_> = names
        .flat_map(|name| depths.map(|depth| (name, theme(name, depth))))
        .collect();
    for_each_kind(|kind, pane, problems| {
        let common = ["", "2", "3", "4", "5", "Enter", "d", "a", "?", "/ (", "Esc Esc Esc"];
        let mut highlighted_states = 0;
        for keys in common.iter().chain(fixture(kind).2) {
            press(pane, "Esc Esc Esc Esc");
            if kind == "vm" {
                pane.act(&Action::PaneMenu).unwrap();
                press(pane, if keys.is_empty() { "" } else { "Esc" });
            }
            press(pane, keys);
            for ((name, theme), size) in themes.iter().flat_map(|theme| SIZES.map(|size| (theme, size))) {
                let frame = draw(pane, size, theme);
                let selected = theme.style(Role::ListSelected).bg;
                for y in 0..size.rows {
                    highlighted_states += usize::from(!selected.is_default() && frame.row(y)[4].bg == selected);
                    let cells = frame.row(y).chunk_by(has_same_problems);
                    for cell in cells.map(|run| &run[0]) {
                        let found = [(WHITE, BLACK), (BLACK, WHITE)]
                            .into_iter()
                            .find_map(|terminal| problem(cell, theme, terminal));
                        problems.extend(found.map(|found| {
                            format!(
                                "{kind} after `{keys}`, {name} {:?}: {found} in {:.70}",
                                theme.depth(),
                                frame.text(y)
                            )
                        }));
                    }
                }
            }
        }
        assert!(highlighted_states > 0, "{kind} never drew a selected row");
    });
}

/// Words that may stand for a verb in a label, besides its name.
fn synonyms(key: &str) -> &'static [&'static str] {
    match key {
        "G" | "n" | "N" => &["go to"],
        "Enter" => &[
            "open", "show", "describe", "go to", "apply", "run", "use", "toggle", "adjust", "resume", "clone",
        ],
        "Esc" => &["back", "stop", "cancel"],
        "Tab" => &["switch between", "query"],
        "/" => &["query"],
        "-" | "[" => &["back", "previous"],
        "]" => &["forward", "next"],
        "*" => &["filter by"],
        "!" => &["hide"],
        "\\" => &["remove"],
        "'" => &["bookmark", "saved"],
        "Space" => &["toggle", "include", "use"],
        "V" => &["mark"],
        "m" => &["save"],
        "D" => &["delete", "remove", "kill", "revoke", "drain", "close"],
        "f" => &["watch", "pause"],
        "l" => &["log", "skipped files"],
        "p" => &["pretty"],
        "r" => &["reload", "reopen", "restart", "resume", "start", "again"],
        "." => &["replay"],
        "u" => &["restore"],
        "x" => &["fold", "sources"],
        "y" => &["copy"],
        _ => &[],
    }
}

#[test]
fn a_key_means_the_same_in_every_kind() {
    for_each_kind(|kind, pane, problems| {
        for tab in ["1", "2", "3", "4", "5"] {
            press(pane, "Esc");
            press(pane, tab);
            let actions = pane.controls().actions();
            assert!(!actions.is_empty(), "{kind} has no actions");
            for (spec, binding) in actions
                .iter()
                .flat_map(|spec| spec.bindings().map(move |keys| (spec, keys)))
            {
                if binding
                    .split(' ')
                    .any(|key| key.parse::<Chord>().map(|chord| chord.to_string()).as_deref() != Ok(key))
                {
                    problems.insert(format!("{kind}: `{binding}` can never be pressed"));
                }
                let Some(verb) = VERBS.iter().find(|verb| verb.key == binding) else {
                    continue;
                };
                if !synonyms(verb.key)
                    .iter()
                    .chain([&verb.name])
                    .any(|word| spec.label.contains(word))
                {
                    problems.insert(format!("{kind}: {} is `{}`, not `{}`", verb.key, verb.name, spec.label));
                }
            }
        }
    });
}

#[test]
fn no_pane_imports_the_registry() {
    let app = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut paths = Vec::from(["front", "views", "pane"].map(|dir| app.join(dir)));
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(
                entries
                    .map(|entry| entry.unwrap().path())
                    .filter(|path| !path.ends_with("examples")),
            );
        } else if !["pane/src/lib.rs", "pane/src/registry.rs"]
            .iter()
            .any(|own| path.ends_with(own))
        {
            let text = std::fs::read_to_string(&path).unwrap();
            assert!(
                !text.contains("registry::") && !text.contains("PaneRegistry"),
                "{}",
                path.display()
            );
        }
    }
}
