//! The linker's wrappers of `open`, `write` and `close`. They pass ruff's rewrites of files to [`rewrite`].
//!
//! This is the only code of lint that other commands of qd run. There, a wrapper tests `EXCEPTIONS`, which is never
//! set, and jumps to the C library. Add nothing before that test: signal handlers and forked children call these too.
//!
//! The hook is in the linker because ruff calls `std::fs` directly, from private modules. A seccomp filter would cover
//! only one process, but cannot be installed under qemu-user or Rosetta. Nothing restores a backup after `SIGKILL`.

#![allow(unsafe_code, reason = "the wrappers have the C library's interface")]

use std::{
    ffi::{CStr, OsStr, c_char, c_int, c_uint, c_void},
    os::unix::ffi::OsStrExt,
};

use crate::rewrite::{self, DESCRIPTOR, EXCEPTIONS};

unsafe extern "C" {
    #[cfg_attr(target_env = "gnu", link_name = "__real_open64")]
    fn __real_open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn __real_write(descriptor: c_int, bytes: *const c_void, count: usize) -> isize;
    fn __real_close(descriptor: c_int) -> c_int;
}

/// Wraps `open`. On x86-64 and aarch64 Linux, its variadic argument is passed like a fixed one.
#[cfg_attr(target_env = "gnu", unsafe(export_name = "__wrap_open64"))]
#[cfg_attr(not(target_env = "gnu"), unsafe(export_name = "__wrap_open"))]
unsafe extern "C" fn open(name: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    // SAFETY: the caller passes a valid string.
    let real_open = move |flags| unsafe { __real_open(name, flags, mode) };
    let Some(exceptions) = EXCEPTIONS.get().filter(|_| flags & libc::O_TRUNC != 0) else {
        return real_open(flags);
    };
    // SAFETY: as above.
    let path = OsStr::from_bytes(unsafe { CStr::from_ptr(name) }.to_bytes());
    rewrite::open(path.as_ref(), flags, exceptions, real_open)
}

#[unsafe(export_name = "__wrap_write")]
unsafe extern "C" fn write(descriptor: c_int, bytes: *const c_void, count: usize) -> isize {
    if EXCEPTIONS.get().is_some()
        && DESCRIPTOR.get() == Some(descriptor)
        // SAFETY: the caller is Rust's `File`, which passes a slice.
        && let Some(result) = rewrite::write(unsafe { std::slice::from_raw_parts(bytes.cast(), count) })
    {
        return result;
    }
    // SAFETY: these are the caller's arguments.
    unsafe { __real_write(descriptor, bytes, count) }
}

#[unsafe(export_name = "__wrap_close")]
unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    if EXCEPTIONS.get().is_some() && DESCRIPTOR.get() == Some(descriptor) {
        rewrite::finish();
    }
    // SAFETY: this is the caller's argument.
    unsafe { __real_close(descriptor) }
}
