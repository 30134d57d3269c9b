//! Globs and prefixes in which binary keys are typed as they are listed.

use crate::pane::value::{parse_escape, parse_key};

/// Converts a typed glob for Redis, which knows no `\xNN` or `\n`. Its own escapes, such as `\*`, keep their meaning.
pub(crate) fn parse_glob(text: &str) -> Vec<u8> {
    let mut rest = text.as_bytes();
    let mut glob = Vec::with_capacity(rest.len());
    while let Some(first) = rest.first() {
        let escape = parse_escape(rest);
        match escape {
            // An escaped byte cannot start a range, so only those with a meaning are escaped.
            Some((byte, _)) if br"*?[]^-\".contains(&byte) => glob.extend([b'\\', byte]),
            Some((byte, _)) => glob.push(byte),
            None => glob.push(*first),
        }
        rest = &rest[escape.map_or(1, |(_, length)| length)..];
    }
    glob
}

/// Parses a typed prefix. Without a `\xNN` it is literal, because PHP's names such as `App\notes` are common in keys.
pub(crate) fn parse_prefix(text: &str) -> Vec<u8> {
    let mut escapes = text.match_indices(r"\x");
    if escapes.any(|(start, _)| parse_escape(&text.as_bytes()[start..]).is_some()) {
        parse_key(text)
    } else {
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escaped_byte_in_a_glob_is_no_wildcard() {
        assert_eq!(parse_glob(r"\xac\x2a*"), b"\xac\\**");
        assert_eq!(parse_glob(r"*[\x00-\x1f]*"), b"*[\x00-\x1f]*");
        assert_eq!(parse_glob(r"App\\notes\*?"), br"App\\notes\*?");
    }

    #[test]
    fn only_a_binary_prefix_has_escapes() {
        assert_eq!(parse_prefix(r"\xac\xed\t"), b"\xac\xed\t");
        assert_eq!(parse_prefix(r"App\notes\xml"), br"App\notes\xml");
    }
}
