//! The dependency arrows of ARCHITECTURE.md, read from what cargo resolves: a boundary is never crossed quietly.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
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

pub(crate) fn metadata() -> serde_json::Value {
    // A build downloads only this platform's crates.
    serde_json::from_str(&cargo(&[
        "metadata",
        "--format-version",
        "1",
        "--filter-platform",
        "host-tuple",
    ]))
    .expect("JSON")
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

const ENGINES: &[&str] = &[
    "qd-bus",
    "qd-recorder",
    "qd-core",
    "qd-os",
    "qd-root",
    "qd-terminal",
    "qd-tty",
    "qd-build",
    "qd-build-buck",
    "qd-build-graph",
    "qd-build-remote",
    "qd-build-turbo",
    "qd-diagnostics",
    "qd-lint",
    "qd-lint-cli",
    "qd-container",
    "qd-container-local",
    "qd-image",
    "qd-kube",
    "qd-kube-client",
    "qd-pod",
    "qd-pod-node",
    "qd-wasm",
    "qd-plugin",
    "qd-plugin-protocol",
    "qd-worker",
    "qd-worker-js",
    "qd-worker-model",
    "qd-worker-storage",
    "qd-worker-wasi",
    "qd-vm-image",
    "qd-logs-kubernetes",
    "qd-host",
    "qd-host-discovery",
    "qd-host-events",
    "qd-host-model",
    "qd-host-rules",
    "qd-host-sampler",
    "qd-host-tables",
    "qd-http",
    "qd-kernel",
    "qd-probe",
    "qd-probe-http",
    "qd-probe-loader",
    "qd-probe-profile",
    "qd-tls",
    "qd-kv",
    "qd-kv-client",
    "qd-kv-etcd",
    "qd-kv-model",
    "qd-kv-node",
    "qd-kv-serve",
    "qd-kv-sim",
    "qd-kv-store",
    "qd-kv-tikv",
    "qd-kv-txn",
    "qd-kv-view",
    "qd-kv-wire",
    "qd-logs",
    "qd-logs-codecs",
    "qd-logs-config",
    "qd-logs-local",
    "qd-logs-model",
    "qd-logs-net",
    "qd-logs-tls",
    "qd-logs-view",
    "qd-logs-vrl",
    "qd-proxy",
    "qd-proxy-cache",
    "qd-proxy-config",
    "qd-proxy-content",
    "qd-proxy-policy",
    "qd-proxy-telemetry",
    "qd-proxy-wire",
    "qd-search",
    "qd-search-index",
    "qd-tree",
    "qd-search-live",
    "qd-vm",
    "qd-vm-boot",
    "qd-vm-devices",
    "qd-vm-guest",
    "qd-vm-host",
    "qd-vm-model",
];
const APP: &[&str] = &[
    "quarterdeck",
    "qd-client",
    "qd-server",
    "qd-panes",
    "qd-kit",
    "qd-ui",
    "qd-config",
    "qd-mux",
    "qd-proto",
    "qd-frame",
];

#[test]
fn engines_know_no_screen() {
    let g = graph();
    for e in ENGINES {
        let r = reach(&g, e);
        for bad in APP.iter().chain(&["ratatui", "ratatui-core", "crossterm"]) {
            assert!(!r.contains(*bad), "{e} reaches {bad}");
        }
    }
}

#[test]
fn the_model_has_no_io() {
    let g = graph();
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
            "qd-terminal",
        ] {
            // parking_lot, in the interner, stands on libc for its futex: no file and no socket.
            if bad == "libc" {
                continue;
            }
            assert!(!r.contains(bad), "{pure} reaches {bad}");
        }
    }
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../mux/src");
    let mut todo = vec![std::path::PathBuf::from(sources)];
    let mut read = 0;
    while let Some(p) = todo.pop() {
        if p.is_dir() {
            todo.extend(
                std::fs::read_dir(&p)
                    .expect("readable")
                    .map(|e| e.expect("an entry").path()),
            );
        } else {
            let text = std::fs::read_to_string(&p).expect("readable");
            read += 1;
            for bad in [
                "std::fs",
                "std::io",
                "std::net",
                "std::process",
                "std::thread",
                "std::time",
                "std::env",
            ] {
                assert!(!text.contains(bad), "{} uses {bad}", p.display());
            }
        }
    }
    assert!(read > 5, "the model's sources were found");
}

#[test]
fn the_screen_knows_no_engine() {
    let g = graph();
    for c in ["qd-ui", "qd-config", "qd-mux", "qd-frame", "qd-proto", "qd-client"] {
        let r = reach(&g, c);
        for bad in ["qd-terminal", "qd-core", "qd-panes", "qd-server"] {
            // The configuration parses sizes and durations with the core's units.
            let is_allowed = (c, bad) == ("qd-config", "qd-core");
            assert!(is_allowed || !r.contains(bad), "{c} reaches {bad}");
        }
    }
    for c in ["qd-kit", "qd-config"] {
        let r = reach(&g, c);
        for bad in ENGINES.iter().chain(&["qd-panes", "qd-server"]) {
            let is_allowed = ["qd-core", "qd-os", "qd-tty"].contains(bad);
            assert!(is_allowed || !r.contains(*bad), "{c} reaches {bad}");
        }
    }
    assert!(!reach(&g, "qd-panes").contains("qd-server"));
    assert!(!reach(&g, "qd-server").contains("qd-client"));
}

#[test]
fn the_log_engine_keeps_its_order() {
    let g = graph();
    // What reads files and shows lines needs no pipeline, and the pipeline's parts don't know how they are wired.
    let parts = [
        "qd-logs-codecs",
        "qd-logs-local",
        "qd-logs-net",
        "qd-logs-tls",
        "qd-logs-vrl",
    ];
    for c in ["qd-logs-config", "qd-logs-model", "qd-logs-view"].iter().chain(&parts) {
        assert!(!reach(&g, c).contains("qd-logs"), "{c} reaches qd-logs");
    }
    for part in parts.into_iter().chain(["qd-logs-model"]) {
        assert!(!reach(&g, "qd-logs-view").contains(part), "the view reaches {part}");
    }
    for heavy in ["reqwest", "tonic", "hyper"] {
        let direct = |c: &str| g.get(c).is_some_and(|d| d.contains(heavy));
        let logs = ENGINES.iter().copied().filter(|c| c.starts_with("qd-logs"));
        let who: Vec<&str> = logs.filter(|c| direct(c)).collect();
        assert!(who.iter().all(|c| *c == "qd-logs-net"), "{heavy} is used by {who:?}");
    }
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
    assert!(!reach(&g, "qd-proxy-cache").contains("qd-proxy"));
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
    for c in ["qd-vm-model", "qd-vm-devices", "qd-vm-boot", "qd-vm-guest"] {
        let r = reach(&g, c);
        for bad in ["qd-vm", "kvm-ioctls", "kvm-bindings", "tokio"] {
            assert!(!r.contains(bad), "{c} reaches {bad}");
        }
    }
    for bad in ["vm-memory", "libc"] {
        assert!(!reach(&g, "qd-vm-model").contains(bad), "the model reaches {bad}");
    }
}

#[test]
fn every_crate_takes_the_workspace_lints() {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let mut seen = 0;
    for group in [
        "app",
        "engines",
        "engines/logs",
        "engines/proxy",
        "engines/search",
        "engines/vm",
    ] {
        for entry in std::fs::read_dir(format!("{root}/{group}")).expect("readable") {
            let manifest = entry.expect("an entry").path().join("Cargo.toml");
            if manifest.parent().is_some_and(std::path::Path::is_file) || group.contains('/') && !manifest.exists() {
                // A README, or an engine's own sources and tests.
                continue;
            }
            let text = std::fs::read_to_string(&manifest).expect("a manifest");
            // A workspace of its own repeats the lints.
            let own_lints = text.contains("\n[workspace]\n") && text.contains("unwrap_used = \"deny\"");
            assert!(
                own_lints || text.contains("[lints]\nworkspace = true"),
                "{}",
                manifest.display()
            );
            seen += 1;
        }
    }
    assert!(seen >= 20);
}

#[test]
fn a_feature_brings_only_its_own_engine() {
    let engines = [
        ("build", "starlark"),
        ("container", "qd-container"),
        ("kube", "qd-kube"),
        ("kv", "qd-kv-model"),
        ("lint", "ruff"),
        ("logs", "qd-logs-model"),
        ("plugin", "qd-plugin"),
        ("pod", "qd-pod"),
        ("proxy", "qd-proxy"),
        ("search", "qd-search-index"),
        ("vm", "qd-vm-model"),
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
