//! File stamps, and the conditions under which an unchanged stamp proves unchanged contents.

use std::os::fd::{AsFd, AsRawFd};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::Stat;
use serde::{Deserialize, Serialize};

/// A file changed within this many nanoseconds may change again without a new timestamp.
const TOO_FRESH: i128 = 2_000_000_000;

/// The metadata that identifies one version of a file on a device.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Stamp {
    pub(crate) inode: u64,
    pub(crate) size: u64,
    /// Nanoseconds since 1970.
    pub(crate) modified: i128,
    /// The ctime, in nanoseconds since 1970.
    pub(crate) changed: i128,
}

/// Bytes of a stamp as it is stored.
pub(crate) const STORED: usize = 8 + 8 + 12 + 12;

impl Stamp {
    #[allow(clippy::unnecessary_cast, clippy::useless_conversion)]
    pub(crate) fn new(stat: &Stat) -> Stamp {
        let time = |seconds, nanos| i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
        Stamp {
            inode: stat.st_ino as u64,
            size: u64::try_from(stat.st_size).unwrap_or(0),
            modified: time(stat.st_mtime as i64, stat.st_mtime_nsec as u64),
            changed: time(stat.st_ctime as i64, stat.st_ctime_nsec as u64),
        }
    }

    /// Whether the file changed so shortly before `now` (nanoseconds since 1970) that it may change again unseen.
    pub(crate) fn is_fresh(&self, now: i128) -> bool {
        self.changed >= now - TOO_FRESH || self.modified > now
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.extend(self.inode.to_le_bytes());
        to.extend(self.size.to_le_bytes());
        for time in [self.modified, self.changed] {
            // Twelve bytes are enough for 10^12 years.
            to.extend(&time.to_le_bytes()[..12]);
        }
    }

    pub(crate) fn get(bytes: &[u8; STORED]) -> Stamp {
        let word = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(word)
        };
        let time = |at: usize| {
            let sign = if bytes[at + 11] & 0x80 == 0 { 0 } else { 0xFF };
            let mut time = [sign; 16];
            time[..12].copy_from_slice(&bytes[at..at + 12]);
            i128::from_le_bytes(time)
        };
        Stamp {
            inode: word(0),
            size: word(8),
            modified: time(16),
            changed: time(28),
        }
    }
}

/// Nanoseconds since 1970.
pub(crate) fn now() -> i128 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| i128::try_from(d.as_nanos()).unwrap_or(i128::MAX))
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Writers {
    None,
    Some,
    /// Leases are unavailable.
    Unknown,
}

/// The `fcntl` command that sets the lease-break signal. It has this value on all supported architectures.
const F_SETSIG: libc::c_int = 10;

/// Checks whether any process has the file open or mapped for writing. Writes through a map update no timestamp and
/// raise no event, but the kernel grants a read lease only if there is no writer.
#[allow(unsafe_code)]
pub(crate) fn writers(file: impl AsFd) -> Writers {
    let file = file.as_fd().as_raw_fd();
    // SAFETY: these `fcntl` commands take an integer and access no memory, and the borrowed descriptor is open. A
    // process that opens the file for writing meanwhile waits until the lease is released, and we get SIGURG, which is
    // ignored by default.
    let result = unsafe {
        if libc::fcntl(file, F_SETSIG, libc::SIGURG) == -1 {
            return Writers::Unknown;
        }
        let result = libc::fcntl(file, libc::F_SETLEASE, libc::F_RDLCK);
        if result != -1 {
            libc::fcntl(file, libc::F_SETLEASE, libc::F_UNLCK);
        }
        result
    };
    if result != -1 {
        return Writers::None;
    }
    match std::io::Error::last_os_error().raw_os_error() {
        Some(libc::EAGAIN) => Writers::Some,
        _ => Writers::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn stamps_come_back() {
        for (modified, changed) in [(0, 0), (-5, 7), (1_800_000_000_123_456_789, -1)] {
            let stamp = Stamp {
                inode: u64::MAX - 3,
                size: 12,
                modified,
                changed,
            };
            let mut bytes = Vec::new();
            stamp.put(&mut bytes);
            assert_eq!(Stamp::get(&bytes.try_into().unwrap()), stamp);
        }
    }

    #[test]
    fn a_change_just_before_is_fresh() {
        let stamp = |changed| Stamp {
            changed,
            ..Stamp::default()
        };
        assert!(stamp(10_000_000_000).is_fresh(11_000_000_000));
        assert!(stamp(10_000_000_000).is_fresh(12_000_000_000));
        assert!(!stamp(10_000_000_000).is_fresh(12_000_000_001));
        assert!(stamp(10_000_000_000).is_fresh(0), "the clock was set back");
    }

    #[test]
    fn writers_are_seen() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let writer = File::create(&path).unwrap();
        let reader = File::open(&path).unwrap();
        let free = writers(&reader);
        assert_ne!(free, Writers::None);
        drop(writer);
        // Where leases are not to be had, the answer is the same for both.
        assert!(writers(&reader) == Writers::None || free == Writers::Unknown);
    }
}
