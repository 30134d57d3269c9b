//! The host's tables as rows of the kit. Only the rows on the screen are formatted.

use std::{borrow::Cow, cell::OnceCell, sync::Arc};

use qd_core::{Severity, Value};
use qd_host_model::{Edge, Finding, HostState, SocketState};
use qd_kit::{Row, RowSource};
use qd_ui::{Role, width};
use qd_watch::HostFacts;
use qd_watch_tables::{Column, Format, Item, Query, Row as TableRow, Table, TableKind, Visibility};

use super::{Selection, services::state_role};

/// The table width from which all columns are shown.
const WIDE_TABLE: u16 = 120;
/// Text columns are as wide as their cells in this many rows.
const MEASURED_ROWS: usize = 200;
const MAX_TEXT_WIDTH: usize = 100;
const METER_WIDTH: usize = 10;
const WARN_PERCENT: f64 = 85.0;
const ERROR_PERCENT: f64 = 95.0;
/// The share of time spent waiting, or of throttled periods, that slows programs noticeably.
const WARN_WAIT_PERCENT: f64 = 20.0;

/// Where a jump to another tab came from, and the filter that it replaced.
pub(super) struct Origin {
    pub(super) tab: usize,
    /// The subject of the jump, for the title.
    pub(super) label: String,
    pub(super) filter: (String, qd_core::Filter),
}

/// One tab's query and rows.
pub(super) struct List {
    pub(super) kind: TableKind,
    pub(super) query: Query,
    pub(super) filter_text: String,
    pub(super) origin: Option<Origin>,
    /// The selected item and its index. It stays listed when the state lacks it, so that keys do not hit another row.
    pub(super) kept: Option<(usize, Item)>,
    /// Whether the user has opened the line of the ended findings.
    pub(super) shows_ended: bool,
    /// Whether the tab's columns fit `rows`.
    pub(super) is_measured: bool,
    /// The facts behind the state, which only the list of services needs.
    pub(super) facts: HostFacts,
    rows: OnceCell<Rows>,
}

impl List {
    pub(super) fn new(kind: TableKind) -> Self {
        Self {
            kind,
            query: Query::default(),
            filter_text: String::new(),
            origin: None,
            kept: None,
            shows_ended: false,
            is_measured: false,
            facts: HostFacts::default(),
            rows: OnceCell::new(),
        }
    }

    pub(super) fn invalidate(&mut self) {
        (self.rows, self.is_measured) = (OnceCell::new(), false);
    }

    /// Returns the rows, which are built on the first request after [`List::invalidate`].
    pub(super) fn rows(&self, state: &Arc<HostState>) -> &Rows {
        self.rows.get_or_init(|| {
            let mut query = self.query.clone();
            let fold = self.fold(state);
            if let Some(fold) = &fold {
                // The ended findings come last, and the first of them stands for all.
                query.limit = Some(state.findings.len() - fold.count + 1);
            }
            let mut table = crate::table(self.kind, state, &self.facts, &query);
            let is_missing = |item: &Item| match item {
                Item::Process(process) => {
                    process.id.since_boot() <= state.sample.uptime && state.sample.process(process.id).is_none()
                }
                _ => table.position(&item.key()).is_none(),
            };
            if let Some((index, item)) = self.kept.clone().filter(|(_, item)| is_missing(item)) {
                table.insert(index, item);
            }
            Rows { table, fold }
        })
    }

    /// Returns the line of the ended findings, unless the user has opened it, or has filtered or sorted the list.
    fn fold(&self, state: &HostState) -> Option<EndedFold> {
        let is_plain = self.filter_text.is_empty() && self.query.sort.is_empty();
        if self.kind != TableKind::Findings || self.shows_ended || !is_plain {
            return None;
        }
        let ended = state
            .findings
            .iter()
            .rev()
            .take_while(|finding| finding.ended.is_some());
        Some(EndedFold {
            count: ended.clone().count(),
            key: Item::Finding(Arc::clone(ended.last()?)).key(),
        })
    }

    /// Returns the first sort key, if its column is shown.
    pub(super) fn sort(&self) -> Option<qd_kit::Sort> {
        let order = self.query.order(self.kind);
        let first = order.first()?;
        let column = shown_columns(self.kind).position(|column| column.label == first.column.label)?;
        Some(qd_kit::Sort::new(column, first.is_descending))
    }
}

/// The one line that stands for the ended findings.
pub(super) struct EndedFold {
    pub(super) count: usize,
    /// The key of its row, which is that of the finding that ended last.
    pub(super) key: String,
}

pub(super) struct Rows {
    pub(super) table: Table,
    pub(super) fold: Option<EndedFold>,
}

impl RowSource<Selection> for Rows {
    fn row_count(&self) -> usize {
        self.table.len()
    }

    fn row(&self, index: usize) -> Option<Cow<'_, Row<Selection>>> {
        let source = self.table.row(index)?;
        let kind = self.table.kind();
        let mut row = Row::new(source.item.key(), Selection::Item(source.item.clone()));
        if let Item::Finding(finding) = source.item {
            row.time = Some(finding.since);
        }
        let role = row_role(&source);
        for column in shown_columns(kind) {
            row = row.cell(cell_text(kind, &source, column), Value::Null);
            if let Some(accent) = accent(&source, column).filter(|_| role != Role::TextDim) {
                row = row.accent(accent);
            }
        }
        Some(Cow::Owned(row.role(role)))
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.table.position(key)
    }

    fn newest(&self) -> usize {
        0
    }
}

pub(super) fn shown_columns(kind: TableKind) -> impl Iterator<Item = &'static Column> + Clone {
    let columns = kind.columns().iter();
    columns.filter(|column| column.visibility != Visibility::Detail)
}

fn has_meter(kind: TableKind, column: &Column) -> bool {
    column.label == "use" && matches!(kind, TableKind::System | TableKind::Filesystems)
}

/// Returns the kit's columns, with text columns as wide as the table's cells if there is room.
pub(super) fn columns(kind: TableKind, table: Option<&Table>) -> Vec<qd_kit::Column> {
    let count = shown_columns(kind).count();
    let is_tree = table.and_then(|table| table.row(0)?.depth).is_some();
    let convert = |(index, column): (usize, &'static Column)| {
        let new = |width: u16| qd_kit::Column::new(column.label, width + 2, column.format.field_type(), column.doc);
        let is_text = matches!(column.format, Format::Name | Format::Text | Format::Time);
        let converted = if has_meter(kind, column) {
            new(METER_WIDTH as u16 + column.width)
        } else if !is_text {
            // Numbers are right-aligned and rarely fill their column.
            new(column.width - 1)
        } else if index + 1 == count {
            new(column.width - 1).up_to(u16::MAX)
        } else if kind == TableKind::Processes && (index > 0 || !is_tree) {
            // The first rows change every second, and the columns must not jump with them.
            new(column.width - 1)
        } else {
            let rows = table.into_iter().flat_map(Table::rows).take(MEASURED_ROWS);
            let widest = rows.map(|row| width(&cell_text(kind, &row, column))).max();
            let is_partial = table.is_some_and(|table| table.len() > MEASURED_ROWS);
            let widest = widest
                .unwrap_or(0)
                .max(if is_partial { column.width.into() } else { 0 });
            let widest = widest.clamp(column.label.len(), MAX_TEXT_WIDTH) as u16;
            match kind {
                TableKind::Processes => new(column.width).up_to(widest.min(40) + 2),
                _ if column.format == Format::Time => new(widest - 1),
                _ => new(widest.min(column.width).max(2) - 1).up_to(widest + 2),
            }
        };
        let converted = match column.label {
            "cgroup" | "mount" | "local" => converted.keep_end(),
            _ => converted,
        };
        let usual = if column.visibility == Visibility::Wide {
            WIDE_TABLE
        } else {
            0
        };
        converted.from_table_width(usual)
    };
    shown_columns(kind).enumerate().map(convert).collect()
}

/// Draws a share as a bar. Any share from 1 % has at least one block.
fn meter(percent: Option<f64>) -> (String, String) {
    let blocks = |percent: f64| ((percent / 100.0 * METER_WIDTH as f64).round() as usize).max((percent >= 1.0).into());
    let filled = percent.map_or(0, blocks).min(METER_WIDTH);
    ("\u{2587}".repeat(filled), "\u{b7}".repeat(METER_WIDTH - filled))
}

fn cell_text(kind: TableKind, row: &TableRow<'_>, column: &Column) -> String {
    let text = row.text(column);
    match has_meter(kind, column).then(|| row.value(column)) {
        Some(Value::Float(percent)) => {
            let (filled, empty) = meter(Some(percent));
            format!("{filled}{empty} {text:>4}")
        }
        _ => text,
    }
}

pub(super) fn finding_mark(finding: &Finding) -> &'static str {
    match finding.severity {
        _ if finding.ended.is_some() => "ended:",
        Severity::Error | Severity::Fatal => "\u{2717}",
        Severity::Warn => "!",
        _ => "info:",
    }
}

pub(super) fn severity_role(severity: Severity) -> Role {
    match severity {
        Severity::Error | Severity::Fatal => Role::TextError,
        Severity::Warn => Role::TextWarn,
        _ => Role::TextInfo,
    }
}

pub(super) fn edge_role(edge: &Edge) -> Role {
    edge.failure.as_ref().map_or(Role::Text, |_| Role::TextError)
}

/// Returns the role of a share of something that can run out.
pub(super) fn usage_role(percent: f64) -> Option<Role> {
    let warning = (percent >= WARN_PERCENT).then_some(Role::TextWarn);
    (percent >= ERROR_PERCENT).then_some(Role::TextError).or(warning)
}

pub(super) fn wait_role(percent: f64) -> Option<Role> {
    (percent >= WARN_WAIT_PERCENT).then_some(Role::TextWarn)
}

fn row_role(row: &TableRow<'_>) -> Role {
    match row.item {
        Item::Finding(finding) if finding.ended.is_some() => Role::TextDim,
        Item::Finding(_) => Role::Text,
        _ if !row.is_match => Role::TextDim,
        Item::Process(process) if process.info.is_kernel_thread && process.state != 'D' && process.state != 'R' => {
            Role::TextDim
        }
        Item::Filesystem(filesystem) if filesystem.unresponsive_for.is_some() => Role::TextWarn,
        Item::Unit(unit) if unit.active_state.as_deref() == Some("failed") => Role::TextError,
        _ => Role::Text,
    }
}

/// Highlights the cells that need attention, and dims those without information.
pub(super) fn accent(row: &TableRow<'_>, column: &Column) -> Option<Role> {
    if matches!(column.label, "command" | "evidence" | "rule") {
        return Some(Role::TextDim);
    }
    match (row.item, column.label, row.value(column)) {
        (_, _, Value::Null) => Some(Role::TextDim),
        (Item::Finding(finding), "problem", _) => Some(severity_role(finding.severity)),
        (Item::Service(_), "state", _) => state_role(row.service()?),
        (Item::Service(_), "errors", _) if row.service()?.requests.as_ref()?.are_failing() => Some(Role::TextError),
        (Item::Process(process), "state", _) => match process.state {
            'D' | 'Z' | 'T' | 't' => Some(Role::TextWarn),
            'R' => Some(Role::TextOk),
            _ => None,
        },
        (Item::Resource(resource), "use", Value::Float(n)) if resource.name.ends_with("_pressure") => wait_role(n),
        (Item::Filesystem(filesystem), ..) if filesystem.is_read_only => None,
        (_, "use" | "inodes" | "busy", Value::Float(n)) => usage_role(n),
        (_, "cpu", Value::Float(n)) if n >= WARN_PERCENT => Some(Role::TextWarn),
        (_, "throttled", Value::Float(n)) => wait_role(n),
        (_, "ooms", Value::Uint(1..)) => Some(Role::TextWarn),
        (Item::Socket(..), "recvq", _) => {
            let socket = row.item.as_socket()?;
            let is_full = socket.state == SocketState::Listen && socket.receive_queue > socket.send_queue;
            is_full.then_some(Role::TextError)
        }
        (_, _, Value::Float(0.0) | Value::Bytes(qd_core::Bytes(0))) => Some(Role::TextDim),
        _ => None,
    }
}
