//! The source of a finding: its preview, and its position in the editor.

use std::path::Path;

use qd_compiler_messages::Diagnostic;
use qd_kit::{Line, editor_at, line};
use qd_mux::{OnExit, PaneSpec};
use qd_pane::{PaneEvent, view::new_pane};
use qd_preview::{Preview, mark};
use qd_ui::{Role, width};

/// The number of source lines before and after a finding.
const MARGIN_LINES: u64 = 3;
const EDITOR_TAB_WIDTH: usize = 8;

/// Returns the line and column in the file. The position in a notebook's cell is not one.
pub(super) fn position(found: &Diagnostic) -> Option<(u64, usize)> {
    let range = found.range.filter(|_| found.cell.is_none())?;
    Some((range.line.into(), range.column.unwrap_or(1) as usize))
}

fn plain(spans: &Line) -> String {
    spans.iter().map(|(text, _)| text.as_str()).collect()
}

/// Returns the byte offset of a column.
fn offset(text: &str, column: usize) -> usize {
    (text.char_indices().nth(column.saturating_sub(1))).map_or(text.len(), |(at, _)| at)
}

/// Returns the numbered lines around a finding, with its range highlighted and a caret below its start.
pub(super) fn excerpt(found: &Diagnostic, preview: &Preview, columns: u16) -> Option<Vec<Line>> {
    let (selected, column) = position(found)?;
    let mut rows = Vec::new();
    for (number, spans) in match preview.lines(selected.saturating_sub(MARGIN_LINES)..=selected + MARGIN_LINES)? {
        Ok(lines) => lines,
        Err(reason) => return Some(vec![line(format!("no preview: {reason}"), Role::TextDim)]),
    } {
        let (text, gutter) = (plain(&spans), format!("{number:>4} "));
        let end = found.range?.end.filter(|end| u64::from(end.line) == selected);
        let end_column = end.map_or(column + 1, |end| end.column as usize);
        let (start, end) = (offset(&text, column), offset(&text, end_column));
        let marked = mark(&spans, (number == selected).then_some(start..end).as_slice());
        // A caret would point at the wrong character of a wrapped line.
        let fits = gutter.len() + width(&plain(&marked)) < usize::from(columns);
        rows.push([line(&gutter, Role::TextDim), marked].concat());
        if number == selected && fits {
            let before = mark(&spans, std::slice::from_ref(&(start..text.len())));
            let before = before.into_iter().take_while(|(_, role)| *role != Role::SearchMatch);
            let before = plain(&before.collect());
            let indent = gutter.len() + width(&qd_os::text::escape_line(&before));
            rows.push(line(" ".repeat(indent) + "^", Role::TextError));
        }
    }
    Some(rows)
}

/// Returns the event that opens the editor, once the line is loaded. Editors differ in what a column counts.
pub(super) fn open_editor(found: &Diagnostic, path: &str, preview: &Preview, root: &Path) -> Option<PaneEvent> {
    let (number, column) = position(found).unwrap_or((1, 1));
    let lines = preview.lines(number..=number)?.unwrap_or_default();
    let text = lines.first().map(|(_, spans)| plain(spans));
    let before = text
        .as_deref()
        .and_then(|text| Some(&text[..text.char_indices().nth(column.checked_sub(1)?)?.0]));
    let advance = |at: usize, c: char| match c {
        '\t' => (at / EDITOR_TAB_WIDTH + 1) * EDITOR_TAB_WIDTH,
        _ => at + unicode_width::UnicodeWidthChar::width(c).unwrap_or(1),
    };
    let column = match (editor_at(path, 1, 1).first()?.rsplit('/').next()?, before) {
        ("vi" | "vim" | "nvim" | "view" | "gvim" | "kak", Some(before)) => before.len() + 1,
        ("nano" | "emacs" | "emacsclient", Some(before)) => before.chars().fold(0, advance) + 1,
        _ => column,
    };
    let spec = PaneSpec {
        on_exit: OnExit::Close,
        cwd: root.to_str().map(str::to_owned),
        ..PaneSpec::command(editor_at(path, number, column as u64))
    };
    Some(new_pane(spec))
}
