//! History of the commands typed at prompts. OSC 133 marks delimit the input (between `B` and `C`). Some shells also
//! send the command itself with `C`.

use std::collections::VecDeque;

use qd_os::text::percent_decode;
use unicode_width::UnicodeWidthStr;

use super::{
    core::Core,
    types::{Pos, Shape},
};

/// Number of recent commands retained.
pub(super) const COMMANDS_MAX: usize = 1000;
/// Commands longer than this many bytes are ignored.
pub(super) const COMMAND_MAX: usize = 4096;
/// Commands that span more rows are ignored.
const ROWS_MAX: u64 = 100;
/// Minimum gap between the input and a right-aligned prompt.
const GAP: &str = "    ";

#[derive(Debug, Default)]
pub(super) struct Commands {
    /// Start of the command being typed, on the main screen.
    pub(super) from: Option<Pos>,
    /// Those that were run, oldest first.
    pub(super) all: VecDeque<String>,
}

impl Commands {
    fn remember(&mut self, command: &str) {
        let command = command.trim_end();
        // As in shells, skip repeated commands and those with a leading space.
        let keep = !command.is_empty()
            && !command.starts_with(' ')
            && command.len() <= COMMAND_MAX
            && self.all.back().is_none_or(|last| last != command);
        if keep {
            if self.all.len() >= COMMANDS_MAX {
                self.all.pop_front();
            }
            self.all.push_back(command.to_owned());
        }
    }
}

impl Core {
    /// Records the cursor position as the start of the input.
    pub(super) fn typing_begins(&mut self) {
        let cursor = &self.term.grid().cursor;
        let at = Pos {
            line: self.cursor_line(),
            col: u16::try_from(cursor.point.column.0).unwrap_or(u16::MAX),
        };
        let next = Pos {
            line: at.line + 1,
            col: 0,
        };
        let from = if cursor.input_needs_wrap { next } else { at };
        self.commands.from = (!self.alt()).then_some(from);
    }

    /// Records the submitted command. `params` holds the shell's `name=value` parameters, separated by semicolons.
    pub(super) fn typing_ends(&mut self, params: Option<&[u8]>) {
        let from = self.commands.from.take();
        let reported = params.and_then(|t| t.split(|b| *b == b';').find_map(|p| p.strip_prefix(b"cmdline_url=")));
        if let Some(reported) = reported {
            let command = String::from_utf8_lossy(&percent_decode(reported)).into_owned();
            let plain = |c: &char| !c.is_control() || matches!(c, '\n' | '\t');
            self.commands
                .remember(&command.chars().filter(plain).collect::<String>());
            return;
        }
        if let Some(from) = from.filter(|_| !self.alt())
            && let Some(command) = self.typed(from)
        {
            self.commands.remember(&command);
        }
    }

    /// Returns the text from `from` to the cursor, which is usually at the start of the next line.
    fn typed(&self, from: Pos) -> Option<String> {
        let line = self.cursor_line();
        let col = u16::try_from(self.term.grid().cursor.point.column.0).unwrap_or(u16::MAX);
        let to = match col.checked_sub(1) {
            Some(col) => Pos { line, col },
            None => Pos {
                line: line.checked_sub(1)?,
                col: u16::MAX,
            },
        };
        if to < from || to.line - from.line >= ROWS_MAX {
            return None;
        }
        let text = self.text_range(from, to, Shape::Stream);
        let (first, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
        // Text that follows a gap and reaches the right edge is a right-aligned prompt.
        let reaches = usize::from(from.col) + first.width() + 2 >= self.dims.cols;
        let own = match first.rfind(GAP).filter(|_| reaches && !self.wrapped(from.line)) {
            Some(gap) => first[..gap].trim_end(),
            None => first,
        };
        Some(format!("{own}{rest}"))
    }
}
