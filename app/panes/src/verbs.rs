//! The registry test: a key of [`VERBS`] means the same in every kind of pane. Each kind is opened and given each key. One that
//! it takes must be in its help, in the words of that verb; one that it leaves is the session's, which has one meaning for it.
//! A terminal has NAV keys only while it is rewound, and those are the session's: `tests/e2e/console.rs` presses them.

use std::sync::Arc;

use qd_mux::{PaneSpec, VERBS, Verb};
use qd_tty::{Chord, InputEvent, Key, KeyEvent, Mods, Size};

use crate::{Factories, Surroundings, TestKinds};

/// Other words for a verb than its name.
fn synonyms(verb: &Verb) -> &'static [&'static str] {
    match verb.key {
        "j" | "k" => &["row", "line", "scroll"],
        "g" | "G" => &["to the", "to a", "scroll", "keys that begin"],
        "Ctrl-d" | "Ctrl-u" => &["half a page"],
        "Tab" => &["between"],
        "Enter" => &["into", "open", "about", "this entry", "go to"],
        "-" => &["view before"],
        "[" | "]" => &["back to", "of before"],
        "/" => &["match", "query", "condition"],
        "n" | "N" => &["next, previous"],
        "*" => &["filter by"],
        "\\" => &["away"],
        "d" => &["everything about", "this entry"],
        "l" => &["log"],
        "p" => &["for reading", "around the line"],
        "a" => &["everything"],
        "o" => &["load", "go to"],
        "y" => &["copy"],
        "r" => &["again", "restart"],
        "." => &["again"],
        "u" => &["back"],
        "D" => &["kill", "delete", "drain"],
        "t" => &["clock"],
        "f" => &["pause", "watch"],
        "V" => &["mark"],
        "m" | "'" => &["bookmark", "a name"],
        _ => &[],
    }
}

/// Whether a row of a help is about a key; of a chain such as `t c` the first counts.
fn lists(keys: &str, key: &str) -> bool {
    keys.split(", ").any(|part| match part.split(' ').next() {
        Some(first @ ("g" | "t" | "/" | "leader")) => first == key,
        _ => part.split(' ').any(|word| word == key),
    })
}

#[test]
fn a_verb_means_the_same_in_every_kind_of_pane() {
    let dir = tempfile::tempdir().unwrap();
    let here = dir.path().to_str().unwrap();
    std::fs::write(dir.path().join("a.log"), "a line\n").unwrap();
    let surroundings = Surroundings {
        state: Some(here.into()),
        ..Surroundings::default()
    };
    let factories = Factories::new(Arc::new(|| {}), TestKinds::Hidden, surroundings);
    let kinds = [
        ("kv", crate::kv::keys::HELP, ("listen", "127.0.0.1:0")),
        ("logs", crate::logs::keys::HELP, ("path", "a.log")),
        ("pipeline", crate::pipeline::keys::HELP, ("config", "")),
        ("proxy", crate::proxy::keys::HELP, ("to", "127.0.0.1:1")),
        ("search", crate::search::keys::HELP, ("path", here)),
        ("vm", crate::vm::keys::HELP, ("config", "none.json")),
    ];
    assert!(
        factories
            .kinds()
            .iter()
            .skip(1)
            .map(|(kind, _)| kind)
            .eq(kinds.iter().map(|k| k.0)),
        "a new kind belongs here"
    );
    let mut wrong = Vec::new();
    for (kind, help, arg) in kinds {
        let args = [arg, ("state", here)].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        let spec = PaneSpec {
            kind: kind.to_owned(),
            cwd: Some(here.to_owned()),
            args,
            ..PaneSpec::default()
        };
        let mut pane = factories
            .make(&spec, Size::new(80, 24), &factories.bus().outlet(kind))
            .unwrap();
        let mut press = |key, mods| pane.input(&InputEvent::Key(KeyEvent::new(key, mods)));
        for verb in VERBS {
            for _ in 0..4 {
                press(Key::Esc, Mods::empty());
            }
            let chord: Chord = verb.key.parse().unwrap();
            assert_eq!(Verb::of(&chord), Some(verb));
            assert!(
                verb.action
                    .is_none_or(|name| qd_mux::command(name).is_some_and(qd_mux::Command::runs_bare))
            );
            let rows: Vec<&str> = help
                .iter()
                .filter(|(keys, _)| lists(keys, verb.key))
                .map(|(_, what)| *what)
                .collect();
            if press(chord.key, chord.mods) && rows.is_empty() {
                wrong.push(format!("{kind} takes {} and does not say what for", verb.key));
            }
            let says = |row: &&&str| synonyms(verb).iter().chain([&verb.name]).any(|word| row.contains(word));
            wrong.extend(
                rows.iter()
                    .filter(|row| !says(row))
                    .map(|row| format!("{kind}: {} is {}, not: {row}", verb.key, verb.name)),
            );
        }
    }
    factories.shut_down(std::time::Duration::from_secs(10));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
