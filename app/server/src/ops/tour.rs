//! The tour of the first run: five hints, one after the other. It takes no key, so whoever types on is not disturbed.

use std::time::{Duration, Instant};

use qd_ui::Toasts;

use crate::{client::Client, session::Session};

/// How long a hint stays.
const STAY: Duration = Duration::from_secs(12);

/// `{action}` stands for that action's keys.
const HINTS: [&str; 5] = [
    "Welcome. {leader} opens the menu; {leader-picker} chooses another key for it.",
    "{leader} and a digit goes to a tab. In our panes / filters, a lists actions, ? all keys.",
    if cfg!(feature = "search") {
        "{search-everything} searches everything: files, scrollback, logs, requests, keys."
    } else {
        "{palette} opens the palette of all commands."
    },
    "All panes are recorded on this machine. {timeline} opens the timeline to scrub back.",
    "{detach} detaches. Everything runs on, and qd comes back to it.",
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
        let Some(hint) = HINTS.get(step) else { return };
        let template = format!("{hint} ({}/5; {{tour-next}} next, {{tour-skip}} skip)", step + 1);
        let part = |(n, part): (usize, &str)| match (n % 2, part) {
            (0, _) => part.to_owned(),
            (_, "leader") => self
                .keymap
                .leader()
                .map_or("The menu key".to_owned(), |key| key.to_string()),
            _ => self.way_to(part),
        };
        let mut hint = Toasts::new();
        hint.push(
            qd_ui::Level::Info,
            template.split(['{', '}']).enumerate().map(part).collect::<String>(),
        );
        self.ops.tour = Some(Tour {
            step,
            until: Instant::now() + STAY,
            hint,
        });
    }

    /// Goes on while somebody looks; gives when to come again.
    pub(super) fn tour_due(&mut self, now: Instant) -> Option<Instant> {
        let tour = self.ops.tour.as_mut()?;
        if !self.clients.values().any(Client::is_attached) {
            tour.until = now + STAY;
            return None;
        }
        if now >= tour.until {
            self.tour_next();
        }
        self.ops.tour.as_ref().map(|tour| tour.until)
    }
}
