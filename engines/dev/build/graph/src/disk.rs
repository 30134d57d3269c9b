//! Root-relative paths, atomic writes and checksummed records.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, ErrorKind, Write},
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};
use serde::{Serialize, de::DeserializeOwned};

/// The state of one checkout, relative to its root.
pub(crate) const STATE_DIRECTORY: &str = ".qd/build/v1";
/// The subdirectory of the cache directory for this format version.
pub(crate) const STORE_NAME: &str = "qd-v1";
const MAGIC: &[u8; 4] = b"qdb1";
/// The private-use characters from here on stand for the bytes of a name that is not UTF-8.
const RAW_BYTE_BASE: u32 = 0x10_FE00;

/// Returns whether entries of this name are never inputs or outputs of a glob.
pub(crate) fn is_reserved(name: &str) -> bool {
    matches!(name, ".git" | ".qd" | STORE_NAME)
}

/// Returns whether a path stays below the root and has only one spelling.
pub(crate) fn is_normal(path: &str) -> bool {
    !path.contains('\0') && path.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

/// Returns whether `path` is `directory` or lies below it.
pub(crate) fn is_within(path: &str, directory: &str) -> bool {
    directory.is_empty()
        || path
            .strip_prefix(directory)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Splits a path into its directory, which is empty for the root, and its name.
pub(crate) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

pub(crate) fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() {
        name.to_owned()
    } else {
        [directory, name].join("/")
    }
}

/// Returns a path in `directory` that only a wildcard matches, to test whether a rule covers all its entries.
pub(crate) fn any_child(directory: &str) -> String {
    join(directory, "\u{1}")
}

/// Returns the directories above a path, outermost first, without the root.
pub(crate) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

fn raw_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(RAW_BYTE_BASE)?)
        .ok()
        .filter(|byte| !byte.is_ascii())
}

/// Converts a name to text. [`resolve`] reverses it.
pub(crate) fn name_to_string(name: &OsStr) -> String {
    let encode = |byte: u8| char::from_u32(u32::from(byte) + if byte.is_ascii() { 0 } else { RAW_BYTE_BASE });
    match name.to_str() {
        Some(text) if text.is_ascii() || text.chars().all(|character| raw_byte(character).is_none()) => text.to_owned(),
        _ => name.as_bytes().iter().copied().filter_map(encode).collect(),
    }
}

/// Returns the location of a root-relative path.
pub(crate) fn resolve(root: &Path, path: &str) -> PathBuf {
    if path.is_ascii() {
        return root.join(path);
    }
    let decode = |character: char| raw_byte(character).map_or_else(|| character.to_string().into(), |byte| vec![byte]);
    root.join(OsString::from_vec(path.chars().flat_map(decode).collect()))
}

/// Fails if `directory` or one above it is a symbolic link.
pub(crate) fn check_no_links(root: &Path, directory: &str) -> io::Result<()> {
    match parents(directory)
        .chain([directory])
        .find(|path| !path.is_empty() && resolve(root, path).is_symlink())
    {
        Some(link) => Err(io::Error::other(format!("{link} is a symbolic link"))),
        None => Ok(()),
    }
}

/// Returns a function that adds the operation and its object to an error.
pub(crate) fn context(operation: &str, object: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {operation} {object}: {error}"))
}

/// Returns an error for damaged data.
pub(crate) fn corrupt(message: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message.into())
}

/// Turns the absence of a file into `None`.
pub(crate) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// Removes a file, a link or a directory tree, if it exists.
pub(crate) fn remove_all(path: &Path) -> io::Result<()> {
    match optional(path.symlink_metadata())? {
        Some(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

/// Creates subdirectories that only their owner can read, in a directory that git ignores.
pub(crate) fn create_private(directory: &Path, names: &[&str]) -> io::Result<()> {
    for name in names {
        qd_os::private::create_dir_all(directory.join(name))?;
    }
    let rules = directory.join(".gitignore");
    if rules.metadata().is_ok_and(|metadata| metadata.len() > 0) {
        Ok(())
    } else {
        fs::write(rules, "*\n")
    }
}

/// A unique path that is removed when the guard is dropped.
pub(crate) struct TempPath(pub(crate) PathBuf);

impl TempPath {
    /// Chooses a name in the subdirectory `tmp`, and creates nothing.
    pub(crate) fn new(directory: &Path) -> Self {
        use std::hash::{BuildHasher, RandomState};
        Self(directory.join(format!("tmp/{:016x}", RandomState::new().hash_one(std::process::id()))))
    }

    pub(crate) fn directory(directory: &Path) -> io::Result<Self> {
        let path = Self::new(directory);
        fs::create_dir(&path.0).map(|()| path)
    }
}

impl Drop for TempPath {
    fn drop(&mut self) {
        let _ = remove_all(&self.0);
    }
}

/// Replaces the file `name` in a state or cache directory.
pub(crate) fn write_atomic(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let staged = TempPath::new(directory);
    File::create_new(&staged.0)?.write_all(bytes)?;
    fs::rename(&staged.0, directory.join(name))
}

/// Serializes a record after the magic number, its length and its checksum.
pub(crate) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let body = postcard::to_vec(value).map_err(io::Error::other)?;
    Ok([
        MAGIC.as_slice(),
        &(body.len() as u64).to_le_bytes(),
        &seahash::hash(&body).to_le_bytes(),
        &body,
    ]
    .concat())
}

/// Returns the first record, or a prefix of its fields, and the bytes after it. Returns `None` if it is damaged.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (length, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    (seahash::hash(body) == u64::from_le_bytes(*checksum)).then(|| Some((postcard::from_bytes(body).ok()?, rest)))?
}

/// Reads a file of one record. Returns `None` if it is missing or damaged.
pub(crate) fn read_record<T: DeserializeOwned>(path: &Path) -> Option<T> {
    Some(decode(&fs::read(path).ok()?)?.0)
}

pub(crate) fn nanoseconds(seconds: i64, fraction: i64) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(fraction)
}

/// Returns the time in nanoseconds.
pub(crate) fn now(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    nanoseconds(time.tv_sec, time.tv_nsec)
}

/// Returns a time that separates the timestamps of earlier writes from those of later ones. Waits for one kernel tick.
pub(crate) fn timestamp_barrier() -> i64 {
    let barrier = now(ClockId::Realtime);
    for _ in (0..50).take_while(|_| now(ClockId::RealtimeCoarse) <= barrier) {
        std::thread::sleep(Duration::from_millis(1));
    }
    barrier
}
