//! Validation, globs and input listing.

use super::*;

#[test]
fn invalid_graphs_name_the_place() {
    let located = |id, dependencies: &[&str], line| {
        let mut action = task(id, "", dependencies, &[]);
        action.location = Some(Location {
            path: "turbo.json".to_owned(),
            line,
        });
        action
    };
    let producer = |id, path| {
        let mut action = located(id, &[], 1);
        action.outputs = Outputs::Paths(strings(&[path]));
        action
    };
    let mut server = located("b", &[], 2);
    server.is_persistent = true;
    for (actions, expected) in [
        (
            vec![located("a", &[], 1), located("a", &[], 2)],
            "turbo.json:2: a: duplicate action",
        ),
        (vec![located("a", &["b"], 1)], "turbo.json:1: a: dependency b not found"),
        (
            vec![located("a", &["b"], 1), server],
            "turbo.json:1: a: cannot depend on b, which is persistent",
        ),
        (
            vec![
                located("a", &["b"], 1),
                located("b", &["c"], 2),
                located("c", &["b"], 3),
            ],
            "turbo.json:2: dependency cycle: b (turbo.json:2) -> c (turbo.json:3) -> b",
        ),
        (vec![producer("a", "../x")], "turbo.json:1: a: invalid path `../x`"),
        (vec![producer("a", "/x")], "turbo.json:1: a: invalid path `/x`"),
        (
            vec![producer("a", "o/x"), producer("b", "o")],
            "turbo.json:1: a: output o/x lies inside o, an output of b",
        ),
        (
            vec![task("a", "", &[], &["a/../../*"])],
            "a: invalid glob `a/../../*`: it leaves the project's root",
        ),
        (vec![task("a", "", &[], &["{a"])], "a: invalid glob `{a`: unclosed `{`"),
    ] {
        let error = Graph::new("/", actions).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn critical_path_is_the_longest_chain() {
    let actions = [
        ("d", &["b", "c"][..]),
        ("a", &[]),
        ("b", &["a"]),
        ("c", &["a"]),
        ("e", &[]),
    ];
    let graph = Graph::new("/", actions.map(|(id, needs)| task(id, "", needs, &[])).to_vec()).unwrap();
    assert_eq!(
        graph.critical_path(&[1, 1, 2, 3, 4].map(Duration::from_secs)),
        [1, 3, 0]
    );
}

#[test]
fn globs_match_by_component() {
    let escaped = format!("{}/*", GlobMatcher::escape("@(a)/[id]{x}"));
    for (pattern, matching, other) in [
        ("*.ts", ".a.ts", "src/a.ts"),
        ("src/**", "src/a/.b", "src"),
        ("src", "src/a/b", "src2/a"),
        ("./a/../src/**/*.{ts,t{s,x}x}", "src/a.tsx", "src/a.js"),
        ("**.ts", "a/b.ts", "a/b.tsx"),
        ("a/**/b/*", "a/b/b/c", "a/b/c/d"),
        ("[!a-c]?", "dé", "bé"),
        (&escaped, "@(a)/[id]{x}/b", "@(a)/ix/b"),
        ("**", "a/b", "a/skip/c"),
    ] {
        let matcher = GlobMatcher::new(&strings(&[pattern]), &strings(&["*/skip"])).unwrap();
        assert!(matcher.is_match(matching) && !matcher.is_match(other), "{pattern}");
    }
}

#[test]
fn sources_are_what_git_tracks_or_would_add() {
    for setup in [
        "true",
        "git update-index --index-version 4",
        "git update-index --split-index",
        "git add -N p/new",
    ] {
        let project = Project::new(&[
            (".gitignore", "\u{feff}*.log\r\nout/\r\n"),
            ("p/.gitignore", "!keep.log\n/top\n"),
        ]);
        for path in [
            "new",
            "a.log",
            "keep.log",
            "forced.log",
            "out/a",
            "out/forced",
            "top",
            "d/top",
            "node_modules/a",
            "local",
        ] {
            project.write(&format!("p/{path}"), "hello\n");
        }
        project.shell(&format!(
            "git init -q; git add -f p/forced.log p/out/forced; echo local >> .git/info/exclude; {setup}"
        ));
        let (graph, executor) = (project.graph(&[task("p", "", &[], &[])]), project.executor());
        let preview = executor.dry_run(&graph, true).remove(0);
        let paths: Vec<_> = preview.inputs.iter().map(|file| &file.path[2..]).collect();
        assert_eq!(
            paths,
            [".gitignore", "d/top", "forced.log", "keep.log", "new", "out/forced"],
            "{setup}"
        );
        assert_eq!(preview.git_hashes[1], "ce013625030ba8dba906f756967f9e9ca394464a");
        assert!(!project.path(".qd").exists());
        let changed = ["p/new", "p/forced.log", "p", "p/a.log", "q/a", "p/node_modules/a"];
        assert_eq!(
            changed.map(|path| executor.is_input(&graph, path)),
            [true, true, true, false, false, false]
        );
    }
}
