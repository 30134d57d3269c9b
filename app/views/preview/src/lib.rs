//! The lines of a file around a selected one, which the search and diagnostics panes show. A thread reads and highlights
//! them.

mod highlight;
mod marks;

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};

use qd_core::{Wake, WatchCell};
use qd_kit::{Line, line};
use qd_search_live::{Files, Haystack, Source, paging::whole};
use qd_ui::Role;

use highlight::Highlighter;
pub use marks::{expand_tabs, mark};

const MAX_FILE_BYTES: u64 = 10 << 20;
const MAX_LINE_CHARS: usize = 2000;
/// The number of lines that are loaded before and after the selected one.
const MARGIN_LINES: usize = 200;
/// Far into a file, highlighting starts this many lines before the loaded ones.
const WARM_UP_LINES: usize = 2000;

/// The caller's name for one version of a file. Its text is read again when this changes.
pub type FileKey = (u64, u32);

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

/// A handle of the thread, which ends when this is dropped.
pub struct Preview {
    requests: mpsc::Sender<Request>,
    excerpt: WatchCell<Option<Excerpt>>,
    /// The file of the latest request.
    file: FileKey,
}

impl Preview {
    /// Starts the thread. It calls `wake` when it has new lines.
    pub fn open(wake: Wake) -> std::io::Result<Self> {
        let ((requests, receiver), excerpt) = (mpsc::channel(), WatchCell::new(None));
        let output = excerpt.clone();
        std::thread::Builder::new()
            .name("qd-preview".into())
            .spawn(move || serve(&receiver, &output, &wake))?;
        let file = FileKey::default();
        Ok(Self {
            requests,
            excerpt,
            file,
        })
    }

    /// Reads the lines around one line of a text. `path` selects the syntax.
    pub fn request(&mut self, file: FileKey, line: u64, haystack: Arc<dyn Haystack>, path: Option<PathBuf>) {
        self.file = file;
        let _thread_ended = self.requests.send(Request {
            file,
            line,
            haystack,
            path,
        });
    }

    /// Reads the lines around one line of a file, whose path is absolute.
    pub fn load(&mut self, path: &Path, line: u64) {
        self.file.0 += 1;
        if let Some(haystack) = Files::new("/").again(path.as_os_str().as_encoded_bytes()) {
            self.request(self.file, line, haystack, Some(path.to_owned()));
        }
    }

    /// Returns the numbered lines of the latest request, or why there are none, once it has finished.
    pub fn lines(&self, numbers: RangeInclusive<u64>) -> Option<Result<Vec<(u64, Line)>, String>> {
        let excerpt = self.excerpt.load();
        let excerpt = Option::as_ref(&excerpt).filter(|excerpt| excerpt.file == self.file)?;
        let select = |lines: &Vec<Line>| {
            let lines = (excerpt.first_line..)
                .zip(lines)
                .filter(|(number, _)| numbers.contains(number));
            lines.map(|(number, spans)| (number, spans.clone())).collect()
        };
        Some(excerpt.lines.as_ref().map(select).map_err(String::clone))
    }

    /// Returns a number that increases when lines have been loaded or highlighted.
    pub fn version(&self) -> u64 {
        self.excerpt.version()
    }
}

fn read(haystack: &dyn Haystack, path: Option<&Path>) -> Result<String, String> {
    // A hung file would block the previews of all others.
    path.map_or(Ok(()), qd_os::remote::check)
        .map_err(|error| error.to_string())?;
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
        let (_, text) = cached.get_or_insert_with(|| (file, read(&*haystack, path.as_deref())));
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
