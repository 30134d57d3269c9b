//! The names of errors, signals and open flags. The numbers of the first two are the same on x86-64 and aarch64.

use qd_core::{Severity, Value};

/// Indexed by the error number. A dash stands for an unused one.
const ERRORS: &str = "ok EPERM ENOENT ESRCH EINTR EIO ENXIO E2BIG ENOEXEC EBADF ECHILD EAGAIN ENOMEM EACCES EFAULT \
    ENOTBLK EBUSY EEXIST EXDEV ENODEV ENOTDIR EISDIR EINVAL ENFILE EMFILE ENOTTY ETXTBSY EFBIG ENOSPC ESPIPE EROFS \
    EMLINK EPIPE EDOM ERANGE EDEADLK ENAMETOOLONG ENOLCK ENOSYS ENOTEMPTY ELOOP - ENOMSG EIDRM ECHRNG EL2NSYNC EL3HLT \
    EL3RST ELNRNG EUNATCH ENOCSI EL2HLT EBADE EBADR EXFULL ENOANO EBADRQC EBADSLT - EBFONT ENOSTR ENODATA ETIME ENOSR \
    ENONET ENOPKG EREMOTE ENOLINK EADV ESRMNT ECOMM EPROTO EMULTIHOP EDOTDOT EBADMSG EOVERFLOW ENOTUNIQ EBADFD \
    EREMCHG ELIBACC ELIBBAD ELIBSCN ELIBMAX ELIBEXEC EILSEQ ERESTART ESTRPIPE EUSERS ENOTSOCK EDESTADDRREQ EMSGSIZE \
    EPROTOTYPE ENOPROTOOPT EPROTONOSUPPORT ESOCKTNOSUPPORT EOPNOTSUPP EPFNOSUPPORT EAFNOSUPPORT EADDRINUSE \
    EADDRNOTAVAIL ENETDOWN ENETUNREACH ENETRESET ECONNABORTED ECONNRESET ENOBUFS EISCONN ENOTCONN ESHUTDOWN \
    ETOOMANYREFS ETIMEDOUT ECONNREFUSED EHOSTDOWN EHOSTUNREACH EALREADY EINPROGRESS ESTALE EUCLEAN ENOTNAM ENAVAIL \
    EISNAM EREMOTEIO EDQUOT ENOMEDIUM EMEDIUMTYPE ECANCELED ENOKEY EKEYEXPIRED EKEYREVOKED EKEYREJECTED";

const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
    TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// The kernel's value, which the C library defines as 0 on 64-bit systems.
const O_LARGEFILE: i32 = if cfg!(target_arch = "aarch64") {
    0o400_000
} else {
    0o100_000
};

/// Flags that include others come first.
const OPEN_FLAGS: [(i32, &str); 17] = [
    (libc::O_TMPFILE, "TMPFILE"),
    (libc::O_SYNC, "SYNC"),
    (libc::O_CREAT, "CREAT"),
    (libc::O_EXCL, "EXCL"),
    (libc::O_TRUNC, "TRUNC"),
    (libc::O_APPEND, "APPEND"),
    (libc::O_DIRECTORY, "DIRECTORY"),
    (libc::O_PATH, "PATH"),
    (libc::O_DIRECT, "DIRECT"),
    (libc::O_DSYNC, "DSYNC"),
    (libc::O_NONBLOCK, "NONBLOCK"),
    (libc::O_NOFOLLOW, "NOFOLLOW"),
    (libc::O_NOCTTY, "NOCTTY"),
    (libc::O_NOATIME, "NOATIME"),
    (libc::O_ASYNC, "ASYNC"),
    (libc::O_CLOEXEC, "CLOEXEC"),
    (O_LARGEFILE, "LARGEFILE"),
];

/// Returns the `result` field and the severity for an error number of either sign, or for 0.
pub(crate) fn outcome(error: i32) -> (Value, Severity) {
    let name = match error.unsigned_abs() {
        // The kernel's codes for an interrupted call, before it decides whether to restart it.
        512..=516 => "EINTR".into(),
        number => match ERRORS.split(' ').nth(number as usize) {
            None | Some("-") => format!("error {number}").into(),
            Some(name) => name.into(),
        },
    };
    (name, if error == 0 { Severity::Info } else { Severity::Warn })
}

pub(crate) fn signal_name(signal: i32) -> String {
    let name = usize::try_from(signal)
        .ok()
        .and_then(|number| SIGNALS.split(' ').nth(number.checked_sub(1)?));
    name.map_or_else(|| format!("SIG{signal}"), |name| format!("SIG{name}"))
}

/// Formats flags without their `O_`, as in `WRONLY|CREAT`.
pub(crate) fn open_flags(flags: u64) -> String {
    let mut text = ["RDONLY", "WRONLY", "RDWR", "ACCMODE"][flags as usize & 3].to_owned();
    let mut rest = flags & !3;
    for (flag, name) in OPEN_FLAGS.map(|(flag, name)| (flag as u64, name)) {
        if rest & flag == flag {
            rest &= !flag;
            text.extend(["|", name]);
        }
    }
    if rest != 0 {
        text += &format!("|{rest:#x}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_c_library() {
        let errors = [
            (libc::ELOOP, "ELOOP"),
            (libc::EPROTO, "EPROTO"),
            (libc::EKEYREJECTED, "EKEYREJECTED"),
            (41, "error 41"),
        ];
        for (number, name) in errors {
            assert_eq!(outcome(-number).0, name.into());
        }
        assert_eq!(
            [libc::SIGHUP, libc::SIGSYS, 34, -1].map(signal_name),
            ["SIGHUP", "SIGSYS", "SIG34", "SIG-1"]
        );
        assert_eq!(
            open_flags((libc::O_RDWR | libc::O_TMPFILE | libc::O_SYNC) as u64 | 1 << 40),
            "RDWR|TMPFILE|SYNC|0x10000000000"
        );
    }
}
