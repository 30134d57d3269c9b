//! `qd-collector`: the part of qd that `qd fleet` copies to a host, without any screen.

mod backtrace;
#[cfg(all(target_arch = "x86_64", target_env = "musl"))]
mod memory;

/// musl's allocator takes one global lock, which the engines' threads would contend for.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[allow(unsafe_code, reason = "no thread has started")]
fn main() -> std::process::ExitCode {
    // SAFETY: this is the only thread.
    unsafe { backtrace::disable_for_errors() };
    let arguments = std::env::args_os().skip(1);
    // It takes the command line of `qd collector`, so that a host's qd and a copy are called alike.
    qd_fleet_collector::main(
        arguments
            .skip_while(|word| word == qd_fleet_collector::COMMAND)
            .collect(),
    )
}
