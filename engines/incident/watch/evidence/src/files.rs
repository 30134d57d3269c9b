//! The released names of readers that are now in [`qd_inspect`].

use std::{
    fs::{File, Metadata},
    io,
};

use qd_host_model::Process;
pub use qd_inspect::files::{is_remote, modified, open_regular};
use qd_inspect::{ProcessDir, access::Permissions};

/// The descriptors of one process that are examined. Servers open their logs and locks early.
const MAX_DESCRIPTORS: usize = 256;

/// Returns the first descriptors of a process with their targets.
pub(crate) fn descriptors(pid: u32) -> io::Result<Vec<(u32, String)>> {
    ProcessDir::new(pid).descriptors(MAX_DESCRIPTORS)
}

/// Returns the target of a link in `/proc/PID`.
pub fn proc_link(pid: u32, name: &str) -> Option<String> {
    ProcessDir::new(pid).link(name)
}

/// Returns the content of a file below /proc/PID, which is empty if it is unreadable.
pub fn proc_text(pid: u32, name: &str) -> String {
    ProcessDir::new(pid).text(name)
}

/// Returns whether a file's mode lets a process read it. [`Permissions::may_be_read_for`] also considers its ACL.
#[must_use]
pub fn is_accessible(process: &Process, info: &Metadata) -> bool {
    Permissions::from_mode(info).may_be_read_for(process)
}

/// Resolves a path as a process does, also through absolute links in a container. The result cannot be read.
pub fn resolve(pid: u32, path: &str) -> io::Result<File> {
    ProcessDir::new(pid).resolve(path)
}

/// Reads a regular file as a process sees it. Fails if it is longer than `limit`.
pub fn read_as(pid: u32, path: &str, limit: u64) -> io::Result<Vec<u8>> {
    ProcessDir::new(pid).read_file(path, limit)
}
