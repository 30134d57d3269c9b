//! Panes that open later: lazy ones when they are first shown or addressed, and others when a hung mount responds.
//! A lazy pane with `choose` first shows a user a choice. Scripts never see that: they get the pane as configured.

use std::{collections::BTreeMap, path::PathBuf, sync::mpsc};

use qd_mux::{Model, PaneId, PaneSpec};
use qd_pane::{
    Pane,
    choice::{CHOOSE, Chooser, SAMPLE},
    view::pane_spec,
};
use qd_tty::Size;

use super::{
    Panes, SavedTerminal, Slot,
    opening::{PendingOpen, Prepared, Wait},
};
use crate::{
    builtin::{IdlePane, plain_list},
    error::Result,
    settings::Settings,
};

/// The option of an engine pane that makes it lazy.
pub(super) const LAZY: &str = "lazy";
/// The kind of the list that a user returns to from a running pane, which it covers. It closes if a script addresses it.
pub(super) const RETURNED_LIST: &str = "choice";
/// Its option with that pane's ID.
pub(super) const LIST_FOR: &str = "for";

/// Returns whether a pane's boolean option is true.
pub(super) fn is_set(spec: &PaneSpec, option: &str) -> bool {
    spec.args.get(option).is_some_and(|value| value == "true")
}

/// Returns whether a pane waits for Enter, or until it is shown or addressed.
pub(crate) fn opens_later(spec: &PaneSpec) -> bool {
    [PaneSpec::SUSPENDED, LAZY, CHOOSE]
        .iter()
        .any(|option| is_set(spec, option))
}

/// The reason why a pane has not been opened yet.
pub(super) enum Deferred {
    /// It has not been shown or addressed.
    Lazy,
    /// It shows a choice, which sends the spec to open.
    Choosing(mpsc::Receiver<PaneSpec>),
    /// It is being opened on another thread, which usually waits for a file system.
    Opening(Box<(PendingOpen, SavedTerminal)>),
}

/// The next step for a deferred pane.
pub(crate) enum Startup {
    /// It has begun to show its choice.
    Choosing,
    /// It is to be opened with its spec.
    Open,
    /// The other thread has finished opening it.
    Prepared(Result<Prepared>, SavedTerminal),
    /// It is to be opened with the user's choice, whose options are `chosen`.
    Chosen {
        original: Box<PaneSpec>,
        chosen: BTreeMap<String, String>,
    },
}

/// Stores a started choice in the model. A dump or a saved session keeps it, but connects only when the pane is shown.
pub(crate) fn keep_choice(id: PaneId, mut args: BTreeMap<String, String>, model: &mut Model) {
    if let Some(spec) = model.pane(id).map(|info| info.spec.clone()) {
        args.insert(LAZY.to_owned(), "true".to_owned());
        model.describe(id, PaneSpec { args, ..spec });
    }
}

impl Panes {
    /// Returns the placeholder for a pane that is still being opened. If that has stalled, warns the current request.
    pub(crate) fn defer_open(&mut self, spec: PaneSpec, pending: PendingOpen, saved: SavedTerminal) -> Slot {
        let text = if Wait::for_new_pane(&spec) == Wait::Never {
            "Opening\u{2026}".to_owned()
        } else {
            let text = format!("{}. The pane starts when it does.", pending.message);
            self.callers.warn(text.clone());
            text
        };
        let mut slot = Slot::new(Box::new(IdlePane::deferred(&spec.kind, &text)), spec);
        slot.deferred = Some(Deferred::Opening(Box::new((pending, saved))));
        slot
    }

    /// Returns the panes that have not been opened yet.
    pub(crate) fn deferred(&self) -> Vec<PaneId> {
        self.deferred.iter().copied().collect()
    }

    pub(crate) fn is_lazy(&self, id: PaneId) -> bool {
        self.get(id).is_some_and(Slot::is_lazy)
    }

    fn deferral(&self, id: PaneId) -> Option<&Deferred> {
        self.get(id)?.deferred.as_ref()
    }

    /// Returns the next step for a pane that is now shown or chosen, or whose open has finished.
    pub(crate) fn poll_deferred(
        &mut self,
        id: PaneId,
        settings: &Settings,
        is_shown: impl FnOnce() -> bool,
    ) -> Option<Startup> {
        match self.deferral(id)? {
            Deferred::Lazy => is_shown().then(|| self.show_lazy(id, settings))?,
            Deferred::Choosing(_) => self.take_choice(id),
            Deferred::Opening(_) => self.take_prepared(id),
        }
    }

    fn take_prepared(&mut self, id: PaneId) -> Option<Startup> {
        let Some(Deferred::Opening(opening)) = &mut self.slots.get_mut(&id)?.deferred else {
            return None;
        };
        let (pending, saved) = &mut **opening;
        Some(Startup::Prepared(pending.try_take()?, std::mem::take(saved)))
    }

    /// Opens a pane of this kind as the list for another. Returns `None` if that fails or stalls.
    fn open_list(&mut self, id: PaneId, kind: &str, chooser: Chooser, settings: &Settings) -> Option<Box<dyn Pane>> {
        let spec = pane_spec(kind, &[]);
        let opener = self.registry.list_opener(&spec, Size::new(80, 24), chooser).ok()?;
        let prepared = self.open_engine(id, opener, spec.clone(), settings).or_cancel();
        self.finish_open(id, &spec, prepared, settings).ok()
    }

    /// Returns the next step for a lazy pane that a user sees. If it has a choice, it now shows that.
    pub(crate) fn show_lazy(&mut self, id: PaneId, settings: &Settings) -> Option<Startup> {
        let is_waiting = |slot: &&Slot| matches!(slot.deferred, Some(Deferred::Lazy));
        self.get(id).filter(is_waiting)?;
        let shell_dir = self.last_shell.and_then(|shell| self.cwd(shell));
        self.registry.set_shell_dir(shell_dir.clone());
        let slot = self.get(id)?;
        let running = slot.spec.args.get(LIST_FOR).filter(|_| self.is_returned_list(id));
        let running = running.and_then(|pane| self.get(PaneId(pane.parse().ok()?)));
        let slot = running.unwrap_or(slot);
        let kind = self.registry.kind(&slot.spec.kind);
        let Some(kind) = kind.filter(|_| running.is_some() || is_set(&slot.spec, CHOOSE)) else {
            return Some(Startup::Open);
        };
        let cwd = settings.expand_paths(&slot.spec).cwd.map(PathBuf::from);
        let cwd = cwd.or_else(|| std::env::current_dir().ok()).unwrap_or("/".into());
        let (time, wake) = (self.registry.time().clone(), self.reactor.waker());
        let fronts = settings.fronts();
        let spec = slot.spec.clone();
        let (chooser, chosen) = match running {
            Some(_) => (Chooser::for_running(fronts, kind, spec, cwd), mpsc::channel().1),
            None => Chooser::new(fronts, kind, spec, cwd),
        };
        self.registry.set_socket_dir(settings.sockets().path());
        self.registry.set_state_dir(settings.engine_dir());
        let list = kind.choice.list.filter(|_| !settings.is_replay());
        let list = list.and_then(|list| self.open_list(id, list, chooser.clone(), settings));
        let pane = list.unwrap_or_else(|| plain_list(fronts, chooser, shell_dir, time, wake));
        let slot = self.get_mut(id)?;
        (slot.pane, slot.deferred) = (pane, Some(Deferred::Choosing(chosen)));
        slot.generation += 1;
        Some(Startup::Choosing)
    }

    /// Returns the next step if the user has chosen something in a pane.
    pub(crate) fn take_choice(&mut self, id: PaneId) -> Option<Startup> {
        let slot = self.slots.get_mut(&id)?;
        let Some(Deferred::Choosing(choice)) = &slot.deferred else {
            return None;
        };
        let chosen = choice.try_recv().ok()?;
        if chosen == slot.spec {
            return Some(Startup::Open);
        }
        let original = Box::new(std::mem::replace(&mut slot.spec, chosen));
        let chosen = slot.spec.args.clone();
        Some(Startup::Chosen { original, chosen })
    }

    /// Returns whether a pane was opened over a choice, and serves nothing that closing it would stop.
    pub(crate) fn covers_choice(&self, id: PaneId, model: &Model) -> bool {
        let covered = model.pane(id).and_then(|info| self.deferral(info.covers?));
        let is_view = self.attached_to(id).is_some() || self.kind(id).is_some_and(|kind| !kind.has_handover_state);
        matches!(covered, Some(Deferred::Choosing(_))) && is_view
    }

    pub(crate) fn is_returned_list(&self, id: PaneId) -> bool {
        self.get(id).is_some_and(|slot| slot.spec.kind == RETURNED_LIST)
    }

    /// Returns the list to open over a pane that was started from one, and must keep running.
    pub(crate) fn list_over(&self, id: PaneId, model: &Model) -> Option<PaneSpec> {
        let (slot, info) = (self.get(id).filter(|slot| slot.deferred.is_none())?, model.pane(id)?);
        let is_chosen =
            slot.is_chosen || is_set(&slot.spec, SAMPLE) || info.covers.is_some_and(|it| self.is_choosing(it));
        (is_chosen && self.kind(id)?.has_handover_state)
            .then(|| pane_spec(RETURNED_LIST, &[(LIST_FOR, &id.0.to_string())]))
    }

    /// Returns the list that can stand for a lazy pane's choice once its own engine runs.
    pub(crate) fn list_for_lazy(&self, id: PaneId) -> Option<PaneSpec> {
        let runs_engine = self.kind(id)?.has_handover_state && self.attached_to(id).is_none();
        runs_engine.then(|| pane_spec(RETURNED_LIST, &[(LIST_FOR, &id.0.to_string())]))
    }

    /// Returns whether a pane shows its choice.
    pub(crate) fn is_choosing(&self, id: PaneId) -> bool {
        self.get(id).is_some_and(Slot::is_choosing)
    }

    /// Removes the choice from the panes of `model` that have been opened, so that a restored session skips it.
    pub(crate) fn skip_finished_choices(&self, model: &mut Model) {
        for (id, _) in self.slots.iter().filter(|(_, slot)| !slot.is_lazy()) {
            if let Some(info) = model.pane(*id).filter(|info| info.spec.args.contains_key(CHOOSE)) {
                let mut spec = info.spec.clone();
                spec.args.remove(CHOOSE);
                model.describe(*id, spec);
            }
        }
    }

    /// Stores the options that a user has changed in a pane, so that a dump, a saved session or an upgrade keeps them.
    pub(crate) fn keep_changed_options(&mut self, id: PaneId, model: &mut Model) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let mut changed = slot.pane().lifecycle().changed_options();
        changed.retain(|(name, value)| slot.spec.args.get(name) != Some(value));
        if let Some(info) = model.pane(id).filter(|_| !changed.is_empty()) {
            let mut spec = info.spec.clone();
            slot.spec.args.extend(changed.clone());
            spec.args.extend(changed);
            model.describe(id, spec);
        }
    }

    /// Appends the label of a running sample to its title.
    pub(crate) fn label_sample(&self, id: PaneId, title: String) -> String {
        match self.slots.get(&id) {
            Some(slot) if slot.deferred.is_none() && is_set(&slot.spec, SAMPLE) => format!("{title} (sample)"),
            _ => title,
        }
    }
}
