//! NAV mode keys that mean the same in every pane. A pane either implements this meaning or ignores the key. The
//! session then runs the fallback action, or reports the verb as unsupported. Panes may bind only other keys to their
//! own actions.

/// A NAV mode key and its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verb {
    /// The key, in chord syntax.
    pub key: &'static str,
    /// The label in hints.
    pub name: &'static str,
    /// The fallback action for panes that ignore the key.
    pub action: Option<&'static str>,
}

const fn verb(key: &'static str, name: &'static str) -> Verb {
    Verb {
        key,
        name,
        action: None,
    }
}

const fn shared(key: &'static str, name: &'static str, action: &'static str) -> Verb {
    Verb {
        key,
        name,
        action: Some(action),
    }
}

/// All verbs.
pub const VERBS: &[Verb] = &[
    verb("j", "down"),
    verb("k", "up"),
    verb("G", "end"),
    verb("g", "go to"),
    verb("Ctrl-d", "half a page down"),
    verb("Ctrl-u", "half a page up"),
    verb("Tab", "next region"),
    verb("Enter", "drill in"),
    verb("Esc", "out"),
    shared("-", "last view", "go-back"),
    verb("[", "back in history"),
    verb("]", "forward in history"),
    verb("/", "filter"),
    verb("n", "next match"),
    verb("N", "previous match"),
    verb("*", "filter by this"),
    verb("!", "invert"),
    verb("\\", "clear"),
    verb("d", "describe"),
    shared("l", "logs", "time-around"),
    verb("x", "tree"),
    verb("p", "preview"),
    verb("w", "wrap"),
    verb("S", "sort"),
    verb("c", "columns"),
    shared("z", "zoom", "toggle-fullscreen"),
    verb("a", "actions"),
    verb("e", "edit"),
    shared("s", "shell", "new-pane"),
    verb("o", "open"),
    verb("y", "yank"),
    verb("r", "refresh"),
    verb(".", "repeat"),
    verb("u", "undo"),
    verb("D", "destroy"),
    shared("t", "time", "time-menu"),
    verb("f", "follow"),
    verb("Space", "mark"),
    verb("V", "mark a range"),
    verb("m", "bookmark"),
    verb("'", "bookmarks"),
    shared(":", "command", "command-line"),
    verb("?", "keys"),
    shared("|", "pipe to", "pipe-picker"),
    shared("@", "saved views", "view-picker"),
];

impl Verb {
    /// Looks up the verb for a key.
    #[must_use]
    pub fn of(chord: &qd_tty::Chord) -> Option<&'static Self> {
        let key = chord.to_string();
        VERBS.iter().find(|verb| verb.key == key)
    }
}
