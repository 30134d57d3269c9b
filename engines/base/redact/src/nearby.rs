//! The fallback for syntaxes that have no rule: a random word shortly after a word about credentials.

use memchr::memmem;

use crate::{
    Span,
    scan::{Text, Word, entries, is_blank, is_newline, is_one_of, is_quote, is_word, looks_random},
    values,
};

/// Bounds of the length of a password, in bytes.
const MIN_LENGTH: usize = 8;
const MAX_LENGTH: usize = 40;
/// How far back a cue is looked for, in bytes and in words.
const MAX_CUE_DISTANCE: usize = 120;
const MAX_CUE_WORDS: usize = 5;

/// Parts of words that suggest a password later in the line.
const CUES: &str = "pass secret auth community credential login pwd psk register";
/// Words that suggest a password directly after them.
const ADJACENT_CUES: &str = "-p -w -a -x md5 sha sha1 sha256 aes des send key";
/// Endings of words that introduce an identifier.
const ID_WORDS: &str = "id request req trace span job task session build version commit name user for from by as \
    client tenant account class type hash nonce state ref file";

/// Returns the password that starts with `word`.
pub(crate) fn find(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    let (before, after) = (text.before(word.start), text.at(word.end));
    let has_symbol = matches!(after, b'!' | b'#' | b'%' | b'^' | b'&' | b'*' | b'@' | b'$');
    let may_be_random = has_symbol || word.bytes.len() >= MIN_LENGTH && word.bytes.iter().any(u8::is_ascii_uppercase);
    if !may_be_random || !(is_blank(before) || is_quote(before) || before == b':') {
        return None;
    }
    // user:password@host
    if before == b':' && after == b'@' && is_random(word.bytes) {
        return Some(word.start..word.end);
    }
    let near = text.until(word.start + MAX_LENGTH + 1);
    let value = word.start
        ..near
            .skip(word.start, |b| b != b'\\')
            .min(values::bare(near, word.start).end);
    (is_random(text.get(&value)) && has_cue(text, word)).then_some(value)
}

/// Returns whether a value is unlike even an identifier with a number in it, such as `OAuth2Client`.
fn is_random(value: &[u8]) -> bool {
    let numbers = || Text(value).runs(0..value.len(), |b| b.is_ascii_digit()).count();
    value.len() <= MAX_LENGTH
        && looks_random(value)
        && !value.iter().any(|b| b"-_".contains(b))
        && numbers() + usize::from(value.iter().any(|b| b"!#%^&*@".contains(b))) >= 2
}

fn has_cue(text: Text<'_>, word: &Word<'_>) -> bool {
    let near = Text(text.get(&(word.start.saturating_sub(MAX_CUE_DISTANCE)..word.start)));
    let line = near
        .rest(near.skip_back(near.0.len(), |b| !is_newline(b)))
        .to_ascii_lowercase();
    let previous = word.previous.rsplit(|b| b"-_.".contains(b)).next().unwrap_or_default();
    let is_pair = text.before(word.start) == b':';
    let is_id = is_one_of(previous, ID_WORDS) || previous.ends_with(b"Id") || previous.ends_with(b"ID");
    // The value of another field: `etag: X`, `"etag":"X"`.
    let gap = Text(&line).rest(Text(&line).skip_back(line.len(), |b| !is_word(b)));
    if is_id || !is_pair && (gap.contains(&b':') || gap.starts_with(b"=")) {
        return false;
    }
    let is_cue = |part: &[u8]| {
        !part.contains(&b'/')
            && !is_one_of(
                &part[..Text(part).skip_back(part.len(), |b| b",.:".contains(&b))],
                "passed passing passive bypass author registered",
            )
            && (entries(CUES).any(|cue| memmem::find(part, cue).is_some())
                || is_pair && memmem::find(part, b"user").is_some()
                || [&b"api-key"[..], b"api_key"]
                    .iter()
                    .any(|cue| memmem::find(part, cue).is_some()))
    };
    let parts = line.rsplit(|b| is_blank(*b)).filter(|part| !part.is_empty());
    let takes_files = parts
        .clone()
        .any(|part| is_one_of(part, "cp mkdir rmdir ls rsync scp tar grep git"));
    !is_pair && !takes_files && (is_one_of(word.previous, ADJACENT_CUES) || word.previous.ends_with(b"-key"))
        || parts.take(MAX_CUE_WORDS).any(is_cue)
}
