//! Records as bytes: one behind the other, each with its length, the whole compressed.

use std::io::Read as _;

use qd_core::Record;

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
pub(crate) fn records(mut raw: &[u8]) -> impl Iterator<Item = Record> + '_ {
    std::iter::from_fn(move || {
        let (len, rest) = raw.split_first_chunk::<4>()?;
        let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        raw = rest;
        postcard::from_bytes(bytes).ok()
    })
}

/// Compresses: quickly, since most of what is written is never read.
pub(crate) fn squeeze(raw: &[u8]) -> Vec<u8> {
    // Writing to memory fails only without memory.
    zstd::bulk::compress(raw, 1).unwrap_or_default()
}

/// Uncompresses, at most [`MOST`] bytes; what is damaged gives what comes before the damage.
pub(crate) fn unsqueeze(packed: &[u8]) -> Vec<u8> {
    let mut raw = Vec::new();
    if let Ok(d) = zstd::stream::read::Decoder::new(packed) {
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
