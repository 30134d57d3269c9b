//! Errors that name the missing capability or kernel feature.

use std::{error::Error, fs, io};

use aya::{EbpfError, programs::ProgramError};

use crate::Capability;

const VERIFIER_LOG_LINES: usize = 12;

/// The reason why a probe cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The process lacks capabilities.
    #[error("permission denied: this probe needs {}", Capability::list(.0))]
    Capabilities(Vec<Capability>),
    /// The kernel or the environment lacks a feature.
    #[error("unsupported: {0}")]
    Unsupported(String),
    /// The process, cgroup, interface or file cannot be traced.
    #[error("{0}")]
    Target(String),
    /// The kernel's verifier rejected a program.
    #[error("the kernel rejected program `{program}`: {cause}; the verifier log ends with:\n{log}")]
    Rejected {
        /// The program's name.
        program: String,
        /// The error of the system call.
        cause: io::Error,
        /// The last lines of the log.
        log: String,
    },
    /// Another operation failed.
    #[error("cannot {operation}: {cause}")]
    Failed {
        /// A verb and its object.
        operation: String,
        /// The error with its causes.
        cause: String,
    },
}

impl LoadError {
    /// Describes a failed operation, such as "read map `counts`", with the chain of its causes.
    pub fn failed(operation: impl Into<String>, error: &(dyn Error + 'static)) -> Self {
        let (mut cause, mut is_denied) = (String::new(), false);
        for error in std::iter::successors(Some(error), |error| (*error).source()) {
            let text = error.to_string();
            if !cause.contains(&text) {
                cause += if cause.is_empty() { "" } else { ": " };
                cause += &text;
            }
            is_denied |= error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error) == Some(libc::EPERM);
        }
        if is_denied {
            cause += "; a seccomp filter, a security module or, before Linux 5.11, `ulimit -l` may forbid it";
        }
        let operation = operation.into();
        Self::Failed { operation, cause }
    }

    /// Describes an error of loading or attaching a program.
    pub fn from_program(program: &str, error: ProgramError) -> Self {
        match error {
            ProgramError::LoadError { io_error, verifier_log } => match log_tail(&verifier_log.to_string()) {
                _ if is_locked_down() => {
                    Self::Unsupported("kernel lockdown (confidentiality mode) forbids eBPF tracing".to_owned())
                }
                log if log.is_empty() => Self::failed(format!("load program `{program}`"), &io_error),
                log => Self::Rejected {
                    program: program.to_owned(),
                    cause: io_error,
                    log,
                },
            },
            error => Self::failed(format!("attach program `{program}`"), &error),
        }
    }

    /// Describes an error of parsing an object or creating its maps.
    pub fn from_object(error: &EbpfError) -> Self {
        let is_old = aya::util::KernelVersion::current().is_ok_and(|own| own < aya::util::KernelVersion::new(5, 8, 0));
        match error {
            EbpfError::MapError(aya::maps::MapError::CreateError { name, .. }) if is_old && name == "events" => {
                Self::Unsupported("this kernel has no eBPF ring buffers, which came with Linux 5.8".to_owned())
            }
            error => Self::failed("load the eBPF object", error),
        }
    }

    /// Returns whether running as root would help.
    pub fn needs_privileges(&self) -> bool {
        matches!(self, Self::Capabilities(_))
    }
}

fn is_locked_down() -> bool {
    fs::read_to_string("/sys/kernel/security/lockdown").is_ok_and(|modes| modes.contains("[confidentiality]"))
}

fn log_tail(log: &str) -> String {
    let is_statistic = |line: &str| {
        ["verification time", "stack depth"]
            .iter()
            .any(|start| line.starts_with(start))
    };
    let lines: Vec<_> = log
        .lines()
        .filter(|line| !line.is_empty() && !is_statistic(line))
        .collect();
    lines[lines.len().saturating_sub(VERIFIER_LOG_LINES)..].join("\n")
}
