//! Shows findings on a terminal while the machine is sampled.
//!
//! A later sample may refine a finding or fold it into its cause. So the preview is redrawn, and is erased before the
//! result is printed.

use std::{
    cell::Cell,
    io::{self, IsTerminal, Write},
    sync::Arc,
};

use qd_host_model::HostState;
use qd_ui::fit;
use qd_watch_tables::{Query, Table, TableKind};

use super::text;

const STATUS: &str = "Sampling this machine...";

/// The findings so far and a line that explains the wait, until it is dropped.
pub(super) struct Preview<'a> {
    /// The findings to show. Without it there is only the line.
    query: Option<&'a Query>,
    /// The rows above the line.
    height: Cell<usize>,
}

impl<'a> Preview<'a> {
    /// Returns `None` unless the output goes to a terminal.
    pub(super) fn show(query: Option<&'a Query>) -> Option<Self> {
        let can_move_up = std::env::var_os("TERM").is_none_or(|name| name != "dumb");
        (io::stdout().is_terminal() && io::stderr().is_terminal()).then(|| {
            let _closed = write!(io::stderr(), "{STATUS}\r");
            Self {
                query: query.filter(|_| can_move_up),
                height: Cell::new(0),
            }
        })
    }

    pub(super) fn update(&self, state: &HostState) {
        let (Some(query), Ok(size)) = (self.query, rustix::termios::tcgetwinsize(io::stdout())) else {
            return;
        };
        let table = Table::new(TableKind::Findings, &Arc::new(state.clone()), query);
        let findings = String::from_iter(table.rows().map(|row| text::finding(&row)));
        let rows = visible_rows(&findings, size.ws_col.into(), size.ws_row.into());
        if rows.is_empty() && self.height.get() == 0 {
            return;
        }
        let erase = erase(self.height.replace(rows.len()));
        let status = fit(STATUS, size.ws_col.into(), "");
        let _closed = io::stderr().write_all(format!("{erase}{}{status}\r", rows.concat()).as_bytes());
    }
}

impl Drop for Preview<'_> {
    fn drop(&mut self) {
        let _closed = io::stderr().write_all(erase(self.height.get()).as_bytes());
    }
}

/// Returns the lines that fit above the status line. One that wrapped or scrolled away could not be erased.
fn visible_rows(text: &str, columns: usize, rows: usize) -> Vec<String> {
    let lines = text.lines().take(rows.saturating_sub(1));
    lines.map(|line| format!("{}\n", fit(line, columns, ""))).collect()
}

/// Returns the sequence that erases the cursor's line and `height` rows above it.
fn erase(height: usize) -> String {
    match height {
        0 => "\r\x1b[K".to_owned(),
        _ => format!("\r\x1b[{height}A\x1b[J"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_neither_wraps_nor_scrolls() {
        let findings = "error  disk full\n     - /var\nwarn   slow\n";
        assert_eq!(visible_rows(findings, 11, 3), ["error  disk\n", "     - /var\n"]);
        assert!(visible_rows(findings, 0, 0).is_empty());
    }
}
