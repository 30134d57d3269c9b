//! `qd kernel` and the kernel pane, on the console output of a guest with a Rust panic.

use std::io::Write;

use serde_json::Value;

use crate::harness::{House, qd, until};

const CONSOLE: &str = include_str!("../../engines/machine/kernel/tests/kernel/data/debian.log");

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn reports_are_printed_filtered_and_exported() {
    let house = House::new();
    house.file("console.log", CONSOLE);
    let text = house.ok(&["kernel", "console.log"]);
    for expected in [
        "RUST-PANIC: attempt to multiply with overflow",
        "> <kernel::clk::Hertz>::from_ghz",
        "unsigned module (E)",
        "sysrq: Trigger a crash",
    ] {
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
    let original = house.ok(&["kernel", "--original", "console.log"]);
    assert!(CONSOLE.lines().all(|line| original.contains(line.trim_end())));

    let reports = json_lines(&house.ok(&["kernel", "reports", "console.log", "--json"]));
    let kinds = Vec::from_iter(reports.iter().map(|report| report["kind"].as_str().unwrap()));
    assert_eq!(kinds, ["oom", "hung-task", "warning", "oops", "rust-panic", "panic"]);
    assert_eq!(reports[0]["oom"]["limit_cgroup"], "/limited");
    for (filter, expected) in [
        ("rss:>20MB", "oom"),
        ("Hertz>::from_ghz", "rust-panic"),
        ("module:warner", "warning"),
    ] {
        let found = json_lines(&house.ok(&[
            "kernel",
            "console.log",
            "--json",
            "--filter",
            &format!("{filter} limit:5"),
        ]));
        assert_eq!(
            Vec::from_iter(found.iter().map(|entry| &entry["kind"])),
            [expected],
            "{filter}"
        );
    }
}

#[test]
fn a_file_reveals_nothing_about_this_machine() {
    let house = House::new();
    house.file("console.log", CONSOLE);
    house.file("quiet.log", "[    1.000000] eth0: link up\n");
    assert!(house.ok(&["kernel", "modules", "console.log"]).contains("qt2025"));
    let status = json_lines(&house.ok(&["kernel", "status", "quiet.log", "--json"])).remove(0);
    let values = [
        &status["release"],
        &status["taint"],
        &status["modules"],
        &status["rust"]["enabled"],
    ];
    assert!(values.iter().all(|value| value.is_null()), "{status}");
    assert!(
        house
            .fails(&["kernel", "modules", "quiet.log"], 1)
            .contains("lists no modules")
    );

    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    assert_eq!(
        json_lines(&house.ok(&["kernel", "status", "--json"]))[0]["release"],
        release.trim()
    );
}

#[test]
fn redirected_input_is_read_instead_of_this_machine() {
    let house = House::new();
    let path = house.file("console.log", CONSOLE);
    let t = house.term(&["--layout", "single"], 200, 50);
    t.wait_prompt();
    t.line(&format!("{} kernel --filter kind:panic <{}", qd(), path.display()));
    t.wait_text("PANIC: sysrq triggered crash");
}

#[test]
fn errors_name_their_cause() {
    let house = House::new();
    assert!(
        house
            .fails(&["kernel", "missing.log"], 1)
            .contains("cannot read missing.log")
    );
    assert!(house.fails(&["kernel", "--vm", "web"], 1).contains("VM web not found"));
    assert!(
        house
            .fails(&["kernel", "-", "--filter", "knd:oom"], 2)
            .contains("the fields are")
    );
}

#[test]
fn the_pane_shows_details_and_publishes_new_reports() {
    let house = House::new();
    let path = house.file("console.log", CONSOLE);
    let t = house.term(&["--layout", "single"], 200, 50);
    t.wait_prompt();
    t.line(&format!("{} kernel {}", qd(), path.display()));
    t.wait_text("PANIC: sysrq triggered crash");
    t.wait_text("Rust: yes");
    t.send("2/kind:rust-panic\r");
    t.wait_text("1/6");
    t.send("\r");
    t.wait_text("rust/kernel/clk.rs:64:14");
    t.send("\x1b[C");
    t.wait_text("rust_kernel: panicked at");

    let mut file = std::fs::File::options().append(true).open(path).unwrap();
    writeln!(
        file,
        "[   99.000000] app[7]: segfault at 0 ip 1 sp 2 error 4 in app[1+2]"
    )
    .unwrap();
    t.wait_text("1/7");
    let records = until("the record", || {
        let output = house.run(&["records", "kind:segfault OR kind:oops"]).stdout;
        String::from_utf8(output)
            .ok()
            .filter(|text| text.contains("app: invalid read at 0x0"))
    });
    assert!(!records.contains("NULL pointer"), "{records}");
}

#[test]
fn the_pane_moves_to_the_time_cursor() {
    let house = House::new();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let line = |age: u64| format!("{}.000000 web kernel: written {age} seconds ago\n", now - age);
    let path = house.file("journal.txt", &[7200, 3600, 10].map(line).concat());
    let t = house.term(&["--layout", "single"], 200, 40);
    t.wait_prompt();
    house.act(&format!("new-pane --kind kernel --arg file={}", path.display()));
    t.wait_text("written 10 seconds ago");
    t.send("t:");
    t.send("30m\r");
    t.wait_text("paused");
    t.send("\r");
    t.wait_text("message      written 3600 seconds ago");
}

#[test]
fn a_named_pipe_does_not_block_the_session() {
    let house = House::new();
    let path = house.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    let t = house.term(&["--layout", "single"], 160, 30);
    t.wait_prompt();
    house.act(&format!("new-pane --kind kernel --arg file={}", path.display()));
    t.wait_text("kernel \u{25b8} pipe");
    std::fs::write(&path, "a \x07bell\n").unwrap();
    t.wait_text("bell");
    t.wait_text("ended");
}

#[test]
fn a_guest_s_console_is_read() {
    let house = House::new();
    let Some(t) = crate::vm::demo(&house) else { return };
    t.send("help\r");
    t.wait_text("a triple fault");
    assert!(house.ok(&["kernel", "--vm", "demo"]).contains("a triple fault"));
    house.act("new-pane --kind kernel --arg vm=demo");
    t.wait_text("VM demo");
    t.wait_text("-  demo> help");
}

#[test]
fn a_task_is_found_by_its_whole_name() {
    let house = House::new();
    house.file(
        "kern.log",
        "[  242.000000] INFO: task order-export-se:812 blocked for more than 120 seconds.\n",
    );
    for filter in ["task:order-export-service", "order-export-service"] {
        let output = house.ok(&["kernel", "kern.log", "--filter", filter]);
        assert!(output.contains("order-export-se"), "{output}");
    }
}
