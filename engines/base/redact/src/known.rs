//! Masks the values of secrets that this process has read in the environments and settings of services.
//!
//! An exception's message may quote a password without its name, or only the part that a parser took for a port or a
//! host. No pattern recognises that. The values stay in memory: nothing here serialises or prints them.

mod collect;
mod locations;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    collections::HashSet,
    ops::Range,
    sync::{Arc, LazyLock, PoisonError, RwLock},
};

pub use collect::SecretValues;
pub use locations::detach_locations;

use crate::{
    Span, encodings, merge,
    names::is_secret_word,
    prose::is_common_word,
    replace_text,
    scan::{Text, is_one_of, is_quote, is_word, looks_random},
};

/// A shorter value occurs in ordinary text, so it is masked only as a credential.
const MIN_VALUE_BYTES: usize = 8;
/// The shortest part that is masked, if it has letters and digits. Values are indexed by parts of this length.
const MIN_PART_BYTES: usize = 6;
/// A match of this length is no coincidence, even within a longer word.
const MIN_EMBEDDED_BYTES: usize = 12;
/// The same for a match that consists of plain words.
const MIN_PHRASE_BYTES: usize = 24;
/// Beyond these limits, the oldest values are dropped and new names are ignored.
const MAX_VALUES: usize = 4096;
const MAX_NAMES: usize = 32 << 10;
/// The number of parts with the same start that are compared at one position. It keeps the time linear.
const MAX_CANDIDATES: usize = 32;
/// The distance within which a word about a login makes a quoted value a credential, and the shortest such value.
const MAX_LOGIN_DISTANCE: usize = 64;
const MIN_QUOTED_BYTES: usize = 4;
const FILTER_BITS: u32 = 16;
/// Words of error messages that are also popular passwords, or parts of them.
const ORDINARY_WORDS: &str = "password passwords passphrase redacted database postgres postgresql rabbitmq localhost \
    username connection production development required disabled optional administrator";

static INSTALLED: LazyLock<RwLock<Arc<KnownValues>>> = LazyLock::new(RwLock::default);

/// A position in a value, with the [`key`] of the part that starts there.
#[derive(Clone, Copy)]
struct Part {
    key: u64,
    value: u32,
    offset: u32,
}

/// Values, prepared for a search.
#[derive(Clone, Default)]
pub(crate) struct KnownValues {
    /// The oldest first.
    values: Vec<Vec<u8>>,
    /// The names of services, users and directories, in lower case.
    names: HashSet<Vec<u8>>,
    /// The values that are masked only as credentials.
    ambiguous: Vec<Vec<u8>>,
    /// The parts of the other values, sorted by key.
    parts: Vec<Part>,
    /// One bit for the hash of each key, which rules out most positions of a text.
    filter: Vec<u64>,
}

/// Packs a part, ignoring case: a URL parser converts what it takes for a host to lower case.
fn key(part: &[u8]) -> u64 {
    part.iter().fold(0, |key, byte| key << 8 | u64::from(byte | 0x20))
}

/// Returns the word and the bit of a key in the filter.
fn filter_bit(key: u64) -> (usize, u64) {
    let hash = key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - FILTER_BITS);
    ((hash / 64) as usize, 1 << (hash % 64))
}

/// Returns whether a text could be words of a message, unlike one with digits, symbols or capitals inside a word.
fn is_plain(text: &[u8]) -> bool {
    let is_word =
        |word: &[u8]| word.iter().skip(1).all(u8::is_ascii_lowercase) || word.iter().all(u8::is_ascii_uppercase);
    !text.iter().any(u8::is_ascii_digit) && text.split(|byte| b"-_. ".contains(byte)).all(is_word)
}

fn is_delimited(text: Text<'_>, span: &Span) -> bool {
    !text.before(span.start).is_ascii_alphanumeric() && !text.at(span.end).is_ascii_alphanumeric()
}

/// Returns a span without the punctuation at its ends.
fn without_punctuation(text: Text<'_>, span: &Span) -> Span {
    let start = text
        .until(span.end)
        .skip(span.start, |byte| byte.is_ascii_punctuation() || byte == b' ');
    let end = text.skip_back(span.end, |byte| byte.is_ascii_punctuation() || byte == b' ');
    start..end.max(start)
}

/// Returns whether a word stands where a password does: in `USER:WORD@HOST`, or directly after the name of a secret.
fn is_credential(text: Text<'_>, word: &Span) -> bool {
    if text.before(word.start) == b':' && text.at(word.end) == b'@' {
        return true;
    }
    let previous_word = |at: usize| {
        let end = text.skip_back(at, |byte| b" \t\"'`:=(<[".contains(&byte));
        text.skip_back(end, is_word)..end
    };
    let mut name = previous_word(word.start);
    if is_one_of(text.get(&name), "is was") {
        name = previous_word(name.start);
    }
    let continues_path = text.at(word.end) == b'/';
    name.end < word.start && !continues_path && is_secret_word(text.get(&name))
}

/// Returns whether a word is a whole quoted string shortly after a word about a login, as in `auth('WORD')`.
fn is_quoted_in_login(text: Text<'_>, word: &Span) -> bool {
    let is_quoted = is_quote(text.before(word.start)) && (is_quote(text.at(word.end)) || text.at(word.end) == b'\\');
    let is_about_login =
        |earlier: Span| is_one_of(text.get(&earlier), "auth authenticate login") || is_secret_word(text.get(&earlier));
    let near = word.start.saturating_sub(MAX_LOGIN_DISTANCE)..word.start;
    is_quoted && word.len() >= MIN_QUOTED_BYTES && text.runs(near, is_word).any(is_about_login)
}

impl KnownValues {
    /// Returns the values of this process.
    pub(crate) fn installed() -> Arc<Self> {
        Arc::clone(&INSTALLED.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn has_all(&self, new: &SecretValues) -> bool {
        let has_names = self.names.len() >= MAX_NAMES || new.names.is_subset(&self.names);
        has_names && new.values.iter().all(|value| self.values.contains(value))
    }

    fn add(&mut self, new: SecretValues) {
        let capacity = MAX_NAMES.saturating_sub(self.names.len());
        self.names.extend(new.names.into_iter().take(capacity));
        self.values.retain(|value| !new.values.contains(value));
        self.values.extend(new.values);
        self.values.drain(..self.values.len().saturating_sub(MAX_VALUES));
        self.build_index();
    }

    fn build_index(&mut self) {
        let (mut ambiguous, mut parts) = (Vec::new(), Vec::new());
        for (value, index) in self.values.iter().zip(0..) {
            if value.len() < MIN_VALUE_BYTES || self.is_ordinary(value) {
                ambiguous.push(value.clone());
                continue;
            }
            parts.extend(value.windows(MIN_PART_BYTES).zip(0..).map(|(part, offset)| Part {
                key: key(part),
                value: index,
                offset,
            }));
        }
        parts.sort_by_key(|part| part.key);
        self.filter = vec![0; (1 << FILTER_BITS) / 64];
        for (word, bit) in parts.iter().map(|part| filter_bit(part.key)) {
            self.filter[word] |= bit;
        }
        (self.ambiguous, self.parts) = (ambiguous, parts);
    }

    /// Returns whether a text is also a name, or a word of many messages. Masking it would hide those, and reveal it.
    fn is_ordinary(&self, text: &[u8]) -> bool {
        self.names.contains(&text.to_ascii_lowercase()) || is_one_of(text, ORDINARY_WORDS) || is_common_word(text)
    }

    /// Adds the spans of the values and their long parts. They may overlap.
    pub(crate) fn find(&self, bytes: &[u8], found: &mut Vec<Span>) {
        let text = Text(bytes);
        for value in &self.ambiguous {
            let matches = memchr::memmem::find_iter(bytes, value).map(|start| start..start + value.len());
            for word in matches.filter(|word| is_delimited(text, word)) {
                // Messages about a failed login also quote the names of users and databases.
                if is_credential(text, &word) || is_quoted_in_login(text, &word) && !self.is_ordinary(value) {
                    found.push(word);
                }
            }
        }
        let mut at = 0;
        while let Some(window) = bytes.get(at..at + MIN_PART_BYTES).filter(|_| !self.parts.is_empty()) {
            let key = key(window);
            let (word, bit) = filter_bit(key);
            let secret = (self.filter[word] & bit != 0)
                .then(|| self.secret_at(text, at, key))
                .flatten();
            at = secret.as_ref().map_or(at + 1, |span| span.end.max(at + 1));
            found.extend(secret);
        }
    }

    /// Returns the longest secret that includes the part at `at`, whose key is `key`.
    fn secret_at(&self, text: Text<'_>, at: usize, key: u64) -> Option<Span> {
        let later = &self.parts[self.parts.partition_point(|part| part.key < key)..];
        let candidates = later.iter().take_while(|part| part.key == key).take(MAX_CANDIDATES);
        let secrets = candidates.filter_map(|part| {
            let (value, offset) = (&self.values[part.value as usize], part.offset as usize);
            let is_same = |(ours, theirs): &(&u8, &u8)| ours.eq_ignore_ascii_case(theirs);
            let earlier = value[..offset].iter().rev().zip(text.0[..at].iter().rev());
            let before = earlier.take_while(is_same).count();
            let after = value[offset..].iter().zip(text.rest(at)).take_while(is_same).count();
            // The match may end within a character that only starts like the value's.
            let is_inside_character = |byte: u8| byte & 0xc0 == 0x80;
            let start = text.skip(at - before, is_inside_character);
            let end = (start..=at + after).rfind(|end| !is_inside_character(text.at(*end)))?;
            let in_value = offset + start - at..offset + end - at;
            self.is_secret(text, start..end, Text(value), in_value)
                .then_some(start..end)
        });
        secrets.max_by_key(|span| span.len())
    }

    /// Returns whether a span of the text, which equals a span of a value, reveals that value.
    fn is_secret(&self, text: Text<'_>, span: Span, value: Text<'_>, in_value: Span) -> bool {
        let stands_alone = is_delimited(text, &without_punctuation(text, &span));
        if in_value.len() == value.0.len() {
            return stands_alone || span.len() >= MIN_EMBEDDED_BYTES || looks_random(value.0);
        }
        let core = without_punctuation(value, &in_value);
        let part = value.get(&core);
        // Parsers cut at symbols such as `#`, `/` and `@`, and not at those that join the words of a name.
        let is_cut = !is_word(value.before(core.start)) && !is_word(value.at(core.end));
        let is_mixed = part.iter().any(u8::is_ascii_digit) && part.iter().any(u8::is_ascii_alphabetic);
        let is_revealing = match part.len() {
            MIN_PHRASE_BYTES.. => true,
            MIN_VALUE_BYTES.. if is_plain(part) => stands_alone && is_cut,
            MIN_EMBEDDED_BYTES.. => true,
            MIN_VALUE_BYTES.. => stands_alone,
            MIN_PART_BYTES.. => stands_alone && is_cut && is_mixed,
            _ => false,
        };
        is_revealing && !self.is_ordinary(part)
    }
}

impl SecretValues {
    /// Adds these to the values of this process, which [`crate::Redactor::with_known_values`] masks from then on.
    ///
    /// Earlier values stay, because a log outlives the process that wrote it.
    ///
    /// Without a value, nothing is added. The paths of all other programs would use up the limit on names.
    pub fn install(self) {
        if !self.values.is_empty() {
            self.install_names();
        }
    }

    /// As [`SecretValues::install`], but the names are added even without a value.
    pub fn install_names(self) {
        if !KnownValues::installed().has_all(&self) {
            Arc::make_mut(&mut INSTALLED.write().unwrap_or_else(PoisonError::into_inner)).add(self);
        }
    }
}

/// Returns the sorted, disjoint ranges of the values that [`SecretValues::install`] has added, in any encoding.
#[must_use]
pub fn find_known_values(text: &[u8]) -> Vec<Range<usize>> {
    let known = KnownValues::installed();
    if known.values.is_empty() {
        return Vec::new();
    }
    let find = |bytes: &[u8]| {
        let mut found = Vec::new();
        known.find(bytes, &mut found);
        found
    };
    let mut found = find(text);
    encodings::find(text, &mut found, &find);
    merge(found)
}

/// Replaces only the values that [`SecretValues::install`] has added, and leaves other secrets alone.
#[must_use]
pub fn redact_known_values(text: &str) -> Cow<'_, str> {
    replace_text(text, &find_known_values(text.as_bytes()))
}

/// Returns the ranges of the words that have letters and digits, as a password or a part of one usually does.
///
/// They stand in for the values of secrets while those are unavailable.
#[must_use]
pub fn find_possible_values(bytes: &[u8]) -> Vec<Range<usize>> {
    let text = Text(bytes);
    let is_possible = |span: &Span| {
        let word = text.get(span);
        // A timestamp may end in `123456Z`. Its other parts, such as `05T17`, are too short.
        let has_letter = word
            .strip_suffix(b"Z")
            .unwrap_or(word)
            .iter()
            .any(u8::is_ascii_alphabetic);
        word.len() >= MIN_PART_BYTES && has_letter && word.iter().any(u8::is_ascii_digit)
    };
    let words = text.runs(0..bytes.len(), |byte| byte.is_ascii_alphanumeric());
    words.filter(is_possible).collect()
}
