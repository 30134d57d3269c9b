//! A per-pack Bloom filter of words (Bloom, CACM 13(7), 1970), for finding identifiers.
//!
//! Almost every pack contains every three-digit trigram, so trigrams cannot rule out an order number or a trace ID. A
//! *word* is a run of ASCII letters and digits plus the byte before it. Long words are also indexed in 8-byte blocks,
//! for searches that omit the surrounding text.

/// With these parameters the false positive rate is 0.4%.
const BITS_PER_KEY: usize = 12;
const PROBES: u64 = 6;
const BLOCK: usize = 8;
/// The sentinel before and after a text.
pub(crate) const EDGE: u8 = 0;

/// FNV-1a. The hash is part of the file format.
fn key(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}

/// Returns the runs of letters and digits, each with its offset.
fn runs(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let all = text.split(|b| !b.is_ascii_alphanumeric());
    all.scan(0, |at, run| Some((std::mem::replace(at, *at + run.len() + 1), run)))
        .filter(|(_, run)| !run.is_empty())
}

/// Returns the keys of the words that both start and end inside `text`.
pub(crate) fn whole(text: &[u8]) -> impl Iterator<Item = u32> {
    runs(text)
        .filter(|(at, run)| *at > 0 && at + run.len() < text.len())
        .map(|(at, run)| key(&text[at - 1..at + run.len()]))
}

/// Returns the block keys of the text's longest run, as one list per alignment. A pack that contains the text has all
/// keys of one list. Empty if the run is too short to cover a block in every alignment.
pub(crate) fn blocks(text: &[u8]) -> Vec<Vec<u32>> {
    let longest = runs(text).map(|(_, run)| run).max_by_key(|run| run.len());
    let ways = |run: &[u8]| {
        (0..BLOCK)
            .map(|skip| {
                run[skip..]
                    .as_chunks::<BLOCK>()
                    .0
                    .iter()
                    .map(|block| key(block))
                    .collect()
            })
            .collect()
    };
    longest
        .filter(|run| run.len() >= 2 * BLOCK - 1)
        .map(ways)
        .unwrap_or_default()
}

fn bit_indexes(key: u32, bytes: usize) -> impl Iterator<Item = usize> {
    // Double hashing (Kirsch and Mitzenmacher, ESA 2006).
    let [first, step] =
        [0x9e37_79b9_7f4a_7c15_u64, 0xbf58_476d_1ce4_e5b9].map(|odd| odd.wrapping_mul(key.into()) >> 32);
    (0..PROBES).map(move |n| ((first + n * step) % (8 * bytes as u64)) as usize)
}

/// Returns whether the filter may contain `key`. Older recordings have empty filters, which match everything.
pub(crate) fn has(filter: &[u8], key: u32) -> bool {
    filter.is_empty() || bit_indexes(key, filter.len()).all(|at| filter[at / 8] & (1 << (at % 8)) != 0)
}

/// The words of one pack.
#[derive(Default)]
pub(crate) struct WordFilter(Vec<u32>);

impl WordFilter {
    /// Adds the words of a lower-case text that has an [`EDGE`] at both ends.
    pub(crate) fn add(&mut self, text: &[u8]) {
        self.0.extend(whole(text));
        for (_, run) in runs(text).filter(|(_, run)| run.len() >= 2 * BLOCK - 1) {
            self.0.extend(run.as_chunks::<BLOCK>().0.iter().map(|block| key(block)));
        }
    }

    pub(crate) fn filter(&mut self) -> Vec<u8> {
        self.0.sort_unstable();
        self.0.dedup();
        let bytes = self.0.len() * BITS_PER_KEY / 8 + 8;
        let mut filter = vec![0; bytes];
        for at in self.0.iter().flat_map(|key| bit_indexes(*key, bytes)) {
            filter[at / 8] |= 1 << (at % 8);
        }
        filter
    }
}
