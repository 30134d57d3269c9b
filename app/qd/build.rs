//! How the binary is linked.

fn main() {
    let target = |part: &str| std::env::var(format!("CARGO_CFG_TARGET_{part}")).unwrap_or_default();
    // At a fixed address no page has to be changed for where the program was put: a third of what an idle process holds in
    // memory. Libraries, stacks and heaps are still put where chance wants.
    if target("OS") == "linux" && target("ENV") == "gnu" && target("ARCH") == "x86_64" {
        println!("cargo::rustc-link-arg-bins=-no-pie");
        // Code that runs together shares pages. The default linkers read the script; gold and mold do not.
        let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
        // With the many sections of an unoptimised build, the script makes linking take minutes.
        let is_optimised = std::env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
        if is_optimised && !flags.contains("link") && std::env::var_os("RUSTC_LINKER").is_none() {
            let package = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
            println!("cargo::rustc-link-arg-bins=-T{package}/order.ld");
        }
    }
    println!("cargo::rerun-if-changed=order.ld");
}
