//! Faults of a guest that its lifecycle state does not show: a kernel panic, and writes lost to a full host disk.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, SystemTime};

use qd_vm::Console;
use qd_vm::devices::serial::PolledOutput;
use serde::{Deserialize, Serialize};

use crate::instance::{ActiveMachine, Instance};
use crate::lines::Lines;

/// How long a guest stays marked after it has rebooted from a panic.
const REBOOT_RETENTION: Duration = Duration::from_secs(3600);
/// The size of Linux's transmit buffer. A kernel that halts after a panic enables interrupts again, and so drains it.
const TRANSMIT_BUFFER_BYTES: u64 = 4096;
const END_MARKER: &str = "---[ end Kernel panic";

/// A panic of the guest's kernel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelPanic {
    /// The kernel's message, without control characters.
    pub reason: String,
    /// When the guest booted again by itself, if it has.
    pub rebooted_at: Option<SystemTime>,
}

/// The faults since the user last started a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The last panic.
    pub panic: Option<KernelPanic>,
    /// The paths of the drives that failed a write for lack of space on the host.
    pub full_drives: BTreeSet<String>,
}

impl Problem {
    /// Returns whether the kernel has panicked and has not booted since.
    pub fn is_fatal(&self) -> bool {
        self.panic.as_ref().is_some_and(|panic| panic.rebooted_at.is_none())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let panic = self.panic.iter().map(|panic| match panic.rebooted_at {
            Some(_) => format!("rebooted after a kernel panic: {}", panic.reason),
            None => format!("kernel panic: {}", panic.reason),
        });
        let drives = self
            .full_drives
            .iter()
            .map(|path| format!("host disk full: writes to {path} failed"));
        f.write_str(&qd_os::text::escape_line(
            &Vec::from_iter(panic.chain(drives)).join("; "),
        ))
    }
}

/// A parser of one run's kernel messages. What programs print, such as an old log, is not a panic.
#[derive(Debug, Default)]
pub(crate) struct PanicDetector {
    lines: Lines,
    reason: Option<String>,
    /// Whether programs have printed since the report, as after a line that was written to `/dev/kmsg`.
    is_refuted: bool,
    /// The output of programs that can follow without one running.
    buffered_bytes: u64,
    /// The offset of the next byte of an emulated guest's console.
    offset: u64,
    /// Whether an emulated guest's console has shown one of the report's last lines.
    is_complete: bool,
}

/// Returns whether a line is one that the kernel prints after it has stopped the other CPUs.
fn is_after_report(line: &str) -> bool {
    line.contains("Kernel Offset: ") || line.contains("Rebooting in ")
}

/// Returns whether a line, which may be unfinished, can be the kernel's. `Rebooting in` stays unfinished.
fn is_kernel_line(line: &[u8]) -> bool {
    let is_stamp = |byte: &u8| *byte == b' ' || byte.is_ascii_digit();
    let has_stamp = line
        .strip_prefix(b"[")
        .is_some_and(|rest| rest.first().is_none_or(is_stamp));
    has_stamp || line.is_empty() || line.starts_with(b"Rebooting in ")
}

impl PanicDetector {
    /// Like [`Self::feed`], for QEMU's serial port, which does not distinguish the kernel from programs. A report
    /// counts only if it is complete, and nothing but the kernel's messages follows it, not even a prompt.
    fn feed_console(&mut self, console: &Console) -> Option<String> {
        let chunk = console.read(self.offset, usize::MAX);
        self.offset = chunk.next;
        self.lines.feed(&chunk.bytes, |line| {
            if let Some(reason) = qd_vm_external::kernel_panic(line) {
                (self.reason, self.is_complete) = (Some(reason), false);
            } else if is_after_report(line) || line.contains(END_MARKER) {
                self.is_complete = true;
            } else if self.is_complete && !is_kernel_line(line.as_bytes()) {
                self.reason = None;
            }
        });
        self.reason
            .clone()
            .filter(|_| self.is_complete && is_kernel_line(self.lines.unfinished()))
    }

    /// Returns the reason if the kernel has panicked.
    fn feed(&mut self, mut output: PolledOutput) -> Option<String> {
        self.lines.feed(output.bytes.make_contiguous(), |line| {
            if let Some(reason) = qd_vm_external::kernel_panic(line) {
                (self.reason, self.is_refuted, self.buffered_bytes) = (Some(reason), false, 0);
            } else if is_after_report(line) {
                // Other CPUs run programs between the report's first line and these.
                self.is_refuted = false;
            } else if line.contains(END_MARKER) {
                (self.is_refuted, self.buffered_bytes) = (false, TRANSMIT_BUFFER_BYTES);
            }
        });
        self.is_refuted |= output.later_bytes > self.buffered_bytes;
        self.reason.clone().filter(|_| !self.is_refuted)
    }
}

impl ActiveMachine {
    /// Parses new kernel messages, and returns the reason if the kernel has panicked.
    pub(crate) fn poll_panic(&self) -> Option<String> {
        match self.machine.kvm() {
            Some(machine) => self.panic.lock().feed(machine.take_kernel_output()),
            None => self.panic.lock().feed_console(self.machine.console()),
        }
    }
}

impl Instance {
    /// Returns the guest's faults, also after it has stopped. This never waits for a request or a drive.
    pub fn problem(&self) -> Option<Problem> {
        // Loaded first, because a machine's problem is stored before the machine is removed.
        let live = self.stage.live.load_full();
        let mut problem = self.stage.past_problem.lock().clone();
        let is_old = |at: SystemTime| at.elapsed().is_ok_and(|age| age > REBOOT_RETENTION);
        problem.panic.take_if(|panic| panic.rebooted_at.is_some_and(is_old));
        if let Some(live) = live {
            if let Some(reason) = live.poll_panic() {
                problem.panic = Some(KernelPanic {
                    reason,
                    rebooted_at: None,
                });
            }
            let (ids, config) = (live.machine.full_drives(), self.shown.lock());
            let drives = config.drives.iter().filter(|drive| ids.contains(&drive.drive_id));
            problem
                .full_drives
                .extend(drives.filter_map(|drive| drive.path_on_host.clone()));
        }
        (problem != Problem::default()).then_some(problem)
    }

    /// Stores the faults of a machine that is about to be removed.
    pub(crate) fn keep_problem(&self, reboots: bool) {
        let mut problem = self.problem().unwrap_or_default();
        if reboots && let Some(panic) = &mut problem.panic {
            panic.rebooted_at.get_or_insert_with(SystemTime::now);
        }
        *self.stage.past_problem.lock() = problem;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use qd_vm::devices::serial::Serial;

    use super::*;

    #[test]
    fn an_emulated_guest_has_panicked_if_a_whole_report_is_its_last_output() {
        let report = "[ 1.5] Kernel panic - not syncing: oops\r\n";
        let last = "[ 1.6] Kernel Offset: disabled\r\n";
        for (writes, has_panicked) in [
            (&["# ", report, last][..], true),
            (&[report, last, "[ 1.7] Rebooting in 1 seconds.."], true),
            (&[report, last, "[ 9.0] random: crng init done\r\n"], true),
            (&[report], false),
            (&[report, last, "[root@web ~]# "], false),
            (&[report, last, "# ls\r\n"], false),
        ] {
            let console = Console::new(4096, Arc::new(|| ()));
            let (mut detector, mut reason) = (PanicDetector::default(), None);
            for text in writes {
                text.bytes().for_each(|byte| console.put(byte));
                reason = detector.feed_console(&console);
            }
            assert_eq!(reason.as_deref(), has_panicked.then_some("oops"), "{writes:?}");
        }
    }

    #[test]
    fn only_the_report_of_a_kernel_that_stopped_counts() {
        // The values of the interrupt enable register.
        let (kernel, program) = (0, 7);
        let report = "[ 1.5] Kernel panic - not syncing: oops\r\n";
        let end = (kernel, "[ 1.6] ---[ end Kernel panic - not syncing: oops ]---\r\n");
        let (prompt, flood) = ((program, "# "), "x".repeat(5000));
        for (writes, has_panicked) in [
            (&[prompt, (kernel, report)][..], true),
            (&[(program, report), (program, end.1)], false),
            (&[(kernel, report), prompt, (kernel, "eth0: link up\n")], false),
            (&[(kernel, report), prompt, (kernel, "Kernel Offset: disabled\n")], true),
            (&[(kernel, report), end, prompt], true),
            (&[(kernel, report), end, (program, &flood)], false),
        ] {
            let mut serial = Serial::new(Arc::new(|| ()), Box::new(|_| ()));
            let (mut detector, mut reason) = (PanicDetector::default(), None);
            for (interrupts, text) in writes {
                serial.write(1, *interrupts);
                text.bytes().for_each(|byte| serial.write(0, byte));
                reason = detector.feed(serial.take_polled_output());
            }
            assert_eq!(reason.as_deref(), has_panicked.then_some("oops"), "{writes:?}");
        }
    }
}
