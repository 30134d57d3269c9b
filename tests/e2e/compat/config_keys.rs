//! Finds the keys of the pipeline, proxy and VM configurations. Each table is given an unknown key, and the error lists
//! the known ones.

use qd_pipeline::facade;
use qd_pipeline_config::{ConfigPath, Format, LoadOptions};
use serde_json::{Map, Value, json};

use super::interface::{Interface, add};
use crate::harness::House;

const PROBE: &str = "zz";
/// Some tables can contain themselves.
const MAX_DEPTH: usize = 7;

/// Returns the errors of a configuration that has this value at the place being explored.
type Load<'a> = &'a dyn Fn(Value) -> String;

/// Returns the names that an error lists instead of the probe, which is a key or a value.
fn expected(error: &str, kinds: [&str; 2]) -> Option<Vec<String>> {
    let rest = kinds
        .iter()
        .find_map(|kind| error.split(&format!("unknown {kind} `{PROBE}`")).nth(1))?;
    Some(
        rest.lines()
            .next()?
            .split('`')
            .skip(1)
            .step_by(2)
            .map(str::to_owned)
            .collect(),
    )
}

fn with(table: &Map<String, Value>, key: &str, value: Value) -> Map<String, Value> {
    let mut table = table.clone();
    table.insert(key.to_owned(), value);
    table
}

/// Records the keys of the table at `path` and explores each. `tags` has the keys that select its variant.
fn explore_table(all: &mut Interface, path: &str, tags: &Map<String, Value>, load: Load<'_>, depth: usize) -> bool {
    let error = load(with(tags, PROBE, json!(1)).into());
    if let Some(keys) = expected(&error, ["key", "field"]) {
        add(all, path, keys.clone());
        for key in keys.iter().filter(|key| !tags.contains_key(*key)) {
            let load_inner = |value| load(with(tags, key, value).into());
            explore(all, &format!("{path}.{key}"), &load_inner, depth + 1);
        }
        return true;
    }
    let missing = error
        .split("missing key `")
        .skip(1)
        .filter_map(|rest| rest.split('`').next());
    for tag in missing.filter(|tag| !tags.contains_key(*tag)) {
        if let Some(variants) = expected(&load(with(tags, tag, json!(PROBE)).into()), ["value", "variant"]) {
            add(all, path, variants.iter().map(|variant| format!("{tag}={variant}")));
            for variant in variants {
                explore_table(
                    all,
                    &format!("{path}({variant})"),
                    &with(tags, tag, json!(variant)),
                    load,
                    depth,
                );
            }
            return true;
        }
    }
    false
}

/// Explores a value that may be a table, a list of tables or a choice of words.
fn explore(all: &mut Interface, path: &str, load: Load<'_>, depth: usize) {
    if depth < MAX_DEPTH
        && !explore_table(all, path, &Map::new(), load, depth)
        && !explore_table(
            all,
            &format!("{path}[]"),
            &Map::new(),
            &|value| load(json!([value])),
            depth,
        )
    {
        let words = expected(&load(json!(PROBE)), ["value", "variant"]).unwrap_or_default();
        add(all, path, words.iter().map(|word| format!("={word}")));
    }
}

pub(super) fn add_all(all: &mut Interface, house: &House) {
    let catalog = facade::full_catalog();
    let load_pipeline = |config: Value| {
        let paths = [ConfigPath::File(house.file("p.json", &config.to_string()), None)];
        facade::validate(&paths, &LoadOptions::default(), &catalog)
            .errors
            .join("\n")
    };
    let sections: [(&str, Vec<&str>); 3] = [
        ("sources", catalog.sources.iter().map(|entry| entry.name).collect()),
        (
            "transforms",
            catalog.transforms.iter().map(|entry| entry.name).collect(),
        ),
        ("sinks", catalog.sinks.iter().map(|entry| entry.name).collect()),
    ];
    for (section, types) in sections {
        add(all, &format!("pipeline {section}"), types.clone());
        for name in types {
            let load = |mut component: Value| {
                component["type"] = json!(name);
                if section != "sources" {
                    component["inputs"] = json!(["in"]);
                }
                let mut config = json!({
                    "sources": {"in": {"type": "stdin"}},
                    "sinks": {"out": {"type": "blackhole", "inputs": ["in"]}},
                });
                config[section]["probed"] = component;
                load_pipeline(config)
            };
            // The socket sink reads its encoding before it looks at other keys.
            let encoding = with(&Map::new(), "encoding", json!({"codec": "text"}));
            let path = format!("pipeline {section}.{name}");
            let is_explored = [Map::new(), encoding]
                .iter()
                .any(|given| explore_table(all, &path, given, &load, 0));
            assert!(is_explored, "{path} does not list its keys");
        }
    }
    // These tables reject an unknown key without listing the known ones, so the listed keys are tried one by one.
    for (group, keys) in super::read_list("interface.txt") {
        let load = |key: &str, value| match group.as_str() {
            "pipeline" => load_pipeline(json!({key: value})),
            _ => load_pipeline(json!({"sinks": {"out": {"type": "blackhole", "inputs": ["in"], key: value}}})),
        };
        for key in keys
            .iter()
            .filter(|_| group == "pipeline" || group == "pipeline sinks.*")
        {
            if !load(key, json!({})).contains(&format!("unknown key `{key}`")) {
                add(all, &group, [key]);
                explore(all, &format!("{group}.{key}"), &|value| load(key, value), 1);
            }
        }
    }

    let load_proxy = |config: Value| {
        let loaded = qd_proxy::config::parse("p.json", &config.to_string(), Format::Json);
        loaded.err().map(|error| error.to_string()).unwrap_or_default()
    };
    explore(all, "proxy", &load_proxy, 0);
    let load_vm = |config: Value| {
        let loaded = qd_vm_host::model::VmConfig::read(&config.to_string());
        loaded.err().map(|error| error.to_string()).unwrap_or_default()
    };
    explore(all, "vm", &load_vm, 0);
}
