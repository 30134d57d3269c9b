//! Recognizes the lines that start, continue and end a report.

use super::ReportKind;
use super::frame::{Frame, is_hex, is_stack_marker};
use super::user_fault::FaultLine;

pub(super) const RUST_PANIC: &str = "rust_kernel: panicked at ";
pub(super) const PANIC: &str = "Kernel panic - not syncing:";

// Each list has the beginnings of lines, separated by `|`.
const REGISTERS: &str = "RIP: |RIP  |RSP: |RSP <|RAX: |RDX: |RBP: |R10: |R13: |FS: |CS: |CR2: |DR0: |DR3: |PKRU: |\
    Code: |EIP: |EAX: |ESI: |DS: |CR0: |pstate: |pc : |lr : |sp : |pmr_save: |pmr: |PC is at |LR is at |note: ";
const TASK_HEADER: &str = "Hardware name: |Tainted: |Not tainted |Workqueue: |Modules linked in:|task: |task:|\
    Unloaded tainted modules:|Sched_ext: |Process ";
const TRACE: &str = "Call Trace:|Call trace:|Backtrace:|Stack:|Exception stack|stack backtrace:|irq event stamp:|\
    hardirqs last |softirqs last |Dumping ftrace buffer:|(ftrace buffer empty)|INFO: lockdep is turned off|\
    Disabling lock debugging|Preemption disabled at:|no locks held by |preempt_count: |RCU nest depth: |in_atomic(): |\
    caller is ";
const FAULT: &str = "#PF: |PGD |IP: |Mem abort info:|Data abort info:|user pgtable: |swapper pgtable: |pgd = |\
    KASAN: |kasan: |Fixing recursive fault|Thread overran stack|Unable to handle kernel|ESR = |ISV = |CM = ";
const PANIC_TAIL: &str = "Kernel Offset: |SMP: stopping secondary|SMP: failed to stop|CPU features: |Memory Limit: |\
    PHYS_OFFSET: |Shutting down cpus with NMI|Rebooting in ";
const PAGE: &str =
    "page:|page dumped because|page_owner |page last |page_type: |flags: |raw: |head:|memcg:|anon flags: ";
const SANITIZER: &str = "Read of size |Write of size |Read at addr |Write at addr |Pointer tag: |Allocated by task |\
    Freed by task |The buggy address |Memory state around |Last potentially related |Second to last potentially |\
    This frame has |Allocated:|Freed:|PID = |Address belongs to |\
    Uninit was |Local variable |Reported by Kernel Concurrency|allocated by task |freed by task |kfence-#";
const LOCKDEP: &str = "other info that might help|but task is already holding|which lock already depends|-> #|\
    the existing dependency chain|Chain exists of:|Possible unsafe locking|Possible interrupt unsafe|*** DEADLOCK|\
    rcu_scheduler_active|-----|Showing all locks held";
const STALL: &str = "rcu: |Sending NMI from CPU|NMI backtrace for cpu|Task dump for CPU|\"echo 0 > /proc/sys/kernel|\
    Blocked by coredump|(detected by |(t=|RCU grace-period kthread|All QSes seen|Future hung task reports|CPU#";
const MEMORY: &str = "Mem-Info:|Node |lowmem_reserve[]|active_anon:|Swap cache stats:|Free swap |Total swap |memory: usage|\
    memory+swap: usage|swap: usage|kmem: usage|Memory cgroup stats for|Memory cgroup min protection|Tasks state (|\
    Task in |oom-kill:|Out of memory|Memory cgroup out of memory|Unreclaimable slab info|COMPACTION is disabled|\
    DMA free:|DMA32 free:|Normal free:|DMA: |DMA32: |Normal: |cpu |CPU  |Memory allocations|OOM nest depth";
const NAMED_WARNINGS: &str = "WARNING: possible circular locking|WARNING: possible recursive locking|\
    WARNING: suspicious RCU usage|WARNING: inconsistent lock state|WARNING: kernel stack ";
const PAGE_COUNTS: &str = "total pagecache pages|pages ";
const LOCK_COUNTS: &str = "lock held by |locks held by ";

/// Whether `text` starts with one of the alternatives in `list`. An empty list allows any text.
pub(super) fn starts_with_any(text: &str, list: &str) -> bool {
    let (text, list) = (text.as_bytes(), list.as_bytes());
    let Some(&first) = text.first().filter(|_| !list.is_empty()) else {
        return list.is_empty();
    };
    let is_match = |start: usize| {
        let common = list[start..]
            .iter()
            .zip(text)
            .take_while(|(a, b)| a == b && **a != b'|');
        matches!(list.get(start + common.count()), None | Some(b'|'))
    };
    // Only the alternatives that have the text's first byte are compared.
    memchr::memchr_iter(first, list).any(|start| (start == 0 || list[start - 1] == b'|') && is_match(start))
}

/// As `trim_start_matches`, which would first prepare a search for `prefix`.
fn without_prefix<'a>(mut text: &'a str, prefix: &str) -> &'a str {
    while let Some(rest) = text.strip_prefix(prefix) {
        text = rest;
    }
    text
}

/// Returns the kind of report that a line is the headline of.
pub(super) fn headline(text: &str) -> Option<ReportKind> {
    let text = text.trim_start();
    let watchdog = without_prefix(without_prefix(text, "NMI "), "watchdog: ");
    Some(if text.starts_with(RUST_PANIC) {
        ReportKind::RustPanic
    } else if text.starts_with(PANIC) {
        ReportKind::Panic
    } else if watchdog.starts_with("BUG: soft lockup") {
        ReportKind::SoftLockup
    } else if starts_with_any(watchdog, "Watchdog detected|CPU") && watchdog.contains("Watchdog detected hard LOCKUP") {
        ReportKind::HardLockup
    } else if starts_with_any(text, "BUG: KASAN: |BUG: KFENCE: |BUG: KMSAN: |BUG: KCSAN: ") {
        ReportKind::Kasan
    } else if starts_with_any(text, "UBSAN: |Internal error: UBSAN: ") {
        ReportKind::Ubsan
    } else if starts_with_any(
        text,
        "BUG: unable to handle |BUG: kernel NULL pointer|Unable to handle kernel ",
    ) {
        ReportKind::Oops
    } else if starts_with_any(text, "BUG: |kernel BUG at |Kernel BUG at ") {
        ReportKind::Bug
    } else if is_die(text) && text.contains("general protection fault") {
        ReportKind::ProtectionFault
    } else if is_die(text) || starts_with_any(text, "PANIC: double fault|traps: PANIC: double fault|Unhandled fault: ")
    {
        ReportKind::Oops
    } else if is_warn(text)
        || starts_with_any(text, NAMED_WARNINGS)
        || text.contains(": page allocation failure: order:")
    {
        ReportKind::Warning
    } else if text.contains(" invoked oom-killer: ") || crate::oom::is_selection(text) {
        ReportKind::Oom
    } else if text.starts_with("INFO: task ") && (text.contains(" for more than ") && text.contains(" seconds")) {
        ReportKind::HungTask
    } else if without_prefix(text, "rcu: ").starts_with("INFO: rcu") && text.contains(" stall") {
        ReportKind::RcuStall
    } else if FaultLine::parse(text).is_some() {
        ReportKind::Segfault
    } else {
        return None;
    })
}

/// Returns the kind of a headline that only counts directly after a row of `=`, as lockdep and SLUB print them.
pub(super) fn ruled_headline(text: &str) -> Option<ReportKind> {
    let is_bug = starts_with_any(text, "BUG |[ BUG: ");
    let is_warning = starts_with_any(text, "WARNING: |[ INFO: |[ ERR: ");
    is_bug
        .then_some(ReportKind::Bug)
        .or(is_warning.then_some(ReportKind::Warning))
}

/// Matches the line of `WARN()` in its three historic forms.
pub(super) fn is_warn(text: &str) -> bool {
    starts_with_any(text, "WARNING: CPU: |WARNING: at ") || text.starts_with("WARNING: ") && text.contains(", CPU#")
}

/// Matches the line of `die()`, such as `Oops: 0002 [#1] SMP`.
pub(super) fn is_die(text: &str) -> bool {
    let parts = text.contains('#').then(|| text.split_once(" [#"));
    parts.flatten().is_some_and(|(before, after)| {
        let has_count = after
            .split_once(']')
            .is_some_and(|(count, _)| count.parse::<u32>().is_ok());
        let has_code = before
            .rsplit_once(": ")
            .is_some_and(|(_, code)| code.len() >= 4 && is_hex(code));
        has_count && (has_code || starts_with_any(before, "Oops|Internal error: |Kernel BUG"))
    })
}

pub(super) fn is_cut_here(text: &str) -> bool {
    text.contains("--[ cut here ]--")
}

pub(super) fn is_rule(text: &str) -> bool {
    let text = text.trim();
    text.len() >= 20 && text.bytes().all(|byte| byte == b'=')
}

pub(super) fn is_end(text: &str) -> bool {
    text.trim_start().starts_with("---[ end ")
}

/// Matches `CPU: 0 PID: 1 Comm: init …`.
pub(super) fn is_cpu_line(text: &str) -> bool {
    text.trim_start().starts_with("CPU: ") && text.contains(" Comm: ")
}

pub(super) fn is_trace_start(text: &str) -> bool {
    starts_with_any(text.trim_start(), "Call Trace:|Call trace:")
}

pub(super) fn is_registers(text: &str) -> bool {
    let text = text.trim_start();
    let arm64 = text.strip_prefix('x').and_then(|rest| rest.split_once(": "));
    starts_with_any(text, REGISTERS) || arm64.is_some_and(|(number, _)| number.trim_end().parse::<u8>().is_ok())
}

/// Returns whether a line belongs to a report of this kind, even if unrelated lines precede it.
pub(super) fn is_body(kind: ReportKind, text: &str) -> bool {
    let text = text.trim();
    if is_registers(text) || starts_with_any(text, TASK_HEADER) {
        return true;
    }
    let after_count = text.split_once(' ').filter(|(count, _)| count.parse::<u64>().is_ok());
    let counts = |list| after_count.is_some_and(|(_, rest)| starts_with_any(rest, list));
    let has = |list| starts_with_any(text, list);
    let is_memory = || has(MEMORY) || counts(PAGE_COUNTS) || text.contains(" mems_allowed=");
    let is_specific = match kind {
        ReportKind::Segfault => return false,
        ReportKind::Oom => is_memory() || is_task_table(text) || is_counter(text),
        ReportKind::Warning => is_memory() || has(LOCKDEP) || text.ends_with(" lock:") || text.ends_with("ot tainted"),
        ReportKind::Kasan => has(SANITIZER) || has(PAGE),
        ReportKind::Bug => has(FAULT) || has(PAGE) || has(LOCKDEP),
        ReportKind::HungTask | ReportKind::RcuStall | ReportKind::SoftLockup | ReportKind::HardLockup => {
            let is_about_blocker = text.starts_with("INFO: task ") && text.contains(" blocked on ");
            has(STALL)
                || has(LOCKDEP)
                || is_about_blocker
                || text.contains(" kthread starved for ")
                || is_old_task(text)
        }
        _ => has(FAULT) || text.starts_with('[') && (text.contains("pgd=") || text.contains("] address between")),
    };
    is_specific
        || has(TRACE)
        || counts(LOCK_COUNTS)
        || text.split(' ').all(is_stack_marker)
        || is_hex_dump(text)
        || Frame::parse(text).is_some()
}

pub(super) fn is_panic_tail(text: &str) -> bool {
    starts_with_any(text, PANIC_TAIL)
}

/// Returns whether a line belongs to a report if it directly follows one of its lines.
pub(super) fn is_indented(text: &str) -> bool {
    text.is_empty() || text.starts_with([' ', '\t'])
}

/// Matches the OOM killer's table of tasks: `[  pid  ]   uid …` and `[    1]     0 …`.
fn is_task_table(text: &str) -> bool {
    let first = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    first.is_some_and(|(pid, _)| pid.trim() == "pid" || pid.trim().parse::<u32>().is_ok())
}

/// Matches a line of `memory.stat`, or of the table of unreclaimable slabs.
fn is_counter(text: &str) -> bool {
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    text.split_once(' ').is_some_and(|(name, value)| {
        is_name(name) && value.parse::<u64>().is_ok()
            || value.ends_with("KB")
            || name == "Name" && value.ends_with("Total")
    })
}

/// Matches the task line of kernels before 5.10, whose name is padded to 15 columns: `jbd2/sda1-8     D    0  …`.
pub(super) fn is_old_task(text: &str) -> bool {
    text.get(15..).is_some_and(|rest| {
        starts_with_any(rest, " D| R| S| I")
            && rest
                .split(' ')
                .any(|flags| flags.len() == 10 && flags.starts_with("0x"))
    })
}

fn is_hex_dump(text: &str) -> bool {
    let mut words = text.split_ascii_whitespace().map(|word| word.trim_matches([':', '>']));
    words.clone().count() >= 2 && words.clone().any(|word| word.len() >= 8) && words.all(is_hex)
}
