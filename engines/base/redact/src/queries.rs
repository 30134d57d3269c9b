//! Credentials in the query of a URL whose names have other meanings too, such as `key`.

use crate::{
    Span,
    names::{NameKind, classify},
    scan::{Text, Word, is_one_of, is_word},
};

/// Names that announce a credential only in a query.
const QUERY_NAMES: &str = "appid hmac ticket sess";
/// From this length, a value is a credential unless it consists of several words.
const MIN_OPAQUE: usize = 12;
/// From this length, a value is a credential if it is no word.
const MIN_MIXED: usize = 6;
/// From this length, a number is a credential.
const MIN_NUMBER: usize = 8;

/// Returns the value of the parameter that `word` names, if it looks like a credential.
pub(crate) fn credential(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    if text.at(word.end) != b'=' {
        return None;
    }
    let follows_separator = matches!(text.before(word.start), b'?' | b'&');
    // Access logs have the query in a field of its own.
    let starts_field = word.start == 0 || text.before(word.start) == b'"';
    if !follows_separator && !starts_field || !is_credential_name(word.bytes) {
        return None;
    }
    let start = word.end + 1;
    let end = text.skip(start, |byte| {
        byte.is_ascii_graphic() && !b"?&#\"'`<>()[]{},;\\".contains(&byte)
    });
    let value = start..text.skip_back(end, |byte| b".:".contains(&byte)).max(start);
    let is_parameter = follows_separator || text.at(end) == b'&';
    let is_secret = word.bytes == b"sig" || is_opaque(text.get(&value));
    (is_parameter && is_secret && !value.is_empty() && text.at(start) != b'$').then_some(value)
}

fn is_credential_name(name: &[u8]) -> bool {
    // Most codes are those of errors, countries and products.
    let is_public_code = name.len() > "code".len() && Text(name).has(name.len() - "code".len(), "code");
    is_one_of(name, QUERY_NAMES)
        || is_one_of(name, "auth_code access_code authorization_code")
        || classify(name) == Some(NameKind::Ambiguous) && !is_public_code
}

/// Returns whether a value could be a credential, unlike `name`, `createdAt`, `42` or `users/42/avatar.png`.
fn is_opaque(value: &[u8]) -> bool {
    let count = |class: fn(&u8) -> bool| value.iter().filter(|byte| class(byte)).count();
    let is_separator = |byte: &u8| b"_./:".contains(byte);
    let is_word_or_id = |part: &[u8]| {
        part.iter().all(u8::is_ascii_lowercase) && part.len() < MIN_OPAQUE
            || part.iter().all(u8::is_ascii_digit) && part.len() < MIN_MIXED
    };
    if value.iter().any(is_separator) && value.split(is_separator).all(is_word_or_id) {
        return false;
    }
    let digits = count(u8::is_ascii_digit);
    if digits == value.len() {
        return digits >= MIN_NUMBER;
    }
    let has_scattered_capitals = count(u8::is_ascii_uppercase) > 2 && count(u8::is_ascii_lowercase) > 0;
    let is_no_word = digits > 0 || has_scattered_capitals || !value.iter().all(|byte| is_word(*byte));
    value.len() >= MIN_OPAQUE || value.len() >= MIN_MIXED && is_no_word
}
