//! A finding with its evidence, as labelled lines.

use qd_core::Timestamp;
use qd_kit::Line;
use qd_kube::Finding;
use qd_os::text::escape_line;
use qd_ui::Role;

use super::rows::{self, severity_role};

const LABEL_WIDTH: usize = 11;
const MIN_WRAP_WIDTH: usize = 20;

/// Returns the columns that the labels leave to the texts.
pub(crate) fn text_columns(width: u16) -> usize {
    usize::from(width).saturating_sub(LABEL_WIDTH).max(MIN_WRAP_WIDTH)
}

/// Returns the details of a finding from the check at `time`, with each text wrapped below itself at `columns`.
pub(crate) fn lines(finding: &Finding, time: Timestamp, columns: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut add = |name: &str, text: &str, role| lines.extend(labelled(name, text, role, columns));
    add("problem", &finding.summary, severity_role(finding.severity));
    for (name, sentences) in [("evidence -", &finding.evidence), ("effects  -", &finding.effects)] {
        for (index, sentence) in sentences.iter().enumerate() {
            add(if index == 0 { name } else { "         -" }, sentence, Role::Text);
        }
    }
    if let Some(advice) = &finding.next_step {
        add("advice", advice, Role::TextInfo);
    }
    if let Some(start) = rows::start(finding, time) {
        add("since", &start, Role::Text);
    }
    lines
}

/// Returns a text after its label, wrapped below itself at `columns`.
pub(super) fn labelled(mut name: &str, text: &str, role: Role, columns: usize) -> Vec<Line> {
    let text = escape_line(text);
    let lines = qd_ui::wrap(&text, columns).into_iter().map(|row| {
        let name = format!("{:<LABEL_WIDTH$}", std::mem::take(&mut name));
        vec![(name, Role::TextDim), (text[row].trim_end().to_owned(), role)]
    });
    lines.collect()
}
