//! Measures the usage of one file system. These functions can block forever.

use std::{
    io,
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
};

use qd_host_model::FilesystemUsage;
use qd_inspect::fields::numbers;
use rustix::{
    fs::{self, AtFlags, Mode, OFlags, StatxFlags},
    process::{Signal, set_parent_process_death_signal},
};

/// Calls `statfs`. Returns `None` if the path does not lead to the mount with the ID `mount_id`.
pub(super) fn measure(path: &Path, mount_id: Option<u64>) -> Option<FilesystemUsage> {
    // Unlike statfs(2) on a path, opening it with O_PATH does not trigger an automount.
    let file = fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
    if let Some(expected) = mount_id
        && let Ok(info) = fs::statx(
            &file,
            "",
            AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC,
            StatxFlags::MNT_ID,
        )
        && info.stx_mask & StatxFlags::MNT_ID.bits() != 0
        && info.stx_mnt_id != expected
    {
        return None;
    }
    let info = fs::fstatvfs(&file).ok()?;
    Some(usage([
        info.f_frsize,
        info.f_blocks,
        info.f_bfree,
        info.f_bavail,
        info.f_files,
        info.f_ffree,
    ]))
}

/// Runs `stat -f`. A thread whose request a FUSE daemon has accepted cannot be killed, and would keep this process
/// from exiting. Fails if the system refuses a process.
#[allow(unsafe_code)]
pub(super) fn measure_in_child(path: &Path) -> io::Result<Option<FilesystemUsage>> {
    let mut command = Command::new("stat");
    command
        .args(["-f", "-c", "%S %b %f %a %c %d", "--"])
        .arg(path)
        .current_dir("/");
    // SAFETY: the closure makes one system call, which is async-signal-safe.
    unsafe {
        command.pre_exec(|| set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from));
    }
    match command.stdin(Stdio::null()).stderr(Stdio::null()).output() {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
        output => Ok(output.ok().and_then(|output| parse_usage(&output.stdout))),
    }
}

fn parse_usage(output: &[u8]) -> Option<FilesystemUsage> {
    let [unit, blocks, free, available, inodes, inodes_free] = numbers(str::from_utf8(output).ok()?);
    Some(usage([
        unit?,
        blocks?,
        free?,
        available?,
        inodes.unwrap_or(0),
        inodes_free.unwrap_or(0),
    ]))
}

fn usage([unit, blocks, free, available, inodes, inodes_free]: [u64; 6]) -> FilesystemUsage {
    // A file system that allocates inodes on demand reports none, or more free ones than it has.
    let has_inodes = inodes > 0 && inodes_free <= inodes;
    FilesystemUsage {
        size: blocks.saturating_mul(unit),
        used: blocks.saturating_sub(free).saturating_mul(unit),
        available: available.saturating_mul(unit),
        inodes: has_inodes.then_some(inodes),
        inodes_free: has_inodes.then_some(inodes_free),
    }
}
