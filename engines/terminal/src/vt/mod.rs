//! The terminal emulator. [`Vt`] is its whole interface. `parser` splits the stream, and `core`, `csi` and `osc` apply
//! it to alacritty's `Term`. The emulator has no clock, descriptor or thread, and no input may make it panic or grow
//! without bound.

mod cells;
mod checkpoint;
mod commands;
mod copy;
mod core;
mod csi;
mod flood;
mod grid;
mod input;
mod osc;
mod packed;
mod parser;
mod reset;
mod search;
mod sgr;
#[cfg(test)]
mod tests;
mod types;
mod view;

use alacritty_terminal::term::TermMode;
use qd_tty::{Cell, CursorShape, KeyEvent, MouseEvent, Size};

pub(crate) use self::checkpoint::seal_checkpoint;
pub use self::checkpoint::{CELLS_MAX, CHECKPOINT_FORM, Checkpoint, RestoredVt};
pub use self::copy::LinesCopy;
pub use self::types::{Case, Direction, Match, MatchCount, Pos, Query, QueryKind, ScrollbackLimits, Shape, WordMatch};
use self::{
    core::{Core, MarkKind},
    grid::Dims,
    packed::PackedScreens,
    parser::Parser,
};
use crate::{
    KeyModes, Modes, MouseEncoding, MouseTracking, Palette, Scheme, SearchError, VtEvent, encode_key, encode_mouse,
    scrollback::Scrollback,
};

/// A terminal emulator: bytes in; cells, replies and events out.
pub struct Vt {
    parser: Parser,
    core: Core,
}

impl Vt {
    /// Creates an empty screen of `size`, of at least one cell.
    #[must_use]
    pub fn new(size: Size, limits: ScrollbackLimits) -> Self {
        let store = Scrollback::new(usize::try_from(limits.lines).unwrap_or(usize::MAX), limits.bytes);
        let size = Size::new(size.cols.max(1), size.rows.max(1));
        Self {
            parser: Parser::new(),
            core: Core::new(size, store),
        }
    }

    /// Parses program output. The stream may be split at any byte.
    pub fn feed(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.core.unpack();
            self.core.generation += 1;
            let mut rest = bytes;
            if bytes.len() >= flood::MIN_FLOOD_BYTES {
                // A flood of plain lines can only be detected at the start of a line.
                let line = memchr::memchr(b'\n', bytes).map_or(0, |i| i + 1);
                self.parser.advance(&mut self.core, &bytes[..line]);
                rest = &bytes[line..];
                if self.parser.at_rest() {
                    rest = &rest[self.core.skip_lines(rest)..];
                }
            }
            self.parser.advance(&mut self.core, rest);
        }
    }

    /// Moves the replies for the program to the end of `out`.
    pub fn take_replies(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.core.replies);
    }

    /// Whether there are replies for the program.
    #[must_use]
    pub fn has_replies(&self) -> bool {
        !self.core.replies.is_empty()
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<VtEvent> {
        std::mem::take(&mut self.core.events)
    }

    /// Resizes the screen and reflows the main screen and scrollback, so a new width changes line numbers. Prompt marks
    /// and a scrolled view keep their position in the text.
    pub fn resize(&mut self, size: Size) {
        let size = Size::new(size.cols.max(1), size.rows.max(1));
        if size != self.core.reported_size {
            self.core.generation += 1;
            // The shell redraws its prompt after a resize and marks the start of input again.
            self.core.commands.from = None;
            self.core.reported_size = size;
            self.with_unpacked(|vt| vt.core.set_dims(Dims::of(size)));
        }
    }

    /// Returns the current size.
    #[must_use]
    pub fn size(&self) -> Size {
        self.core.reported_size
    }

    /// Writes visible row `y`, at the current scroll offset, to `out`. Cells outside the screen are blank.
    pub fn row(&self, y: u16, out: &mut [Cell]) {
        let line = self.core.view_top() + u64::from(y);
        match self.core.line(line) {
            Some(row) if y < self.core.reported_size.rows => row.fill(out),
            _ => out.fill(Cell::BLANK),
        }
    }

    /// Writes line number `line` to `out`, or blanks if it does not exist.
    pub fn line_cells(&self, line: u64, out: &mut [Cell]) {
        match self.core.line(line) {
            Some(row) => row.fill(out),
            None => out.fill(Cell::BLANK),
        }
    }

    /// Returns the cursor's column, row and shape, or `None` if it is hidden or scrolled out of view.
    #[must_use]
    pub fn cursor(&self) -> Option<(u16, u16, CursorShape)> {
        if !self.core.term.mode().contains(TermMode::SHOW_CURSOR) {
            return None;
        }
        let (x, y) = self.cursor_cell();
        let row = self.core.screen_top() + u64::from(y) - self.core.view_top();
        let row = u16::try_from(row).ok().filter(|r| *r < self.core.reported_size.rows)?;
        Some((x, row, self.core.cursor_shape))
    }

    /// Returns the cursor's column and row on the live screen, even if it is hidden.
    #[must_use]
    pub fn cursor_cell(&self) -> (u16, u16) {
        let at = self.core.term.grid().cursor.point;
        let x = u16::try_from(at.column.0)
            .unwrap_or(u16::MAX)
            .min(self.core.reported_size.cols - 1);
        (
            x,
            u16::try_from(at.line.0)
                .unwrap_or(0)
                .min(self.core.reported_size.rows - 1),
        )
    }

    /// Returns the modes the program has set.
    #[must_use]
    pub fn modes(&self) -> Modes {
        let m = *self.core.term.mode();
        let more = &self.core.more;
        Modes {
            alt_screen: m.contains(TermMode::ALT_SCREEN),
            app_cursor: m.contains(TermMode::APP_CURSOR),
            app_keypad: m.contains(TermMode::APP_KEYPAD),
            bracketed_paste: m.contains(TermMode::BRACKETED_PASTE),
            focus_events: m.contains(TermMode::FOCUS_IN_OUT),
            alternate_scroll: m.contains(TermMode::ALTERNATE_SCROLL),
            scheme_events: more.scheme_events,
            reverse_screen: more.reverse_screen,
            mouse: if m.contains(TermMode::MOUSE_MOTION) {
                MouseTracking::Motion
            } else if m.contains(TermMode::MOUSE_DRAG) {
                MouseTracking::Drag
            } else if m.contains(TermMode::MOUSE_REPORT_CLICK) {
                MouseTracking::Click
            } else if more.mouse_x10 {
                MouseTracking::Press
            } else {
                MouseTracking::Nothing
            },
            mouse_encoding: if m.contains(TermMode::SGR_MOUSE) {
                MouseEncoding::Sgr
            } else if more.urxvt_mouse {
                MouseEncoding::Urxvt
            } else if m.contains(TermMode::UTF8_MOUSE) {
                MouseEncoding::Utf8
            } else {
                MouseEncoding::X10
            },
        }
    }

    /// Returns the modes that affect key encoding.
    #[must_use]
    pub fn key_modes(&self) -> KeyModes {
        let m = *self.core.term.mode();
        KeyModes {
            app_cursor: m.contains(TermMode::APP_CURSOR),
            app_keypad: m.contains(TermMode::APP_KEYPAD),
            backarrow: self.core.more.backarrow,
            newline: m.contains(TermMode::LINE_FEED_NEW_LINE),
            modify_other: self.core.more.modify_other,
            kitty: self.core.kitty_flags(),
        }
    }

    /// Appends what a key sends to the program.
    pub fn encode_key(&self, key: &KeyEvent, out: &mut Vec<u8>) {
        encode_key(key, &self.key_modes(), out);
    }

    /// Appends the report for a mouse event. Returns false if the program has not enabled it.
    pub fn encode_mouse(&self, event: &MouseEvent, out: &mut Vec<u8>) -> bool {
        let modes = self.modes();
        encode_mouse(event, modes.mouse, modes.mouse_encoding, out)
    }

    /// Whether a synchronized update (mode 2026) is open: the screen should not be drawn now.
    #[must_use]
    pub fn sync_pending(&self) -> bool {
        self.core.is_syncing
    }

    /// Scrolls the view by `lines`; more than 0 is back in time. The alternate screen does not scroll.
    pub fn scroll_by(&mut self, lines: i64) {
        let top = self.core.view_top();
        let to = if lines >= 0 {
            top.saturating_sub(lines.unsigned_abs())
        } else {
            top.saturating_add(lines.unsigned_abs())
        };
        self.core.set_view(to);
    }

    /// Scrolls the view to the oldest line.
    pub fn scroll_to_top(&mut self) {
        self.core.set_view(0);
    }

    /// Scrolls the view to the live screen.
    pub fn scroll_to_bottom(&mut self) {
        self.core.set_view(u64::MAX);
    }

    /// Scrolls just far enough to show `line`.
    pub fn scroll_to_line(&mut self, line: u64) {
        let top = self.core.view_top();
        let rows = u64::from(self.core.reported_size.rows);
        if line < top {
            self.core.set_view(line);
        } else if line >= top + rows {
            self.core.set_view(line + 1 - rows);
        }
    }

    /// Returns the number of lines scrolled back, or 0 if live. It grows as output arrives below a scrolled view.
    #[must_use]
    pub fn scroll_offset(&self) -> u64 {
        self.core.screen_top() - self.core.view_top()
    }

    /// Returns the number of lines above the screen, which is 0 on the alternate screen.
    #[must_use]
    pub fn history_len(&self) -> u64 {
        self.core.screen_top() - self.core.first_line()
    }

    /// Returns the number of the oldest line that can be reached.
    #[must_use]
    pub fn first_line(&self) -> u64 {
        self.core.first_line()
    }

    /// Returns the number of the live screen's top line.
    #[must_use]
    pub fn screen_top_line(&self) -> u64 {
        self.core.screen_top()
    }

    /// Returns the number of the view's top line.
    #[must_use]
    pub fn view_top_line(&self) -> u64 {
        self.core.view_top()
    }

    /// Returns the text between two positions, inclusive and in either order. Wrapped lines are joined and trailing
    /// blanks removed. Whole lines end with a line feed.
    #[must_use]
    pub fn text_range(&self, start: Pos, end: Pos, shape: Shape) -> String {
        self.core.text_range(start, end, shape)
    }

    /// Returns the text of a line, if it exists. Trailing blanks are removed unless it is wrapped.
    #[must_use]
    pub fn line_text(&self, line: u64) -> Option<String> {
        let row = self.core.line(line)?;
        let mut out = String::new();
        row.push_text(0, usize::MAX, &mut out, None);
        Some(out)
    }

    /// Snapshots the newest `most` rows of scrollback and screen, extended back to the start of the first row's stored
    /// piece. This is cheap: [`LinesCopy::text`] does the work.
    #[must_use]
    pub fn copy_lines(&mut self, most: u64) -> LinesCopy {
        let end = self.core.screen_top() + u64::from(self.core.reported_size.rows);
        let first = self.core.first_line().max(end.saturating_sub(most));
        let cold = if first < self.core.cold_end() {
            self.core.copy_cold(first)
        } else {
            Vec::new()
        };
        let mut copy = LinesCopy::new(cold);
        for line in first.max(self.core.cold_end())..end {
            if let Some(row) = self.core.line(line) {
                copy.push(line, self.core.wrapped(line), |out| {
                    row.push_text(0, usize::MAX, out, None);
                });
            }
        }
        copy
    }

    /// Returns whether a line continues in the next.
    #[must_use]
    pub fn line_wrapped(&self, line: u64) -> bool {
        self.core.wrapped(line)
    }

    /// Returns the first match that starts at or after `from`, or the last at or before it. Does not wrap around.
    /// Fails if the query is empty or an invalid regular expression.
    pub fn search(&self, query: &Query, from: Pos, dir: Direction) -> Result<Option<Match>, SearchError> {
        self.core.search(query, from, dir)
    }

    /// Counts the matches, up to `cap`. Fails if the query is empty or an invalid regular expression.
    pub fn count_matches(&self, query: &Query, cap: usize) -> Result<MatchCount, SearchError> {
        self.core.count_matches(query, cap)
    }

    /// Returns the matches that overlap a range of lines, for highlighting.
    /// Fails if the query is empty or an invalid regular expression.
    pub fn matches_in(&self, query: &Query, lines: std::ops::Range<u64>) -> Result<Vec<Match>, SearchError> {
        self.core.matches_in(query, lines)
    }

    /// Clears the scrollback and command history, but not the screen.
    pub fn clear_scrollback(&mut self) {
        self.core.generation += 1;
        self.with_unpacked(|vt| vt.core.clear_history());
        self.core.commands.all.clear();
    }

    /// Resets the emulator as `ESC c` does, also in the middle of a sequence.
    pub fn reset(&mut self) {
        self.core.generation += 1;
        self.parser = Parser::new();
        self.with_unpacked(|vt| vt.core.full_reset());
    }

    /// Sets the colours that queries are answered with.
    pub fn set_palette(&mut self, palette: Palette) {
        let scheme = palette.scheme;
        let before = self.core.palette.scheme;
        self.core.palette = Palette {
            scheme: before,
            ..palette
        };
        self.set_scheme(scheme);
    }

    /// Sets the colour scheme, and notifies the program of a change if it enabled mode 2031.
    pub fn set_scheme(&mut self, scheme: Scheme) {
        if self.core.palette.scheme != scheme {
            self.core.palette.scheme = scheme;
            if self.core.more.scheme_events {
                self.core.report_scheme();
            }
        }
    }

    /// Returns the lines where prompts begin (OSC 133;A), oldest first.
    #[must_use]
    pub fn prompts(&self) -> Vec<u64> {
        let first = self.core.store.first();
        let marks = self.core.marks.iter().filter(|m| m.begins == MarkKind::Prompt);
        marks.map(|m| m.at.line).filter(|p| *p >= first).collect()
    }

    /// Returns the start and exclusive end of the output of the last command whose output starts at or above `line`,
    /// which may still be running. They are equal if it printed nothing. Returns `None` if the shell does not mark
    /// output (OSC 133;C).
    #[must_use]
    pub fn output(&self, line: u64) -> Option<(Pos, Pos)> {
        if self.core.alt() {
            return None;
        }
        let first = self.core.store.first();
        let mut end = self.core.cursor_place();
        for m in self.core.marks.iter().rev() {
            if m.begins == MarkKind::Output && m.at.line <= line {
                return (m.at.line >= first).then_some((m.at, end.max(m.at)));
            }
            end = m.at;
        }
        None
    }

    /// Returns the last 1,000 commands run at prompts, oldest first. Requires OSC 133 marks.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.core.commands.all.iter().map(String::as_str)
    }

    /// Returns the title; empty when there is none.
    #[must_use]
    pub fn title(&self) -> &str {
        &self.core.title
    }

    /// Answers a clipboard query.
    pub fn answer_clipboard(&mut self, data: &[u8]) {
        self.core.answer_clipboard(data);
    }

    /// Stores the screens compactly until the next output. This changes nothing but the memory use and the time that
    /// the next output or resize takes. Reading leaves them packed.
    pub fn pack(&mut self) {
        self.core.pack();
    }

    /// Undoes [`Vt::pack`] now, so that the next output does not have to.
    pub fn unpack(&mut self) {
        self.core.unpack();
    }

    /// Returns whether the screens are packed.
    #[must_use]
    pub fn is_packed(&self) -> bool {
        self.core.packed.is_some()
    }

    /// Runs `f` on unpacked screens, and packs them again if they were packed.
    fn with_unpacked<R>(&mut self, f: impl FnOnce(&mut Self) -> R) -> R {
        let was_packed = self.is_packed();
        self.unpack();
        let result = f(self);
        if was_packed {
            self.pack();
        }
        result
    }

    /// Returns the approximate memory use in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let core = &self.core;
        let rows = core.hot() + core.dims.rows * (1 + usize::from(core.alt_used));
        let cell = size_of::<alacritty_terminal::term::cell::Cell>();
        let grids = core
            .packed
            .as_ref()
            .map_or(rows * (core.dims.cols * cell + 32), PackedScreens::memory);
        size_of::<Self>() + grids + core.store.memory() + self.parser.memory()
    }

    /// A number that grows whenever what is visible may have changed.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.core.generation
    }
}
