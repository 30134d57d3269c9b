//! The cursor, follow mode, the jump history, and the lines around the cursor.

use qd_core::Timestamp;
use qd_kit::Scroll;
use qd_logs_view::{Anchor, Pos, Row, Screen};

use super::{Fallible, LogView, actions::Direction, jobs::Jump};

const MAX_JUMP_HISTORY: usize = 100;
/// The lines on each side of the cursor that are sampled for fields and values.
const SAMPLE_LINES: usize = 150;

#[derive(Default)]
pub(super) struct Navigation {
    /// The line to which the user has jumped as the first one, while archives with earlier lines are being opened.
    pub(super) provisional_start: Option<Pos>,
    pub(super) cursor: Option<Pos>,
    /// The index of the selected line among the visible ones.
    pub(super) cursor_row: usize,
    /// The number of rows for lines.
    pub(super) height: u16,
    /// The number of columns that are scrolled out of view.
    pub(super) left_column: usize,
    pub(super) is_following: bool,
    /// The number of entries when follow mode was left. Later ones count as new.
    pub(super) entries_at_pause: u64,
    /// Whether the first indexing of all sources has finished. No line is new before that.
    pub(super) is_indexed: bool,
    /// The line count when a replayed pane last moved to the time cursor by itself.
    replayed_lines: u64,
    /// Whether the user has moved the cursor since it last went to the time cursor.
    has_moved: bool,
    pub(super) last_jump: Option<Jump>,
    back: Vec<Pos>,
    ahead: Vec<Pos>,
}

impl Navigation {
    pub(super) fn new(height: u16) -> Self {
        Self {
            height,
            is_following: true,
            ..Self::default()
        }
    }

    pub(super) fn track_indexing(&mut self, logs: &super::Logs) {
        if !self.is_indexed {
            self.is_indexed = logs.snapshot().indexed;
            self.entries_at_pause = logs.entry_counts().total;
        }
    }

    /// Returns whether a replay should go to the time cursor again, because more of its lines are indexed. A line that
    /// the user has chosen stays selected.
    pub(super) fn track_replay(&mut self, lines: u64) -> bool {
        std::mem::replace(&mut self.replayed_lines, lines) != lines && !self.has_moved
    }

    fn move_to(&mut self, pos: Pos) {
        (self.cursor, self.has_moved) = (Some(pos), true);
    }

    fn remember(&mut self) {
        self.ahead.clear();
        self.back
            .extend(self.cursor.filter(|pos| self.back.last() != Some(pos)));
        self.back.drain(..self.back.len().saturating_sub(MAX_JUMP_HISTORY));
    }
}

/// Returns the first of `height` visible rows, so that the row `at` is as near as possible to screen row `wanted`.
fn window_start(rows: usize, at: usize, wanted: usize, height: usize) -> usize {
    at.saturating_sub(wanted).min(rows.saturating_sub(height))
}

impl LogView {
    /// Returns the lines to draw. If a filter hides the selected line, the cursor moves to the nearest one.
    pub(super) fn visible_lines(&mut self) -> qd_logs_view::Result<Screen> {
        let (nav, logs) = (&mut self.nav, &self.logs);
        let height = usize::from(nav.height.max(1));
        let Some(cursor) = nav.cursor.filter(|_| !nav.is_following) else {
            let mut screen = logs.rows(Anchor::End, height, 0)?;
            screen.at = screen.rows.len().saturating_sub(1);
            (nav.cursor, nav.cursor_row) = (screen.rows.last().map(|row| row.pos).or(nav.cursor), screen.at);
            return Ok(screen);
        };
        nav.cursor_row = nav.cursor_row.min(height - 1);
        let mut screen = logs.rows(Anchor::At(cursor), nav.cursor_row, height - nav.cursor_row)?;
        if screen.rows.len() < height && !(screen.at_start && screen.at_end) {
            // One side has too few lines, so the other fills the screen.
            let more = logs.rows(Anchor::At(cursor), height, height)?;
            let start = window_start(more.rows.len(), more.at, nav.cursor_row, height);
            screen = Screen {
                at: more.at.saturating_sub(start),
                at_start: more.at_start && start == 0,
                at_end: more.at_end && more.rows.len() <= start + height,
                pending: more.pending,
                rows: more.rows.into_iter().skip(start).take(height).collect(),
            };
        }
        screen.at = screen.at.min(screen.rows.len().saturating_sub(1));
        if let Some(row) = screen.rows.get(screen.at) {
            // While filters are still being evaluated here, the selected line may yet pass them.
            if !screen.pending {
                nav.cursor = Some(row.pos);
            }
            if !screen.pending || screen.rows.len() == height {
                nav.cursor_row = screen.at;
            }
        }
        Ok(screen)
    }

    /// Returns the selected line, or the nearest one that passes the filters.
    pub(super) fn selected(&self) -> Option<Row> {
        let screen = self.logs.rows(Anchor::At(self.nav.cursor?), 1, 1).ok()?;
        screen.rows.get(screen.at).or(screen.rows.last()).cloned()
    }

    /// Returns the lines around the cursor.
    pub(super) fn sample(&self) -> Vec<Row> {
        let anchor = self.nav.cursor.map_or(Anchor::End, Anchor::At);
        let screen = self.logs.rows(anchor, SAMPLE_LINES, SAMPLE_LINES);
        screen.map(|screen| screen.rows).unwrap_or_default()
    }

    /// Moves the cursor. Pages and the wheel scroll the lines instead, so it keeps its screen row.
    pub(super) fn move_cursor(&mut self, scroll: Scroll) -> Fallible {
        let lines = scroll.rows(self.nav.height);
        match (scroll, self.nav.cursor) {
            (Scroll::Top, _) => {
                let has_closed_archives = self.logs.has_closed_archives();
                self.logs.index_all();
                let start = self.logs.start()?;
                start.into_iter().for_each(|pos| self.visit(pos));
                self.nav.provisional_start = start.filter(|_| has_closed_archives);
            }
            (Scroll::Bottom, _) => self.follow(),
            (_, Some(from)) if let Some(to) = self.logs.step(from, lines)? => {
                if lines < 0 {
                    self.pause();
                }
                self.nav.move_to(to);
                if let Scroll::Rows(_) = scroll {
                    let last = usize::from(self.nav.height.saturating_sub(1));
                    self.nav.cursor_row = scroll.apply(self.nav.cursor_row, last, self.nav.height);
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn pause(&mut self) {
        if std::mem::take(&mut self.nav.is_following) {
            self.nav.entries_at_pause = self.logs.entry_counts().total;
        }
    }

    pub(super) fn follow(&mut self) {
        self.nav.remember();
        self.nav.is_following = true;
        if let Ok(Some(end)) = self.logs.end() {
            self.nav.move_to(end);
        }
    }

    /// Jumps to a line, and adds the previous one to the history.
    pub(super) fn visit(&mut self, pos: Pos) {
        self.nav.remember();
        self.place_cursor(pos);
    }

    /// Selects a line. The screen does not scroll if the line is visible.
    pub(super) fn place_cursor(&mut self, pos: Pos) {
        self.pause();
        self.focus_histogram(false);
        let visible = self.drawn_rows.iter().position(|(_, drawn)| *drawn == pos);
        self.nav.move_to(pos);
        self.nav.cursor_row = visible.unwrap_or(usize::from(self.nav.height / 3));
    }

    pub(super) fn go_to_time_cursor(&mut self, at: Option<Timestamp>) {
        match at.map(|at| self.logs.at_time(at)) {
            None => self.follow(),
            Some(Ok(Some(pos))) => self.visit(pos),
            Some(_) => {}
        }
        self.nav.has_moved = false;
    }

    pub(super) fn go_to_time(&mut self, at: Timestamp) -> Fallible {
        self.visit(self.logs.at_time(at)?.ok_or("no line at or after that time")?);
        Ok(())
    }

    /// Moves through the jump history.
    pub(super) fn travel(&mut self, direction: Direction) -> Fallible {
        let (from, to, error) = match direction {
            Direction::Backward => (&mut self.nav.back, &mut self.nav.ahead, "no earlier position"),
            Direction::Forward => (&mut self.nav.ahead, &mut self.nav.back, "no later position"),
        };
        let pos = from.pop().ok_or(error)?;
        to.extend(self.nav.cursor);
        self.place_cursor(pos);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loading_replay_follows_the_time_cursor_until_the_user_moves() {
        let mut nav = Navigation::new(10);
        assert_eq!(
            [0, 50, 50, 80].map(|lines| nav.track_replay(lines)),
            [false, true, false, true]
        );
        nav.move_to(Pos {
            source: 0,
            generation: 0,
            block: 0,
            line: 0,
        });
        assert!(!nav.track_replay(100));
    }

    #[test]
    fn the_screen_is_full_wherever_the_selection_is() {
        assert_eq!(window_start(24, 9, 5, 10), 4);
        // Near the end, earlier rows fill the screen.
        assert_eq!(window_start(12, 11, 2, 10), 2);
        // Near the start, the selection is higher than wanted.
        assert_eq!(window_start(12, 1, 5, 10), 0);
        assert_eq!(window_start(3, 2, 5, 10), 0);
    }
}
