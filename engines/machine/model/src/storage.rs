//! Block devices, file systems and deleted files.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ProcessId;

/// A whole block device with its counters since boot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// The kernel's name, such as `nvme0n1`.
    pub name: String,
    /// Completed reads.
    pub reads: u64,
    /// Completed writes.
    pub writes: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub write_bytes: u64,
    /// The sum of the reads' durations.
    pub read_time: Duration,
    /// The sum of the writes' durations.
    pub write_time: Duration,
    /// The time with requests in flight.
    pub busy_time: Duration,
    /// Requests in flight.
    pub in_flight: u64,
    /// Whether it passes its I/O to other devices, so that a total must leave it out.
    pub is_stacked: bool,
}

/// The space and inodes of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct FilesystemUsage {
    /// The capacity.
    pub size: u64,
    /// The space in use.
    pub used: u64,
    /// The space that users other than root can still fill.
    pub available: u64,
    /// The number of inodes, if it is fixed.
    pub inodes: Option<u64>,
    /// Unused inodes.
    pub inodes_free: Option<u64>,
}

impl FilesystemUsage {
    /// Returns the used share in percent as `df` computes it, without the space that is reserved for root.
    #[must_use]
    pub fn used_percent(&self) -> Option<f64> {
        let usable = self.used.saturating_add(self.available);
        (usable > 0).then(|| 100.0 * self.used as f64 / usable as f64)
    }

    /// Returns the share of used inodes in percent.
    #[must_use]
    pub fn inodes_percent(&self) -> Option<f64> {
        let total = self.inodes.filter(|total| *total > 0)?;
        Some(100.0 * total.saturating_sub(self.inodes_free?) as f64 / total as f64)
    }
}

/// A mounted file system. One that is mounted in several places is listed once.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Filesystem {
    /// The mount point.
    pub mount_point: String,
    /// The device or remote path.
    pub source: String,
    /// The type, such as `ext4`.
    pub kind: String,
    /// The device number, as in `st_dev`.
    pub device: u64,
    /// Whether it is mounted read-only.
    pub is_read_only: bool,
    /// The last known usage.
    pub usage: Option<FilesystemUsage>,
    /// For how long `statfs` has not returned. The usage is then stale.
    pub unresponsive_for: Option<Duration>,
    /// While it is nearly full: processes with a file open for writing or their working directory on it, with that
    /// path and its size, largest first.
    pub writers: Vec<(ProcessId, String, u64)>,
    /// If it is mounted only in another mount namespace: the oldest process there. The mount point is as that
    /// process sees it.
    pub seen_from: Option<ProcessId>,
}

/// A deleted file whose space is held by an open descriptor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DeletedFile {
    /// The process that holds it.
    pub process: ProcessId,
    /// The descriptor.
    pub fd: u32,
    /// Its former path.
    pub path: String,
    /// The device number of its file system.
    pub device: u64,
    /// Its inode, which several holders share.
    pub inode: u64,
    /// The space that it occupies.
    pub size: u64,
}
