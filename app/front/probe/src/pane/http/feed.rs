//! Stores the flows and totals that the child reports. It runs on a thread of the engine.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use qd_core::{Bytes, Clock, Instant, Record, Severity, SourceId};
use qd_flows::FlowStore;
use qd_kit::Series;
use qd_os::text::escape_line;
use qd_probe_http::{ObservedFlow, Stats};
use qd_probe_protocols::Protocol;
use qd_proxy_content::Rules;
use qd_proxy_policy::Class;
use qd_proxy_telemetry::Flow;
use qd_redact::Redactor;
use serde::Deserialize;

use crate::{
    protocols::ProtocolCounts,
    request::{Origin, RequestKind, status_text},
};

/// A line of `qd probe http --supervised`.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Message<'a> {
    Request(&'a str, Origin),
    Stats(Stats),
}

/// A count, and its history for a chart.
#[derive(Default)]
pub(super) struct Counter {
    total: AtomicU64,
    pub(super) series: Series,
}

impl Counter {
    fn add(&self, count: u64) {
        let before = self.total.fetch_add(count, Ordering::Relaxed);
        // With one sample, the increase would be spread over the time since the previous request.
        self.series.record_total(before);
        self.series.record_total(before + count);
    }

    pub(super) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }
}

pub(super) struct Feed {
    pub(super) store: FlowStore,
    /// The totals of the child's current run, once it has reported them.
    pub(super) stats: Mutex<Option<Stats>>,
    pub(super) requests: Counter,
    pub(super) errors: Counter,
    /// The longest duration in each second.
    pub(super) latency: Series,
    /// The protocols to list; `None` for all. The child reports all, since the root helper passes no such option.
    protocols: Option<Vec<Protocol>>,
    pub(super) unlisted: Mutex<ProtocolCounts>,
    source: SourceId,
    clock: Arc<dyn Clock>,
}

impl Feed {
    pub(super) fn new(source: SourceId, clock: Arc<dyn Clock>, protocols: Option<Vec<Protocol>>) -> Self {
        let feed = Self {
            // The engine wakes the session, at a bounded rate.
            store: FlowStore::new(Arc::new(|| ())),
            stats: Mutex::default(),
            requests: Counter::default(),
            errors: Counter::default(),
            latency: Series::default(),
            protocols,
            unlisted: Mutex::default(),
            source,
            clock,
        };
        feed.requests.add(0);
        feed.errors.add(0);
        feed
    }

    /// Handles a line, and returns the record of its flow.
    pub(super) fn receive(&self, line: &str) -> Option<Record> {
        let (mut flow, origin) = match serde_json::from_str(line).ok()? {
            Message::Request(text, origin) => (ObservedFlow::decode(text)?.flow, origin),
            Message::Stats(mut stats) => {
                if let Some(request) = &mut stats.oldest_pending {
                    request.path = Redactor::configured().text(&request.path).into_owned();
                }
                *self.stats.lock() = Some(stats);
                return None;
            }
        };
        if self
            .protocols
            .as_ref()
            .is_some_and(|all| !all.contains(&origin.protocol))
        {
            *self.unlisted.lock().entry(origin.protocol).or_default() += 1;
            return None;
        }
        redact(&mut flow);
        self.requests.add(1);
        self.errors.add((flow.class == Some(Class::Failure)).into());
        if let Some(duration) = flow.duration.filter(|_| !origin.waits_by_design) {
            self.latency.record(duration.as_secs_f64());
        }
        let record = (origin.kind != RequestKind::Undecoded).then(|| self.record(&flow, &origin));
        self.store.add_observed(flow, Arc::new(origin));
        record
    }

    /// Returns a record like the proxy's, at the flow's end.
    fn record(&self, flow: &Flow, origin: &Origin) -> Record {
        let (observation, is_http) = (&origin.observation, origin.kind == RequestKind::Http);
        let severity = match flow.status {
            _ if flow.class == Some(Class::Failure) => Severity::Error,
            Some(400..) => Severity::Warn,
            _ => Severity::Info,
        };
        let at = Instant {
            wall: flow.started.after(flow.duration.unwrap_or_default()),
            mono: self.clock.mono(),
        };
        let text = |text: &str| (!text.is_empty()).then(|| escape_line(text));
        let (protocol, status) = (origin.protocol_name(flow), status_text(flow));
        let prefix = if is_http { &flow.method } else { protocol };
        Record::build(&self.source, at, severity)
            .field("event", if is_http { "http" } else { "statement" })
            .field("protocol", protocol)
            .field("pid", observation.pid)
            .field("role", observation.role.as_str())
            .field("method", text(&flow.method))
            .field(if is_http { "path" } else { "statement" }, text(&flow.path))
            .field("host", text(&flow.host))
            .field("status", flow.status)
            .field("grpc.status", flow.grpc.map(|code| code.0))
            .field("duration", flow.duration)
            .field("size", observation.has_size().then_some(Bytes(flow.response.size)))
            .field("endpoint", text(&flow.endpoint))
            .field("src", flow.src.map(|src| src.to_string()))
            .field("tls", flow.tls.is_some())
            .field("error", text(&flow.error))
            .field("flow", flow.id)
            .body(escape_line(&format!("{prefix} {} {status}", flow.path)))
            .finish()
    }
}

/// Redacts the URL, headers and trailers. The child has applied only the built-in rules, and only to the URL. As in the
/// proxy, bodies are redacted when they are shown or exported.
fn redact(flow: &mut Flow) {
    let redactor = Redactor::configured();
    for text in [&mut flow.host, &mut flow.path] {
        *text = redactor.text(text).into_owned();
    }
    let rules = Rules::default().with_redactor(redactor);
    for message in [&mut flow.request, &mut flow.response] {
        for (name, value) in message.headers.iter_mut().chain(&mut message.trailers) {
            let text = String::from_utf8_lossy(value);
            let redacted = rules.header(name, &text);
            if redacted != text {
                *value = redacted.as_bytes().to_vec();
            }
        }
    }
}
