//! The prompts for one line of text.

use qd_mux::{ConsoleOp, Model, PaneId};
use qd_pane::SearchDirection;
use qd_ui::{Completion, Prompt};

use crate::chrome::{OpenOverlay, Purpose};

pub(super) fn prompt(label: &str, text: &str, enter: &str, purpose: Purpose) -> OpenOverlay {
    purpose.with(Prompt::new(label, text).with_enter(enter))
}

pub(crate) fn command_line(history: &[String]) -> OpenOverlay {
    let complete = |text: &str| -> Vec<Completion> {
        // No name contains a blank, so nothing is offered for arguments.
        let commands = qd_mux::registry()
            .iter()
            .filter(|c| c.name.starts_with(text.trim_start()));
        commands
            .map(|c| Completion {
                replace: 0..text.len(),
                text: c.name.to_owned(),
                doc: c.doc.to_owned(),
            })
            .collect()
    };
    let prompt = Prompt::new(":", "")
        .with_history(history.to_vec())
        .with_completer(Box::new(complete));
    Purpose::CommandLine.with(prompt.with_enter("run"))
}

/// Returns the command line with the start of a command.
pub(crate) fn begun_command(line: &str) -> OpenOverlay {
    prompt(":", line, "run", Purpose::CommandLine)
}

pub(crate) fn argument(command: &'static qd_mux::Command) -> OpenOverlay {
    let label = match command.args.first() {
        Some(argument) => format!("{} {}: ", command.name, argument.name),
        None => command.name.to_owned(),
    };
    prompt(&label, "", "run", Purpose::Argument(command.name))
}

/// Returns the prompt for an action's argument, which is taken literally.
pub(crate) fn text(label: &str, op: fn(String) -> ConsoleOp) -> OpenOverlay {
    prompt(label, "", "done", Purpose::Console(op))
}

pub(crate) fn rename_pane(model: &Model) -> Option<OpenOverlay> {
    let pane = model.pane(model.focused()?)?;
    let name = pane.name.as_deref().unwrap_or_default();
    Some(prompt("pane name: ", name, "rename", Purpose::RenamePane(pane.id)))
}

pub(crate) fn rename_tab(model: &Model) -> OpenOverlay {
    let name = model.active_tab().map_or("", |tab| &tab.name);
    prompt("tab name: ", name, "rename", Purpose::RenameTab)
}

pub(crate) fn rename_session(name: &str) -> OpenOverlay {
    let purpose = Purpose::RenameSession(name.to_owned());
    prompt("session name: ", name, "rename", purpose)
}

pub(crate) fn search(id: PaneId, is_backwards: bool) -> OpenOverlay {
    let (label, direction) = if is_backwards {
        ("search back: ", SearchDirection::Older)
    } else {
        ("search: ", SearchDirection::Newer)
    };
    prompt(label, "", "search", Purpose::Search(id, direction))
}
