//! Formatting of values and times, and highlighting of search matches.

use qd_kit::format::grouped;
use qd_logs_view::{Field, FieldValue, LineNumber, Span, StyledText, TAB, field_json};
use qd_pane::{Refused, view::refused};
use unicode_width::UnicodeWidthChar;

pub(super) fn value_text(v: &FieldValue<'_>) -> String {
    v.as_ref().to_string()
}

/// Parses a signed duration into nanoseconds.
pub(super) fn signed_nanos(text: &str) -> Result<i64, Refused> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let duration = qd_core::parse_duration(rest.trim()).map_err(refused)?;
    let nanos = i64::try_from(duration.as_nanos()).map_err(|_| format!("offset `{text}` is too large"))?;
    Ok(sign * nanos)
}

pub(super) fn duration_text(nanos: u64) -> String {
    let s = nanos as f64 / 1e9;
    if s < 1.0 {
        format!("{:.3}ms", s * 1e3)
    } else if s < 60.0 {
        format!("{s:.3}s")
    } else if s < 3600.0 {
        format!("{}m{:02}s", s as u64 / 60, s as u64 % 60)
    } else if s < 86_400.0 {
        format!("{}h{:02}m", s as u64 / 3600, s as u64 / 60 % 60)
    } else {
        format!("{}d{:02}h", s as u64 / 86_400, s as u64 / 3600 % 24)
    }
}

pub(super) fn relative(nanos: i64) -> String {
    if nanos == 0 {
        return "0".to_owned();
    }
    let sign = if nanos < 0 { '\u{2212}' } else { '+' };
    format!("{sign}{}", duration_text(nanos.unsigned_abs()))
}

/// Returns the text from column `from` on, and the column at which it starts.
pub(super) fn from_column(text: &str, from: usize) -> (&str, usize) {
    let mut at = 0;
    for (i, c) in text.char_indices() {
        if at >= from {
            return (text.get(i..).unwrap_or_default(), at);
        }
        at += c.width().unwrap_or(0);
    }
    ("", at)
}

/// Quotes a value for the filter language, unless it is a plain word.
fn quoted(v: &str) -> String {
    let bare = !v.is_empty()
        && v.chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'));
    if bare && !v.starts_with('-') {
        v.to_owned()
    } else {
        format!("\"{}\"", v.replace('\\', "\\\\").replace('"', "\\\""))
    }
}

pub(super) fn field_filter(name: &str, value: &str) -> String {
    format!("{name}:{}", quoted(value))
}

/// Formats a line number. A negative one counts from the end.
pub(super) fn line_label(number: LineNumber) -> String {
    match number {
        LineNumber::At(n) => format!("line {}", grouped(n)),
        LineNumber::FromEnd(n) => format!("line \u{2212}{}", grouped(n)),
        LineNumber::Unknown => "line ?".to_owned(),
    }
}

/// Returns the fields as a JSON object, with durations in seconds. Without fields it is empty.
pub(super) fn fields_json(fields: &[Field<'_>]) -> String {
    if fields.is_empty() {
        return String::new();
    }
    serde_json::Value::from_iter(fields.iter().map(|f| (f.name.to_string(), field_json(&f.value)))).to_string()
}

/// Splits a line's chunks at the bounds of matches, and flags those inside a match.
pub(super) fn split_at_matches(text: &str, chunks: Vec<StyledText>, matches: &[Span]) -> Vec<(StyledText, bool)> {
    if matches.is_empty() {
        return chunks.into_iter().map(|p| (p, false)).collect();
    }
    let inside = |at: usize| matches.iter().any(|f| f.contains(&at));
    let mut out: Vec<(StyledText, bool)> = Vec::new();
    let mut column = 0;
    for chunk in chunks {
        let chars = chunk.text.chars().count();
        if chunk.escaped {
            let found = chunk.from.clone().any(inside);
            out.push((chunk, found));
            column += chars;
            continue;
        }
        let mut left = chunk.text.chars();
        let original = text.get(chunk.from.clone()).unwrap_or_default();
        for (i, c) in original.char_indices() {
            // A tab is expanded to the next tab stop.
            let wide = if c == '\t' { TAB - column % TAB } else { 1 };
            let found = inside(chunk.from.start + i);
            let part: String = left.by_ref().take(wide).collect();
            column += wide;
            let from = chunk.from.start + i..chunk.from.start + i + c.len_utf8();
            match out.last_mut() {
                Some((p, f)) if *f == found && !p.escaped && p.style == chunk.style && p.from.end == from.start => {
                    p.text.push_str(&part);
                    p.from.end = from.end;
                }
                _ => {
                    let part = StyledText {
                        text: part,
                        from,
                        ..chunk.clone()
                    };
                    out.push((part, found));
                }
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use qd_logs_view::sanitize;

    #[test]
    fn distances_are_short() {
        assert_eq!(relative(0), "0");
        assert_eq!(relative(1_500_000), "+1.500ms");
        assert_eq!(relative(-2_000_000_000), "\u{2212}2.000s");
        assert_eq!(relative(61_000_000_000), "+1m01s");
        assert_eq!(relative(3_660_000_000_000), "+1h01m");
        assert_eq!(relative(90_000_000_000_000), "+1d01h");
    }

    #[test]
    fn columns_are_counted_by_width() {
        assert_eq!(from_column("abcdef", 2), ("cdef", 2));
        assert_eq!(from_column("\u{4e2d}\u{6587}x", 2), ("\u{6587}x", 2));
        assert_eq!(from_column("ab", 9), ("", 2));
    }

    #[test]
    fn values_are_quoted_when_they_must_be() {
        assert_eq!(quoted("GET"), "GET");
        assert_eq!(quoted("10.0.0.1"), "10.0.0.1");
        assert_eq!(quoted("a b"), "\"a b\"");
        assert_eq!(quoted("-x"), "\"-x\"");
        assert_eq!(quoted("a\"b\\"), "\"a\\\"b\\\\\"");
    }

    #[test]
    fn a_clock_can_be_set_back() {
        assert_eq!(signed_nanos("1s"), Ok(1_000_000_000));
        assert_eq!(signed_nanos("-1m"), Ok(-60_000_000_000));
        assert_eq!(signed_nanos("+2ms"), Ok(2_000_000));
        assert!(signed_nanos("soon").is_err());
    }

    fn split(text: &str, find: Span) -> Vec<(String, bool)> {
        split_at_matches(text, sanitize(text), std::slice::from_ref(&find))
            .into_iter()
            .map(|(p, f)| (p.text, f))
            .collect()
    }

    #[test]
    fn matches_are_split_out_after_tabs_and_colours() {
        let own = |v: &[(&str, bool)]| v.iter().map(|(t, f)| ((*t).to_owned(), *f)).collect::<Vec<_>>();
        assert_eq!(
            split("a timeout b", 2..9),
            own(&[("a ", false), ("timeout", true), (" b", false)])
        );
        assert_eq!(
            split("a\tbc", 2..3),
            own(&[("a       ", false), ("b", true), ("c", false)])
        );
        assert_eq!(
            split("\u{1b}[31mred\u{1b}[0m x", 6..9),
            own(&[("r", false), ("ed", true), (" x", false)])
        );
        let whole = "\u{e4}\u{f6}\u{fc}";
        assert_eq!(
            split(whole, 2..4),
            own(&[("\u{e4}", false), ("\u{f6}", true), ("\u{fc}", false)])
        );
        assert_eq!(
            split("x\u{1}y", 0..1),
            own(&[("x", true), ("\u{2401}", false), ("y", false)])
        );
    }
}
