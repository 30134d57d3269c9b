//! Decides when a pane reads more than the ends of its logs. Searches, queries and exports request that themselves.

use qd_logs_view::Screen;

use super::LogView;

pub(super) const UNREAD_NOTICE: &str = "earlier lines are not read yet; Home reads them";

impl LogView {
    /// Reads all lines for a user or script that works with the pane, unless the pane has chosen the logs by itself.
    /// A service may have weeks of archives, so those wait for a filter.
    pub(super) fn index_chosen_logs(&self) {
        if self.follower.is_some() || self.companion.is_some() {
            return;
        }
        if self.filter_text().is_empty() {
            self.logs.index_without_rotations();
        } else {
            self.logs.index_all();
        }
    }

    /// Reads all lines if a user has filtered the logs that the pane has chosen.
    pub(super) fn index_for_filter(&self) {
        let is_filtered_companion = self.companion.is_some() && !self.filter_text().is_empty();
        let is_filtered_follower =
            (self.follower.as_ref()).is_some_and(|follower| follower.is_users_filter(&self.filter_text()));
        if is_filtered_companion || is_filtered_follower {
            self.logs.index_all();
        }
    }

    /// Completes a jump to the start once the archives are open, unless the user has moved since.
    pub(super) fn complete_jump_to_start(&mut self) {
        let is_open = self.snapshot().indexed;
        if let Some(provisional) = self.nav.provisional_start.take_if(|_| is_open)
            && self.nav.cursor == Some(provisional)
            && !self.nav.is_following
            && let Ok(Some(start)) = self.logs.start()
        {
            self.place_cursor(start);
        }
    }

    /// Reads all lines if the user has moved to the start of those that were read, or beyond it.
    pub(super) fn index_for_screen(&self, screen: &Screen) {
        if self.nav.is_following || !self.logs.has_postponed_lines() {
            return;
        }
        let is_beyond_tail = screen.rows.iter().any(|row| self.logs.is_before_tail(row.pos));
        let first_time = screen.rows.iter().find_map(|row| row.time);
        let lacks_rotations = first_time.is_some_and(|time| self.logs.has_closed_rotations_at(time));
        if is_beyond_tail || lacks_rotations || screen.at_start || screen.pending {
            self.logs.index_all();
        }
    }
}
