//! Follows a WASI container through its restarts. Run N writes `N.log`, which becomes `N.log.1` when it is full.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use qd_core::{
    follow::{FollowState, FollowStatus, LogSource, ReadEnd},
    retry::Retry,
};
use qd_os::socket::is_same_file;
use tokio::io::{AsyncWrite, AsyncWriteExt};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CHUNK_BYTES: u64 = 64 << 10;

pub(super) struct PodRuns<W> {
    /// Shared with the blocking thread that reads them.
    files: Arc<Mutex<RunFiles>>,
    out: W,
    bytes: u64,
}

struct RunFiles {
    /// The current file of the newest run that was opened.
    path: PathBuf,
    /// The files that remain to be read, oldest first. The last one stays open at its end.
    files: VecDeque<File>,
}

fn run_number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_suffix(".log")?.parse().ok()
}

impl<W> PodRuns<W> {
    pub(super) fn new(path: PathBuf, out: W) -> PodRuns<W> {
        PodRuns {
            files: Arc::new(Mutex::new(RunFiles::new(path))),
            out,
            bytes: 0,
        }
    }
}

impl RunFiles {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            files: VecDeque::new(),
        }
    }

    /// Queues the files after the last one. Fails with `NotFound` once the pod's directory is gone.
    fn open_newer(&mut self) -> io::Result<()> {
        let mut path = self.path.clone();
        let is_run_queued = |last: &File| is_same_file(last, &path) || !path.exists();
        if self.files.back().is_some_and(is_run_queued) {
            let entries = std::fs::read_dir(path.parent().unwrap_or(&path))?.flatten();
            let later = (entries.map(|entry| entry.path())).filter(|next| run_number(next) > run_number(&self.path));
            let Some(next) = later.min_by_key(|next| run_number(next)) else {
                return Ok(());
            };
            path = next;
        }
        let (current, rotated) = (File::open(&path)?, path.with_extension("log.1"));
        let is_rotated = |file: &File| is_same_file(file, &rotated);
        if !self.files.iter().any(is_rotated) && !is_rotated(&current) {
            self.files.extend(File::open(&rotated).ok());
        }
        self.files.push_back(current);
        self.path = path;
        Ok(())
    }

    /// Returns the next bytes, which are empty at the end of what has been written.
    fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        qd_os::remote::check(&self.path)?;
        // A file is complete once its successor exists, so that is checked first.
        let opened = if self.files.len() > 1 {
            Ok(())
        } else {
            self.open_newer()
        };
        let mut chunk = Vec::new();
        while let Some(file) = self.files.front() {
            if file.take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
                return Ok(chunk);
            }
            if self.files.len() == 1 {
                break;
            }
            self.files.pop_front();
        }
        opened.map(|()| chunk)
    }
}

impl<W: AsyncWrite + Unpin + Send> LogSource for PodRuns<W> {
    type Error = io::Error;

    async fn read(&mut self, status: &FollowStatus) -> io::Result<ReadEnd> {
        loop {
            let files = Arc::clone(&self.files);
            let chunk = match tokio::task::spawn_blocking(move || files.lock().next_chunk()).await? {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ReadEnd::Finished),
                chunk => chunk?,
            };
            status.set(FollowState::Following);
            if chunk.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            } else if self.out.write_all(&chunk).await.is_err() {
                return Ok(ReadEnd::Finished);
            }
            self.bytes += chunk.len() as u64;
        }
    }

    fn progress(&self) -> u64 {
        self.bytes
    }

    fn retry(&self, _: &io::Error) -> Retry {
        Retry::Backoff
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_and_rotated_file_is_read_once() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let put = |name: &str, text: &str| std::fs::write(at(name), text).unwrap();
        let mut runs = RunFiles::new(at("9.log"));
        let mut read = || -> String {
            let chunks = (0..5).map(|_| String::from_utf8(runs.next_chunk().unwrap()).unwrap());
            chunks.collect()
        };
        put("8.log", "previous");
        put("9.log", "a");
        assert_eq!(read(), "a");
        put("9.log", "ab");
        std::fs::rename(at("9.log"), at("9.log.1")).unwrap();
        put("9.log", "c");
        put("10.log", "d");
        put("11.log", "e");
        assert_eq!(read(), "bcde");
        assert_eq!(read(), "");
    }
}
