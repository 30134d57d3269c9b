//! Folding, and the fields of each kind of report.

use proptest::prelude::*;
use qd_kernel::{Entry, Folder, Line, ReportKind, Taint};

use crate::{DEBIAN, blamed, fold, messages, report, reports};

const OLD_OOPS: &str = "\
BUG: unable to handle kernel NULL pointer dereference at 0000000000000008
IP: [<ffffffffa0001234>] acme_poll+0x14/0x80 [acme]
PGD 0
Oops: 0002 [#1] SMP
Modules linked in: acme(POE) xfs
 libcrc32c [last unloaded: other]
CPU: 3 PID: 77 Comm: my worker Kdump: loaded Tainted: P           OE  ------------ T 3.10.0-1.el7.x86_64 #1
RIP: 0010:[<ffffffffa0001234>]  [<ffffffffa0001234>] acme_poll+0x14/0x80 [acme]
Stack:
 ffff880000000001 ffff880000000002
Call Trace:
 <IRQ>  [<ffffffff81000001>] ? stale+0x1/0x2
 [<ffffffff81000002>] net_rx_action+0x152/0x240
Code: 00 11 <22> 33
RIP  [<ffffffffa0001234>] acme_poll+0x14/0x80 [acme]
 RSP <ffff880000000000>
CR2: 0000000000000008
---[ end trace 0123456789abcdef ]---
";

#[test]
fn a_real_console_folds_into_its_reports() {
    let all = reports(DEBIAN);
    let summaries = Vec::from_iter(
        all.iter()
            .map(|report| format!("{}: {}", report.kind.as_str(), report.summary())),
    );
    assert_eq!(
        summaries,
        [
            "oom: killed tail (pid 112, 21.2MiB resident): cgroup /limited is out of memory",
            "hung-task: task insmod:155 blocked for more than 2 seconds in msleep",
            "warning: refcount_t: underflow; use-after-free in init_module [warner]",
            "oops: kernel NULL pointer dereference, address: 0000000000000010 in init_module [null_writer]",
            "rust-panic: attempt to multiply with overflow in <kernel::clk::Hertz>::from_ghz",
            "panic: sysrq triggered crash",
        ]
    );
    let panic = all.iter().find(|report| report.kind == ReportKind::RustPanic).unwrap();
    assert_eq!((panic.task.as_deref(), panic.cpu), (Some("insmod"), Some(0)));
    assert!(panic.location.as_ref().unwrap().contains("rust/kernel/clk.rs:"));
    assert!(
        panic
            .blamed_frame()
            .unwrap()
            .mangled
            .as_ref()
            .unwrap()
            .starts_with("_R")
    );
}

#[test]
fn an_old_oops_has_all_fields() {
    let oops = report(OLD_OOPS);
    assert_eq!(
        oops.summary(),
        "unable to handle kernel NULL pointer dereference at 0000000000000008 in acme_poll [acme]"
    );
    assert_eq!(
        (oops.task.as_deref(), oops.pid, oops.cpu),
        (Some("my worker"), Some(77), Some(3))
    );
    assert_eq!(oops.release.as_deref(), Some("3.10.0-1.el7.x86_64"));
    assert_eq!(oops.taint.map(Taint::letters).as_deref(), Some("POE?"));
    assert_eq!(oops.modules.unwrap(), ["acme(POE)", "xfs", "libcrc32c"]);
    let frames = Vec::from_iter(oops.frames.iter().map(ToString::to_string));
    assert_eq!(
        frames,
        [
            "acme_poll+0x14/0x80 [acme]",
            "? stale+0x1/0x2",
            "net_rx_action+0x152/0x240"
        ]
    );
}

#[test]
fn each_kind_has_its_cause_task_and_blamed_frame() {
    const CPU: &str = "CPU: 1 UID: 0 PID: 9 Comm: app Not tainted 6.1.0 #1";
    const END: &str = "---[ end trace 0000000000000000 ]---";
    let rule = "=".repeat(66);
    let cases = [
        (
            format!(
                "Unable to handle kernel paging request at virtual address dead\nMem abort info:\n  ESR = 0x96\n\
                 [dead] pgd=00, p4d=00\nInternal error: Oops: 0000000096000004 [#1] SMP\n{CPU}\npc : culprit+0x4/0x8\n\
                 lr : caller+0x4/0x8\nx29: 00 x28: 00\nx1 : 00 x0 : 00\nCall trace:\n culprit+0x4/0x8 (P)\n{END}"
            ),
            "oops: Unable to handle kernel paging request at virtual address dead",
        ),
        (
            format!(
                "Oops: general protection fault, probably for non-canonical address 0xdead: 0000 [#1] SMP\n{CPU}\n\
                 RIP: 0010:culprit+0x4/0x8\nCall Trace:\n{END}\nRIP: 0010:culprit+0x4/0x8"
            ),
            "gpf: general protection fault, probably for non-canonical address 0xdead",
        ),
        (
            format!(
                "---[ cut here ]---\nkernel BUG at a.c:5!\ninvalid opcode: 0000 [#1]\n{CPU}\nRIP: 0010:culprit+0x4/0x8\n{END}"
            ),
            "bug: BUG() at a.c:5",
        ),
        (
            format!(
                "WARNING: CPU: 1 PID: 9 at a.c:5 culprit+0x4/0x8\n{CPU}\nCall Trace:\n __warn+0x1/0x2\n culprit+0x4/0x8\n{END}"
            ),
            "warning: WARN() at a.c:5",
        ),
        (
            format!(
                "watchdog: BUG: soft lockup - CPU#1 stuck for 22s! [app:9]\n{CPU}\nRIP: 0010:_raw_spin_lock+0x1/0x2\n\
                 Call Trace:\n <IRQ>\n watchdog_timer_fn+0x1/0x2\n </IRQ>\n <TASK>\n\
                 asm_sysvec_apic_timer_interrupt+0x1/0x2\n culprit+0x4/0x8\n </TASK>"
            ),
            "soft-lockup: CPU#1 stuck for 22s [app:9]",
        ),
        (
            format!(
                "NMI watchdog: Watchdog detected hard LOCKUP on cpu 1\n{CPU}\nRIP: 0010:culprit+0x4/0x8\nCall Trace:"
            ),
            "hard-lockup: hard LOCKUP on cpu 1",
        ),
        (
            format!(
                "rcu: INFO: rcu_sched detected stalls on CPUs/tasks:\nrcu: rcu_sched kthread starved for 9 jiffies!\n\
                 task:rcu_sched state:R stack:0 pid:15 ppid:2\nCall Trace:\n rcu_gp_kthread+0x1/0x2\n\
                 Sending NMI from CPU 0 to CPUs 1:\nNMI backtrace for cpu 1\n{CPU}\nRIP: 0010:culprit+0x4/0x8\nCall Trace:"
            ),
            "rcu-stall: rcu_sched detected stalls on CPUs/tasks",
        ),
        (
            "INFO: task app:9 blocked for more than 120 seconds.\n      Not tainted 4.4.0 #1\n\
             app             D    0     9      2 0x00000080\nCall Trace:\n schedule+0x1/0x2\n culprit+0x4/0x8"
                .to_owned(),
            "hung-task: task app:9 blocked for more than 120 seconds",
        ),
        (
            format!(
                "{rule}\nBUG: KASAN: use-after-free in culprit+0x4/0x8\nRead of size 8 at addr ffff by task app/9\n{CPU}\n\
                 Call Trace:\n kasan_report+0x1/0x2\n culprit+0x4/0x8\nFreed by task 3:\n kfree+0x1/0x2\n{rule}"
            ),
            "kasan: KASAN: use-after-free in culprit",
        ),
        (
            format!(
                "---[ cut here ]---\nUBSAN: shift-out-of-bounds in a.c:5:1\nshift exponent 64 is too large\n{CPU}\n\
                 Call Trace:\n ubsan_epilogue+0x1/0x2\n culprit+0x4/0x8\n---[ end trace ]---"
            ),
            "ubsan: shift-out-of-bounds: shift exponent 64 is too large",
        ),
        (
            format!("{CPU}\nCall Trace:\n dump_stack+0x1/0x2\n culprit a.c:5 [inline]"),
            "backtrace: stack trace",
        ),
    ];
    for (text, expected) in cases {
        let found = report(&text);
        assert_eq!(format!("{}: {}", found.kind.as_str(), found.cause), expected);
        let facts = (found.task.as_deref(), found.pid, blamed(&found), found.is_complete);
        assert_eq!(facts, (Some("app"), Some(9), "culprit", true), "{expected}");
    }
}

#[test]
fn an_old_rust_panic_has_legacy_symbols() {
    let panic = report(
        "rust_kernel: panicked at 'it's bad', drivers/a.rs:7:9\n------------[ cut here ]------------\n\
         kernel BUG at rust/helpers.c:34!\ninvalid opcode: 0000 [#1] SMP\nRIP: 0010:rust_helper_BUG+0x0/0x10\n\
         Call Trace:\n rust_begin_unwind+0x1/0x2\n ? _ZN4acme5stale17h0123456789abcdefE+0x1/0x2\n\
         _ZN4core9panicking9panic_fmt17h0123456789abcdefE+0x1/0x2\n\
         _ZN4acme4open17h0123456789abcdefE+0x1/0x2 [acme 0a1b]\n---[ end trace 00 ]---",
    );
    assert_eq!(
        (&*panic.cause, panic.location.as_deref()),
        ("it's bad", Some("drivers/a.rs:7:9"))
    );
    assert_eq!(panic.blamed_frame().unwrap().to_string(), "acme::open+0x1/0x2 [acme]");
}

#[test]
fn a_rust_panic_is_recognized_without_its_first_line() {
    let all = reports(DEBIAN.replace("rust_kernel: panicked at", "lost"));
    let panic = all.iter().find(|report| report.kind == ReportKind::RustPanic).unwrap();
    assert_eq!(
        (blamed(panic), &panic.location),
        ("<kernel::clk::Hertz>::from_ghz", &None)
    );
}

#[test]
fn faults_of_processes_have_fields() {
    let fault = report(
        "my app[12]: segfault at 10 ip 00007f01 sp 00007ffc error 6 in libc.so.6[7f00+1000] likely on CPU 2 (core 0, \
         socket 0)\nCode: 48 <89> 07",
    );
    assert_eq!(
        (&*fault.cause, fault.pid, fault.cpu),
        ("my app: invalid write at 0x10 in libc.so.6", Some(12), Some(2))
    );
    assert_eq!(
        fault.fault.map(|fault| (fault.address, fault.ip)),
        Some((Some(0x10), Some(0x7f01)))
    );
    let trap = report("traps: app[7] trap divide error ip:4005 sp:7ffc error:0 in app[400000+1000]");
    assert_eq!(trap.cause, "app: trap divide error in app");
}

#[test]
fn an_oom_report_never_takes_the_trigger_for_the_victim() {
    let head = "sshd invoked oom-killer: gfp_mask=0xcc0\nCPU: 0 PID: 5 Comm: sshd Not tainted 6.1.0 #1\nCall Trace:\n\
                Mem-Info:\nNode 0 DMA: 1*4kB = 4kB\n12 pages RAM\n[  pid  ]   uid  name\n[      9]     0  db\n";
    let whole = report(&format!(
        "{head}Out of memory: Killed process 9 (db) total-vm:9kB, anon-rss:2048kB, file-rss:0kB"
    ));
    assert_eq!(
        (whole.task.as_deref(), whole.pid, whole.blamed),
        (Some("db"), Some(9), None)
    );
    let cut = report(head);
    assert_eq!(
        (cut.summary(), cut.task),
        ("sshd invoked oom-killer (cut)".to_owned(), None)
    );
}

#[test]
fn oom_kills_are_found_in_excerpts() {
    let all = reports(
        "Out of memory: Kill process 1 (a) score 9 or sacrifice child\n\
         Killed process 2 (b) total-vm:9kB, anon-rss:4kB, file-rss:0kB\n\
         Memory cgroup out of memory (oom_kill_allocating_task): Kill process 3 (c) score 0 or sacrifice child\n\
         Killed process 3 (c) total-vm:9000kB, anon-rss:81>\n\
         Out of memory: Killed process 4 (d) tot>\n\
         Out of memory: Kill process 5 (e) score 9 or sacrifice child",
    );
    assert_eq!(
        Vec::from_iter(all.iter().map(qd_kernel::Report::summary)),
        [
            "killed b (pid 2, 4KiB resident): out of memory",
            "killed c (pid 3): a cgroup is out of memory",
            "killed d (pid 4): out of memory",
            "Out of memory: Kill process 5 (e) score 9 or sacrifice child (cut)",
        ]
    );
}

#[test]
fn an_indented_report_has_its_task() {
    let indented = OLD_OOPS.replace('\n', "\n    ");
    assert_eq!(report(&indented).pid, Some(77));
}

#[test]
fn generic_waits_are_not_blamed() {
    for function in ["percpu_rwsem_wait", "folio_wait_bit_common", "__wait_on_buffer"] {
        let head = "INFO: task a:9 blocked for more than 120 seconds.\nCall Trace:";
        assert_eq!(
            blamed(&report(&format!("{head}\n {function}+0x1/0x2\n culprit+0x1/0x2"))),
            "culprit"
        );
    }
}

#[test]
fn unrelated_lines_follow_the_report() {
    let noisy = OLD_OOPS
        .replace("PGD 0\n", "PGD 0\neth0: link up\n")
        .replace("Code:", "audit: type=1400\nCode:");
    let entries = fold(format!("before\n{noisy}after\n  indented"));
    assert_eq!(entries[1].report.as_deref(), Some(&report(OLD_OOPS)));
    assert_eq!(
        messages(&entries[2..]),
        ["eth0: link up", "audit: type=1400", "after", "  indented"]
    );
}

#[test]
fn caller_ids_and_hosts_separate_simultaneous_reports() {
    for (first, second) in [
        ("[1.000000][ T1] ", "[1.000000][ C2] "),
        ("Jan  1 00:00:00 a kernel: ", "Jan  1 00:00:00 b kernel: "),
    ] {
        let pair = |line: &str| format!("{first}{line}\n{second}{}\n", line.replace("acme", "beta"));
        let both = reports(OLD_OOPS.lines().map(pair).collect::<String>());
        assert_eq!(both, [report(OLD_OOPS), report(&OLD_OOPS.replace("acme", "beta"))]);
    }
}

#[test]
fn cut_reports_keep_their_text() {
    let (head, tail) = OLD_OOPS.split_once("Stack:").unwrap();
    assert!(!report(head).is_complete);
    assert_eq!(reports(tail), []);
    assert_eq!(
        messages(&fold("---[ cut here ]---\nsomething")),
        ["---[ cut here ]---", "something"]
    );
    let entries = fold(format!("{head}** 7 printk messages dropped **\nStack:{tail}"));
    assert_eq!(
        (entries[0].report.as_ref().unwrap().is_complete, entries[1].lost),
        (false, Some(7))
    );
}

#[test]
fn an_endless_report_is_bounded() {
    let mut folder = Folder::default();
    folder.push(Line::from_text("a invoked oom-killer: gfp_mask=0"));
    let row = format!("[ 1] {}", "x".repeat(4000));
    let entry = (0..3000).find_map(|_| {
        folder.push(Line::from_text(&row));
        folder.pop()
    });
    assert!(!entry.unwrap().report.unwrap().is_complete);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_line_is_lost_or_repeated(picks in prop::collection::vec((any::<prop::sample::Index>(), 0..12usize, 0..3u8, 0..200usize), 0..40)) {
        let pool = Vec::from_iter(DEBIAN.lines().filter_map(|line| Some(line.split_once("] ")?.1)).chain(OLD_OOPS.lines()));
        let (mut folder, mut entries, mut count) = (Folder::default(), Vec::new(), 0);
        for (start, length, caller, width) in picks {
            for text in pool[start.index(pool.len())..].iter().take(length) {
                let mut line = Line::from_text(text.chars().take(width).collect::<String>());
                (line.prefix, line.caller) = (count.to_string(), (caller > 0).then(|| format!("T{caller}")));
                folder.push(line);
                count += 1;
                entries.extend(std::iter::from_fn(|| folder.pop()));
            }
        }
        folder.flush();
        entries.extend(std::iter::from_fn(|| folder.pop()));
        let mut numbers = Vec::from_iter(entries.iter().flat_map(Entry::lines).map(|line| line.prefix.parse::<u32>().unwrap()));
        numbers.sort_unstable();
        prop_assert_eq!(numbers, Vec::from_iter(0..count));
    }

    #[test]
    fn damaged_text_is_read(edits in prop::collection::vec((any::<prop::sample::Index>(), "[\\[\\]<>:;,. 0-9é日\n]{0,4}"), 300)) {
        let mut chars = Vec::from_iter(DEBIAN.chars().chain(OLD_OOPS.chars()).map(String::from));
        for (index, text) in edits {
            *index.get_mut(&mut chars) = text;
        }
        prop_assert!(!fold(chars.concat()).is_empty());
    }
}
