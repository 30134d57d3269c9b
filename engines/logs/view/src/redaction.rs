//! Redacts lines where they are split, so that no format, index, filter or query receives a secret.
//!
//! Blocks are redacted as they are read, without a copy of the file. Positions remain offsets in the store.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use qd_logs_entry::internal::decode;
use qd_redact::Redactor;

use crate::split::Split;
use crate::store::Store;
use crate::view::View;

/// The number of bytes before a range that are scanned with it. A private key fits, with a prefix in each line.
const CONTEXT_BYTES: u64 = 16 << 10;

impl View {
    /// Redacts the files and streams that are added from now on, before their lines are parsed or filtered.
    /// Only the first call has an effect. The records of live sources are not redacted.
    pub fn redact_with(&self, redactor: Redactor) {
        self.shared().redactor.get_or_init(|| redactor);
    }
}

/// The end of a redacted line, as an index into the redacted bytes and into the original ones.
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
    for line in split.data[start..].split_inclusive(|byte| *byte == b'\n') {
        ranges.push(start..start + line.len());
        start += line.len();
    }
    ranges
}

/// Replaces the secrets in a split of `store`.
pub(crate) fn redact(split: &mut Split, store: &Store, redactor: &Redactor) -> io::Result<()> {
    if split.lines.is_empty() {
        return Ok(());
    }
    let context = split.offset.min(CONTEXT_BYTES) as usize;
    let mut text = vec![0; context];
    store.read_at(&mut text, split.offset - context as u64)?;
    text.extend_from_slice(&split.data);
    let secrets = redactor.by_line(&text);
    let (mut data, mut copied) = (Vec::new(), 0);
    for line in visible_lines(split) {
        let Some(redacted) = secrets.redact(context + line.start..context + line.end) else {
            continue;
        };
        data.extend_from_slice(&split.data[copied..line.start]);
        data.extend(redacted);
        copied = line.end;
        split.shifts.0.push(Shift {
            redacted: data.len() as u32,
            original: line.end as u32,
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
