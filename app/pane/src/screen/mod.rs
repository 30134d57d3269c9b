//! Drawing, scrolling, mouse selection, copy mode and search on a terminal emulator's screen. Terminals and VM consoles
//! share this, and each owns its emulator.

mod select;

use std::{ops::Range, time::Instant};

use qd_frame::Frame;
use qd_mux::{Action, CopyOp, PaneSpec};
use qd_terminal::{Palette, Pos, Rgb, Scheme, Vt, VtEvent};
use qd_tty::{Attrs, Cell, Rect};
use qd_ui::{ResolvedTheme, pane_frame::Scroll};

use self::select::Selection;
use crate::{
    Cursor, Focus, PaneEvent, Refused, SearchDirection, TerminalOptions,
    copy::{CopyMode, Outcome, SavedState},
};

/// A pane that shows a program's screen.
pub trait Screen {
    /// Returns whether copy mode is on.
    fn in_copy_mode(&self) -> bool;

    /// Enters copy mode at the program's cursor.
    fn enter_copy(&mut self);

    /// Leaves copy mode and scrolls to the newest line.
    fn leave_copy(&mut self);

    /// Enters copy mode if necessary and searches from its cursor. Fails when the pattern is invalid or nothing
    /// matches.
    fn search(&mut self, text: &str, back: SearchDirection) -> Result<(), Refused>;

    /// Handles a copy mode key that a keymap cannot bind: a mark, a hint letter or a count. `bound` is whether the
    /// keymap has the key. Returns whether it was used. Fails when the mark or character is not found.
    fn copy_key(&mut self, key: &qd_tty::KeyEvent, bound: bool) -> Result<bool, Refused>;

    /// Returns whether a paste could run commands by accident: it has several lines, and the program has not enabled
    /// bracketed paste.
    fn paste_needs_confirmation(&self, text: &[u8]) -> bool;

    /// Responds to the program's clipboard query.
    fn answer_clipboard(&mut self, data: &[u8]);

    /// Sets the light or dark scheme that is reported to the program.
    fn set_scheme(&mut self, scheme: Scheme);

    /// Replaces the options.
    fn set_options(&mut self, options: TerminalOptions);
}

/// Returns the colours that are reported in response to a program's queries.
pub fn palette(scheme: Scheme) -> Palette {
    let (dark, light) = (Rgb::new(0x1e, 0x1e, 0x2e), Rgb::new(0xef, 0xf1, 0xf5));
    let (foreground, background) = if scheme == Scheme::Light {
        (dark, light)
    } else {
        (light, dark)
    };
    Palette {
        foreground,
        background,
        cursor: foreground,
        scheme,
        ..Palette::default()
    }
}

/// Returns whether pasting this text needs a confirmation.
pub fn paste_is_risky(vt: &Vt, text: &[u8]) -> bool {
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    !vt.modes().bracketed_paste && body.iter().any(|b| matches!(b, b'\n' | b'\r'))
}

/// Converts an emulator's event, if the session handles it.
pub fn event(e: VtEvent) -> Option<PaneEvent> {
    match e {
        VtEvent::Title(t) => Some(PaneEvent::Title(t)),
        VtEvent::Bell => Some(PaneEvent::Bell),
        VtEvent::Clipboard(data) => Some(PaneEvent::Clipboard(data)),
        VtEvent::ClipboardQuery => Some(PaneEvent::ClipboardQuery),
        VtEvent::Cwd(p) => Some(PaneEvent::Cwd(p)),
        VtEvent::Notify { title, body } => Some(PaneEvent::Notify { title, body }),
        _ => None,
    }
}

/// The state of a screen's program. One that has exited has no cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgramState {
    /// It runs.
    Running,
    /// It has exited.
    Exited,
}

/// The user's selection and copy mode on a screen.
#[derive(Default)]
pub struct ScreenView {
    /// The settings of copy mode.
    pub options: TerminalOptions,
    copy: Option<CopyMode>,
    selection: Option<Selection>,
    clicks: (Option<Instant>, u16, u16, u8),
    saved_copy_state: SavedState,
    events: Vec<PaneEvent>,
    row: Vec<Cell>,
}

impl ScreenView {
    /// Creates a view without a selection.
    pub fn new(options: TerminalOptions) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// Takes the events for the session.
    pub fn events(&mut self) -> Vec<PaneEvent> {
        std::mem::take(&mut self.events)
    }

    /// Clears the selection.
    pub fn deselect(&mut self) {
        self.selection = None;
    }

    /// Clears the selection and copy mode when another program starts.
    pub(crate) fn reset(&mut self) {
        self.copy = None;
        self.selection = None;
    }

    /// Returns whether copy mode is on.
    pub fn in_copy_mode(&self) -> bool {
        self.copy.is_some()
    }

    /// Starts copy mode.
    pub fn enter_copy(&mut self, vt: &Vt) {
        if self.copy.is_none() {
            let bottom = vt.size().rows.saturating_sub(1);
            let (x, y) = vt.cursor().map_or((0, bottom), |(x, y, _)| (x, y));
            let line = vt.view_top_line() + u64::from(y);
            let memory = std::mem::take(&mut self.saved_copy_state);
            self.copy = Some(CopyMode::new(Pos { line, col: x }, memory, self.options.copy_keys));
        }
    }

    /// Ends copy mode.
    pub fn leave_copy(&mut self, vt: &mut Vt) {
        if let Some(c) = self.copy.take() {
            self.saved_copy_state = c.into_saved_state();
            vt.scroll_to_bottom();
        }
    }

    /// Moves to the next match in copy mode. Fails if there is none.
    pub fn search(&mut self, vt: &mut Vt, text: &str, back: SearchDirection) -> Result<(), Refused> {
        self.enter_copy(vt);
        let Some(copy) = self.copy.as_mut() else { return Ok(()) };
        copy.set_query(text, back);
        copy.search_again(vt, back).map_err(Refused)
    }

    /// Enters copy mode and moves its cursor to a line.
    pub fn visit(&mut self, vt: &mut Vt, line: u64) {
        self.enter_copy(vt);
        if let Some(copy) = self.copy.as_mut() {
            copy.visit(Pos { line, col: 0 }, vt);
        }
    }

    /// Returns copy mode's text for the pane's frame.
    pub fn status(&self) -> Option<String> {
        self.copy.as_ref().map(CopyMode::status)
    }

    fn copy_op(&mut self, vt: &mut Vt, op: CopyOp) -> Result<(), Refused> {
        let was = self.copy.is_some();
        self.enter_copy(vt);
        let Some(copy) = self.copy.as_mut() else { return Ok(()) };
        let outcome = copy.apply(op, vt);
        // A failed operation must not leave copy mode on if it was off before.
        if outcome.is_err() && !was {
            self.leave_copy(vt);
        }
        self.copy_outcome(vt, outcome.map_err(Refused)?);
        Ok(())
    }

    /// See [`Screen::copy_key`].
    pub fn copy_key(&mut self, vt: &mut Vt, key: &qd_tty::KeyEvent, bound: bool) -> Result<bool, Refused> {
        let Some(copy) = self.copy.as_mut() else {
            return Ok(false);
        };
        let Some(outcome) = copy.key(key, bound, vt) else {
            return Ok(false);
        };
        self.copy_outcome(vt, outcome.map_err(Refused)?);
        Ok(true)
    }

    fn copy_outcome(&mut self, vt: &mut Vt, outcome: Outcome) {
        match outcome {
            Outcome::Stay => return,
            Outcome::Prompt(direction) => {
                self.events.push(PaneEvent::SearchPrompt {
                    back: direction == SearchDirection::Older,
                });
                return;
            }
            Outcome::Yank(text) => self.events.push(PaneEvent::Copied(text)),
            Outcome::Append(text) => self.events.push(PaneEvent::CopiedMore(text)),
            Outcome::Open(target) => {
                self.events.push(if target.is_url() {
                    PaneEvent::OpenUrl(target.text)
                } else {
                    let argv = crate::editor_at(&target.text, target.line.unwrap_or(1), target.column.unwrap_or(1));
                    let spec = PaneSpec::command(argv);
                    PaneEvent::Do(Box::new(Action::NewPane { spec, direction: None }))
                });
            }
            Outcome::Leave => {}
        }
        self.leave_copy(vt);
    }

    /// Performs an action that only needs the emulator: copy mode, search, scrolling or clearing.
    pub fn act(&mut self, vt: &mut Vt, action: &Action) -> Result<(), Refused> {
        let page = i64::from(vt.size().rows.max(2) - 1);
        match action {
            Action::Copy(op) => return self.copy_op(vt, *op),
            Action::SearchScrollback(text) => return self.search(vt, text, SearchDirection::Older),
            Action::GoToLine(n) => self.visit(vt, n.saturating_sub(1)),
            Action::ClearScrollback => vt.clear_scrollback(),
            Action::PaneMenu => return Err(Refused("this pane has no action menu".to_owned())),
            Action::ScrollUp => vt.scroll_by(1),
            Action::ScrollDown => vt.scroll_by(-1),
            Action::PageScrollUp => vt.scroll_by(page),
            Action::PageScrollDown => vt.scroll_by(-page),
            Action::HalfPageScrollUp => vt.scroll_by((page + 1) / 2),
            Action::HalfPageScrollDown => vt.scroll_by(-(page + 1) / 2),
            Action::ScrollToTop => vt.scroll_to_top(),
            _ => vt.scroll_to_bottom(),
        }
        Ok(())
    }

    /// Returns whether the view shows the live screen without highlights.
    pub(crate) fn is_plain(&self, vt: &Vt) -> bool {
        self.copy.is_none() && self.selection.is_none() && vt.scroll_offset() == 0
    }

    /// Draws some rows of the screen, without highlights.
    pub(crate) fn draw_rows(&mut self, vt: &Vt, frame: &mut Frame, area: Rect, range: Range<u16>) {
        let cols = vt.size().cols;
        self.row.resize(usize::from(cols), Cell::BLANK);
        let rows = vt.size().rows;
        let w = usize::from(area.w.min(cols));
        for y in range {
            let dest_y = area.y + y;
            if dest_y >= frame.size().rows {
                break;
            }
            let line = frame.row_mut(dest_y);
            let (from, to) = (
                usize::from(area.x).min(line.len()),
                usize::from(area.right()).min(line.len()),
            );
            let dest = &mut line[from..to];
            if y < rows {
                vt.row(y, &mut self.row);
                let n = w.min(dest.len());
                dest[..n].copy_from_slice(&self.row[..n]);
                dest[n..].fill(Cell::BLANK);
                if let Some(last) = dest.get_mut(n.wrapping_sub(1))
                    && n < usize::from(cols)
                    && last.attrs.contains(Attrs::WIDE)
                {
                    *last = Cell::BLANK;
                }
            } else {
                dest.fill(Cell::BLANK);
            }
        }
    }

    /// Draws the screen with its highlights and returns the cursor.
    pub fn draw(
        &mut self,
        vt: &Vt,
        frame: &mut Frame,
        area: Rect,
        theme: &ResolvedTheme,
        focus: Focus,
        program: ProgramState,
    ) -> Cursor {
        self.draw_rows(vt, frame, area, 0..area.h);
        if self.copy.is_some() || self.selection.is_some() {
            self.draw_highlights(vt, frame, area, theme);
        }
        if focus == Focus::Unfocused {
            return None;
        }
        let (x, y, shape) = match &self.copy {
            Some(c) => {
                let at = c.cursor();
                let y = at.line.checked_sub(vt.view_top_line())?;
                let x = at.col.min(area.w.saturating_sub(1));
                (x, u16::try_from(y).ok()?, qd_tty::CursorShape::SteadyBlock)
            }
            None if program == ProgramState::Exited => return None,
            None => vt.cursor()?,
        };
        (x < area.w && y < area.h).then_some((area.x + x, area.y + y, shape))
    }
}

/// Fills an area with a screen's rows from `top` on, and the rest with the terminal's default colours.
pub fn copy_rows(screen: &Frame, top: u16, frame: &mut Frame, area: Rect) {
    let area = area.intersect(frame.area());
    frame.fill(area, Cell::BLANK);
    let width = usize::from(area.w.min(screen.size().cols));
    for (y, from) in (area.y..area.bottom())
        .zip(top..screen.size().rows)
        .filter(|_| width > 0)
    {
        let row = &mut frame.row_mut(y)[usize::from(area.x)..][..width];
        row.copy_from_slice(&screen.row(from)[..width]);
        if let Some(cut) = row.last_mut().filter(|cell| cell.attrs.contains(Attrs::WIDE)) {
            *cut = Cell::BLANK;
        }
    }
}

/// Returns the newest rows of the scrollback as a search source.
pub fn search_source(vt: &mut Vt, id: qd_mux::PaneId, title: &str) -> std::sync::Arc<dyn qd_search_source::Source> {
    use qd_search_source::{Kind, Text, Texts};
    const MAX_ROWS: u64 = 500_000;
    let copy = vt.copy_lines(MAX_ROWS);
    let text = Text::later(crate::part_id(id, 0), title, move || copy.text());
    std::sync::Arc::new(Texts::new(Kind::Scrollback, vec![text]))
}

/// Returns the visible text.
pub fn screen_text(vt: &Vt) -> String {
    let top = vt.view_top_line();
    lines(vt, top, top + u64::from(vt.size().rows))
}

/// Returns the whole text, with scrollback.
pub fn full_text(vt: &Vt) -> String {
    lines(vt, vt.first_line(), vt.screen_top_line() + u64::from(vt.size().rows))
}

/// Returns the scroll position, unless the view is at the bottom.
pub fn scroll(vt: &Vt) -> Option<Scroll> {
    let total = vt.history_len() + u64::from(vt.size().rows);
    (vt.scroll_offset() > 0).then(|| Scroll {
        top: vt.history_len().saturating_sub(vt.scroll_offset()),
        visible: u64::from(vt.size().rows),
        total,
    })
}

/// Returns the lines `from..to` without trailing blanks and trailing empty lines.
fn lines(vt: &Vt, from: u64, to: u64) -> String {
    let mut out = String::new();
    for n in from..to {
        let line = vt.line_text(n).unwrap_or_default();
        out.push_str(line.trim_end());
        out.push('\n');
    }
    let keep = out.trim_end_matches('\n').len();
    out.truncate(keep);
    if keep > 0 {
        out.push('\n');
    }
    out
}
