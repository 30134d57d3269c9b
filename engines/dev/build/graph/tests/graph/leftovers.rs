//! A checkout that keeps its old outputs stores only what a clean build would.

use super::*;

const COPY: &str = "mkdir -p dist; cp src/* dist";

/// Returns a checkout with these files in `p/src`, which uses a shared cache.
fn checkout(cache: &Path, sources: &[&str]) -> Project {
    let mut project = Project::new(&[(".gitignore", "dist\n.cache\n"), ("q/README", "")]);
    project.options.cache_directory = cache.into();
    for name in sources {
        project.write(&format!("p/src/{name}"), name);
    }
    project
}

fn keeping(id: &str, script: &str, dependencies: &[&str]) -> Action {
    let mut action = task(id, script, dependencies, &[&format!("{id}/dist/**")]);
    action.keeps_old_outputs = true;
    action
}

/// Asserts that a fresh checkout runs the last action, and that the next one restores the same files.
fn assert_clean_result(cache: &Path, sources: &[&str], actions: &[Action]) {
    let id = &actions.last().unwrap().id;
    let expected = Vec::from_iter(sources.iter().map(|name| PathBuf::from(format!("{id}/dist/{name}"))));
    for state in ["succeeded first run", "cached"] {
        let clone = checkout(cache, sources);
        assert_eq!(clone.build(actions).last().unwrap(), state);
        assert_eq!(Vec::from_iter(clone.tree(&format!("{id}/dist")).into_keys()), expected);
    }
}

#[test]
fn the_output_of_a_deleted_source_is_kept_but_not_cached() {
    for step in ["true", "chmod -R u+r dist", "sed -i s/x/y/ dist/*"] {
        let cache = tempfile::tempdir().unwrap();
        let project = checkout(cache.path(), &["index", "draft"]);
        let actions = [keeping("p", &format!("{COPY}; {step}"), &[])];
        project.build(&actions);
        project.shell("rm p/src/draft");
        for _ in 0..2 {
            assert!(project.build(&actions)[0].starts_with("succeeded"), "{step}");
            assert!(project.warnings().contains("p/dist/draft may be left over"), "{step}");
        }
        assert_clean_result(cache.path(), &["index"], &actions);
        assert_eq!(project.build(&actions), ["cached"]);
        assert_eq!(project.read("p/dist/draft"), "draft");
    }
}

#[test]
fn a_run_beside_a_file_of_unknown_origin_is_not_cached() {
    for setup in ["touch p/dist/old", "mkdir p/dist/old", "ln -s nowhere p/dist/old"] {
        let cache = tempfile::tempdir().unwrap();
        let project = checkout(cache.path(), &["index"]);
        project.shell(&format!("mkdir p/dist; {setup}"));
        let actions = [keeping("p", COPY, &[])];
        project.build(&actions);
        assert!(project.warnings().contains("p/dist/old may be left over"), "{setup}");
        assert!(!cache.path().join("qd-v1/entries").exists(), "{setup}");
    }
}

#[test]
fn a_run_that_rewrites_every_output_is_cached() {
    let cache = tempfile::tempdir().unwrap();
    let project = checkout(cache.path(), &["index", "about"]);
    let actions = [keeping("p", COPY, &[])];
    project.build(&actions);
    project.write("p/src/index", "edited");
    project.build(&actions);
    assert_eq!(project.build(&actions), ["cached"]);
    assert_eq!(project.warnings(), "");
}

#[test]
fn a_run_that_adds_to_an_old_output_is_not_cached() {
    for step in [
        "cat src/a >> dist/a",
        "touch dist/a; cat src/a dist/a > dist/new; mv dist/new dist/a",
    ] {
        let cache = tempfile::tempdir().unwrap();
        let project = checkout(cache.path(), &["a"]);
        let actions = [keeping("p", &format!("mkdir -p dist; {step}"), &[])];
        project.write("p/src/a", "first");
        project.build(&actions);
        project.write("p/src/a", "a");
        for _ in 0..2 {
            assert!(project.build(&actions)[0].starts_with("succeeded"), "{step}");
            assert!(project.warnings().contains("p/dist/a still has the content"), "{step}");
        }
        assert_clean_result(cache.path(), &["a"], &actions);
    }
}

#[test]
fn the_copy_of_a_source_that_grew_is_cached() {
    let cache = tempfile::tempdir().unwrap();
    let project = checkout(cache.path(), &["index"]);
    let actions = [keeping("p", COPY, &[])];
    project.build(&actions);
    project.write("p/src/index", "index and more");
    project.build(&actions);
    assert_eq!(project.build(&actions), ["cached"]);
}

#[test]
fn a_leftover_of_a_restored_dependency_is_not_cached_through_its_dependent() {
    let cache = tempfile::tempdir().unwrap();
    let project = checkout(cache.path(), &["index", "draft"]);
    let actions = [
        keeping("p", COPY, &[]),
        keeping("q", "mkdir -p dist; cp ../p/dist/* dist", &["p"]),
    ];
    project.build(&actions[..1]);
    checkout(cache.path(), &["index"]).build(&actions[..1]);
    project.shell("rm p/src/draft");
    assert_eq!(project.build(&actions), ["cached", "succeeded first run"]);
    assert!(project.warnings().contains("p/dist/draft may be left over"));
    assert_clean_result(cache.path(), &["index"], &actions);
}

#[test]
fn a_run_that_skips_outputs_because_of_its_state_is_not_cached() {
    let cache = tempfile::tempdir().unwrap();
    let project = checkout(cache.path(), &["a"]);
    let script =
        "mkdir -p dist .cache; for f in $(ls src); do test -e .cache/$f || cp src/$f dist; touch .cache/$f; done";
    let actions = [keeping("p", script, &[])];
    project.build(&actions);
    project.shell("rm -r p/dist; printf b > p/src/b");
    for _ in 0..2 {
        project.build(&actions);
        assert!(project.warnings().contains("result not cached"));
        project.shell("rm -r p/dist");
    }
    assert_clean_result(cache.path(), &["a", "b"], &actions);
}

#[test]
fn a_new_hash_in_an_outputs_name_does_not_count_as_a_skipped_file() {
    let cache = tempfile::tempdir().unwrap();
    let project = checkout(cache.path(), &["a"]);
    let actions = [keeping(
        "p",
        "mkdir -p dist .cache; touch .cache/state dist/app-$(cat src/a).js",
        &[],
    )];
    project.build(&actions);
    project.shell("rm -r p/dist; printf 2 > p/src/a");
    project.build(&actions);
    assert_eq!(project.build(&actions), ["cached"]);
}
