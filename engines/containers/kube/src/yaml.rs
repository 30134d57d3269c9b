//! YAML in kubectl's layout. Kubernetes reads YAML 1.1, so strings such as `on`, `1_000` and `12:30` need the quotes
//! that an emitter of YAML 1.2 leaves out.

use serde_json::Value;

const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Formats a value as a YAML document with sorted keys.
pub fn to_yaml(value: &Value) -> String {
    let mut out = String::new();
    write_value(&mut out, value, 0);
    out
}

/// Writes a value whose first line is already indented.
fn write_value(out: &mut String, value: &Value, indent: usize) {
    let margin = " ".repeat(indent);
    let margin_at = |index| if index == 0 { "" } else { &*margin };
    match value {
        Value::Object(map) if !map.is_empty() => {
            let mut entries = Vec::from_iter(map);
            entries.sort_by_key(|(key, _)| *key);
            for (index, (key, value)) in entries.into_iter().enumerate() {
                let (separator, inner) = match value {
                    Value::Object(map) if !map.is_empty() => (format!("\n{margin}  "), indent + 2),
                    Value::Array(items) if !items.is_empty() => (format!("\n{margin}"), indent),
                    _ => (" ".to_owned(), indent + 2),
                };
                out.extend([margin_at(index), &scalar(key), ":", &separator]);
                write_value(out, value, inner);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                out.extend([margin_at(index), "- "]);
                write_value(out, item, indent + 2);
            }
        }
        Value::String(text) if indent > 0 && is_block(text) => {
            out.push_str(if text.ends_with('\n') { "|\n" } else { "|-\n" });
            out.extend(text.lines().flat_map(|line| [margin_at(line.len()), line, "\n"]));
        }
        Value::String(text) => out.extend([&scalar(text), "\n"]),
        other => out.extend([&other.to_string(), "\n"]),
    }
}

fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn is_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.strip_suffix('\n').unwrap_or(text).ends_with(char::is_whitespace)
        && !text.contains(|c| needs_escape(c) && c != '\n' && c != '\t')
}

/// Returns whether a text that starts with a digit may be read as a number or a time.
fn may_be_number(text: &str) -> bool {
    let plain = text.replace('_', "").to_lowercase();
    if let Some(("0x" | "0o" | "0b", digits)) = plain.split_at_checked(2) {
        let mut digits = digits.trim_start_matches(['+', '-']).chars();
        return digits.all(|c| c.is_ascii_hexdigit());
    }
    // A number has a minus sign only in its exponent, and a date has the first after its year. A UID has neither.
    let has_misplaced_minus = text.matches('-').count() > 1 && text.find('-') != Some(4);
    !has_misplaced_minus
        && text.matches('.').count() < 2
        && text.chars().all(|c| c.is_ascii_digit() || "_.:+-eEtTZ ".contains(c))
}

fn scalar(text: &str) -> String {
    let starts_plainly = match text.as_bytes() {
        [b'0'..=b'9', ..] => !may_be_number(text),
        [b'-', b'-', next, ..] | [b'-', next, ..] => next.is_ascii_alphabetic(),
        [first, ..] => first.is_ascii_alphabetic() || b"/$".contains(first),
        [] => false,
    };
    let has_syntax =
        text.ends_with([' ', ':']) || text.contains(": ") || text.contains(" #") || text.contains(needs_escape);
    if starts_plainly && !has_syntax && !KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return text.to_owned();
    }
    let escape = |c: char| {
        if needs_escape(c) {
            format!("\\u{:04x}", u32::from(c))
        } else {
            c.to_string()
        }
    };
    Value::from(text).to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::scalar;

    #[test]
    fn a_uid_has_no_quotes_whatever_its_digits() {
        for uid in [
            "0b5c1f7e-93aa-4c0d-8e21-6f0d2b7a9c44",
            "0b101010-1010-4010-8010-101010101010",
            "1234567e-1234-4123-8123-123456789012",
        ] {
            assert_eq!(scalar(uid), uid);
        }
    }

    #[test]
    fn numbers_and_times_have_quotes() {
        let numbers = ["0b101", "0b-1", "0X1F", "0o17", "0_x1f", "1e-3", "1_000", "12:30"];
        for text in numbers.into_iter().chain(["2026-01-01", "2026-01-01T00:00:00-05:00"]) {
            assert_eq!(scalar(text), format!("\"{text}\""));
        }
    }
}
