//! Escaping that keeps data from being interpreted by a shell, a terminal or a spreadsheet, and the decoding of
//! URL escapes.

use std::{borrow::Cow, fmt::Write};

/// Quotes one word so that sh, bash, zsh and fish all read it literally.
///
/// Backslashes and quotes are written outside the single quotes, because fish interprets them inside.
#[must_use]
pub fn shell_quote(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,+@=".contains(c);
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.into();
    }
    let mut quoted = String::from("'");
    for c in word.chars() {
        match c {
            '\'' | '\\' => quoted.extend(['\'', '\\', c, '\'']),
            _ => quoted.push(c),
        }
    }
    quoted.push('\'');
    quoted.into()
}

/// Replaces control characters other than newline and tab by `\xNN`.
#[must_use]
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if needs_escape(c) {
            let _ = write!(escaped, "\\x{:02x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped.into()
}

/// Returns true for a character that controls a terminal, or hides or reorders text.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
}

/// Escapes control characters and those that hide or reorder text (`\x1b`, `\u{202e}`). Tabs and line breaks are escaped
/// too, so that the result is one line whose width is known.
#[must_use]
pub fn escape_line(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            c if (c as u32) < 0x100 && is_hidden(c) => {
                let _ = write!(out, "\\x{:02x}", c as u32);
            }
            c if is_hidden(c) => {
                let _ = write!(out, "\\u{{{:x}}}", c as u32);
            }
            c => out.push(c),
        }
    }
    out
}

/// Rewrites DEL and C1 controls, which JSON encoders leave raw, as `\u00NN`. The JSON value is unchanged.
#[must_use]
pub fn escape_json_controls(json: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| ('\x7f'..='\u{9f}').contains(&c);
    if !json.contains(needs_escape) {
        return json.into();
    }
    let mut escaped = String::with_capacity(json.len() + 8);
    for c in json.chars() {
        if needs_escape(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped.into()
}

/// Returns a CSV field for a spreadsheet: [`spreadsheet_cell`], quoted as in RFC 4180.
#[must_use]
pub fn csv_field(cell: &str) -> Cow<'_, str> {
    let cell = spreadsheet_cell(cell);
    if cell.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", cell.replace('"', "\"\"")).into()
    } else {
        cell
    }
}

/// Prefixes an apostrophe to a cell that a spreadsheet would evaluate. Numbers and a lone `-` are unchanged.
#[must_use]
pub fn spreadsheet_cell(cell: &str) -> Cow<'_, str> {
    let start = cell.trim_start();
    let is_formula = start.len() > 1 && start.starts_with(['=', '+', '-', '@']);
    if is_formula && !start.parse().is_ok_and(f64::is_finite) {
        format!("'{cell}").into()
    } else {
        cell.into()
    }
}

/// Decodes `%XX` escapes. An invalid escape is kept.
#[must_use]
pub fn percent_decode(text: &[u8]) -> Cow<'_, [u8]> {
    decode_escapes(text, b'+')
}

/// Like [`percent_decode`], for forms and query strings, where `+` is a space.
#[must_use]
pub fn form_decode(text: &[u8]) -> Cow<'_, [u8]> {
    decode_escapes(text, b' ')
}

fn decode_escapes(text: &[u8], plus: u8) -> Cow<'_, [u8]> {
    if !text.iter().any(|byte| matches!(byte, b'+' | b'%')) {
        return Cow::Borrowed(text);
    }
    let digit = |at: usize| text.get(at).and_then(|byte| char::from(*byte).to_digit(16));
    let (mut plain, mut at) = (Vec::with_capacity(text.len()), 0);
    while let Some(&byte) = text.get(at) {
        let (byte, length) = match (byte, digit(at + 1), digit(at + 2)) {
            (b'%', Some(high), Some(low)) => ((high * 16 + low) as u8, 3),
            (b'+', ..) => (plus, 1),
            _ => (byte, 1),
        };
        plain.push(byte);
        at += length;
    }
    Cow::Owned(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_forms_decode_a_plus_sign_and_invalid_escapes_stay() {
        let text = b"a+%2B%ff%zz%4";
        assert_eq!(*percent_decode(text), *b"a++\xff%zz%4");
        assert_eq!(*form_decode(text), *b"a +\xff%zz%4");
    }

    #[test]
    fn data_stays_text() {
        assert_eq!(shell_quote("/var/log/a.log"), "/var/log/a.log");
        assert_eq!(shell_quote(r"x\'; y"), r"'x'\\''\''; y'");
        assert_eq!(escape_controls("a\x1b]2;\u{9b}\tb\n"), "a\\x1b]2;\\x9b\tb\n");
        assert_eq!(escape_json_controls("\"é\u{9b}\""), r#""é\u009b""#);
        assert_eq!(csv_field("=f(\"a\",1)"), r#""'=f(""a"",1)""#);
        let cells = ["=1+1", "\t@x", "-1.5", "-", "-1+1"].map(spreadsheet_cell);
        assert_eq!(cells, ["'=1+1", "'\t@x", "-1.5", "-", "'-1+1"]);
    }
}
