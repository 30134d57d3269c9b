//! An emulator's screen under a person's hands: drawing it, scrolling, selecting with the mouse, copy mode and search. It is
//! the same for a shell's terminal and a machine's console; the emulator, and who writes to it, belong to the pane.

mod select;

use std::time::Instant;

use qd_frame::Frame;
use qd_mux::{Action, CopyOp, PaneSpec};
use qd_terminal::{Palette, Pos, Rgb, Scheme, Vt, VtEvent};
use qd_tty::{Attrs, Cell, Rect};
use qd_ui::{Look, pane_frame::Scroll};

use self::select::Selection;
use crate::{
    Cursor, Focus, PaneEvent, Refused, SearchDirection, TerminalOptions,
    copy::{CopyMode, Memory, Outcome},
};

/// What the session does with a pane that has a program's screen in it, whoever runs the program.
pub trait Screen {
    /// Whether copy mode is on.
    fn in_copy_mode(&self) -> bool;

    /// Enters copy mode, with the cursor where the program's is.
    fn enter_copy(&mut self);

    /// Leaves copy mode; the view returns to the newest line.
    fn leave_copy(&mut self);

    /// Starts a search from copy mode or from the newest line; enters copy mode.
    ///
    /// # Errors
    /// One sentence, when the text is no valid expression or nothing matches.
    fn search(&mut self, text: &str, back: SearchDirection) -> Result<(), Refused>;

    /// A key in copy mode that takes more than a keymap to understand: a letter of a mark or a hint, a count. `bound` says
    /// that the keymap has it. Answers whether it was used.
    ///
    /// # Errors
    /// One sentence, when it leads nowhere.
    fn copy_key(&mut self, key: &qd_tty::KeyEvent, bound: bool) -> Result<bool, Refused>;

    /// Whether a paste of this text would run commands the person may not mean to: more than one line, for a program
    /// that did not ask for bracketed paste.
    fn paste_needs_confirmation(&self, text: &[u8]) -> bool;

    /// Answers a program that asked for the clipboard.
    fn answer_clipboard(&mut self, data: &[u8]);

    /// Tells the program whether the surroundings are light or dark, for when it asks.
    fn set_scheme(&mut self, scheme: Scheme);

    /// Takes other options from now on.
    fn set_options(&mut self, options: TerminalOptions);
}

/// The colours that a program is told, when it asks.
pub(crate) fn palette(scheme: Scheme) -> Palette {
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

/// Whether a paste of this text into this program is to be confirmed.
pub(crate) fn paste_is_risky(vt: &Vt, text: &[u8]) -> bool {
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    !vt.modes().bracketed_paste && body.iter().any(|b| matches!(b, b'\n' | b'\r'))
}

/// What the session hears of what a program asks its terminal for.
pub(crate) fn event(e: VtEvent) -> Option<PaneEvent> {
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

/// Whether the program that owns a screen goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    /// It does.
    Runs,
    /// It has ended: it wants no mouse and has no cursor.
    Ended,
}

/// What a person does with a screen.
#[derive(Default)]
pub(crate) struct ScreenView {
    pub(crate) options: TerminalOptions,
    copy: Option<CopyMode>,
    selection: Option<Selection>,
    clicks: (Option<Instant>, u16, u16, u8),
    copy_memory: Memory,
    events: Vec<PaneEvent>,
    row: Vec<Cell>,
}

impl ScreenView {
    pub(crate) fn new(options: TerminalOptions) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// What is to be said to the session since the last call.
    pub(crate) fn events(&mut self) -> Vec<PaneEvent> {
        std::mem::take(&mut self.events)
    }

    /// Forgets what is selected; the lines are other ones.
    pub(crate) fn deselect(&mut self) {
        self.selection = None;
    }

    /// Forgets everything but what copy mode remembers: another program begins.
    pub(crate) fn reset(&mut self) {
        self.copy = None;
        self.selection = None;
    }

    pub(crate) fn in_copy_mode(&self) -> bool {
        self.copy.is_some()
    }

    pub(crate) fn enter_copy(&mut self, vt: &Vt) {
        if self.copy.is_none() {
            let bottom = vt.size().rows.saturating_sub(1);
            let (x, y) = vt.cursor().map_or((0, bottom), |(x, y, _)| (x, y));
            let line = vt.view_top_line() + u64::from(y);
            let memory = std::mem::take(&mut self.copy_memory);
            self.copy = Some(CopyMode::new(Pos { line, col: x }, memory, self.options.copy_keys));
        }
    }

    pub(crate) fn leave_copy(&mut self, vt: &mut Vt) {
        if let Some(c) = self.copy.take() {
            self.copy_memory = c.into_memory();
            vt.scroll_to_bottom();
        }
    }

    pub(crate) fn search(&mut self, vt: &mut Vt, text: &str, back: SearchDirection) -> Result<(), Refused> {
        self.enter_copy(vt);
        let Some(copy) = self.copy.as_mut() else { return Ok(()) };
        copy.set_query(text, back);
        copy.search_again(vt, back).map_err(Refused)
    }

    /// Puts the cursor of copy mode on a line.
    pub(crate) fn visit(&mut self, vt: &mut Vt, line: u64) {
        self.enter_copy(vt);
        if let Some(copy) = self.copy.as_mut() {
            copy.visit(Pos { line, col: 0 }, vt);
        }
    }

    /// How many matches the search has, and which one the cursor is on (1-based), for the frame.
    pub(crate) fn status(&self) -> Option<String> {
        self.copy.as_ref().map(CopyMode::status)
    }

    fn copy_op(&mut self, vt: &mut Vt, op: CopyOp) -> Result<(), Refused> {
        let was = self.copy.is_some();
        self.enter_copy(vt);
        let Some(copy) = self.copy.as_mut() else { return Ok(()) };
        let outcome = copy.apply(op, vt);
        // What is done from outside of the copy mode leaves nothing of it behind when it fails.
        if outcome.is_err() && !was {
            self.leave_copy(vt);
        }
        self.copy_outcome(vt, outcome.map_err(Refused)?);
        Ok(())
    }

    pub(crate) fn copy_key(&mut self, vt: &mut Vt, key: &qd_tty::KeyEvent, bound: bool) -> Result<bool, Refused> {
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

    /// An action that needs nobody but the emulator: copy mode, search, scrolling, clearing.
    pub(crate) fn act(&mut self, vt: &mut Vt, action: &Action) -> Result<(), Refused> {
        let page = i64::from(vt.size().rows.max(2) - 1);
        match action {
            Action::Copy(op) => return self.copy_op(vt, *op),
            Action::SearchScrollback(text) => return self.search(vt, text, SearchDirection::Older),
            Action::GoToLine(n) => self.visit(vt, n.saturating_sub(1)),
            Action::ClearScrollback => vt.clear_scrollback(),
            Action::PaneMenu => return Err(Refused("this pane has no menu of its own".to_owned())),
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

    /// Draws the screen with what is marked on it; says where the cursor stands.
    pub(crate) fn draw(
        &mut self,
        vt: &Vt,
        frame: &mut Frame,
        area: Rect,
        look: &Look,
        focus: Focus,
        program: Program,
    ) -> Cursor {
        let cols = vt.size().cols;
        self.row.resize(usize::from(cols), Cell::BLANK);
        let rows = vt.size().rows;
        let w = usize::from(area.w.min(cols));
        for y in 0..area.h {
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
        if self.copy.is_some() || self.selection.is_some() {
            self.paint_marks(vt, frame, area, look);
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
            None if program == Program::Ended => return None,
            None => vt.cursor()?,
        };
        (x < area.w && y < area.h).then_some((area.x + x, area.y + y, shape))
    }
}

/// The visible text.
pub(crate) fn screen_text(vt: &Vt) -> String {
    let top = vt.view_top_line();
    lines(vt, top, top + u64::from(vt.size().rows))
}

/// The whole text, with scrollback.
pub(crate) fn full_text(vt: &Vt) -> String {
    lines(vt, vt.first_line(), vt.screen_top_line() + u64::from(vt.size().rows))
}

/// Where the view stands, when it is scrolled back.
pub(crate) fn scroll(vt: &Vt) -> Option<Scroll> {
    let total = vt.history_len() + u64::from(vt.size().rows);
    (vt.scroll_offset() > 0).then(|| Scroll {
        top: vt.history_len().saturating_sub(vt.scroll_offset()),
        visible: u64::from(vt.size().rows),
        total,
    })
}

/// Lines `from` up to `to`, each with its blanks at the end cut, and no blank lines at the end.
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
