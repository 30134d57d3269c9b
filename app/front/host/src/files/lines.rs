//! The lines in which panes draw a diff or a file.

use qd_kit::{Line, line};
use qd_repair::config_files::{Diff, DiffLine, Hunk, LineKind};
use qd_ui::Role;

fn digits(number: usize) -> usize {
    number.checked_ilog10().map_or(1, |log| log as usize + 1)
}

/// Returns the lines of a hunk that are at most `context` lines from a change.
fn with_context(hunk: &Hunk, context: usize) -> impl Iterator<Item = &DiffLine> {
    let is_near_change = move |index: usize| {
        let nearby = hunk
            .lines
            .iter()
            .take(index + context + 1)
            .skip(index.saturating_sub(context));
        nearby.map(|line| line.kind).any(|kind| kind != LineKind::Context)
    };
    let indexed = hunk.lines.iter().enumerate();
    indexed.filter_map(move |(index, line)| is_near_change(index).then_some(line))
}

/// Returns the lines of a diff, with as much context as fits into `rows`. The indentation that all share is left out.
pub(crate) fn diff_lines(diff: &Diff, rows: usize) -> Vec<Line> {
    let shown = |context: usize| diff.hunks.iter().flat_map(move |hunk| with_context(hunk, context));
    let gaps = diff.hunks.len().saturating_sub(1);
    let context = [2, 1]
        .into_iter()
        .find(|context| shown(*context).count() + gaps <= rows);
    let context = context.unwrap_or(0);
    let width = digits(shown(context).map(|line| line.number).max().unwrap_or(0));
    let indent_of = |line: &DiffLine| line.text.find(|letter| letter != ' ');
    let indent = shown(context).filter_map(indent_of).min().unwrap_or(0);
    let to_line = |own: &DiffLine| {
        let role = match own.kind {
            LineKind::Added => Role::DiffAdded,
            LineKind::Removed => Role::DiffRemoved,
            _ => Role::TextDim,
        };
        let text = own.text.get(indent..).unwrap_or_default();
        let mut spans = vec![
            (format!("{:>width$} ", own.number), Role::TextDim),
            (format!("{} {text}", own.kind.sign()), role),
        ];
        spans.extend(own.note.map(|note| (format!("  \u{2190} {note}"), Role::TextWarn)));
        spans
    };
    let mut lines = Vec::new();
    for hunk in &diff.hunks {
        if context > 0 && !lines.is_empty() {
            lines.push(line(format!("{:>width$}", "\u{2026}"), Role::TextDim));
        }
        lines.extend(with_context(hunk, context).map(to_line));
    }
    lines
}

/// Returns the lines of a file that have these indexes, with their numbers. Comments are dimmed.
pub(super) fn numbered_lines(lines: &[String], indexes: impl Iterator<Item = usize>) -> Vec<Line> {
    let width = digits(lines.len());
    let to_line = |index: usize| {
        let text = lines.get(index)?;
        let is_comment = ["#", ";", "//"]
            .iter()
            .any(|start| text.trim_start().starts_with(start));
        Some(vec![
            (format!("{:>width$} ", index + 1), Role::TextDim),
            (text.clone(), if is_comment { Role::SyntaxComment } else { Role::Text }),
        ])
    };
    indexes.filter_map(to_line).collect()
}

/// Returns the size of a diff, as `+2 -1`.
pub(crate) fn diff_size(diff: &Diff) -> String {
    format!("+{} -{}", diff.count(LineKind::Added), diff.count(LineKind::Removed))
}

#[cfg(test)]
mod tests {
    use qd_redact::Redactor;

    use super::*;

    #[test]
    fn a_small_pane_gets_the_changes_without_their_context() {
        let diff = Diff::new(b"a\nb\nport 1\nc\n", b"a\nb\nport 2\nc\n", &Redactor::default());
        let texts = |rows| {
            let text = |line: Line| String::from_iter(line.into_iter().map(|(text, _)| text));
            Vec::from_iter(diff_lines(&diff, rows).into_iter().map(text))
        };
        assert_eq!(texts(5), ["1   a", "2   b", "3 - port 1", "3 + port 2", "4   c"]);
        assert_eq!(texts(4), ["2   b", "3 - port 1", "3 + port 2", "4   c"]);
        assert_eq!(texts(3), ["3 - port 1", "3 + port 2"]);
    }
}
