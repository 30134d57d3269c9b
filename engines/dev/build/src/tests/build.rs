//! The builder on a small Turborepo repository. A stand-in for npm runs each package's `build.sh`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration};

use crate::{BuildOptions, BuildRequest, Builder};

fn write(root: &Path, name: &str, text: &str) {
    let path = root.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Creates the packages `a` and `b` with this script, and a request to watch them.
fn project(script: &str) -> (tempfile::TempDir, BuildRequest, Builder) {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    write(root, "bin/npm", "#!/bin/sh\nexec sh ./build.sh\n");
    write(root, ".gitignore", "dist\n");
    write(root, "turbo.json", r#"{"tasks": {"build": {"outputs": ["dist/**"]}}}"#);
    write(
        root,
        "package.json",
        r#"{"packageManager": "npm@10.0.0", "workspaces": ["p/*"]}"#,
    );
    for name in ["a", "b"] {
        write(
            root,
            &format!("p/{name}/package.json"),
            &format!(r#"{{"name": "{name}", "scripts": {{"build": "x"}}}}"#),
        );
        write(root, &format!("p/{name}/build.sh"), script);
    }
    let options = BuildOptions {
        watch: true,
        ..BuildOptions::default()
    };
    let mut request = BuildRequest::new(options, root.canonicalize().unwrap());
    request.env = vec![("PATH".into(), format!("{}/bin:/usr/bin:/bin", root.display()).into())];
    (directory, request, Builder::new(Box::new(|_| {})))
}

#[test]
fn a_long_log_keeps_its_start_and_end_as_plain_lines() {
    let script = r"printf '10%%\r\033[1;32mé first\033[0m\r\n'; seq 400000; printf 'last\377'";
    let (_directory, request, mut builder) = project(script);
    let state = builder.build(&request, Some("b#build"), &Arc::default());
    assert!(state.is_success(), "{:?}", state.error);
    let selected = Vec::from_iter(state.selected());
    assert_eq!((state.tasks.len(), selected.len()), (2, 1));
    let log = selected[0].log();
    assert!(log.starts_with("é first\n1\n2\n") && log.ends_with("\n400000\nlast\u{fffd}\n"));
    assert!(log.len() < 1_100_000 && log.contains(" bytes omitted]\n"));
}

#[test]
fn only_a_change_of_a_key_or_of_the_plan_needs_a_build() {
    let script = "mkdir -p dist; date +%N > dist/out";
    let (directory, request, mut builder) = project(script);
    let cancel = Arc::default();
    assert!(builder.build(&request, None, &cancel).is_success());
    for (name, text, is_needed) in [
        ("p/a/dist/other", "", false),
        ("p/a/build.sh", script, false),
        ("p/a/new/file", "", true),
        ("turbo.json", "{", true),
        ("turbo.json", "{", false),
        ("turbo.json", r#"{"tasks": {"build": {"outputs": ["dist/**"]}}}"#, true),
    ] {
        write(directory.path(), name, text);
        assert_eq!(
            builder.needs_build(&request, Duration::ZERO, &cancel).unwrap(),
            is_needed,
            "{name}: {text}"
        );
        if is_needed {
            assert_eq!(builder.build(&request, None, &cancel).is_success(), text != "{");
        }
    }
}

/// Builds `a` with these variables, and returns whether its script ran.
fn runs(request: &BuildRequest, variables: &str) -> bool {
    let mut request = request.clone();
    let pairs = variables.split(' ').filter_map(|word| word.split_once('='));
    request
        .env
        .extend(pairs.map(|(name, value)| (name.into(), value.into())));
    request.options.watch = false;
    let state = Builder::new(Box::new(|_| {})).build(&request, Some("a#build"), &Arc::default());
    assert!(state.is_success(), "{variables}: {:?}", state.error);
    fs::remove_file(request.directory.join("ran")).is_ok()
}

#[test]
fn turbo_variables_govern_the_local_cache() {
    let (directory, mut request, _) = project("echo > ../../ran");
    for (variables, reads, writes) in [
        ("", true, true),
        ("TURBO_FORCE=1", false, true),
        ("TURBO_FORCE=false", true, true),
        ("TURBO_CACHE=", false, false),
        ("TURBO_CACHE=local:r", true, false),
        ("TURBO_CACHE=local:w,remote:r", false, true),
        ("TURBO_CACHE=remote:rw", false, false),
        ("TURBO_REMOTE_ONLY=true", false, false),
        ("TURBO_REMOTE_CACHE_READ_ONLY=true", true, true),
        ("TURBO_CACHE_MAX_SIZE=0", true, true),
        ("TURBO_CACHE_DIR=other", true, false),
    ] {
        write(directory.path(), "p/a/input", variables);
        assert!(runs(&request, variables));
        let found = (!runs(&request, ""), !runs(&request, variables));
        assert_eq!(found, (writes, reads), "{variables}");
    }
    request.options.cache = Some("local:rw".into());
    assert!(!runs(&request, "TURBO_CACHE=remote:r"));
}

#[test]
fn an_edit_of_a_declared_input_is_a_miss() {
    for (global, inputs, path, is_input) in [
        (r#"".git/HEAD""#, "", ".git/HEAD", true),
        (r#"".git/refs/tags/*""#, "", ".git/refs/tags/v1", true),
        ("", r#""$TURBO_ROOT$/.git/HEAD""#, ".git/HEAD", true),
        ("", r#""!src/**", "src/kept""#, "p/a/src/kept", true),
        ("", r#""$TURBO_DEFAULT$", "!*.md", "API.md""#, "p/a/API.md", true),
        ("", r#""$TURBO_DEFAULT$", "!*.md", "API.md""#, "p/a/README.md", false),
    ] {
        let (directory, request, _) = project("echo > ../../ran");
        let config = format!(r#"{{"globalDependencies": [{global}], "tasks": {{"build": {{"inputs": [{inputs}]}}}}}}"#);
        write(directory.path(), "turbo.json", &config);
        let results = ["old", "old", "new"].map(|text| {
            write(directory.path(), path, text);
            runs(&request, "")
        });
        assert_eq!(results, [true, false, is_input], "{config} {path}");
    }
}

#[test]
fn the_cache_settings_of_turbo_json_apply() {
    let (directory, request, _) = project("echo > ../../ran");
    let configure = |settings: &str| {
        let config = format!(r#"{{"cacheDir": "store", {settings} "tasks": {{"build": {{}}}}}}"#);
        write(directory.path(), "turbo.json", &config);
    };
    let entries = || fs::read_dir(directory.path().join("store/qd-v1/entries")).unwrap();
    configure(r#""cacheMaxAge": "7d","#);
    assert_eq!([runs(&request, ""), runs(&request, "")], [true, false]);
    for entry in entries() {
        let file = fs::File::open(entry.unwrap().path()).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    assert!(runs(&request, "TURBO_CACHE=local:r"));
    assert_eq!(entries().count(), 0);
    configure(r#""cacheMaxSize": "1KB","#);
    assert_eq!([runs(&request, ""), runs(&request, "")], [true, true]);
}

#[test]
fn an_invalid_turbo_variable_is_an_error() {
    let (_directory, request, mut builder) = project("");
    for (name, value) in [
        ("TURBO_CACHE", "local"),
        ("TURBO_CACHE", "local:x"),
        ("TURBO_CACHE", "remote:r,remote:w"),
        ("TURBO_CACHE_MAX_SIZE", "big"),
        ("TURBO_CACHE_MAX_AGE", "old"),
        ("TURBO_CONCURRENCY", "0"),
        ("TURBO_FORCE", "yes"),
        ("TURBO_LOG_FILE", "build.log"),
        ("TURBO_REMOTE_CACHE_READ_ONLY", "yes"),
        ("TURBO_ROOT_TURBO_JSON", "ci.json"),
    ] {
        let mut request = request.clone();
        request.env.push((name.into(), value.into()));
        let error = builder.build(&request, None, &Arc::default()).error.unwrap();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn a_dry_run_starts_no_program_from_the_git_configuration() {
    let (directory, mut request, _) = project("");
    let root = directory.path();
    write(
        root,
        "bin/mark",
        &format!("#!/bin/sh\necho > {}/ran\nexit 1\n", root.display()),
    );
    write(root, "p/b/inner/file", "one");
    let setup = r#"for directory in p/b/inner .; do (cd $directory; git init -q; git add .
        git -c user.name=t -c user.email=t@example.com commit -qm first
        name=${PWD##*/}; mkdir -p .git/info .git/hooks; echo "* filter=x$name" > .git/info/attributes
        git config filter.x$name.clean "$0"; git config filter.x$name.required true
        cp "$0" .git/hooks/post-index-change); done
        git config core.fsmonitor "$0"; touch -t 200001010000 p/a/build.sh; printf two > p/b/inner/file"#;
    let mut shell = std::process::Command::new("sh");
    shell.args(["-ec", setup]).arg(root.join("bin/mark")).current_dir(root);
    let output = shell.env_clear().envs(request.env.clone()).output().unwrap();
    assert!(output.status.success() && !root.join("ran").exists(), "{output:?}");
    fs::copy(root.join("bin/mark"), root.join("bin/git")).unwrap();
    write(root, ".git/info/exclude", "bin");
    request.options.filter = vec!["{./p/*}[HEAD]".into()];
    let plan = crate::Plan::for_dry_run(&request, &false.into()).unwrap();
    assert!(!root.join("ran").exists());
    assert_eq!(
        Vec::from_iter(plan.graph.actions().iter().map(|action| &action.id)),
        ["b#build"]
    );
}

#[test]
fn a_task_that_changes_its_own_input_does_not_loop() {
    let (_directory, request, mut builder) = project("echo more >> stamp");
    let cancel = Arc::default();
    let settled = (0..10).position(|_| {
        builder.build(&request, None, &cancel);
        !builder.needs_build(&request, Duration::ZERO, &cancel).unwrap()
    });
    assert!(settled.is_some());
    assert!(
        builder.snapshots()()
            .warnings
            .iter()
            .any(|warning| warning.contains("stamp changed during each"))
    );
}

#[test]
fn an_empty_target_is_refused() {
    let mut request = BuildRequest::default();
    request.options.targets = vec!["//app:main".to_owned(), String::new()];
    assert!(request.root().unwrap_err().to_string().contains("empty name"));
}
