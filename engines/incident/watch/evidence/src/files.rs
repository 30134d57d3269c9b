//! Lists the open files of a process.

use std::io;

use qd_inspect::ProcessDir;

/// The descriptors of one process that are examined. Servers open their logs and locks early.
const MAX_DESCRIPTORS: usize = 256;

/// Returns the first descriptors of a process with their targets.
pub(crate) fn descriptors(pid: u32) -> io::Result<Vec<(u32, String)>> {
    ProcessDir::new(pid).descriptors(MAX_DESCRIPTORS)
}
