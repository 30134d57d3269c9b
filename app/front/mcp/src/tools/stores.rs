//! The tool over `qd kv status`, and the stores that it may contact.

use qd_command::Failure;
use qd_pane::choice::{Launch, Target, TargetFinder};
use serde_json::json;

use super::{HOST, Tool};
use crate::{
    answer::Collected,
    call::{Plan, Query},
    child::Command,
    parameters::{Arguments, Kind, Parameter, name_list},
    settings::{Settings, Store},
};

pub(super) const STATUS: Tool = Tool {
    name: "store_status",
    description: "Asks a Redis, Valkey, etcd or TiKV whether it can write, and returns its problems, nodes and memory, \
        but no keys. Use it when such a store is suspected. Without `store` it lists their names. For SQL, use database.",
    parameters: &[
        Parameter::new(
            "store",
            Kind::Text,
            "A name that this tool has listed, never an address",
        ),
        HOST,
    ],
    narrow: "read the store's log with log_errors, or use why with its name",
    may_send: false,
    is_offered: |settings| settings.has_engine("kv"),
    plan,
};

fn plan(arguments: &Arguments, settings: &Settings) -> Result<Plan, Failure> {
    let name = arguments.text("store");
    let mut stores = settings.stores.clone();
    if !stores.iter().any(|store| Some(store.name.as_str()) == name) {
        let finders = settings
            .fronts
            .extensions::<TargetFinder>()
            .filter(|finder| finder.kind == "kv");
        add_found(
            &mut stores,
            &Vec::from_iter(finders.flat_map(|finder| (finder.find)(None))),
        );
    }
    let names = Vec::from_iter(stores.iter().map(|store| store.name.as_str()));
    let none_found = "no store was found on this machine, and the user has named none";
    let Some(name) = name else {
        return Ok(Plan::Ready(Collected {
            notes: vec![
                if names.is_empty() {
                    none_found
                } else {
                    "call again with one of these as `store`"
                }
                .to_owned(),
            ],
            rows: names.iter().map(|name| json!({"store": name})).collect(),
            ..Collected::default()
        }));
    };
    let Some(store) = stores.iter().find(|store| store.name == name) else {
        let expected = format!("expected one of {}", name_list(&names));
        let reason = if names.is_empty() { none_found } else { &expected };
        return Err(Failure::usage(format!("unknown store `{name}`: {reason}")));
    };
    Ok(Plan::Run(Query {
        command: Command::new(["kv", "status", "--json"])
            .args(&store.flags)
            .with_credentials(store.is_given),
        reports_problems: true,
        ..Query::default()
    }))
}

/// Adds the stores of this machine. One that shares its name also gets its address in the name.
fn add_found(stores: &mut Vec<Store>, found: &[Target]) {
    for target in found {
        let (Launch::Options(options) | Launch::Form(_, options)) = &target.launch else {
            continue;
        };
        let is_shared = stores.iter().any(|store| store.name == target.name)
            || found.iter().filter(|other| other.name == target.name).count() > 1;
        let flag = |(name, value): (&String, &String)| match value.as_str() {
            "true" => format!("--{name}"),
            _ => format!("--{name}={value}"),
        };
        stores.push(Store {
            name: if is_shared {
                format!("{} at {}", target.name, target.location)
            } else {
                target.name.clone()
            },
            flags: options.iter().map(flag).collect(),
            is_given: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use qd_pane::choice::options;

    use super::*;

    #[test]
    fn found_stores_get_distinct_names_and_no_credentials() {
        let target = |name, address| Target::new(name, address, "", Launch::Options(options(&[("redis", address)])));
        let mut stores = Vec::new();
        add_found(
            &mut stores,
            &[
                target("redis", "[::1]:1"),
                target("redis", "[::1]:2"),
                target("queue", "/run/q"),
            ],
        );
        let names = Vec::from_iter(stores.iter().map(|store| store.name.as_str()));
        assert_eq!(names, ["redis at [::1]:1", "redis at [::1]:2", "queue"]);
        assert_eq!(stores[2].flags, ["--redis=/run/q"]);
        assert!(stores.iter().all(|store| !store.is_given));
    }
}
