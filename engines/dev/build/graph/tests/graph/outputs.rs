//! Files that a build must keep, and restored outputs that must equal the built ones.

use super::*;

const COPY: &str = "mkdir -p dist; cp -a src/. dist";
const MODES: &str = "find p -printf '%p %y %m %l\\n' | sort";

fn package() -> Project {
    Project::new(&[
        (".gitignore", "dist\n.cache\ntmp\n"),
        ("p/src/a", "1"),
        ("p/src/b", "1"),
    ])
}

#[test]
fn local_data_survives_runs_hits_and_failures() {
    for glob in ["p/dist/**", "p/dist", "p/**", "p/**/dist/**"] {
        let project = package();
        project.write("p/dist/state/db", "orders");
        project.shell("mkdir p/dist/uploads; ln -s db p/dist/state/current");
        let script = format!("{COPY}; cp src/a dist/uploads/a; test $(cat src/a) != 3");
        let actions = [task("p", &script, &[], &[glob])];
        for (source, state) in [
            ("1", "succeeded"),
            ("2", "succeeded"),
            ("1", "succeeded"),
            ("3", "failed"),
            ("4", "cached"),
        ] {
            project.write("p/src/a", source);
            if state == "cached" {
                // Only a checkout without the local data stores its result.
                let mut clean = package();
                clean.options.cache_directory = project.path(".qd/cache");
                clean.write("p/src/a", source);
                clean.shell("mkdir -p p/dist/uploads");
                clean.build(&actions);
            }
            assert!(project.build(&actions)[0].starts_with(state), "{glob} {source}");
            assert_eq!(
                [project.read("p/dist/state/current"), project.read("p/dist/a")],
                ["orders", source]
            );
        }
        assert!(project.tree(".qd").values().all(|text| !text.contains("orders")));
    }
}

#[test]
fn data_added_to_a_generated_file_is_neither_removed_nor_rolled_back() {
    let project = package();
    let actions = [task("p", "mkdir -p dist; cat src/a >> dist/db", &[], &["p/dist/**"])];
    project.build(&actions);
    project.write("p/dist/db", "orders");
    let preview = project.executor().dry_run(&project.graph(&actions), false);
    assert_eq!(preview[0].reasons, [Reason::FileChanged("p/dist/db".to_owned())]);
    assert_eq!(project.build(&actions), ["succeeded p/dist/db changed"]);
    for source in ["2", "3", "1"] {
        project.write("p/src/a", source);
        project.build(&actions);
    }
    assert_eq!(project.read("p/dist/db"), "orders1231");
}

#[test]
fn outputs_of_another_tool_are_replaced_from_the_cache() {
    let project = package();
    project.write("p/dist/a", "old");
    let actions = [task("p", COPY, &[], &["p/dist/**"])];
    for (source, state) in [("1", "succeeded"), ("2", "succeeded"), ("1", "cached"), ("2", "cached")] {
        project.write("p/src/a", source);
        assert!(project.build(&actions)[0].starts_with(state));
        assert_eq!(project.read("p/dist/a"), source);
    }
}

#[test]
fn stale_outputs_are_removed_beside_local_data() {
    let project = package();
    project.write("p/dist/notes", "mine");
    let actions = [task("p", "touch dist/app-$(cat src/a).js", &[], &["p/dist/**"])];
    for source in ["1", "2", "1"] {
        project.write("p/src/a", source);
        project.build(&actions);
        let expected = [format!("p/dist/app-{source}.js"), "p/dist/notes".to_owned()].map(PathBuf::from);
        assert_eq!(Vec::from_iter(project.tree("p/dist").into_keys()), expected);
    }
}

#[test]
fn an_unknown_incremental_tool_keeps_its_outputs() {
    for state in [
        ".cache/tool",
        "node_modules/.cache/tool",
        "../node_modules/.cache/p",
        "../tmp/p",
        "dist/state",
    ] {
        let project = package();
        let script = format!(
            "mkdir -p dist {state}; for f in $(ls src); do cmp -s src/$f {state}/$f || {{ cp src/$f dist/$f.js; cp src/$f {state}; }}; done"
        );
        let mut actions = [task("p", &script, &[], &[])];
        actions[0].outputs = Outputs::Globs {
            include: strings(&["p/dist/**"]),
            exclude: strings(&["p/dist/state/**"]),
        };
        for (edit, expected) in [
            ("true", ["1", "1", "missing"]),
            ("printf 2 > p/src/a", ["2", "1", "missing"]),
            ("touch p/README", ["2", "1", "missing"]),
            ("printf 3 > p/src/c", ["2", "1", "3"]),
            ("rm p/src/b", ["2", "missing", "3"]),
        ] {
            project.shell(edit);
            project.build(&actions);
            assert_eq!(
                ["a", "b", "c"].map(|name| project.read(&format!("p/dist/{name}.js"))),
                expected,
                "{state}: {edit}"
            );
        }
    }
}

#[test]
fn state_is_known_in_a_checkout_that_only_had_a_hit() {
    let (cache, script) = (
        tempfile::tempdir().unwrap(),
        "mkdir -p dist tmp; test -e tmp/done || cp src/a dist; touch tmp/done",
    );
    let (actions, mut projects) = ([task("p", script, &[], &["p/dist/**"])], [package(), package()]);
    for (project, expected) in projects.iter_mut().zip(["succeeded first run", "cached"]) {
        project.options.cache_directory = cache.path().into();
        assert_eq!(project.build(&actions), [expected]);
    }
    projects[1].shell(&format!("cd p; {script}; touch src/c"));
    assert_eq!(projects[1].build(&actions), ["succeeded p/src/c added"]);
    assert_eq!(projects[1].read("p/dist/a"), "1");
}

#[test]
fn the_state_of_tsc_is_found_through_extends() {
    for (extends, base, value) in [
        (r#""../base""#, "base.json", "${configDir}/tmp/state.json"),
        (
            r#"["./missing.json", "@x/config/base.json"]"#,
            "node_modules/@x/config/base.json",
            "../../../p/tmp/state.json",
        ),
    ] {
        let project = package();
        project.write("p/tsconfig.json", &format!(r#"{{"extends": {extends}}}"#));
        project.write(
            base,
            &format!(r#"{{"extends": "../p/tsconfig.json", "tsBuildInfoFile": "{value}"}}"#),
        );
        project.write("p/tmp/state.json", r#"{"fileNames":[]}"#);
        project.write("p/.cache/notes.tsbuildinfo", "mine");
        project.build(&[task(
            "p",
            &format!("test -e tmp/state.json || {{ {COPY}; }}"),
            &[],
            &["p/dist/**"],
        )]);
        assert_eq!(
            [project.read("p/dist/a"), project.read("p/.cache/notes.tsbuildinfo")],
            ["1", "mine"]
        );
    }
}

#[test]
fn restored_outputs_have_the_built_modes_links_and_directories() {
    let script =
        "mkdir -p dist/node_modules/pad dist/private/empty tmp/dist; cd dist; echo js > node_modules/pad/index.js
        touch key shared fixed private/tool; chmod 600 key; chmod 664 shared; chmod 444 fixed; chmod 750 private/tool
        chmod 700 private; chmod 711 private/empty; ln -s private folder; ln -s nowhere broken";
    for globs in [
        &["p/**/dist/**"][..],
        &["p/dist/**", "p/tmp/dist/**"],
        &["p/**"],
        &["p/{dist,tmp}*/**"],
    ] {
        let project = package();
        project.write("p/node_modules/left/dist/index.js", "installed");
        let actions = [task("p", script, &[], globs)];
        project.build(&actions);
        project.shell(&format!("{MODES} > built"));
        for edit in ["rm -rf p/dist p/tmp", "chmod 644 p/dist/key"] {
            project.shell(edit);
            assert_eq!(project.build(&actions), ["cached"], "{globs:?}");
            project.shell(&format!("{MODES} > restored"));
            assert_eq!(project.read("restored"), project.read("built"), "{globs:?}: {edit}");
        }
        project.shell("rm -r p/node_modules");
        assert_eq!(project.build(&actions), ["cached"], "{globs:?}");
    }
}

#[test]
fn an_absolute_link_is_not_restored_in_another_checkout() {
    let cache = tempfile::tempdir().unwrap();
    let actions = [task("p", "mkdir -p dist; ln -s $PWD/src/a dist/a", &[], &["p/dist/**"])];
    for mut project in [package(), package()] {
        project.options.cache_directory = cache.path().into();
        assert!(project.build(&actions)[0].starts_with("succeeded"));
        project.shell("rm -r p/dist");
        assert_eq!(project.build(&actions), ["cached"]);
    }
}

#[test]
fn outputs_behind_a_link_are_not_cached() {
    let project = package();
    project.shell("mkdir elsewhere; ln -s ../elsewhere p/dist");
    let actions = [task("p", "cp src/a dist", &[], &["p/**/dist/**"])];
    for source in ["1", "2", "1"] {
        project.write("p/src/a", source);
        project.build(&actions);
        assert_eq!(project.read("p/dist/a"), source);
        assert_eq!(project.warnings(), "result not cached: p/dist is a symbolic link");
    }
}

#[test]
fn kept_outputs_survive_runs_hits_failures_and_kills() {
    let project = package();
    let script = "test $MODE != fail; test $MODE != kill || kill -9 $$; mkdir -p dist; touch dist/$MODE";
    let mut actions = [task("p", script, &[], &["p/dist/**"])];
    actions[0].keeps_old_outputs = true;
    for (mode, state, count) in [
        ("a", "succeeded", 1),
        ("b", "succeeded", 2),
        ("a", "cached", 2),
        ("fail", "failed", 2),
        ("kill", "failed", 2),
    ] {
        set_variable(&mut actions[0], mode);
        assert!(project.build(&actions)[0].starts_with(state), "{mode}");
        assert_eq!(project.tree("p/dist").len(), count, "{mode}");
    }
    project.shell("rm p/src/b");
    project.build(&actions);
    assert_eq!(project.tree("p/dist").len(), 2);
}

#[test]
fn the_kept_state_of_tsc_is_invalid_only_during_a_run() {
    const STATE: &str = r#"{"fileNames":[],"version":"5.9.3"}"#;
    for (script, expected) in [("false", STATE), ("printf new > $f", "new"), ("rm $f", "missing")] {
        let project = package();
        project.write("p/.cache/a.tsbuildinfo", STATE);
        let script = format!("f=.cache/a.tsbuildinfo; cp $f dist; {script}");
        let mut actions = [task("p", &script, &[], &["p/dist"])];
        actions[0].keeps_old_outputs = true;
        project.build(&actions);
        assert_eq!(project.read("p/dist"), STATE.replace('5', "0"));
        assert_eq!(project.read("p/.cache/a.tsbuildinfo"), expected);
    }
}
