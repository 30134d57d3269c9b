//! Paste buffers: the texts that were copied in this session. They are kept in memory only.

use std::collections::VecDeque;

use qd_ui::{Multi, PickItem, Picker};

use super::{OpenOverlay, Purpose};
use crate::error::Result;

const MAX_BUFFERS: usize = 50;
/// Older buffers are dropped above this total size; the newest always stays.
const MAX_BYTES: usize = 16 << 20;
const SUMMARY_CHARS: usize = 60;
const PREVIEW_CHARS: usize = 4000;

/// The copied texts, newest first.
#[derive(Debug, Default)]
pub(crate) struct PasteBuffers(VecDeque<String>);

impl PasteBuffers {
    pub(crate) fn push(&mut self, text: &str) {
        self.0.retain(|old| old != text);
        self.0.push_front(text.to_owned());
        self.0.truncate(MAX_BUFFERS);
        while self.0.len() > 1 && self.0.iter().map(String::len).sum::<usize>() > MAX_BYTES {
            self.0.pop_back();
        }
    }

    /// The newest text; empty if nothing was copied.
    pub(crate) fn newest(&self) -> &str {
        self.0.front().map_or("", String::as_str)
    }

    pub(crate) fn get(&self, index: usize) -> Result<&str> {
        Ok(self.0.get(index).ok_or_else(|| match index {
            0 => "nothing was copied yet".to_owned(),
            _ => format!("there is no paste buffer {index}; list-buffers shows them"),
        })?)
    }

    pub(crate) fn picker(&self) -> Result<OpenOverlay> {
        self.get(0)?;
        let item = |(index, text): (usize, &String)| PickItem {
            id: format!("paste-buffer {index}"),
            label: summary(text),
            detail: format!("{} bytes", text.len()),
            preview: Some(qd_os::text::escape_controls(&shortened(text, PREVIEW_CHARS)).into_owned()),
            ..PickItem::default()
        };
        let items = self.0.iter().enumerate().map(item).collect();
        Ok(Purpose::Offer.with(Picker::new("paste buffers", items, Multi::No)))
    }

    pub(crate) fn list(&self) -> String {
        let line = |(index, text): (usize, &String)| format!("{index}: {} bytes: {}\n", text.len(), summary(text));
        self.0.iter().enumerate().map(line).collect()
    }
}

fn shortened(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}\u{2026}", &text[..end]),
        None => text.to_owned(),
    }
}

fn summary(text: &str) -> String {
    qd_os::text::escape_line(&shortened(text, SUMMARY_CHARS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_newest_distinct_texts_within_the_limits() {
        let mut buffers = PasteBuffers::default();
        ["a\nb", "c", "a\nb"].into_iter().for_each(|text| buffers.push(text));
        assert_eq!(buffers.list(), "0: 3 bytes: a\\nb\n1: 1 bytes: c\n");
        (0..100).for_each(|n| buffers.push(&n.to_string()));
        assert_eq!((buffers.0.len(), buffers.newest()), (MAX_BUFFERS, "99"));
        buffers.push(&"x".repeat(MAX_BYTES + 1));
        assert_eq!(buffers.0.len(), 1);
    }
}
