//! Views that a key in another pane opens: Esc leaves them, and `l` leads from a traced process to its logs.

use qd_mux::{Action, Invocation, PaneId, PaneSpec, Target};

use crate::{messages::Level, session::Session};

impl Session {
    /// Runs an action that a pane requested. If it opens a view, Esc there returns to that pane.
    pub(crate) fn perform_for_pane(&mut self, opener: PaneId, action: Action) {
        let opens_view = matches!(
            &action,
            Action::NewPane { spec, .. } | Action::NewTab { spec: Some(spec), .. } if spec.kind != PaneSpec::TERMINAL
        );
        match self.perform(None, &action.into()) {
            Ok(done) => {
                self.inherit_root_data(opener, done.created_pane, done.created_tab);
                if let Some(pane) = done.created_pane.filter(|_| opens_view) {
                    self.model.set_opener(pane, opener);
                }
            }
            Err(why) => self.report(Level::Warn, &why),
        }
    }

    /// Returns to the pane in which a key opened this one. It is closed, unless it serves clients or runs a guest.
    pub(crate) fn leave_view(&mut self, client: u32, pane: PaneId) {
        let Some(opener) = self.model.opener(pane) else { return };
        let kind = self.slots.get(&pane).filter(|slot| !slot.pane.is_dead());
        let kind = kind.and_then(|slot| self.factories.kind(&slot.spec.kind));
        let is_serving = kind.is_some_and(|kind| kind.has_handover_state);
        if self.model.pane(opener).is_some() {
            self.run_actions(client, &[Action::FocusPane(opener)]);
        }
        // Closing the last pane would end the session.
        if !is_serving && self.pane_count() > 1 {
            let target = Target {
                pane: Some(pane),
                tab: None,
            };
            let action = Action::ClosePane;
            self.run_invocation(client, &Invocation { action, target });
        }
    }

    /// Opens the logs of a probe's selected or traced process. Returns false if the pane has no process.
    pub(crate) fn open_process_logs(&mut self, pane: PaneId) -> bool {
        let is_live = self.options.replay.is_none() && !self.is_rewound(pane);
        let Some(slot) = self.slots.get(&pane).filter(|slot| {
            is_live
                && self
                    .factories
                    .kind(&slot.spec.kind)
                    .is_some_and(|kind| kind.traces_processes)
        }) else {
            return false;
        };
        let traced = slot.spec.args.get("pid").and_then(|pid| pid.parse().ok());
        let started = slot.spec.args.get("started").and_then(|ticks| ticks.parse().ok());
        let selected = slot.pane.selected_pid().filter(|pid| Some(*pid) != traced);
        // A selected child may have exited, and then shared the logs of the traced process.
        let candidates = [selected.map(|pid| (pid, None)), traced.map(|pid| (pid, started))];
        let mut failure = None;
        for (pid, started) in candidates.into_iter().flatten() {
            match self.factories.process_logs(pid, started) {
                Ok(action) => {
                    self.perform_for_pane(pane, action);
                    return true;
                }
                Err(error) => failure = Some(error),
            }
        }
        failure
            .map(|error| self.toast(Level::Warn, &error.to_string()))
            .is_some()
    }
}
