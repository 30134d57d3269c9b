//! Plans small repositories. tests/real/build/build_turbo.py compares larger ones with turbo itself.

#![allow(clippy::unwrap_used, clippy::panic)]

use std::{fs, path::Path};

use qd_build_graph::{Action, Command, FileSet, Operation};
use tempfile::TempDir;

use crate::turbo::{Environment, Error, Repository, Request};

const TASKS: &str = r#"{
  // Comments and trailing commas are valid.
  "globalEnv": ["MODE"],
  "tasks": {
    "build": { "dependsOn": ["^build"], "env": ["APP_*", "!APP_NO"], "passThroughEnv": ["KEY"], },
    "test": { "dependsOn": ["build"], "tags": ["slow"] }, /* "x": {}, */
    "//#lint": {},
  },
}"#;

fn write(root: &Path, path: &str, text: &str) {
    fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
    fs::write(root.join(path), text).unwrap();
}

fn manifest(name: &str, dependencies: &str) -> String {
    let scripts = r#"{"build": "make", "test": "make test"}"#;
    format!(r#"{{"name": "{name}", "version": "1.2.3", "scripts": {scripts}, "dependencies": {{{dependencies}}}}}"#)
}

/// Creates packages in which `web` uses `ui` and `ui` uses `core`, and then writes `files`.
fn checkout(files: &[(&str, &str)]) -> TempDir {
    let root = TempDir::new().unwrap();
    let (web, ui) = (
        manifest("web", r#""ui": "*", "next": "15""#),
        manifest("ui", r#""core": "*""#),
    );
    let defaults = [
        (
            "package.json",
            r#"{"workspaces": ["*/*"], "scripts": {"lint": "true"}}"#,
        ),
        ("turbo.json", TASKS),
        ("apps/web/package.json", &web),
        ("libs/ui/package.json", &ui),
        ("libs/core/package.json", &manifest("core", "")),
    ];
    defaults
        .iter()
        .chain(files)
        .for_each(|(path, text)| write(root.path(), path, text));
    root
}

fn env(text: &str) -> Environment {
    let pairs = text.split(' ').filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| (name.into(), value.into())).collect()
}

/// Plans words that are tasks, `-Ffilter`, flags, `+argument` or `NAME=value`.
fn plan(directory: &Path, words: &str) -> Result<Vec<Action>, Error> {
    let mut request = Request {
        env: env(words),
        ..Request::default()
    };
    for word in words.split(' ').filter(|word| !word.contains('=')) {
        match (word.strip_prefix("-F"), word.strip_prefix('+')) {
            (Some(filter), _) => request.filters.push(filter.to_owned()),
            (_, Some(argument)) => request.arguments.push(argument.to_owned()),
            _ if word == "--clean-outputs" => request.cleans_outputs = true,
            _ if word == "--only" => request.only = true,
            _ => request.tasks.push(word.to_owned()),
        }
    }
    Ok(Repository::open(directory)?.plan(&request)?.actions)
}

fn ids(directory: &Path, words: &str) -> String {
    let ids: Vec<_> = plan(directory, words)
        .unwrap()
        .into_iter()
        .map(|action| action.id)
        .collect();
    ids.join(" ")
}

fn command(action: &Action) -> &Command {
    let Operation::Run(command) = &action.operation else {
        panic!("{} runs nothing", action.id)
    };
    command
}

#[test]
fn selects_tasks() {
    let root = checkout(&[(
        "libs/ui/turbo.jsonc",
        r#"{"extends": ["//"], "tasks": {"test": {"extends": false}}}"#,
    )]);
    for (directory, words, expected) in [
        ("", "build lint", "//#lint core#build ui#build web#build"),
        ("", "ui#build", "core#build ui#build"),
        ("", "test --only", "core#test web#test"),
        ("", "build --only -F...^core", "ui#build web#build"),
        ("", "build --only -F{libs/u*}...", "core#build ui#build"),
        ("", "build --only -F./libs/* -F!core", "ui#build"),
        ("", "build test --only -Ftag:\"slow\"{./libs/*}", "core#test"),
        ("", "build web#test --only -F!web", "core#build ui#build web#test"),
        ("libs", "build --only -F!core", "ui#build"),
        ("libs", "build --only", "core#build ui#build"),
        ("libs/ui", "build lint --only", "ui#build"),
        ("libs/ui", "build -Fcore", "core#build"),
    ] {
        assert_eq!(
            ids(&root.path().join(directory), words),
            expected,
            "{words} in {directory}"
        );
    }
}

#[test]
fn an_exclusion_or_a_condition_never_adds_a_task() {
    const SELECTORS: [&str; 8] = [
        "web",
        "*",
        "ui...",
        "...^core",
        "//",
        "*{libs/*}",
        "tag:slow",
        "tag:slow...",
    ];
    let legacy = r#"{"pipeline": {"build": {"dependsOn": ["^build"]}, "test": {}, "//#lint": {}}}"#;
    for config in [TASKS, legacy] {
        let root = checkout(&[("turbo.json", config)]);
        let filters = SELECTORS
            .iter()
            .flat_map(|it| [format!(" -F{it}"), format!(" -F!{it}")]);
        for filter in filters.chain([String::new()]) {
            for directory in ["", "libs", "libs/ui"] {
                let (start, words) = (root.path().join(directory), format!("build test lint{filter}"));
                let before = ids(&start, &words);
                let mut additions = Vec::from(SELECTORS.map(|it| format!(" -F!{it}")));
                additions.push(" --only".to_owned());
                additions.extend(
                    [" -Fweb", " -F*"]
                        .contains(&filter.as_str())
                        .then(|| "{libs/*}".to_owned()),
                );
                for addition in additions {
                    for id in ids(&start, &format!("{words}{addition}")).split_whitespace() {
                        assert!(
                            before.split(' ').any(|it| it == id),
                            "`{words}{addition}` in `{directory}` adds {id}"
                        );
                    }
                }
            }
        }
    }
}

#[test]
fn an_empty_selector_is_refused() {
    let root = checkout(&[]);
    for filter in [
        "", "!", "...", "...^", "^...", "{}", "!{}", "tag:", "!tag:", "[]", "...[]",
    ] {
        assert!(plan(root.path(), &format!("build -F{filter}")).is_err(), "{filter}");
    }
}

#[test]
fn only_cacheable_tasks_are_cleaned_and_only_on_request() {
    let tasks = r#"{"tasks": {"build": {"outputs": ["a"]}, "test": {"outputs": ["b"], "cache": false}}}"#;
    let root = checkout(&[("turbo.json", tasks)]);
    for (flag, expected) in [("", [true, true]), (" --clean-outputs", [false, true])] {
        let actions = plan(root.path(), &format!("build test -Fui{flag}")).unwrap();
        assert_eq!(Vec::from_iter(actions.iter().map(|it| it.keeps_old_outputs)), expected);
    }
}

#[test]
fn tells_internal_ranges_from_external_ones() {
    let internal = "*,,1.2.3,^1.0.0,~1.2,1.x,>=1 <2,> 1.1,<=1,1 - 2,^0.1 || ^1,latest,workspace:^9,file:../core,npm:^1";
    let external = "^2,~1.1,>1.2,<1.2.3,1.2.3-beta,^0.1,npm:other@1,github:a/b,file:../../../core,catalog:";
    for (ranges, expected) in [(internal, "core#build ui#build"), (external, "ui#build")] {
        for range in ranges.split(',') {
            let root = checkout(&[(
                "libs/ui/package.json",
                &manifest("ui", &format!(r#""core": "{range}""#)),
            )]);
            assert_eq!(ids(root.path(), "ui#build"), expected, "{range}");
        }
    }
    let root = checkout(&[
        ("pnpm-workspace.yaml", "packages: ['**']\ncatalog: {ui: 'workspace:*'}"),
        ("apps/web/package.json", &manifest("web", r#""ui": "catalog:""#)),
    ]);
    assert_eq!(ids(root.path(), "web#build"), "ui#build web#build");
}

#[test]
fn separates_hashed_and_passed_variables() {
    let words = "web#build +-v MODE=a APP_X=b APP_NO=c KEY=d NEXT_PUBLIC_X=e HOME=f OTHER=g";
    let actions = plan(checkout(&[]).path(), words).unwrap();
    let (ui, web) = (command(&actions[1]), command(&actions[2]));
    assert_eq!(ui.arguments, ["npm", "run", "build"]);
    assert_eq!(web.arguments, ["npm", "run", "build", "--", "-v"]);
    assert_eq!(ui.env.keys().collect::<Vec<_>>(), ["APP_X", "MODE"]);
    assert_eq!(web.env.keys().collect::<Vec<_>>(), ["APP_X", "MODE", "NEXT_PUBLIC_X"]);
    assert_eq!(*web.pass_through_env, env("HOME=f KEY=d NEXT_PUBLIC_X=e"));

    let legacy = checkout(&[(
        "turbo.json",
        r#"{"pipeline": {"build": {}, "test": {"passThroughEnv": []}}}"#,
    )]);
    let actions = plan(legacy.path(), "build test -Fcore PATH=a OTHER=b").unwrap();
    assert_eq!(*command(&actions[0]).pass_through_env, env("PATH=a OTHER=b"));
    assert_eq!(*command(&actions[1]).pass_through_env, env("PATH=a"));
}

#[test]
fn a_task_without_a_script_hashes_its_variables() {
    let root = checkout(&[("libs/core/package.json", r#"{"name": "core"}"#)]);
    let settings = |words| format!("{:?}", plan(root.path(), words).unwrap()[0].settings);
    assert_ne!(settings("core#build APP_X=hidden"), settings("core#build APP_X=other"));
    assert!(!settings("core#build APP_X=hidden").contains("hidden"));
}

#[test]
fn packages_extend_or_exclude_a_definition() {
    let own = |task: &str| format!(r#"{{"extends": ["//"], "tasks": {{"build": {task}}}}}"#);
    let (ui, web) = (
        own(r#"{"extends": false}"#),
        own(r#"{"inputs": ["$TURBO_EXTENDS$", ".env"]}"#),
    );
    let root = checkout(&[("libs/ui/turbo.json", &ui), ("apps/web/turbo.json", &web)]);
    let actions = plan(root.path(), "web#build").unwrap();
    assert!(matches!(
        (actions[0].id.as_str(), &actions[0].operation),
        ("ui#build", Operation::None)
    ));
    let sources = FileSet::Sources {
        directory: "apps/web".into(),
        exclude: Vec::new(),
    };
    let added = FileSet::Globs {
        include: vec!["apps/web/.env".into()],
        exclude: Vec::new(),
    };
    assert!(actions[1].inputs.ends_with(&[sources.into(), added.into()]));
}

#[test]
fn errors_name_the_file_and_line() {
    let task = |text: &str| format!("{{\"tasks\": {{\"build\": {{\n{text}}}}}}}");
    for (path, text, line, expected) in [
        ("turbo.json", task("\"outputs\" []"), 2, "expected"),
        ("turbo.json", task(r#""output": []"#), 2, "did you mean `outputs`"),
        ("turbo.json", task(r#""dependsOn": ["gen"]"#), 2, "#gen` not found"),
        (
            "turbo.json",
            task(r#""dependsOn": ["api#build"]"#),
            2,
            "package of `api#build`",
        ),
        ("turbo.json", task(r#""inputs": ["/etc"]"#), 2, "must be relative"),
        ("turbo.json", task(r#""outputs": ["../../../x"]"#), 1, "leaves the root"),
        ("turbo.json", task(r#""env": ["$X"]"#), 2, "remove the `$`"),
        (
            "turbo.json",
            "{\"futureFlags\": {\n\"experimentalGoWorkspaces\": true}}".into(),
            2,
            "unsupported",
        ),
        (
            "libs/ui/turbo.json",
            "{\n\"extends\": [\"//\", \"ui\"]}".into(),
            2,
            "cycle: ui -> ui",
        ),
        ("libs/ui/turbo.json", "{}".into(), 1, "must extend"),
        ("libs/ui/package.json", "{\n\n".into(), 3, "invalid JSON"),
        (
            "libs/ui/package.json",
            manifest("web", ""),
            1,
            "already in use in apps/web",
        ),
    ] {
        let error = plan(checkout(&[(path, &text)]).path(), "build")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&format!("{path}:{line}: ")) && error.contains(expected),
            "{text}: {error}"
        );
    }
    for (words, expected) in [
        ("deploy", "task `deploy` not found"),
        ("build -Fapi", "package `api` not found"),
        ("build -F./services/*", "directory `./services/*` not found"),
        ("build -F[--all]", "invalid git revision"),
    ] {
        let error = plan(checkout(&[]).path(), words).unwrap_err().to_string();
        assert!(error.contains(expected), "{words}: {error}");
    }
}

#[test]
fn lists_tasks_and_the_files_that_change_a_plan() {
    let root = checkout(&[("apps/web/dist/package.json", "{}")]);
    let repository = Repository::open(root.path()).unwrap();
    let tasks = repository.tasks();
    let tasks: Vec<_> = tasks
        .iter()
        .map(|task| (task.name.as_str(), task.packages.len()))
        .collect();
    assert_eq!(tasks, [("build", 3), ("lint", 1), ("test", 3)]);
    for path in [
        "turbo.json",
        "libs/ui/package.json",
        "libs/ui/turbo.json",
        "pnpm-workspace.yaml",
    ] {
        assert!(repository.is_plan_input(path), "{path}");
    }
    for path in ["libs/ui/a.ts", "apps/web/dist/package.json", "apps/web"] {
        assert!(!repository.is_plan_input(path), "{path}");
    }
    write(root.path(), "apps/new/package.json", "{}");
    assert!(repository.is_plan_input("apps/new"));
}

#[test]
fn remote_cache_needs_a_server_that_the_user_names() {
    let named = r#"{"remoteCache": {"apiUrl": "https://user:secret@repo.example/x"}}"#;
    for (config, variables, url, warning) in [
        ("{}", "", None, ""),
        ("{}", "TURBO_TOKEN=t", None, "no default server"),
        (named, "", None, ""),
        (
            named,
            "TURBO_TOKEN=t",
            None,
            "only the repository names \"repo.example\"",
        ),
        (
            named,
            "TURBO_TOKEN=t TURBO_API=https://own.example",
            Some("https://own.example"),
            "",
        ),
        (
            r#"{"remoteCache": {"enabled": false}}"#,
            "TURBO_API=https://own.example",
            None,
            "",
        ),
        (
            r#"{"remoteCache": {"signature": true}}"#,
            "TURBO_API=https://own.example",
            None,
            "SIGNATURE_KEY",
        ),
        (
            r#"{"remoteCache": {"uploadTimeout": 60}}"#,
            "TURBO_API=https://own.example",
            Some("https://own.example"),
            "`uploadTimeout` is unsupported and has no effect",
        ),
    ] {
        let root = checkout(&[("turbo.json", config)]);
        let settings = Repository::open(root.path())
            .unwrap()
            .remote_cache(&env(variables))
            .unwrap();
        let warnings = settings.warnings.concat();
        assert_eq!(settings.url.as_deref(), url, "{config} {variables}");
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{warnings}"
        );
    }
}

#[test]
fn a_server_in_the_project_gets_only_the_token_of_the_same_file() {
    let shared = r#"{"remoteCache": {"apiUrl": "https://shared.example"}}"#;
    let both = r#"{"apiUrl": "https://local.example", "token": "file"}"#;
    let chosen = "TURBO_API=https://own.example";
    for (local, variables, expected) in [
        (r#"{"apiurl": "https://local.example"}"#, "TURBO_TOKEN=own", None),
        (r#"{"token": "file"}"#, "", None),
        (r#"{"token": "file"}"#, chosen, Some(("https://own.example", "file"))),
        (both, "", Some(("https://local.example", "file"))),
        (both, "TURBO_TOKEN=own", Some(("https://local.example", "file"))),
        (r#"{"token": "file", "enabled": false}"#, chosen, None),
    ] {
        let root = checkout(&[("turbo.json", shared), (".turbo/config.json", local)]);
        let settings = Repository::open(root.path())
            .unwrap()
            .remote_cache(&env(variables))
            .unwrap();
        let sent = settings
            .url
            .as_deref()
            .map(|url| (url, settings.token.as_deref().unwrap()));
        assert_eq!(sent, expected, "{local} {variables}");
    }
    let root = checkout(&[
        ("turbo.json", shared),
        (".turbo/config.json", r#"{"envMode": "strict"}"#),
    ]);
    assert!(Repository::open(root.path()).unwrap().remote_cache(&env("")).is_err());
}

#[test]
fn settings_without_effect_are_named_as_unsupported() {
    let config = r#"{"ui": "tui", "daemon": false, "noUpdateNotifier": true,
        "futureFlags": {"errorsOnlyShowHash": true},
        "tasks": {"build": {"inputs": [{"mode": "dependencyOutputs", "from": ["^build"]}]}}}"#;
    let root = checkout(&[
        ("turbo.json", config),
        (".turbo/config.json", r#"{"teamid": "a", "preflight": true}"#),
    ]);
    let repository = Repository::open(root.path()).unwrap();
    let mut request = Request::default();
    request.tasks.push("build".to_owned());
    assert_eq!(
        repository.plan(&request).unwrap().warnings,
        [
            "turbo.json:1: `ui` is unsupported and has no effect",
            "turbo.json:2: the future flag `errorsOnlyShowHash` is unsupported and has no effect",
            "turbo.json:3: `from` is unsupported and has no effect: the outputs of all direct dependencies are hashed",
        ]
    );
    assert_eq!(
        repository.remote_cache(&env("")).unwrap().warnings,
        [".turbo/config.json: `preflight` is unsupported and has no effect"]
    );
}
