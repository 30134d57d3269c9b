//! The conventions that every crate follows: its lints, its test binary, and the shared routines.

use crate::workspace::{crates_in, files_below, metadata, root, sources_below};

#[test]
fn routines_of_qd_os_are_not_written_again() {
    // Code with the first text must use the second.
    let rules = [
        ("kill_process_group", "signal_group"),
        ("killpg", "signal_group"),
        ("(\"XDG_", "xdg::"),
        ("}/stat\")", "Stat::"),
        ("socket_peercred", "peer_pid"),
        ("::getpgrp", "own_group"),
        (".persist(", "atomic::"),
    ];
    let (mut read, mut copies) = (0, Vec::new());
    for (name, dir) in crates_in("app").into_iter().chain(crates_in("engines")) {
        for (path, code) in sources_below(&dir.join("src")).into_iter().filter(|_| name != "qd-os") {
            read += 1;
            let found = rules
                .iter()
                .filter(|(text, shared)| code.contains(text) && !code.contains(shared));
            copies.extend(found.map(|(text, shared)| format!("{}: {text}: use {shared} of qd-os", path.display())));
        }
    }
    assert!(read > 500 && copies.is_empty(), "{}", copies.join("\n"));
}

#[test]
fn every_crate_takes_the_workspace_lints() {
    let manifests =
        ["app", "app/oci/.package", "engines", "tests/support"].map(|dir| files_below(&root().join(dir), "Cargo.toml"));
    let manifests = manifests.concat();
    assert!(manifests.len() > crates_in("").len());
    for manifest in manifests {
        let text = std::fs::read_to_string(&manifest).expect("a manifest");
        // A workspace of its own repeats the lints. Two crates only steer dependencies, and have no code.
        let own_lints = text.contains("\n[workspace]\n") && text.contains("unwrap_used = \"deny\"");
        if manifest.ends_with("no-jemalloc/Cargo.toml") || manifest.ends_with("shared-features/Cargo.toml") {
            let sources = sources_below(manifest.parent().expect("a directory"));
            assert!(sources.iter().all(|(_, code)| code.trim().is_empty()));
            continue;
        }
        assert!(
            own_lints || text.contains("[lints]\nworkspace = true"),
            "{}",
            manifest.display()
        );
    }
}

#[test]
fn a_crate_has_at_most_one_integration_test_binary() {
    let meta = metadata();
    let packages = meta["packages"].as_array().expect("packages");
    for package in packages.iter().filter(|package| package["source"].is_null()) {
        let targets = package["targets"].as_array().expect("targets");
        let tests = targets.iter().filter(|target| target["kind"][0] == "test");
        assert!(tests.count() <= 1, "{}", package["name"]);
    }
}

#[test]
fn cargo_install_from_git_finds_one_executable() {
    let root = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let (mut directories, mut found) = (
        Vec::from(["app", "engines", "tests"].map(|dir| root.join(dir))),
        Vec::new(),
    );
    while let Some(dir) = directories.pop() {
        let manifest = std::fs::read_to_string(dir.join("Cargo.toml")).unwrap_or_default();
        let has_main = ["src/main.rs", "src/bin"].iter().any(|path| dir.join(path).exists());
        if manifest.contains("[package]") && (has_main || manifest.contains("[[bin]]")) {
            found.push(dir.strip_prefix(root).expect("below the root").display().to_string());
        }
        let entries = std::fs::read_dir(&dir).expect("readable").flatten();
        let is_searched = |name: &str| !name.starts_with('.') && name != "target";
        let entries =
            entries.filter(|entry| entry.path().is_dir() && entry.file_name().to_str().is_some_and(is_searched));
        directories.extend(entries.map(|entry| entry.path()));
    }
    assert_eq!(found, ["app/qd"]);
}
