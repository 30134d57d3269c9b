//! Sets the executable's linker options.
//!
//! Relocations are packed where `src/entry.rs` or the C library can apply them, so that each start reads 5 MB less.
//! `qd lint` intercepts ruff's writes through three wrapped functions of the C library
//! (`engines/lint/cli/src/intercept.rs`).

use std::{env, path::Path, process::Command};

/// The first glibc that supports `DT_RELR`.
const MIN_GLIBC: (u32, u32) = (2, 36);

const ENTRY_SOURCE: &str = "src/entry.rs";
const OWN_ENTRY: &str = "-Wl,-e,qd_start";
/// Options of lld that leave the relative relocations to our entry point.
const OWN_RELOCATION: &str = "-Wl,-e,qd_start,--pack-dyn-relocs=relr,--use-android-relr-tags";

/// Returns whether a small program with our entry point links and runs, with this build's compiler and flags.
fn supports_own_relocation() -> Option<bool> {
    let program = Path::new(&env::var_os("OUT_DIR")?).join("entry");
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.args(["--edition=2024", ENTRY_SOURCE, "-o"]).arg(&program);
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.arg(format!("-Clink-arg={OWN_RELOCATION}"));
    Some(rustc.output().ok()?.status.success() && Command::new(program).output().ok()?.status.success())
}

fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut numbers = text.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={ENTRY_SOURCE}");
    let target = env::var("TARGET").unwrap_or_default();
    let is_native = env::var("HOST").is_ok_and(|host| host == target);
    let is_native_glibc = is_native && target.ends_with("-linux-gnu");
    let packed = (is_native_glibc && glibc_version() >= Some(MIN_GLIBC)).then_some("-Wl,-z,pack-relative-relocs");
    let start = match target.as_str() {
        "x86_64-unknown-linux-musl" => Some(OWN_ENTRY),
        "x86_64-unknown-linux-gnu" if is_native && supports_own_relocation() == Some(true) => Some(OWN_RELOCATION),
        _ => packed,
    };
    for (program, option) in [("qd", start), ("qd-collector", packed)] {
        option.inspect(|option| println!("cargo::rustc-link-arg-bin={program}={option}"));
    }
    // The collector is copied to every host, and its symbols would add a third to its size.
    println!("cargo::rustc-link-arg-bin=qd-collector=-Wl,--strip-all");
    if env::var_os("CARGO_FEATURE_LINT").is_some() {
        let is_glibc = env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|name| name == "gnu");
        let open = if is_glibc { "open64" } else { "open" };
        println!("cargo::rustc-link-arg-bin=qd=-Wl,--wrap={open},--wrap=write,--wrap=close");
    }
}
