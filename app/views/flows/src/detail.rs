//! The details of a flow: its request, response, timing and raw bytes.

use qd_core::Bytes;
use qd_kit::{Detail, Line, field, format::duration, line};
use qd_proxy_content::{Body, Kind, Limits, Rules, escape, show, show_websocket};
use qd_proxy_telemetry::{Message, export::redact_flow, flow::FlowProtocol};
use qd_ui::Role;

use crate::{StoredFlow, export, rows::status_role};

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
        TIMING if let Some(origin) = &flow.origin => origin.timing(flow.record()),
        TIMING => timing(),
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
pub(crate) fn next_format(flow: &StoredFlow, section: usize, current: Option<Kind>) -> Kind {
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

pub(crate) fn plain(lines: Vec<Line>) -> Vec<String> {
    lines
        .into_iter()
        .map(|spans| spans.into_iter().map(|(text, _)| text).collect())
        .collect()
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
    let cause = Some(&fetch.record().error).filter(|cause| !cause.is_empty());
    vec![
        ("fetch ".to_owned(), Role::TextDim),
        (
            status.map_or_else(|| "-".to_owned(), |status| status.to_string()),
            status_role(status),
        ),
        (
            cause.map(|cause| format!(" {cause}")).unwrap_or_default(),
            Role::TextWarn,
        ),
        (format!(" {}", fetch.title()), Role::Text),
    ]
}

/// Returns each request that a Worker made for a flow, with its response.
pub(crate) fn fetches(flow: &StoredFlow) -> Vec<Line> {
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
