//! Keys through the real keymaps: prompts, outputs, and what ends copy mode without a plain copy. The tables of motions and
//! selections run on the binary, in `tests/e2e/copy_keys.rs`.

use qd_mux::{Action, Keymap, Mode};
use qd_terminal::ScrollbackLimits;
use qd_tty::Size;

use super::super::*;

/// Three commands: one with two lines of output, one with none, one without a line feed at its end.
const SHELL: &str = "\x1b]133;A\x07$ \x1b]133;B\x07ls\n\x1b]133;C\x07one\ntwo\n\x1b]133;D\x07\x1b]133;A\x07$ \x1b]133;B\x07true\n\
    \x1b]133;C\x07\x1b]133;D\x07\x1b]133;A\x07$ \x1b]133;B\x07printf end\n\x1b]133;C\x07end\x1b]133;D\x07\x1b]133;A\x07$ ";

fn screen(text: &str) -> Vt {
    let mut vt = Vt::new(Size::new(40, 10), ScrollbackLimits::default());
    vt.feed(text.replace('\n', "\r\n").as_bytes());
    vt
}

/// Types space-separated keys, starting at the first cell, and returns the copied text. `=text` fills in the search
/// prompt.
fn typed(text: &str, style: CopyKeys, keymap: &Keymap, keys: &str) -> String {
    let mut vt = screen(text);
    let first = Pos {
        line: vt.first_line(),
        col: 0,
    };
    let mut copy = CopyMode::new(first, SavedState::default(), style);
    let mut asked = SearchDirection::Newer;
    for key in keys.split(' ') {
        if let Some(text) = key.strip_prefix('=').filter(|t| !t.is_empty()) {
            copy.set_query(text, asked);
            copy.search_again(&mut vt, asked)
                .unwrap_or_else(|e| panic!("{keys}: {e}"));
            continue;
        }
        let chord: qd_tty::Chord = key.parse().unwrap();
        let event = KeyEvent::new(chord.key, chord.mods);
        let binding = keymap.get(Mode::Copy, &chord);
        let outcome = match copy.key(&event, binding.is_some(), &mut vt) {
            Some(outcome) => outcome,
            None => match binding.map(|b| b.actions.as_slice()) {
                Some([Action::Copy(op)]) => copy.apply(*op, &mut vt),
                other => panic!("{keys}: {key} does {other:?}"),
            },
        };
        match outcome.unwrap_or_else(|e| panic!("{keys}: {key}: {e}")) {
            Outcome::Stay => {}
            Outcome::Prompt(direction) => asked = direction,
            Outcome::Yank(text) => return text,
            Outcome::Append(text) => return format!("+{text}"),
            Outcome::Open(target) => return format!("open {}", target.text),
            Outcome::Leave => return "left".to_owned(),
        }
    }
    panic!("{keys}: nothing was copied");
}

fn check(text: &str, config: &str, table: &[(&str, &str)]) {
    let loaded = qd_config::parse(config, "config.kdl");
    let style = loaded.config.copy_keys;
    let wrong: Vec<String> = table
        .iter()
        .map(|(keys, want)| (keys, want, typed(text, style, &loaded.keymap, keys)))
        .filter(|(_, want, got)| got != *want)
        .map(|(keys, want, got)| format!("{keys}\n  copies {got:?}\n  not    {want:?}"))
        .collect();
    assert!(wrong.is_empty(), "{style:?}\n{}", wrong.join("\n"));
}

#[test]
fn keys_that_append_open_or_leave() {
    let text = "fn main /usr/bin/env";
    check(
        text,
        "",
        &[
            ("w v e A", "+main"),
            ("u a", "open /usr/bin/env"),
            ("v Esc Esc", "left"),
        ],
    );
    check(text, "keybinds copy=\"emacs\"", &[("Ctrl-g", "left")]);
}

#[test]
fn what_commands_printed_is_one_key_away() {
    check(
        SHELL,
        "",
        &[
            ("j O y", "one\ntwo\n"),
            ("2 j O y", "one\ntwo\n"),
            ("G O y", "end$\n"),
            ("G [ [ [ [ w v e y", "ls"),
            ("] w v e y", "true"),
            ("] ] w v $ y", "printf end"),
        ],
    );
    let mut vt = screen(SHELL);
    let last = |vt: &mut Vt| {
        let first = Pos::default();
        CopyMode::new(first, SavedState::default(), CopyKeys::Vi).apply(CopyOp::YankOutput, vt)
    };
    assert_eq!(
        last(&mut vt),
        Ok(Outcome::Yank("end".to_owned())),
        "not the prompt behind it"
    );
    vt.feed(b"true\r\n\x1b]133;C\x07\x1b]133;D\x07\x1b]133;A\x07$ ");
    assert!(last(&mut vt).unwrap_err().contains("printed nothing"));
    assert!(last(&mut screen("no marks")).unwrap_err().contains("OSC 133"));
}
