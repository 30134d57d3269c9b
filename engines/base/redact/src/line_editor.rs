//! Reconstructs lines that were drawn with cursor movements.
//!
//! Shells redraw a command as it is typed, and many programs wrap long lines themselves, so a secret need not be
//! contiguous in the output. This follows the cursor within one logical line and emits every version of that line
//! before it is overwritten.

mod shell;

use unicode_width::UnicodeWidthChar as _;

use crate::{
    escapes::{Class, Scanner},
    scan::Text,
    terminal::View,
};
pub use shell::{EchoedLine, echoed_line};
pub(crate) use shell::{Source, wrapped_lines};

/// Maximum number of cells in a logical line.
const MAX_CELLS: usize = 16 << 10;
/// Cells that may be copied or moved per byte of output, which keeps the time linear.
const WORK_PER_BYTE: usize = 32;

#[derive(Clone, Copy)]
struct Cell {
    character: char,
    /// The offset in the output that last wrote it.
    source: Option<usize>,
}

const BLANK: Cell = Cell {
    character: ' ',
    source: None,
};
/// The second half of a wide character.
const WIDE_TAIL: Cell = Cell {
    character: '\0',
    source: None,
};

#[derive(Default)]
struct LineEditor {
    cols: usize,
    cells: Vec<Cell>,
    row: usize,
    /// Equals `cols` while a wrap is pending.
    col: usize,
    /// The screen row on which the line starts, once an absolute move has revealed it.
    top: Option<usize>,
    /// The cells have content that is not yet in the view.
    is_changed: bool,
    /// The characters since the last control already caused a snapshot.
    is_overwriting: bool,
    work: usize,
    /// Set if lines wrap at a shell's width instead of the terminal's.
    shell: Option<shell::Shell>,
    /// Whether the view gets every line once, when it is finished.
    keeps_only_final_text: bool,
    view: View,
}

/// Returns the versions of all lines that `output` draws on a terminal of this width.
pub(crate) fn replay(output: &[u8], cols: u16) -> View {
    let cols = if cols == 0 { MAX_CELLS } else { usize::from(cols) };
    let mut editor = LineEditor {
        cols,
        ..LineEditor::default()
    };
    editor.feed(output);
    editor.into_view()
}

/// Returns the character that starts at an offset.
pub(crate) fn char_at(bytes: &[u8], at: usize) -> Option<char> {
    match *bytes.get(at)? {
        byte @ ..0x80 => Some(char::from(byte)),
        _ => bytes[at..bytes.len().min(at + 4)]
            .utf8_chunks()
            .next()?
            .valid()
            .chars()
            .next(),
    }
}

impl LineEditor {
    fn cursor(&self) -> usize {
        self.row * self.cols + self.col
    }

    fn feed(&mut self, output: &[u8]) {
        let (mut scanner, mut sequence) = (Scanner::default(), 0);
        for (at, &byte) in output.iter().enumerate() {
            let before = scanner;
            let class = scanner.step(byte);
            let mut parameters = None;
            match byte {
                0x1b => sequence = at + 2,
                b'\r' | b'\n' | b'\t' | 0x08 if before == Scanner::Ground => parameters = Some(&b""[..]),
                _ if class == Class::Text => {
                    if let Some(character) = char_at(output, at) {
                        self.print(character, at);
                    }
                }
                b'm' => {}
                _ if before == Scanner::Csi && scanner == Scanner::Ground => {
                    parameters = Some(output.get(sequence..at).unwrap_or_default());
                }
                _ => {}
            }
            if let Some(parameters) = parameters
                && !self.follow_shell(byte, parameters, Text(output), at)
            {
                self.control(byte, parameters);
            }
            if self.work > (at + MAX_CELLS) * WORK_PER_BYTE || self.cursor() >= MAX_CELLS {
                self.finish_line(None);
                self.col = 0;
            }
        }
    }

    fn into_view(mut self) -> View {
        self.emit();
        // The last line may continue.
        self.view.text.pop();
        self.view
    }

    /// Adds the line to the view, if it has changed.
    fn emit(&mut self) {
        let is_wanted = self.keeps_only_final_text || self.shell.is_none_or(|shell| shell.is_wrapped);
        if std::mem::take(&mut self.is_changed) && is_wanted {
            self.work += self.cells.len();
            for row in self.cells.chunks(self.cols) {
                self.view.row_starts.extend(self.shell.map(|_| self.view.text.len()));
                for cell in row.iter().filter(|cell| cell.character != WIDE_TAIL.character) {
                    self.view.push_char(cell.character, cell.source);
                }
            }
            self.view.push(b'\n', None);
        }
    }

    /// Keeps the current version of the line before it is overwritten.
    fn snapshot(&mut self) {
        if !self.keeps_only_final_text {
            self.emit();
        }
    }

    fn finish_line(&mut self, top: Option<usize>) {
        self.emit();
        self.cells.clear();
        (self.row, self.top) = (0, top);
        if let Some(shell) = &mut self.shell {
            shell.start_line();
            self.cols = MAX_CELLS;
        }
    }

    fn print(&mut self, character: char, at: usize) {
        let width = character.width().unwrap_or(0);
        for cell in [
            Cell {
                character,
                source: Some(at),
            },
            WIDE_TAIL,
        ]
        .into_iter()
        .take(width)
        {
            if self.col >= self.cols {
                (self.row, self.col) = (self.row + 1, 0);
            }
            let cursor = self.cursor();
            if cursor >= self.cells.len() {
                self.cells.resize(cursor + 1, BLANK);
            }
            let old = self.cells[cursor];
            if old.character == cell.character {
                self.view.repeats.extend(cell.source.zip(old.source));
            } else if old.character != ' ' && !std::mem::replace(&mut self.is_overwriting, true) {
                self.snapshot();
            }
            self.cells[cursor] = cell;
            self.is_changed = true;
            self.col += 1;
        }
    }

    /// Moves to a row of this line, or to the next one if the line fills its last row. Any other row starts a new line.
    fn move_to_row(&mut self, row: Option<usize>, screen_row: Option<usize>) {
        let is_continued = |row: &usize| {
            *row == 0
                || self.cells.len() > row * self.cols
                || self
                    .cells
                    .get(row * self.cols - 1)
                    .is_some_and(|cell| cell.character != ' ')
        };
        match row.filter(is_continued) {
            Some(row) => self.row = row,
            None => self.finish_line(screen_row),
        }
    }

    fn erase(&mut self, from: usize, to: usize) {
        let to = to.min(self.cells.len());
        if from < to {
            self.work += to - from;
            if self.cells[from..to].iter().any(|cell| cell.character != ' ') {
                self.snapshot();
            }
            self.cells[from..to].fill(BLANK);
            if to == self.cells.len() {
                self.cells.truncate(from);
            }
        }
    }

    /// Applies a control character, or the CSI sequence with this final byte.
    fn control(&mut self, code: u8, parameters: &[u8]) {
        let mut numbers = parameters.split(|b| *b == b';').map(|digits| {
            let number = std::str::from_utf8(digits)
                .ok()
                .and_then(|digits| digits.parse::<u16>().ok());
            usize::from(number.unwrap_or(0))
        });
        let first = numbers.next().unwrap_or(0);
        let (count, last_col) = (first.max(1), self.cols - 1);
        let (cursor, row_start) = (self.cursor(), self.row * self.cols);
        let row_end = row_start + self.cols;
        let screen_row = self.top.map(|top| top + self.row);
        self.is_overwriting = false;
        match code {
            b'\r' => self.col = 0,
            b'\t' => self.col = (self.col / 8 * 8 + 8).min(last_col),
            b'C' => self.col = (self.col + count).min(last_col),
            0x08 | b'D' => self.col = self.col.min(last_col).saturating_sub(count),
            b'G' => self.col = (count - 1).min(last_col),
            b'\n' | b'B' => self.move_to_row(Some(self.row + count), screen_row.map(|row| row + count)),
            b'A' => self.move_to_row(
                self.row.checked_sub(count),
                screen_row.and_then(|row| row.checked_sub(count)),
            ),
            b'H' | b'f' | b'd' => {
                self.move_to_row(self.top.and_then(|top| count.checked_sub(top)), Some(count));
                if code != b'd' {
                    self.col = numbers.next().unwrap_or(0).saturating_sub(1).min(last_col);
                }
            }
            b'K' if first == 1 => self.erase(row_start, cursor + 1),
            b'K' => self.erase(if first == 0 { cursor } else { row_start }, row_end),
            b'J' => self.erase(if first == 0 { cursor } else { 0 }, usize::MAX),
            b'X' => self.erase(cursor, row_end.min(cursor + count)),
            b'P' | b'@' if cursor < row_end.min(self.cells.len()) => {
                self.snapshot();
                let count = count.min(row_end - cursor);
                let end = row_end.min(self.cells.len() + count);
                self.cells.resize(self.cells.len().max(end), BLANK);
                self.work += end - cursor;
                if code == b'P' {
                    self.cells.copy_within(cursor + count..end, cursor);
                    self.cells[end - count..end].fill(BLANK);
                } else {
                    self.cells.copy_within(cursor..end - count, cursor + count);
                    self.cells[cursor..cursor + count].fill(BLANK);
                }
                self.is_changed = true;
            }
            _ => {}
        }
    }
}
