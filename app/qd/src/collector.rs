//! `qd-collector`: the part of qd that `qd fleet` copies to a host, without any screen.

#[cfg(target_env = "musl")]
mod allocator;
mod backtrace;
#[cfg(all(target_arch = "x86_64", target_env = "musl"))]
mod memory;

#[allow(unsafe_code, reason = "no thread has started")]
fn main() -> std::process::ExitCode {
    // SAFETY: this is the only thread.
    unsafe {
        backtrace::disable_for_errors();
        #[cfg(target_env = "musl")]
        allocator::configure();
    }
    let arguments = std::env::args_os().skip(1);
    // It takes the command line of `qd collector`, so that a host's qd and a copy are called alike.
    qd_fleet_collector::main(
        arguments
            .skip_while(|word| word == qd_fleet_collector::COMMAND)
            .collect(),
    )
}
