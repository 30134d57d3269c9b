//! Redacts lines where they are split, so that no format, index, filter or query receives a secret.
//!
//! Blocks are redacted as they are read, without a copy of the file. Positions remain offsets in the store.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use memchr::{memchr, memmem};
use qd_logs_entry::Format;
use qd_logs_entry::internal::{columns, decode};
use qd_redact::{MARKER, Redactor};

use crate::split::Split;
use crate::store::Store;
use crate::view::View;

/// The number of bytes before a range that are scanned with it. A private key fits, with a prefix in each line.
const CONTEXT_BYTES: u64 = 16 << 10;
/// A NUL in a string of JSON, as in Docker's log of a program that writes UTF-16.
const ESCAPED_NUL: &str = r"\u0000";

impl View {
    /// Redacts the files and streams that are added from now on, before their lines are parsed or filtered.
    /// Only the first call has an effect. The records of live sources are not redacted.
    pub fn redact_with(&self, redactor: Redactor) {
        self.shared().settings.init_redactor(|| redactor.with_known_values());
    }
}

/// The end of a redacted part, as an index into the redacted bytes and into the original ones.
#[derive(Debug, Clone, Copy)]
struct Shift {
    redacted: u32,
    original: u32,
}

/// Converts the boundaries of lines between redacted and original bytes.
#[derive(Debug, Clone, Default)]
pub(crate) struct OffsetMap(Vec<Shift>);

impl OffsetMap {
    #[inline]
    pub(crate) fn original(&self, index: u32) -> u32 {
        let before = &self.0[..self.0.partition_point(|shift| shift.redacted <= index)];
        before
            .last()
            .map_or(index, |shift| shift.original + (index - shift.redacted))
    }

    fn redacted(&self, index: u32) -> u32 {
        let before = &self.0[..self.0.partition_point(|shift| shift.original <= index)];
        before
            .last()
            .map_or(index, |shift| shift.redacted + (index - shift.original))
    }

    /// Returns the map of the bytes from `first` on. No redacted line may precede that index.
    pub(crate) fn starting_at(&self, first: u32) -> OffsetMap {
        let rebase = |shift: &Shift| Shift {
            redacted: shift.redacted - first,
            original: shift.original - first,
        };
        OffsetMap(self.0.iter().map(rebase).collect())
    }
}

/// Returns the ranges of a split's lines, and of the later lines that a format may look ahead to.
fn visible_lines(split: &Split) -> Vec<Range<usize>> {
    let mut ranges = Vec::from_iter(split.lines.iter().map(|line| line.start as usize..line.end as usize));
    let mut start = split.lines.last().map_or(split.data.len(), |line| line.next as usize);
    for line in split.data[start..].split(|byte| *byte == b'\n') {
        ranges.push(start..start + line.trim_ascii_end().len());
        start += line.len() + 1;
    }
    ranges
}

/// A line, or a part of one, that is redacted by itself.
struct Part {
    range: Range<usize>,
    /// Whether it is a column whose name announces a secret.
    is_secret: bool,
}

/// Splits a line of `text` at its secret columns and at the separators of CSV, which become line feeds. A secret in
/// one cell would otherwise take the following cells with it.
fn split_columns(format: &Format, text: &mut [u8], line: Range<usize>, parts: &mut Vec<Part>) {
    let columns = columns(format, &text[line.clone()]);
    let mut start = line.start;
    let mut add = |range, is_secret| parts.push(Part { range, is_secret });
    for (span, is_secret) in columns {
        let cell = line.start + span.start..line.start + span.end;
        if cell.start < start {
            continue;
        }
        if is_secret {
            add(start..cell.start, false);
            add(cell.clone(), true);
            start = cell.end;
        }
        if cell.end < line.end && matches!(text[cell.end], b',' | b';') {
            text[cell.end] = b'\n';
            add(start..cell.end, false);
            start = cell.end + 1;
        }
    }
    add(start..line.end, false);
}

/// Returns whether a text has interleaved NULs, also in a string of JSON.
fn is_unredactable(text: &[u8]) -> bool {
    let has_escaped_nuls = || {
        memmem::find(text, ESCAPED_NUL.as_bytes()).is_some()
            && decode::has_interleaved_nuls(decode::text(text).replace(ESCAPED_NUL, "\0").as_bytes())
    };
    decode::has_interleaved_nuls(text) || has_escaped_nuls()
}

/// Removes the lines that contain a NUL, and returns whether there were any. Their bytes become a hole, since formats
/// and searches also read the bytes between lines.
fn remove_lines_with_nuls(split: &mut Split) -> bool {
    let escaped = memmem::Finder::new(ESCAPED_NUL);
    let has_nul = |line: &[u8]| memchr(0, line).is_some() || escaped.find(line).is_some();
    let visible = visible_lines(split);
    let count = split.lines.len();
    (split.lines).retain(|line| !has_nul(&split.data[line.start as usize..line.end as usize]));
    for range in visible {
        if has_nul(&split.data[range.clone()]) {
            split.data[range].fill(0);
        }
    }
    split.lines.len() < count
}

/// Replaces the secrets in a split of `store`. Text with interleaved NULs, in which no secret would be found, is left out.
pub(crate) fn redact(split: &mut Split, store: &Store, redactor: &Redactor) -> io::Result<()> {
    if split.lines.is_empty() {
        return Ok(());
    }
    let context = split.offset.min(CONTEXT_BYTES) as usize;
    let mut text = vec![0; context];
    store.read_at(&mut text, split.offset - context as u64)?;
    text.extend_from_slice(&split.data);
    if is_unredactable(&text) {
        if remove_lines_with_nuls(split) {
            store.decoding.record_unredactable_lines();
        }
        text[context..].copy_from_slice(&split.data);
        split.has_nuls = false;
    }
    let mut parts = Vec::new();
    let column_format = store.column_format.load();
    for line in visible_lines(split) {
        let range = context + line.start..context + line.end;
        match column_format.as_deref() {
            Some(format) => split_columns(format, &mut text, range, &mut parts),
            None => parts.push(Part {
                range,
                is_secret: false,
            }),
        }
    }
    let mut secrets = redactor.by_line(&text);
    if (split.lines.iter()).any(|line| store.secret_context.applies_to(split.text(line))) {
        let range = split.offset..split.offset + split.data.len() as u64;
        let (spans, _) = crate::context_secrets::find(store, range, redactor)?;
        secrets.add(spans.into_iter().map(|span| context + span.start..context + span.end));
    }
    let (mut data, mut copied) = (Vec::new(), 0);
    for Part { range, is_secret } in parts {
        let whole = is_secret.then(|| MARKER.as_bytes().to_vec());
        let Some(redacted) = whole.or_else(|| secrets.redact(range.clone())) else {
            continue;
        };
        data.extend_from_slice(&split.data[copied..range.start - context]);
        data.extend(redacted);
        copied = range.end - context;
        split.shifts.0.push(Shift {
            redacted: data.len() as u32,
            original: copied as u32,
        });
    }
    if copied == 0 {
        return Ok(());
    }
    data.extend_from_slice(&split.data[copied..]);
    split.data = data;
    for line in &mut split.lines {
        [line.start, line.end, line.next] = [line.start, line.end, line.next].map(|index| split.shifts.redacted(index));
    }
    Ok(())
}

/// Returns the text of a line that a container runtime split. A secret may span two of its fragments.
pub(crate) fn joined_text(store: &Store, whole: &[u8]) -> Arc<str> {
    let redact = |redactor: &Redactor| redactor.by_line(whole).redact(0..whole.len());
    let redacted = store.redactor.as_ref().and_then(redact);
    decode::text(redacted.as_deref().unwrap_or(whole)).into()
}
