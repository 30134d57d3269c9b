//! Finds the work that closing a pane would stop.

use qd_mux::{Model, PaneId, PaneSpec};
use qd_os::text::escape_line;
use qd_pane::companions::Role;

use super::{Panes, runs_program};
use crate::{process::job, settings::Settings};

impl Panes {
    /// Returns whether a pane runs a proxy, store, pipeline, guest or node in this process.
    pub(crate) fn is_service(&self, id: PaneId) -> bool {
        let kind = self.kind(id);
        kind.is_some_and(|kind| kind.has_handover_state || kind.name == "pod") && self.attached_to(id).is_none()
    }

    /// Names the work that closing a pane would stop.
    pub(crate) fn work_in(&self, id: PaneId, model: &Model, settings: &Settings) -> Option<String> {
        let slot = self.get(id)?;
        let pane = slot.pane();
        if pane.is_dead() || slot.is_deferred() {
            return None;
        }
        match pane.process().pid().filter(|_| slot.spec().kind == PaneSpec::TERMINAL) {
            // The session started it, and the user has not.
            Some(_) if !slot.is_used() && Role::from_spec(slot.spec()).is_some() => None,
            Some(pid) if runs_program(slot.spec()) => job::name(pid),
            Some(pid) => job::running_in_shell(pid, &settings.shell()),
            None => {
                // A crashed view cannot report on its engine.
                let is_busy = slot.crash().is_some()
                    || self.is_service(id)
                    || pane.lifecycle().running_work().is_some()
                    || pane.lifecycle().upgrade_blocker().is_some();
                let info = model.pane(id).filter(|_| is_busy)?;
                Some(escape_line(info.label()))
            }
        }
    }
}
