//! The causes of storage faults: the disk that failed, and the process that locks an image.

use crate::{Guest, depth::QUERY_TIMEOUT, files, model::StorageFault, monitor::Connection, process, qemu};

/// Returns the first failed disk and its status in the output of `info block`.
fn failed_drive(output: &str) -> Option<(&str, &str)> {
    let (before, status) = output.split_once("  I/O status:")?;
    let heading = before
        .lines()
        .rfind(|it| it.starts_with(|c: char| !c.is_whitespace()))?;
    Some((heading.split([' ', ':']).next()?, status))
}

/// Queries the manager of a guest that an I/O error has paused.
pub(crate) fn failed_request(guest: &Guest) -> Option<StorageFault> {
    let access = &guest.access;
    let output;
    let (disk, status) = if let Some(virsh) = &access.virsh {
        output = virsh
            .run(&["--readonly", "domblkerror", guest.uuid.as_ref()?], QUERY_TIMEOUT)
            .ok()?;
        output.split_once(": ")?
    } else {
        output = Connection::open(&access.monitors, access.process.as_ref()?, QUERY_TIMEOUT)
            .ok()?
            .hmp("info block")
            .ok()?;
        failed_drive(&output)?
    };
    Some(StorageFault::Request {
        disk: disk.trim().to_owned(),
        is_full: matches!(status.lines().next()?.trim(), "nospace" | "no space"),
    })
}

/// Finds a process that locks an image. `/proc/locks` has no pid for QEMU's kind of lock.
pub(crate) fn lock(image: &str) -> StorageFault {
    let path = std::fs::canonicalize(image).unwrap_or_else(|_| image.into());
    let holds = |pid: &u32| {
        let is_locked = |fd| files::read(format!("/proc/{pid}/fdinfo/{fd}")).is_ok_and(|it| it.contains("\nlock:"));
        process::descriptors(*pid).is_ok_and(|mut all| all.any(|(fd, target)| target == path && is_locked(fd)))
    };
    StorageFault::Lock {
        image: image.to_owned(),
        holder: qd_os::process::pids().find(holds).map(qemu::label),
    }
}
