//! Passes an entry to the catalogue's classifier, with its program and level.

use qd_catalog::{Catalog, ClassifiedEntry, Marker, Meaning, Program, Role, Tag};
use qd_core::Severity;
use qd_logs_entry::ScannedEntry;

use crate::most_specific;

/// The fields in which structured loggers put the cause, from the error's summary to its most concrete part.
const CAUSE_FIELDS: [&str; 22] = [
    "error.message",
    "err.message",
    "error.msg",
    "err.msg",
    "error",
    "err",
    "Error",
    "error_message",
    "errmsg",
    "attr.error.errmsg",
    "attr.error",
    "exception.message",
    "exception",
    "exc_info",
    "error.reason",
    "error.detail",
    "err.detail",
    "error.cause",
    "err.cause",
    "cause.message",
    "cause",
    "reason",
];
/// Fields that may have anything. They count only if they describe a known kind of failure.
const DETAIL_FIELDS: [&str; 3] = ["detail", "details", "stderr"];
/// The values with which a field states that there was no error.
const EMPTY_VALUES: [&str; 6] = ["", "null", "<nil>", "nil", "None", "false"];

/// Returns the values of an entry's fields that give its cause, the most concrete one last.
fn causes(entry: &ScannedEntry<'_>) -> Vec<String> {
    entry.read(|parsed| {
        let value = |name: &&str| Some(parsed.value(name)?.lossless().text().into_owned());
        let mut causes = Vec::from_iter(CAUSE_FIELDS.iter().filter_map(value));
        causes.retain(|cause| !EMPTY_VALUES.contains(&cause.as_str()));
        // An object repeats those of its members that have been found.
        if causes.iter().any(|cause| !cause.starts_with('{')) {
            causes.retain(|cause| !cause.starts_with('{'));
        }
        let is_known = |detail: &String| Catalog::current().classify(None, None, detail).phrase.is_some();
        causes.extend(DETAIL_FIELDS.iter().filter_map(value).filter(is_known));
        causes
    })
}

/// Returns the end of a line from the outcome before its message, or from the subject in brackets before that.
fn with_outcome<'a>(line: &'a str, message: &str) -> Option<&'a str> {
    let header = line.strip_suffix(message)?;
    let mut outcomes = Catalog::current().markers(Marker::Outcome);
    let before = outcomes.find_map(|outcome| header.strip_suffix(outcome))?;
    let is_name = |start: &usize| !before[*start..].trim_end().contains(' ');
    let subject = before.strip_suffix("] ").and_then(|rest| rest.rfind('['));
    Some(&line[subject.filter(is_name).unwrap_or(before.len())..])
}

/// Returns a message without the end of the bracket that has its level, as in `[ERROR/Worker-1] lost`.
fn without_header_end<'a>(line: &str, message: &'a str) -> Option<&'a str> {
    let (end, rest) = message.split_once("] ")?;
    let header = line
        .lines()
        .next()?
        .trim_end()
        .strip_suffix(message.lines().next()?.trim_end())?;
    let is_open = header.matches('[').count() > header.matches(']').count();
    (is_open && !end.contains(['[', '\n'])).then_some(rest)
}

/// Returns the message of an entry with its exception and cause, where the format has put those into fields.
#[must_use]
pub fn message_of(entry: &ScannedEntry<'_>) -> String {
    let mut message = entry.message();
    let line = std::str::from_utf8(entry.raw()).unwrap_or_default();
    if let Some(whole) = with_outcome(line.trim_end(), &message) {
        whole.clone_into(&mut message);
    } else if let Some(rest) = without_header_end(line, &message) {
        message = rest.to_owned();
    }
    // The type of an exception, or supervisord's verb, stands where other lines have the name of their logger.
    if let Some(name) = entry.field("target").filter(|name| {
        name.ends_with("Error")
            || name.ends_with("Exception")
            || ["exited", "stopped", "spawned"].contains(&name.as_str())
    }) {
        message = format!("{name}: {message}");
    }
    for cause in causes(entry) {
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    // nginx starts with its process, thread and connection.
    let is_ids = |ids: &str| ids.contains('#') && ids.bytes().all(|byte| byte.is_ascii_digit() || byte == b'#');
    match message.split_once(": ").filter(|(ids, _)| is_ids(ids)) {
        Some((_, rest)) => (rest.strip_prefix('*').and_then(|rest| rest.split_once(' ')))
            .map_or(rest, |(_, text)| text)
            .to_owned(),
        None => message,
    }
}

/// Returns the program whose messages apply to an entry: the one that its tag or unit names, or else the log's writer.
#[must_use]
pub fn author_of(entry: &ScannedEntry<'_>, writer: Option<&'static Program>) -> Option<&'static Program> {
    let fields: &[&str] = match entry.format() {
        format if format.starts_with("syslog") => &["program"],
        _ if is_journal_entry(entry) => &["SYSLOG_IDENTIFIER", "_COMM", "_SYSTEMD_UNIT"],
        _ => return writer,
    };
    let mut named = (fields.iter()).filter_map(|field| Catalog::current().by_name(&entry.field(field)?));
    // A user's service logs under the name of its runtime or server, but the lines of systemd and sudo are not its own.
    let is_manager = |program: &Program| program.has_role(Role::Supervisor) || program.has_message(Tag::Command);
    let first = named.next();
    if first.is_some_and(is_manager) {
        return first;
    }
    most_specific(first.into_iter().chain(named).chain(writer))
}

/// Returns the meaning of an entry with all its fields. It is `None` where the level alone decides, which is quicker.
fn screen(entry: &ScannedEntry<'_>, author: Option<&Program>, level: Option<Severity>) -> Option<Meaning> {
    let states_outcomes = author.is_some_and(|program| {
        program.is_user_defined || program.has_message(Tag::Failure) || program.has_message(Tag::Success)
    });
    if !states_outcomes && level.is_some_and(|level| level != Severity::Warn) {
        return None;
    }
    let meaning = |text: &str| Catalog::current().classify(author, level, text);
    let whole = meaning(&String::from_utf8_lossy(entry.raw()));
    // A phrase may be anchored to the message, or be escaped in JSON.
    let stated = (states_outcomes && !whole.is_stated).then(|| meaning(&message_of(entry)));
    Some(stated.filter(|meaning| meaning.is_stated).unwrap_or(whole))
}

/// Returns whether an entry is from the JSON output of journalctl.
#[must_use]
pub fn is_journal_entry(entry: &ScannedEntry<'_>) -> bool {
    entry.raw().starts_with(b"{") && entry.field("_TRANSPORT").is_some()
}

/// Returns the level that an entry's writer gave it.
#[must_use]
pub fn level_of(entry: &ScannedEntry<'_>) -> Option<Severity> {
    // In the journal, all standard output has the priority of information, unless the line itself has a level.
    let is_default = entry.level() == Some(Severity::Info)
        && entry.raw().starts_with(b"{")
        && entry.field("_TRANSPORT").as_deref() == Some("stdout")
        && !names_info_level(entry.raw());
    entry.level().filter(|_| !is_default)
}

/// Returns whether a record of the journal has `info` as a word, and not within `DomainInfo` or "more information".
fn names_info_level(record: &[u8]) -> bool {
    let mut starts = (0..record.len()).map(|offset| record.split_at(offset));
    starts.any(|(before, rest)| {
        let Some((word, after)) = rest.split_at_checked("info".len()) else {
            return false;
        };
        // An escape such as `\t`, or the end of a colour, may precede it.
        let starts_word = matches!(before, [.., b'\\', _] | [.., b'0'..=b'9', b'm'])
            || before
                .last()
                .is_none_or(|byte| !byte.is_ascii_alphabetic() && *byte != b'_');
        let ends_word = after.first().is_none_or(|byte| !byte.is_ascii_alphabetic()) || word.starts_with(b"I");
        word.eq_ignore_ascii_case(b"info") && starts_word && ends_word
    })
}

/// The failure or success that an entry without an HTTP status reports.
#[derive(Debug, Clone, Default)]
pub struct EntryReport {
    /// The failure.
    pub failure: Option<ClassifiedEntry>,
    /// [`Tag::Success`] or [`Tag::Failure`], if one of the author's own messages states it.
    pub stated: Option<Tag>,
}

impl EntryReport {
    /// Classifies an entry, given the results of [`author_of`] and [`level_of`].
    #[must_use]
    pub fn new(entry: &ScannedEntry<'_>, author: Option<&Program>, level: Option<Severity>) -> Self {
        let screened = screen(entry, author, level);
        let stated = (screened.as_ref().filter(|meaning| meaning.is_stated))
            .and_then(|meaning| [Tag::Success, Tag::Failure].into_iter().find(|tag| meaning.has(*tag)));
        let is_failure = screened.map_or(level >= Some(Severity::Error), |meaning| meaning.has(Tag::Failure));
        let is_cleared = |found: &ClassifiedEntry| found.meaning.has(Tag::Routine) || found.meaning.has(Tag::Success);
        let failure = is_failure.then(|| Catalog::current().read_entry(author, level, &message_of(entry)));
        Self {
            failure: failure.filter(|found| !is_cleared(found)),
            stated,
        }
    }
}

/// Returns whether an entry in the log of `writer` is an error as the findings count them. A client's mistake is none.
pub(crate) fn is_error(entry: &ScannedEntry<'_>, writer: Option<&'static Program>) -> bool {
    match entry.http_status() {
        // The client has chosen an unsupported method or version.
        Some(501 | 505) => false,
        Some(status) => status >= 500,
        None => {
            let report = EntryReport::new(entry, author_of(entry, writer), level_of(entry));
            report.failure.is_some_and(|found| !found.message.is_client_fault)
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_core::Timestamp;
    use qd_logs_entry::Scanner;

    use super::*;

    #[test]
    fn an_outcome_that_looks_like_a_level_stays_in_the_message_with_its_subject() {
        let line = b"Wed Jan  1 00:00:00 2020 [pid 7] [ann] FAIL LOGIN: Client \"192.0.2.9\"";
        let mut found = Vec::new();
        Scanner::new(line, Timestamp(0)).scan(line, &mut |entry| found.push(message_of(entry)));
        assert_eq!(found, ["[ann] FAIL LOGIN: Client \"192.0.2.9\""]);
    }

    #[test]
    fn a_structured_message_ends_with_its_most_concrete_field() {
        for (line, expected) in [
            (
                r#"level=error msg="push failed" err.detail="mkdir /a: denied" err.message="unknown error""#,
                "push failed: unknown error: mkdir /a: denied",
            ),
            (
                r#"{"level":"error","msg":"sync failed","error":{"message":"write","cause":"disk full"}}"#,
                "sync failed: write: disk full",
            ),
            (
                r#"{"level":"error","msg":"sync failed","error":null,"reason":"no quorum","detail":"row 7"}"#,
                "sync failed: no quorum",
            ),
            (
                r#"{"level":"error","msg":"sync failed","detail":"connection refused"}"#,
                "sync failed: connection refused",
            ),
        ] {
            let mut found = Vec::new();
            Scanner::new(line.as_bytes(), Timestamp(0))
                .scan(line.as_bytes(), &mut |entry| found.push(message_of(entry)));
            assert_eq!(found, [expected]);
        }
    }

    #[test]
    fn only_a_word_of_its_own_is_the_level_info() {
        for text in [
            "[INFO] a",
            r"1\tinfo\ta",
            r"\u001b[32minfo",
            "level=info",
            "Information: a",
        ] {
            assert!(names_info_level(text.as_bytes()), "{text}");
        }
        for text in [
            "died in get(DomainInfo&)",
            "see the log for more information",
            "getaddrinfo failed",
        ] {
            assert!(!names_info_level(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn errors_are_failures_of_the_service_at_any_level() {
        let request = |status: u16| format!("192.0.2.1 - - [01/Jan/2020:00:00:00 +0000] \"GET / HTTP/1.1\" {status} 5");
        for (line, expected) in [
            ("2020-01-01T00:00:00Z ERROR order lost".to_owned(), true),
            ("2020-01-01T00:00:00Z INFO order placed".to_owned(), false),
            ("cannot save the order: No space left on device".to_owned(), true),
            (request(502), true),
            (request(404), false),
        ] {
            let mut found = Vec::new();
            Scanner::new(line.as_bytes(), Timestamp(0))
                .scan(line.as_bytes(), &mut |entry| found.push(is_error(entry, None)));
            assert_eq!(found, [expected], "{line}");
        }
    }
}
