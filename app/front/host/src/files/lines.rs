//! The lines in which panes draw a diff or a file.

use qd_kit::{Line, line};
use qd_service_files::{Diff, DiffLine, LineKind};
use qd_ui::Role;

fn digits(number: usize) -> usize {
    number.checked_ilog10().map_or(1, |log| log as usize + 1)
}

/// Returns the lines of a diff. Context is left out if the changes would not fit into `rows` with it.
pub(super) fn diff_lines(diff: &Diff, rows: usize) -> Vec<Line> {
    let width = digits(diff.lines().map(|line| line.number).max().unwrap_or(0));
    let to_line = |own: &DiffLine| {
        let role = match own.kind {
            LineKind::Added => Role::DiffAdded,
            LineKind::Removed => Role::DiffRemoved,
            _ => Role::TextDim,
        };
        let mut spans = vec![
            (format!("{:>width$} ", own.number), Role::TextDim),
            (format!("{} {}", own.kind.sign(), own.text), role),
        ];
        spans.extend(own.note.map(|note| (format!("  \u{2190} {note}"), Role::TextWarn)));
        spans
    };
    if diff.lines().count() + diff.hunks.len() > rows.saturating_add(1) {
        let changed = diff.lines().filter(|line| line.kind != LineKind::Context);
        return changed.map(to_line).collect();
    }
    let hunks = Vec::from_iter(
        diff.hunks
            .iter()
            .map(|hunk| Vec::from_iter(hunk.lines.iter().map(to_line))),
    );
    hunks.join(&line(format!("{:>width$}", "\u{2026}"), Role::TextDim))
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
pub(super) fn diff_size(diff: &Diff) -> String {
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
        assert_eq!(texts(4), ["3 - port 1", "3 + port 2"]);
    }
}
