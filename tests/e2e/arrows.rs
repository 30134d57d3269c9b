//! The dependency arrows of ARCHITECTURE.md, read from what cargo resolves: a boundary is never crossed quietly.

use std::{collections::BTreeSet, path::Path};

use crate::workspace::{Graph, cargo, crates_in, graph, linked_alone, reach, root, sources_below};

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

/// Returns the dependencies between the folders of engines/.
fn folder_graph() -> Graph {
    let crates = crates_in("engines");
    let engines = root().join("engines");
    let folder_of = |name: &String| {
        let folder = crates.get(name)?.strip_prefix(&engines).ok()?.iter().next()?;
        Some(folder.to_string_lossy().into_owned())
    };
    let mut folders = Graph::new();
    for (name, dependencies) in graph() {
        let Some(own) = folder_of(&name) else { continue };
        let others = dependencies.iter().filter_map(&folder_of).filter(|other| *other != own);
        folders.entry(own.clone()).or_default().extend(others);
    }
    folders
}

/// Returns the edges that are part of a cycle, as `from -> to`.
fn edges_in_cycles(graph: &Graph) -> Vec<String> {
    let mut edges = Vec::new();
    for (from, targets) in graph {
        let returning = targets.iter().filter(|to| reach(graph, to).contains(from));
        edges.extend(returning.map(|to| format!("{from} -> {to}")));
    }
    edges
}

#[test]
fn a_cycle_is_found_and_a_diamond_is_none() {
    let mut graph = Graph::new();
    for (from, to) in [
        ("top", "left"),
        ("top", "right"),
        ("left", "base"),
        ("right", "base"),
        ("base", "os"),
    ] {
        graph.entry(from.to_owned()).or_default().insert(to.to_owned());
    }
    assert!(edges_in_cycles(&graph).is_empty());
    graph.entry("os".to_owned()).or_default().insert("left".to_owned());
    assert_eq!(edges_in_cycles(&graph), ["base -> os", "left -> base", "os -> left"]);
}

#[test]
fn the_folders_of_engines_have_no_cycle() {
    let folders = folder_graph();
    assert!(folders["incident"].contains("machine"), "the folders were found");
    assert!(folders["base"].is_empty(), "base uses {:?}", folders["base"]);
    let edges = edges_in_cycles(&folders);
    assert!(
        edges.is_empty(),
        "move what these folders share to a lower one: {edges:#?}"
    );
}

#[test]
fn the_database_engine_lies_between_the_machine_and_the_incident() {
    let folders = folder_graph();
    assert!(folders["incident"].contains("database") && folders["database"].contains("machine"));
    for higher in ["containers", "vm", "pipeline", "logs", "incident"] {
        assert!(!folders["database"].contains(higher), "database uses {higher}");
    }
}

/// A rule that forbids a crate would always pass once that crate is renamed.
#[test]
fn the_rules_name_only_crates_that_exist() {
    let crates = crates_in("");
    let texts = include_str!("arrows.rs").split('"');
    let is_crate_name = |text: &&str| {
        let rest = text.strip_prefix("qd-").unwrap_or_default();
        !rest.is_empty() && !rest.contains(' ')
    };
    let unknown = BTreeSet::from_iter(texts.filter(is_crate_name).filter(|name| !crates.contains_key(*name)));
    assert!(unknown.is_empty(), "{unknown:?}");
}

#[test]
fn libraries_know_no_engine() {
    let libraries = [
        "qd-docker",
        "qd-http",
        "qd-os",
        "qd-redact",
        "qd-service-catalog",
        "qd-ssh",
        "qd-tls",
        "qd-tree",
        "qd-tty",
        "qd-wasm",
    ];
    let (g, engines) = (graph(), crates_in("engines"));
    for library in libraries {
        for used in reach(&g, library) {
            assert!(
                libraries.contains(&used.as_str()) || !engines.contains_key(&used),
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
    let layers: [&[&str]; 11] = [
        &["qd-diagnosis"],
        &["qd-host-model"],
        &["qd-logs-entry", "qd-logs-source", "qd-inspect", "qd-catalog"],
        &["qd-host-sampler"],
        &["qd-services"],
        &["qd-service-logs"],
        &["qd-compare"],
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
        "NetlinkSocket::open",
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
    let folders = [
        "diagnosis",
        "incident/facts",
        "incident/watch",
        "incident/why",
        "incident/repair/src/config_files",
        "incident/write-up",
        "machine/catalog",
        "machine/discovery",
        "machine/model",
        "machine/sampler",
        "machine/services",
        "machine/traffic",
    ];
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
    // The last two have the types that `Pane` names.
    let allowed = ["qd-terminal", "qd-search-source", "qd-plugin-protocol"];
    let (engines, fronts) = (crates_in("engines"), crates_in("app/front"));
    let mut base = crates_in("engines/base");
    // The readers and parsers of logs are in base/ only because several engines share them.
    base.retain(|name, _| !name.contains("-logs-"));
    for name in ["qd-pane", "qd-command", "qd-session", "qd-cli"] {
        for used in linked_alone(name) {
            let is_engine = engines.contains_key(&used) && !base.contains_key(&used) && !allowed.contains(&&*used);
            assert!(
                !is_engine && !fronts.contains_key(&used) && used != "wasmtime",
                "{name} links {used}"
            );
        }
    }
}

#[test]
fn only_the_list_of_fronts_has_features() {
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
    // The shared features have no code, and only select those of libraries.
    assert_eq!(found, ["qd-front-logs", "qd-shared-features", "quarterdeck"]);
    assert!(linked_alone("qd-front-logs").contains("vrl"));
    for (path, code) in sources_below(&root().join("app/front/logs")) {
        assert!(!code.contains("feature = "), "{}", path.display());
    }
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
    assert!(!reach(&g, "qd-session").contains("qd-client"));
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
        let crates = crates_in("engines/logs")
            .into_keys()
            .chain(crates_in("engines/pipeline").into_keys());
        let parsers = ["qd-logs-entry", "qd-logs-exception", "qd-logs-source"].map(str::to_owned);
        let who = Vec::from_iter(crates.chain(parsers).filter(|c| direct(c)));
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
    let collector = reach(&dependencies, "qd-fleet-collector");
    assert!(!collector.contains("redis") && !collector.contains("qd-grpc"));
    assert!(!collector.contains("bollard"));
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
    assert!(!reach(&graph(), "qd-session").contains("ruff"));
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
    let forbidden = [
        ("boot", &["kvm_ioctls", "kvm_bindings", "tokio"][..]),
        ("model", &["kvm_ioctls", "kvm_bindings", "tokio", "vm_memory", "libc::"]),
    ];
    for (module, libraries) in forbidden {
        let sources = sources_below(&root().join("engines/vm/src").join(module));
        assert!(!sources.is_empty(), "the sources of {module} were found");
        for (path, code) in sources {
            let used = libraries.iter().find(|library| code.contains(**library));
            assert_eq!(used, None, "{}", path.display());
        }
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
fn qd_needs_no_system_library_for_containers() {
    let tree = cargo(&["tree", "--workspace", "--prefix=none"]);
    for package in ["libcontainer", "libseccomp-sys", "libbpf-sys"] {
        assert!(
            !tree.lines().any(|line| line.split(' ').next() == Some(package)),
            "{package}"
        );
    }
}
