//! Requests of one pane that lead to another: show a line there, or put text at a shell's prompt.

use qd_mux::{Action, PaneId, PaneSpec};

use crate::{messages::Level, session::Session, slots::guarded};

impl Session {
    pub(crate) fn go_to(&mut self, pane: PaneId, part: u32, line: u64) {
        if let Err(why) = self.perform(None, &Action::FocusPane(pane).into()) {
            self.report(Level::Warn, &why);
            return;
        }
        let Some(s) = self.slots.get_mut(&pane) else { return };
        let went = guarded(s, |p| p.go_to(Some(part), line));
        s.generation += 1;
        self.after_pane(pane);
        self.follow_copy_mode(pane);
        if let Some(Err(why)) = went {
            self.toast(Level::Warn, &why.to_string());
        }
    }

    /// Pastes text at a shell's prompt: the last focused shell, else one in this tab, else any.
    pub(crate) fn send_to_shell(&mut self, text: &str) {
        let is_shell = |s: &crate::slots::Slot| {
            s.spec.kind == PaneSpec::TERMINAL && s.spec.command.is_none() && !s.pane.is_dead() && s.crashed.is_none()
        };
        let shells: Vec<PaneId> = self
            .slots
            .iter()
            .filter(|(_, s)| is_shell(s))
            .map(|(id, _)| *id)
            .collect();
        let tab = self.model.active_tab().map(|t| t.id);
        let last = self.last_shell.filter(|id| shells.contains(id));
        let here = || shells.iter().copied().find(|id| self.model.pane_tab(*id) == tab);
        let Some(shell) = last.or_else(here).or_else(|| shells.first().copied()) else {
            self.toast(Level::Warn, "there is no shell to send it to");
            return;
        };
        if let Err(why) = self.perform(None, &Action::FocusPane(shell).into()) {
            self.report(Level::Warn, &why);
            return;
        }
        self.factories.time().set(None);
        let text: String = text.chars().filter(|c| !c.is_control()).collect();
        self.paste_into(shell, text.into_bytes());
    }
}
