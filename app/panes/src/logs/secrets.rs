//! Finds the secrets of the lines on the screen for the recorder. Scrolling and cutting can hide a secret's name.

use qd_logs_view::Screen;

/// Bytes of each line that are scanned, which bounds the work on the session's thread.
const MAX_LINE: usize = 8 << 10;

/// The text of the lines that were drawn last.
#[derive(Debug, Default)]
pub(super) struct DrawnLines(String);

impl DrawnLines {
    pub(super) fn update(&mut self, screen: &Screen) {
        self.0.clear();
        for row in &screen.rows {
            let text = row.text();
            self.0.extend([&text[..text.floor_char_boundary(MAX_LINE)], "\n"]);
        }
    }

    pub(super) fn secrets(&self) -> Vec<String> {
        let found = qd_redact::Redactor::configured().find(self.0.as_bytes());
        found
            .into_iter()
            .filter_map(|span| self.0.get(span).map(str::to_owned))
            .collect()
    }
}
