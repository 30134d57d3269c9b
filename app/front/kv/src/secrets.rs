//! Redacts stored values under `qd --redact`. The output alone cannot be redacted, since it may lack the key.

use qd_command::redact;
use qd_redact::{MARKER, is_secret_name, is_secret_path};

/// Returns whether a key or field is named like a secret. Colons separate its parts, as slashes do.
pub(crate) fn is_secret(name: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name);
    name.split(':').any(is_secret_name) || is_secret_path(&name.replace(':', "/"))
}

/// Returns the value of a key or field as it may be filtered and printed.
pub(crate) fn redact_value(name: &[u8], value: Vec<u8>) -> Vec<u8> {
    match redact::redactor() {
        Some(redactor) => redact_with(&redactor, name, value),
        None => value,
    }
}

fn redact_with(redactor: &qd_redact::Redactor, name: &[u8], value: Vec<u8>) -> Vec<u8> {
    // No rule knows the syntax of a binary value.
    let is_binary_character = |character: char| character.is_control() && !character.is_whitespace();
    match str::from_utf8(&value) {
        Ok("") => value,
        Ok(text) if !is_secret(name) && !text.contains(is_binary_character) => redactor
            .json(&value, &|_| false)
            .unwrap_or_else(|| redactor.text(text).into_owned().into_bytes()),
        _ => MARKER.into(),
    }
}

/// Redacts the values in an item of a Redis key of type `kind`. Fields, scores and the IDs of a stream stay.
pub(crate) fn redact_item(key: &[u8], kind: Option<&str>, words: &mut [Vec<u8>]) {
    let redact = |name: &[u8], value: &mut Vec<u8>| *value = redact_value(name, std::mem::take(value));
    let pairs = match (kind, words) {
        (Some("hash"), words) => words,
        (Some("stream"), [_id, pairs @ ..]) => pairs,
        (_, [member, ..]) => return redact(key, member),
        (_, []) => return,
    };
    for [field, value] in pairs.as_chunks_mut::<2>().0 {
        redact(if is_secret(key) { key } else { field }, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_redacted_by_its_key_its_content_or_as_binary() {
        for (key, value, expected) in [
            ("app:db:password", "plum", "[redacted]"),
            ("/app/secrets/db", "plum", "[redacted]"),
            (
                "app:db",
                r#"{"password":"plum","port":1}"#,
                r#"{"password":"[redacted]","port":1}"#,
            ),
            ("app:db", "\x08password\x12\x04plum", "[redacted]"),
            ("app:name", "plum\n", "plum\n"),
        ] {
            let redacted = redact_with(&qd_redact::Redactor::default(), key.as_bytes(), value.into());
            assert_eq!(redacted, expected.as_bytes(), "{key}");
        }
    }
}
