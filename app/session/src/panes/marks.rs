//! The marks of panes that a user has not looked at: bell, activity and silence.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use qd_mux::{Model, PaneId, TabId};

use super::Panes;
use crate::settings::Settings;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    pub(crate) bell: bool,
    pub(crate) activity: bool,
    pub(crate) silence: bool,
}

#[derive(Default)]
pub(super) struct MarkState {
    /// The panes that have a mark.
    marked: BTreeMap<PaneId, Marks>,
    /// The time of the last output of each pane that may fall silent.
    printed: BTreeMap<PaneId, Instant>,
}

impl MarkState {
    pub(super) fn forget(&mut self, id: PaneId) {
        self.marked.remove(&id);
        self.printed.remove(&id);
    }
}

fn silent_after(settings: &Settings) -> Option<Duration> {
    let seconds = settings.config().monitor_silence;
    (seconds > 0).then(|| Duration::from_secs(seconds.into()))
}

impl Panes {
    pub(crate) fn marks(&self, id: PaneId) -> Marks {
        self.marks.marked.get(&id).copied().unwrap_or_default()
    }

    /// Sets a mark. Returns whether the pane exists.
    fn mark(&mut self, id: PaneId, set: impl FnOnce(&mut Marks)) -> bool {
        self.contains(id)
            .then(|| set(self.marks.marked.entry(id).or_default()))
            .is_some()
    }

    pub(crate) fn mark_bell(&mut self, id: PaneId) -> bool {
        self.mark(id, |marks| marks.bell = true)
    }

    /// Handles a pane's output. Returns whether that has marked it, because no client shows it.
    pub(crate) fn mark_output(&mut self, id: PaneId, settings: &Settings, is_shown: impl FnOnce() -> bool) -> bool {
        if silent_after(settings).is_some() && self.contains(id) {
            self.marks.printed.insert(id, Instant::now());
        }
        !self.marks(id).activity && !is_shown() && self.mark(id, |marks| marks.activity = true)
    }

    /// Returns the panes that have just fallen silent, and marks those that no client shows.
    pub(crate) fn mark_silence(
        &mut self,
        now: Instant,
        settings: &Settings,
        is_shown: impl Fn(PaneId) -> bool,
    ) -> Vec<PaneId> {
        let Some(after) = silent_after(settings) else {
            return Vec::new();
        };
        let silent = self.marks.printed.iter().filter(|(_, at)| now >= **at + after);
        let ids = Vec::from_iter(silent.map(|(id, _)| *id));
        for id in &ids {
            self.marks.printed.remove(id);
            self.mark(*id, |marks| marks.silence = !is_shown(*id));
        }
        ids
    }

    pub(super) fn silence_due(&self, settings: &Settings) -> Option<Instant> {
        silent_after(settings).and_then(|after| Some(*self.marks.printed.values().min()? + after))
    }

    /// Clears the bell of a pane that got the focus, and the other marks of its tab.
    pub(crate) fn clear_marks(&mut self, focused: PaneId, model: &Model) {
        let tab = model.pane_tab(focused);
        self.marks.marked.retain(|id, marks| {
            if (marks.activity || marks.silence) && model.pane_tab(*id) == tab {
                (marks.activity, marks.silence) = (false, false);
            }
            marks.bell &= *id != focused;
            *marks != Marks::default()
        });
    }

    /// Returns the combined marks of each tab that has any.
    pub(crate) fn tab_marks(&self, model: &Model) -> HashMap<TabId, Marks> {
        let mut tabs = HashMap::<TabId, Marks>::new();
        for (id, marks) in &self.marks.marked {
            let Some(tab) = model.pane_tab(*id) else { continue };
            let all = tabs.entry(tab).or_default();
            all.bell |= marks.bell;
            all.activity |= marks.activity;
            all.silence |= marks.silence;
        }
        tabs
    }
}
