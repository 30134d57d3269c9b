//! The prefix that the lines of one writer share, up to the parts that vary: times, counters and IDs.

use super::carried::Carried;
use super::level::{self, Level, UNKNOWN};
use super::writer_id;

/// The number of words and punctuation marks of a prefix. Each has a bit in [`Prefix::counters`].
const MAX_TOKENS: usize = 64;
/// A number of this many digits is a time since 1970, and not a process ID.
const MIN_EPOCH_DIGITS: usize = 9;
/// A number of this many digits that starts a line is a count of milliseconds, and not the index of a worker.
const MIN_UPTIME_DIGITS: usize = 4;
/// A word of this length with a digit may be an ID of one line. A shorter one, such as `web.1`, is a name.
const MIN_ID_BYTES: usize = 12;

/// A word or a punctuation mark.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a [u8],
    /// The text of the line before it.
    before: &'a [u8],
}

/// Splits a line. Spaces only separate, because the padding of a column varies.
fn tokens(line: &[u8]) -> impl Iterator<Item = Token<'_>> {
    let is_in_word = |at: usize| match (line[at - 1], line[at], line.get(at + 1)) {
        (_, c, _) if c.is_ascii_alphanumeric() => true,
        (_, b'-' | b'.' | b'_' | b'/', Some(next)) => next.is_ascii_alphanumeric(),
        (previous, b':' | b',' | b'+', Some(next)) => previous.is_ascii_digit() && next.is_ascii_digit(),
        _ => false,
    };
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + line[end..].iter().position(|c| !c.is_ascii_whitespace())?;
        end = start + 1;
        while line[start].is_ascii_alphanumeric() && end < line.len() && is_in_word(end) {
            end += 1;
        }
        Some(Token {
            text: &line[start..end],
            before: &line[..start],
        })
    })
}

impl Token<'_> {
    fn end(&self) -> usize {
        self.before.len() + self.text.len()
    }

    fn is_word(&self) -> bool {
        self.text[0].is_ascii_alphanumeric()
    }

    /// Whether it is a date, a time of day or an elapsed time. These may repeat, but identify no writer.
    fn is_time(&self) -> bool {
        let without_unit = self.text.strip_suffix(b"ms").or(self.text.strip_suffix(b"s"));
        let number = without_unit.unwrap_or(self.text);
        if !number.first().is_some_and(u8::is_ascii_digit) {
            return false;
        }
        if number.iter().all(u8::is_ascii_digit) {
            let is_first = self.before.trim_ascii().is_empty();
            let least = if is_first { MIN_UPTIME_DIGITS } else { MIN_EPOCH_DIGITS };
            return without_unit.is_some() || number.len() >= least;
        }
        let is_address = number.iter().filter(|c| **c == b'.').count() == 3;
        let has_clock = number.windows(4).any(|part| matches!(part, [b':', _, _, b':']));
        has_clock || !is_address && number.iter().all(|c| c.is_ascii_digit() || b":.,-/+_TZ".contains(c))
    }

    /// Whether it is the number in `server.go:12`, where a logger was called.
    fn is_line_number(&self) -> bool {
        let location = self.before.rsplit(|c| matches!(c, b' ' | b'[' | b'(')).next();
        let is_location = |text: &[u8]| matches!(text, [.., b'a'..=b'z', b':']) && text.contains(&b'.');
        self.text.iter().all(u8::is_ascii_digit) && location.is_some_and(is_location)
    }

    fn may_be_counter(&self) -> bool {
        let has_digit = self.text.iter().any(u8::is_ascii_digit);
        has_digit && (self.text.len() >= MIN_ID_BYTES || self.text.iter().all(u8::is_ascii_hexdigit))
    }

    /// Returns what it has in common with the same token of any writer.
    fn shape(&self) -> &[u8] {
        if self.is_word() { b"word" } else { self.text }
    }
}

fn mix(hash: u32, text: &[u8]) -> u32 {
    hash.rotate_left(5).wrapping_mul(31) ^ writer_id(text)
}

/// A summary of the first tokens of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Signature {
    /// A hash of the punctuation, and of which words are times.
    layout: u32,
    /// A hash of the words that do not vary.
    writer: u32,
    level: Level,
}

/// Returns the signature of `count` tokens, and the text after them.
fn signature(line: &[u8], count: usize, counters: u64) -> Option<(Signature, &[u8])> {
    let mut signature = Signature {
        layout: u32::from(count > 0 && line.starts_with(b"\t")),
        writer: 0,
        level: UNKNOWN,
    };
    let (mut tokens, mut end) = (tokens(line), 0);
    for index in 0..count {
        let token = tokens.next()?;
        let is_counter = counters >> index & 1 == 1;
        let is_time = !is_counter && token.is_time();
        signature.layout = mix(signature.layout, if is_time { b"time" } else { token.shape() });
        if let Some(level) = level::word(token.text) {
            signature.level = level;
        } else if !is_time && !is_counter && !token.is_line_number() {
            signature.writer = mix(signature.writer, token.text);
        }
        end = token.end();
    }
    Some((signature, &line[end..]))
}

fn indentation(text: &[u8]) -> usize {
    text.len() - text.trim_ascii_start().len()
}

/// Returns a bit for each token that is a number or an ID and has another value in every line of the same layout.
fn find_counters(prefix: &[Token<'_>], lines: &[Carried<'_>]) -> u64 {
    let has_layout = |row: &Vec<Token<'_>>| row.iter().map(Token::shape).eq(prefix.iter().map(Token::shape));
    let rows = lines
        .iter()
        .map(|line| Vec::from_iter(tokens(&line.text).take(prefix.len())));
    let rows = Vec::from_iter(rows.filter(has_layout));
    let is_counter = |index: &usize| {
        let mut values = Vec::from_iter(rows.iter().map(|row| row[*index].text));
        values.sort_unstable();
        values.dedup();
        // Two lines are as likely to be those of two writers.
        rows.len() > 2 && values.len() == rows.len()
    };
    let candidates = (0..prefix.len()).filter(|index| prefix[*index].may_be_counter() && !prefix[*index].is_time());
    candidates.filter(is_counter).fold(0, |bits, index| bits | 1 << index)
}

/// A prefix, as hashes, so that the reader's state has a fixed size. That of an export's rows may be empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Prefix {
    stream: Option<u32>,
    token_count: u8,
    /// One bit for each token that differs from line to line.
    counters: u64,
    signature: Signature,
    /// The number of spaces that end it. Further ones are indentation.
    gap: u8,
    /// Whether it ends with a quote, which the end of the line closes.
    is_quoted: bool,
}

/// A line without its prefix.
#[derive(Clone, Copy)]
pub(super) struct OwnLine<'a> {
    pub text: &'a [u8],
    /// Whether its prefix has another level than that of the frames.
    pub has_other_level: bool,
}

impl Prefix {
    /// Learns the prefix in the first `length` bytes of a line. The `neighbours` include that line.
    pub(super) fn learn(line: &Carried<'_>, length: usize, neighbours: &[Carried<'_>]) -> Option<Prefix> {
        let text = line.text[..length].trim_ascii_end();
        let own_tokens = Vec::from_iter(tokens(text).take(MAX_TOKENS + 1));
        // Python's exception groups have this margin.
        let is_bare = matches!(text.trim_ascii(), b"" | b"|");
        if own_tokens.len() > MAX_TOKENS || is_bare && line.stream.is_none() {
            return None;
        }
        let counters = find_counters(&own_tokens, neighbours);
        let mut prefix = Prefix {
            stream: line.stream,
            token_count: own_tokens.len() as u8,
            counters,
            signature: signature(text, own_tokens.len(), counters)?.0,
            gap: 0,
            is_quoted: text.ends_with(b"\""),
        };
        let own_lines = neighbours.iter().filter_map(|line| prefix.strip(line));
        let filled = own_lines.filter(|own| !own.text.is_empty() && !own.has_other_level);
        let gap = filled.map(|own| indentation(own.text)).min()?;
        prefix.gap = u8::try_from(gap).unwrap_or(u8::MAX);
        Some(prefix)
    }

    /// Returns a line without the prefix, if it has it.
    pub(super) fn strip<'a>(&self, line: &'a Carried<'_>) -> Option<OwnLine<'a>> {
        let (signature, rest) = signature(&line.text, self.token_count.into(), self.counters)?;
        let is_own = (signature.layout, signature.writer) == (self.signature.layout, self.signature.writer);
        let rest = rest.strip_suffix(b"\"").filter(|_| self.is_quoted).unwrap_or(rest);
        (is_own && line.stream == self.stream).then(|| OwnLine {
            text: rest[indentation(rest).min(self.gap.into())..].trim_ascii_end(),
            has_other_level: signature.level != self.signature.level,
        })
    }

    /// Whether a line has this prefix, or one of the same layout that names another writer.
    pub(super) fn has_same_layout(&self, line: &Carried<'_>) -> bool {
        if self.stream.is_some() || line.stream.is_some() {
            return self.stream.is_some() && line.stream.is_some();
        }
        let found = signature(&line.text, self.token_count.into(), self.counters);
        found.is_some_and(|(signature, _)| signature.layout == self.signature.layout)
    }
}

/// Whether a prefix is another one without some of its words, as when only a message's first line has the logger's header.
pub(super) fn is_part_of(short: &[u8], long: &[u8]) -> bool {
    let mut longer = tokens(long);
    let is_same = |a: &Token<'_>, b: &Token<'_>| a.text == b.text || a.is_time() && b.is_time();
    tokens(short).count() < tokens(long).count() && tokens(short).all(|own| longer.any(|other| is_same(&own, &other)))
}

/// Whether a text ends like a sentence that a frame completes, as in `failed at a.B.c(B.java:1)`.
pub(super) fn is_prose(prefix: &[u8]) -> bool {
    let last = tokens(prefix).last();
    last.is_some_and(|last| {
        last.text.iter().all(u8::is_ascii_alphabetic) && last.text.iter().any(u8::is_ascii_lowercase)
    })
}
