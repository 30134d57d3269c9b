//! Dead letters: events that a receiver rejected, stored so that they can be inspected and replayed.
//!
//! A sink appends them to `dead_letters/ID.jsonl` in `data_dir`, one JSON object per line. A full file becomes
//! `ID.1.jsonl`. When that is full too, nothing more is stored and the sink waits. A replay renames the files to
//! `ID.replay-N.jsonl` and deletes them when it has finished, so one that is interrupted loses nothing.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_os::lock::LockGuard;
use serde::{Deserialize, Serialize};
use vrl::path::OwnedValuePath;

use crate::{Context, Counter, LogEvent, Value};

/// The size of a file in bytes, unless one request's letters are larger. A sink has two files.
pub const MAX_BYTES: u64 = 32 * 1024 * 1024;
/// The folder in `data_dir`.
pub const FOLDER: &str = "dead_letters";

/// A rejected event.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct DeadLetter {
    /// The reason for the rejection.
    pub reason: String,
    /// The event as it was sent, or as JSON if it is not encoded.
    pub event: Vec<u8>,
    /// Whether it failed before it was encoded.
    pub is_unencoded: bool,
    /// Routing data needed to resend the event, such as a table or labels.
    pub destination: Option<serde_json::Value>,
}

impl DeadLetter {
    /// Creates the letter of an event that was not encoded. Without an event it is empty, and is not worth storing.
    pub fn unencoded(event: Option<&Value>, reason: String) -> DeadLetter {
        DeadLetter {
            reason,
            event: event
                .and_then(|event| serde_json::to_vec(event).ok())
                .unwrap_or_default(),
            is_unencoded: true,
            destination: None,
        }
    }

    /// Reverses [`DeadLetter::unencoded`]. Only the timestamp at `timestamp_key` regains its type.
    pub fn to_event(&self, timestamp_key: Option<&OwnedValuePath>) -> Option<LogEvent> {
        let json = serde_json::from_slice::<serde_json::Value>(&self.event).ok();
        let mut value = Value::from(json.filter(|_| self.is_unencoded)?);
        if let Some(time) = timestamp_key.and_then(|key| value.get_mut(key))
            && let Ok(parsed) = chrono::DateTime::parse_from_rfc3339(&time.to_string_lossy())
        {
            *time = Value::Timestamp(parsed.to_utc());
        }
        Some(LogEvent::new(value))
    }
}

/// A line of a file.
#[derive(Serialize, Deserialize)]
struct StoredLetter {
    time: String,
    component: String,
    reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<String>,
    /// An event that is not UTF-8, in hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unencoded: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    destination: Option<serde_json::Value>,
}

impl StoredLetter {
    fn into_letter(self) -> Option<DeadLetter> {
        let event = match self.event {
            Some(text) => text.into_bytes(),
            None => hex::decode(self.bytes?).ok()?,
        };
        Some(DeadLetter {
            reason: self.reason,
            event,
            is_unencoded: self.unencoded,
            destination: self.destination,
        })
    }
}

#[derive(Debug, Clone)]
struct Shared {
    dir: PathBuf,
    id: Arc<str>,
    name: String,
    max: u64,
    kept: Counter,
}

/// A sink's store of rejected events. Clones share one file, which is opened on the first write.
#[derive(Debug, Clone)]
pub struct DeadLetters(Arc<Shared>);

/// The letters that a replay has taken. Their files stay until [`ClaimedLetters::remove`] is called.
#[derive(Debug)]
pub struct ClaimedLetters {
    /// The letters, oldest first.
    pub letters: Vec<DeadLetter>,
    paths: Vec<PathBuf>,
    _only_replay: Option<LockGuard>,
}

impl ClaimedLetters {
    /// Deletes the files.
    pub fn remove(self) -> io::Result<()> {
        self.paths.iter().try_for_each(fs::remove_file)
    }
}

impl DeadLetters {
    /// Returns the store of a component.
    pub fn new(cx: &Context) -> DeadLetters {
        DeadLetters::bounded(cx, MAX_BYTES)
    }

    fn bounded(cx: &Context, max: u64) -> DeadLetters {
        // IDs may contain anything, so percent-encode all but letters, digits, `_` and `-`.
        let plain = |b: u8| b.is_ascii_alphanumeric() || b == b'_' || b == b'-';
        let name = cx.id.bytes().fold(String::new(), |mut name, b| {
            if plain(b) {
                name.push(char::from(b));
            } else {
                name.push_str(&format!("%{b:02X}"));
            }
            name
        });
        DeadLetters(Arc::new(Shared {
            dir: cx.globals.data_dir.join(FOLDER),
            id: cx.id.clone(),
            name,
            max,
            kept: cx.telemetry.counter("component_dead_letter_events_total"),
        }))
    }

    /// Returns the same store without its limit, for a replay, which only puts back what it took.
    #[must_use]
    pub fn unbounded(&self) -> DeadLetters {
        DeadLetters(Arc::new(Shared {
            max: u64::MAX,
            ..Shared::clone(&self.0)
        }))
    }

    /// Returns whether the first file can take about this many more bytes. Letters that may be discarded are stored only
    /// then, which leaves the second file to those that block the sink.
    pub fn has_spare_capacity(&self, bytes: u64) -> bool {
        let len = |suffix| fs::metadata(self.path(suffix)).map_or(0, |meta| meta.len());
        bytes.saturating_add(len("jsonl") + len("1.jsonl")) <= self.0.max
    }

    /// Returns whether the store has a limit, unlike that of a replay.
    pub fn is_bounded(&self) -> bool {
        self.0.max < u64::MAX
    }

    /// Returns the directory of the files.
    pub fn directory(&self) -> &Path {
        &self.0.dir
    }

    fn path(&self, suffix: &str) -> PathBuf {
        self.0.dir.join(format!("{}.{suffix}", self.0.name))
    }

    /// Excludes other threads and processes that write or claim.
    fn lock(&self) -> io::Result<LockGuard> {
        let directory = File::open(&self.0.dir)?;
        directory.lock()?;
        Ok(LockGuard(directory))
    }

    /// Stores all of these letters durably, or none. Blocks while the file is written.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if the files or the disk are full, or another I/O error.
    pub fn store(&self, letters: &[DeadLetter]) -> io::Result<()> {
        if letters.is_empty() {
            return Ok(());
        }
        let time = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Millis, true);
        let mut text = Vec::new();
        for letter in letters {
            let event = String::from_utf8(letter.event.clone()).ok();
            let stored = StoredLetter {
                time: time.clone(),
                component: self.0.id.to_string(),
                reason: letter.reason.clone(),
                bytes: event.is_none().then(|| hex::encode(&letter.event)),
                event,
                unencoded: letter.is_unencoded,
                destination: letter.destination.clone(),
            };
            serde_json::to_writer(&mut text, &stored)?;
            text.push(b'\n');
        }
        self.append(&text)?;
        self.0.kept.add(letters.len() as u64);
        Ok(())
    }

    fn append(&self, text: &[u8]) -> io::Result<()> {
        qd_os::private::create_dir_all(&self.0.dir)?;
        let directory = self.lock()?;
        let (path, previous) = (self.path("jsonl"), self.path("1.jsonl"));
        let mut len = fs::metadata(&path).map_or(0, |meta| meta.len());
        if len > 0 && len + text.len() as u64 > self.0.max {
            if previous.exists() {
                return Err(io::Error::new(
                    io::ErrorKind::StorageFull,
                    "dead letter storage is full",
                ));
            }
            fs::rename(&path, previous)?;
            len = 0;
        }
        let mut file = qd_os::private::options().create(true).append(true).open(&path)?;
        if let Err(error) = file.write_all(text).and_then(|()| file.sync_data()) {
            let _no_partial_line = file.set_len(len);
            return Err(error);
        }
        if len == 0 { directory.0.sync_all() } else { Ok(()) }
    }

    /// Takes all letters for a replay, including those of a replay that was interrupted. A running sink starts new files.
    ///
    /// # Errors
    /// If another replay is running, or a file cannot be read or has an invalid line. The letters then stay on disk.
    pub fn claim(&self) -> io::Result<ClaimedLetters> {
        let mut claimed = ClaimedLetters {
            letters: Vec::new(),
            paths: Vec::new(),
            _only_replay: None,
        };
        if !self.0.dir.try_exists()? {
            return Ok(claimed);
        }
        let lock = qd_os::private::options()
            .create(true)
            .append(true)
            .open(self.path("replay.lock"))?;
        lock.try_lock()
            .map_err(|_| io::Error::other("another replay is running"))?;
        claimed._only_replay = Some(LockGuard(lock));
        let mut numbers = Vec::new();
        let prefix = format!("{}.replay-", self.0.name);
        for entry in fs::read_dir(&self.0.dir)? {
            let name = entry?.file_name();
            let number = name
                .to_str()
                .and_then(|name| name.strip_prefix(&prefix)?.strip_suffix(".jsonl"));
            numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
        }
        numbers.sort_unstable();
        let numbered = |number: u64| self.path(&format!("replay-{number}.jsonl"));
        let directory = self.lock()?;
        for path in [self.path("1.jsonl"), self.path("jsonl")]
            .into_iter()
            .filter(|path| path.exists())
        {
            let number = numbers.last().map_or(1, |last| last + 1);
            fs::rename(path, numbered(number))?;
            numbers.push(number);
        }
        drop(directory);
        for path in numbers.into_iter().map(numbered) {
            for (index, line) in BufReader::new(File::open(&path)?).split(b'\n').enumerate() {
                let line = line?;
                if line.trim_ascii().is_empty() {
                    continue;
                }
                let letter = serde_json::from_slice(&line).ok().and_then(StoredLetter::into_letter);
                let invalid = || {
                    io::Error::other(format!(
                        "{}:{}: invalid dead letter: correct or delete the line",
                        path.display(),
                        index + 1
                    ))
                };
                claimed.letters.push(letter.ok_or_else(invalid)?);
            }
            claimed.paths.push(path);
        }
        Ok(claimed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::{Globals, LogSchema, ProxySettings, Telemetry};

    fn cx(dir: &std::path::Path) -> Context {
        Context {
            id: "a/../b".into(),
            globals: Arc::new(Globals {
                data_dir: dir.to_owned(),
                timezone: None,
                log_schema: LogSchema::default(),
                hostname: "here".into(),
                proxy: Arc::new(ProxySettings::default()),
            }),
            telemetry: Telemetry::new(),
            log: crate::InternalLog::new(),
            aborted: Arc::new(AtomicBool::new(false)),
        }
    }

    fn letter(n: usize) -> DeadLetter {
        DeadLetter {
            reason: "400 Bad Request".to_owned(),
            event: [format!("line {n} \"\u{1b}[31m\n").as_bytes(), &b"\xff"[..n % 2]].concat(),
            is_unencoded: n == 0,
            destination: (n == 1).then(|| "table".into()),
        }
    }

    #[test]
    fn full_files_lose_nothing_and_a_replay_makes_room() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx(dir.path());
        let dead = DeadLetters::bounded(&cx, 400);
        let stored: Vec<DeadLetter> = (0..20)
            .map(letter)
            .take_while(|letter| dead.store(std::slice::from_ref(letter)).is_ok())
            .collect();
        assert_eq!(dead.store(&[letter(0)]).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(
            cx.telemetry.counter("component_dead_letter_events_total").get(),
            stored.len() as u64
        );
        for name in ["a%2F%2E%2E%2Fb.1.jsonl", "a%2F%2E%2E%2Fb.jsonl"] {
            assert!((200..=400).contains(&fs::metadata(dir.path().join(FOLDER).join(name)).unwrap().len()));
        }
        let interrupted = dead.claim().unwrap();
        assert_eq!(interrupted.letters, stored);
        assert!(dead.claim().unwrap_err().to_string().contains("another replay"));
        dead.store(&[letter(7)]).unwrap();
        drop(interrupted);
        let again = dead.claim().unwrap();
        assert_eq!(again.letters, [stored, vec![letter(7)]].concat());
        again.remove().unwrap();
        assert_eq!(dead.claim().unwrap().letters, []);
    }

    #[test]
    fn a_letter_of_the_first_format_is_read_and_damage_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let dead = DeadLetters::new(&cx(dir.path()));
        let line = r#"{"time":"2026-01-01T00:00:00.000Z","component":"a","reason":"400","bytes":"ff00"}"#;
        fs::create_dir(dead.directory()).unwrap();
        fs::write(dead.path("jsonl"), format!("{line}\n")).unwrap();
        assert_eq!(dead.claim().unwrap().letters[0].event, [0xff, 0]);
        fs::write(dead.path("jsonl"), format!("{line}\n{{\"ti")).unwrap();
        assert!(dead.claim().unwrap_err().to_string().contains("replay-2.jsonl:2"));
    }
}
