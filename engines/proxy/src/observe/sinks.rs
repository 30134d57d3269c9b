//! Sends finished requests to the access log and the span exporter.
//!
//! Both have bounded queues that drop and count overflow, so no request waits for a disk or collector.

use std::sync::Arc;

use qd_proxy_telemetry::TraceContext;
use qd_proxy_wire::{KnownHeader, RequestHead};

use serde_json::Value;

use crate::{
    observe::access::{self, AccessFile, Line},
    observe::spans::{Span, Tracer},
    plan::Plan,
};

/// Maximum characters per client-supplied span attribute.
const MAX_FIELD_CHARS: usize = 1_024;

/// The access log and span exporter, if configured.
#[derive(Debug, Clone, Default)]
pub(crate) struct TelemetrySinks {
    pub(crate) log: Option<Arc<AccessFile>>,
    pub(crate) tracer: Option<Arc<Tracer>>,
}

/// The logged fields of a request head, before any rewrite.
#[derive(Debug, Default)]
pub(crate) struct RequestInfo {
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) host: String,
    pub(crate) version: &'static str,
    pub(crate) agent: Option<String>,
    pub(crate) referrer: Option<String>,
    /// The span of this request, and its parent's.
    pub(crate) span: Option<(TraceContext, Option<[u8; 8]>)>,
}

impl TelemetrySinks {
    /// Builds the sinks of a plan, reusing unchanged ones.
    pub(crate) fn new(
        plan: &Plan,
        before: &TelemetrySinks,
    ) -> Result<TelemetrySinks, crate::observe::access::AccessError> {
        let log = match (&plan.access_log, &before.log) {
            (None, _) => None,
            (Some(plan), Some(log)) if log.plan == *plan => Some(Arc::clone(log)),
            (Some(plan), _) => Some(AccessFile::open(plan)?),
        };
        let tracer = match (&plan.tracing, &before.tracer) {
            (None, _) => None,
            (Some(plan), Some(tracer)) if tracer.plan == *plan => Some(Arc::clone(tracer)),
            (Some(plan), _) => Some(Arc::new(Tracer::new(plan))),
        };
        Ok(TelemetrySinks { log, tracer })
    }

    /// Logs and exports a finished request.
    pub(crate) fn end(&self, info: &RequestInfo, line: &Line<'_>) {
        if let Some(log) = &self.log {
            log.offer(access::line(log.plan.format, info, line));
        }
        if let (Some(tracer), Some((context, parent))) = (&self.tracer, &info.span)
            && context.sampled
        {
            let sum = line.sum;
            let text = |t: &str| Value::from(t.chars().take(MAX_FIELD_CHARS).collect::<String>());
            let mut attributes = vec![
                ("http.request.method", text(&info.method)),
                ("url.path", text(info.target.split('?').next().unwrap_or_default())),
                ("server.address", text(&info.host)),
                ("http.response.status_code", Value::from(sum.status)),
                ("http.request.body.size", Value::from(sum.request_bytes)),
                ("http.response.body.size", Value::from(sum.response_bytes)),
                ("http.request.resend_count", Value::from(sum.attempts.saturating_sub(1))),
            ];
            let more = [
                (
                    "http.route",
                    sum.route_state.as_ref().map(|w| Value::from(&*w.route.name)),
                ),
                ("upstream.address", sum.endpoint.as_ref().map(|e| Value::from(&*e.name))),
                (
                    "client.address",
                    line.client.map(|c| Value::from(c.to_canonical().to_string())),
                ),
                ("rpc.grpc.status_code", sum.grpc.map(Value::from)),
                ("error.type", line.cause.map(Value::from)),
                ("user_agent.original", info.agent.as_deref().map(text)),
            ];
            attributes.extend(more.into_iter().filter_map(|(key, value)| Some((key, value?))));
            let route = sum.route_state.as_ref().map_or("-", |w| &w.route.name);
            tracer.offer(Span {
                context: context.clone(),
                parent: *parent,
                name: format!("{} {route}", info.method.chars().take(32).collect::<String>()),
                begun: line.at,
                took: line.took,
                failed: line.failed,
                attributes,
            });
        }
    }

    /// Copies the fields to log, if any sink is configured.
    pub(crate) fn begin(&self, head: &RequestHead) -> Option<Box<RequestInfo>> {
        if self.log.is_none() && self.tracer.is_none() {
            return None;
        }
        let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
        let field = |name: &[u8]| head.fields.get(name).map(text);
        Some(Box::new(RequestInfo {
            method: text(head.method()),
            target: text(head.target()),
            host: head.fields.first(KnownHeader::Host).map(text).unwrap_or_default(),
            version: head.version.name(),
            agent: field(b"user-agent"),
            referrer: field(b"referer"),
            span: None,
        }))
    }
}
