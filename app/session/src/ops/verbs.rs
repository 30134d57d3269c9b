//! The verbs that panes leave to the session ([`qd_mux::VERBS`]), the default pane menu, and saved views. A saved view
//! is a named filter in its own file, usable in every pane and command.

use qd_config::{saved_view, view_file};
use qd_mux::{PaneId, Verb, join_words};
use qd_recorder::Query;
use qd_tty::KeyEvent;
use qd_ui::{Multi, PickItem, Picker};

use crate::{builtin::Timeline, messages::Level, overlays::Purpose, session::Session, slots::guarded};

pub(super) const NEW_ALERT: &str = ":add-alert errors --above 0 --within 1m --filter level:>=error";

pub(super) fn hints(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter()
        .map(|(key, label)| ((*key).to_owned(), (*label).to_owned()))
        .collect()
}

impl Session {
    /// Returns an action's keys, or its `:` command if it is unbound.
    pub(super) fn keys_or_command(&self, action: &str) -> String {
        Some(self.keys_text(action))
            .filter(|keys| !keys.is_empty())
            .unwrap_or_else(|| format!(":{action}"))
    }

    /// Opens a picker of labelled commands. See [`Purpose::Offer`].
    pub(super) fn offer(&mut self, title: &str, offers: Vec<(String, String)>) {
        let item = |(label, line): (String, String)| PickItem {
            detail: line.trim_start_matches(':').to_owned(),
            id: line,
            label,
            ..PickItem::default()
        };
        let picker = Picker::new(title, offers.into_iter().map(item).collect(), Multi::No);
        self.open_overlay(Box::new(picker), Purpose::Offer);
    }

    pub(crate) fn open_pane_menu(&mut self) {
        let offers = hints(&[
            ("pipe to\u{2026}", "pipe-picker"),
            ("new alert", NEW_ALERT),
            ("timeline", "timeline"),
            ("export as asciicast", ":export pane.cast"),
            ("export its records", ":export pane.jsonl"),
            ("export an incident bundle", ":export incident.qdb"),
            ("stop or resume recording it", "toggle-recording"),
        ]);
        self.offer("actions", offers);
    }

    /// Handles a key that a pane in NAV mode did not use.
    pub(crate) fn shared_verb(&mut self, client: u32, pane: PaneId, k: &KeyEvent) {
        if self.has_history(pane) && self.history_key(client, k) || self.root_key(client, pane, k) {
            return;
        }
        let Some(verb) = Verb::of(&k.chord()) else { return };
        match (verb.action, verb.key) {
            (_, "l") if self.open_process_logs(pane) => {}
            (Some(action), _) => self.run_named(client, action),
            (None, "a") => self.open_pane_menu(),
            (None, "/") => {
                if let Err(why) = self.open_timeline(&Query::source_term(self.source_of(pane)), Timeline::type_filter) {
                    self.toast(Level::Warn, &why);
                }
            }
            (None, "Esc") => self.leave_view(client, pane),
            (None, "Enter" | "Tab") => {}
            (None, key) => self.toast(Level::Info, &format!("{key} ({}): not here", verb.name)),
        }
    }

    /// Filters the timeline if that is open, else a pane's rows, else the pane's records in the timeline.
    pub(super) fn filter_pane(&mut self, id: PaneId, text: &str) -> Result<(), String> {
        if let Some(timeline) = self.top_overlay::<Timeline>() {
            return timeline.set_filter(text).map_err(|e| e.render(text));
        }
        let Some(slot) = self.slots.get_mut(&id).filter(|s| s.pane.current_filter().is_some()) else {
            let own = Query::source_term(self.source_of(id));
            return self.open_timeline(
                &if text.contains(" OR ") {
                    format!("{own} ({text})")
                } else {
                    format!("{own} {text}")
                },
                |_| {},
            );
        };
        let done = guarded(slot, |pane| pane.apply_filter(text));
        self.after_pane(id);
        done.unwrap_or(Ok(())).map_err(|e| e.to_string())
    }

    pub(super) fn save_view(&mut self, id: PaneId, name: &str) -> Result<(), String> {
        let filter = self.top_overlay::<Timeline>().map(|t| t.filter().to_owned());
        let filter = filter
            .or_else(|| self.slots.get(&id)?.pane.current_filter())
            .filter(|f| !f.is_empty());
        let (filter, file) = (
            filter.ok_or("there is no filter to save")?,
            view_file(&self.options.state_dir, name)?,
        );
        let message = format!("saved as {name}; @ in a pane applies it\n");
        self.ops.slow = Some(Box::new(move || {
            let _failure_shows_below = file.parent().map(qd_os::private::create_dir_all);
            super::export::write_whole(&file, |out| std::io::Write::write_all(out, filter.as_bytes())).map(|()| message)
        }));
        Ok(())
    }

    pub(super) fn open_view_picker(&mut self) {
        let state = &self.options.state_dir;
        let names = std::fs::read_dir(state.join("views"))
            .into_iter()
            .flatten()
            .flatten()
            .flat_map(|e| e.file_name().into_string());
        let view = |name: String| {
            Some((
                name.clone(),
                format!("filter -- {}", join_words(&[saved_view(state, &name).ok()?])),
            ))
        };
        let mut offers: Vec<_> = names.filter_map(view).collect();
        offers.sort();
        offers.push(("save this filter as\u{2026}".to_owned(), ":save-view ".to_owned()));
        self.offer("saved views", offers);
    }
}
