//! `qd probe profile` and the flame graph pane.

use std::process::{Child, Command};

use qd_test_support::skip;

use crate::{
    harness::{House, installed, until},
    term::Term,
};

const WORKLOAD: &str = include_str!("../../engines/machine/probe/profile/src/tests/workload.c");
const FOLDED: &str = "app;main;parse;lex 50\napp;main;parse 10\napp;main;render;write;vfs_write_[k] 30\n\
    app;main;<[u8\\x3b 4] as a::Hash>::hash 9\napp;main;tiny\\x1b[2J;leaf 1\n";

/// Compiles `./workload`, unless this machine cannot compile or profile it.
fn prepare_workload(house: &House) -> Option<()> {
    installed("cc").then_some(())?;
    let trial = house.run(&["probe", "profile", "--", "true"]);
    let error = String::from_utf8_lossy(&trial.stderr);
    if error.contains("permission denied") || error.contains("unsupported") {
        skip(error);
        return None;
    }
    house.file("workload.c", WORKLOAD);
    let flags = [
        "-O0",
        "-fno-omit-frame-pointer",
        "-pthread",
        "workload.c",
        "-o",
        "workload",
    ];
    let status = Command::new("cc").args(flags).current_dir(house.path()).status();
    assert!(status.expect("cc runs").success());
    Some(())
}

struct Workload(Child);

impl Workload {
    fn start(house: &House) -> Self {
        Self(
            Command::new(house.path().join("workload"))
                .arg("now")
                .spawn()
                .expect("the workload starts"),
        )
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn open(house: &House, option: &str, value: &str) -> Term {
    let layout = format!("layout {{ tab {{ pane kind=\"probe\" {{ probe \"profile\"; {option} {value:?}; }} }} }}\n");
    house.file("config/quarterdeck/layouts/p.kdl", &layout);
    house.term(&["--layout", "p"], 80, 24)
}

#[test]
fn a_folded_file_gives_the_top_functions() {
    let house = House::new();
    house.file("a.folded", FOLDED);
    assert_eq!(
        house.ok(&["probe", "profile", "--file", "a.folded", "-n", "3"]),
        " SELF  TOTAL  SAMPLES  KIND    FUNCTION\n50.0%  50.0%       50  user    lex\n\
         30.0%  30.0%       30  kernel  vfs_write\n10.0%  60.0%       10  user    parse\n"
    );
    assert!(!house.ok(&["probe", "profile", "--file", "a.folded"]).contains('\x1b'));
    house.file("bad.folded", "a 1\nb\n");
    let error = house.fails(&["probe", "profile", "--file", "bad.folded"], 1);
    assert!(error.contains("bad.folded: invalid folded stack on line 2"), "{error}");
    assert!(
        house
            .fails(&["probe", "profile", "--file", "/dev/null"], 1)
            .contains("not a regular file")
    );
    assert!(
        house
            .fails(&["probe", "profile", "--frequency", "0"], 2)
            .contains("--frequency")
    );
}

#[test]
fn the_output_file_has_the_samples_of_the_json_batches() {
    let house = House::new();
    let Some(()) = prepare_workload(&house) else { return };
    let workload = Workload::start(&house);
    let (pid, path) = (workload.0.id().to_string(), house.path().join("out.folded"));
    let arguments = [
        "probe", "profile", "-p", &pid, "-F", "499", "--json", "-n", "2", "--filter", "heavy", "-o",
    ];
    until("samples of the workload", || {
        house.file("out.folded", "stale 1\n");
        let json = house.ok(&[&arguments[..], &["out.folded"]].concat());
        let batches: Vec<serde_json::Value> = json
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect();
        assert_eq!(batches.len(), 2);
        assert_eq!(
            (&batches[0]["frequency"], &batches[0]["lost"]),
            (&499.into(), &0.into())
        );
        let folded = std::fs::read_to_string(&path).expect("the output exists");
        assert!(
            folded
                .lines()
                .all(|line| line.starts_with("workload;") && line.contains(";heavy")),
            "{folded}"
        );
        let counts = folded
            .lines()
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        assert_eq!(
            Some(counts.sum()),
            batches
                .iter()
                .map(|batch| batch["samples"].as_u64())
                .sum::<Option<u64>>()
        );
        folded.contains(";main;heavy;spin ").then_some(())
    });
}

#[test]
fn a_command_is_profiled_and_summarised() {
    let house = House::new();
    let Some(()) = prepare_workload(&house) else { return };
    let summary = until("spin as the top function", || {
        let output = house.run(&[
            "probe",
            "profile",
            "-d",
            "1s",
            "-F",
            "499",
            "-n",
            "25",
            "--",
            "./workload",
            "now",
        ]);
        assert!(output.status.success(), "{output:?}");
        let is_top = String::from_utf8_lossy(&output.stdout)
            .lines()
            .nth(1)?
            .ends_with(" spin");
        is_top.then(|| String::from_utf8_lossy(&output.stderr).into_owned())
    });
    assert!(
        summary.contains(" at 499 Hz, ") && summary.contains("% of user stacks broken, 0 lost"),
        "{summary}"
    );
}

#[test]
fn the_graph_is_navigated_zoomed_searched_and_exported() {
    let house = House::new();
    let t = open(&house, "file", &house.file("a.folded", FOLDED).to_string_lossy());
    t.wait_text("parse 60.0%");
    t.send("jjj");
    t.wait_text("60 samples \u{b7} 60.0% of all \u{b7} 60.0% of caller \u{b7} self 10.0%");
    t.send("\x1b[C\r");
    t.wait_text("zoomed to 30.0%");
    t.wait_gone("parse");
    t.send("\x1b");
    t.wait_text("parse 60.0%");
    t.send("\x1b[C");
    t.wait_text("<[u8; 4] as a::Hash>::hash");
    t.send("*");
    t.wait_text("9.0% match");
    // The last frame is narrower than a column.
    t.send("\\\x1b[C\r");
    t.wait_text("leaf 1.0%");
    t.send("/write\r");
    t.wait_text("30.0% match");
    t.send("n");
    t.wait_text("match 1 of 2");
    t.wait_text("*vfs_write [k]");
    t.send("2");
    t.wait_text("kernel");
    t.wait_gone("lex");
    t.send("\r");
    t.wait_text("vfs_write (kernel)");

    // The mouse selects `lex`, on the fifth row of the graph, and then zooms into it.
    let click = "\x1b[<0;5;8M\x1b[<0;5;8m";
    t.send(click);
    t.wait_text("50 samples \u{b7} 50.0% of all");
    t.send(click);
    t.wait_text("zoomed to 50.0%");

    let path = house.path().join("copy.folded");
    let export = format!("E\x15{}\r", path.display());
    t.send(&export);
    t.wait_text("exported 100 samples");
    let sorted = |text: &str| {
        text.lines()
            .map(str::to_owned)
            .collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(
        sorted(&std::fs::read_to_string(&path).expect("the export exists")),
        sorted(FOLDED)
    );
    t.send(&export);
    t.wait_text("cannot write");
}

#[test]
fn an_invalid_file_is_reported_and_can_be_reloaded() {
    let house = House::new();
    let t = open(&house, "file", &house.file("a.folded", "nonsense\n").to_string_lossy());
    t.wait_text("cannot read");
    house.file("a.folded", FOLDED);
    t.send("r");
    t.wait_text("parse 60.0%");
    t.wait_gone("cannot read");
}

#[test]
fn a_live_profile_outlasts_its_process_until_it_is_reset() {
    let house = House::new();
    let Some(()) = prepare_workload(&house) else { return };
    let workload = Workload::start(&house);
    let t = open(&house, "pid", &workload.0.id().to_string());
    t.wait_text("heavy");
    t.wait_text("0 lost \u{b7} broken stacks");
    t.send("f");
    t.wait_text("paused");
    t.send("f");
    t.wait_text("\u{25cf}live");
    drop(workload);
    t.wait_text("has exited");
    t.wait_text("heavy");
    t.send("C");
    t.wait_gone("heavy");
}
