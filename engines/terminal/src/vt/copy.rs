//! Snapshots of a terminal's lines. They are cheap to take, and can be converted to text on another thread.

use crate::scrollback::Part;

/// A snapshot of a terminal's lines.
#[derive(Debug)]
pub struct LinesCopy {
    cold: Vec<Part>,
    /// The text of the grid rows, which follow the cold store.
    hot: String,
    /// The numbers of the rows in which the lines of `hot` begin.
    numbers: Vec<u64>,
    /// Whether the last row is wrapped.
    open: bool,
}

impl LinesCopy {
    pub(super) fn new(cold: Vec<Part>) -> Self {
        let open = cold.last().and_then(|p| p.pieces.last()).is_some_and(|p| p.open);
        Self {
            cold,
            hot: String::new(),
            numbers: Vec::new(),
            open,
        }
    }

    pub(super) fn push(&mut self, line: u64, wrapped: bool, text: impl FnOnce(&mut String)) {
        if !std::mem::replace(&mut self.open, wrapped) {
            self.numbers.push(line);
        }
        text(&mut self.hot);
        if !wrapped {
            self.hot.push('\n');
        }
    }

    /// Returns the text and the first row number of each line. Wrapped rows are joined.
    #[must_use]
    pub fn text(self) -> (Vec<u8>, Vec<u64>) {
        let size = |p: &Part| p.text().len() + p.pieces.len();
        let mut text = Vec::with_capacity(self.cold.iter().map(size).sum::<usize>() + self.hot.len());
        let lines = self.cold.iter().map(|p| p.pieces.len()).sum::<usize>();
        let mut numbers = Vec::with_capacity(lines + self.numbers.len());
        let mut open = false;
        for part in &self.cold {
            let mut from = 0;
            for p in &part.pieces {
                if !std::mem::replace(&mut open, p.open) {
                    numbers.push(p.first);
                }
                let to = p.text_end as usize;
                text.extend_from_slice(part.text().get(from..to).unwrap_or_default());
                from = to;
                if !p.open {
                    text.push(b'\n');
                }
            }
        }
        text.extend_from_slice(self.hot.as_bytes());
        numbers.extend_from_slice(&self.numbers);
        (text, numbers)
    }
}
