//! The preview of the file around the selected line. A thread reads and highlights it.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};

use qd_core::{Wake, WatchCell};
use qd_kit::{Canvas, Line, indent, line, row_at};
use qd_search_live::{Files, Haystack, Position, Source, paging::whole};
use qd_tty::Rect;
use qd_ui::Role;

use super::{SearchView, Snapshot, draw::mark, highlight::Highlighter, source};

const MAX_FILE_BYTES: u64 = 10 << 20;
const MAX_LINE_CHARS: usize = 2000;
/// The most matches that are highlighted in the selected line.
const MAX_MARKS: usize = 100;
/// The number of lines that are loaded before and after the selected one.
const MARGIN_LINES: usize = 200;
/// Far into a file, highlighting starts this many lines before the loaded ones.
const WARM_UP_LINES: usize = 2000;

/// The search number and the group of a file.
type FileKey = (u64, u32);

struct Request {
    file: FileKey,
    line: u64,
    haystack: Arc<dyn Haystack>,
    path: Option<PathBuf>,
}

struct Excerpt {
    file: FileKey,
    first_line: u64,
    lines: Result<Vec<Line>, String>,
}

pub(crate) struct Preview {
    requests: mpsc::Sender<Request>,
    excerpt: WatchCell<Option<Excerpt>>,
    /// The search number and position of the latest request, and its line number.
    requested: Option<((u64, Position), u64)>,
    /// The number of calls of [`Preview::load`].
    loads: u64,
}

impl Preview {
    pub(crate) fn open(wake: Wake) -> std::io::Result<Self> {
        let ((requests, receiver), excerpt) = (mpsc::channel(), WatchCell::new(None));
        let output = excerpt.clone();
        std::thread::Builder::new()
            .name("qd-preview".into())
            .spawn(move || serve(&receiver, &output, &wake))?;
        Ok(Self {
            requests,
            excerpt,
            requested: None,
            loads: 0,
        })
    }

    /// Reads the lines around one line of a file, whose path is absolute.
    pub(crate) fn load(&mut self, path: &Path, line: u64) {
        self.loads += 1;
        if let Some(haystack) = Files::new("/").again(path.as_os_str().as_encoded_bytes()) {
            let (file, path) = ((self.loads, 0), Some(path.to_owned()));
            let _ = self.requests.send(Request {
                file,
                line,
                haystack,
                path,
            });
        }
    }

    /// Returns the numbered lines of the latest [`Preview::load`], or why there are none, once it has finished.
    pub(crate) fn lines(&self, numbers: RangeInclusive<u64>) -> Option<Result<Vec<(u64, Line)>, String>> {
        let excerpt = self.excerpt.load();
        let excerpt = Option::as_ref(&excerpt).filter(|excerpt| excerpt.file == (self.loads, 0))?;
        let select = |lines: &Vec<Line>| {
            let lines = (excerpt.first_line..)
                .zip(lines)
                .filter(|(number, _)| numbers.contains(number));
            lines.map(|(number, spans)| (number, spans.clone())).collect()
        };
        Some(excerpt.lines.as_ref().map(select).map_err(String::clone))
    }

    /// Returns a number that increases when lines have been loaded or highlighted.
    pub(crate) fn version(&self) -> u64 {
        self.excerpt.version()
    }

    /// Requests the lines around a position, unless it was the previous one. Returns its line number.
    fn request(&mut self, snapshot: &Snapshot, position: Position) -> Option<u64> {
        let key = (snapshot.number, position);
        if let Some((_, line)) = self.requested.filter(|(requested, _)| *requested == key) {
            return Some(line);
        }
        let group = snapshot.results.group(position.group)?;
        let source = source(snapshot, group.source)?;
        let line = snapshot
            .results
            .entries(group.id, position.line.unwrap_or(0), 1)
            .first()?
            .line;
        let request = Request {
            file: (snapshot.number, group.id),
            line,
            haystack: source.again(&group.name)?,
            path: source.path(&group.name),
        };
        self.requests.send(request).ok()?;
        self.requested = Some((key, line));
        Some(line)
    }

    /// Draws the lines around a position, once they are loaded.
    pub(super) fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, snapshot: &Snapshot, position: Position) {
        let (selected, excerpt) = (self.request(snapshot, position), self.excerpt.load());
        let excerpt = Option::as_ref(&excerpt).filter(|excerpt| excerpt.file == (snapshot.number, position.group));
        let Some((selected, excerpt)) = selected.zip(excerpt) else {
            return;
        };
        let lines = match &excerpt.lines {
            Ok(lines) => lines,
            Err(reason) => {
                canvas.paragraph(indent(area, 1), &format!("no preview: {reason}"), Role::TextDim);
                return;
            }
        };
        let top = selected.saturating_sub(u64::from(area.h / 2)).max(1);
        for (index, number) in (top..).take(area.h.into()).enumerate() {
            let Some(spans) = number
                .checked_sub(excerpt.first_line)
                .and_then(|offset| lines.get(offset as usize))
            else {
                continue;
            };
            let row = row_at(area, index);
            let rest = canvas.text(row, &format!("{number:>4} "), Role::TextDim);
            let text = || String::from_iter(spans.iter().map(|(text, _)| text.as_str()));
            let query = snapshot.compiled.as_ref().filter(|_| number == selected);
            let marks = query
                .map(|query| query.marks(text().as_bytes(), MAX_MARKS))
                .unwrap_or_default();
            canvas.line(rest, &mark(spans, &marks));
            if number == selected {
                canvas.theme.highlight(canvas.frame, row);
            }
        }
    }
}

fn read(haystack: &dyn Haystack) -> Result<String, String> {
    match whole(haystack, MAX_FILE_BYTES).map_err(|error| error.to_string())? {
        (_, true) => Err(format!("larger than {} MiB", MAX_FILE_BYTES >> 20)),
        (bytes, false) if bytes.contains(&0) => Err("binary file".to_owned()),
        (bytes, false) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

/// Serves the newest request until the sender is dropped. The latest file stays in memory.
fn serve(requests: &mpsc::Receiver<Request>, output: &WatchCell<Option<Excerpt>>, wake: &Wake) {
    let mut cached = None;
    while let Ok(request) = requests.recv() {
        let Request {
            file,
            line: number,
            haystack,
            path,
        } = requests.try_iter().last().unwrap_or(request);
        cached.take_if(|(cached, _)| *cached != file);
        let (_, text) = cached.get_or_insert_with(|| (file, read(&*haystack)));
        let middle = number.saturating_sub(1) as usize;
        let first = middle.saturating_sub(MARGIN_LINES);
        let publish = |lines| {
            output.publish(Some(Excerpt {
                file,
                first_line: first as u64 + 1,
                lines,
            }));
            wake();
        };
        let lines = match text {
            Ok(text) => text.split_inclusive('\n').take(middle + MARGIN_LINES),
            Err(reason) => {
                publish(Err(reason.clone()));
                continue;
            }
        };
        // Highlighting is slow, so the plain text comes first.
        let plain = |text: &str| {
            line(
                format!("{:.MAX_LINE_CHARS$}", text.trim_end_matches(['\n', '\r'])),
                Role::Text,
            )
        };
        publish(Ok(lines.clone().skip(first).map(plain).collect()));
        if let Some(mut highlighter) = path.and_then(|path| Highlighter::new(&path, lines.clone().next()?)) {
            let start = if first > 2 * WARM_UP_LINES {
                first - WARM_UP_LINES
            } else {
                0
            };
            let mut highlighted = Vec::from_iter(lines.skip(start).map(|text| highlighter.line(text)));
            publish(Ok(highlighted.split_off((first - start).min(highlighted.len()))));
        }
    }
}

impl SearchView {
    pub(super) fn toggle_preview(&mut self) -> Result<(), String> {
        self.opens_preview = false;
        if self.preview.take().is_none() {
            let preview = Preview::open(Arc::clone(&self.wake));
            self.preview = Some(preview.map_err(|error| format!("cannot open the preview: {error}"))?);
        }
        Ok(())
    }
}
