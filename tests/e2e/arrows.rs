//! The dependency arrows of ARCHITECTURE.md, read from what cargo resolves: a boundary is never crossed quietly.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

pub(crate) fn cargo(args: &[&str]) -> String {
    let out = Command::new(env!("CARGO"))
        .args(args)
        .args(["--offline", "--locked"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .expect("cargo runs");
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8(out.stdout).expect("text")
}

/// Returns cargo's description of the workspace and its dependencies. All tests share one run of cargo.
pub(crate) fn metadata() -> &'static serde_json::Value {
    static METADATA: LazyLock<serde_json::Value> = LazyLock::new(|| {
        // A build downloads only this platform's crates.
        let text = cargo(&["metadata", "--format-version=1", "--filter-platform=host-tuple"]);
        serde_json::from_str(&text).expect("JSON")
    });
    &METADATA
}

fn graph() -> BTreeMap<String, BTreeSet<String>> {
    let meta = metadata();
    let name_of: BTreeMap<&str, &str> = meta["packages"]
        .as_array()
        .expect("packages")
        .iter()
        .map(|p| (p["id"].as_str().expect("id"), p["name"].as_str().expect("name")))
        .collect();
    let mut graph = BTreeMap::new();
    for node in meta["resolve"]["nodes"].as_array().expect("nodes") {
        let name = name_of[node["id"].as_str().expect("id")].to_owned();
        let normal = |d: &&serde_json::Value| {
            d["dep_kinds"]
                .as_array()
                .expect("kinds")
                .iter()
                .any(|k| k["kind"].is_null())
        };
        let deps = node["deps"].as_array().expect("deps").iter().filter(normal);
        let set: &mut BTreeSet<String> = graph.entry(name).or_default();
        set.extend(deps.map(|d| name_of[d["pkg"].as_str().expect("pkg")].to_owned()));
    }
    graph
}

/// Everything a crate reaches, itself included.
fn reach(graph: &BTreeMap<String, BTreeSet<String>>, from: &str) -> BTreeSet<String> {
    let mut seen = BTreeSet::new();
    let mut todo = vec![from.to_owned()];
    while let Some(n) = todo.pop() {
        if seen.insert(n.clone()) {
            todo.extend(graph.get(&n).into_iter().flatten().cloned());
        }
    }
    seen
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the checkout")
}

/// Returns the name and directory of each of our crates below `folder`.
fn crates_in(folder: &str) -> BTreeMap<String, PathBuf> {
    let meta = metadata();
    let members = meta["workspace_members"].as_array().expect("members");
    let entry = |package: &serde_json::Value| {
        let dir = Path::new(package["manifest_path"].as_str()?)
            .parent()?
            .canonicalize()
            .ok()?;
        Some((package["name"].as_str()?.to_owned(), dir))
    };
    let packages = meta["packages"].as_array().expect("packages").iter();
    let all = packages
        .filter(|package| members.contains(&package["id"]))
        .filter_map(entry);
    let found = BTreeMap::from_iter(all.filter(|(_, dir)| dir.starts_with(root().join(folder))));
    assert!(!found.is_empty(), "no crate in {folder}");
    found
}

/// Returns what a crate links when it is built alone, without the features that other crates turn on.
fn linked_alone(name: &str) -> BTreeSet<String> {
    let tree = cargo(&["tree", "--edges=normal", "--prefix=none", "--package", name]);
    tree.lines()
        .filter_map(|line| Some(line.split(' ').next()?.to_owned()))
        .collect()
}

/// Returns the files below `dir` with this name or extension, outside of build and hidden directories.
fn files_below(dir: &Path, wanted: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(dir)
        .expect("readable")
        .map(|entry| entry.expect("an entry").path())
    {
        let name = path.file_name().expect("a name").to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files_below(&path, wanted));
        } else if name.ends_with(wanted) {
            found.push(path);
        }
    }
    found
}

/// Returns each source file below `dir` with its code, without comment lines and unit tests.
fn sources_below(dir: &Path) -> Vec<(PathBuf, String)> {
    let is_test = |path: &Path| {
        let mut parts = path
            .strip_prefix(dir)
            .expect("below")
            .iter()
            .map(|part| part.to_string_lossy());
        parts.any(|part| ["tests", "benches", "examples"].contains(&&*part) || part.ends_with("tests.rs"))
    };
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).expect("readable");
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n");
        (path, code)
    };
    files_below(dir, ".rs")
        .into_iter()
        .filter(|path| !is_test(path))
        .map(read)
        .collect()
}

/// Returns the modules of `std` that code names, also in a group such as `use std::{fs, io::{self, Read}}`.
fn std_modules(code: &str) -> BTreeSet<&str> {
    let word = |text| {
        str::trim_start(text)
            .split(|c: char| !c.is_alphanumeric() && c != '_' && c != '*')
            .next()
    };
    let mut found = BTreeSet::new();
    for rest in code.split("std::").skip(1) {
        found.extend(word(rest));
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => found.extend(word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    found.remove("");
    found
}

#[test]
fn modules_of_std_are_found_in_groups() {
    let code =
        "use std::{\n fmt::{self, Write},\n fs,\n};\nfn f(a: u8, net: u8) { std::env::var(a, time) }\nuse std::*;";
    assert_eq!(std_modules(code), BTreeSet::from(["*", "env", "fmt", "fs"]));
}

#[test]
fn engines_know_no_screen() {
    let (g, app) = (graph(), crates_in("app"));
    for e in crates_in("engines").keys() {
        let r = reach(&g, e);
        for bad in app
            .keys()
            .map(String::as_str)
            .chain(["ratatui", "ratatui-core", "crossterm"])
        {
            assert!(!r.contains(bad), "{e} reaches {bad}");
        }
    }
}

#[test]
fn libraries_know_no_engine() {
    let (g, libraries, engines) = (graph(), crates_in("engines/lib"), crates_in("engines"));
    for library in libraries.keys() {
        for used in reach(&g, library) {
            assert!(
                libraries.contains_key(&used) || !engines.contains_key(&used),
                "{library} reaches {used}"
            );
        }
    }
}

#[test]
fn diagnosis_is_pure_and_knows_no_engine() {
    assert_eq!(
        Vec::from_iter(&graph()["qd-diagnosis"]),
        ["qd-core", "serde", "serde_json"]
    );
    for (path, code) in sources_below(&root().join("engines/diagnosis/src")) {
        let modules = ["*", "env", "fs", "io", "os", "process", "thread"];
        let has_io = modules.iter().any(|bad| std_modules(&code).contains(bad));
        let has_clock = ["::now(", "RealClock", "TimeContext::local"]
            .iter()
            .any(|bad| code.contains(bad));
        assert!(!has_io && !has_clock, "{}", path.display());
    }
}

#[test]
fn the_crates_of_the_diagnosis_keep_their_order() {
    // A crate may use those of its own layer and of the earlier ones.
    let layers: [&[&str]; 10] = [
        &["qd-diagnosis"],
        &["qd-host-model"],
        &["qd-logs-entry", "qd-logs-source", "qd-inspect", "qd-catalog"],
        &["qd-host-sampler"],
        &["qd-services"],
        &["qd-service-logs"],
        &["qd-host-discovery", "qd-watch-evidence", "qd-watch-rules"],
        &["qd-watch", "qd-traffic", "qd-kube"],
        &["qd-why"],
        &["qd-fleet", "qd-fleet-collector"],
    ];
    let g = graph();
    for (index, layer) in layers.iter().enumerate() {
        for name in *layer {
            assert!(g.contains_key(*name), "{name} is not in the workspace");
            let used = reach(&g, name);
            for higher in layers[index + 1..].concat() {
                assert!(!used.contains(higher), "{name} reaches {higher}");
            }
        }
    }
}

/// Returns the texts with which code reads /proc, cgroups or netlink by itself.
///
/// A path starts its string, unlike one in advice. Nothing is read by the pattern `"/proc/"` alone.
fn direct_reads(code: &str) -> Vec<&'static str> {
    let code = code.replace(r#""/proc/""#, "");
    let marks = [
        "\"/proc/",
        "\"/proc\"",
        "\"/sys/fs/cgroup",
        "Stat::read(",
        "process::pids",
        "AddressFamily::NETLINK",
    ];
    marks.into_iter().filter(|mark| code.contains(mark)).collect()
}

#[test]
fn a_path_in_advice_is_no_read() {
    assert_eq!(direct_reads(r#"fs::read(format!("/proc/{pid}/maps"))"#), ["\"/proc/"]);
    assert!(direct_reads(r#"["cat /proc/7/stack", "/proc is unreadable", "/proc/"]"#).is_empty());
}

#[test]
fn only_one_crate_reads_proc_for_the_diagnosis() {
    let folders = ["catalog", "diagnosis", "host", "services", "traffic", "why"];
    let sources = folders.map(|folder| sources_below(&root().join("engines").join(folder)));
    let sources = sources.concat();
    let mut found = Vec::new();
    for (path, code) in &sources {
        let mut reads = direct_reads(code);
        // The proc connector subscribes to events, and sends no request that qd-inspect's client could.
        reads.retain(|mark| !(mark.ends_with("NETLINK") && path.ends_with("events/connector.rs")));
        found.extend(
            reads
                .iter()
                .map(|mark| format!("{}: {mark}: use qd-inspect", path.display())),
        );
    }
    assert!(sources.len() > 200 && found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_model_has_no_io() {
    let (mut g, crates) = (graph(), crates_in(""));
    // The interner's lock needs a futex, which is the only permitted use of libc.
    assert!(g.get_mut("parking_lot_core").is_some_and(|used| used.remove("libc")));
    for pure in ["qd-mux", "qd-frame", "qd-tty"] {
        let r = reach(&g, pure);
        for bad in [
            "tokio",
            "mio",
            "rustix",
            "libc",
            "crossterm",
            "portable-pty",
            "qd-core",
            "qd-os",
            "qd-terminal",
        ] {
            assert!(!r.contains(bad), "{pure} reaches {bad}");
        }
        let sources = sources_below(&crates[pure].join("src"));
        assert!(sources.len() > 2, "the sources of {pure} were found");
        for (path, code) in sources {
            let used = std_modules(&code);
            for bad in ["*", "env", "fs", "io", "net", "os", "process", "thread", "time"] {
                assert!(!used.contains(bad), "{} uses std::{bad}", path.display());
            }
            assert!(
                !code.contains("extern \""),
                "{} declares a foreign function",
                path.display()
            );
        }
    }
}

#[test]
fn a_front_imports_no_other_front_and_no_session() {
    let (g, fronts) = (graph(), crates_in("app/front"));
    for front in fronts.keys().chain(crates_in("app/views").keys()) {
        for used in reach(&g, front).iter().filter(|used| *used != front) {
            let is_above = fronts.contains_key(used) || ["qd-session", "qd-client", "qd-cli"].contains(&used.as_str());
            assert!(!is_above, "{front} reaches {used}");
        }
    }
    assert!(!linked_alone("qd-front-logs").contains("qd-pipeline"));
    assert!(!linked_alone("qd-front-probe").contains("qd-proxy"));
}

#[test]
fn the_session_and_the_command_line_know_no_engine() {
    // The last three have the types that `Pane` names. Without its feature `host`, qd-plugin runs nothing.
    let allowed = [
        "qd-bus",
        "qd-core",
        "qd-recorder",
        "qd-root",
        "qd-terminal",
        "qd-search-source",
        "qd-plugin",
        "qd-plugin-protocol",
    ];
    let (engines, libraries, fronts) = (crates_in("engines"), crates_in("engines/lib"), crates_in("app/front"));
    for name in ["qd-pane", "qd-command", "qd-session", "qd-cli"] {
        for used in linked_alone(name) {
            let is_engine = engines.contains_key(&used) && !libraries.contains_key(&used) && !allowed.contains(&&*used);
            assert!(
                !is_engine && !fronts.contains_key(&used) && used != "wasmtime",
                "{name} links {used}"
            );
        }
    }
}

#[test]
fn only_the_lists_of_fronts_have_features() {
    let has_features = |dir: &Path| {
        std::fs::read_to_string(dir.join("Cargo.toml"))
            .expect("readable")
            .contains("[features]")
    };
    let found = Vec::from_iter(
        crates_in("app")
            .into_iter()
            .filter(|(_, dir)| has_features(dir))
            .map(|(name, _)| name),
    );
    // The log front only passes its default on to `qd-logs-condition`, so that its other users keep VRL.
    assert_eq!(found, ["qd-front-logs", "qd-panes", "qd-server", "quarterdeck"]);
    assert!(linked_alone("qd-front-logs").contains("vrl"));
    for (path, code) in sources_below(&root().join("app/front/logs")) {
        assert!(!code.contains("feature = "), "{}", path.display());
    }
    let used = linked_alone("quarterdeck");
    assert!(!used.contains("qd-panes") && !used.contains("qd-server"));
}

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
fn the_screen_knows_no_engine() {
    let g = graph();
    for c in ["qd-ui", "qd-config", "qd-mux", "qd-frame", "qd-proto", "qd-client"] {
        let r = reach(&g, c);
        for bad in ["qd-terminal", "qd-core", "qd-pane", "qd-session"] {
            // The configuration parses sizes and durations with the core's units.
            let is_allowed = (c, bad) == ("qd-config", "qd-core");
            assert!(is_allowed || !r.contains(bad), "{c} reaches {bad}");
        }
    }
    for c in ["qd-kit", "qd-config"] {
        let r = reach(&g, c);
        for bad in crates_in("engines")
            .keys()
            .map(String::as_str)
            .chain(["qd-pane", "qd-session"])
        {
            let is_allowed = ["qd-core", "qd-os", "qd-tty"].contains(&bad);
            assert!(is_allowed || !r.contains(bad), "{c} reaches {bad}");
        }
    }
    assert!(!reach(&g, "qd-pane").contains("qd-session"));
    assert!(!reach(&g, "qd-panes").contains("qd-server"));
    assert!(!reach(&g, "qd-server").contains("qd-client"));
}

#[test]
fn the_log_engine_keeps_its_order() {
    let g = graph();
    // What reads files and shows lines needs no pipeline, and the pipeline's parts don't know how they are wired.
    let parts = ["qd-pipeline-codecs", "qd-pipeline-components", "qd-pipeline-vrl"];
    for c in ["qd-pipeline-config", "qd-pipeline-model", "qd-logs-view"]
        .iter()
        .chain(&parts)
    {
        assert!(!reach(&g, c).contains("qd-pipeline"), "{c} reaches qd-pipeline");
    }
    for part in parts.into_iter().chain(["qd-pipeline-model"]) {
        assert!(!reach(&g, "qd-logs-view").contains(part), "the view reaches {part}");
    }
    for heavy in ["reqwest", "tonic", "hyper"] {
        let direct = |c: &str| g.get(c).is_some_and(|d| d.contains(heavy));
        let who = Vec::from_iter(crates_in("engines/logs").into_keys().filter(|c| direct(c)));
        assert!(
            who.iter().all(|c| *c == "qd-pipeline-components"),
            "{heavy} is used by {who:?}"
        );
    }
}

#[test]
fn the_diagnosis_shares_parsers_and_rules_without_their_engines() {
    let dependencies = graph();
    assert!(!reach(&dependencies, "qd-logs-entry").contains("qd-ssh"));
    for user in ["qd-watch-evidence", "qd-traffic", "qd-why"] {
        assert!(!dependencies[user].contains("qd-logs-view"), "{user} uses the viewer");
    }
    assert!(dependencies["qd-redis-rules"].is_empty());
    assert!(!reach(&dependencies, "qd-fleet-collector").contains("redis"));
}

#[test]
fn what_the_proxy_decides_needs_no_socket() {
    let g = graph();
    for c in [
        "qd-proxy-config",
        "qd-proxy-content",
        "qd-proxy-policy",
        "qd-proxy-telemetry",
    ] {
        let r = reach(&g, c);
        for bad in ["qd-proxy", "hyper", "h2", "tokio-rustls"] {
            assert!(!r.contains(bad), "{c} reaches {bad}");
        }
        // The contract of engines brings tokio; none of these uses it.
        assert!(g.get(c).is_some_and(|d| !d.contains("tokio")), "{c} uses tokio");
    }
    for pure in ["qd-tree", "qd-proxy-content"] {
        assert!(!reach(&g, pure).contains("tokio"), "{pure} reaches tokio");
    }
}

/// ruff sets process-wide state and can abort, so the session's server must only run it as a child.
#[test]
fn the_server_cannot_call_ruff() {
    assert!(!reach(&graph(), "qd-server").contains("ruff"));
}

#[test]
fn only_the_machine_knows_kvm() {
    let g = graph();
    for c in ["qd-vm-devices", "qd-vm-guest"] {
        let r = reach(&g, c);
        for bad in ["qd-vm", "kvm-ioctls", "kvm-bindings", "tokio"] {
            assert!(!r.contains(bad), "{c} reaches {bad}");
        }
    }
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
fn a_feature_brings_only_its_own_engine() {
    let engines = [
        ("build", "starlark"),
        ("container", "qd-container"),
        ("kube", "qd-kube"),
        ("kv", "qd-kv-model"),
        ("lint", "ruff"),
        ("logs", "qd-pipeline-model"),
        ("plugin", "qd-front-plugin"),
        ("pod", "qd-pod"),
        ("probe", "qd-probe"),
        ("proxy", "qd-proxy"),
        ("search", "qd-search-index"),
        ("vm", "qd-vm"),
        ("worker", "rquickjs"),
    ];
    for feature in engines.iter().map(|(feature, _)| *feature).chain([""]) {
        let tree = cargo(&[
            "tree",
            "--edges=normal",
            "--prefix=none",
            "--no-default-features",
            "--features",
            feature,
        ]);
        let is_built = |package| tree.lines().any(|line| line.split(' ').next() == Some(package));
        for (engine, package) in engines {
            let included = [("proxy", "worker"), ("search", "build"), ("search", "lint")];
            let is_needed = engine == feature || included.contains(&(engine, feature));
            assert_eq!(is_built(package), is_needed, "{package} with the features `{feature}`");
        }
        assert_eq!(
            is_built("wasmtime"),
            ["plugin", "pod", "worker"].contains(&feature),
            "{feature}"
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
fn qd_needs_no_system_library_for_containers() {
    let tree = cargo(&["tree", "--workspace", "--prefix=none"]);
    for package in ["libcontainer", "libseccomp-sys", "libbpf-sys"] {
        assert!(
            !tree.lines().any(|line| line.split(' ').next() == Some(package)),
            "{package}"
        );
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
