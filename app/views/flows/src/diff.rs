//! The line diff of two flows.

use std::time::{Duration, Instant};

use qd_kit::{Line, line};
use qd_ui::Role;
use similar::{Algorithm, ChangeTag};

use crate::{StoredFlow, detail};

const MAX_LINES: usize = 1500;
/// The diff runs on the session's thread. After this time it is completed with a coarser result.
const DIFF_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) fn lines(old: &StoredFlow, new: &StoredFlow) -> Vec<Line> {
    let text = |flow| [detail::request_text(flow), detail::response_text(flow)].join(&String::new());
    let (old_text, new_text) = (text(old), text(new));
    let mut lines = vec![
        line(format!("- {}", old.title()), Role::DiffRemoved),
        line(format!("+ {}", new.title()), Role::DiffAdded),
        Vec::new(),
    ];
    let limit = |text: &[String]| text.len().min(MAX_LINES);
    lines.extend(diff(&old_text[..limit(&old_text)], &new_text[..limit(&new_text)]));
    if old_text.len().max(new_text.len()) > MAX_LINES {
        let text = format!("only the first {MAX_LINES} lines were compared");
        lines.push(line(text, Role::TextWarn));
    }
    lines
}

fn diff(old: &[String], new: &[String]) -> Vec<Line> {
    let ops = similar::capture_diff_slices_deadline(Algorithm::Myers, old, new, Some(Instant::now() + DIFF_TIMEOUT));
    let format = |change: similar::Change<String>| match change.tag() {
        ChangeTag::Equal => line(format!("  {}", change.value()), Role::TextDim),
        ChangeTag::Delete => line(format!("- {}", change.value()), Role::DiffRemoved),
        ChangeTag::Insert => line(format!("+ {}", change.value()), Role::DiffAdded),
    };
    ops.iter()
        .flat_map(|op| op.iter_changes(old, new))
        .map(format)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_lines_stay_in_order() {
        let lines = diff(
            &["a", "b", "c", "d"].map(String::from),
            &["b", "x", "d"].map(String::from),
        );
        assert_eq!(detail::plain(lines), ["- a", "  b", "- c", "+ x", "  d"]);
    }
}
