//! Other processes: their IDs, their `/proc/PID/stat`, and signals to their groups.

use std::{borrow::Cow, fs, io, path::Path};

use rustix::process::{Pid, Signal, kill_process_group};

const FIRST_FIELD: usize = Field::Parent as usize;
const FIELD_COUNT: usize = Field::StackStart as usize - FIRST_FIELD + 1;

/// A numeric field of a `stat` file, numbered as in `proc_pid_stat(5)`. Times are in hundredths of a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// The parent's ID, or 0 for the first process of a PID namespace.
    Parent = 4,
    /// The process group's ID.
    Group = 5,
    /// The session's ID.
    Session = 6,
    /// The controlling terminal's device number, or 0.
    Terminal = 7,
    /// The ID of the terminal's foreground process group, or -1.
    ForegroundGroup = 8,
    /// The kernel's `PF_*` flags.
    Flags = 9,
    /// The number of page faults that needed I/O.
    MajorFaults = 12,
    /// CPU time in user mode.
    UserTime = 14,
    /// CPU time in kernel mode.
    SystemTime = 15,
    /// CPU time of reaped children in user mode.
    ChildrenUserTime = 16,
    /// CPU time of reaped children in kernel mode.
    ChildrenSystemTime = 17,
    /// The nice value, from -20 to 19.
    Nice = 19,
    /// The number of threads.
    Threads = 20,
    /// The start time since boot, which distinguishes a process from a later one with its ID.
    StartTime = 22,
    /// Virtual memory in bytes.
    VirtualSize = 23,
    /// Resident memory in pages.
    ResidentPages = 24,
    /// The address at which the program's code starts.
    CodeStart = 26,
    /// The address at which the program's code ends.
    CodeEnd = 27,
    /// The address of the bottom of the stack.
    StackStart = 28,
}

/// The `stat` file of a process or thread.
#[derive(Debug)]
pub struct Stat<'a> {
    /// The command name, with invalid UTF-8 replaced. It may contain spaces, parentheses and newlines.
    pub name: Cow<'a, str>,
    /// The state, such as `R`, `S` or `Z`.
    pub state: char,
    numbers: [Option<i64>; FIELD_COUNT],
}

impl<'a> Stat<'a> {
    /// Parses a `stat` file or its start. Allocates only if the name is invalid UTF-8.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let start = bytes.iter().position(|byte| *byte == b'(')?;
        let end = bytes.iter().rposition(|byte| *byte == b')')?;
        let mut words = str::from_utf8(&bytes[end + 1..]).ok()?.split_ascii_whitespace();
        Some(Self {
            name: String::from_utf8_lossy(bytes.get(start + 1..end)?),
            state: words.next()?.chars().next()?,
            numbers: std::array::from_fn(|_| words.next()?.parse().ok()),
        })
    }

    /// Reads the process that has this ID now.
    #[must_use]
    pub fn read(pid: u32) -> Option<Self> {
        Stat::parse(&fs::read(format!("/proc/{pid}/stat")).ok()?).map(Stat::into_owned)
    }

    /// Copies the name, so that the parsed bytes can be dropped.
    #[must_use]
    pub fn into_owned(self) -> Stat<'static> {
        let Self { name, state, numbers } = self;
        let name = Cow::Owned(name.into_owned());
        Stat { name, state, numbers }
    }

    /// Returns a field, or `None` if it is missing or does not fit `T`.
    #[must_use]
    pub fn get<T: TryFrom<i64>>(&self, field: Field) -> Option<T> {
        self.numbers[field as usize - FIRST_FIELD]?.try_into().ok()
    }

    /// Returns the CPU time in user and kernel mode, in hundredths of a second.
    #[must_use]
    pub fn cpu_ticks(&self) -> Option<u64> {
        Some(self.get::<u64>(Field::UserTime)? + self.get::<u64>(Field::SystemTime)?)
    }

    /// Returns whether the process is neither stopped nor dead.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !matches!(self.state, 'T' | 't' | 'Z' | 'X')
    }
}

/// Converts a process ID for a system call. Returns `None` for 0 and for numbers that would turn negative.
#[must_use]
pub fn to_pid(number: u32) -> Option<Pid> {
    Pid::from_raw(number.try_into().ok()?)
}

/// Returns this process's group, or `None` if its leader is outside this PID namespace. rustix's `getpgrp` is unsound there.
#[must_use]
#[allow(unsafe_code, reason = "calls the C library")]
pub fn own_group() -> Option<Pid> {
    // SAFETY: the function takes no arguments and cannot fail.
    Pid::from_raw(unsafe { libc::getpgrp() })
}

/// Returns whether this process is in a terminal's foreground group.
#[must_use]
pub fn is_foreground(terminal: impl std::os::fd::AsFd) -> bool {
    own_group().is_some_and(|group| rustix::termios::tcgetpgrp(terminal) == Ok(group))
}

/// Lists the entries of a directory such as `/proc` or `/proc/PID/fd` whose names are numbers, in the kernel's order.
///
/// # Errors
/// As [`fs::read_dir`].
pub fn numbered_entries(directory: &Path) -> io::Result<impl Iterator<Item = u32> + use<>> {
    let entries = fs::read_dir(directory)?.map_while(Result::ok);
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

/// Lists the IDs of all visible processes. The list is empty without `/proc`.
pub fn pids() -> impl Iterator<Item = u32> {
    numbered_entries(Path::new("/proc")).into_iter().flatten()
}

/// Signals a process group, unless it has ended or belongs to another user.
///
/// Call this before the leader is reaped, since the ID may be reused afterwards.
pub fn signal_group(leader: Pid, signal: Signal) {
    let _ended_or_denied = kill_process_group(leader, signal);
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read,
        os::unix::process::{CommandExt, ExitStatusExt},
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn fields_have_the_numbers_of_the_manual() {
        let numbers = Vec::from_iter((4..=52).map(|number| number.to_string()));
        let text = format!("1 (init) S {}\n", numbers.join(" "));
        let stat = Stat::parse(text.as_bytes()).unwrap();
        let fields = [Field::Parent, Field::StartTime, Field::StackStart];
        assert_eq!(fields.map(|field| stat.get(field)), [Some(4), Some(22), Some(28)]);
        assert_eq!(stat.cpu_ticks(), Some(14 + 15));
        assert!(matches!(stat.name, Cow::Borrowed("init")));
    }

    #[test]
    fn a_name_may_contain_anything() {
        let stat = Stat::parse(b"7 (a) R 9 (\n\xff) ) T 1 7").unwrap();
        assert_eq!((&*stat.name, stat.state), ("a) R 9 (\n\u{fffd}) ", 'T'));
        assert_eq!(stat.get(Field::Parent), Some(1));
        assert!(!stat.is_active());
    }

    #[test]
    fn missing_and_unfitting_fields_are_none() {
        let stat = Stat::parse(b"7 () S 300 x 5 0 -1").unwrap();
        assert_eq!(stat.get(Field::ForegroundGroup), Some(-1));
        for field in [Field::Parent, Field::Group, Field::ForegroundGroup, Field::Flags] {
            assert_eq!(stat.get::<u8>(field), None, "{field:?}");
        }
        for text in ["", "7 (qd", "7 (qd)", "7 ) S ("] {
            assert!(Stat::parse(text.as_bytes()).is_none(), "{text}");
        }
    }

    #[test]
    fn invalid_ids_are_not_converted() {
        assert_eq!([0, 7, u32::MAX].map(to_pid), [None, Pid::from_raw(7), None]);
    }

    #[test]
    fn a_child_is_listed_and_its_whole_group_is_signalled() {
        let mut child = Command::new("sh")
            .args(["-c", "sleep 600 & echo; wait"])
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut output = child.stdout.take().unwrap();
        output.read_exact(&mut [0]).unwrap();
        let (stat, is_listed) = (Stat::read(child.id()), pids().any(|pid| pid == child.id()));
        signal_group(Pid::from_child(&child), Signal::KILL);
        // The pipe closes only when `sleep` has ended too.
        assert_eq!(output.read(&mut [0]).unwrap(), 0);
        assert_eq!(child.wait().unwrap().signal(), Some(9));
        assert!(is_listed);
        let ids = [Field::Parent, Field::Group].map(|field| stat.as_ref()?.get(field));
        assert_eq!(ids, [Some(std::process::id()), Some(child.id())]);
    }
}
