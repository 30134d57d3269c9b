//! Confirmations before an action or a paste that could lose something.

use qd_mux::{Action, Danger, Invocation, Model, PaneId};
use qd_ui::{Confirm, ConfirmKind};

use crate::{
    chrome::{OpenOverlay, Purpose},
    panes::Panes,
};

/// Returns the question before several lines go to a program that would run them.
pub(crate) fn paste(id: PaneId, data: Vec<u8>) -> OpenOverlay {
    let text = String::from_utf8_lossy(&data);
    let first = String::from_iter(text.lines().next().unwrap_or_default().chars().take(60));
    let count = text.lines().count();
    let question = format!("Paste {count} lines? The program did not ask for bracketed paste and may run them.");
    let c = Confirm::new(question, format!("First line: {first}"), ConfirmKind::YesNo);
    Purpose::Paste(id, data).with(c)
}

/// Returns the question to ask first, if an action would lose something.
pub(crate) fn danger(invocation: &Invocation, session: &str, model: &Model, panes: &Panes) -> Option<OpenOverlay> {
    let command = qd_mux::command(invocation.action.name())?;
    let kind = match command.danger {
        Danger::None => return None,
        Danger::TypeName => ConfirmKind::TypeName(session.to_owned()),
        _ => ConfirmKind::YesNo,
    };
    let question = would_lose(&invocation.action, invocation.target.pane, session, model, panes)?;
    Some(Purpose::Confirm(vec![invocation.clone()]).with(Confirm::new(question, command.doc, kind)))
}

/// Returns the question to ask if an action would stop running programs.
fn would_lose(action: &Action, pane: Option<PaneId>, session: &str, model: &Model, panes: &Panes) -> Option<String> {
    let running = |id: &PaneId| -> Option<String> {
        let s = panes.get(*id)?;
        let pid = s.pane().pid().filter(|_| !s.pane().is_dead())?;
        foreground_child(pid, s.spec().command.is_some())
    };
    let ids: Vec<PaneId> = match action {
        Action::ClosePane => {
            let focused = model.focused();
            let group = model.group();
            if pane.is_none() && focused.is_some_and(|p| group.contains(&p)) {
                group.to_vec()
            } else {
                pane.or(focused).into_iter().collect()
            }
        }
        Action::CloseTab
        | Action::Arrange(qd_mux::Arrange::OverrideLayout {
            surplus: qd_mux::SurplusPolicy::Close,
            ..
        }) => {
            let tab = model.active_tab()?.id;
            model.placements_of(tab).iter().map(|p| p.pane).collect()
        }
        Action::Quit => {
            let n = panes.count(model);
            let plural = if n == 1 { "" } else { "s" };
            return Some(format!("End the session {session} with {n} pane{plural}?"));
        }
        _ => return None,
    };
    let busy: Vec<String> = ids.iter().filter_map(running).collect();
    (!busy.is_empty()).then(|| format!("Still running: {}. End it?", busy.join(", ")))
}

/// Returns the name of a shell's first child, or of the process itself if the pane runs a command.
fn foreground_child(pid: u32, is_command: bool) -> Option<String> {
    let name = |pid: &str| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
        Some(name.trim().to_owned())
    };
    if is_command {
        return name(&pid.to_string());
    }
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next().and_then(name)
}
