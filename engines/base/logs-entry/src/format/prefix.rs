//! Lines behind the name of their origin, as `kubectl logs --prefix`, stern, pdsh and `grep` print them.

use memchr::memchr;

use super::fields::Parsed;
use super::header::{self, LevelRule};
use super::level::{self, UNKNOWN};
use super::text::{as_text, word_end};
use super::{Quick, container, klog, logfmt, message, record, timed, trace};

/// The number of names in a prefix: a namespace, a pod and a container.
const MAX_NAMES: usize = 3;
/// The number of words of any kind that may precede a JSON record.
const MAX_WORDS: usize = 6;

/// Returns the end of `count` names, each with its space.
fn names_end(line: &[u8], count: usize) -> Option<usize> {
    let end = (0..count).try_fold(0, |start, _| {
        let end = word_end(line, start);
        let name = line.get(start..end)?;
        let name = name.strip_prefix(b"[").unwrap_or(name);
        let name = name.strip_suffix(b"]").or(name.strip_suffix(b":")).unwrap_or(name);
        let is_name = name
            .iter()
            .all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'/'));
        (is_name && name.first()?.is_ascii_lowercase() && level::word(name).is_none()).then_some(end + 1)
    })?;
    let prefix = &line[..end.min(line.len())];
    prefix
        .iter()
        .any(|c| !c.is_ascii_lowercase() && *c != b' ')
        .then_some(prefix.len())
}

/// Whether a name ends in the five random characters that Kubernetes gives a pod.
fn is_pod(name: &[u8]) -> bool {
    let is_random = |c: &u8| b"bcdfghjklmnpqrstvwxz2456789".contains(c);
    matches!(name.last_chunk::<6>(), Some([b'-', suffix @ ..]) if suffix.iter().all(is_random))
}

/// Returns the number of names that a line evidently starts with.
pub(super) fn count_names(line: &[u8]) -> Option<usize> {
    let is_before_record = |count: &usize| {
        names_end(line, *count).is_some_and(|end| {
            let text = &line[container::skip_timestamp(line, end)..];
            text.starts_with(b"{\"") || klog::quick(text).or_else(|| logfmt::quick(text, false)).is_some()
        })
    };
    let with_container = || Some(line.split(|c| *c == b' ').take(2).position(is_pod)? + 2);
    (1..=MAX_NAMES)
        .find(is_before_record)
        .or_else(|| with_container().filter(|count| names_end(line, *count).is_some()))
}

/// Returns the start of a JSON record that ends the line, unless it is a part of another logger's message.
fn record_start(line: &[u8], is_main: bool) -> Option<usize> {
    let (prefix, text) = line.split_at(memchr(b'{', line)?);
    let is_prefix = memchr::memchr2(b'"', b'=', prefix).is_none()
        && header::level(prefix, LevelRule::Lenient) == UNKNOWN
        && prefix.split(|c| *c == b' ').filter(|word| !word.is_empty()).count() <= MAX_WORDS
        && !trace::is_trace(prefix);
    let quick = is_prefix.then(|| record::quick(text, &record::Keys::default(), false))??;
    // A timestamp alone, or one with a level, is a format of its own.
    let is_timed = timed::search(prefix).is_some_and(|found| {
        let rest = &prefix[found.end..];
        found.start == 0 && rest.len() <= 1 || header::level(rest, LevelRule::Lenient) != UNKNOWN
    });
    (!is_timed && (is_main || quick.level != UNKNOWN)).then_some(prefix.len())
}

/// Returns the length of the prefix. `names` is the usual number of names in the source, or 0.
#[inline]
pub(super) fn length(line: &[u8], names: usize, is_main: bool) -> Option<usize> {
    let names = if line.starts_with(b"[pod/") { 1 } else { names };
    let end = if names > 0 { names_end(line, names) } else { None };
    end.or_else(|| line.ends_with(b"}").then(|| record_start(line, is_main))?)
}

#[inline]
pub(super) fn quick(line: &[u8], names: usize, is_main: bool) -> Option<Quick> {
    let end = length(line, names, is_main)?;
    let mut quick = container::after_name(line, end);
    let in_prefix = || {
        timed::search(&line[..end])
            .map(|found| found.stamp)
            .filter(|stamp| !stamp.is_weak)
    };
    quick.stamp = quick.stamp.or_else(in_prefix);
    Some(quick)
}

pub(super) fn fields(line: &str, names: usize) -> Option<Parsed<'_>> {
    let end = length(line.as_bytes(), names, true)?;
    let prefix = line.get(..end)?.trim_end();
    let (labels, mut start, separator): (&[&'static str], _, _) = match names {
        _ if prefix.starts_with("[pod/") => (&["pod", "container"], "[pod/".len(), '/'),
        2 => (&["pod", "container"], 0, ' '),
        3 => (&["namespace", "pod", "container"], 0, ' '),
        _ => (&[], 0, ' '),
    };
    let parsed = Parsed {
        body: container::skip_timestamp(line.as_bytes(), end)..line.len(),
        ..Parsed::default()
    };
    let mut parsed = message::with_fields(parsed, line);
    let mut own = Vec::from_iter(as_text(line, "prefix", 0..prefix.len()).filter(|_| labels.is_empty()));
    for (label, name) in labels
        .iter()
        .zip(prefix[start..].trim_end_matches(']').split(separator))
    {
        own.extend(as_text(line, label, start..start + name.len()));
        start += name.len() + 1;
    }
    // A controller's record has a `pod` of its own.
    own.retain(|field| parsed.get(&field.name).is_none());
    parsed.fields.splice(..0, own);
    Some(parsed)
}
