//! Logs whose columns have no names and no header. They are recognised by a line alone, after any prefix.

use super::builtin::Builtin;
use super::fields::{Field, FieldValue, captures};

/// A line and the set of its bytes, which rules out most markers without a search.
struct Line<'a> {
    text: &'a str,
    has_byte: [bool; 256],
}

impl<'a> Line<'a> {
    fn new(text: &'a str) -> Self {
        let mut has_byte = [false; 256];
        text.bytes().for_each(|c| has_byte[usize::from(c)] = true);
        Line { text, has_byte }
    }

    #[inline]
    fn contains(&self, marker: &str) -> bool {
        marker.bytes().all(|c| self.has_byte[usize::from(c)]) && self.text.contains(marker)
    }

    fn ends_with_numbers(&self) -> bool {
        let end = self.text.bytes().rev().take_while(|c| matches!(c, b'0'..=b'9' | b' '));
        end.filter(|c| *c == b' ').count() >= 4
    }
}

/// A test that rules out most other lines, and the pattern of a log.
struct Layout(fn(&Line<'_>) -> bool, Builtin);

#[rustfmt::skip]
static LAYOUTS: [Layout; 15] = [
    Layout(|line| line.contains("P_") || line.contains("NONE"), Builtin::new(
        "squid",
        r"\d +(?P<duration_ms>\d+) (?P<client>[^ ]+) (?P<result>[A-Z_]+)/(?P<status>\d+) (?P<bytes>\d+) (?P<method>[^ ]+) (?P<url>(?:[a-z]+://[^/ ]*(?P<path>/[^? ]*))?[^ ]*)(?: (?P<user>[^ ]+) +(?P<hierarchy>[A-Z_]+)/(?P<upstream_addr>[^ ]+) (?P<content_type>[^ ]+))?",
    )),
    Layout(|line| line.contains(" +0000] "), Builtin::new(
        "s3",
        r#"(?P<bucket>[^ ]+) \[[^\]]+\] (?P<client>[^ ]+) (?P<requester>[^ ]+) (?P<request_id>[^ ]+) (?P<operation>[A-Z0-9]+\.[^ ]+) (?P<key>[^ ]+) (?:"[^"]*"|-) (?P<status>[-0-9]+) (?P<error_code>[^ ]+) (?P<bytes>[-0-9]+) (?P<object_size>[-0-9]+) (?P<duration_ms>[-0-9]+) "#,
    )),
    Layout(|line| line.contains(".cloudfront.net"), Builtin::new(
        "cloudfront",
        r"\d:\d\d\s+(?P<edge_location>[A-Z]{3}\S*)\s+(?P<bytes>\d+)\s+(?P<client>\S+)\s+(?P<method>[A-Z]+)\s+\S+\s+(?P<path>\S+)\s+(?P<status>\d+)\s+(?P<referer>\S+)\s+(?P<agent>\S+)\s+(?P<query>\S+)\s+\S+\s+(?P<result>\S+)\s+(?P<request_id>\S+)\s+(?P<vhost>\S+)\s+\S+\s+(?P<received_bytes>\S+)\s+(?P<duration_seconds>\d+\.\d+)",
    )),
    Layout(|line| line.contains(" net/"), Builtin::new(
        "nlb",
        r"tls \d\.\d [^ ]+ (?P<elb>net/[^ ]+) (?P<listener>[^ ]+) (?P<client>[^ ]+):(?P<client_port>\d+) (?P<target>[^ ]+) (?P<duration_ms>\d+) (?P<tls_handshake_ms>[-0-9]+) (?P<received_bytes>\d+) (?P<bytes>\d+)",
    )),
    Layout(|line| line.ends_with_numbers(), Builtin::new(
        "iis",
        r"\d:\d\d (?:W3SVC\d+ (?:[^ ]+ )?)?[0-9a-f.:%]+ (?P<method>[A-Z_]+) (?P<path>/[^ ]*) (?P<query>[^ ]+) \d+ (?P<user>[^ ]+) (?P<client>[0-9a-f.:%]+) (?:[^ ]+ ){1,5}?(?P<status>[1-5]\d\d) \d+ \d+ (?:\d+ \d+ )?(?P<duration_ms>\d+)$",
    )),
    Layout(|line| line.contains("%"), Builtin::new(
        "php_fpm",
        r#"" (?P<status>\d{3}) (?P<script>[^ ]+) (?P<duration_ms>\d+\.\d{3}) (?P<memory_kb>\d+) (?P<cpu_percent>[0-9.]+)%"#,
    )),
    Layout(|line| line.contains("\" HTTP/"), Builtin::new(
        "oauth2_proxy",
        r#"\] (?P<vhost>[^ ]+) (?P<method>[A-Z]+) (?P<upstream_addr>[^ ]+) "(?P<path>[^"?]*)[^"]*" HTTP/[0-9.]+ "(?P<agent>.*)" (?P<status>\d{3}) (?P<bytes>\d+) (?P<duration_seconds>\d+\.\d{3})$"#,
    )),
    Layout(|line| line.text.ends_with(']') && line.contains("HTTP "), Builtin::new(
        "daphne",
        r"HTTP [A-Z]+ /[^ ]* \d{3} \[(?P<duration_seconds>\d+\.\d\d), (?P<client>[^ ]+):\d+\]$",
    )),
    Layout(|line| line.contains("|/"), Builtin::new(
        "artifactory",
        r"Z\|(?P<trace_id>[0-9a-f ]*)\|(?P<client>[^|]+)\|(?P<user>[^|]*)\|(?P<method>[A-Z]+)\|(?P<path>/[^|?]*)[^|]*\|(?P<status>\d{3})\|-?\d+\|(?P<bytes>-?\d+)\|(?P<duration_ms>\d+)",
    )),
    Layout(|line| line.contains(" ok "), Builtin::new(
        "couchdb",
        r"<[0-9.]+> [^ ]+ [^ ]+ (?P<client>[^ ]+) (?P<user>[^ ]+) [A-Z]+ /[^ ]* \d{3} ok (?P<duration_ms>\d+)$",
    )),
    Layout(|line| line.text.ends_with('s') && line.contains(" IN "), Builtin::new(
        "coredns",
        r#""(?P<type>[A-Z0-9]+) IN (?P<name>[^ ]+) [^"]*" (?P<rcode>[^ ]+) [^ ]+ (?P<bytes>\d+) (?P<duration>[0-9.]+[mµ]?s)$"#,
    )),
    Layout(|line| line.contains(" ms: "), Builtin::new("neo4j", r"(?:INFO|ERROR| -) +(?P<duration_ms>\d+) ms: ")),
    Layout(|line| line.contains("; args="), Builtin::new("django", r"\((?P<duration_seconds>\d+\.\d{3})\) .*; args=")),
    Layout(|line| line.contains(" Resp: "), Builtin::new(
        "varnishlog",
        r"Timestamp +(?:c )?Resp: [0-9.]+ (?P<duration_seconds>[0-9.]+) ",
    )),
    // A slow log inside a wrapper, where each line is an entry.
    Layout(|line| line.contains("# Query_time: "), Builtin::new("mysql_slow", r"# Query_time: (?P<Query_time>[0-9.]+)")),
];

/// Returns the fields of a line in one of these layouts.
pub(super) fn fields(line: &str) -> Vec<Field<'_>> {
    let line = Line::new(line.trim_end());
    let mut likely = LAYOUTS.iter().filter(|Layout(may_match, _)| may_match(&line));
    let parsed = likely.find_map(|Layout(_, pattern)| captures(line.text, pattern.regex()?));
    // haproxy's date, server, timers and counters have at least ten slashes.
    let may_be_haproxy = || line.contains("] ") && memchr::memchr_iter(b'/', line.text.as_bytes()).count() >= 10;
    let parsed = parsed.or_else(|| may_be_haproxy().then(|| super::access::haproxy_fields(line.text))?);
    let mut fields = parsed.map(|parsed| parsed.fields).unwrap_or_default();
    for field in &mut fields {
        if matches!(&field.value, FieldValue::Str(text) if text == "-") {
            field.value = FieldValue::Null;
        }
    }
    fields
}
