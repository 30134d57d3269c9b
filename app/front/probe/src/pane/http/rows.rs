//! The columns, rows and timing details of observed flows.

use std::sync::Arc;

use qd_core::{
    Bytes, Fields, ValueRef,
    filter::FieldType::{self, Duration, Keyword, Number, Text},
};
use qd_flows::{ColumnSpec, FlowItem, FlowOrigin, FlowRecord, PATHS_TAB, StoredFlow, endpoint_name, flow_row};
use qd_kit::{Column, Line, Row, Tab, field, format};
use qd_probe_http::{Incomplete, Observation, Role};

use crate::or_dash;

pub(super) const ERRORS: usize = 1;
pub(super) const PATHS: usize = 2;

pub(super) const COLUMNS: &[ColumnSpec] = &[
    ("path", 20, Text, ""),
    ("status", 7, Keyword, ""),
    ("method", 8, Keyword, ""),
    ("time", 9, Text, ""),
    ("duration", 9, Duration, ""),
    ("size", 8, FieldType::Bytes, ""),
    ("role", 7, Keyword, ""),
    ("error", 12, Keyword, ""),
    ("endpoint", 22, Text, ""),
    ("client", 22, Text, ""),
    ("pid", 8, Number, ""),
    ("host", 22, Text, ""),
];

pub(super) fn tabs() -> Vec<Tab> {
    let list = |name| {
        let mut tab = Tab::custom(name).following();
        let columns = COLUMNS
            .iter()
            .map(|&(name, width, kind, doc)| Column::new(name, width, kind, doc));
        tab.set_columns(columns.collect());
        tab
    };
    vec![list("Live"), list("Errors"), PATHS_TAB]
}

pub(super) fn row(flow: &Arc<StoredFlow>) -> Row<FlowItem> {
    let (record, fields) = (flow.record(), &**flow);
    let text = |name| Fields::field(&fields, name).map_or_else(String::new, |value| value.text().into_owned());
    flow_row(flow)
        .duration(record.duration)
        .bytes(Fields::field(&fields, "size").map(|_| record.response.size))
        .text(text("role"))
        .text(&record.error)
        .text(endpoint_name(&record.endpoint))
        .text(text("src"))
        .text(text("pid"))
        .text(&record.host)
}

#[derive(Debug)]
pub(super) struct Origin(pub(super) Observation);

impl FlowOrigin for Origin {
    fn field<'a>(&self, record: &'a FlowRecord, name: &str) -> Option<ValueRef<'a>> {
        self.0.field(record, name)
    }

    fn http_version(&self) -> &'static str {
        if self.0.is_http10 { "HTTP/1.0" } else { "HTTP/1.1" }
    }

    fn is_outbound(&self) -> bool {
        self.0.role == Role::Client
    }

    fn error_detail(&self) -> &'static str {
        self.0.incomplete.map_or("", Incomplete::description)
    }

    fn timing(&self, record: &FlowRecord) -> Vec<Line> {
        let size = |is_known: bool, size| or_dash(is_known.then(|| Bytes(size).to_string()));
        let role = match self.0.role {
            Role::Server => "server: it received the request",
            Role::Client => "client: it sent the request",
        };
        vec![
            field("first byte", or_dash(self.0.waiting.map(format::duration))),
            field("duration", or_dash(record.duration.map(format::duration))),
            Vec::new(),
            field("process", format!("{}, as {role}", self.0.pid)),
            field("client", or_dash(record.src.map(|src| src.to_string()))),
            field("endpoint", or_dash(Some(qd_proxy_content::escape(&record.endpoint)))),
            field("tls", if record.tls.is_some() { "yes" } else { "no" }),
            field("version", self.http_version()),
            field("request", size(!self.0.is_request_partial, record.request.size)),
            field("response", size(self.0.has_size(), record.response.size)),
        ]
    }
}
