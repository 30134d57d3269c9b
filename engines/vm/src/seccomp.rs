//! Seccomp filters for a machine's threads.
//!
//! A guest that compromises a vCPU or device thread cannot open files or start programs. A forbidden call fails with
//! `EPERM` rather than killing the process, which also hosts the session. A filter applies to the calling thread for
//! its whole lifetime.

use std::collections::BTreeMap;

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule, TargetArch,
};

/// Calls that every thread needs: memory, locks, events and exit.
const COMMON: &[libc::c_long] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_close,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_madvise,
    libc::SYS_brk,
    libc::SYS_futex,
    libc::SYS_sched_yield,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_getrandom,
    libc::SYS_getpid,
    libc::SYS_gettid,
    libc::SYS_tgkill,
    // musl sends signals to threads with this.
    libc::SYS_tkill,
    libc::SYS_rt_sigreturn,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigaction,
    libc::SYS_sigaltstack,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_set_robust_list,
    libc::SYS_exit,
];

/// I/O on open files, taps and sockets, and new vsock connections.
const DEVICES: &[libc::c_long] = &[
    libc::SYS_readv,
    libc::SYS_preadv,
    libc::SYS_pwritev,
    libc::SYS_pwritev2,
    libc::SYS_lseek,
    libc::SYS_fsync,
    libc::SYS_fdatasync,
    libc::SYS_epoll_wait,
    libc::SYS_epoll_pwait,
    libc::SYS_epoll_ctl,
    libc::SYS_accept4,
    libc::SYS_connect,
    libc::SYS_shutdown,
    libc::SYS_sendmsg,
    libc::SYS_sendto,
    libc::SYS_recvfrom,
    libc::SYS_getsockopt,
    libc::SYS_fcntl,
];

/// `KVM_RUN`, `KVM_GET_REGS`, `KVM_TRANSLATE` and `TUNSETOFFLOAD`.
const VCPU_IOCTLS: &[u64] = &[0xae80, 0x8090_ae81, 0xc018_ae85, 0x4004_54d0];
/// `TUNSETOFFLOAD` and `FIONBIO`.
const DEVICE_IOCTLS: &[u64] = &[0x4004_54d0, 0x5421];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Vcpu,
    Devices,
}

fn program(role: Role) -> Result<BpfProgram, seccompiler::BackendError> {
    let (more, ioctls) = match role {
        Role::Vcpu => (&[][..], VCPU_IOCTLS),
        Role::Devices => (DEVICES, DEVICE_IOCTLS),
    };
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> = COMMON.iter().chain(more).map(|n| (*n, Vec::new())).collect();
    let only = |value: &u64| {
        let is = SeccompCondition::new(1, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, *value)?;
        SeccompRule::new(vec![is])
    };
    rules.insert(libc::SYS_ioctl, ioctls.iter().map(only).collect::<Result<_, _>>()?);
    let argument = |index, op, value: libc::c_int| {
        let is = SeccompCondition::new(index, SeccompCmpArgLen::Dword, op, value.unsigned_abs().into())?;
        SeccompRule::new(vec![is]).map(|rule| vec![rule])
    };
    // No new executable memory, and no sockets but vsock's unix ones.
    for call in [libc::SYS_mmap, libc::SYS_mprotect] {
        rules.insert(
            call,
            argument(2, SeccompCmpOp::MaskedEq(libc::PROT_EXEC.unsigned_abs().into()), 0)?,
        );
    }
    if role == Role::Devices {
        rules.insert(libc::SYS_socket, argument(0, SeccompCmpOp::Eq, libc::AF_UNIX)?);
    }
    let no = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    SeccompFilter::new(rules, no, SeccompAction::Allow, TargetArch::x86_64)?.try_into()
}

/// Installs the filter on the calling thread. Fails if seccomp is unavailable, as in some sandboxes.
pub(crate) fn restrict(role: Role) -> Result<(), String> {
    let program = program(role).map_err(|e| e.to_string())?;
    seccompiler::apply_filter(&program).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restricted_thread_opens_no_files() {
        for role in [Role::Vcpu, Role::Devices] {
            let said = std::thread::spawn(move || {
                restrict(role)?;
                let connected = std::net::TcpStream::connect(std::net::SocketAddr::from(([127, 0, 0, 1], 1)));
                assert_eq!(connected.unwrap_err().kind(), std::io::ErrorKind::PermissionDenied);
                let room = vec![1u8; 1 << 22];
                Ok::<_, String>((room.len(), std::fs::File::open("/etc/passwd").map_err(|e| e.kind())))
            });
            match said.join().unwrap() {
                Ok((n, opened)) => assert_eq!(
                    (n, opened.unwrap_err()),
                    (1 << 22, std::io::ErrorKind::PermissionDenied)
                ),
                Err(e) => assert!(!e.is_empty()),
            }
            assert!(
                std::fs::File::open("/etc/passwd").is_ok(),
                "other threads are as they were"
            );
        }
    }
}
