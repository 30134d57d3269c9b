//! Inputs behind symbolic links.

use super::*;

fn globs(pattern: &str) -> FileSet {
    FileSet::Globs {
        include: strings(&[pattern]),
        exclude: Vec::new(),
    }
}

#[test]
fn the_files_of_a_linked_directory_are_inputs() {
    let sources = FileSet::Sources {
        directory: "p".to_owned(),
        exclude: Vec::new(),
    };
    let sets = [
        sources,
        FileSet::Paths(strings(&["p/src"])),
        globs("p/src/**"),
        globs("p/**/*.txt"),
        globs("p/src/*/deep/*"),
    ];
    for set in sets {
        let outside = tempfile::tempdir().unwrap();
        let project = Project::new(&[(".gitignore", "dist\n"), ("shared/other", ""), ("p/src/a", "")]);
        project.shell(&format!(
            "ln -s ../../shared p/src/shared; ln -s {} shared/deep; ln -s . shared/loop",
            outside.path().display()
        ));
        let mut actions = [task("p", "mkdir -p dist; cp src/shared/deep/*.txt dist", &[], &[])];
        actions[0].inputs = vec![Arc::new(set.clone())];
        actions[0].outputs = Outputs::Paths(strings(&["p/dist"]));
        for (edit, expected) in [
            ("echo 1 > shared/deep/a.txt", "succeeded first run"),
            ("true", "cached"),
            (
                "echo 2 > shared/deep/a.txt",
                "succeeded p/src/shared/deep/a.txt changed",
            ),
            ("echo 2 > shared/deep/b.txt", "succeeded p/src/shared/deep/b.txt added"),
            ("rm shared/deep/a.txt", "succeeded p/src/shared/deep/a.txt removed"),
        ] {
            project.shell(edit);
            assert_eq!(project.build(&actions), [expected], "{set:?}");
        }
    }
}

#[test]
fn ignore_rules_apply_at_the_target_unless_it_is_ignored_as_a_whole() {
    let project = Project::new(&[
        (".gitignore", "dist\n*.log\n"),
        ("p/.gitignore", "*.css\n"),
        ("shared/a.css", "1"),
        ("q/dist/a", "1"),
    ]);
    project.shell("ln -s ../shared p/shared; ln -s ../q/dist p/generated");
    let (actions, mut executor) = ([task("p", "true", &[], &[])], project.executor());
    let graph = project.graph(&actions);
    for (path, expected) in [
        ("shared/a.css", "succeeded p/shared/a.css changed"),
        ("shared/debug.log", "cached"),
        ("q/dist/a", "succeeded p/generated/a changed"),
    ] {
        executor.run(&graph, &CancelToken::default());
        project.write(path, "2");
        assert_eq!(project.build(&actions), [expected]);
    }
    assert_eq!(
        ["shared/a.css", "q/other"].map(|path| executor.is_input(&graph, path)),
        [true, false]
    );
}

#[test]
fn a_link_to_the_own_outputs_is_no_input() {
    let project = Project::new(&[(".gitignore", "dist\n"), ("p/a", "1"), ("shared", "1")]);
    project.shell("ln -s dist p/latest; ln -s .. p/root; ln -s ../shared p/settings");
    let actions = [task("p", "mkdir -p dist; cp settings dist/a", &[], &["p/**"])];
    assert_eq!(project.build(&actions), ["succeeded first run"]);
    assert_eq!(project.build(&actions), ["cached"]);
    project.write("shared", "2");
    assert!(project.build(&actions)[0].contains("p/settings changed"));
    assert_eq!(project.warnings(), "");
}

#[test]
fn a_glob_covers_a_node_modules_among_the_sources() {
    let project = Project::new(&[("p/package.json", "{}")]);
    let mut actions = [task("p", "true", &[], &[])];
    actions[0].inputs = vec![Arc::new(globs("p/**/*.js"))];
    project.build(&actions);
    project.write("p/node_modules/a.js", "");
    assert_eq!(project.build(&actions), ["cached"]);
    project.write("p/src/node_modules/a.js", "");
    assert_eq!(project.build(&actions), ["succeeded p/src/node_modules/a.js added"]);
}
