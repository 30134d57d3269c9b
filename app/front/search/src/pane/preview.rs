//! The preview of the file around the selected match.

use std::{
    io::{self, Read},
    sync::Arc,
};

use qd_kit::{Canvas, indent, row_at};
use qd_pane::Refused;
use qd_preview::mark;
use qd_search_live::{Haystack, Position, Source};
use qd_tty::Rect;
use qd_ui::Role;

use super::{SearchView, Snapshot, source};

/// The most matches that are highlighted in the selected line.
const MAX_MARKS: usize = 100;

/// A haystack that is looked up on the preview's thread, because some sources read files for that.
struct LazyHaystack {
    source: Arc<dyn Source>,
    id: Vec<u8>,
}

impl Haystack for LazyHaystack {
    fn id(&self) -> &[u8] {
        &self.id
    }

    fn open(&self, at: u64) -> io::Result<Box<dyn Read + Send>> {
        self.source.again(&self.id).ok_or(io::ErrorKind::NotFound)?.open(at)
    }
}

pub(super) struct Preview {
    lines: qd_preview::Preview,
    /// The search number and position of the latest request, and its line number.
    requested: Option<((u64, Position), u64)>,
}

impl Preview {
    /// Requests the lines around a position, unless it was the previous one. Returns its line number.
    fn request(&mut self, snapshot: &Snapshot, position: Position) -> Option<u64> {
        let key = (snapshot.number, position);
        if let Some((_, line)) = self.requested.filter(|(requested, _)| *requested == key) {
            return Some(line);
        }
        let group = snapshot.results.group(position.group)?;
        let source = source(snapshot, group.source)?;
        let entries = snapshot.results.entries(group.id, position.line.unwrap_or(0), 1);
        let line = entries.first()?.line;
        let path = source.path(&group.name);
        let haystack = Arc::new(LazyHaystack {
            source: Arc::clone(source),
            id: group.name.clone(),
        });
        self.lines.request((snapshot.number, group.id), line, haystack, path);
        self.requested = Some((key, line));
        Some(line)
    }

    /// Draws the lines around a position, once they are loaded.
    pub(super) fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, snapshot: &Snapshot, position: Position) {
        let Some(selected) = self.request(snapshot, position) else {
            return;
        };
        let top = selected.saturating_sub(u64::from(area.h / 2)).max(1);
        let lines = match self.lines.lines(top..=top + u64::from(area.h) - 1) {
            Some(Ok(lines)) => lines,
            Some(Err(reason)) => {
                canvas.paragraph(indent(area, 1), &format!("no preview: {reason}"), Role::TextDim);
                return;
            }
            None => return,
        };
        for (number, spans) in lines {
            let row = row_at(area, (number - top) as usize);
            let rest = canvas.text(row, &format!("{number:>4} "), Role::TextDim);
            let text = || String::from_iter(spans.iter().map(|(text, _)| text.as_str()));
            let query = snapshot.compiled.as_ref().filter(|_| number == selected);
            let marks = query
                .map(|query| query.marks(text().as_bytes(), MAX_MARKS))
                .unwrap_or_default();
            canvas.line(rest, &mark(&spans, &marks));
            if number == selected {
                canvas.theme.highlight(canvas.frame, row);
            }
        }
    }
}

impl SearchView {
    pub(super) fn toggle_preview(&mut self) -> Result<(), Refused> {
        self.opens_preview = false;
        if self.preview.take().is_none() {
            let lines = qd_preview::Preview::open(Arc::clone(&self.wake));
            let lines = lines.map_err(|error| format!("cannot open the preview: {error}"))?;
            self.preview = Some(Preview { lines, requested: None });
        }
        Ok(())
    }
}
