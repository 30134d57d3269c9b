//! Parsing and quoting of the cluster's messages.

use qd_redact::Redactor;

const MAX_QUOTE_CHARS: usize = 800;
const MAX_CLAUSE_CHARS: usize = 100;
const MAX_NAMES: usize = 3;
/// The kubelet keeps this many bytes from the end of a log or file as a termination message.
const TERMINATION_LIMITS: [usize; 2] = [2048, 4096];
/// A character that was cut is replaced, which adds up to this many bytes.
const MAX_REPLACEMENT_BYTES: usize = 6;

/// Builds a `Text` whose values are displayed as words.
macro_rules! sentence {
    ($template:literal $(, $value:expr)* $(,)?) => {
        qd_diagnosis::text!($template $(, ToString::to_string(&$value))*)
    };
}
pub(super) use sentence;

/// Returns the text between the first `start` and the next `end`.
pub(super) fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Returns the name in a message such as `secret "db" not found`.
pub(super) fn missing_name<'a>(message: &'a str, kind: &str) -> Option<&'a str> {
    let (before, _) = message.split_once("\" not found")?;
    let (before, name) = before.rsplit_once(" \"")?;
    before
        .trim_end_matches('s')
        .ends_with(kind.trim_end_matches('s'))
        .then_some(name)
}

/// Returns whether a log line of any program has this meaning.
pub(super) fn means(line: &str, tag: qd_catalog::Tag) -> bool {
    qd_catalog::Catalog::current().classify(None, None, line).has(tag)
}

pub(crate) fn contains_any(text: &str, phrases: &[&str]) -> bool {
    let text = text.to_lowercase();
    phrases.iter().any(|phrase| text.contains(phrase))
}

fn shorten(text: &str, limit: usize) -> String {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let count = text.chars().count();
    if count <= limit {
        return text;
    }
    // The innermost error is at the end.
    let (start, end) = (text.chars().take(limit / 2), text.chars().skip(count - limit / 2));
    start.chain(['\u{2026}']).chain(end).collect()
}

/// Removes secrets, and the arguments of stack frames.
pub(super) fn redacted(text: &str) -> String {
    Redactor::configured().for_quotations().text(text).into_owned()
}

/// Redacts a text and then makes it one line of bounded length. A secret that is cut might not be recognised.
pub(crate) fn quote(text: &str) -> String {
    shorten(&redacted(text), MAX_QUOTE_CHARS)
}

/// Drops the first line of a termination message that the kubelet may have cut: a secret's name may have gone with the cut.
pub(super) fn without_cut_line(message: &str) -> &str {
    let is_at = |limit: &usize| (*limit..=limit + MAX_REPLACEMENT_BYTES).contains(&message.len());
    if !TERMINATION_LIMITS.iter().any(is_at) {
        return message;
    }
    message.split_once('\n').map_or("", |(_, rest)| rest)
}

/// Returns a whole message, redacted and shortened for a summary.
pub(crate) fn brief(message: &str) -> String {
    shorten(redacted(message).trim_end_matches('.'), 2 * MAX_CLAUSE_CHARS)
}

/// Returns a log entry for a summary. If it is too long, the root of its stack trace is kept whole.
pub(super) fn brief_entry(entry: &str) -> String {
    let entry = redacted(entry);
    // The rest of a header, such as a process ID, has no words.
    let message = entry
        .split_once(" : ")
        .filter(|(header, _)| !header.contains(char::is_alphabetic));
    let entry = message.map_or(&*entry, |(_, message)| message);
    let root = entry.rsplit_once(" \u{2026} ");
    // A single word before the root is the place in a runtime's own source.
    let root = root.filter(|(start, _)| entry.len() > 2 * MAX_CLAUSE_CHARS || !start.contains(' '));
    brief(root.map_or(entry, |(_, root)| root))
}

/// Returns the end of a chain of errors such as `a: b: c`, redacted, for a summary.
pub(super) fn last_clause(message: &str) -> String {
    const MIN_LENGTH: usize = 30;
    let message = redacted(message);
    let message = message.trim().trim_end_matches(": unknown").trim_end_matches('.');
    let mut starts = message.rmatch_indices(": ").map(|(index, _)| index + 2);
    // A list, or the dates of an x509 error, means nothing without the clause before it.
    let is_whole =
        |clause: &str| clause.len() >= MIN_LENGTH && !clause.starts_with('[') && !clause.starts_with("current time ");
    let start = starts.find(|start| is_whole(&message[*start..])).unwrap_or(0);
    shorten(
        message[start..].trim_start_matches("code = Unknown desc = "),
        MAX_CLAUSE_CHARS,
    )
}

/// Returns a message without the words that differ between pods: IDs, addresses and the pod's name.
pub(super) fn pattern(message: &str, pod: &str) -> String {
    let words = message.split_whitespace();
    Vec::from_iter(words.filter(|word| !word.contains(pod) && !word.contains(|c: char| c.is_ascii_digit()))).join(" ")
}

/// Lists the first few names: `a, b, c and 2 more`.
pub(super) fn list(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Formats a count with a noun whose plural ends in `s`.
pub(super) fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats a JSON string without its quotes, and any other value as JSON.
pub(crate) fn plain(value: &serde_json::Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_the_kubelet_has_cut_is_not_quoted() {
        let rest = "wait\n".repeat(407);
        assert_eq!(without_cut_line(&format!("word=hunter2\n{rest}")), rest);
        let whole = format!("no database\n{rest}{}", "exit\n".repeat(9));
        assert_eq!(without_cut_line(&whole), whole);
    }

    #[test]
    fn missing_names_are_found_only_for_their_kind() {
        let message = "MountVolume.SetUp failed for volume \"tls\" : secret \"web-tls\" not found";
        assert_eq!(missing_name(message, "secret"), Some("web-tls"));
        assert_eq!(missing_name(message, "configmap"), None);
        assert_eq!(missing_name("secrets \"db\" not found", "secret"), Some("db"));
    }

    #[test]
    fn the_last_clause_is_long_enough_to_mean_something() {
        let message = "runc create failed: exec: \"serve\": executable file not found in $PATH: unknown";
        assert_eq!(last_clause(message), "executable file not found in $PATH");
        for clause in [
            "has two owners: [shop/first-owner shop/second-owner]",
            "certificate has expired: current time 2026-02-01 is after 2026-01-01",
        ] {
            assert_eq!(last_clause(&format!("failed: {clause}")), clause);
        }
        assert_eq!(last_clause("open /x: denied"), "open /x: denied");
    }

    #[test]
    fn long_quotes_keep_both_ends() {
        let quoted = quote(&format!("start {} end", "\u{e9}".repeat(900)));
        assert!(quoted.starts_with("start \u{e9}") && quoted.ends_with("\u{e9} end"));
        assert_eq!(quoted.chars().count(), MAX_QUOTE_CHARS + 1);
    }
}
