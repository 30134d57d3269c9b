//! Several builds in one checkout.

use super::*;

const WAIT: &str = "touch ../started; until test -e ../go; do sleep 0.01; done";

fn project() -> Project {
    Project::new(&[(".gitignore", "dist\n"), ("lib/a", ""), ("web/a", "")])
}

/// Returns `lib#build`, which writes `mode`, and `web#build`, which copies that after `pause`.
fn actions(mode: &str, pause: &str) -> [Action; 2] {
    let mut lib = task(
        "lib#build",
        "mkdir -p dist; echo $MODE > dist/out",
        &[],
        &["lib/dist/**"],
    );
    set_variable(&mut lib, mode);
    let script = format!("{pause}; mkdir -p dist; cp ../lib/dist/out dist");
    [lib, task("web#build", &script, &["lib#build"], &["web/dist/**"])]
}

/// Runs `during` while a build of `actions` is inside [`WAIT`], and returns that build's result.
fn while_waiting(project: &Project, actions: &[Action], during: impl FnOnce()) -> Vec<String> {
    struct Release<'a>(&'a Project);
    impl Drop for Release<'_> {
        fn drop(&mut self) {
            self.0.write("go", "");
        }
    }
    std::thread::scope(|scope| {
        let (first, release) = (scope.spawn(|| project.build(actions)), Release(project));
        wait_until(|| project.path("started").exists());
        during();
        drop(release);
        first.join().unwrap()
    })
}

#[test]
fn a_running_task_blocks_neither_other_tasks_nor_hits_of_its_dependencies() {
    let (project, first) = (project(), actions("1", WAIT));
    let second = [first[0].clone(), task("web#test", "true", &["lib#build"], &[])];
    let result = while_waiting(&project, &first, || {
        assert_eq!(project.build(&second), ["cached", "succeeded first run"]);
    });
    assert_eq!(result, ["succeeded first run"; 2]);
    assert_eq!(project.warnings(), "");
    assert_eq!(project.build(&first), ["cached"; 2]);
}

#[test]
fn outputs_stay_until_their_cacheable_readers_have_ended() {
    let (project, first) = (project(), actions("1", WAIT));
    std::thread::scope(|scope| {
        while_waiting(&project, &first, || {
            scope.spawn(|| project.build(&actions("2", "true")[..1]));
            wait_until(|| project.warnings().starts_with("waiting for another build"));
        });
    });
    assert_eq!(
        [project.read("lib/dist/out"), project.read("web/dist/out")],
        ["2\n", "1\n"]
    );
    assert_eq!(project.build(&first), ["cached"; 2]);
    assert_eq!(project.read("lib/dist/out"), "1\n");
}

#[test]
fn a_task_without_a_cache_does_not_hold_its_dependencies() {
    let (project, mut first) = (project(), actions("1", WAIT));
    first[1].is_cacheable = false;
    while_waiting(&project, &first, || {
        assert_eq!(
            project.build(&actions("2", "true")[..1]),
            ["succeeded variable MODE changed"]
        );
    });
}

#[test]
fn a_result_is_not_stored_if_a_nested_build_rewrote_what_it_read() {
    let pause = format!("echo ${PARENTS_VARIABLE} > ../parents; {WAIT}");
    let (project, first) = (project(), actions("1", &pause));
    while_waiting(&project, &first, || {
        let mut nested = project.executor();
        nested.options_mut().parents = project.read("parents").trim().to_owned();
        let result = nested.run(&project.graph(&actions("2", &pause)), &CancelToken::default());
        let error = "failed recursive build: web#build started this build, which would run it again";
        assert_eq!(describe(&result), ["succeeded variable MODE changed", error]);
    });
    let warning = "result not cached: another build rewrote the outputs of lib#build";
    assert_eq!(project.warnings(), warning);
    project.build(&first);
    assert_eq!(project.read("web/dist/out"), "1\n");
}
