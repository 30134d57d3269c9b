//! The timing section of a flow's details.

use std::time::Duration;

use qd_core::Bytes;
use qd_flows::StoredFlow;
use qd_kit::{Line, field, format::duration};
use qd_proxy::{Stage, Timings};
use qd_ui::Role;

use super::tap::engine_flow;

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
        let name = if is_reused { "pool" } else { "connecting" };
        phase(name, start + at, start + tls_start.max(at));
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

pub(super) fn lines(flow: &StoredFlow, width: u16) -> Vec<Line> {
    let (record, source) = (flow.record(), engine_flow(flow));
    let outcome = source.and_then(|source| source.end());
    let optional = |name, text: &str| field(name, if text.is_empty() { "none" } else { text });
    let listener = optional(
        "listener",
        source.map_or("none: loaded from a file", |source| &source.listener),
    );
    let address = record.src.map_or_else(|| "local".to_owned(), |src| src.to_string());
    let connection = source.map(|source| format!(", connection {}", source.connection));
    let client = field("client", address + &connection.unwrap_or_default());
    if let Some(running) = flow.running().and(source) {
        let elapsed = field("duration", format!("{} so far", duration(running.elapsed())));
        let state = field("state", describe_stage(running.stage()));
        return vec![elapsed, state, listener, client];
    }
    let took = record.duration.map_or_else(|| "unknown".to_owned(), duration);
    let mut lines = vec![field("duration", took), Vec::new()];
    if let Some(outcome) = outcome {
        let bar_width = width.saturating_sub(26).clamp(8, 80).into();
        lines.extend(waterfall(&outcome.timings, outcome.reused, bar_width));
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
        let elapsed = duration(attempt.ended.saturating_sub(attempt.began));
        let start = duration(attempt.began);
        let text = format!("{}  {result} after {elapsed}, started at {start}", attempt.endpoint);
        lines.push(field(&format!("  attempt {number}"), text));
    }
    let cluster = outcome.and_then(|outcome| outcome.cluster.as_deref());
    lines.extend([
        optional("endpoint", &record.endpoint),
        optional("cluster", cluster.unwrap_or_default()),
        optional("route", &record.route),
        listener,
        client,
        field("tls", if record.tls.is_some() { "yes" } else { "no" }),
        field("version", flow.http_version()),
        field("sent", Bytes(record.request.size).to_string()),
        field("received", Bytes(record.response.size).to_string()),
    ]);
    lines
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
