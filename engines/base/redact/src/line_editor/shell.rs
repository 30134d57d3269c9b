//! Follows a shell that breaks its input at another width than the terminal's, as on a serial console.
//!
//! The width is inferred from the way in which each line editor starts a new row:
//!
//! | Line editor | Output after the last column |
//! | --- | --- |
//! | BusyBox, fish | CR LF, to which the tty adds a second CR |
//! | readline, zsh | a blank or the next character, then CR, and they rely on the terminal to have wrapped |
//! | readline, for a terminal that wraps at once | a line ending one column earlier, then CR |

use super::{LineEditor, MAX_CELLS};
use crate::{scan::Text, terminal::View};

/// The width that a shell assumes when its terminal reports none.
const DEFAULT_WIDTH: usize = 80;
/// Smaller widths are not inferred.
const MIN_WIDTH: usize = 20;
/// The most characters that a line editor prints again instead of moving the cursor.
const MAX_REPRINTED: usize = 4;

/// The kind of text in which a shell's line breaks are looked for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// The shell's own output.
    #[default]
    Echo,
    /// The rows of a screen. They have lost the marks of a break, so any row of 80 columns with a prompt counts.
    Rows,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Shell {
    source: Source,
    terminal_width: usize,
    /// Whether the width of the current line is known.
    pub(super) is_wrapped: bool,
    /// Whether any line was wrapped or corrected.
    has_edits: bool,
    /// Whether bracketed paste is on, as it is while readline or zsh reads a line.
    is_reading: bool,
    /// Whether the cursor's position was requested in this line, as BusyBox does after its prompt.
    has_requested_position: bool,
    /// The number of CRs in the last line ending.
    usual_returns: usize,
}

impl Shell {
    pub(super) fn start_line(&mut self) {
        (self.is_wrapped, self.has_requested_position) = (false, false);
    }
}

/// A line of a terminal's output, as [`echoed_line`] reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EchoedLine {
    /// Output that no shell has wrapped or corrected.
    Plain,
    /// Typed text that continues after the line break.
    Unfinished,
    /// Typed text as it was entered, with its prompt. Further lines may follow in it.
    Edited(String),
}

/// Restores a typed line from its echo, so that a secret in it is whole. `output` ends with a line feed.
#[must_use]
pub fn echoed_line(output: &[u8]) -> EchoedLine {
    if !may_have_edits(output) && memchr::memmem::find(output, b"\x1b[?2004h").is_none() {
        return EchoedLine::Plain;
    }
    let mut editor = LineEditor::for_shell(Source::Echo, MAX_CELLS);
    editor.keeps_only_final_text = true;
    editor.feed(output);
    match editor.shell {
        Some(shell) if shell.is_wrapped => EchoedLine::Unfinished,
        Some(shell) if shell.has_edits => EchoedLine::Edited(String::from_utf8_lossy(&editor.into_view().text).into()),
        _ => EchoedLine::Plain,
    }
}

/// Returns the versions of the lines that a shell has broken, each joined. Other lines are left out.
pub(crate) fn wrapped_lines(output: &[u8], source: Source, cols: u16) -> View {
    let is_possible = match source {
        Source::Echo => may_have_edits(output),
        Source::Rows => output.contains(&b'\n'),
    };
    if !is_possible {
        return View::default();
    }
    let mut editor = LineEditor::for_shell(source, if cols == 0 { MAX_CELLS } else { cols.into() });
    editor.feed(output);
    editor.into_view()
}

/// Returns whether the cursor ever moves back within a line. readline does so after each command, which does not count.
fn may_have_edits(output: &[u8]) -> bool {
    memchr::memchr2_iter(b'\r', 0x08, output)
        .any(|at| !output[at..].starts_with(b"\r\n") && !output[..at].ends_with(b"\x1b[?2004l"))
}

/// Skips the sequence that erases the rest of a row, and the padding for slow terminals.
fn after_erasure(output: Text<'_>, at: usize) -> usize {
    let length = if output.has(at, "\x1b[K") { "\x1b[K".len() } else { 0 };
    output.skip(at + length, |byte| byte == 0)
}

/// Returns whether a CR is at an offset, or the output ends there and one may still follow.
fn may_return(output: Text<'_>, at: usize) -> bool {
    output.0.get(at).is_none_or(|byte| *byte == b'\r')
}

impl LineEditor {
    fn for_shell(source: Source, terminal_width: usize) -> Self {
        Self {
            cols: MAX_CELLS,
            shell: Some(Shell {
                source,
                terminal_width,
                usual_returns: 1,
                ..Shell::default()
            }),
            ..Self::default()
        }
    }

    fn has_prompt(&self) -> bool {
        let first_row = &self.cells[..self.cells.len().min(DEFAULT_WIDTH)];
        let mut pairs = first_row.windows(2);
        pairs.any(|pair| matches!(pair[0].character, '#' | '$' | '%' | '>' | '❯') && pair[1].character == ' ')
    }

    /// Reacts to the control at `at` before it is applied. Returns whether that is all that the control needs.
    pub(super) fn follow_shell(&mut self, code: u8, parameters: &[u8], output: Text<'_>, at: usize) -> bool {
        let Some(mut shell) = self.shell else { return false };
        if !shell.is_wrapped
            && let Some(width) = self.infer_width(shell, code, output, at)
        {
            // Before a line feed, the cursor is still in the first row.
            if output.at(output.skip(at, |byte| byte == b'\r')) != b'\n' {
                (self.row, self.col) = (self.col / width, self.col % width);
            }
            (self.cols, self.is_changed) = (width, true);
            (shell.is_wrapped, shell.has_edits) = (true, true);
        }
        let is_paste_mode = parameters == b"?2004";
        let mut ends_line = false;
        match code {
            0x08 => shell.has_edits = shell.has_edits || self.keeps_only_final_text && self.has_prompt(),
            b'n' => shell.has_requested_position = true,
            b'h' if is_paste_mode => shell.is_reading = true,
            b'l' if is_paste_mode => (shell.is_reading, ends_line) = (false, true),
            b'\n' | b'B' => {
                let returns = at - output.skip_back(at, |byte| byte == b'\r');
                ends_line = !shell.is_wrapped || !self.continues_below(shell, returns, may_return(output, at + 1));
                if ends_line {
                    shell.usual_returns = returns;
                } else {
                    self.row += 1;
                }
            }
            _ => {}
        }
        self.shell = Some(shell);
        if ends_line {
            self.finish_line(None);
        }
        matches!(code, b'\n' | b'B')
    }

    /// Returns the shell's width, if the control at `at` reveals it.
    fn infer_width(&self, shell: Shell, code: u8, output: Text<'_>, at: usize) -> Option<usize> {
        let col = self.col;
        if !matches!(code, b'\r' | b'A') || col < MIN_WIDTH || col > self.cells.len() {
            return None;
        }
        let is_input = || shell.is_reading || shell.has_requested_position || self.has_prompt();
        let next = after_erasure(output, at + 1);
        if code == b'A' || output.has(next, "\x1b[A") || output.has(next, "\x1b[1A") {
            // The line has only one row on this terminal, so the shell believes in a narrower one.
            return ((DEFAULT_WIDTH..shell.terminal_width).contains(&col) && is_input()).then_some(DEFAULT_WIDTH);
        }
        let line_feed = output.skip(at, |byte| byte == b'\r');
        if output.0.get(line_feed) == Some(&b'\n') {
            let returns = line_feed - at;
            let is_break = match (shell.source, col) {
                (Source::Rows, _) => col == DEFAULT_WIDTH && self.has_prompt(),
                (_, DEFAULT_WIDTH) => returns > 1 && is_input(),
                _ if returns > shell.usual_returns.max(1) => shell.has_requested_position,
                _ => col == DEFAULT_WIDTH - 1 && shell.is_reading && may_return(output, line_feed + 1),
            };
            return is_break.then_some(col);
        }
        let following = super::char_at(output.0, next).filter(|_| shell.source == Source::Echo)?;
        let last = self.cells[col - 1].character;
        let forces_wrap = !following.is_control() && (last == ' ' || last == following);
        let is_within_input = shell.is_reading && following != self.cells[0].character;
        // To move back near the start of the second row, zsh returns and prints that start again.
        let is_near_start = (DEFAULT_WIDTH + 1..=DEFAULT_WIDTH + MAX_REPRINTED).contains(&col);
        if is_within_input && is_near_start && following == self.cells[DEFAULT_WIDTH].character {
            return Some(DEFAULT_WIDTH);
        }
        (forces_wrap && (col == DEFAULT_WIDTH + 1 || is_within_input)).then_some(col - 1)
    }

    /// Returns whether a move to the next row stays within a wrapped line.
    fn continues_below(&self, shell: Shell, returns: usize, is_followed_by_return: bool) -> bool {
        let (length, row_end) = (self.cells.len(), (self.row + 1) * self.cols);
        match shell.source {
            Source::Rows => length >= row_end,
            // After erasing the last column, a line editor visits the next row to clear it.
            Source::Echo if is_followed_by_return => length + 1 >= row_end,
            Source::Echo => length > row_end || length == row_end && returns > 1,
        }
    }
}
