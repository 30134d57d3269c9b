//! The access logs of AWS's Application and Classic Load Balancers.

use super::access_tail::columns;
use super::fields::{Field, Parsed};
use super::text::{part, word_end};
use super::{Quick, access};
use crate::stamp;

/// The columns after the time.
const COLUMNS: [&str; 27] = [
    "elb",
    "client",
    "target",
    "request_processing_time",
    "target_processing_time",
    "response_processing_time",
    "status",
    "target_status",
    "received_bytes",
    "bytes",
    "request",
    "agent",
    "ssl_cipher",
    "ssl_protocol",
    "target_group_arn",
    "trace_id",
    "domain_name",
    "chosen_cert_arn",
    "matched_rule_priority",
    "request_creation_time",
    "actions_executed",
    "redirect_url",
    "error_reason",
    "target_list",
    "target_status_list",
    "classification",
    "classification_reason",
];
/// The length of a time with microseconds.
const TIME_BYTES: usize = 27;

/// Returns the line from its time on. Only an Application Load Balancer puts the protocol first.
#[inline]
fn without_protocol(line: &[u8]) -> Option<&[u8]> {
    let rest = match line {
        [b'h', b't' | b'2', ..] | [b'w', b's', ..] | [b'g', b'r', b'p', ..] => line.get(word_end(line, 0) + 1..)?,
        _ => line,
    };
    rest.get(TIME_BYTES - 1..)?.starts_with(b"Z ").then_some(rest)
}

#[inline]
pub(super) fn quick(line: &[u8]) -> Option<Quick> {
    let rest = without_protocol(line)?;
    let mut words = rest[TIME_BYTES + 1..].split(|c| *c == b' ');
    words.nth(1).filter(|client| client.contains(&b':'))?;
    words
        .nth(1)
        .filter(|seconds| matches!(seconds, [b'0'..=b'9' | b'-', ..]))?;
    let status = words.nth(2)?;
    words.nth(3).filter(|request| request.starts_with(b"\""))?;
    Some(Quick::request(Some(stamp::parse(rest)?.0), status))
}

pub(super) fn fields(line: &str) -> Option<Parsed<'_>> {
    Some(fields_from(line, line.len() - without_protocol(line.as_bytes())?.len()))
}

/// Parses the columns after the time, which is at `start`.
fn fields_from(line: &str, start: usize) -> Parsed<'_> {
    let (b, mut parsed) = (line.as_bytes(), Parsed::default());
    for (name, span) in COLUMNS.into_iter().zip(columns(b, start).skip(1)) {
        if name == "client"
            && let Some(colon) = memchr::memrchr(b':', &b[span.clone()]).map(|at| span.start + at)
        {
            let bracket = usize::from(b[span.start] == b'[');
            parsed
                .fields
                .extend(part(line, name, span.start + bracket..colon - bracket));
            parsed.fields.extend(part(line, "client_port", colon + 1..span.end));
            continue;
        }
        if name != "request" {
            parsed.fields.extend(part(line, name, span));
            continue;
        }
        parsed.body = span.clone();
        for (name, mut span) in access::request_fields(b, span) {
            if name == "path" {
                // The target is a whole URL.
                span.start += memchr::memchr_iter(b'/', &b[span.clone()]).nth(2).unwrap_or(0);
            }
            parsed.fields.extend(part(line, name, span));
        }
    }
    parsed
}

/// Returns the fields of a line that has a wrapper's prefix.
pub(super) fn wrapped_fields(line: &str) -> Option<Vec<Field<'_>>> {
    let b = line.as_bytes();
    let mut times = memchr::memchr_iter(b'Z', b)
        .take(2)
        .filter_map(|zone| (zone + 1).checked_sub(TIME_BYTES));
    Some(fields_from(line, times.find(|start| quick(&b[*start..]).is_some())?).fields)
}
