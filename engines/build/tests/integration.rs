//! The builder on a small Turborepo repository. A stand-in for npm runs each package's `build.sh`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration};

use qd_build::{BuildOptions, BuildRequest, Builder};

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
    let mut options = BuildOptions::default();
    options.watch = true;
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
