//! Network and FUSE mounts, for background threads that serve many paths and must skip those that hang.
//!
//! A mount can still hang between the check and the use. The session's thread uses [`crate::blocking`] instead.

use std::{
    fs::File,
    io::{self, Read, Seek},
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    blocking::{await_file_system, timed_out},
    mount_table::{self, MountEntry, ProcessRoots},
};

/// Generous, because a distant server is slow but usable. Only the first check of a hung mount takes this long.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a response is reused, so that a pass over many files of one mount sends one request.
const RESPONSE_LIFETIME: Duration = Duration::from_millis(200);

static TABLE: Mutex<Option<MountTable>> = Mutex::new(None);

struct MountTable {
    mountinfo: File,
    remote: Arc<[RemoteMount]>,
}

/// A mount whose file system depends on a server or daemon. Clones share one probe, so it blocks at most one thread.
#[derive(Debug, Clone)]
pub struct RemoteMount(Arc<MountState>);

#[derive(Debug)]
struct MountState {
    id: u64,
    point: PathBuf,
    probe: Mutex<Probe>,
    responded: Condvar,
}

#[derive(Debug, Clone, Copy)]
enum Probe {
    NotSent,
    Sent(Instant),
    Responded(Instant),
}

impl PartialEq for RemoteMount {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id
    }
}

impl RemoteMount {
    /// Returns the remote mount that `path` leads to, following symbolic links. It never accesses a remote mount.
    #[must_use]
    pub fn containing(path: &Path) -> Option<Self> {
        find_mount(&remote_mounts()?, path)
    }

    /// Returns the mount point.
    #[must_use]
    pub fn point(&self) -> &Path {
        &self.0.point
    }

    /// Fails with [`io::ErrorKind::TimedOut`] if the mount has not responded for two seconds.
    pub fn check(&self) -> io::Result<()> {
        let mut probe = self.0.probe.lock().unwrap_or_else(PoisonError::into_inner);
        let sent_at = match *probe {
            Probe::Sent(at) => at,
            Probe::Responded(at) if at.elapsed() < RESPONSE_LIFETIME => return Ok(()),
            // A lack of threads is no evidence against the mount.
            _ if self.start_probe().is_err() => return Ok(()),
            _ => {
                let now = Instant::now();
                *probe = Probe::Sent(now);
                now
            }
        };
        let is_pending = |probe: &mut Probe| matches!(probe, Probe::Sent(at) if *at == sent_at);
        let remaining = TIMEOUT.saturating_sub(sent_at.elapsed());
        let waited = self.0.responded.wait_timeout_while(probe, remaining, is_pending);
        let (mut probe, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if is_pending(&mut probe) {
            return Err(timed_out());
        }
        Ok(())
    }

    fn start_probe(&self) -> io::Result<()> {
        let state = Arc::clone(&self.0);
        let probe = move || {
            await_file_system(&state.point);
            *state.probe.lock().unwrap_or_else(PoisonError::into_inner) = Probe::Responded(Instant::now());
            state.responded.notify_all();
        };
        let thread = std::thread::Builder::new().name("qd-mount-probe".into());
        thread.spawn(probe).map(drop)
    }
}

/// Fails with [`io::ErrorKind::TimedOut`] if `path` leads to a remote mount that does not respond. It is cheap enough to
/// call for each file of a directory.
pub fn check(path: &Path) -> io::Result<()> {
    RemoteMount::containing(path).map_or(Ok(()), |mount| mount.check())
}

/// Returns the remote mounts. The table is read again only when the kernel reports a change.
fn remote_mounts() -> Option<Arc<[RemoteMount]>> {
    let mut guard = TABLE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(table) = guard.as_ref().filter(|table| !has_changed(&table.mountinfo)) {
        return Some(Arc::clone(&table.remote));
    }
    let mut table = match guard.take() {
        Some(table) => table,
        None => MountTable {
            mountinfo: File::open(mount_table::MOUNTINFO).ok()?,
            remote: Arc::default(),
        },
    };
    let mut text = Vec::new();
    table.mountinfo.rewind().ok()?;
    table.mountinfo.read_to_end(&mut text).ok()?;
    table.remote = parse_mountinfo(&String::from_utf8_lossy(&text), &table.remote).into();
    Some(Arc::clone(&guard.insert(table).remote))
}

fn has_changed(mountinfo: &File) -> bool {
    let mut watched = [PollFd::new(mountinfo, PollFlags::PRI)];
    poll(&mut watched, Some(&Timespec::default())) != Ok(0)
}

/// Parses the remote mounts. Those in `known` keep their probes.
fn parse_mountinfo(text: &str, known: &[RemoteMount]) -> Vec<RemoteMount> {
    let entries = mount_table::parse(text).into_iter().filter(MountEntry::needs_check);
    let mounts = entries.map(|MountEntry { id, point, .. }| {
        let same = known.iter().find(|mount| mount.0.id == id && mount.0.point == point);
        same.cloned().unwrap_or_else(|| {
            RemoteMount(Arc::new(MountState {
                id,
                point,
                probe: Mutex::new(Probe::NotSent),
                responded: Condvar::new(),
            }))
        })
    });
    mounts.collect()
}

fn find_mount(mounts: &[RemoteMount], path: &Path) -> Option<RemoteMount> {
    let (mount, _) = mount_table::resolve(mounts, RemoteMount::point, path, ProcessRoots::Skip)?;
    Some(mount.clone())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    fn mount_line(id: u64, point: &Path, kind: &str) -> String {
        let point = point.display().to_string().replace(' ', "\\040");
        format!("{id} 1 0:50 / {point} rw shared:7 - {kind} server:/export rw\n")
    }

    #[test]
    fn links_are_followed_up_to_a_remote_mount() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().canonicalize().unwrap();
        let (share, nested) = (dir.join("a share"), dir.join("a share/nested"));
        fs::create_dir(dir.join("log")).unwrap();
        symlink("../a share/shop", dir.join("log/relative")).unwrap();
        symlink(dir.join("log/relative"), dir.join("log/absolute")).unwrap();
        symlink("loop", dir.join("log/loop")).unwrap();
        let text = [
            mount_line(1, Path::new("/"), "nfs4"),
            mount_line(2, &dir.join("log"), "ext4"),
            mount_line(3, &share, "nfs4"),
            mount_line(4, &nested, "fuse.sshfs"),
        ];
        let mounts = parse_mountinfo(&text.concat(), &[]);
        let point_of = |path: &str| find_mount(&mounts, &dir.join(path)).map(|mount| mount.point().to_owned());
        for path in ["a share", "log/relative", "log/absolute/a.log", "log/../a share/a.log"] {
            assert_eq!(point_of(path).as_ref(), Some(&share), "{path}");
        }
        assert_eq!(point_of("a share/nested/a.log"), Some(nested));
        for path in ["log/a.log", "log/loop", "a shared"] {
            assert_eq!(point_of(path), None, "{path}");
        }
    }

    #[test]
    fn an_unanswered_probe_fails_until_the_mount_is_replaced() {
        let known = parse_mountinfo(&mount_line(3, Path::new("/share"), "nfs"), &[]);
        *known[0].0.probe.lock().unwrap() = Probe::Sent(Instant::now() - TIMEOUT);
        let same = parse_mountinfo(&mount_line(3, Path::new("/share"), "nfs"), &known);
        assert_eq!(same[0].check().unwrap_err().kind(), io::ErrorKind::TimedOut);
        let replaced = parse_mountinfo(&mount_line(4, Path::new("/share"), "nfs"), &known);
        assert!(matches!(*replaced[0].0.probe.lock().unwrap(), Probe::NotSent));
    }
}
