//! Quotes other programs' text. It is redacted first, and then shortened around its cause.

mod excerpt;

use qd_catalog::{Catalog, Marker, is_exception};
use qd_host_model::evidence::ErrorMessage;
use qd_redact::Redactor;

use self::excerpt::{GAP, shorten};

const MAX_GIST_CHARS: usize = 110;
/// The characters of a program's text in a summary.
pub const SHORT_QUOTE: usize = 80;
/// The same in evidence.
pub const LONG_QUOTE: usize = 240;
const LEVELS: [&str; 12] = [
    "error", "err", "fatal", "crit", "critical", "alert", "emerg", "warn", "warning", "severe", "utc", "uncaught",
];

fn redacted(text: &str) -> String {
    qd_os::text::escape_line(&qd_inspect::sql::mask_message(
        &Redactor::configured().for_quotations().text(text),
    ))
}

/// Returns another program's text as one redacted line.
pub fn quote(text: &str, max_chars: usize) -> String {
    shorten(&redacted(text), &ErrorMessage::default(), max_chars)
}

/// Returns an error for the evidence. It keeps the phrase that gave the error its class.
pub fn quote_error(error: &ErrorMessage) -> String {
    shorten(&redacted(&error.text), error, LONG_QUOTE)
}

/// Returns the cause in an error and its object, for a headline.
pub fn gist(error: &ErrorMessage) -> String {
    let line = redacted(&error.text);
    let has_cause =
        |part: &&str| !part.is_empty() && error.phrase.is_none_or(|it| part.to_ascii_lowercase().contains(it));
    let mut text = Some(without_suffixes(&line)).filter(has_cause).unwrap_or(&line);
    let mut reasons = Catalog::current().markers(Marker::Reason);
    let reason = reasons.find_map(|start| Some(&text[text.find(start)?..]));
    text = reason.filter(has_cause).unwrap_or(text);
    // A long exception needs the room of the line that introduces it.
    let exception = text.split_once(GAP).map(|(_, rest)| rest).filter(has_cause);
    text = exception
        .filter(|it| it.len() > MAX_GIST_CHARS / 2 && it.split(' ').any(is_exception))
        .unwrap_or(text);
    while let Some(rest) = without_prefix(text).map(str::trim_start).filter(has_cause) {
        text = rest;
    }
    let mut words = Vec::from_iter(text.split_whitespace().map(without_package));
    // PHP appends the script, whose name is enough where space is short.
    let place = words.windows(2).rposition(|it| it[0] == "in" && it[1].contains(".php"));
    if let Some(index) = place.filter(|_| text.len() > MAX_GIST_CHARS) {
        words[index + 1] = words[index + 1].rsplit('/').next().unwrap_or_default();
    }
    shorten(&words.join(" "), error, MAX_GIST_CHARS)
}

fn without_suffixes(text: &str) -> &str {
    let end = Catalog::current()
        .markers(Marker::Appendix)
        .filter_map(|start| text.find(start))
        .min();
    &text[..end.unwrap_or(text.len())]
}

/// Removes one leading wrapper, time, level, pid or client address.
fn without_prefix(text: &str) -> Option<&str> {
    if let Some(rest) = Catalog::current()
        .markers(Marker::Introduction)
        .find_map(|words| text.strip_prefix(words))
    {
        return Some(rest);
    }
    let bracketed = text.strip_prefix('[').and_then(|it| it.split_once("] "));
    let (word, rest) = bracketed.or_else(|| text.split_once(' '))?;
    let name = word.trim_end_matches(':').rsplit(':').next()?.to_ascii_lowercase();
    // In "Error reading a file", the level is part of the sentence.
    let is_label =
        bracketed.is_some() || word.ends_with(':') || !word.contains(char::is_lowercase) || name == "uncaught";
    let is_numeric = word.chars().all(|c| c.is_ascii_digit() || "-+/:.,#()TZ ".contains(c));
    let is_stamp =
        is_numeric && word.matches('.').count() < 2 && (bracketed.is_some() || word.contains(['-', '/', ':', '(']));
    let is_context = bracketed.is_some()
        && (word.starts_with("client ")
            || word.starts_with("pid ")
            || word.contains(' ') && word.matches(':').count() >= 2);
    (is_label && LEVELS.contains(&name.as_str()) || is_stamp || is_context).then_some(rest)
}

fn without_package(word: &str) -> &str {
    let name = word.rsplit(['.', '\\']).next();
    name.filter(|name| is_exception(word) && *name != "Error:")
        .unwrap_or(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quoted_object_before_a_cause_is_kept() {
        let line = "OCI runtime exec failed: exec failed: unable to start container process: exec: \"wget\": \
                    executable file not found in $PATH: unknown";
        let shortened = quote(line, SHORT_QUOTE);
        assert!(shortened.contains("\"wget\": executable file not found"), "{shortened}");
    }

    #[test]
    fn frames_lose_their_arguments_at_any_length() {
        let error = ErrorMessage {
            text: "PHP Fatal error: Uncaught PDOException: Connection refused in db.php:4 \
                   #0 db.php(4): PDO->__construct('mysql:host=127....', 'shop', 'plum') #1 a.php(9): pay(4711)"
                .to_owned(),
            ..ErrorMessage::default()
        };
        let whole = quote(&error.text, usize::MAX);
        assert!(whole.ends_with("#0 db.php(4): PDO->__construct([redacted]) #1 a.php(9): pay([redacted])"));
        let shortened = (20..200).map(|length| quote(&error.text, length));
        for text in shortened.chain([gist(&error), quote_error(&error)]) {
            assert!(!text.contains("plum") && !text.contains("4711"), "{text}");
        }
    }
}
