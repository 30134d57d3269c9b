//! Folded stacks, the text format of flamegraph.pl and speedscope: `caller;callee COUNT` on each line.
//!
//! The format has no quoting. Characters that would change a line's meaning are written as `\xNN` and restored on
//! import.

use std::{
    borrow::Cow,
    fmt::Write as _,
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    path::Path,
};

use rustix::fs::{Mode, OFlags};

use crate::{CallTree, NodeId};

const MAX_LINE_BYTES: u64 = 4 << 20;

/// An error in a file of folded stacks.
#[derive(Debug, thiserror::Error)]
pub enum FoldedError {
    /// The input cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line is malformed.
    #[error("invalid folded stack on line {line}: {reason}")]
    Invalid {
        /// The line number, from 1.
        line: u64,
        /// The cause.
        reason: &'static str,
    },
}

fn is_escapable(c: char) -> bool {
    c.is_control() || matches!(c, ';' | '\\' | ' ' | '#')
}

fn escape(name: &str, out: &mut String) {
    for (index, c) in name.char_indices() {
        let rest = &name[index + c.len_utf8()..];
        let needs_escape = match c {
            '\\' => rest.starts_with('x'),
            '#' => index == 0,
            // Readers trim lines, and flamegraph.pl takes a second number at the end for a differential count.
            ' ' => index == 0 || rest.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.'),
            _ => is_escapable(c),
        };
        if needs_escape {
            let _ = write!(out, "\\x{:02x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
}

fn unescape(name: &str) -> Cow<'_, str> {
    if !name.contains("\\x") {
        return name.into();
    }
    let mut parts = name.split("\\x");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.get(..2).filter(|d| d.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let code = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match code.map(char::from).filter(|c| is_escapable(*c)) {
            Some(c) => text.extend([c].into_iter().chain(part[2..].chars())),
            None => text.extend(["\\x", part]),
        }
    }
    text.into()
}

impl CallTree {
    /// Writes one line for each distinct stack, ordered by name. The output has no control characters but newlines.
    pub fn write_folded(&self, mut out: impl Write) -> io::Result<()> {
        let mut line = String::new();
        // Each entry has the length of its callers' text.
        let mut pending = vec![(NodeId::ROOT, 0)];
        while let Some((id, length)) = pending.pop() {
            line.truncate(length);
            if id != NodeId::ROOT {
                escape(&self.function(id).name, &mut line);
                if let count @ 1.. = self.node(id).self_samples {
                    writeln!(out, "{line} {count}")?;
                }
                line.push(';');
            }
            let mut children = self.children(id);
            children.sort_unstable_by(|a, b| self.function(*b).name.cmp(&self.function(*a).name));
            pending.extend(children.into_iter().map(|child| (child, line.len())));
        }
        out.flush()
    }

    /// Reads a file of folded stacks. A pipe or a device is refused, since reading it might never end.
    pub fn from_folded_file(path: &Path) -> Result<Self, FoldedError> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty()).map_err(io::Error::from)?);
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("not a regular file").into());
        }
        Self::from_folded(BufReader::new(file))
    }

    /// Reads folded stacks. Empty lines and those that start with `#` are skipped, and invalid UTF-8 is replaced.
    pub fn from_folded(mut input: impl BufRead) -> Result<Self, FoldedError> {
        let (mut tree, mut bytes) = (Self::default(), Vec::new());
        for line in 1.. {
            let invalid = |reason| FoldedError::Invalid { line, reason };
            bytes.clear();
            match input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes)? as u64 {
                0 => break,
                MAX_LINE_BYTES => return Err(invalid("the line is longer than 4 MiB")),
                _ => {}
            }
            let text = String::from_utf8_lossy(bytes.trim_ascii_end());
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let (stack, count) = text
                .rsplit_once([' ', '\t'])
                .and_then(|(stack, count)| Some((stack, count.parse::<u64>().ok()?)))
                .ok_or(invalid("expected frames separated by `;`, a space and a whole number"))?;
            if tree.samples().checked_add(count).is_none() {
                return Err(invalid("the sum of the counts is too large"));
            }
            tree.add(&Vec::from_iter(stack.trim_ascii().split(';').map(unescape)), count);
        }
        Ok(tree)
    }
}
