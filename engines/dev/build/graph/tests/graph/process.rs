//! Scheduling, logs and the lifetime of commands.

use super::*;

fn command(id: &str, script: &str, dependencies: &[&str]) -> Action {
    let mut action = task(id, script, dependencies, &[]);
    action.inputs.clear();
    action
}

#[test]
fn continue_skips_only_dependents() {
    let mut project = Project::new(&[]);
    let actions = [
        command("#a", "exit 3", &[]),
        command("#b", "true", &["#a"]),
        command("#c", "true", &[]),
    ];
    project.options.jobs = 1;
    let failed = "failed exited with code 3, first run";
    assert_eq!(
        project.build(&actions),
        [failed, "skipped dependency #a failed", "skipped the build stopped"]
    );
    project.options.continue_on_failure = true;
    assert_eq!(
        project.build(&actions),
        [failed, "skipped dependency #a failed", "succeeded first run"]
    );
}

#[test]
fn more_commands_than_cores_run_together_after_cache_hits() {
    let mut project = Project::new(&[]);
    let jobs = std::thread::available_parallelism().unwrap().get() + 3;
    project.options.jobs = jobs;
    let mut actions = vec![command("#first", "mkdir -p started", &[])];
    assert_eq!(project.build(&actions), ["succeeded first run"]);
    // Each waits, for up to a minute, until all have started.
    let wait = format!("for _ in $(seq 600); do test $(ls started | wc -l) = {jobs} && exit; sleep 0.1; done; false");
    actions.extend((0..jobs).map(|n| command(&format!("#{n}"), &format!("touch started/{n}; {wait}"), &["#first"])));
    let states = project.build(&actions);
    assert_eq!(states[0], "cached");
    assert_eq!(states[1..], vec!["succeeded first run"; jobs]);
}

#[test]
fn a_failure_ends_other_commands_with_their_descendants() {
    let project = Project::new(&[]);
    let slow = "trap 'exit 0' TERM; setsid sleep 300 & a=$!; sleep 300 & echo $a $! > pids; wait";
    let actions = [
        command("#slow", slow, &[]),
        command("#fail", "until test -s pids; do sleep 0.01; done; false", &[]),
    ];
    assert_eq!(project.build(&actions)[0], "cancelled the build stopped, first run");
    wait_until(|| !project.read("pids").split(' ').any(is_alive));
    assert!(project.tree(".qd/cache").is_empty());
}

#[test]
fn a_background_child_does_not_hold_up_the_build() {
    let project = Project::new(&[]);
    // The masks' last digits cover signals 1 to 28. The C library may leave those that it reserves ignored.
    let script = r"sleep 300 & echo $! > pid; cat; sed -En 's/(Sig(Blk|Ign):).{10}0*/\1/p' /proc/self/status";
    assert_eq!(project.build(&[command("#a", script, &[])]), ["succeeded first run"]);
    assert_eq!(project.log(), "SigBlk:\nSigIgn:\n");
    wait_until(|| !is_alive(&project.read("pid")));
}

#[test]
fn a_stored_log_states_its_loss() {
    let (project, actions) = (
        Project::new(&[]),
        [command("#a", "yes | head -c 3000000; echo end", &[])],
    );
    project.build(&actions);
    assert_eq!(project.log().len(), 3_000_004);
    project.build(&actions);
    let log = project.log();
    assert!(log.contains("[902852 bytes of this log were not stored]") && log.ends_with("end\n"));
}

#[test]
fn persistent_commands_outlive_rebuilds() {
    let mut project = Project::new(&[]);
    project.options.jobs = 1;
    let mut actions = [
        command("#dev", "echo $$ > pid$MODE; exec sleep 300", &[]),
        command("#a", "true", &[]),
    ];
    actions[0].is_persistent = true;
    let (mut executor, cancel) = (project.executor(), CancelToken::default());
    let pid = |name| {
        wait_until(|| project.read(name).ends_with('\n'));
        project.read(name)
    };
    assert!(executor.run(&project.graph(&actions), &cancel).is_success());
    let first = pid("pid");
    assert_eq!(
        describe(&executor.run(&project.graph(&actions), &cancel)),
        ["running not cacheable", "cached"]
    );
    assert!(is_alive(&first));
    set_variable(&mut actions[0], "2");
    executor.run(&project.graph(&actions), &cancel);
    let second = pid("pid2");
    assert!(!is_alive(&first) && is_alive(&second));
    cancel.cancel();
    assert_eq!(executor.wait_persistent(&cancel)[0].state, ActionState::Cancelled);
    assert!(!is_alive(&second));
}

#[test]
fn a_second_build_waits_for_the_first() {
    let (project, actions) = (
        Project::new(&[]),
        [command(
            "#a",
            "touch started; until test -e go; do sleep 0.01; done",
            &[],
        )],
    );
    std::thread::scope(|scope| {
        scope.spawn(|| project.build(&actions));
        wait_until(|| project.path("started").exists());
        let second = scope.spawn(|| project.build(&actions));
        wait_until(|| project.warnings().starts_with("waiting for another build"));
        project.write("go", "");
        assert_eq!(second.join().unwrap(), ["cached"]);
    });
}

fn script(id: &str, text: &str, input: InputMode) -> Action {
    let mut action = command(id, text, &[]);
    if let Operation::Run(command) = &mut action.operation {
        (command.is_script, command.input) = (true, input);
    }
    action
}

#[test]
fn dependents_of_a_failure_bypass_the_cache() {
    let mut project = Project::new(&[]);
    (
        project.options.continue_on_failure,
        project.options.runs_dependents_of_failures,
    ) = (true, true);
    let actions = [
        command("#a", "test -e ok", &[]),
        command("#b", "true", &["#a"]),
        command("#c", "true", &["#b"]),
    ];
    assert_eq!(project.build(&actions)[1..], ["succeeded not cacheable"; 2]);
    assert!(project.tree(".qd/cache").is_empty());
}

#[test]
fn a_script_runs_until_its_output_is_closed() {
    let project = Project::new(&[]);
    let text = "(while test \"$(cut -d' ' -f3 /proc/$$/stat)\" != Z; do sleep 0.01; done; sleep 0.4; echo late) &";
    project.build(&[script("#a", text, InputMode::Closed)]);
    assert_eq!(project.log(), "late\n");
}

#[test]
fn a_stopped_script_gets_sigint_and_its_children_get_time() {
    let project = Project::new(&[]);
    project.options.control.set_stop_timeout(Some(Duration::MAX));
    project.write(
        "child",
        "trap 'sleep 0.2; echo $1 > $1; exit' $1; echo $$ >> pids; while :; do sleep 0.01 || :; done",
    );
    let text = "sh child TERM > /dev/null 2>&1 & sh child INT > /dev/null 2>&1; true";
    let fail = "until test \"$(cat pids | wc -l)\" = 2; do sleep 0.01; done; false";
    project.build(&[script("#a", text, InputMode::Closed), command("#fail", fail, &[])]);
    assert_eq!(project.read("INT") + &project.read("TERM"), "INT\nTERM\n");
    assert!(!project.read("pids").lines().any(is_alive));
}

#[test]
fn an_interactive_command_shows_its_prompt_and_reads_a_terminal() {
    let project = Project::new(&[]);
    let text = "test -t 0; printf 'name? '; read name; echo hello $name";
    std::thread::scope(|scope| {
        scope.spawn(|| project.build(&[script("#a", text, InputMode::Terminal)]));
        wait_until(|| *project.recorder.log.lock() == b"name? \n");
        assert_eq!(project.options.control.interactive_action().unwrap(), "#a");
        project.options.control.write("#a", b"you\n").unwrap();
    });
    assert_eq!(project.log(), "name? \nhello you\n");
}

#[test]
fn an_interruptible_command_restarts_when_its_key_changes() {
    let project = Project::new(&[("web/a", "1")]);
    let mut actions = [task("web#dev", "echo $$ >> ../pids; exec sleep 300", &[], &[])];
    (actions[0].is_persistent, actions[0].is_interruptible) = (true, true);
    let mut executor = project.executor();
    for (text, starts) in [("1", 1), ("1", 1), ("22", 2)] {
        project.write("web/a", text);
        assert!(
            executor
                .run(&project.graph(&actions), &CancelToken::default())
                .is_success()
        );
        wait_until(|| project.read("pids").matches('\n').count() == starts);
    }
    assert_eq!(
        Vec::from_iter(project.read("pids").lines().map(is_alive)),
        [false, true]
    );
}
