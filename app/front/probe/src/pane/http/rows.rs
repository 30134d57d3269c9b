//! The columns, rows and timing details of observed flows.

use std::sync::Arc;

use qd_core::{
    Bytes, Fields, ValueRef,
    filter::FieldType::{self, Duration, Keyword, Number, Text},
};
use qd_flows::{ColumnSpec, FlowItem, FlowOrigin, FlowRecord, PATHS_TAB, StoredFlow, endpoint_name, flow_row};
use qd_kit::{Column, Line, Row, Tab, field, format};
use qd_os::text::escape_line;
use qd_probe_http::{Incomplete, Role};
use qd_probe_protocols::{Protocol, UndecodedReason};
use qd_proxy_policy::Class;
use qd_proxy_telemetry::flow::FlowProtocol;
use qd_ui::Role as Style;

use crate::{
    or_dash,
    request::{Origin, RequestKind, status_text},
};

pub(super) const ERRORS: usize = 1;
pub(super) const PATHS: usize = 2;

pub(super) const COLUMNS: &[ColumnSpec] = &[
    ("path", 20, Text, ""),
    ("status", 8, Keyword, ""),
    ("method", 8, Keyword, ""),
    ("time", 9, Text, ""),
    ("duration", 9, Duration, ""),
    ("size", 8, FieldType::Bytes, ""),
    ("role", 7, Keyword, ""),
    ("error", 12, Keyword, ""),
    ("protocol", 10, Keyword, ""),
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
    let start = if record.spoken == FlowProtocol::Tcp {
        statement_row(flow)
    } else {
        flow_row(flow)
    };
    start
        .duration(record.duration)
        .bytes(Fields::field(&fields, "size").map(|_| record.response.size))
        .text(text("role"))
        .text(&record.error)
        .text(text("protocol"))
        .text(endpoint_name(&record.endpoint))
        .text(text("src"))
        .text(text("pid"))
        .text(&record.host)
}

/// Returns the first cells of a request that has no HTTP status.
fn statement_row(flow: &Arc<StoredFlow>) -> Row<FlowItem> {
    let (record, common) = (flow.record(), flow_row(flow));
    let (role, accent) = match record.class {
        Some(Class::Success) => (Style::Text, Style::Http2xx),
        Some(Class::Failure) => (Style::TextError, Style::TextError),
        None => (Style::Text, Style::TextDim),
    };
    let mut row = Row::new(common.key.clone(), common.item.clone()).role(role);
    (row.time, row.is_marked) = (common.time, common.is_marked);
    row.text(common.cell_text(0))
        .text(status_text(record))
        .accent(accent)
        .text(&record.method)
        .text(format::clock(record.started))
}

impl FlowOrigin for Origin {
    fn field<'a>(&self, record: &'a FlowRecord, name: &str) -> Option<ValueRef<'a>> {
        self.filter_field(record, name)
    }

    fn http_version(&self) -> &'static str {
        match self.protocol {
            Protocol::Http1 if self.observation.is_http10 => "HTTP/1.0",
            Protocol::Http1 => "HTTP/1.1",
            Protocol::Http2 | Protocol::Grpc => "HTTP/2.0",
            protocol => protocol.as_str(),
        }
    }

    fn is_http(&self) -> bool {
        self.kind == RequestKind::Http
    }

    fn waits_by_design(&self) -> bool {
        self.waits_by_design
    }

    fn is_outbound(&self) -> bool {
        self.observation.role == Role::Client
    }

    fn error_detail(&self) -> &'static str {
        self.observation
            .incomplete
            .map_or("the stream did not end with a success", Incomplete::description)
    }

    fn timing(&self, record: &FlowRecord) -> Vec<Line> {
        let size = |is_known: bool, size| or_dash(is_known.then(|| Bytes(size).to_string()));
        let role = match self.observation.role {
            Role::Server => "server: it received the request",
            Role::Client => "client: it sent the request",
        };
        let mut lines = Vec::new();
        if self.is_http() {
            lines.push(field(
                "first byte",
                or_dash(self.observation.waiting.map(format::duration)),
            ));
        } else {
            lines.push(field(
                "result",
                escape_line(format!("{} {}", status_text(record), record.error).trim_end()),
            ));
            lines.extend(
                self.observation
                    .incomplete
                    .map(|reason| field("", reason.description())),
            );
            lines.extend(self.rows.map(|rows| field("rows", format::count(rows))));
        }
        lines.extend(self.undecoded.map(|reason| field("not decoded", reason.to_string())));
        lines.extend([
            field("duration", or_dash(record.duration.map(format::duration))),
            Vec::new(),
            field("process", format!("{}, as {role}", self.observation.pid)),
            field("client", or_dash(record.src.map(|src| src.to_string()))),
            field("endpoint", or_dash(Some(escape_line(&record.endpoint)))),
            field(
                "tls",
                if record.tls.is_some() || self.undecoded == Some(UndecodedReason::Encrypted) {
                    "yes"
                } else {
                    "no"
                },
            ),
            field(if self.is_http() { "version" } else { "protocol" }, self.http_version()),
            field(
                "request",
                size(!self.observation.is_request_partial, record.request.size),
            ),
            field("response", size(self.observation.has_size(), record.response.size)),
        ]);
        lines
    }
}
