//! The most frequent values of a field and the number of distinct ones, in bounded memory.

use std::hash::BuildHasher;

use crate::{Estimate, FastMap};

/// The HyperLogLog has 2^12 registers, for a standard error of 1.6 %.
const REGISTER_BITS: u32 = 12;
const REGISTERS: usize = 1 << REGISTER_BITS;
const MAX_TEXT_BYTES: usize = 200;

#[derive(Default)]
struct Slot {
    count: u64,
    /// After an overflow it is stored only once the value repeats, so that unique values allocate nothing.
    text: Option<Box<str>>,
}

/// Exact counts, until there are too many values. The rarer half is then dropped, and counts become lower bounds.
#[derive(Default)]
pub(crate) struct ValueCounter {
    /// By the hash of the value.
    slots: FastMap<u64, Slot>,
    /// A HyperLogLog of the dropped values. It is empty while the counts are exact.
    registers: Vec<u8>,
}

fn record(registers: &mut [u8], hash: u64) {
    let register = &mut registers[hash as usize % REGISTERS];
    *register = (*register).max(hash.leading_zeros() as u8 + 1);
}

impl ValueCounter {
    pub(crate) fn is_exact(&self) -> bool {
        self.registers.is_empty()
    }

    pub(crate) fn add(&mut self, text: &str, count: u64, capacity: usize) {
        let hash = foldhash::quality::FixedState::default().hash_one(text);
        let slot = self.slots.entry(hash).or_default();
        slot.count += count;
        if slot.text.is_none() && (self.registers.is_empty() || slot.count > 1) {
            let kept = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
            slot.text = Some([kept, if kept == text { "" } else { "\u{2026}" }].concat().into());
        }
        self.limit(capacity);
    }

    pub(crate) fn limit(&mut self, capacity: usize) {
        if self.slots.len() <= capacity {
            return;
        }
        self.registers.resize(REGISTERS, 0);
        let mut counts = Vec::from_iter(self.slots.values().map(|slot| slot.count));
        let cutoff = *counts.select_nth_unstable_by(capacity / 2, |a, b| b.cmp(a)).1;
        self.slots.retain(|hash, slot| {
            record(&mut self.registers, *hash);
            slot.count > cutoff
        });
        self.slots.shrink_to(capacity + 1);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.registers
            .resize(self.registers.len().max(other.registers.len()), 0);
        for (own, other) in self.registers.iter_mut().zip(other.registers) {
            *own = other.max(*own);
        }
        for (hash, slot) in other.slots {
            let own = self.slots.entry(hash).or_default();
            own.count += slot.count;
            own.text = own.text.take().or(slot.text);
        }
    }

    pub(crate) fn distinct(&self) -> Estimate {
        let (mut value, is_exact) = (self.slots.len() as f64, self.is_exact());
        if !is_exact {
            let (mut registers, size) = (self.registers.clone(), REGISTERS as f64);
            self.slots.keys().for_each(|hash| record(&mut registers, *hash));
            let sum: f64 = registers.iter().map(|rank| 0.5f64.powi((*rank).into())).sum();
            let empty = registers.iter().filter(|rank| **rank == 0).count();
            value = 0.7213 * size * size / sum;
            // Linear counting is more accurate for few values.
            if value < 3.0 * size && empty > 0 {
                value = size * (size / empty as f64).ln();
            }
        }
        Estimate {
            value: value.round(),
            is_exact,
        }
    }

    /// Returns the most frequent values with their counts.
    pub(crate) fn top(&self, limit: usize) -> Vec<(String, u64)> {
        let mut all = Vec::from_iter(
            self.slots
                .values()
                .filter_map(|slot| Some((slot.text.as_deref()?, slot.count))),
        );
        all.sort_unstable_by_key(|(text, count)| (std::cmp::Reverse(*count), *text));
        all.into_iter()
            .take(limit)
            .map(|(text, count)| (text.to_owned(), count))
            .collect()
    }
}
