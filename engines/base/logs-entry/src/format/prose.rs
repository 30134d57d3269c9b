//! Recognises lines that start like a sentence, so that plain text need not be tried against every format.

use super::Family;

/// Returns the first word, if it is an ordinary one and another word follows it.
#[inline]
pub(super) fn first_word(line: &[u8]) -> Option<&[u8]> {
    let (word, rest) = line.split_at(line.iter().take_while(|c| c.is_ascii_alphabetic()).count());
    let is_ordinary = matches!(word, [_, .., b'a'..=b'z']);
    (is_ordinary && matches!(rest, [b' ', b'a'..=b'z' | b'A'..=b'Z', ..])).then_some(word)
}

/// Whether only the formats for which [`Family::may_take_prose`] holds can take this line.
#[inline(always)]
pub(super) fn is_prose(line: &[u8]) -> bool {
    let Some(word) = first_word(line) else { return false };
    let start = word.first_chunk::<3>().map(|start| start.map(|c| c | 0x20));
    let may_be_weekday = matches!(
        start.as_ref(),
        Some(b"mon" | b"tue" | b"wed" | b"thu" | b"fri" | b"sat" | b"sun")
    );
    // Access logs have their time in brackets, and CEF has bars after any header.
    !may_be_weekday && memchr::memchr2(b'[', b'|', line).is_none()
}

impl Family {
    #[inline]
    pub(super) fn may_take_prose(&self) -> bool {
        match self {
            Family::Timed(layout) => layout.words > 0,
            Family::User(_) | Family::W3c(_) | Family::LevelFirst | Family::Prefixed(_) => true,
            Family::Csv(_) | Family::Template(_) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        super::{Format, detect::particular_formats, timed::Layout},
        *,
    };

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]
        #[test]
        fn no_format_that_is_skipped_would_take_the_line(
            line in r#"(Mon|Mar|host|web|Error)( (Mar|4|-|frank|2026|15:00:00|\[04/Mar/2026:15:00:00\]|"GET /"|level=info|\||CEF:0|app:)){1,7}"#
        ) {
            let families = particular_formats().map(|(_, family)| family).into_iter().chain([Family::Timed(Layout::LEADING)]);
            for family in families.filter(|family| is_prose(line.as_bytes()) && !family.may_take_prose()) {
                prop_assert_eq!(Format::new("", family, true).quick(line.as_bytes(), b"INFO: x"), None);
            }
        }
    }
}
