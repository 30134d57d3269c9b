//! Sessions on the disk, for after the machine went down: one directory a session, and in it the last few generations of
//! what it was, each a file of its own that is written beside, synced and then named. A file that is torn or damaged, at
//! whatever place, is found out by its length and its checksum, and the one before it counts.
//!
//! A file is a line (`qd-session FORM LENGTH CHECKSUM`) and then JSON. Fields are only ever added, each with a default.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

/// Generations that are kept.
const KEPT: usize = 5;
/// Sessions that have ended and are kept, and for how long.
const ENDED: usize = 20;
const ENDED_FOR: Duration = Duration::from_secs(30 * 86_400);
const FORM: &str = "qd-session 1";
const SUFFIX: &str = ".session";

/// A session as it was.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Past {
    /// When it was written, in seconds since 1970.
    #[serde(default)]
    pub saved: u64,
    /// It was ended on purpose: it comes back only when it is asked for.
    #[serde(default)]
    pub ended: bool,
    /// Its tabs and panes, as a layout file. A pane's argument `past` names its text.
    pub layout: String,
    /// What terminals showed, as they would print it.
    #[serde(default)]
    pub texts: BTreeMap<String, String>,
    /// What a person reads of it: a line for each tab, and one for each pane.
    #[serde(default)]
    pub summary: Vec<String>,
}

/// The directory with all sessions.
#[derive(Debug, Clone)]
pub struct Archive {
    dir: PathBuf,
}

impl Archive {
    /// The archive below a person's state directory.
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self {
            dir: state_dir.join("sessions"),
        }
    }

    fn of(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The files of a session, the newest first.
    fn files(&self, name: &str) -> Vec<(u64, PathBuf)> {
        let entries = fs::read_dir(self.of(name)).into_iter().flatten().flatten();
        let number = |p: &Path| p.file_name()?.to_str()?.strip_suffix(SUFFIX)?.parse().ok();
        let mut all: Vec<_> = entries.filter_map(|e| Some((number(&e.path())?, e.path()))).collect();
        all.sort_unstable_by(|a, b| b.cmp(a));
        all
    }

    /// The newest generation that is whole.
    #[must_use]
    pub fn newest(&self, name: &str) -> Option<Past> {
        let whole = |(_, path): &(u64, PathBuf)| decode(&fs::read(path).ok()?);
        self.files(name).iter().find_map(whole)
    }

    /// Writes a generation down, and lets the oldest go.
    ///
    /// # Errors
    /// When the file system refuses; the generations before are untouched then.
    pub fn write(&self, name: &str, past: &Past) -> io::Result<()> {
        let dir = self.of(name);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let files = self.files(name);
        let number = files.first().map_or(0, |(n, _)| *n) + 1;
        let beside = dir.join("new");
        let mut options = fs::OpenOptions::new();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&beside)?;
        file.write_all(&encode(past)?)?;
        file.sync_all()?;
        fs::rename(&beside, dir.join(format!("{number:012}{SUFFIX}")))?;
        File::open(&dir)?.sync_all()?;
        for (_, old) in files.iter().skip(KEPT - 1) {
            let _ = fs::remove_file(old);
        }
        Ok(())
    }

    /// Forgets a session.
    pub fn forget(&self, name: &str) {
        let _ = fs::remove_dir_all(self.of(name));
    }

    /// A session has another name now. What that name had before is forgotten.
    pub fn rename(&self, old: &str, new: &str) {
        self.forget(new);
        let _ = fs::rename(self.of(old), self.of(new));
    }

    /// All sessions of which something is kept, the latest first. Those that ended long ago, or too many others ago, are
    /// forgotten.
    #[must_use]
    pub fn all(&self) -> Vec<(String, Past)> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let names = entries.filter_map(|e| e.file_name().into_string().ok());
        let mut all: Vec<(String, Past)> = names.filter_map(|n| Some((n.clone(), self.newest(&n)?))).collect();
        all.sort_by_key(|(_, p)| std::cmp::Reverse(p.saved));
        let now = now();
        let mut ended = 0;
        all.retain(|(name, past)| {
            ended += usize::from(past.ended);
            let old = past.ended && (ended > ENDED || now.saturating_sub(past.saved) > ENDED_FOR.as_secs());
            if old {
                self.forget(name);
            }
            !old
        });
        all
    }
}

/// Seconds since 1970.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs())
}

fn encode(past: &Past) -> io::Result<Vec<u8>> {
    let body = serde_json::to_vec(past)?;
    let head = format!("{FORM} {} {:08x}\n", body.len(), crc32c::crc32c(&body));
    Ok([head.as_bytes(), &body].concat())
}

fn decode(bytes: &[u8]) -> Option<Past> {
    let end = bytes.iter().take(80).position(|b| *b == b'\n')?;
    let head = std::str::from_utf8(&bytes[..end])
        .ok()?
        .strip_prefix(FORM)?
        .trim_start();
    let (length, sum) = head.split_once(' ')?;
    let body = bytes.get(end + 1..)?;
    let whole = length.parse() == Ok(body.len()) && u32::from_str_radix(sum, 16) == Ok(crc32c::crc32c(body));
    whole.then(|| serde_json::from_slice(body).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn past(n: u64) -> Past {
        static BEGAN: std::sync::LazyLock<u64> = std::sync::LazyLock::new(now);
        Past {
            saved: *BEGAN + n,
            layout: format!("layout {{ tab name=\"{n}\"; }}"),
            ..Past::default()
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
        assert_eq!(archive.files("a").len(), KEPT);
        archive.rename("a", "b");
        assert_eq!((archive.newest("a"), archive.newest("b")), (None, Some(past(11))));
    }

    #[test]
    fn sessions_that_ended_are_forgotten_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::new(dir.path());
        for n in 0..30 {
            let ended = Past { ended: true, ..past(n) };
            archive.write(&format!("s{n}"), &ended).unwrap();
        }
        archive.write("lives", &Past { saved: 1, ..past(0) }).unwrap();
        archive
            .write(
                "old",
                &Past {
                    saved: 1,
                    ended: true,
                    ..past(0)
                },
            )
            .unwrap();
        let names: Vec<String> = archive.all().into_iter().map(|(n, _)| n).collect();
        assert_eq!(names.len(), ENDED + 1);
        assert!(names.contains(&"s29".to_owned()) && names.contains(&"lives".to_owned()));
        assert!(archive.newest("old").is_none() && archive.newest("s0").is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The newest files are cut off, overwritten or grown at any place, as a machine without power leaves them.
        #[test]
        fn the_newest_whole_one_counts(torn in 1..KEPT, cuts in prop::collection::vec((0..3_u8, any::<prop::sample::Index>()), KEPT)) {
            let dir = tempfile::tempdir().unwrap();
            let archive = Archive::new(dir.path());
            for n in 0..KEPT as u64 {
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
            // The time of writing is the clock's.
            let whole = past((KEPT - torn) as u64 - 1);
            prop_assert_eq!(archive.newest("a").map(|p| p.layout), Some(whole.layout));
        }
    }
}
