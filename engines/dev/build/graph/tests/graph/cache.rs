//! Hits, misses, their reasons, and the care for files that a glob matches.

use std::os::unix::fs::MetadataExt;

use super::*;

const COPY: &str = "mkdir -p dist; cp -a src/. dist; echo copied";

fn package() -> Project {
    Project::new(&[(".gitignore", "dist\n"), ("p/src/a", "1"), ("q/src/a", "1")])
}

#[test]
fn reasons_name_the_difference() {
    let mut project = package();
    let mut actions = [task("p", COPY, &[], &["p/dist/**"]), task("q", "true", &["p"], &[])];
    assert_eq!(project.build(&actions), ["succeeded first run"; 2]);
    let inode = project.path("p/dist/a").metadata().unwrap().ino();
    assert_eq!(project.build(&actions), ["cached"; 2]);
    assert_eq!(project.path("p/dist/a").metadata().unwrap().ino(), inode);
    assert_eq!(project.log(), "copied\ncopied\n");
    let keys = |previews: Vec<ActionPreview>| {
        previews
            .iter()
            .map(|it| (it.key.is_some(), it.cache))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        keys(project.executor().dry_run(&project.graph(&actions), false)),
        [(true, CacheStatus::Local); 2]
    );
    for (edit, reason) in [
        (
            "cp -p p/src/a old; printf 2 > p/src/a; touch -r old p/src/a",
            "p/src/a changed",
        ),
        ("chmod +x p/src/a", "mode of p/src/a changed"),
        ("mv p/src/a p/src/b", "p/src/a removed, p/src/b added"),
        ("ln -s b p/src/l", "p/src/l added"),
    ] {
        project.shell(edit);
        assert_eq!(
            project.build(&actions),
            [&format!("succeeded {reason}"), "succeeded dependency p changed"]
        );
    }
    set_variable(&mut actions[1], "hunter2");
    actions[1].settings.insert("compiler".to_owned(), "2".to_owned());
    assert_eq!(
        project.build(&actions)[1],
        "succeeded setting compiler changed, variable MODE changed"
    );
    assert!(project.tree(".qd").values().all(|text| !text.contains("hunter2")));
    project.shell("rm p/dist/b; for blob in .qd/cache/qd-v1/blobs/*; do echo x > $blob; done");
    assert!(project.build(&actions)[0].starts_with("succeeded corrupt cache entry: the content of p/dist/b"));
    project.shell("rm -r p/dist; touch \"p/src/$(printf 'x\\377')\"");
    project.build(&actions);
    project.shell("rm -r p/dist");
    assert_eq!(project.build(&actions), ["cached"; 2]);
    assert_eq!(project.tree("p/dist").len(), 3);
    project.shell("rm -r .qd/cache");
    assert_eq!(
        project.build(&actions)[0],
        "succeeded cache entry evicted or not stored"
    );
    project.options.force = true;
    assert_eq!(project.build(&actions), ["succeeded forced"; 2]);
}

#[test]
fn failures_and_changed_inputs_are_not_stored() {
    for (script, warning) in [
        ("exit 3", ""),
        (
            "printf 2 > src/a; printf 1 > src/a",
            "result not cached: q/src/a changed while the action ran",
        ),
        (
            "touch src/b",
            "result not cached: q/src/b was added while the action ran",
        ),
        (
            "printf 2 > ../p/src/a; printf 1 > ../p/src/a",
            "result not cached: p/src/a changed while the action ran",
        ),
    ] {
        let project = package();
        project.build(&[task("p", "true", &[], &[]), task("q", script, &["p"], &[])]);
        assert_eq!(project.warnings(), warning);
        assert_eq!(project.tree(".qd/cache/qd-v1/entries").len(), 1, "{script}");
    }
}

#[test]
fn dependents_follow_the_outputs_of_an_uncacheable_action() {
    let project = package();
    let mut actions = [
        task("p", "mkdir -p dist; cp ../outside dist", &[], &["p/dist/**"]),
        task("q", "true", &["p"], &[]),
    ];
    actions[0].is_cacheable = false;
    for (text, expected) in [
        ("1", "succeeded first run"),
        ("1", "cached"),
        ("2", "succeeded dependency p changed"),
    ] {
        project.write("outside", text);
        assert_eq!(project.build(&actions), ["succeeded not cacheable", expected]);
    }
}

#[test]
fn sources_that_match_an_output_glob_survive() {
    let project = Project::new(&[(".gitignore", ".env\n"), ("p/src/a.ts", "1"), ("p/.env", "secret")]);
    let mut actions = [task("p", "cp src/a.ts src/a.js", &[], &[])];
    actions[0].outputs = Outputs::Globs {
        include: strings(&["p/**"]),
        exclude: strings(&["p/.env"]),
    };
    for (text, expected) in [
        ("1", "succeeded first run"),
        ("2", "succeeded p/src/a.ts changed"),
        ("1", "cached"),
    ] {
        project.write("p/src/a.ts", text);
        assert_eq!(project.build(&actions), [expected]);
        assert_eq!(
            ["p/src/a.ts", "p/src/a.js", "p/.env"].map(|path| project.read(path)),
            [text, text, "secret"]
        );
    }
}

#[test]
fn a_file_that_the_command_found_up_to_date_is_a_condition_of_the_hit() {
    let project = Project::new(&[("p/schema", "1"), ("p/generated", "1")]);
    let mut actions = [task(
        "p",
        "cmp -s schema generated || cp schema generated",
        &[],
        &["p/generated"],
    )];
    actions[0].inputs = vec![Arc::new(FileSet::Paths(strings(&["p/schema"])))];
    for text in ["1", "2", "1", "2"] {
        project.write("p/schema", text);
        project.build(&actions);
        assert_eq!(project.read("p/generated"), text);
    }
}

#[test]
fn a_dependents_deletion_in_a_shared_directory_is_replayed() {
    let project = package();
    let actions = [
        task("p#a", COPY, &[], &["p/dist/**"]),
        task("p#b", "mv dist/a dist/b", &["p#a"], &["p/dist/**"]),
    ];
    for expected in ["succeeded first run", "cached"] {
        assert_eq!(project.build(&actions), [expected; 2]);
        assert_eq!(
            project.tree("p/dist").into_keys().collect::<Vec<_>>(),
            [Path::new("p/dist/b")]
        );
    }
}

#[test]
fn nothing_is_written_through_a_link() {
    let project = Project::new(&[(".gitignore", "dist\n"), ("p/src/d/a", "1"), ("other/a", "mine")]);
    let actions = [task("p", &format!("test ! -e ../stop; {COPY}"), &[], &["p/dist/**"])];
    project.build(&actions);
    project.shell("rm -r p/dist/d; ln -s ../../other p/dist/d");
    let preview = project.executor().dry_run(&project.graph(&actions), false);
    assert_eq!(preview[0].cache, CacheStatus::Miss);
    for link in ["p/dist/d", "p/dist/d/a"] {
        // The command runs instead, and fails before it writes.
        project.write("stop", "");
        assert_eq!(
            project.build(&actions),
            [format!("failed exited with code 1, {link} changed")]
        );
        assert!(project.path(link).is_symlink());
        assert_eq!(project.read("other/a"), "mine");
        project.shell("rm -r stop p/dist/d; mkdir p/dist/d; ln -s ../../../other/a p/dist/d/a");
    }
    project.shell("rm -r p/dist; mkdir elsewhere; ln -s ../elsewhere p/dist");
    assert_eq!(project.build(&actions), ["succeeded not cacheable"]);
    assert_eq!(project.warnings(), "result not cached: p/dist is a symbolic link");
}

#[test]
fn least_recently_used_entries_are_evicted() {
    let mut project = package();
    project.options.max_cache_size = 250_000;
    let actions = [task(
        "p",
        "mkdir -p dist; yes $(cat src/a) | head -c 100000 > dist/a",
        &[],
        &["p/dist/**"],
    )];
    for (text, is_cached) in [
        ("1", false),
        ("2", false),
        ("1", true),
        ("3", false),
        ("1", true),
        ("2", false),
    ] {
        project.write("p/src/a", text);
        assert_eq!(project.build(&actions) == ["cached"], is_cached);
        assert!(project.tree(".qd/cache").values().map(String::len).sum::<usize>() < 250_000);
    }
}

#[test]
fn an_unwritable_cache_is_one_warning() {
    let mut project = package();
    project.options.cache_directory = ".gitignore/cache".into();
    assert_eq!(
        project.build(&[task("p", "true", &[], &[]), task("q", "true", &[], &[])]),
        ["succeeded first run"; 2]
    );
    let warnings = project.warnings();
    assert!(
        warnings.starts_with("cannot write to the cache") && !warnings.contains('\n'),
        "{warnings}"
    );
}

#[test]
fn output_paths_belong_to_their_action() {
    let project = package();
    let mut actions = [
        task("#w", "", &[], &[]),
        task("#r", "out/tool", &["#w"], &[]),
        task("#x", "true", &["#r"], &[]),
    ];
    let content = b"#!/bin/sh\nmkdir -p out/d/empty; echo 1 > out/d/a".to_vec();
    actions[0].operation = Operation::Write {
        path: "out/tool".to_owned(),
        content,
        is_executable: true,
    };
    for (action, (inputs, output)) in
        actions
            .iter_mut()
            .zip([(&[][..], "out/tool"), (&["out/tool"], "out/d"), (&["out/d"], "out/x")])
    {
        action.inputs = vec![Arc::new(FileSet::Paths(strings(inputs)))];
        (action.outputs, action.inherits_keys) = (Outputs::Paths(strings(&[output])), false);
    }
    assert_eq!(
        project.build(&actions)[2],
        "failed output out/x not found after the command succeeded, first run"
    );
    project.shell("rm -r out/d/*; touch out/d/extra");
    assert_eq!(project.build(&actions[..2]), ["cached"; 2]);
    assert_eq!(
        [project.read("out/d/a"), project.read("out/d/extra")],
        ["1\n", "missing"]
    );
    assert!(project.path("out/d/empty").is_dir());
}

#[test]
fn incremental_state_does_not_outlive_the_outputs() {
    for state in [
        "tsconfig.tsbuildinfo",
        ".cache/tsbuildinfo.json",
        "node_modules/.cache/tsbuildinfo.json",
        "node_modules/.tmp/app.tsbuildinfo",
        "../tmp/p.state",
        "../node_modules/.cache/undeclared",
    ] {
        let project = Project::new(&[
            (".gitignore", "dist\n.cache\ntmp\n*.tsbuildinfo\n"),
            (
                "p/tsconfig.json",
                r#"{"tsBuildInfoFile": "${configDir}/../tmp/p.state"}"#,
            ),
            ("p/tsconfig.old.json", r#"// "tsBuildInfoFile": "./notes""#),
            ("p/notes", "mine"),
        ]);
        let script = format!(
            r#"mkdir -p dist $(dirname {state}); test -e {state} || echo 1 > dist/a; echo '{{"program":1}}' > {state}"#
        );
        let actions = [task("p#build", &script, &[], &["p/dist/**"])];
        for (source, edit) in [("1", "true"), ("2", "true"), ("3", "rm -r p/dist")] {
            project.write("p/source", source);
            project.shell(edit);
            assert!(project.build(&actions)[0].starts_with("succeeded"), "{state}");
            assert_eq!(
                [project.read("p/dist/a"), project.read("p/notes")],
                ["1\n", "mine"],
                "{state}"
            );
        }
    }
}

#[test]
fn files_that_no_action_wrote_stay_in_an_ignored_output_directory() {
    let project = Project::new(&[
        ("p/.gitignore", "dist/*\n!dist/keep\n"),
        ("p/dist/keep", "mine"),
        ("p/dist/stray", "old"),
    ]);
    let mut actions = [task("p#build", "echo 1 > dist/a", &[], &["p/dist/**"])];
    actions[0].inputs.clear();
    for expected in ["succeeded first run", "succeeded cache entry evicted or not stored"] {
        assert_eq!(project.build(&actions), [expected]);
        assert_eq!(
            [project.read("p/dist/keep"), project.read("p/dist/stray")],
            ["mine", "old"]
        );
    }
}

#[test]
fn a_linked_source_counts_with_its_content() {
    let project = Project::new(&[(".gitignore", "dist\n"), ("shared", "1"), ("p/other", "")]);
    project.shell("ln -s ../shared p/settings; ln -s dist/a p/own");
    let actions = [task("p", "mkdir -p dist; cp settings dist/a", &[], &["p/dist/**"])];
    assert_eq!(project.build(&actions), ["succeeded first run"]);
    assert_eq!(project.build(&actions), ["cached"]);
    project.write("shared", "2");
    assert_eq!(project.build(&actions), ["succeeded p/settings changed"]);
    assert_eq!(project.read("p/dist/a"), "2");
}

#[test]
fn an_exclusion_of_sources_matches_only_files() {
    let project = Project::new(&[("p/a", "")]);
    let mut actions = [task("p", "true", &[], &[])];
    actions[0].inputs = vec![Arc::new(FileSet::Sources {
        directory: "p".to_owned(),
        exclude: strings(&["p/**/*.md", "p/docs/*", "p/{lib,bin}", "p/test/**"]),
    })];
    project.build(&actions);
    for (path, is_input) in [
        ("p/help.md/route.ts", true),
        ("p/help.md/a.md", false),
        ("p/docs/a", false),
        ("p/docs/deep/a", true),
        ("p/lib/a", true),
        ("p/test/deep/a", false),
    ] {
        project.write(path, "");
        assert_eq!(project.build(&actions) != ["cached"], is_input, "{path}");
        assert_eq!(project.graph(&actions).is_affected_by(path), is_input, "{path}");
    }
}
