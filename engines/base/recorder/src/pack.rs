//! The encoding of a pack of records: length-prefixed postcard values, compressed together with zstd.

use std::io::{Read as _, Write as _};

use memchr::memmem;
use qd_core::input_priority::yielding;
use qd_core::{Record, Timestamp};

use crate::record_view::RecordView;

/// Maximum uncompressed size of a pack. Readers do not trust a larger declared size.
pub(crate) const MAX_PACK_BYTES: usize = 32 << 20;

/// Larger records are dropped.
pub(crate) const MAX_RECORD_BYTES: usize = 1 << 20;

/// Appends a record. Returns false if it is too large.
pub(crate) fn push(raw: &mut Vec<u8>, record: &Record) -> bool {
    let start = raw.len();
    raw.extend_from_slice(&[0; 4]);
    let written = postcard::to_extend(record, raw).is_ok();
    let len = raw.len() - start - 4;
    if !written || len > MAX_RECORD_BYTES {
        raw.truncate(start);
        return false;
    }
    raw[start..start + 4].copy_from_slice(&(len as u32).to_le_bytes());
    true
}

/// Decodes one of the [`encoded`] records.
pub(crate) fn decode(bytes: &[u8]) -> Option<Record> {
    postcard::from_bytes(bytes).ok()
}

/// Decodes the records of an uncompressed pack, stopping at the first invalid one.
pub(crate) fn records(raw: &[u8]) -> impl Iterator<Item = Record> + '_ {
    encoded(raw, "").map_while(decode)
}

/// Returns the timestamps of [`records`], without building the records.
pub(crate) fn timestamps(raw: &[u8]) -> impl Iterator<Item = Timestamp> + '_ {
    let mut view = RecordView::default();
    encoded(raw, "").map_while(move |bytes| match view.parse(bytes) {
        Some(view) => view.is_valid().then(|| view.wall()),
        None => decode(bytes).map(|record| record.wall()),
    })
}

/// Splits an uncompressed pack into encoded records. Skips most records that lack `clue`, which is lower-case ASCII and
/// matched case-insensitively.
pub(crate) fn encoded<'a>(raw: &'a [u8], clue: &str) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let hits = (!clue.is_empty()).then(|| clue_ends(raw, clue));
    let mut end = 0;
    let spans = std::iter::from_fn(move || {
        let (len, _) = raw.get(end..)?.split_first_chunk::<4>()?;
        let start = end + 4;
        end = start + u32::from_le_bytes(*len) as usize;
        Some(start..end)
    });
    spans
        .filter(move |span| {
            hits.as_ref().is_none_or(|ends| {
                ends.get(ends.partition_point(|end| *end <= span.start))
                    .is_some_and(|end| *end <= span.end)
            })
        })
        .map_while(|span| raw.get(span))
}

/// Returns the sorted offsets at which `clue` ends in any case, or a letter that could be a part of it.
fn clue_ends(raw: &[u8], clue: &str) -> Vec<usize> {
    // A copy of the whole pack would cost a page fault for every page.
    const STEP: usize = 16 << 10;
    // The long s and the Kelvin sign case-fold to ASCII letters.
    let finders = [clue, "\u{17f}", "\u{212a}"].map(memmem::Finder::new);
    let overlap = clue.len().max('\u{212a}'.len_utf8());
    let (mut lower, mut ends) = (Vec::new(), Vec::new());
    for start in (0..raw.len()).step_by(STEP) {
        lower.clear();
        lower.extend_from_slice(&raw[start..raw.len().min(start + STEP + overlap)]);
        lower.make_ascii_lowercase();
        for finder in &finders {
            ends.extend(finder.find_iter(&lower).map(|at| start + at + finder.needle().len()));
        }
    }
    ends.sort_unstable();
    ends
}

/// Compresses at a fast level, since most data is never read.
pub(crate) fn compress(raw: &[u8]) -> Vec<u8> {
    const STEP: usize = 64 << 10;
    let write = || {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
        encoder.include_checksum(true)?;
        encoder.set_pledged_src_size(Some(raw.len() as u64))?;
        yielding(raw.chunks(STEP)).try_for_each(|part| encoder.write_all(part))?;
        encoder.finish()
    };
    // Writing to a `Vec` only fails when out of memory.
    write().unwrap_or_default()
}

/// Decompresses at most [`MAX_PACK_BYTES`] bytes. For corrupt input without a checksum, returns the part before the corruption.
pub(crate) fn decompress(packed: &[u8]) -> Vec<u8> {
    let size = zstd::zstd_safe::get_frame_content_size(packed)
        .ok()
        .flatten()
        .filter(|size| *size <= MAX_PACK_BYTES as u64);
    if let Some(raw) = size.and_then(|size| zstd::bulk::decompress(packed, size as usize).ok()) {
        return raw;
    }
    let mut raw = Vec::new();
    // Bit 2 of the frame header announces a checksum (RFC 8878). Bytes that failed it are not to be trusted.
    let has_checksum = packed.get(4).is_some_and(|descriptor| descriptor & 4 != 0);
    if !(has_checksum && size.is_some())
        && let Ok(d) = zstd::stream::read::Decoder::new(packed)
    {
        let _ = d.take(MAX_PACK_BYTES as u64).read_to_end(&mut raw);
    }
    raw
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use qd_core::{Instant, Severity, SourceId};

    #[test]
    fn records_come_back_and_a_cut_costs_the_last() {
        let mut raw = Vec::new();
        let made: Vec<Record> = (0..50u32)
            .map(|n| {
                Record::build(&SourceId::new("web"), Instant::default(), Severity::Error)
                    .field("n", n)
                    .body(format!("line {n}"))
                    .finish()
            })
            .collect();
        assert!(made.iter().all(|r| push(&mut raw, r)));
        let back = decompress(&compress(&raw));
        assert_eq!(records(&back).collect::<Vec<_>>(), made);
        assert_eq!(records(&back[..back.len() - 1]).count(), 49);
    }

    #[test]
    fn a_clue_is_found_across_the_steps_of_its_search() {
        for start in (16 << 10) - 8..(16 << 10) + 8 {
            let raw = [&vec![b' '; start][..], b"Order "].concat();
            assert_eq!(clue_ends(&raw, "order").first(), Some(&(start + 5)));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = records(&bytes).count();
            let framed = [&(bytes.len() as u32).to_le_bytes(), bytes.as_slice()].concat();
            let _ = timestamps(&framed).count();
            let _ = records(&decompress(&bytes)).count();
        }
    }
}
