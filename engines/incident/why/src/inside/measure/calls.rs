//! Classifies a thread's state, system call and kernel stack.

use crate::inside::observation::{Activity, StorageWait};

/// The call in which a thread is, before its descriptor is looked up.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Call {
    Known(Activity),
    /// `accept` or `epoll_wait`.
    Events,
    /// `poll` with its number of descriptors, or `select`.
    Poll(Option<u64>),
    /// A futex without a timeout, which is either a lock or the wait for work.
    Parked,
    WaitChild,
    Read(u32),
    Write(u32),
    /// A write to a pipe, terminal or unix datagram socket.
    Output(u32),
    Lock(u32),
    Storage(StorageWait, Option<u32>),
    #[default]
    Other,
}

/// Replaces the calls that only older architectures have with their successors.
fn modern(number: libc::c_long) -> libc::c_long {
    #[cfg(target_arch = "x86_64")]
    match number {
        libc::SYS_poll => return libc::SYS_ppoll,
        libc::SYS_select => return libc::SYS_pselect6,
        libc::SYS_epoll_wait => return libc::SYS_epoll_pwait,
        _ => {}
    }
    number
}

/// Parses the `syscall` file of a thread.
fn parse(syscall: &str) -> Option<Call> {
    let mut words = syscall.split_whitespace();
    let number = modern(words.next()?.parse().ok()?);
    let mut argument = || u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok();
    let (first, second, third, fourth) = (argument()?, argument()?, argument()?, argument()?);
    let fd = first as u32;
    Some(match number {
        libc::SYS_accept | libc::SYS_accept4 | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2 => Call::Events,
        libc::SYS_nanosleep | libc::SYS_clock_nanosleep => Call::Known(Activity::Sleep),
        libc::SYS_pselect6 if first == 0 => Call::Known(Activity::Sleep),
        libc::SYS_ppoll if second == 0 => Call::Known(Activity::Sleep),
        libc::SYS_pselect6 => Call::Poll(None),
        libc::SYS_ppoll => Call::Poll(Some(second)),
        libc::SYS_wait4 | libc::SYS_waitid => Call::WaitChild,
        libc::SYS_read
        | libc::SYS_readv
        | libc::SYS_pread64
        | libc::SYS_preadv
        | libc::SYS_recvfrom
        | libc::SYS_recvmsg
        | libc::SYS_connect
        | libc::SYS_getdents64 => Call::Read(fd),
        libc::SYS_write
        | libc::SYS_writev
        | libc::SYS_pwrite64
        | libc::SYS_pwritev
        | libc::SYS_sendto
        | libc::SYS_sendmsg => Call::Write(fd),
        libc::SYS_fsync | libc::SYS_fdatasync => Call::Storage(StorageWait::Sync, Some(fd)),
        libc::SYS_flock => Call::Lock(fd),
        libc::SYS_fcntl if matches!(second as i32, libc::F_SETLKW | libc::F_OFD_SETLKW) => Call::Lock(fd),
        libc::SYS_semop | libc::SYS_semtimedop => Call::Known(Activity::Mutex),
        libc::SYS_futex if fourth == 0 => match (second as i32 & libc::FUTEX_CMD_MASK, third) {
            // glibc marks a contended mutex with 2. Its condition variables and semaphores use the other operation.
            (libc::FUTEX_WAIT, 2) | (libc::FUTEX_LOCK_PI, _) => Call::Known(Activity::Mutex),
            (libc::FUTEX_WAIT_BITSET, _) => Call::Parked,
            _ => Call::Other,
        },
        _ => Call::Other,
    })
}

/// Classifies a thread. `kernel` has the names of the functions in which it waits.
pub(super) fn classify(state: char, syscall: &str, kernel: &str) -> Call {
    let is_in = |names: &str| names.split(' ').any(|name| kernel.contains(name));
    let call = parse(syscall).unwrap_or_default();
    let fd = match call {
        Call::Read(fd) | Call::Write(fd) | Call::Storage(_, Some(fd)) => Some(fd),
        _ => None,
    };
    match (state, call) {
        ('R', _) => Call::Known(Activity::Running),
        ('T' | 't', _) => Call::Known(Activity::Stopped),
        (_, Call::Lock(fd)) => Call::Lock(fd),
        _ if is_in("rpc_wait nfs_") => Call::Storage(StorageWait::Nfs, fd),
        _ if is_in("request_wait_answer fuse_get_req fuse_simple fuse_lock") => Call::Storage(StorageWait::Fuse, fd),
        _ if is_in("over_high do_swap_page filemap_fault try_to_free_ mem_cgroup_oom") => Call::Known(Activity::Paging),
        _ if is_in("wait_for_partner fifo_open") => Call::Known(Activity::FifoOpen),
        _ if is_in("percpu_rwsem_wait") && is_in("_write") && !is_in("cgroup") => {
            Call::Storage(StorageWait::Frozen, fd)
        }
        (_, Call::Write(fd)) if matches!(fd, 1 | 2) && state == 'S' || is_in("pipe_w unix_wait_for_peer") => {
            Call::Output(fd)
        }
        ('D', Call::Read(_) | Call::Write(_)) if !is_in("pipe_ sock_") => Call::Storage(StorageWait::Transfer, fd),
        ('D', Call::Other) if is_in("io_schedule folio_wait wait_on_ jbd2 xfs_ ext4_ btrfs_ blk_") => {
            Call::Storage(StorageWait::Transfer, None)
        }
        (_, call) => call,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_classified_by_their_arguments_and_stack() {
        for (state, number, arguments, kernel, expected) in [
            (
                'S',
                libc::SYS_futex,
                "0x10 0x80 0x2 0x0",
                "",
                Call::Known(Activity::Mutex),
            ),
            ('S', libc::SYS_futex, "0x10 0x189 0x0 0x0", "", Call::Parked),
            ('S', libc::SYS_futex, "0x10 0x80 0x0 0x0", "", Call::Other),
            (
                'S',
                libc::SYS_pselect6,
                "0x0 0x0 0x0 0x0",
                "",
                Call::Known(Activity::Sleep),
            ),
            ('S', libc::SYS_fcntl, "0xa 0x7 0x0 0x0", "", Call::Lock(10)),
            (
                'S',
                libc::SYS_write,
                "0x5 0x0 0x0 0x0",
                "anon_pipe_write",
                Call::Output(5),
            ),
            (
                'D',
                libc::SYS_fsync,
                "0x5 0x0 0x0 0x0",
                "jbd2",
                Call::Storage(StorageWait::Sync, Some(5)),
            ),
            (
                'D',
                -1,
                "0x1 0x2",
                "folio_wait_bit do_swap_page",
                Call::Known(Activity::Paging),
            ),
            ('D', libc::SYS_clone, "0x0 0x0 0x0 0x0", "kernel_clone", Call::Other),
        ] {
            assert_eq!(classify(state, &format!("{number} {arguments}"), kernel), expected);
        }
    }
}
