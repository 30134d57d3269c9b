//! Sessions saved on disk, to restore after a reboot. Each has a directory with its last few generations, one file
//! each, written under a temporary name, synced and renamed. A file with a wrong length or checksum is skipped for the
//! previous one.
//!
//! A file is a line (`qd-session FORM LENGTH CHECKSUM`) and then JSON. Fields are only ever added, each with a default.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use qd_os::{
    atomic::{self, Fsync},
    clock::{ClockFile, ClockHistory, ClockReading},
};
use serde::{Deserialize, Serialize};

const MAX_GENERATIONS: usize = 5;
/// How many ended sessions are kept, and for how long.
const MAX_ENDED: usize = 20;
const MAX_ENDED_AGE: Duration = Duration::from_secs(30 * 86_400);
const FORM: &str = "qd-session 1";
const SUFFIX: &str = ".session";

/// A saved session.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SavedSession {
    /// The time of saving, in Unix seconds.
    #[serde(default)]
    pub saved: u64,
    /// Whether the user ended it. It is then only restored on request.
    #[serde(default)]
    pub ended: bool,
    /// Its tabs and panes, as a layout file. A pane's argument `past` names its text.
    pub layout: String,
    /// The scrollback of terminals, with escape sequences.
    #[serde(default)]
    pub texts: BTreeMap<String, String>,
    /// A description with one line per tab and pane.
    #[serde(default)]
    pub summary: Vec<String>,
}

/// The directory of all saved sessions.
#[derive(Debug, Clone)]
pub struct Archive {
    dir: PathBuf,
}

impl Archive {
    /// Returns the archive in a state directory.
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self {
            dir: state_dir.join("sessions"),
        }
    }

    /// Returns the state directory's clock history, by which saved sessions expire.
    fn clock(&self) -> ClockFile {
        ClockFile::in_directory(self.dir.parent().unwrap_or(&self.dir))
    }

    fn of(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Returns a session's files, newest first.
    fn files(&self, name: &str) -> Vec<(u64, PathBuf)> {
        let entries = fs::read_dir(self.of(name)).into_iter().flatten().flatten();
        let number = |p: &Path| p.file_name()?.to_str()?.strip_suffix(SUFFIX)?.parse().ok();
        let mut all: Vec<_> = entries.filter_map(|e| Some((number(&e.path())?, e.path()))).collect();
        all.sort_unstable_by(|a, b| b.cmp(a));
        all
    }

    /// Returns the newest intact generation.
    #[must_use]
    pub fn newest(&self, name: &str) -> Option<SavedSession> {
        let whole = |(_, path): &(u64, PathBuf)| decode(&fs::read(path).ok()?);
        self.files(name).iter().find_map(whole)
    }

    /// Writes a generation and removes the oldest ones. If writing fails, earlier generations are
    /// unchanged.
    pub fn write(&self, name: &str, past: &SavedSession) -> io::Result<()> {
        let dir = self.of(name);
        qd_os::private::create_dir_all(&dir)?;
        self.clock().record(ClockReading::now());
        let files = self.files(name);
        let number = files.first().map_or(0, |(n, _)| *n) + 1;
        let path = dir.join(format!("{number:012}{SUFFIX}"));
        atomic::write(&path, dir.join("new"), &encode(past)?, Fsync::FileAndDirectory)?;
        for (_, old) in files.iter().skip(MAX_GENERATIONS - 1) {
            let _ = fs::remove_file(old);
        }
        Ok(())
    }

    /// Deletes a saved session.
    pub fn forget(&self, name: &str) {
        let _ = fs::remove_dir_all(self.of(name));
    }

    /// Renames a saved session, replacing any with the new name.
    pub fn rename(&self, old: &str, new: &str) {
        self.forget(new);
        let _ = fs::rename(self.of(old), self.of(new));
    }

    /// Returns all saved sessions, newest first. Deletes ended ones beyond the age or count limit.
    #[must_use]
    pub fn all(&self) -> Vec<(String, SavedSession)> {
        self.unexpired(&self.clock().into_history(ClockReading::now()))
    }

    fn unexpired(&self, history: &ClockHistory) -> Vec<(String, SavedSession)> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let names = entries.filter_map(|e| e.file_name().into_string().ok());
        let mut all: Vec<(String, SavedSession)> = names.filter_map(|n| Some((n.clone(), self.newest(&n)?))).collect();
        let saved_at = |past: &SavedSession| {
            let time = UNIX_EPOCH.checked_add(Duration::from_secs(past.saved));
            time.unwrap_or_else(SystemTime::now)
        };
        // By age, since a session that was saved after the clock was set back has the earliest date.
        all.sort_by_key(|(_, past)| {
            let age = history.age(saved_at(past));
            (age.unwrap_or(Duration::MAX), std::cmp::Reverse(past.saved))
        });
        let is_expired = |name: &str, past: &SavedSession| {
            let directory = fs::metadata(self.of(name));
            directory.is_ok_and(|directory| history.file_age(saved_at(past), &directory) > MAX_ENDED_AGE)
        };
        let mut ended = 0;
        all.retain(|(name, past)| {
            ended += usize::from(past.ended);
            let old = past.ended && (ended > MAX_ENDED || is_expired(name, past));
            if old {
                self.forget(name);
            }
            !old
        });
        all
    }
}

/// Returns the Unix time in seconds.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs())
}

fn encode(past: &SavedSession) -> io::Result<Vec<u8>> {
    let body = serde_json::to_vec(past)?;
    let head = format!("{FORM} {} {:08x}\n", body.len(), crc32c::crc32c(&body));
    Ok([head.as_bytes(), &body].concat())
}

fn decode(bytes: &[u8]) -> Option<SavedSession> {
    let end = bytes.iter().take(80).position(|b| *b == b'\n')?;
    let head = str::from_utf8(&bytes[..end]).ok()?.strip_prefix(FORM)?;
    let (length, sum) = head.trim_start().split_once(' ')?;
    let body = bytes.get(end + 1..)?;
    let whole = length.parse() == Ok(body.len()) && u32::from_str_radix(sum, 16) == Ok(crc32c::crc32c(body));
    whole.then(|| serde_json::from_slice(body).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn past(n: u64) -> SavedSession {
        static CREATED: std::sync::LazyLock<u64> = std::sync::LazyLock::new(now);
        SavedSession {
            saved: *CREATED + n,
            layout: format!("layout {{ tab name=\"{n}\"; }}"),
            ..SavedSession::default()
        }
    }

    #[test]
    fn a_few_generations_are_kept_and_the_newest_counts() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::new(dir.path());
        assert!(archive.newest("a").is_none());
        for n in 0..12 {
            archive.write("a", &past(n)).unwrap();
            assert_eq!(archive.newest("a"), Some(past(n)));
        }
        assert_eq!(archive.files("a").len(), MAX_GENERATIONS);
        archive.rename("a", "b");
        assert_eq!((archive.newest("a"), archive.newest("b")), (None, Some(past(11))));
    }

    #[test]
    fn ended_sessions_expire() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::new(dir.path());
        for n in 0..30 {
            let ended = SavedSession { ended: true, ..past(n) };
            archive.write(&format!("s{n}"), &ended).unwrap();
        }
        archive.write("lives", &SavedSession { saved: 1, ..past(0) }).unwrap();
        archive
            .write(
                "old",
                &SavedSession {
                    saved: 1,
                    ended: true,
                    ..past(0)
                },
            )
            .unwrap();
        let names: Vec<String> = archive.all().into_iter().map(|(n, _)| n).collect();
        assert_eq!(names.len(), MAX_ENDED + 1);
        assert!(names.contains(&"s29".to_owned()) && names.contains(&"lives".to_owned()));
        assert!(archive.newest("old").is_none() && archive.newest("s0").is_none());
    }

    #[test]
    fn a_step_of_the_clock_neither_expires_nor_displaces_a_session() {
        const DAY: Duration = Duration::from_secs(86_400);
        let dir = tempfile::tempdir().unwrap();
        let (archive, start, mut history) = (Archive::new(dir.path()), SystemTime::now(), ClockHistory::default());
        let mut names_at = |day: u32, wall: SystemTime, new: Option<&str>| {
            history.observe(ClockReading::new(1, day * DAY, wall));
            let saved = wall.duration_since(UNIX_EPOCH).unwrap().as_secs();
            let ended = SavedSession {
                saved,
                ended: true,
                ..past(0)
            };
            new.inspect(|name| archive.write(name, &ended).unwrap());
            Vec::from_iter(archive.unexpired(&history).into_iter().map(|(name, _)| name))
        };
        for n in 0..MAX_ENDED {
            names_at(0, start, Some(&format!("s{n}")));
        }
        assert_eq!(names_at(1, start + 400 * DAY, None).len(), MAX_ENDED);
        assert_eq!(names_at(2, start - 400 * DAY, Some("newest"))[0], "newest");
        assert_eq!(names_at(31, start - 371 * DAY, None), ["newest"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Truncates, overwrites or extends the newest files at any offset, as a power loss can.
        #[test]
        fn the_newest_intact_generation_is_used(torn in 1..MAX_GENERATIONS, cuts in prop::collection::vec((0..3_u8, any::<prop::sample::Index>()), MAX_GENERATIONS)) {
            let dir = tempfile::tempdir().unwrap();
            let archive = Archive::new(dir.path());
            for n in 0..MAX_GENERATIONS as u64 {
                archive.write("a", &past(n)).unwrap();
            }
            for ((_, path), (how, at)) in archive.files("a").iter().take(torn).zip(cuts) {
                let mut bytes = fs::read(path).unwrap();
                let at = at.index(bytes.len());
                match how {
                    0 => bytes.truncate(at),
                    1 => bytes[at] ^= 0x01,
                    _ => bytes.extend_from_slice(&vec![0; at + 1]),
                }
                fs::write(path, bytes).unwrap();
            }
            let whole = past((MAX_GENERATIONS - torn) as u64 - 1);
            prop_assert_eq!(archive.newest("a").map(|p| p.layout), Some(whole.layout));
        }
    }
}
