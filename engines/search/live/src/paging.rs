//! Loads a page of results, reading each row's text from the current contents of its haystack.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::{CompiledQuery, Entry, Haystack, Position, Results, Source, results::Group};

/// The most bytes of a line that are shown.
const MAX_LINE_BYTES: usize = 1024;
/// Bytes before the first match that are shown when it is far to the right.
const BEFORE: u64 = 60;
/// The most bytes that are read around a line for its context, in each direction.
const MAX_CONTEXT_BYTES: u64 = 16 * 1024;
const MAX_MARKS: usize = 200;

/// The part of the result list to load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// The first row.
    pub top: Position,
    /// The number of rows. A page may have more, so that a line keeps its context.
    pub rows: usize,
    /// Lines of context before and after each.
    pub context: u8,
    /// Haystacks of which only the heading is shown.
    pub folded: Arc<BTreeSet<u32>>,
}

/// A row with its text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    /// The heading of a haystack.
    Heading {
        /// The haystack.
        group: Group,
        /// The display name.
        title: String,
        /// Whether its lines are hidden.
        folded: bool,
    },
    /// A line that matches.
    Line {
        /// The position in the list.
        place: Position,
        /// The location in the haystack.
        entry: Entry,
        /// The text or part of it. Invalid UTF-8 is replaced.
        text: String,
        /// Whether the start of the line is omitted.
        cut: bool,
        /// The matches, as byte ranges of the text. Empty if the line has changed since the search.
        marks: Vec<Range<usize>>,
    },
    /// A line of context.
    Context {
        /// The haystack.
        group: u32,
        /// Its number.
        line: u64,
        /// Its text, or the beginning of it.
        text: String,
    },
    /// Lines are left out here.
    Gap,
    /// The haystack cannot be read now.
    Gone {
        /// The line's position in the list.
        place: Position,
        /// The former location in the haystack.
        entry: Entry,
        /// The error message.
        why: String,
    },
}

impl Row {
    /// Returns the row's position in the list. Context lines and gaps have none.
    #[must_use]
    pub const fn place(&self) -> Option<Position> {
        match self {
            Self::Heading { group, .. } => Some(Position {
                group: group.id,
                line: None,
            }),
            Self::Line { place, .. } | Self::Gone { place, .. } => Some(*place),
            Self::Context { .. } | Self::Gap => None,
        }
    }
}

/// A loaded part of the result list.
#[derive(Debug, Clone)]
pub struct Page {
    /// The request that produced it.
    pub look: PageRequest,
    /// The rows, from `look.top` on.
    pub rows: Vec<Row>,
}

/// A haystack's encoding, which determines how offsets are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Plain,
    /// UTF-8 with a byte order mark, which offsets exclude.
    Utf8Mark,
    /// UTF-16: offsets are those of the decoded text.
    Utf16,
}

/// Random access to a haystack's decoded text.
struct TextReader<'a> {
    hay: &'a dyn Haystack,
    code: Encoding,
}

impl<'a> TextReader<'a> {
    fn new(hay: &'a dyn Haystack) -> io::Result<Self> {
        let mut head = Vec::new();
        hay.open(0)?.take(3).read_to_end(&mut head)?;
        let code = match head.as_slice() {
            [0xef, 0xbb, 0xbf] => Encoding::Utf8Mark,
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Encoding::Utf16,
            _ => Encoding::Plain,
        };
        Ok(Self { hay, code })
    }

    /// Reads `n` bytes of decoded text from offset `at`.
    fn read(&self, at: u64, n: u64) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        match self.code {
            Encoding::Plain => self.hay.open(at)?.take(n).read_to_end(&mut out)?,
            Encoding::Utf8Mark => self.hay.open(at + 3)?.take(n).read_to_end(&mut out)?,
            Encoding::Utf16 => {
                let raw = self.hay.open(0)?;
                let mut text = DecodeReaderBytesBuilder::new()
                    .bom_override(true)
                    .strip_bom(true)
                    .build(raw);
                io::copy(&mut (&mut text).take(at), &mut io::sink())?;
                text.take(n).read_to_end(&mut out)?
            }
        };
        Ok(out)
    }
}

/// Returns up to `bound` bytes of a haystack's decoded text, and whether there is more.
pub fn whole(hay: &dyn Haystack, bound: u64) -> io::Result<(Vec<u8>, bool)> {
    let mut bytes = TextReader::new(hay)?.read(0, bound + 1)?;
    let more = bytes.len() as u64 > bound;
    bytes.truncate(usize::try_from(bound).unwrap_or(usize::MAX));
    Ok((bytes, more))
}

/// Returns the start of a matching line, or an empty string if it can no longer be read.
#[must_use]
pub fn text_of(hay: &dyn Haystack, entry: Entry) -> String {
    let bytes = TextReader::new(hay).and_then(|o| o.read(entry.offset, MAX_LINE_BYTES as u64));
    let bytes = bytes.unwrap_or_default();
    let end = memchr::memchr(b'\n', &bytes).unwrap_or(bytes.len());
    to_text(trimmed(bytes.get(..end).unwrap_or_default()), &[]).0
}

/// The bytes of a line without its end.
fn trimmed(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Bytes as text, with ranges of the bytes as ranges of the text.
fn to_text(bytes: &[u8], marks: &[Range<usize>]) -> (String, Vec<Range<usize>>) {
    let mut text = String::with_capacity(bytes.len());
    let mut at = 0;
    let mut out = Vec::with_capacity(marks.len());
    let mut upto = |text: &mut String, to: usize| {
        let to = to.clamp(at, bytes.len());
        text.push_str(&String::from_utf8_lossy(bytes.get(at..to).unwrap_or_default()));
        at = to;
        text.len()
    };
    for m in marks {
        let from = upto(&mut text, m.start);
        let to = upto(&mut text, m.end);
        out.push(from..to);
    }
    upto(&mut text, bytes.len());
    (text, out)
}

fn line_row(opened: &TextReader<'_>, compiled: &CompiledQuery, place: Position, entry: Entry) -> Row {
    let skip = if entry.column > MAX_LINE_BYTES as u64 / 2 {
        entry.column - BEFORE
    } else {
        0
    };
    let bytes = match opened.read(entry.offset + skip, MAX_LINE_BYTES as u64) {
        Ok(b) => b,
        Err(e) => {
            return Row::Gone {
                place,
                entry,
                why: e.to_string(),
            };
        }
    };
    let end = memchr::memchr(b'\n', &bytes).map_or(bytes.len(), |i| i + 1);
    let line = trimmed(bytes.get(..end).unwrap_or_default());
    let (text, marks) = to_text(line, &compiled.marks(line, MAX_MARKS));
    Row::Line {
        place,
        entry,
        text,
        cut: skip > 0,
        marks,
    }
}

/// The lines before and after one, the nearest first.
fn around(opened: &TextReader<'_>, entry: Entry, n: u8) -> io::Result<(Vec<String>, Vec<String>)> {
    let text = |l: &[u8]| {
        let l = trimmed(l);
        to_text(l.get(..MAX_LINE_BYTES.min(l.len())).unwrap_or_default(), &[]).0
    };
    let from = entry.offset.saturating_sub(MAX_CONTEXT_BYTES);
    let head = opened.read(from, entry.offset - from)?;
    let mut before: Vec<&[u8]> = head.split_inclusive(|b| *b == b'\n').collect();
    if from > 0 && !before.is_empty() {
        // The first line may be partial.
        before.remove(0);
    }
    let before = before.iter().rev().take(n.into()).map(|l| text(l)).collect();
    let tail = opened.read(entry.offset, MAX_CONTEXT_BYTES)?;
    let after = tail
        .split_inclusive(|b| *b == b'\n')
        .skip(1)
        .take(n.into())
        .map(text)
        .collect();
    Ok((before, after))
}

/// Loads the requested rows. This blocks on file I/O.
#[must_use]
pub fn page(results: &Results, sources: &[Arc<dyn Source>], compiled: &CompiledQuery, look: PageRequest) -> Page {
    let mut rows = Vec::new();
    let mut group = results.group(look.top.group);
    let mut from = look.top.line;
    while let Some(g) = group {
        if rows.len() >= look.rows {
            break;
        }
        let source = sources.get(usize::from(g.source));
        let folded = look.folded.contains(&g.id);
        if from.is_none() {
            rows.push(Row::Heading {
                title: source.map_or_else(String::new, |s| s.title(&g.name)),
                group: g.clone(),
                folded,
            });
        }
        if !folded {
            let hay = source.and_then(|s| s.again(&g.name));
            lines_of(
                results,
                hay.as_deref(),
                compiled,
                &look,
                &g,
                from.unwrap_or(0),
                &mut rows,
            );
        }
        from = None;
        group = results.neighbour(g.id, true);
    }
    Page { look, rows }
}

fn lines_of(
    results: &Results,
    hay: Option<&dyn Haystack>,
    compiled: &CompiledQuery,
    look: &PageRequest,
    g: &Group,
    from: u32,
    rows: &mut Vec<Row>,
) {
    let room = look.rows.saturating_sub(rows.len());
    let entries = results.entries(g.id, from, room);
    let opened = match hay.map(TextReader::new) {
        Some(Ok(o)) => Ok(o),
        Some(Err(e)) => Err(e.to_string()),
        None => Err("no longer exists".to_owned()),
    };
    // Lines up to here are on the page.
    let mut shown = 0u64;
    for (i, entry) in entries.iter().enumerate() {
        let index = from.saturating_add(u32::try_from(i).unwrap_or(u32::MAX));
        let place = Position {
            group: g.id,
            line: Some(index),
        };
        let opened = match &opened {
            Ok(o) => o,
            Err(why) => {
                rows.push(Row::Gone {
                    place,
                    entry: *entry,
                    why: why.clone(),
                });
                continue;
            }
        };
        if look.context == 0 {
            rows.push(line_row(opened, compiled, place, *entry));
            continue;
        }
        let (before, after) = around(opened, *entry, look.context).unwrap_or_default();
        let first = entry.line.saturating_sub(before.len() as u64).max(shown + 1);
        if shown > 0 && first > shown + 1 {
            rows.push(Row::Gap);
        }
        for (n, text) in before.into_iter().enumerate().rev() {
            let line = entry.line.saturating_sub(n as u64 + 1);
            if line >= first {
                rows.push(Row::Context {
                    group: g.id,
                    line,
                    text,
                });
            }
        }
        rows.push(line_row(opened, compiled, place, *entry));
        shown = entry.line;
        let next = entries.get(i + 1).map_or(u64::MAX, |e| e.line);
        for (n, text) in after.into_iter().enumerate() {
            let line = entry.line + n as u64 + 1;
            if line < next {
                rows.push(Row::Context {
                    group: g.id,
                    line,
                    text,
                });
                shown = line;
            }
        }
        if rows.len() >= look.rows {
            return;
        }
    }
}
