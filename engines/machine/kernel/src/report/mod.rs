//! Reports: the groups of lines that the kernel logs about one incident.

mod failure;
mod fields;
mod folder;
mod frame;
mod grammar;
mod user_fault;

use qd_core::Severity;

pub use failure::Failure;
pub use folder::Folder;
pub use frame::Frame;
pub(crate) use frame::demangle;
pub use user_fault::UserFault;

use crate::{OomVictim, Taint};

/// The type of incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportKind {
    /// A bad memory access or another exception in kernel code.
    Oops,
    /// `BUG()`, or a `BUG:` message.
    Bug,
    /// `WARN()`, a lockdep report or a failed page allocation.
    Warning,
    /// A general protection fault in kernel code.
    ProtectionFault,
    /// A kernel panic.
    Panic,
    /// A run of the OOM killer.
    Oom,
    /// A task in uninterruptible sleep for too long.
    HungTask,
    /// A CPU that did not schedule for too long.
    SoftLockup,
    /// A CPU that did not take interrupts for too long.
    HardLockup,
    /// An RCU grace period that did not end.
    RcuStall,
    /// A report of KASAN, or of KFENCE, KMSAN or KCSAN.
    Kasan,
    /// A report of the undefined behaviour sanitizer.
    Ubsan,
    /// A panic of Rust code.
    RustPanic,
    /// A segmentation fault or another trap of a user process.
    Segfault,
    /// A stack trace without a known headline, as `dump_stack()` prints it.
    Backtrace,
    /// An error of a disk, memory, a CPU, a bus or another device.
    Hardware,
    /// An error of a file system, or a file server that does not respond.
    Filesystem,
    /// A kernel table or queue that has reached its limit.
    TableFull,
}

impl ReportKind {
    /// Returns the name in filters and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Oops => "oops",
            Self::Bug => "bug",
            Self::Warning => "warning",
            Self::ProtectionFault => "gpf",
            Self::Panic => "panic",
            Self::Oom => "oom",
            Self::HungTask => "hung-task",
            Self::SoftLockup => "soft-lockup",
            Self::HardLockup => "hard-lockup",
            Self::RcuStall => "rcu-stall",
            Self::Kasan => "kasan",
            Self::Ubsan => "ubsan",
            Self::RustPanic => "rust-panic",
            Self::Segfault => "segfault",
            Self::Backtrace => "backtrace",
            Self::Hardware => "hardware",
            Self::Filesystem => "filesystem",
            Self::TableFull => "table-full",
        }
    }

    /// Returns whether the report consists of messages that are each a [`Failure`].
    fn is_failure(self) -> bool {
        matches!(self, Self::Hardware | Self::Filesystem | Self::TableFull)
    }

    /// Returns whether the report is about a busy CPU, which an interrupt found.
    fn is_stall(self) -> bool {
        matches!(self, Self::SoftLockup | Self::HardLockup | Self::RcuStall)
    }
}

/// The fields of a report. Those that the log does not give are `None` or empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The type of incident.
    pub kind: ReportKind,
    /// One line about what happened. For a Rust panic it is the panic's message.
    pub cause: String,
    /// The source location that the report names, as `file:line`.
    pub location: Option<String>,
    /// The name of the affected task. For an OOM kill it is the victim.
    pub task: Option<String>,
    /// The pid of that task.
    pub pid: Option<u32>,
    /// The CPU on which it happened.
    pub cpu: Option<u32>,
    /// The kernel's release.
    pub release: Option<String>,
    /// The kernel's taint flags at that time.
    pub taint: Option<Taint>,
    /// The loaded modules, each with its taint letters in parentheses if it has any.
    pub modules: Option<Vec<String>>,
    /// The first stack trace, innermost frame first.
    pub frames: Vec<Frame>,
    /// The index of the first reliable frame outside the code that reports, panics or waits.
    pub blamed: Option<usize>,
    /// The victim of an OOM kill.
    pub oom: Option<OomVictim>,
    /// The details of a user process's fault.
    pub fault: Option<UserFault>,
    /// The device or table that fails.
    pub failure: Option<Failure>,
    /// Whether the kernel panicked within the report.
    pub is_fatal: bool,
    /// False if the report was cut before its end, so that its original text should be shown.
    pub is_complete: bool,
}

impl Report {
    /// Returns the blamed frame.
    pub fn blamed_frame(&self) -> Option<&Frame> {
        self.frames.get(self.blamed?)
    }

    /// Returns the failure's subject, if `label` is the name of its field.
    pub(crate) fn subject(&self, label: &str) -> Option<&str> {
        Some(
            &self
                .failure
                .as_ref()
                .filter(|failure| failure.subject_label() == label)?
                .subject,
        )
    }

    /// Returns the severity, which does not depend on the levels of the lines.
    pub fn severity(&self) -> Severity {
        match self.kind {
            _ if self.is_fatal => Severity::Fatal,
            ReportKind::Warning | ReportKind::Ubsan | ReportKind::Backtrace => Severity::Warn,
            _ => self
                .failure
                .as_ref()
                .map_or(Severity::Error, |failure| failure.severity),
        }
    }

    /// Returns the cause and the blamed function, in one line.
    pub fn summary(&self) -> String {
        let mut summary = self.cause.clone();
        if let Some(frame) = self.blamed_frame() {
            let place = format!(" in {}", frame.function);
            if !summary.contains(&place) {
                summary = format!("{}{place}", summary.trim_end_matches(['.', ' ']));
            }
            summary.extend(frame.module.iter().map(|module| format!(" [{module}]")));
        }
        summary + if self.is_complete { "" } else { " (cut)" }
    }

    /// Returns labels and values of the known fields, other than the cause and the frames.
    pub fn details(&self) -> Vec<(&'static str, String)> {
        let task = self.task.as_ref().map(|task| match self.pid {
            Some(pid) => format!("{task} (pid {pid})"),
            None => task.clone(),
        });
        let (oom, fault) = (self.oom.as_ref(), self.fault.as_ref());
        let modules = self.modules.as_ref().filter(|modules| !modules.is_empty());
        let details = [
            ("blamed", self.blamed_frame().map(Frame::to_string)),
            ("location", self.location.clone()),
            ("device", self.subject("device").map(str::to_owned)),
            ("table", self.subject("table").map(str::to_owned)),
            ("task", task),
            ("limit of", oom.and_then(|oom| oom.limit_cgroup.clone())),
            ("cgroup", oom.and_then(|oom| oom.task_cgroup.clone())),
            ("ip", fault.and_then(|fault| fault.ip).map(|ip| format!("{ip:#x}"))),
            ("cpu", self.cpu.map(|cpu| cpu.to_string())),
            ("outcome", self.is_fatal.then(|| "the kernel panicked".to_owned())),
            ("kernel", self.release.clone()),
            ("taint", self.taint.map(|taint| taint.to_string())),
            ("modules", modules.map(|modules| modules.join(" "))),
        ];
        details
            .into_iter()
            .filter_map(|(label, value)| Some((label, value?)))
            .collect()
    }
}
