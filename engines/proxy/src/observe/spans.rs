//! Exports one span per request as OTLP/HTTP JSON.
//!
//! Spans are batched from a bounded queue. A failed batch is retried once, then dropped and counted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use qd_core::Timestamp;
use qd_http::client::{self, ClientError, Connection};
use qd_proxy_policy::Rng;
use qd_proxy_telemetry::TraceContext;
use qd_proxy_wire::{Authority, RequestHead};
use serde_json::{Value, json};
use tokio::{net::TcpStream, sync::mpsc, time::timeout};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::{net::tls::ClientTls, plan::Tracing};

const QUEUE_CAPACITY: usize = 4_096;
const MAX_BATCH_SPANS: usize = 512;
/// Time to wait for a batch to fill.
const BATCH_DELAY: Duration = Duration::from_millis(500);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) context: TraceContext,
    pub(crate) parent: Option<[u8; 8]>,
    pub(crate) name: String,
    pub(crate) begun: Timestamp,
    pub(crate) took: Duration,
    pub(crate) failed: bool,
    pub(crate) attributes: Vec<(&'static str, Value)>,
}

#[derive(Debug)]
pub(crate) struct Tracer {
    pub(crate) plan: Tracing,
    queue: mpsc::Sender<Span>,
    /// Until the exporter takes it.
    spans: Mutex<Option<mpsc::Receiver<Span>>>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    sent: AtomicU64,
    lost: AtomicU64,
}

impl Tracer {
    pub(crate) fn new(plan: &Tracing) -> Tracer {
        let (queue, spans) = mpsc::channel(QUEUE_CAPACITY);
        Tracer {
            plan: plan.clone(),
            queue,
            spans: Mutex::new(Some(spans)),
            counts: Arc::default(),
        }
    }

    /// Starts a span and sets `traceparent`. Also returns the parent span's ID, if any.
    pub(crate) fn begin(&self, head: &mut RequestHead, rng: &mut Rng) -> (TraceContext, Option<[u8; 8]>) {
        let asked = head
            .fields
            .get(b"traceparent")
            .and_then(|parent| TraceContext::parse(parent, head.fields.get(b"tracestate")));
        let (context, parent) = match asked {
            Some(asked) => (asked.child(|| rng.bits()), Some(asked.span)),
            None => {
                head.fields.remove_name(b"tracestate");
                let sampled = rng.unit() < self.plan.sample;
                (TraceContext::new(sampled, || rng.bits()), None)
            }
        };
        head.fields.set(b"traceparent", context.to_string().as_bytes());
        (context, parent)
    }

    /// Queues a span, or drops it if the queue is full.
    pub(crate) fn offer(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the exported and dropped span counts.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let get = |n: &AtomicU64| n.load(Ordering::Relaxed);
        (get(&self.counts.sent), get(&self.counts.lost))
    }

    /// Returns the export task, on the first call only.
    pub(crate) fn exporter(&self) -> Option<impl Future<Output = ()> + Send + 'static> {
        let spans = self.spans.lock().take()?;
        let target = Target::new(&self.plan);
        if target.is_none() {
            tracing::warn!(target: "qd_proxy::spans", "invalid collector address `{}`", self.plan.endpoint);
        }
        let (counts, service) = (Arc::clone(&self.counts), self.plan.service.clone());
        Some(export(spans, target, service, counts))
    }
}

struct Target {
    address: (String, u16),
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// The connection of the last export, kept for the next.
    idle: Option<Connection>,
    host: String,
    path: String,
}

impl Target {
    fn new(plan: &Tracing) -> Option<Target> {
        let (rest, tls) = match plan.endpoint.strip_prefix("https://") {
            Some(rest) => (rest, true),
            None => (plan.endpoint.strip_prefix("http://")?, false),
        };
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let authority = Authority::parse(host.as_bytes())?;
        let port = authority.port.unwrap_or(if tls { 443 } else { 80 });
        let tls = if tls {
            let settings = ClientTls::default();
            Some((
                settings.load().ok()?.into(),
                settings.server_name(&authority.host).ok()?,
            ))
        } else {
            None
        };
        Some(Target {
            address: (authority.host, port),
            tls,
            idle: None,
            host: host.to_owned(),
            path: match path {
                "" | "/" => "/v1/traces".to_owned(),
                path => path.to_owned(),
            },
        })
    }

    async fn connect(&mut self) -> Result<Connection, ClientError> {
        if let Some(mut idle) = self.idle.take()
            && idle.ready().await.is_ok()
        {
            return Ok(idle);
        }
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        Ok(match &self.tls {
            Some((tls, name)) => client::connect(tls.connect(name.clone(), stream).await?).await?,
            None => client::connect(stream).await?,
        })
    }

    async fn send(&mut self, body: &Bytes) -> Result<(), ClientError> {
        let request = http::Request::post(&self.path)
            .header("host", &self.host)
            .header("content-type", "application/json")
            .body(body.clone())?;
        let exchange = async {
            let connection = self.connect().await?;
            let sent = client::send(self.idle.insert(connection), request, MAX_RESPONSE_BYTES).await;
            sent.map(|(status, _)| status)
        };
        match timeout(EXPORT_TIMEOUT, exchange).await?? {
            status if status.is_success() => Ok(()),
            status => Err(format!("status {status}").into()),
        }
    }
}

async fn export(mut spans: mpsc::Receiver<Span>, mut target: Option<Target>, service: String, counts: Arc<Counts>) {
    let mut batch = Vec::new();
    while spans.recv_many(&mut batch, MAX_BATCH_SPANS).await > 0 {
        if batch.len() < MAX_BATCH_SPANS && !spans.is_closed() {
            // Wait for a fuller batch.
            tokio::time::sleep(BATCH_DELAY).await;
            while batch.len() < MAX_BATCH_SPANS
                && let Ok(span) = spans.try_recv()
            {
                batch.push(span);
            }
        }
        let count = batch.len() as u64;
        let body = Bytes::from(message(&service, &batch).to_string());
        batch.clear();
        let Some(target) = &mut target else {
            counts.lost.fetch_add(count, Ordering::Relaxed);
            continue;
        };
        let mut sent = target.send(&body).await;
        if sent.is_err() {
            tokio::time::sleep(BATCH_DELAY).await;
            sent = target.send(&body).await;
        }
        match sent {
            Ok(()) => counts.sent.fetch_add(count, Ordering::Relaxed),
            Err(e) => {
                tracing::debug!(target: "qd_proxy::spans", "cannot export spans: {e}");
                counts.lost.fetch_add(count, Ordering::Relaxed)
            }
        };
    }
}

fn any(value: &Value) -> Value {
    match value {
        Value::Bool(b) => json!({ "boolValue": b }),
        // Protobuf JSON encodes 64-bit integers as strings.
        Value::Number(n) if n.is_u64() || n.is_i64() => json!({ "intValue": n.to_string() }),
        Value::Number(n) => json!({ "doubleValue": n }),
        Value::String(s) => json!({ "stringValue": s }),
        other => json!({ "stringValue": other.to_string() }),
    }
}

/// `ExportTraceServiceRequest` in JSON.
fn message(service: &str, spans: &[Span]) -> Value {
    let one = |span: &Span| {
        let end = span.begun.after(span.took);
        let attributes: Vec<Value> = span
            .attributes
            .iter()
            .map(|(key, value)| json!({ "key": key, "value": any(value) }))
            .collect();
        let mut object = json!({
            "traceId": hex::encode(span.context.trace),
            "spanId": hex::encode(span.context.span),
            "name": span.name,
            // SERVER.
            "kind": 2,
            "startTimeUnixNano": span.begun.0.to_string(),
            "endTimeUnixNano": end.0.to_string(),
            "attributes": attributes,
            "status": if span.failed { json!({ "code": 2 }) } else { json!({}) },
        });
        if let (Some(parent), Some(fields)) = (span.parent, object.as_object_mut()) {
            fields.insert("parentSpanId".to_owned(), Value::from(hex::encode(parent)));
        }
        if let (Some(state), Some(fields)) = (&span.context.state, object.as_object_mut()) {
            fields.insert("traceState".to_owned(), Value::from(state.as_str()));
        }
        object
    };
    json!({ "resourceSpans": [{
        "resource": { "attributes": [{ "key": "service.name", "value": { "stringValue": service } }] },
        "scopeSpans": [{
            "scope": { "name": "quarterdeck-proxy" },
            "spans": spans.iter().map(one).collect::<Vec<_>>(),
        }],
    }] })
}
