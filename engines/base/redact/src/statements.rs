//! Matches the arguments after a keyword against the patterns of [`crate::patterns`].

use crate::{
    Span,
    names::is_secret_word,
    patterns::patterns,
    prose::is_common_word,
    scan::{Text, Word, entries, is_blank, is_quote, looks_like_password, looks_random},
    values,
};

/// Maximum number of arguments that `..` skips. This keeps the scan linear.
const MAX_SKIPPED: usize = 16;

/// Adds the secrets of the statement that starts with `word`.
pub(crate) fn find(text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) {
    if !is_blank(text.at(word.end)) {
        return;
    }
    for pattern in patterns(word.bytes) {
        let after_prompt = || text.has(word.start.wrapping_sub(2), "> ");
        let (is_anchored, elements) = match pattern.as_bytes() {
            // grep puts a colon between a file's name and its line.
            [b'^', b' ', rest @ ..] => (
                word.previous.is_empty() || after_colon(text, word) || after_prompt(),
                rest,
            ),
            [b'>', b' ', rest @ ..] => (
                after_prompt() && !word.previous.is_empty() || is_redis_prompt(text, word),
                rest,
            ),
            all => (true, all),
        };
        if is_anchored {
            matches(text, word.end, elements, found);
        }
    }
}

fn after_colon(text: Text<'_>, word: &Word<'_>) -> bool {
    let end = text.skip_back(word.start, is_blank);
    text.before(end) == b':' && word.start != end + 1
}

/// Recognises `127.0.0.1:6379> `, which has no letters.
fn is_redis_prompt(text: Text<'_>, word: &Word<'_>) -> bool {
    matches!(text.get(&(0..word.start)), [.., b'0'..=b'9' | b']', b'>', b' '])
}

/// An argument of a command or of a directive.
struct Argument {
    /// The text inside of any quotes.
    value: Span,
    is_quoted: bool,
    /// The offset after the argument.
    end: usize,
}

/// Returns the argument after the blanks at `from`, or `None` at the end of the statement.
fn argument(text: Text<'_>, from: usize) -> Option<Argument> {
    let mut at = text.skip(from, is_blank);
    if text.has(at, "\\\n") || text.has(at, "\\\r\n") {
        at = text.skip(at + 1, |b| b.is_ascii_whitespace());
    }
    let ends = match (text.at(at), text.at(at + 1)) {
        (0..=b' ' | b'|' | b';', _) | (b'&' | b'#', 0..=b' ') | (b'&', b'&') | (b'2', b'>') => true,
        (b'>', next) => next <= b' ' || b">/&".contains(&next),
        _ => values::is_border(text, at),
    };
    if ends || at == from {
        return None;
    }
    let (mut value, is_quoted) = (values::word(text, at), is_quote(text.at(at)));
    let mut end = value.end + usize::from(is_quoted && text.at(value.end) == text.at(at));
    let continues = match text.at(end) {
        // MySQL's 'kim'@'%'.
        byte if is_quoted => byte == b'@',
        // A quote that follows no `=` closes the string around the statement.
        b'"' | b'\'' => text.before(end) == b'=',
        byte => byte != b';',
    };
    if continues {
        end = text.skip(end, |b| b > b' ');
    }
    // An escaped line break ends the statement. The decoded text is scanned separately.
    let bytes = text.get(&value);
    if !is_quoted && !bytes.starts_with(b"\\") && bytes.windows(2).any(|pair| pair == b"\\n") {
        end = at;
    }
    if !is_quoted && is_quote(text.at(value.end)) && text.before(value.end) == b':' {
        value.end = values::quoted(text, value.end).end;
    }
    Some(Argument { value, is_quoted, end })
}

/// Returns whether the arguments from `at` on match. Secrets are added to `found` only if they do.
fn matches(text: Text<'_>, mut at: usize, pattern: &[u8], found: &mut Vec<Span>) -> bool {
    if pattern.is_empty() {
        return true;
    }
    let len = Text(pattern).skip(0, |b| b != b' ');
    let (element, rest) = (&pattern[..len], Text(pattern).rest(len + 1));
    if element == b".." {
        for _ in 0..=MAX_SKIPPED {
            if matches(text, at, rest, found) {
                return true;
            }
            let Some(skipped) = argument(text, at) else { break };
            at = skipped.end;
        }
        return false;
    }
    let Some(argument) = argument(text, at) else {
        return element == b"." || element.starts_with(b"[") && matches(text, at, rest, found);
    };
    let value = text.get(&argument.value);
    let secret = match element {
        b"." => return false,
        [b'[', optional @ .., b']'] => {
            return if is_literal(value, optional) {
                matches(text, argument.end, rest, found)
            } else {
                matches(text, at, rest, found)
            };
        }
        b"_" if !value.starts_with(b"-") || argument.is_quoted => {
            // The lookup is slow and the rest seldom matches, so the lookup comes last.
            let known = found.len();
            let is_match = matches(text, argument.end, rest, found) && (argument.is_quoted || !is_common_word(value));
            if !is_match {
                found.truncate(known);
            }
            return is_match;
        }
        b"NAME" if is_secret_word(value) => None,
        [prefix @ .., class @ (b'$' | b'?' | b'!' | b'"')] => match secret(text, &argument, prefix, *class) {
            None => return false,
            secret => secret,
        },
        _ if is_literal(value, element) => None,
        _ => return false,
    };
    let is_match = matches(text, argument.end, rest, found);
    found.extend(secret.filter(|_| is_match));
    is_match
}

/// Returns whether a value is one of the alternatives in `a|b*|*c`, ignoring case.
fn is_literal(value: &[u8], alternatives: &[u8]) -> bool {
    alternatives.split(|b| *b == b'|').any(|literal| {
        let (part, literal) = match literal {
            [prefix @ .., b'*'] => (value.get(..prefix.len()), prefix),
            [b'*', suffix @ ..] => (value.get(value.len().saturating_sub(suffix.len())..), suffix),
            _ => (Some(value), literal),
        };
        part.is_some_and(|part| part.eq_ignore_ascii_case(literal))
    })
}

/// Returns the part of an argument after `prefix`, if it is a secret of this class.
fn secret(text: Text<'_>, argument: &Argument, prefix: &[u8], class: u8) -> Option<Span> {
    let whole = text.get(&argument.value);
    let skipped = match prefix {
        [b'*', separator @ ..] => memchr::memmem::find(whole, separator)? + separator.len(),
        _ => whole.starts_with(prefix).then_some(prefix.len())?,
    };
    let mut span = argument.value.start + skipped..argument.value.end;
    if skipped > 0 && !argument.is_quoted && is_quote(text.at(span.start)) {
        span = values::quoted(text, span.start);
    }
    let value = text.get(&span);
    let is_bare = !argument.is_quoted && skipped == 0;
    let is_secret = match class {
        b'"' => argument.is_quoted,
        b'!' => looks_random(value),
        b'?' => looks_like_password(value),
        _ => !(is_bare && is_common_word(value)),
    };
    // Flags, placeholders, URLs and the variables of nginx and HAProxy.
    let is_other = match value {
        [] | [b'/', b'/', ..] | [b'%', b'[' | b'{', ..] => true,
        [b'-' | b'<' | b'[' | b'=' | b'{' | b'(', ..] => is_bare,
        [b'$', variable @ ..] => variable.iter().all(|b| b.is_ascii_lowercase() || *b == b'_'),
        _ => entries("password passphrase community").any(|name| is_bare && value == name.to_ascii_uppercase()),
    };
    (is_secret && !is_other && !values::is_harmless(b"", text, span.start)).then_some(span)
}
