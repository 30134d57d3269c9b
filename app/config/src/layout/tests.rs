//! Layouts read, written and refused.

use std::collections::BTreeMap;

use proptest::prelude::*;
use qd_mux::{
    Axis, Coordinates, Dim, FloatSpec, FloatVisibility, LayoutSpec, Measure, Node, OnExit, PaneCountRange, PaneSpec,
    PaneStyle, Rgb, SwapLayout, TabSpec,
};

use super::*;

/// Most of the grammar in one file.
pub(crate) const SAMPLE: &str = r##"
layout {
    cwd "/srv"
    default_tab_template {
        pane size=1 borderless=true { plugin location="zellij:tab-bar"; }
        children
        pane size=2 borderless=true { plugin location="status-bar"; }
    }
    pane_template name="watch" command="watch" close_on_exit=true { args "-n" "1"; }
    pane_template name="pair" split_direction="vertical" { children; pane size="30%"; }
    tab_template name="duo" { pane split_direction="vertical" { pane; children; }; }
    tab name="code" focus=true split_direction="Vertical" cwd="code" {
        pane size="60%" command="vim" focus=true { args "src/main.rs"; }
        pane split_direction="horizontal" {
            watch cwd="sub"
            watch { args "ls"; }
            pane name="log" cwd="/var/log" command="tail" start_suspended=true { args "-f" "x"; }
        }
    }
    tab { pair { pane; pane name="two"; }; }
    duo name="three" { pane name="inner"; }
    tab { pane kind="logs" { path "/var/log/syslog"; follow true; args size="big"; }; }
    tab
}
"##;

fn pane(spec: PaneSpec) -> Node {
    Node::Pane {
        spec,
        size: None,
        focus: false,
    }
}

fn sized(node: Node, dim: Dim) -> Node {
    match node {
        Node::Pane { spec, focus, .. } => Node::Pane {
            spec,
            size: Some(dim),
            focus,
        },
        Node::Split { axis, children, .. } => Node::Split {
            axis,
            size: Some(dim),
            children,
        },
        other => other.sized(Some(dim)),
    }
}

fn shell(cwd: &str) -> PaneSpec {
    PaneSpec {
        cwd: Some(cwd.to_owned()),
        ..PaneSpec::default()
    }
}

fn command(argv: &[&str], cwd: &str) -> PaneSpec {
    PaneSpec {
        cwd: Some(cwd.to_owned()),
        ..PaneSpec::command(argv.iter().map(|a| (*a).to_owned()).collect())
    }
}

fn split(axis: Axis, children: Vec<Node>) -> Node {
    Node::Split {
        axis,
        size: None,
        children,
    }
}

fn read(text: &str) -> LayoutSpec {
    let loaded = load_layout(text, "layout.kdl", &PluginConfig::default());
    let shown: String = loaded.diagnostics.iter().map(|d| d.render(text)).collect();
    assert!(loaded.diagnostics.is_empty(), "{shown}");
    loaded.layout.unwrap()
}

fn findings(text: &str) -> String {
    let loaded = load_layout(text, "layout.kdl", &PluginConfig::default());
    loaded
        .diagnostics
        .iter()
        .map(|d| d.render(text))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn the_grammar_of_zellij_becomes_tabs_and_splits() {
    let layout = read(SAMPLE);
    let names: Vec<Option<&str>> = layout.tabs.iter().map(|t| t.name.as_deref()).collect();
    assert_eq!(names, [Some("code"), None, Some("three"), None, None]);
    assert_eq!(
        layout.tabs.iter().map(|t| t.focus).collect::<Vec<_>>(),
        [true, false, false, false, false]
    );

    let vim = Node::Pane {
        spec: command(&["vim", "src/main.rs"], "/srv/code"),
        size: Some(Dim::Percent(60.0)),
        focus: true,
    };
    let close = |spec| PaneSpec {
        on_exit: OnExit::Close,
        ..spec
    };
    let mut log = command(&["tail", "-f", "x"], "/var/log");
    log.name = Some("log".to_owned());
    log.args.insert("start_suspended".to_owned(), "true".to_owned());
    let right = split(
        Axis::Column,
        vec![
            pane(close(command(&["watch", "-n", "1"], "/srv/code/sub"))),
            pane(close(command(&["watch", "ls"], "/srv/code"))),
            pane(log),
        ],
    );
    assert_eq!(layout.tabs[0].root, split(Axis::Row, vec![vim, right]));

    let two = PaneSpec {
        name: Some("two".to_owned()),
        ..shell("/srv")
    };
    let group = split(Axis::Column, vec![pane(shell("/srv")), pane(two)]);
    let pair = split(Axis::Row, vec![group, sized(pane(shell("/srv")), Dim::Percent(30.0))]);
    assert_eq!(layout.tabs[1].root, pair);

    let inner = PaneSpec {
        name: Some("inner".to_owned()),
        ..shell("/srv")
    };
    assert_eq!(
        layout.tabs[2].root,
        split(Axis::Row, vec![pane(shell("/srv")), pane(inner)])
    );

    let args = [("path", "/var/log/syslog"), ("follow", "true"), ("size", "big")];
    let args: BTreeMap<String, String> = args.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
    assert_eq!(
        layout.tabs[3].root,
        pane(PaneSpec {
            kind: "logs".to_owned(),
            args,
            ..shell("/srv")
        })
    );
    assert_eq!(layout.tabs[4].root, pane(shell("/srv")));
}

#[test]
fn built_in_layouts_read_clean_and_have_a_shell() {
    for name in builtin_layouts() {
        assert!(!read(builtin_layout(name).unwrap()).tabs.is_empty());
    }
    let only = TabSpec::default();
    assert_eq!(read(builtin_layout("single").unwrap()).tabs, [only]);
    // Engine panes may be unavailable, but the shell always exists and has the focus.
    let default = read(builtin_layout("default").unwrap());
    let names: Vec<_> = default.tabs.iter().map(|t| t.name.as_deref().unwrap()).collect();
    assert_eq!(names[..5], ["console", "traffic", "cluster", "vm", "search"]);
    assert_eq!(names[5..], ["logs", "containers", "kube", "etcd"]);
    assert!(default.tabs[0].focus);
    let Node::Split { children, .. } = &default.tabs[0].root else {
        unreachable!()
    };
    assert!(matches!(&children[0], Node::Pane { spec, focus: true, .. } if *spec == PaneSpec::default()));
    assert_eq!(default.rules.len(), 4);
    assert_eq!(read(&write_layout(&default)), default);
    assert_eq!(builtin_layout("none"), None);
}

/// The shapes of the layouts that zellij ships.
#[test]
fn builtin_bars_vanish_and_other_plugins_become_panes() {
    let bars = r##"
layout {
    pane size=1 borderless=true {
        plugin location="tab-bar"
    }
    pane
    pane size=2 borderless=true {
        plugin location="status-bar" {
            classic true
        }
    }
}"##;
    assert_eq!(read(bars).tabs[0].root, pane(PaneSpec::default()));
    let welcome = "layout {\n    pane borderless=true {\n        plugin location=\"welcome-screen\"\n    }\n}\n";
    let loaded = load_layout(welcome, "welcome.kdl", &PluginConfig::default());
    let Some(Node::Pane { spec, .. }) = loaded.layout.map(|l| l.tabs[0].root.clone()) else {
        unreachable!()
    };
    assert_eq!(
        (spec.kind.as_str(), spec.plugin_location()),
        ("plugin", Some("welcome-screen"))
    );
    assert!(
        loaded.diagnostics[0]
            .message
            .contains("“welcome-screen” is not installed")
    );
}

/// zellij's own files, where they are at hand: `QD_ZELLIJ` names its directory `zellij-utils/assets`.
#[test]
fn what_zellij_ships_loads_unmodified() {
    let Some(assets) = qd_test_support::external_files("QD_ZELLIJ", "zellij's directory zellij-utils/assets") else {
        return;
    };
    let errors = |found: &[Diagnostic], text: &str| -> String {
        let wrong = found.iter().filter(|d| d.severity == crate::Severity::Error);
        wrong.map(|d| d.render(text)).collect()
    };
    let mut count = 0;
    for file in std::fs::read_dir(assets.join("layouts")).unwrap() {
        let path = file.unwrap().path();
        let name = path.to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        let loaded = if name.ends_with(".swap.kdl") {
            load_arrangements(&text, &name, &PluginConfig::default())
        } else {
            load_layout(&text, &name, &PluginConfig::default())
        };
        assert_eq!(errors(&loaded.diagnostics, &text), "", "{name}");
        assert!(loaded.layout.is_some(), "{name}");
        count += 1;
    }
    assert!(count > 8, "{count}");
    let config = std::fs::read_to_string(assets.join("config/default.kdl")).unwrap();
    let loaded = crate::parse(&config, "default.kdl");
    assert_eq!(errors(&loaded.diagnostics, &config), "");
}

#[test]
fn panes_without_a_tab_share_one() {
    let two = split(
        Axis::Column,
        vec![
            pane(PaneSpec::default()),
            sized(pane(PaneSpec::default()), Dim::Cells(5)),
        ],
    );
    assert_eq!(read("layout { pane; pane size=5; }").tabs[0].root, two);
    assert_eq!(read("layout").tabs[0].root, pane(PaneSpec::default()));
}

#[test]
fn an_option_that_restricts_or_carries_data_is_refused() {
    for option in ["recorder #false", "redact \"ACME\"", "env { STAGE \"test\"; }"] {
        let loaded = load_layout(
            &format!("layout {{ pane; }}\n{option}"),
            "layout.kdl",
            &PluginConfig::default(),
        );
        assert!(loaded.layout.is_none(), "{option}");
    }
}

#[test]
fn a_layout_can_only_turn_saving_off() {
    let load = |value| {
        load_layout(
            &format!("layout {{ pane; }}\nsession_serialization {value}"),
            "layout.kdl",
            &PluginConfig::default(),
        )
    };
    let (off, on) = (load("false"), load("true"));
    assert_eq!((off.forbids_saving, off.diagnostics.len()), (true, 0));
    assert_eq!((on.forbids_saving, on.diagnostics.len()), (false, 1));
    assert!(load("\"never\"").layout.is_none());
}

#[test]
fn what_does_not_exist_is_named_and_left_out() {
    let text = r##"
layout {
    tab {
        pane size="20%" { plugin location="zellij:strider"; }
        pane
        pane
    }
}
pane_frames false
"##;
    let loaded = load_layout(text, "layout.kdl", &PluginConfig::default());
    let Some(Node::Split { children, .. }) = loaded.layout.map(|l| l.tabs[0].root.clone()) else {
        unreachable!()
    };
    assert_eq!(children.len(), 3);
    assert!(
        matches!(&children[0], Node::Pane { spec, .. } if spec.kind == "plugin"),
        "{children:?}"
    );
    insta::assert_snapshot!("warnings", findings(text));
}

#[test]
fn plugin_bars_and_their_configuration_survive_a_dump() {
    let config = r#"plugins { tab-bar location="file:bar.wasm" { left "alias"; right "kept"; }; }"#;
    let plugins = crate::parse(config, "config.kdl")
        .plugins
        .located("/base".into(), |_| true);
    let text = r#"layout {
        pane split_direction="vertical" { pane; pane; }
        pane size=1 borderless=true { plugin location="tab-bar" { left "own"; name 3; keys { a "b" c=true; }; }; }
        pane size=1 { plugin location="zellij:status-bar"; }
        floating_panes { pane pinned=true { plugin location="file:/f.wasm" { cwd "/srv"; }; }; }
    }"#;
    let layout = load_layout(text, "f", &plugins).layout.unwrap();
    let Node::Split { children, .. } = &layout.tabs[0].root else {
        unreachable!()
    };
    assert_eq!(Vec::from_iter(children.iter().map(Node::is_bar)), [false, true, true]);
    let Node::Pane { spec, .. } = &children[1] else {
        unreachable!()
    };
    let settings = Vec::from_iter(spec.args.iter().map(|(key, value)| format!("{key}={value}")));
    assert_eq!(
        settings,
        [
            "keys=a \"b\" c=true",
            "left=own",
            "location=file:/base/bar.wasm",
            "name=3",
            "right=kept"
        ]
    );
    assert_eq!(layout.tabs[0].floats[0].spec.cwd.as_deref(), Some("/srv"));
    assert_eq!(read(&write_layout(&layout)), layout);
}

/// Arrangements as zellij ships them, bars and all: the numbers count the bars.
const ARRANGEMENTS: &str = r##"
tab_template name="ui" {
    pane size=1 borderless=true { plugin location="tab-bar"; }
    children
    pane size=1 borderless=true { plugin location="status-bar"; }
}
swap_tiled_layout name="vertical" {
    ui max_panes=5 { pane split_direction="vertical" { pane; pane { children; }; }; }
    ui exact_panes=6 { pane stacked=true { children; }; }
}
swap_floating_layout name="wide" {
    floating_panes max_panes=2 { pane { x "5%"; y 1; width "90%"; height "90%"; }; }
}
swap_floating_layout { floating_panes; }
"##;

#[test]
fn arrangements_are_for_numbers_of_panes_without_the_bars() {
    let loaded = load_arrangements(ARRANGEMENTS, "default.swap.kdl", &PluginConfig::default());
    assert!(loaded.diagnostics.is_empty(), "{:?}", loaded.diagnostics);
    let layout = loaded.layout.unwrap();
    let rest = split(Axis::Column, vec![Node::Rest]);
    let stack = Node::Stack {
        size: None,
        open: 0,
        children: vec![Node::Rest],
    };
    let vertical = SwapLayout {
        name: "vertical".to_owned(),
        forms: vec![
            (
                PaneCountRange { least: 0, most: 3 },
                split(Axis::Row, vec![pane(PaneSpec::default()), rest]),
            ),
            (PaneCountRange { least: 4, most: 4 }, stack),
        ],
    };
    assert_eq!(layout.swap_tiled, [vertical]);
    let wide = Coordinates {
        x: Some(Measure::Percent(5)),
        y: Some(Measure::Cells(1)),
        width: Some(Measure::Percent(90)),
        height: Some(Measure::Percent(90)),
    };
    assert_eq!(
        layout.swap_floating[0].forms,
        [(PaneCountRange { least: 0, most: 2 }, vec![wide])]
    );
    assert_eq!(layout.swap_floating[1].name, "layout 2");
    let wrong =
        "swap_tiled_layout { pane; }\nswap_floating_layout { tab; }\nswap_tiled_layout { tab max_panes=\"x\"; }";
    assert_eq!(
        load_arrangements(wrong, "f", &PluginConfig::default())
            .diagnostics
            .len(),
        3
    );
}

#[test]
fn panes_float_stack_and_have_looks() {
    let text = r##"
layout {
    default_tab_template { pane size=1 { plugin location="tab-bar"; }; children; pane size=3 command="top"; }
    new_tab_template { pane split_direction="vertical" { pane; children; }; }
    tab hide_floating_panes=true {
        pane stacked=true size="30%" { pane; pane expanded=true; pane; }
        pane edit="README.md" default_bg="#001a3a" exclude_from_sync=true borderless=true
        floating_panes { pane x=1 y="10%" pinned=true { command "htop"; width 20; }; pane; }
    }
}"##;
    let layout = read(text);
    let tab = &layout.tabs[0];
    let Node::Split { children, .. } = &tab.root else {
        unreachable!()
    };
    let Node::Split { children: inner, .. } = &children[0] else {
        unreachable!()
    };
    assert!(
        matches!(&inner[0], Node::Stack { open: 1, children, size: Some(Dim::Percent(30.0)) } if children.len() == 3)
    );
    let Node::Pane { spec, .. } = &inner[1] else {
        unreachable!()
    };
    assert_eq!(spec.args[PaneSpec::EDIT], "README.md");
    let look = PaneStyle {
        borderless: true,
        bg: Some(Rgb(0, 0x1a, 0x3a)),
        fg: None,
        unsynced: true,
    };
    assert_eq!(spec.look, look);
    assert_eq!((tab.floats.len(), tab.sight), (2, FloatVisibility::Hidden));
    assert_eq!(tab.floats[0].at.width, Some(Measure::Cells(20)));
    assert!(tab.floats[0].pinned && tab.floats[0].spec.command.is_some());
    let new = layout.new_tab.unwrap();
    assert_eq!(new.root, split(Axis::Row, vec![pane(PaneSpec::default()); 2]));
    // Without a template of their own, later tabs begin as all do.
    let layout = read("layout { default_tab_template { pane; children; }; tab { pane; }; }");
    assert_eq!(
        layout.new_tab.unwrap().root,
        split(Axis::Column, vec![pane(PaneSpec::default()); 2])
    );
    let floats = read("layout { pane; floating_panes { pane; }; }");
    assert_eq!(
        (floats.tabs.len(), floats.tabs[0].floats.len(), floats.new_tab),
        (1, 1, None)
    );
}

#[test]
fn errors_leave_no_layout() {
    let text = r##"
layout {
    pane_template name="a" { a; }
    pane_template { pane; }
    tab { a; }
    tab split_direction="diagonal" sise=3 {
        pane size="0%"
        pane size=70000 focus="maybe"
        pain
        pane { args "x"; }
    }
    pane
    tabb
}
layuot
"##;
    assert!(parse_layout(text, "layout.kdl").is_err());
    insta::assert_snapshot!("errors", findings(text));
    assert!(parse_layout("", "f").unwrap_err()[0].message.contains("no layout"));
    assert!(
        parse_layout("layout {", "f").unwrap_err()[0]
            .message
            .contains("never closed")
    );
}

#[test]
fn templates_cannot_grow_without_bounds() {
    let mut text = "layout {\n".to_owned();
    for i in 0..12 {
        let next = format!("t{}; ", i + 1).repeat(10);
        text.push_str(&format!("pane_template name=\"t{i}\" {{ {next} }}\n"));
    }
    text.push_str("tab { t0; }\n}\n");
    let found = parse_layout(&text, "f").unwrap_err();
    assert!(found.iter().any(|d| d.message.contains("more than")), "{found:?}");
}

fn any_spec() -> impl Strategy<Value = PaneSpec> {
    let text = || "[^\u{0}]{1,6}";
    let kind = prop::sample::select(vec!["terminal", "logs", "plugin"]);
    let keys = prop_oneof![
        "[a-z_é ]{1,5}",
        Just("size".to_owned()),
        Just("pane".to_owned()),
        Just("children".to_owned())
    ];
    (
        kind,
        prop::option::of(text()),
        prop::option::of(prop::collection::vec(text(), 1..3)),
        prop::option::of("/[^\u{0}]{0,6}"),
        any::<bool>(),
        prop::collection::btree_map(keys, text(), 0..3),
    )
        .prop_map(|(kind, name, command, cwd, close, args)| PaneSpec {
            kind: kind.to_owned(),
            name,
            command,
            cwd,
            on_exit: if close { OnExit::Close } else { OnExit::Hold },
            args,
            look: PaneStyle {
                borderless: close,
                fg: close.then_some(Rgb(1, 2, 255)),
                ..PaneStyle::default()
            },
        })
}

fn any_node() -> impl Strategy<Value = Node> {
    let dim = || {
        prop::option::of(prop_oneof![
            (0.01f32..100.0).prop_map(Dim::Percent),
            (1u16..500).prop_map(Dim::Cells)
        ])
    };
    let leaf = (any_spec(), dim(), any::<bool>()).prop_map(|(spec, size, focus)| Node::Pane { spec, size, focus });
    let stack =
        (dim(), 0usize..2, prop::collection::vec(any_spec(), 2..4)).prop_map(|(size, open, specs)| Node::Stack {
            size,
            open,
            children: specs.into_iter().map(pane).collect(),
        });
    prop_oneof![4 => leaf, 1 => stack].prop_recursive(4, 16, 4, move |inner| {
        let axis = prop::sample::select(vec![Axis::Row, Axis::Column]);
        (axis, dim(), prop::collection::vec(inner, 2..4)).prop_map(|(axis, size, children)| Node::Split {
            axis,
            size,
            children,
        })
    })
}

fn any_tab() -> impl Strategy<Value = TabSpec> {
    let at = (prop::option::of(0u16..300), prop::option::of(0u8..=100)).prop_map(|(x, w)| Coordinates {
        x: x.map(Measure::Cells),
        width: w.map(Measure::Percent),
        ..Coordinates::default()
    });
    let float = (any_spec(), at, any::<bool>(), any::<bool>()).prop_map(|(spec, at, pinned, focus)| FloatSpec {
        spec,
        at,
        pinned,
        focus,
    });
    let floats = prop_oneof![2 => Just(Vec::new()), 1 => prop::collection::vec(float, 1..3)];
    let sight = prop::sample::select(vec![FloatVisibility::Shown, FloatVisibility::Hidden]);
    (prop::option::of("\\PC{0,6}"), any::<bool>(), any_node(), floats, sight).prop_map(
        |(name, focus, root, floats, sight)| TabSpec {
            name,
            focus,
            root: root.sized(None),
            floats,
            sight,
        },
    )
}

proptest! {
    #[test]
    fn a_written_layout_reads_back_as_the_same(
        tabs in prop::collection::vec(any_tab(), 1..4), new_tab in prop::option::of(any_tab()), swaps in any::<bool>(),
    ) {
        let own = load_arrangements(ARRANGEMENTS, "f", &PluginConfig::default()).layout.filter(|_| swaps).unwrap_or_default();
        let layout = LayoutSpec { tabs, new_tab, ..own };
        let text = write_layout(&layout);
        let loaded = load_layout(&text, "written", &PluginConfig::default());
        prop_assert!(loaded.diagnostics.is_empty(), "{}\n{:?}", text, loaded.diagnostics);
        prop_assert_eq!(loaded.layout.unwrap(), layout, "{}", text);
    }
}

#[test]
fn template_expansion_is_bounded_across_tabs() {
    let text = format!(
        "layout {{ default_tab_template cwd=\"{}\"; {} }}",
        "a".repeat(30_000),
        "tab;".repeat(200)
    );
    let errors = parse_layout(&text, "t").unwrap_err();
    assert_eq!(
        errors[0].message,
        "the templates of this layout expand to more than 2097152 bytes"
    );
}

#[test]
fn the_default_layout_without_some_engines_has_no_trace_of_them() {
    let without = |kinds: &[&str]| {
        let mut layout = read(builtin_layout("default").unwrap());
        layout.remove_kinds(&|kind| kinds.contains(&kind));
        layout
    };
    assert_eq!(without(&[]), read(builtin_layout("default").unwrap()));
    let no_vm = without(&["vm"]);
    assert_eq!((no_vm.tabs.len(), no_vm.rules.len()), (8, 3));
    let bare = without(&[
        "container",
        "host",
        "kube",
        "kv",
        "logs",
        "pipeline",
        "proxy",
        "search",
        "vm",
    ]);
    assert_eq!(
        bare,
        read("layout { tab name=\"console\" focus=#true { pane focus=#true; }; }")
    );
}
