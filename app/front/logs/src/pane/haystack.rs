//! The open logs as a search source. Plain files are read directly; decompressed and streamed logs are read through
//! the view, up to a limit.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_logs_view::{Anchor, LineNumber, View};
use qd_mux::PaneId;
use qd_os::sparse;
use qd_search_source::{Haystack, Kind, Scope, Source, Text, VisitResult, Work};

const BATCH_ROWS: usize = 1000;
/// The most bytes of one source that are read through the view.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

pub(super) struct OpenLogs {
    pane: PaneId,
    title: String,
    view: View,
    /// The cached text of the sources that were read through the view.
    read: parking_lot::Mutex<BTreeMap<u32, Text>>,
}

struct LogFile {
    id: Vec<u8>,
    path: PathBuf,
}

impl Haystack for LogFile {
    fn id(&self) -> &[u8] {
        &self.id
    }

    fn open(&self, at: u64) -> io::Result<Box<dyn Read + Send>> {
        qd_os::remote::check(&self.path)?;
        let mut file = File::open(&self.path)?;
        if sparse::next_hole(&file, 0)?.is_some() {
            // NULs would end the search. Offsets then count the text without them.
            let mut text = sparse::TextReader::new(file, 0..u64::MAX);
            io::copy(&mut text.by_ref().take(at), &mut io::sink())?;
            return Ok(Box::new(text));
        }
        file.seek(SeekFrom::Start(at))?;
        Ok(Box::new(file))
    }
}

/// Returns whether a path is an uncompressed file.
fn is_plain(path: &Path) -> bool {
    let is_compressed = |m: &[u8]| m.starts_with(&[0x1f, 0x8b]) || m.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]);
    let mut head = [0; 4];
    path.is_file()
        && File::open(path)
            .and_then(|mut f| f.read(&mut head))
            .is_ok_and(|n| !is_compressed(head.get(..n).unwrap_or_default()))
}

impl OpenLogs {
    pub(super) fn new(pane: PaneId, title: &str, view: View) -> Self {
        Self {
            pane,
            title: title.to_owned(),
            view,
            read: parking_lot::Mutex::default(),
        }
    }

    fn haystack(&self, source: u32) -> Option<Arc<dyn Haystack>> {
        let s = self.view.snapshot();
        let state = s.sources.iter().find(|s| s.id == source)?;
        let id = qd_pane::part_id(self.pane, source);
        let path = PathBuf::from(&state.name);
        // The search reports a file that does not respond when it opens it.
        let is_path = !state.name.contains("://");
        if is_path && (qd_os::remote::check(&path).is_err() || is_plain(&path)) {
            return Some(Arc::new(LogFile { id, path }));
        }
        // The session's thread takes this lock too, so it is not held while the text is read.
        let cached = self.read.lock().get(&source).cloned();
        let text = cached.unwrap_or_else(|| self.text(source, id));
        Some(Arc::new(self.read.lock().entry(source).or_insert(text).clone()))
    }

    /// Reads the rows of a source through the view.
    fn text(&self, source: u32, id: Vec<u8>) -> Text {
        let (mut bytes, mut numbers, mut at) = (Vec::new(), Vec::new(), Anchor::Start);
        let mut last = None;
        while bytes.len() < MAX_BUFFERED_BYTES {
            let Ok(screen) = self.view.rows(at, 0, BATCH_ROWS) else {
                break;
            };
            let fresh: Vec<_> = screen.rows.iter().filter(|r| Some(r.pos) != last).collect();
            let Some(end) = fresh.last().map(|r| r.pos) else { break };
            for row in fresh.iter().filter(|r| r.pos.source == source) {
                bytes.extend_from_slice(row.text().as_bytes());
                bytes.push(b'\n');
                numbers.push(match row.number {
                    LineNumber::At(n) => n,
                    LineNumber::FromEnd(_) | LineNumber::Unknown => 1,
                });
            }
            last = Some(end);
            at = Anchor::At(end);
        }
        Text::later(id, self.title.clone(), move || (bytes, numbers))
    }

    fn part(id: &[u8]) -> Option<u32> {
        id.get(4..8)?.try_into().ok().map(u32::from_be_bytes)
    }
}

impl Source for OpenLogs {
    fn kind(&self) -> Kind {
        Kind::Logs
    }

    fn search(&self, scope: Scope<'_>, work: &Work<'_>) {
        if self.view.has_closed_archives() && self.view.wait_for_archives(&|| !work.token().is_live()).is_err() {
            return;
        }
        let mut visitor = work.visitor();
        for s in &self.view.snapshot().sources {
            let id = qd_pane::part_id(self.pane, s.id);
            if scope.only.is_some_and(|o| !o.contains(&id)) {
                continue;
            }
            if let Some(haystack) = self.haystack(s.id)
                && visitor.visit(&*haystack) == VisitResult::Stop
            {
                return;
            }
        }
    }

    fn again(&self, id: &[u8]) -> Option<Arc<dyn Haystack>> {
        self.haystack(Self::part(id)?)
    }

    fn number(&self, id: &[u8], line: u64) -> u64 {
        let read = self.read.lock();
        Self::part(id)
            .and_then(|p| read.get(&p))
            .map_or(line, |t| t.number(line))
    }

    fn title(&self, id: &[u8]) -> String {
        let s = self.view.snapshot();
        let part = Self::part(id);
        let name = s.sources.iter().find(|s| Some(s.id) == part).map(|s| s.name.clone());
        name.unwrap_or_else(|| self.title.clone())
    }
}
