//! Finds the writers that close their files at once, which a scan of descriptors misses.
//!
//! A probe receives notifications only: it opens no file and delays no writer. It needs `CAP_SYS_ADMIN` and Linux 5.9.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{CStr, CString},
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
    path::Path,
    time::{Duration, Instant},
};

use qd_inspect::files::descriptor_path;
use rustix::fs::{self, AtFlags, Mode, OFlags};

const PROBE_TIME: Duration = Duration::from_secs(2);
const READ_INTERVAL: Duration = Duration::from_millis(100);
/// A probe ends early once it has seen this many files.
const MAX_FILES: usize = 1024;
const BUFFER_SIZE: usize = 64 * 1024;
/// The offset of the directory's `file_handle` in an event, after the metadata, the record's header and the fsid.
const HANDLE_OFFSET: usize = 24 + 4 + 8;
const HANDLE_HEADER_SIZE: usize = 8;

/// The growth of one file, or of a directory through new files.
#[derive(Default)]
pub(super) struct PathGrowth {
    /// The size of the file, or of the new files.
    pub(super) size: u64,
    pub(super) byte_rate: f64,
    pub(super) file_rate: f64,
    pub(super) pids: BTreeSet<u32>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FileId {
    /// A whole `file_handle`, with the length that its header states.
    directory: Vec<u8>,
    name: CString,
}

struct Event {
    file: FileId,
    pid: u32,
    is_creation: bool,
}

/// Watches the file system at `mount` for [`PROBE_TIME`], and returns what grew, by path.
pub(super) fn probe(mount: &Path) -> Option<BTreeMap<String, PathGrowth>> {
    // The mount point is not held open, which would prevent unmounting it.
    let open_root = || fs::open(mount, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok();
    let group = subscribe(&open_root()?)?;
    let started = Instant::now();
    let mut buffer = vec![0; BUFFER_SIZE];
    // The first writer of each file, and the size then unless the file is new.
    let mut files: BTreeMap<FileId, (u32, Option<u64>)> = BTreeMap::new();
    while started.elapsed() < PROBE_TIME && files.len() < MAX_FILES {
        std::thread::sleep(READ_INTERVAL);
        let length = rustix::io::read(&group, &mut buffer[..]).unwrap_or(0);
        let (root, mut rest) = (open_root()?, &buffer[..length]);
        while let Some(event) = next_event(&mut rest) {
            files.entry(event.file).or_insert_with_key(|file| {
                let size = || file.inspect(&root).map_or(0, |(_, size)| size);
                (event.pid, (!event.is_creation).then(size))
            });
        }
    }
    let (seconds, root) = (started.elapsed().as_secs_f64(), open_root()?);
    let mut found: BTreeMap<String, PathGrowth> = BTreeMap::new();
    for (file, (pid, first_size)) in files {
        let Some((directory, size)) = file.inspect(&root) else {
            continue;
        };
        let directory = std::fs::read_link(descriptor_path(&directory)).ok()?;
        let name = first_size.map(|_| file.name.to_string_lossy()).unwrap_or_default();
        let growth = found.entry(directory.join(&*name).display().to_string()).or_default();
        growth.size = growth.size.saturating_add(size);
        growth.byte_rate += size.saturating_sub(first_size.unwrap_or(0)) as f64 / seconds;
        growth.file_rate += f64::from(first_size.is_none()) / seconds;
        growth.pids.insert(pid);
    }
    Some(found)
}

fn next_event(rest: &mut &[u8]) -> Option<Event> {
    let word = |bytes: &[u8], offset: usize| Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?));
    let event;
    (event, *rest) = rest.split_at_checked(word(rest, 0)? as usize)?;
    let handle_size = HANDLE_HEADER_SIZE + word(event, HANDLE_OFFSET)? as usize;
    let (handle, name) = event.get(HANDLE_OFFSET..)?.split_at_checked(handle_size)?;
    Some(Event {
        file: FileId {
            directory: handle.to_vec(),
            name: CStr::from_bytes_until_nul(name).ok()?.to_owned(),
        },
        pid: word(event, 20)?,
        is_creation: u64::from_ne_bytes(*event.get(8..)?.first_chunk()?) & libc::FAN_CREATE != 0,
    })
}

#[allow(unsafe_code)]
fn subscribe(root: &OwnedFd) -> Option<OwnedFd> {
    let flags = libc::FAN_CLASS_NOTIF | libc::FAN_CLOEXEC | libc::FAN_NONBLOCK | libc::FAN_REPORT_DFID_NAME;
    let (action, mask) = (
        libc::FAN_MARK_ADD | libc::FAN_MARK_FILESYSTEM,
        libc::FAN_CREATE | libc::FAN_CLOSE_WRITE,
    );
    // SAFETY: a result that is not negative is a new descriptor, and the path may be null.
    unsafe {
        let fd = libc::fanotify_init(flags, 0);
        let group = (fd >= 0).then(|| OwnedFd::from_raw_fd(fd))?;
        (libc::fanotify_mark(fd, action, mask, root.as_raw_fd(), std::ptr::null()) == 0).then_some(group)
    }
}

impl FileId {
    /// Returns its directory and the space that it occupies, if it still exists.
    #[allow(unsafe_code)]
    fn inspect(&self, root: &OwnedFd) -> Option<(OwnedFd, u64)> {
        let flags = libc::O_PATH | libc::O_CLOEXEC;
        // SAFETY: the kernel only reads the handle, which is whole. A result that is not negative is a new descriptor.
        let directory = unsafe {
            let fd = libc::syscall(
                libc::SYS_open_by_handle_at,
                root.as_raw_fd(),
                self.directory.as_ptr(),
                flags,
            );
            (fd >= 0).then(|| OwnedFd::from_raw_fd(fd as i32))?
        };
        let stat = fs::statat(&directory, &self.name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
        Some((directory, u64::try_from(stat.st_blocks).ok()?.saturating_mul(512)))
    }
}
