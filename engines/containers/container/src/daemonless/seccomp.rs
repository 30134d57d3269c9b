//! The seccomp profile: an allow list for x86-64 and aarch64 and their 32-bit programs.
//!
//! A privileged call fails with `EPERM` unless the container has its capability. Any call that is not named here fails
//! with `ENOSYS`, so that a C library falls back to an older one. Runtimes skip names that an architecture lacks.

use serde_json::{Value, json};

use crate::daemonless::spec::words;

const ALLOWED: &[&str] = &[
    // Files and descriptors.
    "access cachestat chdir chmod chown close close_range copy_file_range creat dup dup2 dup3 faccessat faccessat2 \
     fadvise64 fallocate fanotify_mark fchdir fchmod fchmodat fchmodat2 fchown fchownat fcntl fdatasync flock fstat \
     fstatfs fsync ftruncate futimesat getcwd getdents getdents64 ioctl lchown link linkat lseek lstat mkdir mkdirat \
     mknod mknodat name_to_handle_at newfstatat open openat openat2 pipe pipe2 pread64 preadv preadv2 pwrite64 \
     pwritev pwritev2 read readahead readlink readlinkat readv rename renameat renameat2 rmdir sendfile splice stat \
     statfs statx symlink symlinkat sync sync_file_range syncfs tee truncate umask unlink unlinkat utime utimensat \
     utimes vmsplice write writev fgetxattr flistxattr fremovexattr fsetxattr getxattr lgetxattr listxattr llistxattr \
     lremovexattr lsetxattr removexattr setxattr",
    // Events and asynchronous I/O.
    "epoll_create epoll_create1 epoll_ctl epoll_pwait epoll_pwait2 epoll_wait eventfd eventfd2 inotify_add_watch \
     inotify_init inotify_init1 inotify_rm_watch io_cancel io_destroy io_getevents io_pgetevents io_setup io_submit \
     poll ppoll pselect6 select",
    // Memory.
    "brk madvise map_shadow_stack membarrier memfd_create memfd_secret mincore mlock mlock2 mlockall mmap mprotect \
     mremap mseal msync munlock munlockall munmap pkey_alloc pkey_free pkey_mprotect remap_file_pages",
    // Processes, threads and scheduling.
    "arch_prctl execve execveat exit exit_group fork futex futex_requeue futex_wait futex_waitv futex_wake \
     get_robust_list get_thread_area getcpu getpgid getpgrp getpid getppid getpriority getrandom getrlimit getrusage \
     getsid gettid ioprio_get ioprio_set modify_ldt pidfd_open prctl prlimit64 process_mrelease process_vm_readv \
     process_vm_writev ptrace restart_syscall rseq sched_get_priority_max sched_get_priority_min sched_getaffinity \
     sched_getattr sched_getparam sched_getscheduler sched_rr_get_interval sched_setaffinity sched_setattr \
     sched_setparam sched_setscheduler sched_yield set_robust_list set_thread_area set_tid_address setpgid \
     setpriority setrlimit setsid sysinfo times uname vfork wait4 waitid",
    // Credentials and sandboxes.
    "capget capset getegid geteuid getgid getgroups getresgid getresuid getuid landlock_add_rule \
     landlock_create_ruleset landlock_restrict_self seccomp setfsgid setfsuid setgid setgroups setregid setresgid \
     setresuid setreuid setuid",
    // Signals and time.
    "adjtimex alarm clock_adjtime clock_getres clock_gettime clock_nanosleep getitimer gettimeofday kill nanosleep \
     pause pidfd_send_signal rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend \
     rt_sigtimedwait rt_tgsigqueueinfo setitimer sigaltstack signalfd signalfd4 tgkill time timer_create timer_delete \
     timer_getoverrun timer_gettime timer_settime timerfd_create timerfd_gettime timerfd_settime tkill",
    // Sockets and IPC.
    "accept accept4 bind connect getpeername getsockname getsockopt listen recvfrom recvmmsg recvmsg sendmmsg sendmsg \
     sendto setsockopt shutdown socketpair mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedsend mq_unlink \
     msgctl msgget msgrcv msgsnd semctl semget semop semtimedop shmat shmctl shmdt shmget",
    // 32-bit programs.
    "_llseek _newselect arm_fadvise64_64 arm_sync_file_range cacheflush chown32 clock_getres_time64 clock_gettime64 \
     clock_nanosleep_time64 fadvise64_64 fchown32 fcntl64 fstat64 fstatat64 fstatfs64 ftruncate64 futex_time64 \
     getegid32 geteuid32 getgid32 getgroups32 getresgid32 getresuid32 getuid32 ipc lchown32 lstat64 mmap2 \
     ppoll_time64 pselect6_time64 recv rt_sigtimedwait_time64 send sendfile64 set_tls setfsgid32 setfsuid32 setgid32 \
     setgroups32 setregid32 setresgid32 setresuid32 setreuid32 setuid32 sigprocmask sigreturn socketcall stat64 \
     statfs64 timer_gettime64 timer_settime64 timerfd_gettime64 timerfd_settime64 truncate64 ugetrlimit \
     utimensat_time64 waitpid mq_timedreceive_time64 mq_timedsend_time64 recvmmsg_time64 sched_rr_get_interval_time64 \
     semtimedop_time64",
];

/// Calls and the capabilities of which one is needed. Those without any are always refused.
const PRIVILEGED: &[(&str, &str)] = &[
    (
        "fanotify_init fsconfig fsmount fsopen fspick mount mount_setattr move_mount open_tree quotactl quotactl_fd \
         setdomainname sethostname setns umount umount2 unshare",
        "SYS_ADMIN",
    ),
    ("bpf", "SYS_ADMIN BPF"),
    ("perf_event_open", "SYS_ADMIN PERFMON"),
    ("syslog", "SYS_ADMIN SYSLOG"),
    ("open_by_handle_at", "DAC_READ_SEARCH"),
    ("reboot", "SYS_BOOT"),
    ("chroot", "SYS_CHROOT"),
    ("delete_module finit_module init_module", "SYS_MODULE"),
    ("get_mempolicy mbind set_mempolicy", "SYS_NICE"),
    ("acct", "SYS_PACCT"),
    ("kcmp pidfd_getfd process_madvise", "SYS_PTRACE"),
    ("ioperm iopl", "SYS_RAWIO"),
    ("clock_settime settimeofday", "SYS_TIME"),
    ("vhangup", "SYS_TTY_CONFIG"),
    (
        "add_key kexec_file_load kexec_load keyctl pivot_root request_key swapoff swapon userfaultfd",
        "",
    ),
];

/// The `CLONE_NEW*` flags that `clone` accepts.
const NAMESPACE_FLAGS: u64 = 0x7e02_0000;
/// Linux and 32-bit Linux, each also with `UNAME26`, and the query.
const PERSONALITIES: [u64; 5] = [0, 8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// Returns the `linux.seccomp` object for capabilities that are named without `CAP_`.
pub(crate) fn profile(capabilities: &[&str]) -> Value {
    let (mut allowed, mut refused) = (
        Vec::from_iter(ALLOWED.iter().flat_map(|group| words(group))),
        Vec::new(),
    );
    for (calls, needed) in PRIVILEGED {
        let is_allowed = words(needed).iter().any(|name| capabilities.contains(name));
        (if is_allowed { &mut allowed } else { &mut refused }).extend(words(calls));
    }
    let allow_if = |call: &str, op: &str, value: u64| {
        let condition = json!({"index": 0, "op": op, "value": value, "valueTwo": 0});
        json!({"names": [call], "action": "SCMP_ACT_ALLOW", "args": [condition]})
    };
    let mut rules = Vec::from(PERSONALITIES.map(|value| allow_if("personality", "SCMP_CMP_EQ", value)));
    // Virtual machine sockets are not confined by any namespace.
    rules.push(allow_if("socket", "SCMP_CMP_NE", libc::AF_VSOCK as u64));
    if capabilities.contains(&"SYS_ADMIN") {
        allowed.extend(["clone", "clone3"]);
    } else {
        // The flags of `clone3` are in memory, where a filter cannot read them. It is left to fail with `ENOSYS`.
        rules.push(allow_if("clone", "SCMP_CMP_MASKED_EQ", NAMESPACE_FLAGS));
    }
    rules.push(json!({"names": allowed, "action": "SCMP_ACT_ALLOW"}));
    rules.push(json!({"names": refused, "action": "SCMP_ACT_ERRNO", "errnoRet": libc::EPERM}));
    let architectures = if cfg!(target_arch = "aarch64") {
        ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]
    } else {
        ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"]
    };
    json!({
        "defaultAction": "SCMP_ACT_ERRNO",
        "defaultErrnoRet": libc::ENOSYS,
        "architectures": architectures,
        "syscalls": rules,
    })
}
