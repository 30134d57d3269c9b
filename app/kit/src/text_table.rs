//! The text tables of all commands and actions.

use qd_mux::{Action, Format};
use qd_os::text::escape_line;

const PANE_COLUMNS: &[&str] = &[
    "id",
    "tab_position",
    "kind",
    "focused",
    "pid",
    "columns",
    "rows",
    "title",
];
const TAB_COLUMNS: &[&str] = &["id", "position", "active", "panes", "name"];
const CLIENT_COLUMNS: &[&str] = &[
    "id",
    "pid",
    "tty",
    "columns",
    "rows",
    "read_only",
    "direct",
    "tab_id",
    "pane_id",
];
const COMMAND_COLUMNS: &[&str] = &["name", "category", "doc"];

/// The columns of a text table. Cells are padded by display width, and their control characters are escaped.
#[derive(Debug, Clone)]
pub struct TableLayout {
    columns: Vec<Column>,
    /// The number of spaces between columns.
    gap: usize,
}

#[derive(Debug, Clone)]
struct Column {
    width: usize,
    is_right_aligned: bool,
}

impl TableLayout {
    /// Creates left-aligned columns of given widths, for rows that are printed as they arrive.
    #[must_use]
    pub fn fixed(widths: impl IntoIterator<Item = usize>) -> Self {
        let column = |width| Column {
            width,
            is_right_aligned: false,
        };
        Self {
            columns: widths.into_iter().map(column).collect(),
            gap: 2,
        }
    }

    /// Creates left-aligned columns that fit the rows. A cell that is wider than `max_width` overflows its column.
    #[must_use]
    pub fn fitted<'a>(rows: impl IntoIterator<Item = &'a Vec<String>>, max_width: usize) -> Self {
        let mut widths: Vec<usize> = Vec::new();
        for row in rows {
            widths.resize(widths.len().max(row.len()), 0);
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = qd_ui::width(&escape_line(cell)).min(max_width).max(*width);
            }
        }
        Self::fixed(widths)
    }

    /// Right-aligns the columns for whose index the predicate holds.
    #[must_use]
    pub fn with_right_aligned(mut self, is_right_aligned: impl Fn(usize) -> bool) -> Self {
        for (index, column) in self.columns.iter_mut().enumerate() {
            column.is_right_aligned = is_right_aligned(index);
        }
        self
    }

    /// Sets the number of spaces between columns, which is 2 by default.
    #[must_use]
    pub fn with_gap(mut self, gap: usize) -> Self {
        self.gap = gap;
        self
    }

    /// Formats a row, without trailing spaces or a newline. Cells after the last column are not padded.
    #[must_use]
    pub fn line(&self, cells: &[impl AsRef<str>]) -> String {
        let mut line = String::new();
        for (index, cell) in cells.iter().enumerate() {
            let (cell, column) = (escape_line(cell.as_ref()), self.columns.get(index));
            let padding = column.map_or(0, |column| column.width.saturating_sub(qd_ui::width(&cell)));
            let before = if column.is_some_and(|column| column.is_right_aligned) {
                padding
            } else {
                0
            };
            line.extend(std::iter::repeat_n(' ', before));
            line.push_str(&cell);
            line.extend(std::iter::repeat_n(' ', padding - before + self.gap));
        }
        line.truncate(line.trim_end().len());
        line
    }
}

/// Formats JSON rows as an action such as `list-panes` prints them. The rows of any other action stay JSON.
#[must_use]
pub fn format_list(action: &Action, rows: &[serde_json::Value]) -> String {
    match action {
        Action::ListPanes(f) => table(*f, rows, PANE_COLUMNS),
        Action::ListTabs(f) => table(*f, rows, TAB_COLUMNS),
        Action::ListClients(f) => table(*f, rows, CLIENT_COLUMNS),
        Action::ListCommands(f) => table(*f, rows, COMMAND_COLUMNS),
        _ => table(Format::Json, rows, &[]),
    }
}

fn table(f: Format, rows: &[serde_json::Value], columns: &[&str]) -> String {
    if f == Format::Json {
        return format!("{}\n", serde_json::Value::Array(rows.to_vec()));
    }
    let all: Vec<&str> = rows
        .first()
        .and_then(|r| r.as_object())
        .map(|r| r.keys().map(String::as_str).collect())
        .unwrap_or_default();
    let columns = if f == Format::Wide && !all.is_empty() {
        &all
    } else {
        columns
    };
    let text = |v: &serde_json::Value| match v {
        serde_json::Value::String(s) => s.clone(),
        serde_json::Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let mut lines = vec![columns.iter().map(|c| c.to_uppercase()).collect::<Vec<_>>()];
    lines.extend(rows.iter().map(|r| columns.iter().map(|c| text(&r[*c])).collect()));
    let layout = TableLayout::fitted(&lines, usize::MAX);
    lines.iter().map(|line| layout.line(line) + "\n").collect()
}
