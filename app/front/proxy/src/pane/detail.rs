//! The details of a flow: its request, response, timing and raw bytes.

use std::time::Duration;

use qd_core::Bytes;
use qd_kit::{Detail, Line, field, format::duration, line};
use qd_proxy::{
    Stage, Timings,
    export::redact_flow,
    telemetry::{Message, flow::FlowProtocol},
};
use qd_proxy_content::{Body, Kind, Limits, Rules, escape, show, show_websocket};
use qd_ui::Role;

use super::{export, rows::status_role, store::StoredFlow};

/// Only a flow with fetches has the last one.
const SECTIONS: &[&str] = &["request", "response", "timing", "raw", "fetches"];
pub(super) const REQUEST: usize = 0;
pub(super) const RESPONSE: usize = 1;
const TIMING: usize = 2;
pub(super) const FETCHES: usize = 4;
/// The number of fetches that the response section names.
const MAX_NAMED_FETCHES: usize = 3;

const BODY_LIMITS: Limits = Limits {
    decoded: 4 << 20,
    lines: 20_000,
    line: 2_000,
};

/// Returns one section of a flow. Without a `format`, the body's is detected.
pub(super) fn build(flow: &StoredFlow, section: usize, format: Option<Kind>, width: u16) -> Detail {
    let lines = match section {
        REQUEST => request(flow, format),
        RESPONSE => response(flow, format),
        TIMING if let Some(origin) = &flow.origin => origin.timing(flow.record()),
        TIMING => timing(flow, width),
        FETCHES => fetches(flow),
        _ => raw(flow),
    };
    let sections = if flow.fetches().is_empty() {
        &SECTIONS[..FETCHES]
    } else {
        SECTIONS
    };
    Detail {
        sections,
        ..Detail::new(flow.title(), lines)
    }
}

/// Returns the body format that follows the current one.
pub(super) fn next_format(flow: &StoredFlow, section: usize, current: Option<Kind>) -> Kind {
    let message = if section == REQUEST {
        &flow.record().request
    } else {
        &flow.record().response
    };
    let current = current.unwrap_or_else(|| show_body(message, None).kind);
    Kind::ALL
        .iter()
        .skip_while(|kind| **kind != current)
        .nth(1)
        .copied()
        .unwrap_or(Kind::ALL[0])
}

pub(super) fn plain(lines: Vec<Line>) -> Vec<String> {
    lines
        .into_iter()
        .map(|spans| spans.into_iter().map(|(text, _)| text).collect())
        .collect()
}

pub(super) fn request_text(flow: &StoredFlow) -> Vec<String> {
    plain(request(flow, None))
}

pub(super) fn response_text(flow: &StoredFlow) -> Vec<String> {
    plain(response(flow, None))
}

/// Returns the status and the request of a fetch.
fn fetch_heading(fetch: &StoredFlow) -> Line {
    let status = fetch.record().status;
    let cause = fetch.outcome().and_then(|end| end.fault.as_ref());
    vec![
        ("fetch ".to_owned(), Role::TextDim),
        (
            status.map_or_else(|| "-".to_owned(), |status| status.to_string()),
            status_role(status),
        ),
        (
            cause.map(|(cause, _)| format!(" {cause}")).unwrap_or_default(),
            Role::TextWarn,
        ),
        (format!(" {}", fetch.title()), Role::Text),
    ]
}

/// Returns each request that a Worker made for a flow, with its response.
pub(super) fn fetches(flow: &StoredFlow) -> Vec<Line> {
    let mut lines = Vec::new();
    for fetch in flow.fetches() {
        let record = fetch.record();
        lines.push(fetch_heading(&fetch));
        lines.push(field(
            "duration",
            record.duration.map_or_else(|| "not finished".to_owned(), duration),
        ));
        if !record.endpoint.is_empty() {
            let attempts = qd_kit::format::plural(fetch.attempts().into(), "attempt");
            lines.push(field("endpoint", format!("{}, {attempts}", escape(&record.endpoint))));
        }
        for section in [response(&fetch, None), request(&fetch, None)] {
            lines.push(Vec::new());
            lines.extend(
                section
                    .into_iter()
                    .map(|spans| [line("  ", Role::Text), spans].concat()),
            );
        }
        lines.push(Vec::new());
    }
    lines
}

/// Returns header lines with their secrets redacted.
fn headers(fields: &[(String, Vec<u8>)]) -> Vec<Line> {
    let rules = Rules::default();
    let header = |(name, value): &(String, Vec<u8>)| {
        let value = escape(&rules.header(name, &String::from_utf8_lossy(value)));
        vec![(format!("{}: ", escape(name)), Role::TextDim), (value, Role::Text)]
    };
    fields.iter().map(header).collect()
}

fn show_body(message: &Message, format: Option<Kind>) -> qd_proxy_content::View {
    let header = |name| String::from_utf8_lossy(message.header(name).unwrap_or_default());
    let body = Body {
        bytes: &message.body,
        content_type: &header("content-type"),
        content_encoding: &header("content-encoding"),
        grpc_encoding: &header("grpc-encoding"),
    };
    show(&body, format, &Rules::default(), BODY_LIMITS)
}

fn body(message: &Message, format: Option<Kind>, is_websocket: bool) -> Vec<Line> {
    if message.size == 0 && message.body.is_empty() {
        return vec![line("no body", Role::TextDim)];
    }
    let frames =
        (is_websocket && format.is_none()).then(|| show_websocket(&message.body, &Rules::default(), BODY_LIMITS));
    let (name, view) = match frames.flatten() {
        Some(view) => ("WebSocket messages", view),
        None => {
            let view = show_body(message, format);
            (view.kind.name(), view)
        }
    };
    let (mut heading, captured) = (format!("{} as {name}", Bytes(message.size)), message.body.len() as u64);
    if message.size > captured {
        heading += &format!(", truncated to the first {}", Bytes(captured));
    }
    let mut lines = vec![line(heading, Role::TextDim)];
    lines.extend(view.notes.into_iter().map(|note| line(note, Role::TextWarn)));
    lines.extend(view.lines.into_iter().map(|text| line(text, Role::Text)));
    lines
}

fn message(flow: &StoredFlow, message: &Message, format: Option<Kind>) -> Vec<Line> {
    let is_websocket = flow.record().spoken == FlowProtocol::WebSocket;
    let mut lines = headers(&message.headers);
    lines.push(Vec::new());
    if flow.running().is_some() && !is_websocket {
        lines.push(line("the body is shown when the flow has finished", Role::TextDim));
    } else if flow.origin.is_some() && message.body.is_empty() && message.size > 0 {
        let text = format!(
            "{}, not captured: sent with sendfile or splice, or lost",
            Bytes(message.size)
        );
        lines.push(line(text, Role::TextDim));
    } else {
        lines.extend(body(message, format, is_websocket));
    }
    if !message.trailers.is_empty() {
        lines.extend([Vec::new(), line("trailers", Role::TextInfo)]);
        lines.extend(headers(&message.trailers));
    }
    lines
}

fn request(flow: &StoredFlow, format: Option<Kind>) -> Vec<Line> {
    let record = flow.record();
    let mut lines = vec![vec![
        (format!("{} ", escape(&record.method)), Role::TextInfo),
        (escape(&record.path), Role::Text),
        (format!(" {}", flow.http_version()), Role::TextDim),
    ]];
    lines.extend(message(flow, &record.request, format));
    lines
}

fn response(flow: &StoredFlow, format: Option<Kind>) -> Vec<Line> {
    let (record, fetches) = (flow.record(), flow.fetches());
    let mut lines = Vec::from_iter(fetches.iter().take(MAX_NAMED_FETCHES).map(fetch_heading));
    if fetches.len() > MAX_NAMED_FETCHES {
        lines.push(line(
            format!("and {} more", fetches.len() - MAX_NAMED_FETCHES),
            Role::TextDim,
        ));
    }
    if !record.error.is_empty() {
        lines.push(line(
            escape(&format!("{}: {}", record.error, flow.error_detail())),
            Role::TextError,
        ));
    }
    let Some(status) = record.status else {
        lines.push(match flow.running() {
            Some(_) => line("no response yet", Role::TextDim),
            None if flow.origin.is_some() => return lines,
            None => line("no response", Role::TextError),
        });
        return lines;
    };
    let mut first = line(status.to_string(), status_role(record.status));
    first.extend(record.grpc.map(|code| {
        (
            format!("  grpc {} {}", code.0, code.name().unwrap_or("unknown")),
            Role::Text,
        )
    }));
    lines.push(first);
    if record.response.headers.is_empty() && !record.error.is_empty() && flow.origin.is_none() {
        lines.push(line("the proxy generated this response", Role::TextDim));
    } else {
        lines.extend(message(flow, &record.response, format));
    }
    lines
}

/// Returns a bar for the part `from..to` of `total`, which spans `width` columns.
fn bar(from: Duration, to: Duration, total: Duration, width: usize) -> String {
    let scale = |time: Duration| (time.div_duration_f64(total) * width as f64).round() as usize;
    let (start, end) = (scale(from).min(width.saturating_sub(1)), scale(to).min(width));
    " ".repeat(start) + &"\u{2588}".repeat(end.saturating_sub(start).max(1))
}

/// Draws the phases of a flow as bars. The first request of a connection includes its TLS handshake and protocol
/// detection.
fn waterfall(timings: &Timings, is_reused: bool, width: usize) -> Vec<Line> {
    let start = timings.accepted.unwrap_or_default();
    let (total, mut lines) = (start + timings.end, Vec::new());
    let mut phase = |name: &str, from: Duration, to: Duration| {
        let (from, to) = (from.min(total), to.min(total));
        let label = format!("{name:<12} {:>7}  ", duration(to.saturating_sub(from)));
        lines.push(vec![
            (label, Role::TextDim),
            (bar(from, to, total, width), Role::TextInfo),
        ]);
    };
    let handshake = timings.handshake.unwrap_or_default();
    if timings.handshake.is_some() {
        phase("client TLS", Duration::ZERO, handshake);
    }
    if let Some(detect) = timings.detect {
        phase("detecting", handshake, handshake + detect);
    }
    let mut at = timings.chosen.unwrap_or_default();
    if timings.chosen.is_some() {
        phase("queued", start, start + at);
    }
    if !timings.held.is_zero() {
        phase("held", start, start + timings.held);
    }
    if let Some(connected) = timings.connected {
        let tls_start = connected.saturating_sub(timings.upstream_handshake.unwrap_or_default());
        phase(
            if is_reused { "pool" } else { "connecting" },
            start + at,
            start + tls_start.max(at),
        );
        if tls_start < connected {
            phase("upstream TLS", start + tls_start, start + connected);
        }
        at = connected;
    }
    if let Some(sent) = timings.sent {
        phase("sending", start + at, start + sent);
        at = sent;
    }
    if let Some(first_byte) = timings.first_byte {
        phase("waiting", start + at, start + first_byte);
        let first_data = timings.first_data.unwrap_or(first_byte);
        if first_data > first_byte {
            phase("first data", start + first_byte, start + first_data);
        }
        phase("receiving", start + first_data, total);
    } else {
        phase("no response", start + at, total);
    }
    lines
}

fn describe_stage(stage: Stage) -> &'static str {
    match stage {
        Stage::Queued => "waiting for an endpoint",
        Stage::Connecting => "connecting to the endpoint",
        Stage::Waiting => "waiting for the response",
        Stage::Answering => "receiving the response",
        Stage::HeldRequest => "the request is held; H lists held flows",
        Stage::HeldAnswer => "the response is held; H lists held flows",
        Stage::Ended => "finished",
    }
}

fn timing(flow: &StoredFlow, width: u16) -> Vec<Line> {
    let (record, outcome) = (flow.record(), flow.outcome());
    let optional = |name, text: &str| field(name, if text.is_empty() { "none" } else { text });
    let listener = optional(
        "listener",
        flow.source
            .as_ref()
            .map_or("none: loaded from a file", |source| &source.listener),
    );
    let address = record.src.map_or_else(|| "local".to_owned(), |src| src.to_string());
    let connection = flow
        .source
        .as_ref()
        .map(|source| format!(", connection {}", source.connection));
    let client = field("client", address + &connection.unwrap_or_default());
    let mut lines = vec![field("started", record.started.date_time(&qd_kit::now().zone))];
    if let Some(running) = flow.running() {
        let elapsed = field("duration", format!("{} so far", duration(running.elapsed())));
        lines.extend([
            elapsed,
            field("state", describe_stage(running.stage())),
            listener,
            client,
        ]);
        return lines;
    }
    lines.extend([
        field(
            "duration",
            record.duration.map_or_else(|| "unknown".to_owned(), duration),
        ),
        Vec::new(),
    ]);
    if let Some(outcome) = outcome {
        lines.extend(waterfall(
            &outcome.timings,
            outcome.reused,
            width.saturating_sub(26).clamp(8, 80).into(),
        ));
        lines.push(Vec::new());
    }
    let attempts = match flow.attempts() {
        0 if record.cache().is_some() && record.error.is_empty() => "none: served from the cache".to_owned(),
        0 => "none: the proxy generated the response".to_owned(),
        1 if outcome.is_some_and(|outcome| outcome.reused) => "1, on a reused connection".to_owned(),
        1 => "1, on a new connection".to_owned(),
        n => format!("{n}; the last one is shown"),
    };
    lines.extend(record.cache().map(|result| field("cache", result)));
    lines.push(field("attempts", attempts));
    for (number, attempt) in (1..).zip(outcome.iter().flat_map(|outcome| &outcome.earlier)) {
        let result = match (attempt.fault, attempt.status) {
            (Some(cause), _) => cause.to_owned(),
            (None, 0) => "no response".to_owned(),
            (None, status) => status.to_string(),
        };
        let (elapsed, start) = (
            duration(attempt.ended.saturating_sub(attempt.began)),
            duration(attempt.began),
        );
        let text = format!("{}  {result} after {elapsed}, started at {start}", attempt.endpoint);
        lines.push(field(&format!("  attempt {number}"), text));
    }
    lines.extend([
        optional("endpoint", &record.endpoint),
        optional(
            "cluster",
            outcome
                .and_then(|outcome| outcome.cluster.as_deref())
                .unwrap_or_default(),
        ),
        optional("route", &record.route),
        listener,
        client,
        field("tls", if record.tls.is_some() { "yes" } else { "no" }),
        field("version", flow.http_version()),
        field("sent", Bytes(record.request.size).to_string()),
        field("received", Bytes(record.response.size).to_string()),
    ]);
    if !record.notes.comment.is_empty() {
        lines.push(field("comment", &record.notes.comment));
    }
    lines
}

fn raw(flow: &StoredFlow) -> Vec<Line> {
    let bytes = export::raw(&redact_flow(flow.record()).value, flow.http_version());
    let body = Body {
        bytes: &bytes,
        content_type: "text/plain",
        ..Body::default()
    };
    let format = if std::str::from_utf8(&bytes).is_ok() {
        Kind::Text
    } else {
        Kind::Hex
    };
    let view = show(&body, Some(format), &Rules::default(), BODY_LIMITS);
    // The escaped CR of a line ending is noise.
    view.lines
        .iter()
        .map(|text| line(text.strip_suffix("\\r").unwrap_or(text), Role::Text))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_placed_by_time() {
        let ms = Duration::from_millis;
        let draw = |from, to, total| bar(ms(from), ms(to), ms(total), 10).replace('\u{2588}', "#");
        assert_eq!(draw(0, 50, 100), "#####");
        assert_eq!(draw(50, 100, 100), "     #####");
        assert_eq!(draw(100, 100, 100).len(), 10);
        assert_eq!(draw(0, 0, 0), "#");
    }
}
