//! Reads the rest of an entry that spans more than two blocks, such as the stack trace of an endless recursion.

use qd_logs_entry::internal::{CONTINUES, MAX_TRACE_BYTES, NONE};

use crate::block::{BLOCK, Lines};
use crate::mask::{leading, text};
use crate::source::{Kind, Source};

/// Returns whether the last entry of a block may continue beyond the next block, if that is given.
#[inline]
pub(crate) fn may_continue(lines: &Lines, next: Option<&Lines>) -> bool {
    match next {
        Some(next) => next.list.iter().all(|line| line.format == CONTINUES),
        // One line may cover the whole of the next block.
        None => {
            lines.records.is_empty()
                && lines.store_len() > BLOCK
                && lines.offset % BLOCK + lines.store_len() >= 2 * BLOCK
        }
    }
}

/// Returns the lines after a block that continue its last entry, if there are any.
pub(crate) fn continuation(source: &Source, lines: &Lines) -> Option<String> {
    let Kind::File(store) = &source.kind else { return None };
    let (store, len) = (store.load(), source.index().len);
    let mut reader = source.reader(&store, &lines.profile, NONE);
    reader.resume(lines.last_entry);
    let end = len.min(lines.last_entry.start()? + MAX_TRACE_BYTES);
    let mut parts = Vec::new();
    for block in lines.offset / BLOCK + 1..end.div_ceil(BLOCK) {
        // An error is reported when that block itself is read.
        let Ok(next) = Lines::read(&store, &mut reader, block, len) else {
            break;
        };
        let count = leading(&next);
        parts.extend((count > 0).then(|| text(&next, 0..count).into_owned()));
        if count < next.list.len() {
            break;
        }
    }
    (!parts.is_empty()).then(|| parts.join("\n"))
}

/// Returns the block that starts the entry of a block's leading lines, unless these and the previous block hold all of it.
pub(crate) fn first_block(source: &Source, lines: &Lines) -> Option<Lines> {
    let first = lines.continued_from? / BLOCK;
    let is_long = first + 1 < lines.offset / BLOCK || leading(lines) == lines.list.len();
    let head = is_long.then(|| source.load(&source.index(), first))?.ok()?;
    (!head.list.is_empty()).then_some(head)
}
