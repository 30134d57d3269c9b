//! Reads the log files of a container of Kubernetes.
//!
//! Each run has a file in the CRI format. The kubelet renames a full one to `FILE.YYYYMMDD-HHMMSS`, makes the runtime
//! open a new one, and at the next rotation compresses the renamed one.

use std::{
    collections::{BTreeSet, VecDeque},
    fs::{self, File},
    io::{self, BufRead, BufReader, ErrorKind, Seek},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use flate2::read::MultiGzDecoder;
use qd_core::Timestamp;
use qd_os::socket::is_same_file;

use super::{
    LineJoiner, LogLine,
    file::{Record, gap_notice},
};

/// An open file, which stays readable when the kubelet removes it.
struct Segment {
    file: File,
    is_compressed: bool,
    /// Whether unfinished lines end before it, as at the start of a run.
    starts_run: bool,
    follows_gap: bool,
}

impl Segment {
    /// Returns `None` if the file does not exist.
    fn open(path: &Path, is_compressed: bool) -> io::Result<Option<Self>> {
        match File::open(path) {
            Ok(file) => Ok(Some(Self {
                file,
                is_compressed,
                starts_run: false,
                follows_gap: false,
            })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn is_same_file(&self, other: &Self) -> bool {
        let identity = |segment: &Self| segment.file.metadata().ok().map(|file| (file.dev(), file.ino()));
        identity(self).is_some_and(|own| Some(own) == identity(other))
    }

    /// Returns a reader at the start. All readers of a segment share one position.
    fn reader(&self) -> io::Result<Box<dyn BufRead + Send>> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(if self.is_compressed {
            Box::new(BufReader::new(MultiGzDecoder::new(file)))
        } else {
            Box::new(qd_os::sparse::TextReader::new(file, 0..u64::MAX))
        })
    }

    /// Returns the first record. Its time in nanoseconds identifies the file, also once that is compressed.
    fn first_record(&self) -> io::Result<Vec<u8>> {
        let mut record = Vec::new();
        self.reader()?.read_until(b'\n', &mut record).map(|_| record)
    }

    /// Counts the whole lines, up to `limit` or to an error.
    fn count_lines(&self, limit: u64) -> io::Result<u64> {
        let (mut reader, mut record, mut count) = (self.reader()?, Vec::new(), 0);
        while count < limit && reader.read_until(b'\n', &mut record).is_ok_and(|length| length > 0) {
            count += u64::from(record.split(|byte| *byte == b' ').nth(2) != Some(b"P"));
            record.clear();
        }
        Ok(count)
    }
}

/// Opens the rotated files of a log, oldest first.
fn open_rotated(path: &Path) -> io::Result<Vec<Segment>> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Ok(Vec::new());
    };
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let stamp = |entry: fs::DirEntry| {
        let file = entry.file_name().into_string().ok()?;
        let stamp = file.strip_prefix(name)?.strip_prefix('.')?.trim_end_matches(".gz");
        (stamp.len() == "YYYYMMDD-HHMMSS".len() && stamp.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-'))
            .then(|| stamp.to_owned())
    };
    let mut segments = Vec::new();
    for stamp in BTreeSet::from_iter(entries.flatten().filter_map(stamp)) {
        let plain = path.with_added_extension(stamp);
        // The plain file is removed only after the compressed one is complete.
        segments.extend(match Segment::open(&plain, false)? {
            None => Segment::open(&plain.with_added_extension("gz"), true)?,
            found => found,
        });
    }
    Ok(segments)
}

/// The position in the files of successive runs.
#[derive(Default)]
pub(super) struct Reader {
    /// The file of the last run.
    path: PathBuf,
    /// The files that remain to be read, oldest first. The last one stays at its end.
    segments: VecDeque<Segment>,
    /// The reader of the first segment.
    open: Option<Box<dyn BufRead + Send>>,
    /// Whether the last run has a segment.
    has_file: bool,
    /// Whether the last poll found a new file at `path`. The runtime may write to the old one for a moment longer.
    is_rotating: bool,
    /// The start of a record whose end has not been written yet.
    record: Vec<u8>,
    joiner: LineJoiner,
    ready: VecDeque<LogLine>,
    time: Timestamp,
}

impl Reader {
    /// Continues with another run after the queued files. Returns whether it has a file yet.
    pub(super) fn add_run(&mut self, path: PathBuf) -> io::Result<bool> {
        self.queue_new_files()?;
        (self.path, self.has_file, self.is_rotating) = (path, false, false);
        self.queue_new_files()?;
        Ok(self.has_file)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Queues the files of a rotation that the previous poll has found, or the first files of the run.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_rotating) || !self.has_file {
            return self.queue_new_files();
        }
        self.is_rotating = self
            .segments
            .back()
            .is_some_and(|last| !is_same_file(&last.file, &self.path));
        Ok(())
    }

    /// Queues the last run's files that follow the queued ones.
    pub(super) fn queue_new_files(&mut self) -> io::Result<()> {
        let last = self.segments.back().filter(|_| self.has_file);
        if last.is_some_and(|last| is_same_file(&last.file, &self.path)) {
            return Ok(());
        }
        let current = Segment::open(&self.path, false)?;
        let mut found = open_rotated(&self.path)?;
        // A rotation since `current` was opened is left to a later call.
        if let Some(current) = current {
            let index = found.iter().position(|rotated| rotated.is_same_file(&current));
            found.truncate(index.unwrap_or(found.len()));
            found.push(current);
        }
        if let Some(last) = last {
            // This moves the position of the open reader, so it is restored.
            let offset = (&last.file).stream_position()?;
            let first = last.first_record()?;
            let is_copy = |other: &Segment| other.is_compressed && other.first_record().is_ok_and(|own| own == first);
            let index = found
                .iter()
                .position(|other| other.is_same_file(last) || is_copy(other));
            (&last.file).seek(io::SeekFrom::Start(offset))?;
            match (index, found.first_mut()) {
                (Some(index), _) => drop(found.drain(..=index)),
                (None, Some(first)) => first.follows_gap = true,
                (None, None) => {}
            }
        } else if let Some(first) = found.first_mut() {
            (first.starts_run, self.has_file) = (true, true);
        }
        self.segments.extend(found);
        Ok(())
    }

    /// Drops the files that precede the last `count` lines. Call it before the first line is read.
    pub(super) fn skip_to_last(&mut self, count: u64) -> io::Result<()> {
        // The first line of a file may have begun in the previous one.
        let mut missing = count.saturating_add(1);
        for index in (1..self.segments.len()).rev() {
            missing -= self.segments[index].count_lines(missing)?;
            if missing == 0 {
                self.segments.drain(..index);
                break;
            }
        }
        Ok(())
    }

    /// Returns the next line, or `None` at the end of the queued files.
    pub(super) fn next_line(&mut self) -> io::Result<Option<LogLine>> {
        while self.ready.is_empty() {
            let Some(segment) = self.segments.front() else { break };
            let Some(open) = &mut self.open else {
                if segment.starts_run || segment.follows_gap {
                    self.ready.extend(self.joiner.flush());
                }
                self.ready.extend(segment.follows_gap.then(gap_notice));
                self.open = Some(segment.reader()?);
                continue;
            };
            if let Err(error) = open.read_until(b'\n', &mut self.record) {
                if !segment.is_compressed {
                    return Err(error);
                }
                // A damaged archive must not hide the newer files.
                self.ready.extend(self.joiner.flush());
                self.ready.push_back(LogLine {
                    time: self.time,
                    stream: "stderr",
                    text: format!("qd: lines are missing here; cannot read a compressed log: {error}").into(),
                });
                self.record.clear();
                *open = Box::new(io::empty());
                continue;
            }
            let is_whole = self.record.pop_if(|byte| *byte == b'\n').is_some();
            if !is_whole && self.segments.len() == 1 {
                break;
            }
            if !self.record.is_empty() {
                self.parse_record();
            }
            if !is_whole {
                self.segments.pop_front();
                self.open = None;
            }
        }
        Ok(self.ready.pop_front())
    }

    /// Takes the lines that have no end.
    pub(super) fn flush(&mut self) -> Vec<LogLine> {
        self.joiner.flush()
    }

    /// Consumes the record. One in another format becomes a line as it is, with the time of the previous one.
    fn parse_record(&mut self) {
        let record = Record::parse(&self.record).unwrap_or(Record {
            time: self.time,
            is_stderr: false,
            is_last: true,
            chunk: &self.record,
        });
        self.time = record.time;
        self.ready.extend(record.join(&mut self.joiner));
        self.record.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// A log that is written and rotated as a runtime and the kubelet do.
    struct Log {
        path: PathBuf,
        records: u32,
        rotated: Vec<PathBuf>,
    }

    impl Log {
        fn new(path: PathBuf) -> Self {
            Self {
                path,
                records: 0,
                rotated: Vec::new(),
            }
        }

        fn append(&mut self, records: &[&str]) {
            let mut file = File::options().append(true).create(true).open(&self.path).unwrap();
            for record in records {
                self.records += 1;
                writeln!(file, "2026-01-31T12:00:00.{:09}+01:00 {record}", self.records).unwrap();
            }
        }

        fn rotate(&mut self) {
            if let Some(plain) = self.rotated.last_mut() {
                let compressed = plain.with_added_extension("gz");
                let mut encoder = flate2::write::GzEncoder::new(File::create(&compressed).unwrap(), Default::default());
                encoder.write_all(&fs::read(&*plain).unwrap()).unwrap();
                encoder.finish().unwrap();
                fs::remove_file(std::mem::replace(plain, compressed)).unwrap();
            }
            let name = self
                .path
                .with_added_extension(format!("20260131-{:06}", self.rotated.len()));
            fs::rename(&self.path, &name).unwrap();
            self.rotated.push(name);
        }
    }

    fn read(reader: &mut Reader) -> String {
        reader.poll().and_then(|()| reader.poll()).unwrap();
        let lines = std::iter::from_fn(|| reader.next_line().unwrap());
        Vec::from_iter(lines.map(|line| String::from_utf8(line.text).unwrap())).join(" ")
    }

    #[test]
    fn rotation_and_compression_lose_and_repeat_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, mut reader) = (Log::new(dir.path().join("0.log")), Reader::default());
        assert!(!reader.add_run(log.path.clone()).unwrap());
        log.append(&["stdout F a", "stdout P b"]);
        assert_eq!(read(&mut reader), "a");
        log.rotate();
        assert_eq!(read(&mut reader), "");
        log.append(&["stderr F c", "stdout F d"]);
        assert_eq!(read(&mut reader), "c bd");
        for record in ["stdout F e", "stdout F f", "stdout F g"] {
            log.append(&[record]);
            log.rotate();
        }
        log.append(&["stdout F h"]);
        assert_eq!(read(&mut reader), "e f g h");

        fs::write(dir.path().join("0.log.20260131-000003.tmp"), "half of an archive").unwrap();
        for (tail, expected) in [(100, "a c bd e f g h"), (6, "a c bd e f g h"), (2, "f g h"), (0, "h")] {
            let mut reader = Reader::default();
            assert!(reader.add_run(log.path.clone()).unwrap());
            reader.skip_to_last(tail).unwrap();
            assert_eq!(read(&mut reader), expected, "{tail}");
        }
    }

    #[test]
    fn a_file_that_was_removed_unread_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, mut reader) = (Log::new(dir.path().join("0.log")), Reader::default());
        log.append(&["stdout F a"]);
        reader.add_run(log.path.clone()).unwrap();
        for record in ["stdout F lost", "stdout F b", "stdout F c"] {
            log.rotate();
            log.append(&[record]);
        }
        log.rotated[..2].iter().for_each(|path| fs::remove_file(path).unwrap());
        let notice = String::from_utf8(gap_notice().text).unwrap();
        assert_eq!(read(&mut reader), format!("a {notice} b c"));
    }

    #[test]
    fn a_damaged_archive_is_reported_and_hides_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, mut reader) = (Log::new(dir.path().join("0.log")), Reader::default());
        log.append(&["stdout F a"]);
        fs::write(dir.path().join("0.log.20260131-000000.gz"), "not an archive").unwrap();
        reader.add_run(log.path.clone()).unwrap();
        let text = read(&mut reader);
        assert!(
            text.starts_with("qd: lines are missing here") && text.ends_with(" a"),
            "{text}"
        );
    }

    #[test]
    fn an_unfinished_line_ends_with_its_run_and_foreign_records_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (mut first, mut reader) = (Log::new(dir.path().join("0.log")), Reader::default());
        first.append(&["stdout P cut"]);
        fs::write(
            dir.path().join("1.log"),
            "2026-01-31T12:00:01Z stdout F next\n{\"log\":\"x\"}\n",
        )
        .unwrap();
        for name in ["0.log", "1.log"] {
            reader.add_run(dir.path().join(name)).unwrap();
        }
        assert_eq!(read(&mut reader), r#"cut next {"log":"x"}"#);
    }
}
