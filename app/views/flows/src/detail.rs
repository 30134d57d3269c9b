//! The details of a flow: its request, response, timing and raw bytes.

use qd_core::Bytes;
use qd_kit::{Detail, Line, field, format::duration, line};
use qd_os::text::escape_line;
use qd_proxy_content::{Body, Kind, Limits, Rules, show};
use qd_proxy_telemetry::{
    Message,
    export::redact_flow,
    flow::{BodySide, FlowProtocol},
};
use qd_ui::Role;

use crate::{
    StoredFlow, export,
    rows::{status_role, status_text},
};

/// Only a flow with fetches has the last one.
const SECTIONS: &[&str] = &["request", "response", "timing", "raw", "fetches"];
pub(crate) const REQUEST: usize = 0;
pub(crate) const RESPONSE: usize = 1;
pub(crate) const TIMING: usize = 2;
pub(crate) const FETCHES: usize = 4;
/// The number of fetches that the response section names.
const MAX_NAMED_FETCHES: usize = 3;

const BODY_LIMITS: Limits = Limits {
    decoded: 4 << 20,
    lines: 20_000,
    line: 2_000,
};

/// The bytes shown of an open stream, which is rendered again whenever it grows.
const MAX_LIVE_BYTES: usize = 256 << 10;

/// Returns whether a body has started and may still grow.
fn is_growing(flow: &StoredFlow, side: BodySide) -> bool {
    flow.is_open() && flow.record().is_unfinished(side) && flow.record().message(side).size > 0
}

/// Returns one section of a flow. Without a `format`, the body's is detected.
pub(crate) fn build(flow: &StoredFlow, section: usize, format: Option<Kind>, timing: &dyn Fn() -> Vec<Line>) -> Detail {
    let lines = match section {
        _ if !flow.is_http() => return crate::statement::detail(flow, timing_section(flow, timing)),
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
        is_tail: BodySide::ALL.get(section).is_some_and(|side| is_growing(flow, *side)),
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
            lines.push(field(
                "endpoint",
                format!("{}, {attempts}", escape_line(&record.endpoint)),
            ));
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
        let value = escape_line(&rules.header(name, &String::from_utf8_lossy(value)));
        vec![(format!("{}: ", escape_line(name)), Role::TextDim), (value, Role::Text)]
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

fn body(flow: &StoredFlow, side: BodySide, format: Option<Kind>) -> Vec<Line> {
    let (record, is_open) = (flow.record(), flow.is_open());
    let (message, is_unfinished) = (record.message(side), record.is_unfinished(side));
    if message.size == 0 && message.body.is_empty() {
        let text = match (is_unfinished, is_open) {
            (true, true) => "no data yet",
            (true, false) => "no data was forwarded",
            (false, _) => "no body",
        };
        return vec![line(text, Role::TextDim)];
    }
    let log = record.shown_stream(side).filter(|_| format.is_none());
    let decoded = if is_open { MAX_LIVE_BYTES } else { BODY_LIMITS.decoded };
    let view = match format {
        None => record.show_body(side, &Rules::default(), Limits { decoded, ..BODY_LIMITS }),
        Some(_) => show_body(message, format),
    };
    let (size, captured) = (Bytes(message.size), message.body.len() as u64);
    let mut heading = match log {
        Some(log) => format!("{size} in {}", log.summary()),
        None if record.spoken == FlowProtocol::WebSocket && format.is_none() && view.kind == Kind::Text => {
            format!("{size} as WebSocket messages")
        }
        None => format!("{size} as {}", view.kind.name()),
    };
    if log.is_none() && message.size > captured {
        heading += &format!(", truncated to the first {}", Bytes(captured));
    } else if log.is_none() && is_open && captured > decoded as u64 && format.is_none() {
        heading += &format!(", the first {} shown until it ends", Bytes(decoded as u64));
    }
    if is_unfinished && !is_open {
        heading += ", cut off before its end";
    }
    let mut lines = Vec::from_iter(view.notes.into_iter().map(|note| line(note, Role::TextWarn)));
    lines.extend(view.lines.into_iter().map(|text| line(text, Role::Text)));
    if is_growing(flow, side) {
        // The view stays at the end.
        lines.push(line(format!("\u{25cf} open: {heading}"), Role::TextInfo));
    } else {
        lines.insert(0, line(heading, Role::TextDim));
    }
    lines
}

fn message(flow: &StoredFlow, side: BodySide, format: Option<Kind>) -> Vec<Line> {
    let message = flow.record().message(side);
    let mut lines = headers(&message.headers);
    lines.push(Vec::new());
    if flow.origin.is_some() && message.body.is_empty() && message.size > 0 {
        let size = Bytes(message.size);
        let text = format!("{size}, not captured: sent with sendfile or splice, or lost");
        lines.push(line(text, Role::TextDim));
    } else {
        lines.extend(body(flow, side, format));
    }
    if !message.trailers.is_empty() {
        lines.extend([Vec::new(), line("trailers", Role::TextInfo)]);
        lines.extend(headers(&message.trailers));
    }
    lines
}

fn request(flow: &StoredFlow, format: Option<Kind>) -> Vec<Line> {
    let record = flow.record();
    if flow.is_opaque() {
        return body(flow, BodySide::Request, format);
    }
    let mut lines = vec![vec![
        (format!("{} ", escape_line(&record.method)), Role::TextInfo),
        (escape_line(&record.path), Role::Text),
        (format!(" {}", flow.http_version()), Role::TextDim),
    ]];
    lines.extend(message(flow, BodySide::Request, format));
    lines
}

fn response(flow: &StoredFlow, format: Option<Kind>) -> Vec<Line> {
    let (record, fetches) = (flow.record(), flow.fetches());
    let mut lines = Vec::from_iter(fetches.iter().take(MAX_NAMED_FETCHES).map(fetch_heading));
    if let more @ 1.. = fetches.len().saturating_sub(MAX_NAMED_FETCHES) {
        lines.push(line(format!("and {more} more"), Role::TextDim));
    }
    lines.extend(flow.origin.iter().flat_map(|origin| origin.response_preface()));
    if !record.error.is_empty() {
        let text = format!("{}: {}", record.error, flow.error_detail());
        lines.push(line(escape_line(&text), Role::TextError));
    }
    if flow.is_opaque() {
        return [lines, body(flow, BodySide::Response, format)].concat();
    }
    let Some(status) = record.status else {
        lines.push(match flow.running() {
            Some(_) if flow.is_open() => line("no response yet", Role::TextDim),
            None if flow.origin.is_some() => return lines,
            _ => line("no response", Role::TextError),
        });
        return lines;
    };
    let grpc_role = record.grpc.filter(|code| code.0 != 0).map(|_| Role::TextError);
    let mut first = line(status.to_string(), grpc_role.unwrap_or(status_role(record.status)));
    if let Some(code) = record.grpc {
        let name = code.name().unwrap_or("unknown");
        first.push((format!("  grpc {} {name}", code.0), grpc_role.unwrap_or(Role::Text)));
        first.extend(
            record
                .grpc_message()
                .map(|text| (format!(": {}", escape_line(&text)), Role::TextError)),
        );
    }
    lines.push(first);
    if record.response.headers.is_empty()
        && !record.error.is_empty()
        && flow.origin.is_none()
        && record.response.size == 0
    {
        lines.push(line("the proxy generated this response", Role::TextDim));
    } else {
        lines.extend(message(flow, BodySide::Response, format));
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
    let lines = view
        .lines
        .iter()
        .map(|text| line(text.strip_suffix("\\r").unwrap_or(text), Role::Text));
    let warning = export::body_warning(flow.record()).map(|text| line(text, Role::TextWarn));
    warning.into_iter().chain(lines).collect()
}
