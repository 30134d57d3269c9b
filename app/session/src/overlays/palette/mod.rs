//! The palette: the session's actions, the tasks of the fronts, the focused pane's own actions, and what runs on this
//! machine.

mod entries;
mod rank;

use std::{
    collections::HashSet,
    path::PathBuf,
    sync::mpsc::{Receiver, TryRecvError, channel},
};

use qd_frame::Frame;
use qd_mux::{Action, Model, PaneId, PaneSpec};
use qd_pane::{Fronts, task::TaskFinder};
use qd_tty::{Key, KeyEvent, Mods, MouseEvent, Rect};
use qd_ui::{Outcome, Overlay, Picker, ResolvedTheme};

use super::picker;
use crate::{chrome::Chrome, error::Result, panes::Panes, settings::Settings};
use entries::Entry;
use rank::{Strictness, Vocabulary};

/// The highest bonus for earlier uses. It only decides between equal matches.
const MAX_USE_BONUS: u32 = 4;

/// The effect of an entry.
#[derive(Clone)]
pub(crate) enum Choice {
    Action(Action),
    /// Asks for the argument of the action with this name.
    Prompt(&'static str),
    /// Opens a row of the "new pane" list.
    Template(String),
    /// Runs a pane's own action, by its label.
    PaneAction(PaneId, String),
    View(PaneSpec),
    /// Runs a program after confirmation.
    Change {
        title: String,
        argv: Vec<String>,
    },
    EditConfig,
}

pub(crate) struct Palette {
    picker: Picker,
    entries: Vec<Entry>,
    vocabulary: Vocabulary,
    /// The base of a typed path, and the fronts that can open it.
    dir: PathBuf,
    fronts: Fronts,
    /// The query that the rows are for. Keys that arrive together are ranked once.
    ranked_query: Option<String>,
    /// Receives the entries for this machine, while they are being looked for.
    scan: Option<Receiver<Vec<Entry>>>,
}

impl Palette {
    /// Creates the palette, with the actions of `pane` unless that has crashed.
    pub(crate) fn new(
        pane: Option<PaneId>,
        model: &Model,
        panes: &mut Panes,
        settings: &Settings,
        chrome: &Chrome,
    ) -> Self {
        let mut entries = entries::actions(settings.keymap(), &panes.context(model));
        entries.extend(entries::tabs(model, settings.keymap()));
        if !settings.is_replay() {
            entries.extend(settings.palette_entries().iter().filter_map(entries::added));
            entries.push(entries::settings());
            entries.extend(entries::tasks(panes, settings.fronts()));
        }
        if let Some(id) = pane
            && let Some(slot) = panes.get_mut(id).filter(|slot| slot.crash().is_none())
        {
            let mut actions = slot.guarded(|pane| pane.controls().actions()).unwrap_or_default();
            actions.retain(|action| action.is_in_menu);
            entries.extend(actions.into_iter().map(|action| entries::pane_action(id, action)));
        }
        for entry in entries
            .iter_mut()
            .filter(|entry| entry.terms.strictness != Strictness::WholePhrase)
        {
            entry.terms.bonus += chrome.palette_score(&entry.item.id).min(MAX_USE_BONUS) as usize;
        }
        Self {
            dir: panes.focused_dir(model, settings),
            fronts: settings.fronts(),
            ..Self::from_entries(entries)
        }
    }

    fn from_entries(entries: Vec<Entry>) -> Self {
        let picker = picker("type a task, service, port or log", []).with_external_ranking();
        let mut palette = Self {
            picker,
            entries: Vec::new(),
            vocabulary: Vocabulary::default(),
            dir: PathBuf::new(),
            fronts: Fronts::default(),
            ranked_query: None,
            scan: None,
        };
        palette.add(entries);
        palette
    }

    fn add(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            self.vocabulary.add(self.entries.len(), &entry.terms);
            self.entries.push(entry);
        }
    }

    /// Returns background work that looks for this machine's entries, one piece for each finder, so that a slow one
    /// delays no other. The entries appear with the next draw after it.
    pub(crate) fn start_scan(&mut self, fronts: Fronts) -> Vec<impl FnOnce() -> Result<()> + use<>> {
        let (sender, receiver) = channel();
        self.scan = Some(receiver);
        let work = |finder: &TaskFinder| {
            let (find, sender) = (finder.find, sender.clone());
            move || {
                let found = find().into_iter().filter_map(|task| entries::task(task, fronts));
                // The palette may have been closed.
                let _ = sender.send(found.collect());
                Ok(())
            }
        };
        fronts.extensions::<TaskFinder>().map(work).collect()
    }

    /// Returns the ID and the effect of the selected entry.
    pub(crate) fn chosen(&self) -> Option<(String, Choice)> {
        let id = self.picker.current()?;
        let typed = self.typed_log();
        let entry = self.entries.iter().chain(&typed).find(|entry| entry.item.id == id)?;
        Some((id.to_owned(), entry.choice.clone()))
    }

    /// Returns the entry for a path in the query, unless the scan has found that file or may still find it.
    fn typed_log(&self) -> Option<Entry> {
        let path = entries::path_in(self.picker.query())?;
        let end = format!("/{path}");
        let is_listed = || self.scan.is_some() || self.entries.iter().any(|entry| entry.item.label.ends_with(&end));
        entries::typed_log(path, &self.dir, self.fronts).filter(|_| path.contains('/') || !is_listed())
    }

    /// Lists the matches of the query. An entry that is selected stays so, even if it no longer matches.
    fn rank(&mut self) {
        let (terms, query) = (
            Vec::from_iter(self.entries.iter().map(|entry| &entry.terms)),
            self.picker.query().trim(),
        );
        // During the scan, an unknown word may still turn out to be a service.
        let order = rank::rank(&terms, &self.vocabulary, query, self.scan.is_some());
        let mut items = Vec::from_iter(order.into_iter().map(|index| self.entries[index].item.clone()));
        // An action's exact name, such as `list-tabs`, means that action.
        items.sort_by_key(|item| !(query.contains('-') && item.id == query));
        if let Some(typed) = self.typed_log() {
            items.insert(0, typed.item);
        } else if self.scan.is_some() && entries::path_in(query).is_some() {
            items.clear();
        }
        let selected = self.picker.current_item();
        items.extend(selected.filter(|selected| !items.contains(selected)).cloned());
        self.picker.set_items(items);
        self.picker.set_nothing(if self.scan.is_some() {
            "looking at this machine\u{2026}"
        } else {
            "no match: try other words, such as logs, ports, split or help"
        });
    }

    /// Adds the entries of the finders that have just returned, and returns whether any has.
    fn receive_scan(&mut self) -> bool {
        let mut has_news = false;
        loop {
            match self.scan.as_ref().map(Receiver::try_recv) {
                None | Some(Err(TryRecvError::Empty)) => return has_news,
                Some(Err(TryRecvError::Disconnected)) => self.scan = None,
                Some(Ok(mut found)) => {
                    // A quick and a thorough finder may list the same task.
                    let known = HashSet::<&str>::from_iter(self.entries.iter().map(|entry| entry.item.id.as_str()));
                    found.retain(|entry| !known.contains(entry.item.id.as_str()));
                    self.add(found);
                }
            }
            has_news = true;
        }
    }

    /// Selects the best match if the query has changed.
    fn follow_query(&mut self) {
        if self.ranked_query.as_deref() != Some(self.picker.query()) {
            self.ranked_query = Some(self.picker.query().to_owned());
            self.receive_scan();
            self.picker.set_items(Vec::new());
            self.rank();
        }
    }

    fn refresh(&mut self) {
        self.follow_query();
        if self.receive_scan() {
            self.rank();
        }
    }
}

impl Overlay for Palette {
    fn key(&mut self, key: &KeyEvent) -> Outcome {
        if !matches!(key.key, Key::Char(_) | Key::Backspace) || key.mods.contains(Mods::CTRL) {
            self.follow_query();
        }
        self.picker.key(key)
    }

    fn mouse(&mut self, event: &MouseEvent) -> Outcome {
        self.follow_query();
        self.picker.mouse(event)
    }

    fn paste(&mut self, text: &str) -> Outcome {
        self.picker.paste(text)
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, theme: &ResolvedTheme) {
        self.refresh();
        self.picker.draw(area, frame, theme);
    }

    fn mode(&self) -> &'static str {
        self.picker.mode()
    }

    fn hints(&self) -> Vec<(String, String)> {
        self.picker.hints()
    }
}

#[cfg(test)]
mod tests {
    use qd_pane::task::{Task, TaskEffect};

    use super::*;

    #[test]
    fn late_results_leave_the_selection_on_its_entry() {
        let (sender, receiver) = channel();
        let mut palette = Palette::from_entries(vec![entries::settings()]);
        palette.scan = Some(receiver);
        palette.paste("custom");
        palette.refresh();
        let late = Task::new("custom", TaskEffect::Change(Vec::new()));
        assert!(
            sender
                .send(Vec::from_iter(entries::task(late, Fronts::default())))
                .is_ok()
        );
        palette.refresh();
        assert_eq!(Vec::from_iter(palette.picker.matches()), ["task custom", "settings"]);
        assert_eq!(palette.chosen().unwrap().0, "settings");
    }
}
