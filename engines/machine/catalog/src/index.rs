//! Finds the candidates among all phrases for each offset of a text.
//!
//! Building an Aho-Corasick automaton for a thousand phrases would delay the first screen. This table takes one
//! insertion for each phrase, and most offsets of a line find an empty bucket.

use crate::message::{MIN_PHRASE_BYTES, Message};

/// About four buckets for each built-in phrase keep collisions rare.
const BUCKET_BITS: u32 = 13;
/// The multiplier of Fibonacci hashing.
const GOLDEN_RATIO: u32 = 0x9e37_79b1;

/// The positions of a message, and of one of its phrases.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PhraseId {
    pub(crate) message: usize,
    pub(crate) phrase: usize,
}

#[derive(Debug)]
pub(crate) struct PhraseIndex(Vec<Vec<PhraseId>>);

impl PhraseIndex {
    pub(crate) fn new(messages: &[Message]) -> Self {
        let mut buckets = vec![Vec::new(); 1 << BUCKET_BITS];
        for (message, entry) in messages.iter().enumerate() {
            for (phrase, words) in entry.phrases.iter().enumerate() {
                buckets[bucket(words.text.as_bytes())].push(PhraseId { message, phrase });
            }
        }
        Self(buckets)
    }

    /// Passes each offset of a text in lower case with each phrase that may start there.
    pub(crate) fn for_each_candidate(&self, text: &[u8], mut visit: impl FnMut(usize, PhraseId)) {
        for (offset, start) in text.windows(MIN_PHRASE_BYTES).enumerate() {
            for id in &self.0[bucket(start)] {
                visit(offset, *id);
            }
        }
    }
}

fn bucket(start: &[u8]) -> usize {
    let key = u32::from_le_bytes([start[0], start[1], start[2], 0]);
    (key.wrapping_mul(GOLDEN_RATIO) >> (u32::BITS - BUCKET_BITS)) as usize
}
