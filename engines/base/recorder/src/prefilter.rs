//! A fast test that rules out most texts before a pattern is matched against them.
//!
//! Every match of a pattern in an ASCII text contains some sequence of byte classes: nine digits for `\d{9}`, or a digit,
//! a dot and a digit for `\d+\.\d+`. The test searches for the most selective one with Shift-Or (Baeza-Yates and Gonnet,
//! CACM 35(10), 1992). A fuzzy word needs only each of its letters. A text with other than ASCII characters is ruled out
//! only if it is too short.

use qd_core::filter::{Glob, Rx, RxCase};
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::record_view::Numbers;

/// Number of bytes that the search reads in one step.
const STRIDE: usize = 8;
/// Maximum length of a sequence. The search's state has one bit per class, and keeps a match for one step.
pub(crate) const MAX_CLASSES: usize = 64 - STRIDE;
/// Maximum number of nodes visited in an expression. Nested repetitions would take exponential time.
const MAX_STEPS: usize = 4096;
/// The characters of formatted numbers.
const NUMBER_CHARACTERS: &[u8] = b"0123456789.-NaNinf";

/// A set of ASCII characters, one bit each.
type ByteClass = u128;

/// Returns the ASCII characters of an inclusive range.
fn ascii_range(first: u32, last: u32) -> ByteClass {
    (first..=last.min(0x7f)).fold(0, |class, code| class | 1 << code)
}

fn single(byte: u8) -> ByteClass {
    ascii_range(byte.into(), byte.into())
}

fn any_case(byte: u8) -> ByteClass {
    single(byte.to_ascii_lowercase()) | single(byte.to_ascii_uppercase())
}

/// Estimates how rarely a sequence occurs, in bits.
fn selectivity(sequence: &[ByteClass]) -> u32 {
    sequence
        .iter()
        .map(|class| (128 / class.count_ones().max(1)).ilog2())
        .sum()
}

/// The sequences of a pattern, as it is read from left to right.
#[derive(Default)]
struct SequenceBuilder {
    /// The classes that directly precede the current position in every match.
    current: Vec<ByteClass>,
    best: Vec<ByteClass>,
}

impl SequenceBuilder {
    fn push(&mut self, class: ByteClass) {
        if self.current.len() == MAX_CLASSES {
            self.cut();
        }
        self.current.push(class);
    }

    /// Ends the current sequence, at a part of unknown length.
    fn cut(&mut self) {
        let sequence = std::mem::take(&mut self.current);
        self.offer(sequence);
    }

    fn offer(&mut self, sequence: Vec<ByteClass>) {
        if selectivity(&sequence) > selectivity(&self.best) {
            self.best = sequence;
        }
    }

    fn finish(mut self) -> Vec<ByteClass> {
        self.cut();
        self.best
    }

    /// Adds an expression. Returns `None` if `steps` runs out.
    fn add(&mut self, hir: &Hir, steps: &mut usize) -> Option<()> {
        *steps = steps.checked_sub(1)?;
        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => literal.0.iter().for_each(|byte| self.push(single(*byte))),
            HirKind::Class(Class::Unicode(class)) => {
                let ranges = class.iter().take_while(|range| range.start().is_ascii());
                self.push(ranges.fold(0, |all, r| all | ascii_range(r.start().into(), r.end().into())));
            }
            HirKind::Class(Class::Bytes(class)) => {
                self.push(
                    class
                        .iter()
                        .fold(0, |all, r| all | ascii_range(r.start().into(), r.end().into())),
                );
            }
            HirKind::Capture(group) => self.add(&group.sub, steps)?,
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.add(part, steps))?,
            HirKind::Repetition(repeated) => {
                // A match both starts and ends with the required repetitions.
                (0..repeated.min).try_for_each(|_| self.add(&repeated.sub, steps))?;
                if repeated.max != Some(repeated.min) {
                    self.cut();
                    (0..repeated.min).try_for_each(|_| self.add(&repeated.sub, steps))?;
                }
            }
            HirKind::Alternation(branches) => {
                let mut sequences = Vec::new();
                for branch in branches {
                    let mut builder = Self::default();
                    builder.add(branch, steps)?;
                    sequences.push(builder.finish());
                }
                // The union at each position, up to the shortest length, occurs wherever one of the sequences does.
                let union = |a: Vec<ByteClass>, b: Vec<ByteClass>| a.iter().zip(b).map(|(a, b)| a | b).collect();
                self.cut();
                self.offer(sequences.into_iter().reduce(union).unwrap_or_default());
            }
        }
        Some(())
    }
}

/// A necessary condition for a text to match a pattern.
pub(crate) struct Prefilter {
    /// For each byte, bit N is clear if class N contains it.
    masks: Box<[u64; 256]>,
    len: usize,
    /// Whether the classes must follow each other. Otherwise each may occur anywhere.
    is_contiguous: bool,
    /// Whether a formatted number may pass.
    pub(crate) numbers: Numbers,
}

impl Prefilter {
    /// Returns `None` if the sequence rules nothing out.
    fn new(sequence: &[ByteClass]) -> Option<Self> {
        let mask = |byte: usize| {
            let lacks = |class: &ByteClass| u64::from(class & single(byte as u8) == 0);
            sequence.iter().rfold(0, |mask, class| mask << 1 | lacks(class))
        };
        let in_numbers = NUMBER_CHARACTERS.iter().fold(0, |class, byte| class | single(*byte));
        (!sequence.is_empty()).then(|| Self {
            masks: Box::new(std::array::from_fn(mask)),
            len: sequence.len(),
            is_contiguous: true,
            numbers: if sequence.iter().all(|class| class & in_numbers != 0) {
                Numbers::Include
            } else {
                Numbers::Skip
            },
        })
    }

    /// Ignores case, so it serves both case-sensitive and case-insensitive words.
    pub(crate) fn from_glob(glob: &Glob) -> Option<Self> {
        let mut builder = SequenceBuilder::default();
        // Some other letters have an ASCII case form.
        for run in glob.parts().iter().flat_map(|part| part.split(|c: char| !c.is_ascii())) {
            run.bytes().for_each(|byte| builder.push(any_case(byte)));
            builder.cut();
        }
        Self::new(&builder.finish())
    }

    pub(crate) fn from_fuzzy(word: &str) -> Option<Self> {
        let letters = word.bytes().filter(u8::is_ascii_graphic).take(MAX_CLASSES);
        Some(Self {
            is_contiguous: false,
            ..Self::new(&Vec::from_iter(letters.map(any_case)))?
        })
    }

    pub(crate) fn from_regex(rx: &Rx) -> Option<Self> {
        let mut parser = regex_syntax::ParserBuilder::new()
            .case_insensitive(rx.case == RxCase::Insensitive)
            .build();
        let (mut builder, mut steps) = (SequenceBuilder::default(), MAX_STEPS);
        builder.add(&parser.parse(&rx.pattern).ok()?, &mut steps)?;
        Self::new(&builder.finish())
    }

    /// Returns whether the text has the classes. Returns `None` if it lacks them, but may match because it is not ASCII.
    #[inline]
    pub(crate) fn occurs_in(&self, text: &[u8]) -> Option<bool> {
        if text.len() < self.len {
            return Some(false);
        }
        let is_found = if self.is_contiguous {
            self.has_sequence(text)
        } else {
            text.iter()
                .fold(u64::MAX, |missing, byte| missing & self.masks[usize::from(*byte)])
                == 0
        };
        (is_found || text.is_ascii()).then_some(is_found)
    }

    #[inline]
    fn has_sequence(&self, text: &[u8]) -> bool {
        let shift = |state: u64, byte: &u8| state << 1 | self.masks[usize::from(*byte)];
        // A match clears the last class's bit, which then moves up unchanged.
        let has_match = |state: u64| !state >> (self.len - 1) != 0;
        let (steps, rest) = text.as_chunks::<STRIDE>();
        let mut state = u64::MAX;
        for step in steps {
            state = state << STRIDE | step.iter().fold(0, shift);
            if has_match(state) {
                return true;
            }
        }
        has_match(rest.iter().fold(state, shift))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefilter(pattern: &str) -> Option<Prefilter> {
        Prefilter::from_regex(&Rx {
            pattern: pattern.to_owned(),
            case: RxCase::Sensitive,
        })
    }

    #[test]
    fn texts_without_the_sequence_are_ruled_out() {
        for (pattern, matching, other) in [
            (r"\d{9}", "id 123456789", "id 12345678 9"),
            (r"\d{3}", "\u{661}\u{662}\u{663}", "12 3"),
            (r"^\d+\.\d+$", "10.25", "10. 25"),
            (r"(?i)timeout|refused", "Refused", "connection reset"),
            (r"a{64}b", &format!("{}b", "a".repeat(64)), &"a ".repeat(64)),
        ] {
            let prefilter = prefilter(pattern).unwrap();
            assert_ne!(prefilter.occurs_in(matching.as_bytes()), Some(false), "{pattern}");
            assert_eq!(prefilter.occurs_in(other.as_bytes()), Some(false), "{pattern}");
        }
    }

    #[test]
    fn a_fuzzy_word_needs_each_of_its_letters() {
        let prefilter = Prefilter::from_fuzzy("cn fg").unwrap();
        assert_eq!(prefilter.occurs_in(b"Config"), Some(true));
        assert_eq!(prefilter.occurs_in(b"confirm"), Some(false));
    }

    #[test]
    fn a_sequence_of_any_length_is_found_at_any_offset() {
        for len in 1..=MAX_CLASSES {
            let prefilter = prefilter(&format!("a{{{len}}}")).unwrap();
            for (before, after) in (0..=STRIDE).flat_map(|before| (0..=2 * STRIDE).map(move |after| (before, after))) {
                for run in [len - 1, len] {
                    let text = ["b".repeat(before), "a".repeat(run), "b".repeat(after)].concat();
                    assert_eq!(prefilter.occurs_in(text.as_bytes()), Some(run == len), "{text}");
                }
            }
        }
    }

    #[test]
    fn optional_and_deeply_nested_patterns_have_no_prefilter() {
        assert!(prefilter("a*|b").is_none());
        assert!(prefilter(&format!("{}a{}", "(".repeat(40), ")+".repeat(40))).is_none());
    }
}
