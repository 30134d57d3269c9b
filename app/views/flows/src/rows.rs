//! The rows of flows, the items that they stand for, and their rates.

use std::sync::Arc;

use qd_kit::{Row, Series, format};
use qd_ui::Role;

use crate::{StoredFlow, paths::PathStats};

/// The item of a row in Live, Errors or Paths.
#[derive(Clone)]
#[non_exhaustive]
pub enum FlowItem {
    /// A row of Live or Errors.
    Flow(Arc<StoredFlow>),
    /// A row of Paths.
    Path(Arc<PathStats>),
}

impl FlowItem {
    /// Returns a filter for flows like this one.
    pub fn filter(&self) -> Option<String> {
        let Self::Flow(flow) = self else { return None };
        let path = format::filter_value(flow.record().path.split('?').next()?);
        let status = flow.record().status.map(|status| format!(" status:{status}"));
        Some(format!("path:{path}{}", status.unwrap_or_default()))
    }
}

pub(crate) fn status_role(status: Option<u16>) -> Role {
    match status.unwrap_or(0) / 100 {
        1 | 2 => Role::Http2xx,
        3 => Role::Http3xx,
        4 => Role::Http4xx,
        _ => Role::Http5xx,
    }
}

/// Returns an endpoint's address without the directories of a unix socket.
pub fn endpoint_name(address: &str) -> String {
    match address
        .strip_prefix("unix:")
        .or_else(|| address.starts_with('/').then_some(address))
    {
        Some(path) => format!("unix:{}", path.rsplit('/').next().unwrap_or(path)),
        None => address.to_owned(),
    }
}

/// Starts a row with the cells that Live and Errors share.
pub fn flow_row(flow: &Arc<StoredFlow>) -> Row<FlowItem> {
    let record = flow.record();
    let (status, accent) = match (flow.running(), record.grpc, record.status) {
        (Some(running), ..) => (running.stage_name().to_owned(), Role::TextInfo),
        (None, Some(code), _) if code.0 != 0 => (format!("grpc {}", code.0), Role::TextError),
        (None, _, status) => (
            status.map_or_else(|| "-".to_owned(), |code| code.to_string()),
            if status.is_none() && flow.origin.is_some() && !flow.is_failed {
                Role::TextDim
            } else {
                status_role(status)
            },
        ),
    };
    let role = match flow.running() {
        _ if flow.is_failed => Role::TextError,
        Some(_) => Role::TextDim,
        None if flow.is_covered() => Role::TextWarn,
        None => Role::Text,
    };
    let origin = if record.notes.replay {
        " (replayed)"
    } else if flow.is_fetch() {
        " (fetch)"
    } else if flow.is_covered() {
        " (fetch failed)"
    } else {
        ""
    };
    let separator = if record.notes.comment.is_empty() { "" } else { "  # " };
    let path = format!("{}{origin}{separator}{}", record.path, record.notes.comment);
    let mut row = Row::new(flow.seq.to_string(), FlowItem::Flow(Arc::clone(flow))).role(role);
    (row.time, row.is_marked) = (Some(flow.end_time()), record.notes.marked);
    row.text(path)
        .text(status)
        .accent(accent)
        .text(&record.method)
        .text(format::clock(record.started))
}

/// Returns the figures for the tab bar, which repeat those beside the charts' titles.
pub fn rates(requests: &Series, errors: &Series) -> Vec<String> {
    let latest = |series: &Series| series.latest(1).pop().flatten();
    let requests = format!("{} req/s", format::rate(latest(requests).unwrap_or(0.0)));
    let errors = latest(errors).map(format::rate).filter(|rate| rate != "0");
    std::iter::once(requests)
        .chain(errors.map(|rate| format!("{rate} errors/s")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapped_row_keeps_its_key_and_cells() {
        let record = crate::store::tests::record("/a?b", 503, 0);
        let row = flow_row(&Arc::new(StoredFlow::from_record(record, None))).map(|item| item.filter());
        assert_eq!(row.item.as_deref(), Some(r#"path:"/a" status:503"#));
        assert_eq!((&*row.key, row.cell_text(0), row.cell_text(1)), ("0", "/a?b", "503"));
    }

    #[test]
    fn socket_directories_are_omitted() {
        assert_eq!(endpoint_name("unix:/run/user/0/x/console-1"), "unix:console-1");
        assert_eq!(endpoint_name("10.0.0.1:80"), "10.0.0.1:80");
    }
}
