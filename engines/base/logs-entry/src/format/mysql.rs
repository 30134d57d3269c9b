//! The slow query logs of MySQL, MariaDB, Percona Server and TiDB.
//!
//! An entry starts with `# Time:`, or with `# User@Host:` where the server leaves out a time that has not changed.

use std::borrow::Cow;

use super::Quick;
use super::fields::{Field, Parsed, typed};
use super::fold::Dialect;
use super::level::UNKNOWN;
use super::statement::Statement;
use super::text::starts_with_any;
use crate::stamp::{self, Stamp, Zone};

const USER: &str = "# User@Host: ";

/// Whether `# User@Host:` after this line belongs to the same entry.
pub(super) fn precedes_user(line: &[u8]) -> bool {
    starts_with_any(line, "# Time: |# Txn_start_ts: |# Keyspace_")
}

/// Returns the time in a line such as `SET insert_id=7,timestamp=1772618400;`.
fn set_timestamp(line: &[u8]) -> Option<Stamp> {
    let last = line
        .strip_prefix(b"SET ")?
        .trim_ascii_end()
        .strip_suffix(b";")?
        .rsplit(|c| *c == b',')
        .next()?;
    stamp::parse(last.strip_prefix(b"timestamp=")?).map(|(stamp, _)| stamp)
}

/// Reads the first line of an entry, or of the banner that the server writes when it opens the log.
pub(super) fn quick(line: &[u8], following: &[u8]) -> Option<Quick> {
    let written = match line.strip_prefix(b"# Time: ") {
        Some(time) => stamp::parse(time).map(|(stamp, _)| stamp),
        None if line.starts_with(USER.as_bytes()) => None,
        None => {
            // The general log has the same banner.
            let is_banner = line.ends_with(b"). started with:") && super::text::contains(following, "\n# ");
            return is_banner.then(|| Quick::new(None, UNKNOWN));
        }
    };
    let mut lines = following.split(|c| *c == b'\n');
    let stamp = (written.filter(|stamp| stamp.zone != Zone::Unstated))
        .or_else(|| set_timestamp(lines.find(|line| !starts_with_any(line, "#|use "))?))
        .or(written);
    (stamp.is_some() || line.starts_with(USER.as_bytes())).then(|| Quick::new(stamp, UNKNOWN))
}

/// Splits an entry into the lines that the server has added and the statement.
fn split(entry: &str) -> Option<(&str, &str)> {
    let mut end = 0;
    for line in entry.split_inclusive('\n') {
        let is_last = set_timestamp(line.as_bytes()).is_some();
        if is_last || starts_with_any(line.as_bytes(), "#|use ") && !line.starts_with("# administrator") {
            end += line.len();
            if !is_last {
                continue;
            }
        }
        break;
    }
    let (header, text) = entry.split_at(end);
    let banner = text.find("). started with:").and_then(|at| text[..at].rfind('\n'));
    let text = text[..banner.unwrap_or(text.len())].trim();
    (end > 0).then_some((
        header,
        if text.starts_with("# administrator") {
            &text[2..]
        } else {
            text
        },
    ))
}

pub(super) fn statement(entry: &str) -> Option<Statement> {
    Some(Statement::subject(split(entry)?.1, Dialect::Mysql))
}

/// Returns the fields of all lines, with spans in `entry`, and the statement as the body.
pub(super) fn fields<'a>(entry: &'a str) -> Option<Parsed<'a>> {
    let ((header, text), mut fields) = (split(entry)?, Vec::new());
    let mut add = |name: &'a str, value: &'a str| {
        let start = value.as_ptr().addr() - entry.as_ptr().addr();
        if !value.is_empty() {
            let span = Some(start..start + value.len());
            fields.push(Field {
                name: Cow::Borrowed(name),
                value: typed(value),
                span,
            });
        }
    };
    for line in header
        .lines()
        .filter(|line| !starts_with_any(line.as_bytes(), "# Time:|# explain:"))
    {
        if let Some(database) = line.strip_prefix("use ") {
            add("db", database.trim_matches([';', '`']));
        } else if let Some((user, peer)) = line.strip_prefix(USER).and_then(|rest| rest.split_once(" @ ")) {
            add(
                "user",
                user.split(['[', ']']).find(|name| !name.is_empty()).unwrap_or(user),
            );
            ["host", "client"]
                .into_iter()
                .zip(peer.split(['[', ']']))
                .for_each(|(name, value)| add(name, value.trim()));
        }
        let words = line.strip_prefix(USER).unwrap_or(line).split_ascii_whitespace();
        for (label, value) in words.clone().zip(words.skip(1)) {
            if let Some(name) = label.strip_suffix(':').filter(|_| !value.ends_with(':')) {
                add(name, value);
            }
        }
    }
    Some(Parsed {
        fields,
        body: 0..entry.lines().next()?.len(),
        unescaped: (!text.is_empty()).then(|| text.to_owned()),
    })
}
