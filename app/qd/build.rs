//! Sets the executable's linker options.
//!
//! Relocations are packed where the C library can apply them, so that each start reads 5 MB less.

use std::{env, process::Command};

/// The first glibc that supports `DT_RELR`.
const MIN_GLIBC: (u32, u32) = (2, 36);

fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut numbers = text.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let target = env::var("TARGET").unwrap_or_default();
    let is_native = env::var("HOST").is_ok_and(|host| host == target);
    if is_native && target.ends_with("-linux-gnu") && glibc_version() >= Some(MIN_GLIBC) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    // The collector is copied to every host, and its symbols would add a third to its size.
    println!("cargo::rustc-link-arg-bin=qd-collector=-Wl,--strip-all");
}
