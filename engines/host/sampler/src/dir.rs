//! Cheap reads of the kernel's text files, and helpers to parse them.

use std::{
    ffi::CStr,
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
    str::FromStr,
};

use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, RawDir, Stat},
    io::{self, Errno},
    path::Arg,
};

const CHUNK_SIZE: usize = 16 * 1024;
const MAX_FILE_SIZE: usize = 16 << 20;
const DIRECTORY_FLAGS: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// A directory that paths are resolved in. If it could not be opened, every operation returns that error.
pub(crate) struct Dir(io::Result<OwnedFd>);

impl Dir {
    pub(crate) fn open(path: &Path) -> Self {
        Self(fs::open(path, DIRECTORY_FLAGS, Mode::empty()))
    }

    pub(crate) fn fd(&self) -> io::Result<BorrowedFd<'_>> {
        self.0.as_ref().map(AsFd::as_fd).map_err(|error| *error)
    }

    pub(crate) fn is_procfs(&self) -> bool {
        self.fd()
            .and_then(fs::fstatfs)
            .is_ok_and(|info| info.f_type == fs::PROC_SUPER_MAGIC)
    }

    pub(crate) fn child(&self, path: impl Arg) -> io::Result<Self> {
        Ok(Self(Ok(fs::openat(self.fd()?, path, DIRECTORY_FLAGS, Mode::empty())?)))
    }

    pub(crate) fn file(&self, path: impl Arg) -> io::Result<OwnedFd> {
        fs::openat(self.fd()?, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
    }

    pub(crate) fn stat(&self, path: impl Arg) -> io::Result<Stat> {
        fs::statat(self.fd()?, path, AtFlags::empty())
    }

    pub(crate) fn link(&self, path: impl Arg) -> io::Result<String> {
        Ok(lossy(fs::readlinkat(self.fd()?, path, Vec::new())?.into_bytes()))
    }

    /// Reads a file to its end, or a little beyond `limit` bytes.
    pub(crate) fn head(&self, path: impl Arg, limit: usize) -> io::Result<Vec<u8>> {
        read(&self.file(path)?, limit, false)
    }

    pub(crate) fn bytes(&self, path: impl Arg) -> io::Result<Vec<u8>> {
        self.head(path, MAX_FILE_SIZE)
    }

    /// Reads a table, which the kernel returns a page at a time.
    pub(crate) fn table(&self, path: impl Arg) -> io::Result<String> {
        self.bytes(path).map(lossy)
    }

    /// Reads a file that the kernel formats as a whole, which saves the read that finds its end.
    pub(crate) fn text(&self, path: impl Arg) -> io::Result<String> {
        read(&self.file(path)?, MAX_FILE_SIZE, true).map(lossy)
    }

    pub(crate) fn number<T: FromStr>(&self, path: impl Arg) -> Option<T> {
        self.text(path).ok()?.trim().parse().ok()
    }

    /// Calls `visit` with each entry of a subdirectory, apart from `.` and `..`, until it returns false.
    pub(crate) fn list(&self, path: impl Arg, mut visit: impl FnMut(&CStr, FileType) -> bool) -> io::Result<()> {
        let mut buffer = [MaybeUninit::uninit(); CHUNK_SIZE];
        let mut entries = RawDir::new(self.file(path)?, &mut buffer);
        while let Some(entry) = entries.next() {
            let entry = entry?;
            if !matches!(entry.file_name().to_bytes(), b"." | b"..") && !visit(entry.file_name(), entry.file_type()) {
                break;
            }
        }
        Ok(())
    }

    /// Returns up to `limit` entries of a subdirectory whose names are numbers.
    pub(crate) fn numbered_entries(&self, path: impl Arg, limit: usize) -> io::Result<Vec<u32>> {
        let mut numbers = Vec::new();
        self.list(path, |name, _| {
            numbers.extend(name.to_str().ok().and_then(|name| name.parse::<u32>().ok()));
            numbers.len() < limit
        })?;
        Ok(numbers)
    }
}

fn read(file: &OwnedFd, limit: usize, ends_at_short_read: bool) -> io::Result<Vec<u8>> {
    let mut chunk = [MaybeUninit::<u8>::uninit(); CHUNK_SIZE];
    let mut content = Vec::new();
    while content.len() <= limit {
        let filled = match io::read(file, &mut chunk) {
            Err(Errno::INTR) => continue,
            result => result?.0,
        };
        content.extend_from_slice(filled);
        if filled.is_empty() || (ends_at_short_read && filled.len() < CHUNK_SIZE) {
            break;
        }
    }
    Ok(content)
}

pub(crate) fn lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

pub(crate) fn is_denied(error: Errno) -> bool {
    matches!(error, Errno::ACCESS | Errno::PERM)
}

/// Returns the first number of each named line, in lines such as `name 12` or `Name: 12 kB`.
pub(crate) fn values<const N: usize>(text: &str, names: [&str; N]) -> [Option<u64>; N] {
    names.map(|name| line_after(text, name)?.split_ascii_whitespace().next()?.parse().ok())
}

/// Returns the rest of the line that starts with the word `name`.
pub(crate) fn line_after<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut from = 0;
    loop {
        let start = from + memchr::memmem::find(text.as_bytes().get(from..)?, name.as_bytes())?;
        from = start + name.len();
        if (start == 0 || text.get(..start)?.ends_with('\n'))
            && let Some(rest) = text.get(from..)?.strip_prefix([' ', '\t', ':'])
        {
            return rest.lines().next();
        }
    }
}

/// Parses the first `N` words of `text`. A word that is missing or invalid is `None`.
pub(crate) fn numbers<const N: usize>(text: &str) -> [Option<u64>; N] {
    let mut words = text.split_ascii_whitespace();
    [(); N].map(|()| words.next()?.parse().ok())
}

/// Returns the value of the word `name=value` in a line.
pub(crate) fn assigned<T: FromStr>(line: &str, name: &str) -> Option<T> {
    let mut words = line.split_ascii_whitespace();
    words
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))?
        .parse()
        .ok()
}

/// Returns the number in a link target such as `socket:[4026]`.
pub(crate) fn bracketed_inode(target: &str, kind: &str) -> Option<u64> {
    target
        .strip_prefix(kind)?
        .strip_prefix(":[")?
        .strip_suffix(']')?
        .parse()
        .ok()
}
