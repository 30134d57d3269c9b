//! Short text forms of values for tables and status lines.

use std::time::Duration;

use qd_core::{Severity, Timestamp};
use qd_ui::Role;

/// Formats a rate in at most five characters.
#[must_use]
pub fn rate(n: f64) -> String {
    match n {
        n if n < 0.05 => "0".to_owned(),
        n if n < 10.0 => format!("{n:.1}"),
        n if n < 10_000.0 => format!("{n:.0}"),
        n if n < 1e6 => format!("{:.0}k", n / 1e3),
        n if n < 1e7 => format!("{:.1}M", n / 1e6),
        n if n < 1e9 => format!("{:.0}M", n / 1e6),
        n => format!("{:.1}G", n / 1e9),
    }
}

/// Formats a count, exactly up to seven digits.
#[must_use]
pub fn count(n: u64) -> String {
    if n < 10_000_000 { n.to_string() } else { rate(n as f64) }
}

/// Formats a count with thousands separators.
#[must_use]
pub fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a count and a regular noun: `1 row`, `1,200 rows`.
#[must_use]
pub fn plural(n: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(n), if n == 1 { "" } else { "s" })
}

/// Formats a duration in at most six characters.
#[must_use]
pub fn duration(duration: Duration) -> String {
    match duration.as_secs_f64() {
        s if s < 1e-3 => format!("{:.0}us", s * 1e6),
        s if s < 1e-2 => format!("{:.1}ms", s * 1e3),
        s if s < 1.0 => format!("{:.0}ms", s * 1e3),
        s if s < 10.0 => format!("{s:.2}s"),
        s if s < 60.0 => format!("{s:.1}s"),
        s if s < 7200.0 => format!("{:.0}m", (s / 60.0).floor()),
        s if s < 172_800.0 => format!("{:.0}h", (s / 3600.0).floor()),
        s => format!("{:.0}d", (s / 86_400.0).floor()),
    }
}

/// Formats the local time of day as `HH:MM:SS`.
#[must_use]
pub fn clock(at: Timestamp) -> String {
    format!("{:.8}", at.time_of_day(&crate::now().zone))
}

/// Formats a filter and its match count for a pane's frame: `[status:500] 3/120`.
#[must_use]
pub fn filter_status(filter: &str, shown: u64, total: u64) -> String {
    format!(
        "[{:.40}] {}/{}",
        qd_os::text::escape_line(filter),
        count(shown),
        count(total)
    )
}

/// Quotes a value for the filter language, unless it is a plain word.
#[must_use]
pub fn filter_value(value: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    if !value.is_empty() && value.chars().all(is_plain) && !value.starts_with('/') {
        return value.to_owned();
    }
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns the role of a log line or record.
#[must_use]
pub fn severity_role(severity: Option<Severity>) -> Role {
    match severity {
        None | Some(Severity::Info) => Role::LogInfo,
        Some(Severity::Trace) => Role::LogTrace,
        Some(Severity::Debug) => Role::LogDebug,
        Some(Severity::Warn) => Role::LogWarn,
        Some(Severity::Error | Severity::Fatal) => Role::LogError,
    }
}

/// Formats a duration in its largest one or two units.
#[must_use]
pub fn age(secs: u64) -> String {
    match secs {
        0..60 => format!("{secs} s"),
        60..3600 => format!("{} min", secs / 60),
        3600..86400 => format!("{} h {} min", secs / 3600, secs / 60 % 60),
        _ => format!("{} d {} h", secs / 86400, secs / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let all = [0.0, 0.3, 12.4, 9_999.4, 10_000.0, 1_234_567.0, 12_345_678.0, 3e9];
        assert_eq!(all.map(rate), ["0", "0.3", "12", "9999", "10k", "1.2M", "12M", "3.0G"]);
        assert_eq!(
            [count(9_999_999), grouped(1_234_567), plural(1, "row")],
            ["9999999", "1,234,567", "1 row"]
        );
        let micros = [12, 1_500, 45_000, 1_250_000, 25_000_000, 180_000_000, 9_000_000_000];
        let texts = micros.map(|n| duration(Duration::from_micros(n)));
        assert_eq!(texts, ["12us", "1.5ms", "45ms", "1.25s", "25.0s", "3m", "2h"]);
    }

    #[test]
    fn filter_values_are_quoted_when_needed() {
        assert_eq!(
            ["api-1", "/a", "", "a\"b"].map(filter_value),
            ["api-1", "\"/a\"", "\"\"", r#""a\"b""#]
        );
    }
}
