//! Decides whose terminals set the size of a tab.
//!
//! A dropped connection can stay attached for hours, until sshd notices. So a client that has long been silent is
//! dormant from the time that another one is used, and until it is used again. Its size then counts only in a tab that
//! no other client shows.

use std::time::{Duration, Instant};

use qd_mux::{Model, TabId};
use qd_tty::{InputEvent, KeyKind, MouseKind, Size};

use super::{Client, Clients};

/// Shorter than it takes to notice a dead link and log in again, and longer than a pause between two who type in turns.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

/// Returns whether an event shows that a user is at the terminal. Terminals also send events by themselves.
pub(crate) fn is_user_input(event: &InputEvent) -> bool {
    match event {
        InputEvent::Key(key) => key.kind != KeyKind::Release,
        InputEvent::Mouse(mouse) => matches!(
            mouse.kind,
            MouseKind::Press(_) | MouseKind::WheelUp | MouseKind::WheelDown
        ),
        InputEvent::Paste(_) => true,
        InputEvent::FocusGained | InputEvent::FocusLost | InputEvent::Unknown(_) => false,
    }
}

impl Client {
    /// Returns the time since it attached or was last used.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_used)
    }

    /// Returns its terminal's path, or else its ID.
    pub(crate) fn label(&self) -> String {
        let tty = self.tty.as_deref().map(qd_os::text::escape_line);
        tty.unwrap_or_else(|| format!("client {}", self.id))
    }
}

impl Clients {
    /// Notes that a user has used a client. Returns whether the tabs must be fitted again.
    pub(crate) fn note_use(&mut self, id: u32, now: Instant) -> bool {
        let mut has_changed = false;
        for client in self.all.values_mut().filter(|client| client.is_interactive()) {
            if client.id == id {
                client.last_used = now;
            }
            let is_dormant = client.silence(now) >= SILENCE_LIMIT;
            has_changed |= std::mem::replace(&mut client.is_dormant, is_dormant) != is_dormant;
        }
        has_changed
    }

    /// Returns the clients whose size counts for a tab.
    fn sizing_clients(&self, tab: TabId, model: &Model) -> Vec<&Client> {
        let mut viewers = Vec::from_iter(self.interactive().filter(|client| client.tab(model) == Some(tab)));
        if viewers.iter().any(|client| !client.is_dormant) {
            viewers.retain(|client| !client.is_dormant);
        }
        viewers
    }

    /// Returns the largest size that fits those clients, if there are any.
    pub(super) fn fitting_size(&self, tab: TabId, model: &Model) -> Option<Size> {
        let sizes = self.sizing_clients(tab, model).into_iter().map(|client| client.size);
        sizes.reduce(|a, b| Size::new(a.cols.min(b.cols), a.rows.min(b.rows)))
    }

    /// Returns the clients that keep the tab of the client `id` smaller than its terminal.
    pub(crate) fn size_limiters(&self, id: u32, model: &Model) -> Vec<&Client> {
        let own = self.get(id).filter(|own| own.is_interactive());
        let Some((own, tab)) = own.and_then(|own| Some((own, own.tab(model)?))) else {
            return Vec::new();
        };
        let mut others = self.sizing_clients(tab, model);
        others.retain(|other| other.size.cols < own.size.cols || other.size.rows < own.size.rows);
        others
    }
}
