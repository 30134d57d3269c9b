//! The first-run tour: five hints in turn. It takes no keys, so it does not disturb typing.

use std::time::{Duration, Instant};

use qd_ui::Toasts;

use qd_pane::SessionSearch;

use crate::{client::Client, messages::Level, session::Session};

const HINT_DURATION: Duration = Duration::from_secs(12);

/// `{action}` stands for that action's keys. With the default keys, each hint fits beside the mode in 80 columns.
const HINTS: [&str; 5] = [
    "Welcome. {leader} opens the menu (1/5; {tour-skip} skips)",
    "In a table, ? lists keys. {leader-picker} sets the menu key (2/5)",
    "{search-everything} searches files, scrollback, logs and more (3/5)",
    "Panes are recorded on this machine. {timeline} rewinds (4/5)",
    "{detach} detaches. Programs keep running; qd returns (5/5)",
];

pub(crate) struct Tour {
    step: usize,
    until: Instant,
    pub(crate) hint: Toasts,
}

impl Session {
    pub(crate) fn tour_next(&mut self) {
        let step = self.ops.tour.take().map_or(0, |tour| tour.step + 1);
        self.touch_chrome();
        let template = match HINTS.get(step) {
            Some(_) if step == 2 && self.factories.fronts().extensions::<SessionSearch>().next().is_none() => {
                "{palette} opens the palette of all commands (3/5)"
            }
            Some(template) => template,
            None => return,
        };
        let part = |(n, part): (usize, &str)| match (n % 2, part) {
            (0, _) => part.to_owned(),
            (_, "leader") => self
                .keymap
                .leader()
                .map_or("The menu key".to_owned(), |key| key.to_string()),
            _ => self.keys_or_command(part),
        };
        let text: String = template.split(['{', '}']).enumerate().map(part).collect();
        self.messages.push_unlogged(Level::Info, &text);
        let mut hint = Toasts::new();
        hint.push(qd_ui::Level::Info, text);
        self.ops.tour = Some(Tour {
            step,
            until: Instant::now() + HINT_DURATION,
            hint,
        });
    }

    /// Advances the tour while a client is attached. Returns the next deadline.
    pub(super) fn tour_due(&mut self, now: Instant) -> Option<Instant> {
        let tour = self.ops.tour.as_mut()?;
        if !self.clients.values().any(Client::is_attached) {
            tour.until = now + HINT_DURATION;
            return None;
        }
        if now >= tour.until {
            self.tour_next();
        }
        self.ops.tour.as_ref().map(|tour| tour.until)
    }
}
