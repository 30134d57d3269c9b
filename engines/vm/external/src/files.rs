//! Bounded reads of logs, definitions and disk images.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use qd_os::{
    blocking::check_responds,
    mount_table::{self, MountEntry},
};
use rustix::fs::{Mode, OFlags};

const MAX_FILE_BYTES: u64 = 8 << 20;
const TAIL_BYTES: u64 = 64 << 10;
/// The time for which a hung mount is left alone. Each check of it blocks a thread.
const HUNG_MOUNT_BACKOFF: Duration = Duration::from_secs(3600);

/// Opens a regular file. Opening a device or a pipe could have effects, so the type is checked first.
pub(crate) fn open(path: impl AsRef<Path>) -> io::Result<File> {
    let pin = qd_os::socket::SocketPin::open(path.as_ref())?;
    if !fs::metadata(pin.proc_path())?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(pin.proc_path(), flags, Mode::empty())?.into())
}

pub(crate) fn read_lossy(reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(4096);
    reader.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_lossy(open(path)?)
}

/// Returns the end of a log.
pub(crate) fn tail(file: File) -> io::Result<String> {
    last_bytes(file, TAIL_BYTES)
}

pub(crate) fn last_bytes(mut file: File, count: u64) -> io::Result<String> {
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(count)))?;
    read_lossy(file.take(count))
}

pub(crate) fn modified(path: impl AsRef<Path>) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
}

/// Lists the files with an extension. A missing directory has none.
pub(crate) fn list(directory: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let paths = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.flatten().map(|entry| entry.path()),
    };
    Ok(paths
        .filter(|path| path.extension() == Some(extension.as_ref()))
        .collect())
}

/// Removes escape sequences and control characters from console output. A terminal would respond to old queries in it.
#[must_use]
pub fn plain_text(output: &str) -> String {
    let (mut text, mut chars) = (String::new(), output.chars());
    while let Some(c) = chars.next() {
        if c == '\x1b' && chars.next() == Some('[') {
            chars.find(|c| ('@'..='~').contains(c));
        } else if !c.is_control() || c == '\n' || c == '\t' {
            text.push(c);
        }
    }
    text
}

/// Redacts a definition, including the forms in which only QEMU and libvirt write secrets.
pub(crate) fn redact(definition: &str) -> String {
    let mut spans = qd_redact::Redactor::configured().find(definition.as_bytes());
    for (key, end) in [
        ("passwd='", '\''),
        ("password=", ','),
        (",data=", '\n'),
        ("\"data\":\"", '"'),
        (":key=", ','),
    ] {
        for start in definition.match_indices(key).map(|(at, _)| at + key.len()) {
            let rest = &definition[start..];
            spans.push(start..start + rest.find([end, '\n']).unwrap_or(rest.len()));
        }
    }
    qd_redact::replace_text(definition, &qd_redact::merge(spans)).into_owned()
}

/// The inode, length and modification time of a file.
type FileVersion = (u64, u64, SystemTime);

/// Values that are derived from files, and kept until those change.
#[derive(Debug, Default)]
pub(crate) struct FileCache<T> {
    current: HashMap<PathBuf, (FileVersion, T)>,
    previous: HashMap<PathBuf, (FileVersion, T)>,
}

impl<T: Clone> FileCache<T> {
    pub(crate) fn get(&mut self, path: &Path, load: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let file = fs::metadata(path)?;
        let version = (file.ino(), file.len(), file.modified()?);
        let cached = self.previous.remove(path).filter(|(known, _)| *known == version);
        let value = cached.map_or_else(load, |(_, value)| Ok(value))?;
        self.current.insert(path.to_owned(), (version, value.clone()));
        Ok(value)
    }

    /// Drops the values that the last scan did not use.
    pub(crate) fn start_scan(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

/// A guard against remote file systems that hang.
#[derive(Debug, Default)]
pub(crate) struct RemoteMounts {
    /// The mount points, which are read once in a scan.
    points: Option<Vec<PathBuf>>,
    hung_since: HashMap<PathBuf, Instant>,
}

impl RemoteMounts {
    pub(crate) fn start_scan(&mut self) {
        self.points = None;
        self.hung_since.retain(|_, since| since.elapsed() < HUNG_MOUNT_BACKOFF);
    }

    pub(crate) fn responds(&mut self, path: &str) -> bool {
        let points = self.points.get_or_insert_with(|| {
            let remote = mount_table::read().into_iter().filter(MountEntry::is_remote);
            remote.map(|mount| mount.point).collect()
        });
        let Some(point) = points.iter().rfind(|point| Path::new(path).starts_with(point)) else {
            return true;
        };
        if !self.hung_since.contains_key(point) && check_responds(point).is_err() {
            self.hung_since.insert(point.clone(), Instant::now());
        }
        !self.hung_since.contains_key(point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replayed_output_has_no_queries() {
        assert_eq!(plain_text("\x1b[1;32mok\x1b[0m\r\n/ # \x1b[6n\x05"), "ok\n/ # ");
    }

    #[test]
    fn definitions_have_no_secrets() {
        for text in [
            "<graphics type='vnc' passwd='plum jam'/>",
            "-object secret,id=a,data=plum,,jam",
            r#"-object {"qom-type":"secret","data":"plum"}"#,
            "-spice port=1,password=plum",
            "rbd:pool/a:id=b:key=plum",
        ] {
            assert!(
                !redact(text).contains("plum") && !redact(text).contains("jam"),
                "{text}"
            );
        }
    }
}
