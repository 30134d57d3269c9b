//! The columns, rows and timing details of observed flows.

use std::sync::Arc;

use qd_core::{
    Bytes, Fields, ValueRef,
    filter::FieldType::{self, Duration, Keyword, Number, Text},
};
use qd_kit::{Column, Line, Row, Tab, field, format};
use qd_probe_http::{Incomplete, Observation, Role};

use crate::proxy::shared::{FlowOrigin, FlowRecord, Item, StoredFlow, endpoint_name, flow_row};

pub(super) const ERRORS: usize = 1;

const COLUMNS: &[Column] = &[
    Column::new("path", 20, Text, ""),
    Column::new("status", 7, Keyword, ""),
    Column::new("method", 8, Keyword, ""),
    Column::new("time", 9, Text, ""),
    Column::new("duration", 9, Duration, ""),
    Column::new("size", 8, FieldType::Bytes, ""),
    Column::new("role", 7, Keyword, ""),
    Column::new("error", 12, Keyword, ""),
    Column::new("endpoint", 22, Text, ""),
    Column::new("client", 22, Text, ""),
    Column::new("pid", 8, Number, ""),
    Column::new("host", 22, Text, ""),
];

pub(super) const TABS: &[Tab] = &[
    Tab::table("Live", COLUMNS).following(),
    Tab::table("Errors", COLUMNS).following(),
];

pub(super) fn row(flow: &Arc<StoredFlow>) -> Row<Item> {
    let (record, fields) = (flow.record(), &**flow);
    let text = |name| {
        Fields::field(&fields, name)
            .map(|value| value.text().into_owned())
            .unwrap_or_default()
    };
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

impl FlowOrigin for Observation {
    fn field<'a>(&self, record: &'a FlowRecord, name: &str) -> Option<ValueRef<'a>> {
        Observation::field(self, record, name)
    }

    fn http_version(&self) -> &'static str {
        if self.is_http10 { "HTTP/1.0" } else { "HTTP/1.1" }
    }

    fn error_detail(&self) -> &'static str {
        self.incomplete.map_or("", Incomplete::description)
    }

    fn timing(&self, record: &FlowRecord) -> Vec<Line> {
        let or_dash = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned());
        let size = |is_known: bool, size| or_dash(is_known.then(|| Bytes(size).to_string()));
        let role = match self.role {
            Role::Server => "server: it received the request",
            Role::Client => "client: it sent the request",
        };
        let mut lines = vec![
            field("started", record.started.date_time(&qd_kit::now().zone)),
            field("first byte", or_dash(self.waiting.map(format::duration))),
            field("duration", or_dash(record.duration.map(format::duration))),
            Vec::new(),
            field("process", format!("{}, as {role}", self.pid)),
            field("client", or_dash(record.src.map(|src| src.to_string()))),
            field("endpoint", or_dash(Some(qd_proxy_content::escape(&record.endpoint)))),
            field("tls", if record.tls.is_some() { "yes" } else { "no" }),
            field("version", self.http_version()),
            field("request", size(!self.is_request_partial, record.request.size)),
            field("response", size(self.has_size(), record.response.size)),
        ];
        if !record.notes.comment.is_empty() {
            lines.push(field("comment", &record.notes.comment));
        }
        lines
    }
}
