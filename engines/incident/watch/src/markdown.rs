//! Encloses foreign text in Markdown code, where it can add no heading, link or HTML.

/// Returns a run of backticks that is longer than any in `text`.
fn fence(text: &str, min_length: usize) -> String {
    let runs = text.split(|c| c != '`');
    "`".repeat(runs.map(|run| run.len() + 1).fold(min_length, usize::max))
}

/// Returns a code span. `text` must have no line break.
#[must_use]
pub fn code_span(text: &str) -> String {
    let fence = fence(text, 1);
    let padding = if text.is_empty() || text.contains('`') { " " } else { "" };
    format!("{fence}{padding}{text}{padding}{fence}")
}

/// Returns a fenced code block, without a final line break.
#[must_use]
pub fn code_block(language: &str, text: &str) -> String {
    let fence = fence(text, 3);
    format!("{fence}{language}\n{text}\n{fence}")
}
