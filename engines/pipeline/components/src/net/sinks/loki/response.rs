//! Finds the rejected entries of a push request. Loki stores the valid ones, and describes the others in a 400 response.

use std::collections::BTreeSet;

use super::push::{Entry, selector};
use crate::net::request::EventStatus;

const CUTOFF: &str = "oldest acceptable timestamp is: ";
/// The precision of the times in a response, in nanoseconds.
const SECOND: i64 = 1_000_000_000;

type Labels = [(String, String)];

/// Returns the status of each entry, or `None` if the response identifies no rejected one.
pub(super) fn itemize(entries: &[Entry], body: &str) -> Option<Vec<EventStatus>> {
    let streams = BTreeSet::from_iter(entries.iter().map(|entry| &*entry.labels));
    let statuses = if body.contains("entry too far behind") || body.contains("entry out of order") {
        late_entries(entries, &streams, body)?
    } else {
        invalid_entries(entries, &streams, body)
    };
    let is_rejected = |status: &EventStatus| matches!(status, EventStatus::Invalid | EventStatus::OutOfLimits);
    statuses.iter().any(is_rejected).then_some(statuses)
}

/// Interprets the list of a distributor's validation errors.
fn invalid_entries(entries: &[Entry], streams: &BTreeSet<&Labels>, body: &str) -> Vec<EventStatus> {
    let (mut times, mut max_length) = (i64::MIN..i64::MAX, usize::MAX);
    let (mut invalid_streams, mut others) = (BTreeSet::new(), EventStatus::Accepted);
    // One of the errors ends with `; limit 15`.
    for error in body
        .lines()
        .flat_map(|line| line.split("; "))
        .filter(|error| !error.starts_with("limit "))
    {
        if let Some(cutoff) = time_after(error, CUTOFF) {
            let is_in_same_second = time_after(error, "timestamp too old: ") == Some(cutoff);
            times.start = times
                .start
                .max(cutoff.saturating_add(SECOND * i64::from(is_in_same_second)));
        } else if let Some(time) = time_after(error, "timestamp too new: ") {
            times.end = times.end.min(time);
        } else if let Some(length) = number_after(error, "entry size '") {
            max_length = max_length.min(length);
        } else if (error.contains(" label name") || error.contains(" label value"))
            && let Some(stream) = named_stream(streams, error)
        {
            invalid_streams.insert(stream);
        } else {
            others = EventStatus::Unknown;
        }
    }
    let status = |entry: &Entry| {
        if !times.contains(&entry.time) || entry.line.len() > max_length {
            EventStatus::OutOfLimits
        } else if invalid_streams.contains(&*entry.labels) {
            EventStatus::Invalid
        } else {
            others
        }
    };
    entries.iter().map(status).collect()
}

/// Interprets an ingester's error. It covers one stream, and hides the errors of other streams and of the distributor.
fn late_entries(entries: &[Entry], streams: &BTreeSet<&Labels>, body: &str) -> Option<Vec<EventStatus>> {
    let stream = if streams.len() == 1 {
        *streams.first()?
    } else {
        named_stream(streams, body)?
    };
    let mut times = Vec::from_iter(
        entries
            .iter()
            .filter(|entry| entry.labels == stream)
            .map(|entry| entry.time),
    );
    times.sort_unstable();
    let totals = body.rsplit_once("total ignored").map_or("", |(_, totals)| totals);
    let (cutoff, newer) = match number_after(totals, ": ").zip(number_after(totals, " out of ")) {
        Some((ignored, total)) if total == times.len() => (
            times.get(ignored.checked_sub(1)?)?.saturating_add(1),
            EventStatus::Accepted,
        ),
        _ => (time_after(body, CUTOFF)?, EventStatus::Unknown),
    };
    let status = |entry: &Entry| {
        if entry.labels != stream {
            EventStatus::Unknown
        } else if entry.time < cutoff {
            EventStatus::OutOfLimits
        } else {
            newer
        }
    };
    Some(entries.iter().map(status).collect())
}

/// Returns the only stream whose labels are all in a message. Loki adds labels of its own, such as `service_name`.
fn named_stream<'a>(streams: &BTreeSet<&'a Labels>, message: &str) -> Option<&'a Labels> {
    let is_named = |label: &Labels| message.contains(selector(label).trim_matches(['{', '}']));
    let mut named = streams.iter().copied().filter(|labels| labels.chunks(1).all(is_named));
    named.next().filter(|_| named.next().is_none())
}

fn word_after<'a>(text: &'a str, marker: &str) -> Option<&'a str> {
    text.split_once(marker)?.1.split([' ', ',', '\'', '"', '\n']).next()
}

fn number_after(text: &str, marker: &str) -> Option<usize> {
    word_after(text, marker)?.parse().ok()
}

fn time_after(text: &str, marker: &str) -> Option<i64> {
    chrono::DateTime::parse_from_rfc3339(word_after(text, marker)?)
        .ok()?
        .timestamp_nanos_opt()
}

#[cfg(test)]
mod tests {
    use super::*;
    use EventStatus::{Accepted, Invalid, OutOfLimits, Unknown};

    #[test]
    fn rejected_entries_are_identified() {
        let entries = [("a", 10, "x"), ("a", 30, "long"), ("b", 10, "x")].map(|(app, seconds, line)| Entry {
            labels: vec![("app".to_owned(), app.to_owned())],
            time: seconds * SECOND,
            line: line.into(),
            metadata: Vec::new(),
        });
        let (stream, time) = (r#"{app="a", service_name="a"}"#, "1970-01-01T00:00:20Z");
        let old = format!("entry for stream '{stream}' has timestamp too old: 1970-01-01T00:00:10Z, {CUTOFF}{time}");
        let long = format!("Max entry size '3' bytes exceeded for stream '{stream}'");
        let late = |totals| {
            format!("reason: 'entry too far behind, {CUTOFF}{time}',\ntotal ignored: {totals} for stream: {stream}")
        };
        for (body, expected) in [
            (format!("{old}\n"), [OutOfLimits, Accepted, OutOfLimits]),
            (format!("2 errors like: {old}; {long}"), [OutOfLimits; 3]),
            (format!("{old}; something else"), [OutOfLimits, Unknown, OutOfLimits]),
            (
                format!("has timestamp too new: {time}"),
                [Accepted, OutOfLimits, Accepted],
            ),
            (
                format!("stream '{stream}' has 2 label names; limit 1"),
                [Invalid, Invalid, Accepted],
            ),
            (late("1 out of 2"), [OutOfLimits, Accepted, Unknown]),
            (late("1 out of 1"), [OutOfLimits, Unknown, Unknown]),
        ] {
            assert_eq!(itemize(&entries, &body), Some(expected.to_vec()), "{body}");
        }
        for body in ["", "invalid", "Max entry size '9' bytes exceeded"] {
            assert_eq!(itemize(&entries, body), None);
        }
    }
}
