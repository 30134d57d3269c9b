//! Confirmations before an action or a paste that could lose something.

use qd_mux::{Action, Danger, Invocation, PaneId};
use qd_ui::{Confirm, ConfirmKind};

use crate::{overlays::Purpose, session::Session};

impl Session {
    /// Asks before several lines go to a program that would run them.
    pub(crate) fn confirm_paste(&mut self, id: PaneId, data: Vec<u8>) {
        let text = String::from_utf8_lossy(&data);
        let first = text
            .lines()
            .next()
            .unwrap_or_default()
            .chars()
            .take(60)
            .collect::<String>();
        let question = format!(
            "Paste {} lines? The program did not ask for bracketed paste and may run them.",
            text.lines().count()
        );
        let c = Confirm::new(question, format!("First line: {first}"), ConfirmKind::YesNo);
        self.open_overlay(Box::new(c), Purpose::Paste(id, data));
    }

    /// Asks for confirmation if an action would lose something. Returns whether it asked.
    pub(crate) fn confirm_danger(&mut self, i: &Invocation) -> bool {
        let danger = qd_mux::command(i.action.name()).map_or(Danger::None, |c| c.danger);
        if danger == Danger::None {
            return false;
        }
        let Some(what) = self.would_lose(&i.action, i.target.pane) else {
            return false;
        };
        let kind = match danger {
            Danger::TypeName => ConfirmKind::TypeName(self.name.clone()),
            _ => ConfirmKind::YesNo,
        };
        let doc = qd_mux::command(i.action.name()).map_or("", |c| c.doc);
        self.open_overlay(
            Box::new(Confirm::new(what, doc, kind)),
            Purpose::Confirm(vec![i.clone()]),
        );
        true
    }

    /// Returns the question to ask if an action would stop running programs.
    fn would_lose(&self, action: &Action, pane: Option<PaneId>) -> Option<String> {
        let running = |id: &PaneId| -> Option<String> {
            let s = self.slots.get(id)?;
            let pid = s.pane.pid().filter(|_| !s.pane.is_dead())?;
            foreground_child(pid, s.spec.command.is_some())
        };
        let ids: Vec<PaneId> = match action {
            Action::ClosePane => {
                let focused = self.model.focused();
                let group = self.model.group();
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
                let tab = self.model.active_tab()?.id;
                self.model.placements_of(tab).iter().map(|p| p.pane).collect()
            }
            Action::Quit => {
                let n = self.pane_count();
                return Some(format!(
                    "End the session {} with {n} pane{}?",
                    self.name,
                    if n == 1 { "" } else { "s" }
                ));
            }
            _ => return None,
        };
        let busy: Vec<String> = ids.iter().filter_map(running).collect();
        (!busy.is_empty()).then(|| format!("Still running: {}. End it?", busy.join(", ")))
    }
}

/// Returns the name of a shell's first child, or of the process itself if the pane runs a command.
fn foreground_child(pid: u32, is_command: bool) -> Option<String> {
    let name = |pid: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/comm"))
            .ok()
            .map(|s| s.trim().to_owned())
    };
    if is_command {
        return name(&pid.to_string());
    }
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next().and_then(name)
}
