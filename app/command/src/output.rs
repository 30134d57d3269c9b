//! Text, table and JSON output for all commands. The `write` functions return errors. The `print` functions ignore a
//! closed output, and keep other errors for [`finish`].

use std::{
    fmt::Display,
    io::{self, IsTerminal, Write},
    ops::Range,
    sync::{LazyLock, OnceLock},
};

use qd_kit::text_table::TableLayout;
use qd_os::text::{escape_controls, escape_json_controls, escape_line};
use rustix::io::Errno;
use serde_json::Value;

use crate::{Failure, ResultExt};

/// The `--json` of a command that prints nothing else.
#[derive(Debug, Clone, clap::Args)]
pub struct AlwaysJsonArgs {
    /// Print JSON, which this command always does
    #[arg(id = "json", long = "json", hide = true)]
    _json: bool,
}

/// A wider cell overflows its column instead of widening it.
const MAX_COLUMN_WIDTH: usize = 80;
const WRITE_ERROR: &str = "cannot write to standard output";

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
/// The first error of a `print` function, such as a full disk.
static PRINT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Flushes the output after a write, and keeps the error of either.
fn keep_error(result: io::Result<()>) {
    // These mean that the pipe's reader or the terminal has gone.
    if let Err(error) = result.and_then(|()| io::stdout().flush())
        && !matches!(
            Errno::from_io_error(&error),
            Some(Errno::PIPE | Errno::CONNRESET | Errno::IO)
        )
    {
        PRINT_ERROR.get_or_init(|| error);
    }
}

/// Fails if any printed text was lost.
pub fn finish() -> Result<(), Failure> {
    PRINT_ERROR.get().map_or(Ok(()), Err).context(WRITE_ERROR)
}

/// Returns whether a write found the output still open. Fails on any other error than a closed pipe.
pub fn is_still_open(written: io::Result<()>) -> Result<bool, Failure> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        other => other.map(|()| true).context(WRITE_ERROR),
    }
}

/// Prints trusted text unchanged.
pub fn print(text: &str) {
    keep_error(io::stdout().write_all(text.as_bytes()));
}

/// Prints a message to standard error, after `qd:` and with control characters escaped.
pub fn print_stderr(text: &str) {
    let _ = writeln!(io::stderr(), "qd: {}", escape_controls(text.trim_end()));
}

/// Writes untrusted data. A pipe receives the exact bytes. For a terminal, control characters are escaped in a way that
/// keeps JSON valid.
pub fn write_data(bytes: &[u8]) -> io::Result<()> {
    if *IS_TERMINAL {
        let text = String::from_utf8_lossy(bytes);
        io::stdout().write_all(escape_controls(&escape_json_controls(&text)).as_bytes())
    } else {
        io::stdout().write_all(bytes)
    }
}

/// Prints as [`write_data`] writes.
pub fn print_data<T: AsRef<[u8]> + ?Sized>(data: &T) {
    keep_error(write_data(data.as_ref()));
}

/// Returns JSON with a final newline, and with every control character in its strings escaped.
pub fn json_line(json: &impl Display) -> String {
    escape_json_controls(&format!("{json}\n")).into_owned()
}

/// Writes a [`json_line`].
pub fn write_json(json: &impl Display) -> io::Result<()> {
    io::stdout().write_all(json_line(json).as_bytes())
}

/// Prints a [`json_line`].
pub fn print_json(json: &impl Display) {
    keep_error(write_json(json));
}

/// Formats a JSON value as an escaped table cell. Null becomes `-`.
pub fn cell(value: &Value) -> String {
    match value {
        Value::String(text) => escape_line(text),
        Value::Null => "-".to_owned(),
        other => escape_line(&other.to_string()),
    }
}

/// Formats a line that starts with a label in a column of this width.
pub fn labelled(label: &str, width: usize, value: &str) -> String {
    TableLayout::fixed([width]).line(&[label, value]) + "\n"
}

/// Formats rows under a header. The columns in `right` are right-aligned.
pub fn table(header: &[impl AsRef<str>], rows: &[Vec<String>], right: Range<usize>) -> String {
    let header = Vec::from_iter(header.iter().map(|title| title.as_ref().to_owned()));
    let lines = || std::iter::once(&header).chain(rows);
    let layout = TableLayout::fitted(lines(), MAX_COLUMN_WIDTH).with_right_aligned(|column| right.contains(&column));
    lines().map(|row| layout.line(row) + "\n").collect()
}

/// Prints a left-aligned table.
pub fn print_table(header: &[&str], rows: &[Vec<String>]) {
    print_data(&table(header, rows, 0..0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_closed_pipe_is_not_a_write_failure() {
        assert!(is_still_open(Ok(())).unwrap());
        assert!(!is_still_open(Err(io::ErrorKind::BrokenPipe.into())).unwrap());
        let failure = is_still_open(Err(io::Error::other("disk full"))).unwrap_err();
        assert_eq!(failure.text, "cannot write to standard output: disk full");
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        let rows = [["日本", "7", "up"], ["a", "100", ""]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(
            table(&["ID", "N", "STATE"], &rows, 1..2),
            "ID      N  STATE\n日本    7  up\na     100\n"
        );
    }

    #[test]
    fn control_characters_are_escaped_before_padding() {
        let rows = [vec!["a\x1b\n".to_owned(), "b".to_owned()]];
        assert_eq!(table(&["X", "Y"], &rows, 0..0), "X        Y\na\\x1b\\n  b\n");
    }
}
