//! The open panes, and the registry that opens more.
//!
//! Work that recurs visits only the panes that need it: each kind of work has a set here, which [`Panes::insert`] and
//! [`Panes::remove`] keep in step with the slots.

mod caller;
mod deferred;
mod detected;
mod directory;
mod foreground;
mod io;
mod marks;
mod opening;
mod ops;
mod options;
mod redraw_limit;
mod restored;
mod settle;
mod slot;
mod start;
mod throttle;
mod work;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_mux::{Model, PaneId, PaneSpec};
use qd_pane::{Pane, PaneContext, PaneKind, PaneRegistry, TestKinds, TimeCursor, companions::Companions};
use qd_terminal::{Link, Scheme};

use crate::{
    error::{Error, Result},
    event_loop::Reactor,
    files,
    process::SessionLog,
    record::PaneIncidents,
    settings::{Settings, TestPanes},
};
pub(crate) use caller::{AGENT_VARIABLE, EXIT_NOT_STARTED, runs_program};
pub(crate) use deferred::{Startup, keep_choice, opens_later};
pub(crate) use detected::take_detected_tabs;
pub(crate) use directory::is_gone;
pub(crate) use io::{PANE_TURN, exit_code};
pub(crate) use opening::{Prepared, Progress};
pub(crate) use ops::{OutputPipe, write_dump};
pub(crate) use options::{PASSWORD_MASK, is_session_option};
pub(crate) use restored::{PAST, REDACTED, SavedTerminal, TYPED, UNSAVED, command_line, has_redacted_command};
pub(crate) use slot::Slot;
pub(crate) use start::{Preparation, size_of};

/// How long a program may take to exit after its terminal is closed.
const HANGUP_GRACE: Duration = Duration::from_secs(3);

pub(crate) struct Panes {
    slots: BTreeMap<PaneId, Slot>,
    registry: PaneRegistry,
    reactor: Reactor,
    /// The name that this server started with, which the shells of older servers have as `QD_SESSION`.
    session: String,
    /// The process that keeps terminals across servers.
    holder: Option<Link>,
    /// Added to every pane's generation, so that all can be marked as changed at once.
    epoch: u64,
    /// The panes for [`Panes::visit_changed`].
    changed: Vec<PaneId>,
    /// The panes that may have news although no descriptor is polled for them: engines, placeholders, and terminals
    /// between their EOF and their exit.
    unwatched: BTreeSet<PaneId>,
    plugins: BTreeSet<PaneId>,
    deferred: BTreeSet<PaneId>,
    /// The colour scheme that the terminals have, and those that were started since it was set.
    scheme: Option<Scheme>,
    without_scheme: BTreeSet<PaneId>,
    marks: marks::MarkState,
    throttle: throttle::Throttle,
    settling: settle::SettleState,
    callers: caller::CallerState,
    restored: restored::RestoredTerminals,
    detected: detected::DetectedTabs,
    /// The shell that had the focus last.
    last_shell: Option<PaneId>,
    /// When to kill programs that ignored the hangup.
    orphans_due: Option<Instant>,
}

impl Panes {
    pub(crate) fn new(
        settings: &Settings,
        reactor: Reactor,
        console: Option<qd_pane::Console>,
        holder: Option<Link>,
    ) -> Self {
        let (options, now) = (settings.options(), Instant::now());
        let kinds = if options.test_panes == TestPanes::Offered {
            TestKinds::Offered
        } else {
            TestKinds::Hidden
        };
        let context = PaneContext {
            sockets: Some(options.sockets.path().to_owned()),
            console,
            log: Some(SessionLog::path(&options.state_dir, &options.name)),
            state: Some(settings.engine_dir()),
            logs: settings.config().logs.clone(),
        };
        let time = TimeCursor::default();
        let registry = PaneRegistry::new(settings.fronts(), reactor.waker(), kinds, context, time);
        Self {
            slots: BTreeMap::new(),
            registry,
            reactor,
            session: options.name.clone(),
            holder,
            epoch: 0,
            changed: Vec::new(),
            unwatched: BTreeSet::new(),
            plugins: BTreeSet::new(),
            deferred: BTreeSet::new(),
            scheme: None,
            without_scheme: BTreeSet::new(),
            marks: marks::MarkState::default(),
            throttle: throttle::Throttle::new(now),
            settling: settle::SettleState::new(now),
            callers: caller::CallerState::default(),
            restored: restored::RestoredTerminals::default(),
            detected: detected::DetectedTabs::default(),
            last_shell: None,
            orphans_due: None,
        }
    }

    pub(crate) fn registry(&self) -> &PaneRegistry {
        &self.registry
    }

    /// Adds or replaces a slot, and polls its PTY.
    pub(crate) fn insert(&mut self, id: PaneId, slot: Slot) {
        self.remove(id);
        self.plugins.extend((slot.spec.kind == PaneSpec::PLUGIN).then_some(id));
        self.deferred.extend(slot.is_deferred().then_some(id));
        self.slots.insert(id, slot);
        self.watch(id);
    }

    fn remove(&mut self, id: PaneId) -> Option<Slot> {
        let slot = self.slots.remove(&id)?;
        self.unwatched.remove(&id);
        self.plugins.remove(&id);
        self.deferred.remove(&id);
        self.without_scheme.remove(&id);
        self.changed.retain(|other| *other != id);
        self.marks.forget(id);
        Some(slot)
    }

    /// Drops a pane, which hangs up on its program, and removes the file of `edit-scrollback`.
    pub(crate) fn close(&mut self, id: PaneId, settings: &Settings) {
        self.unwatch(id);
        self.callers.forget(id);
        self.orphans_due = Some(Instant::now() + HANGUP_GRACE);
        self.settling.trim_after_close();
        let Some(slot) = self.remove(id) else { return };
        let file = slot.spec.args.get(PaneSpec::EDIT).map(PathBuf::from);
        if let Some(file) = file.filter(|file| file.starts_with(ops::scrollback_dir(settings))) {
            let _ = files::with_path(file, |file| std::fs::remove_file(file));
        }
        // A panic in `drop` must not end the session.
        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || drop(slot)));
    }

    /// Returns when the first of the panes' timers expires.
    pub(crate) fn due(&self, settings: &Settings) -> Option<Instant> {
        let timers = [self.resume_due(), self.settle_due(), self.typing_due()];
        timers.into_iter().flatten().chain(self.silence_due(settings)).min()
    }

    /// Kills the programs of closed panes that have ignored the hangup for too long.
    pub(crate) fn kill_orphans(&mut self, now: Instant) {
        if self.orphans_due.take_if(|at| now >= *at).is_some() {
            qd_terminal::kill_orphans();
        }
    }

    /// Hangs up on all programs, kills those that outlast `timeout`, and drops the panes.
    pub(crate) fn close_all(&mut self, timeout: Duration) {
        self.terminals().for_each(qd_pane::TerminalPane::hang_up);
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline && self.terminals().any(|terminal| terminal.poll_exit().is_none()) {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.terminals().for_each(qd_pane::TerminalPane::kill);
        self.slots.clear();
        qd_terminal::kill_orphans();
    }

    pub(crate) fn get(&self, id: PaneId) -> Option<&Slot> {
        self.slots.get(&id)
    }

    /// Returns a slot, and lists it for [`Panes::visit_changed`].
    pub(crate) fn get_mut(&mut self, id: PaneId) -> Option<&mut Slot> {
        list_changed(&mut self.slots, &mut self.changed, id)
    }

    fn require(&mut self, id: PaneId) -> Result<&mut Slot> {
        self.get_mut(id).ok_or(Error::PaneNotFound(id))
    }

    pub(crate) fn pane(&self, id: PaneId) -> Option<&dyn Pane> {
        self.get(id).map(Slot::pane)
    }

    pub(crate) fn screen(&mut self, id: PaneId) -> Option<&mut dyn qd_pane::Screen> {
        self.get_mut(id)?.screen()
    }

    pub(crate) fn focused(&self, model: &Model) -> Option<&Slot> {
        self.get(model.focused()?)
    }

    pub(crate) fn contains(&self, id: PaneId) -> bool {
        self.slots.contains_key(&id)
    }

    /// Returns the pane that an action applies to: its target, or else the focused one.
    pub(crate) fn resolve(&self, target: Option<PaneId>, model: &Model) -> Result<PaneId> {
        match target {
            Some(id) if !self.contains(id) => Err(Error::PaneNotFound(id)),
            _ => target.or_else(|| model.focused()).ok_or(Error::NoPane),
        }
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (PaneId, &Slot)> {
        self.slots.iter().map(|(id, slot)| (*id, slot))
    }

    /// Returns all slots. Unlike [`Panes::get_mut`] it lists none as changed, so do not read or resize terminals here.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (PaneId, &mut Slot)> {
        self.slots.iter_mut().map(|(id, slot)| (*id, slot))
    }

    pub(crate) fn terminals(&mut self) -> impl Iterator<Item = &mut qd_pane::TerminalPane> {
        self.slots.values_mut().filter_map(Slot::terminal)
    }

    /// Returns the panes of all plugins, including those that have stopped.
    pub(crate) fn plugins(&self) -> impl Iterator<Item = PaneId> {
        self.plugins.iter().copied()
    }

    /// Returns the panes that want companions, with their requests.
    pub(crate) fn leaders(&self) -> Vec<(PaneId, Arc<Companions>)> {
        let request = |id: &PaneId| {
            let slot = self.get(*id).filter(|slot| slot.crashed.is_none())?;
            Some((*id, slot.pane.monitor().companions()?))
        };
        self.unwatched.iter().filter_map(request).collect()
    }

    pub(crate) fn has_engine_pane(&self) -> bool {
        let mut slots = self.unwatched.iter().filter_map(|id| self.get(*id));
        slots.any(|slot| slot.spec.kind != PaneSpec::TERMINAL)
    }

    /// Returns the incidents of the engine panes that report any.
    pub(crate) fn incidents(&self) -> Vec<PaneIncidents> {
        let incidents = |id: &PaneId| Some((*id, self.get(*id)?.pane.monitor().incidents()?));
        self.unwatched.iter().filter_map(incidents).collect()
    }

    /// Returns the number of panes, without plugin bars and background plugins.
    pub(crate) fn count(&self, model: &Model) -> usize {
        let is_counted = |id: &&PaneId| !model.is_bar(**id) && !model.is_hidden(**id);
        self.slots.keys().filter(is_counted).count()
    }

    /// Returns the kind of an engine's pane.
    pub(crate) fn kind(&self, id: PaneId) -> Option<&'static PaneKind> {
        self.registry.kind(&self.get(id)?.spec.kind)
    }

    /// Returns whether a pane is rebuilt from its own history instead of a recorded screen.
    pub(crate) fn has_history(&self, id: PaneId) -> bool {
        self.get(id).is_some_and(|slot| {
            self.registry.fronts().has_history(&slot.spec.kind) || slot.pane.recordable().is_replayed()
        })
    }

    /// Returns the endpoints of the external service that a pane attaches to.
    pub(crate) fn attached_to(&self, id: PaneId) -> Option<&String> {
        self.kind(id)?.attached_to(&self.get(id)?.spec)
    }

    /// Returns whether one of the focused pane's prompts is taking text.
    pub(crate) fn is_prompting(&self, model: &Model) -> bool {
        self.focused(model).is_some_and(|slot| slot.pane.controls().prompts())
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Marks a pane for redrawing.
    pub(crate) fn touch(&mut self, id: PaneId) {
        if let Some(slot) = self.get_mut(id) {
            slot.generation += 1;
        }
    }

    pub(crate) fn touch_all(&mut self) {
        self.epoch += 1;
    }

    /// Visits, by ID, the panes that may have changed since their last visit. One for which `visit` returns true is
    /// visited next time in any case.
    pub(crate) fn visit_changed(&mut self, mut visit: impl FnMut(PaneId, &mut Slot) -> bool) {
        self.changed.sort_unstable();
        self.changed.retain(|id| {
            self.slots.get_mut(id).is_some_and(|slot| {
                slot.is_listed = visit(*id, slot);
                slot.is_listed
            })
        });
    }

    /// Makes the next [`Panes::visit_changed`] visit all panes.
    pub(crate) fn list_all_changed(&mut self) {
        self.slots.values_mut().for_each(|slot| slot.is_listed = true);
        self.changed = self.slots.keys().copied().collect();
    }
}

/// Returns a slot after adding it to `changed`. It borrows less than [`Panes::get_mut`].
fn list_changed<'a>(
    slots: &'a mut BTreeMap<PaneId, Slot>,
    changed: &mut Vec<PaneId>,
    id: PaneId,
) -> Option<&'a mut Slot> {
    let slot = slots.get_mut(&id)?;
    if !std::mem::replace(&mut slot.is_listed, true) {
        changed.push(id);
    }
    Some(slot)
}

#[cfg(test)]
pub(crate) mod tests {
    use qd_mux::LayoutSpec;

    use super::*;
    use crate::{builtin::IdlePane, settings::tests::settings};

    /// Returns a model with a tab for each kind, and panes that hold a placeholder for each.
    pub(crate) fn placeholders(settings: &Settings, kinds: &[&str]) -> (Model, Panes) {
        let mut model = Model::new("test", qd_tty::Size::new(80, 24));
        let mut panes = Panes::new(settings, Reactor::new().unwrap(), None, None);
        for (id, kind) in (1..).zip(kinds) {
            let spec = PaneSpec {
                kind: (*kind).to_owned(),
                ..PaneSpec::default()
            };
            model.open(&LayoutSpec::single(spec.clone()));
            panes.insert(
                PaneId(id),
                Slot::new(Box::new(IdlePane::deferred(kind, "placeholder")), spec),
            );
        }
        (model, panes)
    }

    fn visited(panes: &mut Panes, keep: u32) -> Vec<u32> {
        let mut ids = Vec::new();
        panes.visit_changed(|id, _| {
            ids.push(id.0);
            id.0 == keep
        });
        ids
    }

    #[test]
    fn only_changed_panes_are_visited() {
        let dir = tempfile::tempdir().unwrap();
        let (_, mut panes) = placeholders(&settings(dir.path(), ""), &["a", "b", "c"]);
        assert_eq!(visited(&mut panes, 2), [1, 2, 3]);
        panes.touch(PaneId(1));
        panes.touch(PaneId(1));
        assert_eq!(visited(&mut panes, 0), [1, 2]);
        assert!(visited(&mut panes, 0).is_empty());
        panes.list_all_changed();
        assert_eq!(visited(&mut panes, 0), [1, 2, 3]);
    }

    #[test]
    fn a_closed_pane_leaves_every_set() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), "");
        let (model, mut panes) = placeholders(&settings, &[PaneSpec::PLUGIN, PaneSpec::TERMINAL]);
        panes.mark_bell(PaneId(1));
        assert!(panes.has_engine_pane() && panes.plugins().eq([PaneId(1)]) && panes.tab_marks(&model).len() == 1);
        panes.close(PaneId(1), &settings);
        assert!(!panes.has_engine_pane() && panes.plugins().next().is_none() && panes.tab_marks(&model).is_empty());
        assert_eq!(visited(&mut panes, 0), [2]);
        assert_eq!(
            panes.resolve(Some(PaneId(1)), &model).unwrap_err().to_string(),
            "pane 1 not found"
        );
    }

    #[test]
    fn a_reopened_pane_repeats_no_generation() {
        let dir = tempfile::tempdir().unwrap();
        let ((_, mut panes), id) = (placeholders(&settings(dir.path(), ""), &["a"]), PaneId(1));
        panes.touch(id);
        let before = panes.get(id).unwrap().generation(panes.epoch());
        let (spec, _) = panes.take_for_reopening(id).unwrap();
        panes.insert(id, Slot::new(Box::new(IdlePane::deferred("a", "reopened")), spec));
        assert!(panes.get(id).unwrap().generation(panes.epoch()) > before);
    }

    #[test]
    fn a_panic_crashes_only_its_pane() {
        let dir = tempfile::tempdir().unwrap();
        let (_, mut panes) = placeholders(&settings(dir.path(), ""), &["a", "b"]);
        assert_eq!(panes.update(PaneId(1), |_| -> u8 { panic!("broken") }).unwrap(), None);
        let error = panes.update(PaneId(1), |_| ()).unwrap_err();
        assert_eq!(error.to_string(), "the pane crashed (broken): rerun-pane restarts it");
        assert_eq!(
            panes.update(PaneId(2), |pane| pane.kind().to_owned()).unwrap().unwrap(),
            "b"
        );
    }
}
