//! Tells the words of sentences and error messages from the values of settings.

use crate::{
    names::NameKind,
    scan::{Text, Word, is_one_of, is_quote, is_word, looks_generated},
    values,
};

/// Maximum length of a word of a sentence, in bytes.
const MAX_PLAIN_WORD: usize = 15;
/// Maximum length of the punctuation or keyword that a parser quotes, in bytes.
const MAX_PARSER_TOKEN: usize = 6;
/// Maximum distance in bytes from a word such as `failed` to the name of a secret.
const MAX_FAILURE_DISTANCE: usize = 120;

/// Words that start the cause of an error, or report a status.
const STATUS_WORDS: &str = "accepted access added already attempt attempts authentication authorization bad broken \
    called cannot change changed check command completed configured connection context could created deleted denied \
    deprecated dial disabled done empty enabled entered eof error exit expected expire expired expires expiry failed \
    failure file forbidden found generated illegal inappropriate incorrect input interrupted invalid loaded locked \
    malformed mismatch missing must network ok operation optional permission policy prompt provided read \
    received refused rejected removed request requested required reset retype revoked rotated rpc saved sent set \
    skipped status succeeded success successful successfully supplied terminal timed timeout too unable unauthorized \
    unavailable unchanged unexpected unknown unset unsupported updated valid validation verification verified wrong";
/// Words that start a cause only if more words follow: `user not found`.
const SUBJECTS: &str = "user field header value name key token account database server";
/// Words that join the parts of a sentence. A passphrase may start with one.
const FUNCTION_WORDS: &str = "a after again an and are as at be before but by can did do does for from has have here \
    if in instead is it may needs no not now of on only or please should so takes than that the then this to via was \
    were when which will with without would you your";

/// Returns whether a value could be a word of a sentence.
pub(crate) fn is_prose(value: &[u8]) -> bool {
    let inner = value.get(1..).unwrap_or_default();
    inner
        .iter()
        .all(|b| b.is_ascii_lowercase() || b".,:;-_/()'`?".contains(b))
}

/// Returns whether a value is a frequent word of messages, with or without punctuation after it.
pub(crate) fn is_common_word(value: &[u8]) -> bool {
    let word = &value[..Text(value).skip_back(value.len(), |b| b".,:".contains(&b))];
    if !is_plain_word(word) {
        return false;
    }
    let word = word.to_ascii_lowercase();
    [FUNCTION_WORDS, STATUS_WORDS].iter().any(|list| {
        let list = Text(list.as_bytes());
        memchr::memmem::find_iter(list.0, &word).any(|at| list.before(at) <= b' ' && list.at(at + word.len()) <= b' ')
    })
}

/// Returns whether a value has only letters, in lower case, upper case or with a capital.
fn is_plain_word(value: &[u8]) -> bool {
    let is_lower = |rest: &[u8]| rest.iter().all(u8::is_ascii_lowercase);
    value.len() <= MAX_PLAIN_WORD
        && matches!(value, [first, rest @ ..] if first.is_ascii_alphabetic() && is_lower(rest)
            || value.iter().all(u8::is_ascii_uppercase))
}

/// Returns whether the value after `token` is a piece of the input that a parser rejected: `unexpected token: '<'`.
pub(crate) fn is_parser_token(text: Text<'_>, word: &Word<'_>, at: usize) -> bool {
    if !word.bytes.eq_ignore_ascii_case(b"token") {
        return false;
    }
    let value = text.get(&values::word(text.until(at + 2 * MAX_PLAIN_WORD), at));
    let is_short = value.len() <= MAX_PARSER_TOKEN;
    let qualifiers = "unexpected expected unrecognized unrecognised unknown illegal invalid bad offending near at";
    is_short && !value.iter().any(u8::is_ascii_alphanumeric)
        || is_one_of(word.previous, qualifiers) && (is_short || is_plain_word(value))
}

/// Returns whether `name:` introduces a program's message, a test result or a file's line, not a value.
pub(crate) fn is_message(text: Text<'_>, word: &Word<'_>, kind: NameKind, value: usize) -> bool {
    if text.at(word.end) != b':' {
        return false;
    }
    let span = value..text.skip(value, is_word);
    let first = text.get(&span);
    let is_sentence = text.at(span.end) == b' ' && is_prose(first);
    let is_known = match word.bytes {
        b"PASS" => true,
        b"passwd" => word.previous == b"etc" || is_sentence || is_one_of(first, "files compat chauthtok"),
        b"auth" | b"credentials" | b"pwd" => is_prose(first) && !is_quote(text.at(value)),
        b"cookie" => is_sentence,
        _ => false,
    };
    // dpkg: `python3-jwt:amd64`.
    if is_known || is_one_of(first, "all any amd64 arm64 i386") || is_parser_token(text, word, value) {
        return true;
    }
    let is_whole =
        text.at(span.end) <= b' ' || b":,\"')".contains(&text.at(span.end)) && !is_word(text.at(span.end + 1));
    if value == word.end + 1 || !is_whole {
        return false;
    }
    if word.previous.is_empty() {
        // Here a password is a setting, and may be a phrase.
        let starts_error = is_one_of(
            first,
            "permission invalid cannot failed unable not command authentication",
        );
        return is_sentence && (starts_error || kind != NameKind::Password && is_one_of(first, STATUS_WORDS));
    }
    // Errors are chained with colons: `cannot refresh token: upstream closed the connection`.
    let second = span.end + 1..text.skip(span.end + 1, |b| b.is_ascii_alphanumeric());
    let continues = is_sentence && (is_quote(text.at(second.start)) || is_plain_word(text.get(&second)));
    let is_field = b":=".contains(&text.at(second.end)) && text.get(&second) != b"error";
    let is_status = text.at(span.end) == b' '
        && text.at(second.start).is_ascii_uppercase()
        && first.len() == 3
        && b"45".contains(&first[0])
        && first.iter().all(u8::is_ascii_digit);
    is_common_word(first)
        || text.has(span.end, ": ") && first.iter().all(u8::is_ascii_alphabetic) && !looks_generated(first)
        || is_status
        || text.has(value, "open /")
        || is_sentence && is_one_of(first, SUBJECTS) && is_common_word(text.get(&second))
        || kind == NameKind::Token
            && is_one_of(word.bytes, "token secret key credential jwt")
            && is_plain_word(first)
            && continues
            && !is_field
            && follows_failure(text, word.start)
}

/// Returns whether the line reports a failure before an offset.
fn follows_failure(text: Text<'_>, at: usize) -> bool {
    let near = Text(text.get(&(at.saturating_sub(MAX_FAILURE_DISTANCE)..at)));
    let line = near.skip_back(near.0.len(), |b| b != b'\n')..near.0.len();
    let failures = "error err failed failure fatal cannot can could couldn unable invalid bad missing warn warning";
    near.runs(line, |b| b.is_ascii_alphabetic())
        .any(|word| is_one_of(near.get(&word), failures))
}
