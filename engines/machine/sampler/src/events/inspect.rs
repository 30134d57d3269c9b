//! Reads a process that may end before the next sample.

use std::{fs::File, io::Read, os::unix::fs::MetadataExt, sync::Arc};

use qd_host_model::{Process, ProcessId, ProcessInfo};
use qd_inspect::{ProcessDir, cgroup::memberships, fields};
use qd_os::process::{Field, Stat};

/// The most that is read of one file, and so of a command line.
const MAX_FILE_BYTES: usize = 2048;
/// Flags in field 9 of `/proc/PID/stat`.
const PF_FORKNOEXEC: u64 = 0x40;
const PF_KTHREAD: u64 = 0x0020_0000;

/// The identity of a process.
#[derive(Debug, Clone)]
pub(crate) struct Inspection {
    pub(crate) process: Arc<Process>,
    /// Whether it has run no program of its own yet.
    pub(crate) is_fork: bool,
    /// Whether it was between two programs or ending, so that its name may be out of date.
    pub(crate) is_in_transition: bool,
}

fn read<'a>(path: &str, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let length = File::open(path).ok()?.read(buffer).ok()?;
    buffer.get(..length)
}

/// Reads the name, parent, command, user and cgroup. Reading a command line can block, so the sampler never calls this.
pub(crate) fn inspect(pid: u32) -> Option<Inspection> {
    let dir = ProcessDir::new(pid);
    let mut buffer = [0; MAX_FILE_BYTES];
    let stat = Stat::parse(read(&dir.path("stat"), &mut buffer)?)?.into_owned();
    let flags: u64 = stat.get(Field::Flags)?;

    let command = read(&dir.path("cmdline"), &mut buffer).filter(|bytes| !bytes.is_empty());
    let command = command.map(fields::command);
    let cgroups = read(&dir.path("cgroup"), &mut buffer).map(String::from_utf8_lossy);
    let paths = cgroups.iter().flat_map(|text| memberships(text)).map(|line| line.path);
    let cgroup = paths.max_by_key(|path| path.len());
    let is_unit = |name: &&str| name.ends_with(".service") || name.ends_with(".scope");
    let uid = std::fs::metadata(dir.path("")).ok().map(|directory| directory.uid());
    // The directory of a process that has ended belongs to root, so the user counts only if it was still running after.
    let has_memory = || read(&dir.path("statm"), &mut [0; 1]).is_some_and(|size| size != b"0");
    let uid = uid.filter(|uid| *uid != 0 || has_memory());
    let is_in_transition = command.is_none() && stat.state != 'Z';
    let info = ProcessInfo {
        name: stat.name.to_string(),
        uid,
        command,
        unit: cgroup
            .and_then(|path| path.rsplit('/').find(is_unit))
            .map(str::to_owned),
        cgroup: cgroup.map(Arc::from),
        is_kernel_thread: flags & PF_KTHREAD != 0,
        ..ProcessInfo::default()
    };
    let process = Process {
        id: ProcessId {
            pid,
            start_ticks: stat.get(Field::StartTime)?,
        },
        ppid: stat.get(Field::Parent)?,
        info: Arc::new(info),
        state: 'Z',
        ..Process::default()
    };
    Some(Inspection {
        process: Arc::new(process),
        is_fork: flags & PF_FORKNOEXEC != 0,
        is_in_transition,
    })
}
