//! The registry's entries on whole sessions.

use super::{
    Arg, ArgKind, Category, Command,
    table::{may, must, plain, with},
};
use crate::{action::Action, parse::Given, sessions::SessionOp};

const SESSION: Arg = must("name", ArgKind::Text, "The session's name.");
const BUFFER: Arg = may(
    "index",
    ArgKind::Number,
    "The buffer, as list-buffers numbers it; the default is 0, the newest.",
);

pub(super) fn sessions() -> Vec<Command> {
    let rename = |g: &mut Given<'_>| Ok(Action::Session(SessionOp::Rename(g.text())));
    let switch = |g: &mut Given<'_>| Ok(Action::Session(SessionOp::Switch(g.text())));
    let paste = |g: &mut Given<'_>| Ok(SessionOp::PasteBuffer(g.optional(0, "index")?.unwrap_or(0)).into());
    vec![
        with(Category::Input, "paste-buffer", &[BUFFER], paste, "Paste copied text."),
        plain(
            Category::Pickers,
            "buffer-picker",
            Action::Session(SessionOp::BufferPicker),
            "Choose copied text to paste.",
        ),
        plain(
            Category::Inspect,
            "list-buffers",
            Action::Session(SessionOp::ListBuffers),
            "List the paste buffers.",
        ),
        with(
            Category::Session,
            "rename-session",
            &[SESSION],
            rename,
            "Give the session another name.",
        ),
        plain(
            Category::Pickers,
            "rename-session-prompt",
            Action::Session(SessionOp::RenamePrompt),
            "Ask for the session's name.",
        ),
        with(
            Category::Session,
            "switch-session",
            &[SESSION],
            switch,
            "Go to another session; make it when it is not there.",
        ),
    ]
}
