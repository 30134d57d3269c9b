//! The first-run tour: five hints in turn. It takes no keys, so it does not disturb typing.

use std::time::{Duration, Instant};

use qd_mux::{Keymap, Mode};
use qd_pane::{Fronts, SessionSearch};
use qd_tty::Chord;
use qd_ui::Toasts;

use super::{Chrome, Level};

const HINT_DURATION: Duration = Duration::from_secs(12);
/// `{action}` stands for that action's keys. With the default keys, each hint fits beside the mode in 80 columns.
const HINTS: [&str; 5] = [
    "Welcome. {leader} opens the menu (1/5; {tour-skip} skips)",
    "In a table, ? lists keys. {leader-picker} sets the menu key (2/5)",
    "{search-everything} searches files, scrollback, logs and more (3/5)",
    "Panes are recorded on this machine. {timeline} rewinds (4/5)",
    "{detach} detaches. Programs keep running; qd returns (5/5)",
];

pub(super) struct Tour {
    step: usize,
    until: Instant,
    pub(super) hint: Toasts,
}

/// Returns the shortest keys for an action, or nothing if it is unbound.
pub(crate) fn keys_text(keymap: &Keymap, action: &str) -> String {
    let show = |(mode, chord): &(Mode, Chord)| {
        let route = keymap.route(*mode).filter(|_| *mode != Mode::Raw).unwrap_or_default();
        Vec::from_iter(route.iter().chain([chord]).map(ToString::to_string)).join(" ")
    };
    keymap
        .chords_for_name(action)
        .iter()
        .map(show)
        .min_by_key(String::len)
        .unwrap_or_default()
}

/// Returns an action's keys, or its `:` command if it is unbound.
pub(crate) fn keys_or_command(keymap: &Keymap, action: &str) -> String {
    Some(keys_text(keymap, action))
        .filter(|keys| !keys.is_empty())
        .unwrap_or_else(|| format!(":{action}"))
}

impl Chrome {
    pub(crate) fn tour_next(&mut self, keymap: &Keymap, fronts: Fronts) {
        let step = self.tour.take().map_or(0, |tour| tour.step + 1);
        self.touch();
        let template = match HINTS.get(step) {
            Some(_) if step == 2 && fronts.extensions::<SessionSearch>().next().is_none() => {
                "{palette} opens the palette of all commands (3/5)"
            }
            Some(template) => template,
            None => return,
        };
        let part = |(n, part): (usize, &str)| match (n % 2, part) {
            (0, _) => part.to_owned(),
            (_, "leader") => keymap.leader().map_or("The menu key".to_owned(), |key| key.to_string()),
            _ => keys_or_command(keymap, part),
        };
        let text: String = template.split(['{', '}']).enumerate().map(part).collect();
        self.messages.push_unlogged(Level::Info, &text);
        let mut hint = Toasts::new();
        hint.push(qd_ui::Level::Info, text);
        self.tour = Some(Tour {
            step,
            until: Instant::now() + HINT_DURATION,
            hint,
        });
    }

    /// Advances the tour while a client is attached. Returns the next deadline.
    pub(crate) fn tour_due(
        &mut self,
        now: Instant,
        is_attached: bool,
        keymap: &Keymap,
        fronts: Fronts,
    ) -> Option<Instant> {
        let tour = self.tour.as_mut()?;
        if !is_attached {
            tour.until = now + HINT_DURATION;
            return None;
        }
        if now >= tour.until {
            self.tour_next(keymap, fronts);
        }
        self.tour.as_ref().map(|tour| tour.until)
    }

    pub(crate) fn skip_tour(&mut self) {
        self.tour = None;
    }
}
