//! The columns of a table, and the meaning of their cells.

use qd_kube_client::TableColumn;

use crate::{
    Resource,
    quantity::{Requirements, format_cpu, format_memory, format_share},
    usage::Usage,
};

/// The meaning of a column's cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    /// Any text.
    Text,
    /// A number.
    Number,
    /// `1/2`, whose value is the fraction.
    Ratio,
    /// `3 (5m ago)`, whose value is the count.
    Restarts,
    /// A duration, which usually advances with time.
    Age,
    /// CPU usage such as `250m`, whose value is in millicores.
    Cpu,
    /// Memory usage such as `64Mi`, whose value is in bytes.
    Memory,
    /// Usage as a share of a request or limit, such as `85%`.
    Percent,
}

/// A column of a [`Table`](crate::Table).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// The server's heading, in lower case.
    pub title: String,
    /// The name in filters and JSON, such as `last_seen`.
    pub field: String,
    /// The meaning of its cells.
    pub column_type: ColumnType,
    /// Whether kubectl shows it only with `-o wide`. Such columns come last.
    pub is_wide: bool,
    /// The index among the server's cells; `None` for the namespace and for usage.
    pub(crate) source: Option<usize>,
    pub(crate) measure: Option<Measure>,
}

impl Column {
    /// Returns whether it comes from the metrics API.
    pub fn is_usage(&self) -> bool {
        self.measure.is_some()
    }

    pub(crate) fn for_usage(&(title, measure): &(&str, Measure)) -> Column {
        let column_type = measure.column_type();
        Column {
            title: title.to_owned(),
            field: title.replace('/', "_"),
            column_type,
            is_wide: column_type == ColumnType::Percent,
            source: None,
            measure: Some(measure),
        }
    }

    /// Returns whether a custom kind prints a `health` of its own. Filters match both that and the
    /// [`RowHealth`](crate::RowHealth).
    pub(crate) fn is_own_health(&self) -> bool {
        self.field == "health" && self.column_type == ColumnType::Text
    }

    pub(crate) fn new(definition: &TableColumn, source: Option<usize>, resource: &Resource) -> Column {
        let (title, is_built_in) = (definition.name.to_lowercase(), resource.is_built_in());
        let column_type = match (&*title, &*definition.data_type) {
            (_, "integer" | "number") => ColumnType::Number,
            ("age", _) | (_, "date") => ColumnType::Age,
            ("last seen" | "first seen", _) if resource.name == "events" => ColumnType::Age,
            ("last schedule" | "duration", _) if is_built_in => ColumnType::Age,
            ("ready" | "completions", _) if is_built_in => ColumnType::Ratio,
            ("restarts", _) if is_built_in => ColumnType::Restarts,
            _ => ColumnType::Text,
        };
        let field = title
            .replace("(s)", "s")
            .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        Column {
            title,
            field,
            column_type,
            is_wide: definition.priority > 0,
            source,
            measure: None,
        }
    }
}

/// The meaning of a usage column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    Cpu,
    Memory,
    CpuOfRequest,
    CpuOfLimit,
    MemoryOfRequest,
    MemoryOfLimit,
}

impl Measure {
    /// Returns the titles and meanings of a kind's usage columns. A node's limit is its allocatable amount.
    pub(crate) fn columns(resource: &Resource) -> &'static [(&'static str, Measure)] {
        if resource.is("pods") {
            &[
                ("cpu", Measure::Cpu),
                ("mem", Measure::Memory),
                ("cpu/req", Measure::CpuOfRequest),
                ("cpu/lim", Measure::CpuOfLimit),
                ("mem/req", Measure::MemoryOfRequest),
                ("mem/lim", Measure::MemoryOfLimit),
            ]
        } else if resource.is("nodes") {
            &[
                ("cpu", Measure::Cpu),
                ("mem", Measure::Memory),
                ("cpu/alloc", Measure::CpuOfLimit),
                ("mem/alloc", Measure::MemoryOfLimit),
            ]
        } else {
            &[]
        }
    }

    pub(crate) fn column_type(self) -> ColumnType {
        match self {
            Measure::Cpu => ColumnType::Cpu,
            Measure::Memory => ColumnType::Memory,
            _ => ColumnType::Percent,
        }
    }

    /// Returns the text of a cell, which is a dash if the usage or its bound is unknown.
    pub(crate) fn text(self, usage: Option<&Usage>) -> String {
        let Usage { used, bounds, .. } = usage.copied().unwrap_or_default();
        let Requirements { requests, limits } = bounds.unwrap_or_default();
        let text = match self {
            Measure::Cpu => used.cpu.map(format_cpu),
            Measure::Memory => used.memory.map(format_memory),
            Measure::CpuOfRequest => format_share(used.cpu, requests.cpu),
            Measure::CpuOfLimit => format_share(used.cpu, limits.cpu),
            Measure::MemoryOfRequest => format_share(used.memory, requests.memory),
            Measure::MemoryOfLimit => format_share(used.memory, limits.memory),
        };
        text.unwrap_or_else(|| "-".to_owned())
    }
}
