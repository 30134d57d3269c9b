//! Records as bytes: one behind the other, each with its length, the whole compressed.

use std::io::{Read as _, Write as _};

use memchr::memmem;
use qd_core::Record;
use qd_core::courtesy::giving_way;

/// What a pack may have uncompressed: more is never written, and not believed when read.
pub(crate) const MOST: usize = 32 << 20;

/// A record of more bytes than this is left out.
pub(crate) const RECORD_MOST: usize = 1 << 20;

/// Puts a record behind those that are there; says whether it was small enough.
pub(crate) fn push(raw: &mut Vec<u8>, record: &Record) -> bool {
    let start = raw.len();
    raw.extend_from_slice(&[0; 4]);
    let written = postcard::to_io(record, &mut *raw).is_ok();
    let len = raw.len() - start - 4;
    if !written || len > RECORD_MOST {
        raw.truncate(start);
        return false;
    }
    raw[start..start + 4].copy_from_slice(&(len as u32).to_le_bytes());
    true
}

/// The records of uncompressed bytes; it ends where they make no sense any more.
pub(crate) fn records(raw: &[u8]) -> impl Iterator<Item = Record> + '_ {
    records_with(raw, "")
}

/// The same without most of those that do not have a piece of lower-case ASCII, in either case: they are not decoded.
pub(crate) fn records_with<'a>(raw: &'a [u8], clue: &str) -> impl Iterator<Item = Record> + use<'a> {
    let hits = (!clue.is_empty()).then(|| {
        let lower = raw.to_ascii_lowercase();
        // The long s and the Kelvin sign are cases of letters of ASCII.
        let mut ends: Vec<usize> = [clue, "\u{17f}", "\u{212a}"]
            .into_iter()
            .flat_map(|needle| memmem::find_iter(&lower, needle).map(|at| at + needle.len()))
            .collect();
        ends.sort_unstable();
        ends
    });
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
        .map_while(|span| postcard::from_bytes(raw.get(span)?).ok())
}

/// Compresses: quickly, since most of what is written is never read.
pub(crate) fn squeeze(raw: &[u8]) -> Vec<u8> {
    const STEP: usize = 64 << 10;
    let write = || {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
        encoder.include_checksum(true)?;
        encoder.set_pledged_src_size(Some(raw.len() as u64))?;
        giving_way(raw.chunks(STEP)).try_for_each(|part| encoder.write_all(part))?;
        encoder.finish()
    };
    // Writing to memory fails only without memory.
    write().unwrap_or_default()
}

/// Uncompresses, at most [`MOST`] bytes; what is damaged gives what comes before the damage.
pub(crate) fn unsqueeze(packed: &[u8]) -> Vec<u8> {
    let size = zstd::zstd_safe::get_frame_content_size(packed)
        .ok()
        .flatten()
        .filter(|size| *size <= MOST as u64);
    if let Some(raw) = size.and_then(|size| zstd::bulk::decompress(packed, size as usize).ok()) {
        return raw;
    }
    let mut raw = Vec::new();
    // Bit 2 of the frame header announces a checksum (RFC 8878). Bytes that failed it are not to be trusted.
    let has_checksum = packed.get(4).is_some_and(|descriptor| descriptor & 4 != 0);
    if !(has_checksum && size.is_some())
        && let Ok(d) = zstd::stream::read::Decoder::new(packed)
    {
        let _ = d.take(MOST as u64).read_to_end(&mut raw);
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
        let back = unsqueeze(&squeeze(&raw));
        assert_eq!(records(&back).collect::<Vec<_>>(), made);
        assert_eq!(records(&back[..back.len() - 1]).count(), 49);
    }

    proptest! {
        #[test]
        fn bytes_of_a_stranger_do_no_harm(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = records(&bytes).count();
            let _ = records(&unsqueeze(&bytes)).count();
        }
    }
}
