//! The position up to which the journal was delivered, in memory and on disk.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use qd_os::atomic::{self, Fsync};
use qd_pipeline_model::{BuildError, Delivery, Token, blocking};

/// Where reading continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Position {
    /// At the first entry ever read, which is not delivered yet. Stored on the file's second line.
    At(String),
    /// After this entry. Stored on the first line, as by Vector.
    After(String),
}

impl Position {
    fn parse(text: &str) -> Option<Position> {
        let (index, cursor) = text.lines().enumerate().find(|(_, line)| !line.is_empty())?;
        Some(match index {
            0 => Position::After(cursor.to_owned()),
            _ => Position::At(cursor.to_owned()),
        })
    }

    fn to_text(&self) -> String {
        match self {
            Position::At(cursor) => format!("\n{cursor}\n"),
            Position::After(cursor) => format!("{cursor}\n"),
        }
    }

    pub(super) fn cursor(&self) -> &str {
        let (Position::At(cursor) | Position::After(cursor)) = self;
        cursor
    }

    /// Returns whether `cursor` names this position's entry.
    pub(super) fn is_entry(&self, cursor: &str) -> bool {
        qd_logs_source::journal::is_same_entry(self.cursor(), cursor)
    }

    /// Returns the number of unread entries before the one at `cursor`, if both are numbered in the same sequence.
    pub(super) fn entries_before(&self, cursor: &str) -> Option<u64> {
        fn sequence_number(cursor: &str) -> Option<(&str, u64)> {
            let (sequence, rest) = cursor.split_once(";i=")?;
            Some((sequence, u64::from_str_radix(rest.split(';').next()?, 16).ok()?))
        }
        let (own_sequence, own_number) = sequence_number(self.cursor())?;
        let (_, number) = sequence_number(cursor).filter(|(sequence, _)| *sequence == own_sequence)?;
        number
            .checked_sub(own_number)?
            .checked_sub(u64::from(matches!(self, Position::After(_))))
    }
}

/// Returns the time of the source's first start as a value of `--since`, and stores it if that start is now.
///
/// A source with `since_now` has no cursor until it reads an entry, and would skip those that are logged during a stop.
pub(super) fn first_start(path: &Path) -> io::Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let now = chrono::Utc::now().format("@%s%.6f").to_string();
            atomic::write(path, path.with_extension("new"), now.as_bytes(), Fsync::File)?;
            Ok(now)
        }
        stored => stored,
    }
}

/// Tracks and saves the cursor of delivered entries.
#[derive(Debug)]
pub(super) struct Cursors {
    pub(super) path: PathBuf,
    state: Mutex<CursorState>,
    ended: AtomicBool,
    writing: Mutex<()>,
}

#[derive(Debug, Default)]
struct CursorState {
    saved: Option<Position>,
    /// The end of the contiguously delivered batches.
    current: Option<Position>,
    next: u64,
    /// The first batch that is not delivered.
    first: u64,
    done: BTreeMap<u64, String>,
}

impl Cursors {
    pub(super) fn open(path: &Path) -> Result<Cursors, BuildError> {
        let saved = match fs::read_to_string(path) {
            Ok(text) => Position::parse(&text),
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => {
                let text = format!("cannot read the cursor from {}: {e}", path.display());
                return Err(BuildError::at("data_dir", text));
            }
        };
        Ok(Cursors {
            path: path.to_owned(),
            state: Mutex::new(CursorState {
                current: saved.clone(),
                saved,
                ..CursorState::default()
            }),
            ended: AtomicBool::new(false),
            writing: Mutex::new(()),
        })
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.state.lock().current.clone()
    }

    /// Records the first entry that is read without a checkpoint, so that a reboot before any delivery skips nothing.
    pub(super) fn start_at(&self, cursor: &str) {
        self.state
            .lock()
            .current
            .get_or_insert_with(|| Position::At(cursor.to_owned()));
    }

    /// Marks the source as stopped, so that the last token saves.
    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    pub(super) fn token(self: &Arc<Self>, aborted: &Arc<AtomicBool>, cursor: String) -> Token {
        let n = {
            let mut s = self.state.lock();
            s.next += 1;
            s.next - 1
        };
        let all = self.clone();
        Token::abort_flag(aborted.clone(), move |delivery| {
            if delivery == Delivery::Errored {
                return;
            }
            let mut s = all.state.lock();
            s.done.insert(n, cursor);
            while let Some(cursor) = {
                let first = s.first;
                s.done.remove(&first)
            } {
                s.current = Some(Position::After(cursor));
                s.first += 1;
            }
            let over = s.first == s.next;
            drop(s);
            if over && all.ended.load(Ordering::Acquire) {
                // The source has stopped, so the last token must save. On failure, entries are reread after a restart.
                let _lost = blocking(|| all.save());
            }
        })
    }

    pub(super) fn save(&self) -> io::Result<()> {
        let _one = self.writing.lock();
        let current = {
            let s = self.state.lock();
            if s.current == s.saved {
                return Ok(());
            }
            s.current.clone()
        };
        if let Some(position) = &current {
            atomic::write(
                &self.path,
                self.path.with_extension("new"),
                position.to_text().as_bytes(),
                Fsync::File,
            )?;
        }
        self.state.lock().saved = current;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_start_is_remembered() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("since.txt");
        let first = first_start(&path).unwrap();
        assert!(first.strip_prefix('@').unwrap().parse::<f64>().unwrap() > 1e9);
        assert_eq!(first_start(&path).unwrap(), first);
    }

    #[test]
    fn positions_are_stored_and_compared() {
        let cursor = "s=1;i=9;b=2;m=3".to_owned();
        for (position, missing) in [(Position::After(cursor.clone()), 2), (Position::At(cursor), 3)] {
            assert_eq!(Position::parse(&position.to_text()).as_ref(), Some(&position));
            assert!(position.is_entry("s=7;i=1;b=2;m=3") && !position.is_entry("s=1;i=a;b=2;m=4"));
            assert_eq!(position.entries_before("s=1;i=c;b=2;m=4"), Some(missing));
            assert_eq!(position.entries_before("s=7;i=c;b=2;m=4"), None);
        }
        assert_eq!(Position::parse(""), None);
    }
}
