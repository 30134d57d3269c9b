//! Registry entries for sessions and paste buffers.

use super::{
    Arg, ArgKind, Category, Command,
    table::{optional_arg, plain, required_arg, switch, with},
};
use crate::{
    action::Action,
    parse::ParsedArgs,
    sessions::{BundleScreens, SessionOp},
};

const SESSION: Arg = required_arg("name", ArgKind::Text, "The session's name.");
const BUFFER: Arg = optional_arg(
    "index",
    ArgKind::Number,
    "Buffer index, from list-buffers (default: 0, the newest).",
);
const SCREENS: Arg = switch("screens", None, "Include the screens of terminals in the bundle.");

pub(super) fn sessions() -> Vec<Command> {
    let rename = |g: &mut ParsedArgs<'_>| Ok(Action::Session(SessionOp::Rename(g.text())));
    let switch = |g: &mut ParsedArgs<'_>| Ok(Action::Session(SessionOp::Switch(g.text())));
    let paste = |g: &mut ParsedArgs<'_>| Ok(SessionOp::PasteBuffer(g.optional(0, "index")?.unwrap_or(0)).into());
    let report = |given: &mut ParsedArgs<'_>| {
        let screens = given
            .flag("screens")
            .map_or(BundleScreens::Engines, |_| BundleScreens::All);
        Ok(SessionOp::Report(screens).into())
    };
    let session = |op: SessionOp, doc| plain(Category::Session, op.name(), op.into(), doc);
    vec![
        session(
            SessionOp::RootView,
            "Show what only root can see, through sudo or doas.",
        ),
        session(SessionOp::EndRootView, "End the root view and stop its helper."),
        with(
            Category::Session,
            SessionOp::REPORT,
            &[SCREENS],
            report,
            "Write the incident report and its bundle.",
        ),
        session(
            SessionOp::GoToIncident,
            "Go to the service that the newest incident harms, or to its finding.",
        ),
        session(SessionOp::ClientPicker, "List the clients, and choose one to detach."),
        session(SessionOp::DetachOtherClients, "Detach every client but the one in use."),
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
            "Rename the session.",
        ),
        plain(
            Category::Pickers,
            "rename-session-prompt",
            Action::Session(SessionOp::RenamePrompt),
            "Prompt for a new session name.",
        ),
        with(
            Category::Session,
            "switch-session",
            &[SESSION],
            switch,
            "Switch to another session, creating it if needed.",
        ),
    ]
}
