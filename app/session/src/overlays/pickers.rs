//! The pickers of panes, tabs, clients, themes, leader keys and commands.

use std::time::Instant;

use qd_frame::Frame;
use qd_mux::{Keymap, Model, join_words};
use qd_pane::view::age_text;
use qd_tty::{KeyEvent, MouseEvent, Rect};
use qd_ui::{Outcome, Overlay, PickItem, ResolvedTheme};

use super::{item, picker};
use crate::{
    chrome::{OpenOverlay, Purpose, hints, run_command, tab_label},
    clients::{Client, Clients},
    error::Result,
    files,
    panes::Panes,
    record::NEW_ALERT,
    settings::Settings,
};

fn in_use(is_used: bool) -> String {
    if is_used { "in use" } else { "" }.to_owned()
}

pub(crate) fn panes(model: &Model, panes: &Panes) -> OpenOverlay {
    let mut items = Vec::new();
    for (number, tab) in (1..).zip(model.tabs()) {
        let placements = model.placements_of(tab.id).into_iter();
        let placements = placements.filter(|p| !model.is_bar(p.pane));
        items.extend(placements.filter_map(|p| model.pane(p.pane)).map(|info| PickItem {
            group: format!("{number} {}", tab_label(tab, model)),
            preview: panes.pane(info.id).map(|pane| pane.screen_text()),
            ..item(info.id.to_string(), info.label(), format!("pane {}", info.id))
        }));
    }
    Purpose::Pane.with(picker("panes", items))
}

pub(crate) fn tabs(model: &Model) -> OpenOverlay {
    let items = (1..).zip(model.tabs()).map(|(number, tab): (usize, _)| {
        let panes = tab.panes().len();
        let detail = format!("tab {number} \u{b7} {panes} pane{}", if panes == 1 { "" } else { "s" });
        item(number.to_string(), tab_label(tab, model), detail)
    });
    Purpose::Tab.with(picker("tabs", items))
}

/// Lists the attached clients: first those that limit the size, and last `own`, which shows the list.
pub(crate) fn clients(own: u32, clients: &Clients, model: &Model) -> OpenOverlay {
    let (limiters, now) = (clients.size_limiters(own, model), Instant::now());
    let mut rows = Vec::new();
    for id in clients.ids(Client::is_attached) {
        let Some(client) = clients.get(id) else { continue };
        let is_limiter = limiters.iter().any(|limiter| std::ptr::eq(*limiter, client));
        let silence = age_text(client.silence(now));
        let state = if id == own {
            "this terminal".to_owned()
        } else if !client.is_interactive() {
            "read-only".to_owned()
        } else if is_limiter {
            format!("idle {silence} \u{b7} limits the size")
        } else {
            format!("idle {silence}")
        };
        let detail = format!("{}x{} \u{b7} {state}", client.size().cols, client.size().rows);
        let label = format!("Detach {}", client.label());
        rows.push(((id == own, !is_limiter), item(id.to_string(), label, detail)));
    }
    rows.sort_by_key(|(order, _)| *order);
    Purpose::Client.with(picker("clients", rows.into_iter().map(|(_, row)| row)))
}

pub(crate) fn themes(settings: &Settings) -> OpenOverlay {
    let current = settings.theme().name();
    let names = settings.theme_names();
    let items = names.iter().map(|name| item(name, name, in_use(name == current)));
    Purpose::Theme.with(picker("themes", items).with_current(current))
}

/// Lists suitable leader keys, with the bindings that each one shadows.
pub(crate) fn leaders(keymap: &Keymap) -> OpenOverlay {
    let current = keymap.leader().map(|chord| chord.to_string()).unwrap_or_default();
    let choices = [
        ("Ctrl-Space", "shadows emacs' set-mark (also Ctrl-@)"),
        ("Ctrl-g", "shadows readline's and emacs' abort"),
        (
            "Ctrl-b",
            "shadows readline's one character back, vim's page up; tmux' prefix",
        ),
        ("Ctrl-a", "shadows readline's start of line; screen's prefix"),
        ("F12", "shadows no shell key, but is hard to reach"),
    ];
    let items = choices.map(|(key, shadows)| PickItem {
        group: in_use(key == current),
        ..item(key, key, shadows)
    });
    Purpose::Leader.with(picker("the key that opens the menu", items).with_current(&current))
}

/// Returns a picker of labelled commands. See [`Purpose::Offer`].
pub(crate) fn offer(title: &str, offers: Vec<(String, String)>) -> OpenOverlay {
    let items = offers
        .into_iter()
        .map(|(label, line)| item(&line, label, line.trim_start_matches(':')));
    Purpose::Offer.with(picker(title, items))
}

/// Returns the menu of a pane that has none of its own.
pub(crate) fn pane_menu() -> OpenOverlay {
    let offers = hints(&[
        ("pipe to\u{2026}", "pipe-picker"),
        ("new alert", NEW_ALERT),
        ("timeline", "timeline"),
        ("export as asciicast", ":export pane.cast"),
        ("export its records", ":export pane.jsonl"),
        ("export an incident bundle", ":export incident.qdb"),
        ("stop or resume recording it", "toggle-recording"),
    ]);
    offer("actions", offers)
}

pub(crate) fn saved_views(settings: &Settings) -> Result<OpenOverlay> {
    let state = settings.user_state_dir();
    let dir = state.join("views");
    let view = move |name: String| {
        let filter = join_words(&[qd_config::saved_view(&state, &name).ok()?]);
        Some((name, format!("filter -- {filter}")))
    };
    let offers = files::with_path(&dir, move |dir| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let names = entries.flat_map(|entry| entry.file_name().into_string());
        Ok(Vec::from_iter(names.filter_map(view)))
    });
    let mut offers = offers.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    offers.sort();
    offers.push(("save this filter as\u{2026}".to_owned(), ":save-view ".to_owned()));
    Ok(offer("saved views", offers))
}

/// The time menu for panes without their own. It draws nothing but its hints.
pub(crate) struct TimeMenu;

const MENU: [(&str, &str, &str); 5] = [
    ("t", "timeline", "timeline"),
    ("c", "pause here", "time now"),
    (":", "a time", "time-prompt"),
    ("l", "live", "time live"),
    ("b", "back", "go-back"),
];

impl Overlay for TimeMenu {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        let chosen = MENU.iter().find(|(key, ..)| *key == e.chord().to_string());
        chosen.map_or(Outcome::Close, |(.., line)| run_command(line))
    }

    fn mouse(&mut self, _: &MouseEvent) -> Outcome {
        Outcome::Ignored
    }

    fn paste(&mut self, _: &str) -> Outcome {
        Outcome::Close
    }

    fn draw(&mut self, _: Rect, _: &mut Frame, _: &ResolvedTheme) {}

    fn mode(&self) -> &'static str {
        "NAV"
    }

    fn hints(&self) -> Vec<(String, String)> {
        hints(&MENU.map(|(key, label, _)| (key, label)))
    }
}
