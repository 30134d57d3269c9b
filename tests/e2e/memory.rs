//! The server returns the memory that it no longer needs.

use crate::harness::{House, until};

fn anonymous_kib(pid: i32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn closed_panes_release_their_memory() {
    const TABS: usize = 12;
    let house = House::new();
    house.file("config/quarterdeck/config.kdl", "recorder #false");
    house.ok(&["attach", "-b", "main"]);
    let server = house.server_pid("main");
    let start = anonymous_kib(server);
    for _ in 0..TABS {
        house.ok(&[
            "action",
            "new-tab",
            "--",
            "sh",
            "-c",
            "seq -f %070g 10000; echo end; cat",
        ]);
        until("the output", || house.act("dump-screen").contains("end").then_some(()));
    }
    let growth = anonymous_kib(server) - start;
    assert!(growth > 8 << 10, "{TABS} tabs took only {growth} KiB");
    // The last tab stays, so the end of the heap is in use.
    for _ in 1..TABS {
        house.act("go-to-tab 2");
        house.act("close-tab");
    }
    until("the release of half of the memory", || {
        (anonymous_kib(server) < start + growth / 2).then_some(())
    });
}
