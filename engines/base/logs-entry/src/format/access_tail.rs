//! The columns after the request of an access log, in the layouts of web servers, Envoy, ingress-nginx and Traefik.

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use qd_core::Unit;
use smallvec::SmallVec;

use super::phrase;
use super::text::{closing, word_end};
use crate::entry::units;

const COMBINED: [&str; 4] = ["status", "bytes", "referer", "agent"];
/// These names stay beside those that a layout gives to the same columns.
const EXTRAS: [&str; 4] = ["extra1", "extra2", "extra3", "extra4"];
/// Envoy's default format ends with `upstream_host`. Istio adds the rest.
#[rustfmt::skip]
const ENVOY: [&str; 15] = [
    "received_bytes", "bytes", "duration_ms", "upstream_service_time", "forwarded_for", "agent", "request_id",
    "authority", "upstream_host", "upstream_cluster", "upstream_local_address", "downstream_local_address",
    "downstream_remote_address", "requested_server_name", "route_name",
];
const ISTIO_DETAILS: [&str; 3] = [
    "response_code_details",
    "connection_termination_details",
    "upstream_transport_failure_reason",
];
#[rustfmt::skip]
const INGRESS_UPSTREAM: [&str; 5] =
    ["upstream_addr", "upstream_response_length", "upstream_response_time", "upstream_status", "request_id"];

/// Splits the text from `i` on at spaces. The spans of quoted columns exclude the quotes.
#[inline]
pub(super) fn columns(b: &[u8], mut i: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        while *b.get(i)? == b' ' {
            i += 1;
        }
        let is_quoted = b[i] == b'"';
        let start = i + usize::from(is_quoted);
        let end = if is_quoted {
            closing(b, start).unwrap_or(b.len())
        } else {
            word_end(b, start)
        };
        i = end + usize::from(is_quoted);
        Some(start..end)
    })
}

fn is_integer(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit())
}

/// Whether a number has three or more decimal places and is no timestamp. In an access log, only seconds are written so:
/// by nginx, Tomcat, Rack, Gunicorn, aiohttp, Actix and eventlet.
fn is_seconds(text: &str) -> bool {
    let whole = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=6).contains(&whole)
        && text[whole..]
            .strip_prefix('.')
            .is_some_and(|part| part.len() >= 3 && is_integer(part))
}

#[derive(Debug, Clone, Copy)]
enum Layout {
    Combined,
    /// Has the index of the received bytes.
    Envoy(usize),
    Influx,
    /// Has the index of the request's length.
    Ingress(usize),
    Rack,
    Traefik,
}

/// The columns from the status on.
pub(super) struct Tail<'a> {
    line: &'a str,
    spans: SmallVec<Range<usize>, 16>,
}

impl<'a> Tail<'a> {
    #[inline]
    pub(super) fn new(line: &'a str, start: usize) -> Tail<'a> {
        let spans = columns(line.as_bytes(), start).collect();
        Tail { line, spans }
    }

    fn text(&self, n: usize) -> &'a str {
        self.spans
            .get(n)
            .and_then(|span| self.line.get(span.clone()))
            .unwrap_or_default()
    }

    fn is_quoted(&self, n: usize) -> bool {
        self.spans
            .get(n)
            .is_some_and(|span| self.line.as_bytes()[..span.start].ends_with(b"\""))
    }

    /// Returns the columns after the status that the client cannot have written.
    fn server_columns(&self) -> impl Iterator<Item = &'a str> + Clone {
        let is_own = |n: &usize| {
            !self.is_quoted(*n) || *n >= COMBINED.len() && self.text(*n).starts_with(|c: char| c.is_ascii_digit())
        };
        (1..self.spans.len()).filter(is_own).map(|n| self.text(n))
    }

    /// Whether there may be `key=value` pairs or JSON.
    pub(super) fn has_pairs(&self) -> bool {
        (1..self.spans.len()).any(|n| (n >= COMBINED.len() || !self.is_quoted(n)) && self.text(n).contains(['=', '{']))
    }

    fn layout(&self) -> Layout {
        let is_number = |n| is_integer(self.text(n)) && !self.is_quoted(n);
        let is_envoy = |n: &usize| (*n..n + 3).all(is_number) && !self.is_quoted(n + 3) && self.is_quoted(n + 4);
        let is_ingress = |n: &usize| is_number(*n) && is_seconds(self.text(n + 1)) && self.text(n + 2).starts_with('[');
        // Envoy has its flags in place of the size, and no client before the time.
        let has_flags = || !is_number(1) && self.line.split(' ').take(2).any(|word| word.starts_with("[2"));
        match self.spans.len() {
            3 if is_seconds(self.text(2)) && !self.is_quoted(2) => Layout::Rack,
            ..6 => Layout::Combined,
            6 if self.line.starts_with("[httpd] ") && is_number(5) => Layout::Influx,
            8 if is_number(4) && self.text(7).strip_suffix("ms").is_some_and(is_integer) => Layout::Traefik,
            count if has_flags() => (2..count).find(is_envoy).map_or(Layout::Combined, Layout::Envoy),
            _ => (4..6).find(is_ingress).map_or(Layout::Combined, Layout::Ingress),
        }
    }

    /// Calls `each` with the name and span of every field.
    pub(super) fn each_field(&self, each: &mut dyn FnMut(Cow<'static, str>, Range<usize>)) {
        let mut named = SmallVec::<(&'static str, Range<usize>), 24>::new();
        let from =
            |n: usize, names: &'static [&'static str]| names.iter().copied().zip(self.spans.iter().skip(n).cloned());
        let layout = self.layout();
        named.extend(match layout {
            Layout::Envoy(_) => from(0, &["status", "response_flags"]),
            Layout::Rack => from(0, &["status", "bytes", "duration_seconds"]),
            _ => from(0, &COMBINED),
        });
        match layout {
            Layout::Combined | Layout::Rack => {}
            Layout::Envoy(n) => {
                let details = from(2, &ISTIO_DETAILS).filter(|_| n == 2 + ISTIO_DETAILS.len());
                named.extend(details.chain(from(n, &ENVOY)));
            }
            Layout::Influx => named.extend(from(4, &["request_id", "duration_us"])),
            Layout::Traefik => named.extend(from(4, &["request_count", "router", "upstream_addr", "duration"])),
            Layout::Ingress(n) => {
                named.extend(from(n, &["request_length", "request_time"]));
                self.upstream_fields(n + 2, &mut |name, span| named.push((name, span)));
            }
        }
        named
            .iter()
            .for_each(|(name, span)| each(Cow::Borrowed(name), span.clone()));
        for (n, span) in self.spans.iter().skip(COMBINED.len()).enumerate() {
            if let Some(name) = EXTRAS.get(n) {
                each(Cow::Borrowed(name), span.clone());
            } else if !named
                .iter()
                .any(|(_, known)| known.start <= span.end && span.start <= known.end)
            {
                each(Cow::Owned(format!("extra{}", n + 1)), span.clone());
            }
        }
    }

    /// Reads ingress-nginx's columns from the upstream's name on. After a retry, each is a list.
    fn upstream_fields(&self, mut n: usize, each: &mut dyn FnMut(&'static str, Range<usize>)) {
        for name in ["upstream_name", "alternative_upstream_name"] {
            if let [b'[', .., b']'] = self.text(n).as_bytes() {
                each(name, self.spans[n].start + 1..self.spans[n].end - 1);
                n += 1;
            }
        }
        for name in INGRESS_UPSTREAM {
            let Some(first) = self.spans.get(n) else { return };
            while n + 1 < self.spans.len() && (self.text(n).ends_with([',', ':']) || self.text(n + 1) == ":") {
                n += 1;
            }
            each(name, first.start..self.spans[n].end);
            n += 1;
        }
    }

    /// Returns the request's duration. A whole number that no layout names has no known unit, and is ignored.
    pub(super) fn duration(&self) -> Option<Duration> {
        let (n, unit) = match self.layout() {
            Layout::Envoy(n) => (n + 2, Unit::MILLIS),
            Layout::Influx => (5, Unit::MICROS),
            Layout::Ingress(n) => (n + 1, Unit::SECONDS),
            Layout::Rack => (2, Unit::SECONDS),
            Layout::Traefik => (7, Unit::MILLIS),
            Layout::Combined => return self.unnamed_duration(),
        };
        phrase::scaled(self.text(n), unit)
    }

    fn unnamed_duration(&self) -> Option<Duration> {
        let columns = self.server_columns();
        if columns.clone().any(|text| text.contains('s'))
            && let Some(stated) = phrase::duration(&Vec::from_iter(columns.clone()).join(" "), &|| true)
        {
            return Some(stated);
        }
        // PHP-FPM has milliseconds, before its memory and its share of the CPU.
        let is_fpm = columns.clone().any(|text| text.ends_with('%') && text.contains('.'));
        let numbers = columns.map(|text| match text.split_once(':') {
            Some((label, value)) if is_seconds(value) && units::rank(label).is_some() => value,
            _ => text.trim_matches(['[', ']', '(', ')', ',']),
        });
        // The total is at least the upstream's time, whichever comes first.
        let seconds = numbers.filter(|text| !is_fpm && is_seconds(text));
        seconds.filter_map(|text| phrase::scaled(text, Unit::SECONDS)).max()
    }
}
