//! Builds the guest's init with the C compiler that also links Rust programs.
//!
//! If the compiler cannot target x86-64, the init is empty and preparing an image fails at run time.

use std::{env, path::PathBuf, process::Command};

const FLAGS: &str = "-m64 -std=gnu11 -Os -Wall -Wextra -Wno-unused-command-line-argument -ffreestanding \
    -fno-stack-protector -fno-pic -fno-pie -fno-asynchronous-unwind-tables -fno-ident -mgeneral-regs-only -nostdlib \
    -static -no-pie -Wl,--build-id=none -Wl,-z,noexecstack -Wl,-z,max-page-size=4096 -s";

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=init.c");
    println!("cargo::rerun-if-env-changed=CC");
    let init = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("init");
    if env::var("CARGO_CFG_TARGET_ARCH").as_deref() != Ok("x86_64") {
        return std::fs::write(init, "");
    }
    // `CC` may have a wrapper and arguments, such as `ccache gcc`.
    let cc = env::var("CC").unwrap_or_else(|_| "cc".to_owned());
    let compiler = || {
        let mut words = cc.split_whitespace();
        let mut command = Command::new(words.next().unwrap_or("cc"));
        command.args(words);
        command
    };
    let macros = compiler().args(["-m64", "-dM", "-E", "init.c"]).output();
    if !macros.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("__x86_64__")) {
        println!("cargo::warning=skipping the init of images: `{cc}` cannot target x86-64");
        return std::fs::write(init, "");
    }
    let output = compiler()
        .args(FLAGS.split_whitespace())
        .args(["init.c", "-o"])
        .arg(init)
        .output()?;
    let level = if output.status.success() { "warning" } else { "error" };
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        println!("cargo::{level}={line}");
    }
    Ok(())
}
