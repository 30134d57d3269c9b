//! Reads the log of a local container: a file in the CRI format, which is renamed with the suffix `.1` when it is full.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead, BufReader},
    path::PathBuf,
    time::Duration,
};

use qd_core::{Clock, RealClock, Timestamp};
use qd_os::socket::is_same_file;
use tokio::sync::mpsc;

use super::{LineJoiner, LogLine, LogOptions};
use crate::daemonless::Store;
use crate::{Error, model::parse_time};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
const GAP_NOTICE: &str = "qd: the log was rotated faster than it was read; lines may be missing here";

/// A line of a file in the CRI format: `TIME stdout|stderr P|F CHUNK`.
pub(super) struct Record<'a> {
    pub(super) time: Timestamp,
    pub(super) is_stderr: bool,
    /// Whether the chunk ends a line of the output.
    pub(super) is_last: bool,
    pub(super) chunk: &'a [u8],
}

impl<'a> Record<'a> {
    pub(super) fn parse(record: &'a [u8]) -> Option<Self> {
        let mut fields = record.splitn(4, |byte| *byte == b' ');
        Some(Self {
            time: parse_time(str::from_utf8(fields.next()?).ok()?)?,
            is_stderr: fields.next()? == b"stderr",
            is_last: fields.next()? != b"P",
            chunk: fields.next().unwrap_or_default(),
        })
    }

    /// Returns the line that it completes.
    pub(super) fn join(self, joiner: &mut LineJoiner) -> Option<LogLine> {
        joiner.push(self.time, self.is_stderr, self.chunk, self.is_last)
    }
}

/// Returns the line that stands for files which rotation has removed.
pub(super) fn gap_notice() -> LogLine {
    LogLine {
        time: RealClock::new().now().wall,
        stream: "stderr",
        text: GAP_NOTICE.into(),
    }
}

struct Reader {
    path: PathBuf,
    /// The files that remain to be read, oldest first. The last one stays open at its end.
    files: VecDeque<BufReader<File>>,
    /// The start of a record whose end has not been written yet.
    record: Vec<u8>,
    joiner: LineJoiner,
    /// Whether rotation may have removed a whole file after the first one of `files`.
    may_have_gap: bool,
}

impl Reader {
    fn open(path: PathBuf) -> io::Result<Self> {
        let mut reader = Self {
            path,
            files: VecDeque::new(),
            record: Vec::new(),
            joiner: LineJoiner::default(),
            may_have_gap: false,
        };
        reader.open_files().map(|()| reader)
    }

    /// Queues the current file, after the rotated one unless that is queued already.
    fn open_files(&mut self) -> io::Result<()> {
        let (current, rotated) = (File::open(&self.path)?, self.path.with_added_extension("1"));
        if let Ok(file) = File::open(&rotated) {
            let is_queued = self.files.iter().any(|known| is_same_file(known.get_ref(), &rotated));
            if !is_queued && !is_same_file(&current, &rotated) {
                self.may_have_gap = !self.files.is_empty();
                self.files.push_back(BufReader::new(file));
            }
        }
        self.files.push_back(BufReader::new(current));
        Ok(())
    }

    /// Returns the next line, or `None` at the end of what has been written.
    fn next_line(&mut self) -> io::Result<Option<LogLine>> {
        loop {
            let is_last = self.files.len() == 1;
            let Some(file) = self.files.front_mut() else {
                return Ok(None);
            };
            file.read_until(b'\n', &mut self.record)?;
            if self.record.pop_if(|byte| *byte == b'\n').is_some() {
                let line = Record::parse(&self.record).and_then(|record| record.join(&mut self.joiner));
                self.record.clear();
                if line.is_some() {
                    return Ok(line);
                }
            } else if !is_last {
                self.files.pop_front();
                self.record.clear();
                if std::mem::take(&mut self.may_have_gap) {
                    return Ok(Some(gap_notice()));
                }
            } else if is_same_file(file.get_ref(), &self.path) || self.open_files().is_err() {
                return Ok(None);
            }
        }
    }
}

pub(super) fn send(store: &Store, id: &str, options: LogOptions, lines: &mpsc::Sender<LogLine>) -> Result<(), Error> {
    let mut reader = Reader::open(store.inspect(id)?.log_file)?;
    let mut history = VecDeque::new();
    // The size of the files bounds the history.
    while let Some(tail) = options.tail
        && let Some(line) = reader.next_line()?
    {
        history.push_back(line);
        if history.len() as u64 > tail {
            history.pop_front();
        }
    }
    loop {
        let is_final = !options.follow || store.name_of(id).is_none();
        while let Some(line) = history.pop_front().map(Ok).or_else(|| reader.next_line().transpose()) {
            if lines.blocking_send(line?).is_err() {
                return Ok(());
            }
        }
        if is_final || lines.is_closed() {
            let mut unfinished = reader.joiner.flush().into_iter();
            let _receiver_may_be_gone = unfinished.try_for_each(|line| lines.blocking_send(line));
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write};

    use super::*;

    #[test]
    fn no_line_is_lost_or_repeated_when_the_file_is_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let append = |text: &str| {
            let mut file = File::options().append(true).create(true).open(&path).unwrap();
            writeln!(file, "2026-01-31T12:00:00Z stdout {text}").unwrap();
        };
        let rotate = || fs::rename(&path, path.with_added_extension("1")).unwrap();
        let read = |reader: &mut Reader| {
            let lines = std::iter::from_fn(|| reader.next_line().unwrap());
            Vec::from_iter(lines.map(|line| String::from_utf8(line.text).unwrap())).join(" ")
        };
        append("F a");
        rotate();
        append("F b");
        let mut reader = Reader::open(path.clone()).unwrap();
        assert_eq!(read(&mut reader), "a b");
        append("P c");
        rotate();
        assert_eq!(read(&mut reader), "");
        append("F d");
        assert_eq!(read(&mut reader), "cd");
        append("F e");
        for text in ["F f", "F g"] {
            rotate();
            append(text);
        }
        assert_eq!(read(&mut reader), format!("e {GAP_NOTICE} f g"));
    }
}
