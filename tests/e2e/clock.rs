//! A step of the clock deletes nothing and is reported, while time that really passes still expires data.

use std::{os::unix::fs::FileExt as _, process::Command};

use crate::harness::{House, installed, until};

const DAY: i64 = 86_400;

/// Returns a house whose programs see the clocks of [`set_clocks`], unless this machine has no compiler.
fn house() -> Option<House> {
    installed("cc").then_some(())?;
    let house = House::new();
    house.file("clock.c", include_str!("clock.c"));
    let flags = ["-shared", "-fPIC", "clock.c", "-o", "clock.so"];
    let status = Command::new("cc").args(flags).current_dir(house.path()).status();
    assert!(status.expect("cc runs").success());
    let offsets = house.file("offsets", &"\0".repeat(16));
    let library = house.path().join("clock.so");
    let house = house.env("LD_PRELOAD", &library.to_string_lossy());
    Some(house.env("QD_TEST_CLOCK", &offsets.to_string_lossy()))
}

/// Sets how many days the wall clock is wrong, and how many have passed on both clocks.
fn set_clocks(house: &House, wrong: i64, passed: i64) {
    let offsets = [(wrong + passed) * DAY, passed * DAY].map(i64::to_ne_bytes);
    let file = std::fs::File::options().write(true).open(house.path().join("offsets"));
    let written = file.and_then(|file| file.write_all_at(offsets.as_flattened(), 0));
    written.expect("the offsets are written");
}

/// Returns the texts of the matching records of the session `main`.
fn records(house: &House, limit: &str, filter: &str) -> Vec<String> {
    let lines = house.ok(&["-s", "main", "records", "-n", limit, filter]);
    let text = |line: &str| {
        Some(
            line.split_once(" session ")?
                .1
                .split_once(" event=")?
                .0
                .trim()
                .to_owned(),
        )
    };
    lines.lines().filter_map(text).collect()
}

#[test]
fn steps_keep_the_notes_in_order_and_are_reported() {
    let Some(house) = house() else { return };
    set_clocks(&house, -10, 0);
    house.ok(&["attach", "-b", "main"]);
    house.act("note behind");
    for (wrong, note) in [(400, "note ahead"), (0, "note correct")] {
        set_clocks(&house, wrong, 0);
        house.act(note);
    }
    assert_eq!(records(&house, "0", "event:note"), ["behind", "ahead", "correct"]);
    assert_eq!(records(&house, "1", "event:note"), ["correct"]);

    let steps = until("both steps are recorded", || {
        Some(records(&house, "0", "event:clock-step")).filter(|steps| steps.len() == 2)
    });
    assert!(steps[0].starts_with("the clock was set forward by 410d"), "{steps:?}");
    assert!(steps[1].starts_with("the clock was set back by 400d"), "{steps:?}");
    until("the session has stored the steps for other commands", || {
        let changes = house.ok(&["host", "changes", "--filter", "kind:clock"]);
        changes.contains("clock set back by 400d").then_some(())
    });

    set_clocks(&house, 0, 2);
    house.act("note later");
    assert_eq!(records(&house, "0", "event:note"), ["later"]);
}

#[test]
fn a_stopped_session_s_files_expire_by_time_that_has_passed() {
    let Some(house) = house() else { return };
    let state = house.path().join("state/quarterdeck");
    let exists = |path: &str| state.join(path).exists();
    house.ok(&["attach", "-b", "earlier"]);
    house.ok(&["-s", "earlier", "action", "note", "kept"]);
    house.ok(&["kill", "earlier"]);

    // The sweep deletes this backdated log last, which shows that it has run.
    let marker = std::fs::File::create(state.join("logs/marker.log")).expect("a file");
    marker.set_modified(std::time::UNIX_EPOCH).expect("its time is set");
    set_clocks(&house, 400, 0);
    house.ok(&["attach", "-b", "ahead"]);
    until("the sweep", || (!exists("logs/marker.log")).then_some(()));
    assert!(exists("recordings/earlier.db") && exists("logs/earlier.log"));
    house.ok(&["kill", "ahead"]);

    set_clocks(&house, 0, 31);
    house.ok(&["attach", "-b", "main"]);
    until("the expiry", || {
        (!exists("recordings/earlier.db") && !exists("logs/earlier.log")).then_some(())
    });
}
