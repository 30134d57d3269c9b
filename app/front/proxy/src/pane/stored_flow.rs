//! A flow as the panes store it.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use qd_core::{Fields, Filter, Timestamp, ValueRef};
use qd_proxy::{
    Flow, FlowOutcome,
    policy::Class,
    telemetry::{Message, flow::FlowProtocol},
    workers::FETCH_ROUTE_PREFIX,
};

use super::{
    errors,
    paths::fold_ids,
    store::{FlowRecord, MAX_BODY},
};

/// Added to a running flow's ID to form its sequence number, which sorts it after all finished flows.
const RUNNING_SEQ_BASE: u64 = 1 << 62;

/// The facts about a flow that was observed outside the proxy.
pub(crate) trait FlowOrigin: std::fmt::Debug + Send + Sync {
    /// Returns a filter field, which may differ from the record's own.
    fn field<'a>(&self, record: &'a FlowRecord, name: &str) -> Option<ValueRef<'a>>;

    fn http_version(&self) -> &'static str;

    /// Returns whether the observed process sent the request.
    fn is_outbound(&self) -> bool;

    /// Explains the record's `error`.
    fn error_detail(&self) -> &'static str;

    /// Returns the timing section of the details.
    fn timing(&self, record: &FlowRecord) -> Vec<qd_kit::Line>;
}

/// The parts of a request by which flows are grouped.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) method: String,
    pub(super) host: String,
    /// The path with its IDs folded.
    pub(super) path: String,
    /// The length of the original path, without its query.
    pub(super) path_len: usize,
}

/// A stored flow. Its record is built on first use, since most flows of a busy proxy are never displayed.
#[derive(Debug, Clone)]
pub(crate) struct StoredFlow {
    /// The position in the order of arrival.
    pub(super) seq: u64,
    /// The engine's flow, or `None` for one that was loaded from a file or has an `origin`.
    pub(super) source: Option<Arc<Flow>>,
    pub(super) origin: Option<Arc<dyn FlowOrigin>>,
    /// Whether it is an error: it was classified as a failure, or the proxy rejected or interrupted it.
    pub(super) is_failed: bool,
    /// The cause of its error, or of the error of one of its fetches.
    cause: Option<Box<str>>,
    /// The approximate memory use in bytes.
    pub(super) size: usize,
    record: OnceLock<Box<FlowRecord>>,
    target: OnceLock<Box<Target>>,
}

impl StoredFlow {
    pub(super) fn new(flow: Arc<Flow>) -> Self {
        Self {
            seq: 0,
            is_failed: flow.end().is_some_and(FlowOutcome::is_error),
            cause: errors::flow_cause(&flow).map(String::into_boxed_str),
            // The record is a second copy.
            size: flow.size() + size_with_fetches(&flow) + size_of::<FlowRecord>(),
            source: Some(flow),
            origin: None,
            record: OnceLock::new(),
            target: OnceLock::new(),
        }
    }

    /// Takes a snapshot of a flow that has not finished.
    pub(super) fn from_running(flow: Arc<Flow>) -> Self {
        Self {
            seq: RUNNING_SEQ_BASE + flow.id,
            ..Self::new(flow)
        }
    }

    pub(super) fn from_record(record: FlowRecord, origin: Option<Arc<dyn FlowOrigin>>) -> Self {
        // The `error` of an observed flow may be the probe's own.
        let is_failed = record.class == Some(Class::Failure) || origin.is_none() && !record.error.is_empty();
        let message_size = |message: &Message| {
            let fields = message.headers.iter().chain(&message.trailers);
            message.body.len() + fields.map(|(name, value)| name.len() + value.len() + 48).sum::<usize>()
        };
        let messages = message_size(&record.request) + message_size(&record.response);
        Self {
            seq: 0,
            source: None,
            origin,
            is_failed,
            cause: is_failed.then(|| errors::record_cause(&record).into_boxed_str()),
            size: size_of::<Self>() + record.path.len() + record.host.len() + messages,
            record: OnceLock::from(Box::new(record)),
            target: OnceLock::new(),
        }
    }

    /// Returns a copy with an annotated record.
    pub(super) fn with_record(&self, record: FlowRecord) -> Self {
        Self {
            record: OnceLock::from(Box::new(record)),
            ..self.clone()
        }
    }

    /// Returns the method, host and path, without building the record.
    pub(super) fn target(&self) -> &Target {
        let target = |method: &str, host: &str, path: &str| Target {
            method: method.to_owned(),
            host: host.to_owned(),
            path: fold_ids(path),
            path_len: path.find('?').unwrap_or(path.len()),
        };
        self.target.get_or_init(|| {
            Box::new(match self.source.as_deref().map(Flow::target) {
                Some(request) => target(&request.method, &request.host, &request.path),
                None => target(&self.record().method, &self.record().host, &self.record().path),
            })
        })
    }

    /// Returns the cause of its error or of a fetch's, or an empty text.
    pub(super) fn cause(&self) -> &str {
        self.cause.as_deref().unwrap_or_default()
    }

    /// Returns whether a Worker responded without an error, although one of its fetches failed.
    pub(super) fn is_covered(&self) -> bool {
        !self.is_failed && self.cause.is_some() && self.running().is_none()
    }

    /// Returns whether a Worker made the request.
    pub(super) fn is_fetch(&self) -> bool {
        let route = self.outcome().and_then(|end| end.route.as_deref());
        route.is_some_and(|route| route.starts_with(FETCH_ROUTE_PREFIX))
    }

    /// Returns the requests that Workers made for it, each followed by its own.
    pub(super) fn fetches(&self) -> Vec<StoredFlow> {
        let mut all = Vec::new();
        for fetch in self.source.iter().flat_map(|flow| flow.fetches()) {
            let is_running = fetch.end().is_none();
            let fetch = if is_running {
                Self::from_running(fetch)
            } else {
                Self::new(fetch)
            };
            let nested = fetch.fetches();
            all.push(fetch);
            all.extend(nested);
        }
        all
    }

    /// Returns its record, and those of its finished fetches.
    pub(super) fn records(&self) -> Vec<FlowRecord> {
        let fetches = self.fetches();
        let finished = fetches.iter().filter(|fetch| fetch.running().is_none());
        std::iter::once(self)
            .chain(finished)
            .map(|flow| flow.record().clone())
            .collect()
    }

    /// Applies a filter. Its `endpoint` and `route` may also be those of a fetch.
    pub(super) fn matches(&self, filter: &Filter) -> bool {
        let mut fetches = self.source.iter().flat_map(|flow| flow.fetches());
        filter.matches(&self) || fetches.any(|fetch| filter.matches(&ViaFetch(self, &fetch)))
    }

    /// Returns the duration, unless it is that of a tunnel.
    pub(super) fn latency(&self) -> Option<Duration> {
        let (status, duration) = match &self.source {
            Some(flow) => (flow.status(), flow.end().map(|end| end.timings.end)),
            None => (self.record().status, self.record().duration),
        };
        duration.filter(|_| status != Some(101) && self.target().method != "CONNECT")
    }

    /// Returns the flow as filters and exports see it.
    pub(crate) fn record(&self) -> &FlowRecord {
        self.record
            .get_or_init(|| Box::new(self.source.as_deref().map(Flow::to_record).unwrap_or_default()))
    }

    /// Returns the engine's flow if this is a snapshot of one that had not finished.
    pub(super) fn running(&self) -> Option<&Flow> {
        self.source.as_deref().filter(|_| self.seq >= RUNNING_SEQ_BASE)
    }

    pub(super) fn outcome(&self) -> Option<&FlowOutcome> {
        self.source.as_ref()?.end()
    }

    pub(super) fn attempts(&self) -> u32 {
        self.source
            .as_ref()
            .map_or(1, |flow| flow.end().map_or(0, |end| end.attempts))
    }

    /// Returns why no endpoint responded, or an empty text.
    pub(super) fn error_detail(&self) -> String {
        if let Some(origin) = &self.origin {
            return origin.error_detail().to_owned();
        }
        self.source
            .as_deref()
            .and_then(errors::flow_message)
            .unwrap_or_default()
    }

    pub(super) fn http_version(&self) -> &'static str {
        match &self.source {
            Some(flow) => flow.version,
            None if let Some(origin) = &self.origin => origin.http_version(),
            None if self.record().spoken == FlowProtocol::Http2 => "HTTP/2.0",
            None if self.record().spoken == FlowProtocol::Http3 => "HTTP/3.0",
            None => "HTTP/1.1",
        }
    }

    /// Returns the time of its record on the bus: its end, or its start while it is running.
    pub(super) fn end_time(&self) -> Timestamp {
        let duration = match self.origin {
            Some(_) => self.record().duration,
            None => self.outcome().map(|end| end.timings.end),
        };
        self.record().started.after(duration.unwrap_or_default())
    }

    /// Returns the ID that its record on the bus has.
    pub(super) fn engine_id(&self) -> Option<u64> {
        let observed = || self.origin.as_ref().map(|_| self.record().id);
        self.source.as_ref().map(|flow| flow.id).or_else(observed)
    }

    /// Returns the method and the URL.
    pub(super) fn title(&self) -> String {
        qd_proxy_content::escape(&format!("{} {}", self.record().method, self.record().url()))
    }
}

impl Fields for &StoredFlow {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        if let Some(origin) = &self.origin {
            return origin.field(self.record(), name);
        }
        // Simple fields need no record. An existing record takes precedence, since it may have been annotated.
        let direct = || {
            self.source
                .as_deref()
                .filter(|_| self.record.get().is_none())?
                .field(name)
        };
        direct().unwrap_or_else(|| self.record().field(name))
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.record().search(found)
    }
}

/// A flow with the endpoint and route of one of its fetches, as filter input.
struct ViaFetch<'a>(&'a StoredFlow, &'a Flow);

impl Fields for ViaFetch<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        match name {
            "endpoint" | "dst" | "route" if let Some(value) = self.1.field(name) => value,
            _ => self.0.field(name),
        }
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.0.search(found)
    }
}

/// Returns the memory use of a flow and its fetches. A fetch that is still running may yet capture both bodies.
fn size_with_fetches(flow: &Flow) -> usize {
    let fetch_size = |fetch: &Arc<Flow>| size_with_fetches(fetch) + fetch.end().map_or(2 * MAX_BODY, |_| 0);
    flow.size() + flow.fetches().iter().map(fetch_size).sum::<usize>()
}
