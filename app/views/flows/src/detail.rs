//! The details of a flow: its request, response, timing and raw bytes.

use qd_core::Bytes;
use qd_kit::{Detail, Line, field, format::duration, line};
use qd_proxy_content::{Body, Kind, Limits, Rules, escape, show, show_websocket};
use qd_proxy_telemetry::{Message, export::redact_flow, flow::FlowProtocol};
use qd_ui::Role;

use crate::{
    StoredFlow, export,
    rows::{status_role, status_text},
};

/// Only a flow with fetches has the last one.
const SECTIONS: &[&str] = &["request", "response", "timing", "raw", "fetches"];
pub(crate) const REQUEST: usize = 0;
pub(crate) const RESPONSE: usize = 1;
const TIMING: usize = 2;
pub(crate) const FETCHES: usize = 4;
/// The number of fetches that the response section names.
const MAX_NAMED_FETCHES: usize = 3;

const BODY_LIMITS: Limits = Limits {
    decoded: 4 << 20,
    lines: 20_000,
    line: 2_000,
};

/// Returns one section of a flow. Without a `format`, the body's is detected.
pub(crate) fn build(flow: &StoredFlow, section: usize, format: Option<Kind>, timing: &dyn Fn() -> Vec<Line>) -> Detail {
    let lines = match section {
        REQUEST => request(flow, format),
        RESPONSE => response(flow, format),
        TIMING => timing_section(flow, timing),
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

/// Returns the start of a flow, the lines of its origin or else of `timing`, and its comment.
fn timing_section(flow: &StoredFlow, timing: &dyn Fn() -> Vec<Line>) -> Vec<Line> {
    let record = flow.record();
    let mut lines = vec![field("started", record.started.date_time(&qd_kit::now().zone))];
    lines.extend(flow.origin.as_ref().map_or_else(timing, |origin| origin.timing(record)));
    if flow.running().is_none() && !record.notes.comment.is_empty() {
        lines.push(field("comment", &record.notes.comment));
    }
    lines
}

/// Returns the body format that follows the current one.
pub(crate) fn next_format(flow: &StoredFlow, section: usize, current: Option<Kind>) -> Kind {
    let message = if section == REQUEST {
        &flow.record().request
    } else {
        &flow.record().response
    };
    let current = current.unwrap_or_else(|| show_body(message, None).kind);
    let mut from_current = Kind::ALL.iter().skip_while(|kind| **kind != current);
    from_current.nth(1).copied().unwrap_or(Kind::ALL[0])
}

pub(crate) fn plain(lines: Vec<Line>) -> Vec<String> {
    let text = |spans: Line| spans.into_iter().map(|(text, _)| text).collect();
    lines.into_iter().map(text).collect()
}

pub(crate) fn request_text(flow: &StoredFlow) -> Vec<String> {
    plain(request(flow, None))
}

pub(crate) fn response_text(flow: &StoredFlow) -> Vec<String> {
    plain(response(flow, None))
}

/// Returns the status and the request of a fetch.
fn fetch_heading(fetch: &StoredFlow) -> Line {
    let status = fetch.record().status;
    let cause = match fetch.record().error.as_str() {
        "" => String::new(),
        cause => format!(" {cause}"),
    };
    vec![
        ("fetch ".to_owned(), Role::TextDim),
        (status_text(status), status_role(status)),
        (cause, Role::TextWarn),
        (format!(" {}", fetch.title()), Role::Text),
    ]
}

/// Returns each request that a Worker made for a flow, with its response.
pub(crate) fn fetches(flow: &StoredFlow) -> Vec<Line> {
    let mut lines = Vec::new();
    for fetch in flow.fetches() {
        let record = fetch.record();
        lines.push(fetch_heading(&fetch));
        let took = record.duration.map_or_else(|| "not finished".to_owned(), duration);
        lines.push(field("duration", took));
        if !record.endpoint.is_empty() {
            let attempts = qd_kit::format::plural(fetch.attempts().into(), "attempt");
            lines.push(field("endpoint", format!("{}, {attempts}", escape(&record.endpoint))));
        }
        for section in [response(&fetch, None), request(&fetch, None)] {
            lines.push(Vec::new());
            let indent = |spans| [line("  ", Role::Text), spans].concat();
            lines.extend(section.into_iter().map(indent));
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
        let size = Bytes(message.size);
        let text = format!("{size}, not captured: sent with sendfile or splice, or lost");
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
    if let more @ 1.. = fetches.len().saturating_sub(MAX_NAMED_FETCHES) {
        lines.push(line(format!("and {more} more"), Role::TextDim));
    }
    if !record.error.is_empty() {
        let text = format!("{}: {}", record.error, flow.error_detail());
        lines.push(line(escape(&text), Role::TextError));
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
    if let Some(code) = record.grpc {
        let name = code.name().unwrap_or("unknown");
        first.push((format!("  grpc {} {name}", code.0), Role::Text));
    }
    lines.push(first);
    if record.response.headers.is_empty() && !record.error.is_empty() && flow.origin.is_none() {
        lines.push(line("the proxy generated this response", Role::TextDim));
    } else {
        lines.extend(message(flow, &record.response, format));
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
    let format = std::str::from_utf8(&bytes).map_or(Kind::Hex, |_| Kind::Text);
    let view = show(&body, Some(format), &Rules::default(), BODY_LIMITS);
    // The escaped CR of a line ending is noise.
    view.lines
        .iter()
        .map(|text| line(text.strip_suffix("\\r").unwrap_or(text), Role::Text))
        .collect()
}
