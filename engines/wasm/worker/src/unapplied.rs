//! Refuses or names the keys of a wrangler file that have no effect here, including those inside the tables that we read.

use qd_tree::{ConfigError, Key, Node, NodeValue};

use crate::wrangler::{DEPLOYMENT, Warnings, has_word, is_empty};

/// The keys of a table, or of each table in an array, as in wrangler's `config-schema.json`.
struct Table {
    path: &'static str,
    /// Keys that are applied, that only identify something, or that get a message of their own elsewhere.
    handled: &'static str,
    /// Keys that would change the Worker's behaviour. They stop the load.
    unsupported: &'static str,
    /// Keys that only affect deployment or wrangler itself.
    tooling: &'static str,
}

const fn table(path: &'static str, handled: &'static str, unsupported: &'static str, tooling: &'static str) -> Table {
    Table {
        path,
        handled,
        unsupported,
        tooling,
    }
}

const TABLES: &[Table] = &[
    table(
        "assets",
        "directory binding html_handling not_found_handling run_worker_first serve_directly experimental_serve_directly",
        "base_path",
        "",
    ),
    table("build", "command", "upload", "cwd watch_dir"),
    table(
        "d1_databases",
        "binding database_name database_id preview_database_id migrations_table migrations_dir migrations_pattern \
         remote experimental_remote id preview_id",
        "",
        "jurisdiction database_internal_env",
    ),
    table(
        "dev",
        "ip port host local_protocol",
        "",
        "inspector_port inspector_ip upstream_protocol enable_containers container_engine generate_types",
    ),
    table("durable_objects", "bindings", "", "code_update_strategy"),
    table(
        "durable_objects.bindings",
        "name class_name script_name",
        "environment",
        "",
    ),
    table("hyperdrive", "binding id localConnectionString remote", "", ""),
    table(
        "kv_namespaces",
        "binding id preview_id remote experimental_remote",
        "",
        "",
    ),
    table("limits", "cpu_ms", "subrequests", ""),
    table(
        "migrations",
        "tag new_classes new_sqlite_classes renamed_classes transferred_classes deleted_classes",
        "",
        "",
    ),
    table("rules", "type globs fallthrough", "", ""),
    table("secrets", "required", "", ""),
    table(
        "services",
        "binding service entrypoint props environment remote experimental_remote",
        "",
        "",
    ),
    table("triggers", "crons", "", "events"),
    table("version_metadata", "binding", "", ""),
];

/// The tables that restrict a Worker, so that a misspelled key would lift a restriction.
const STRICT_TABLES: &str = "assets limits secrets";

/// Refuses each unsupported key in a table. Adds a warning for each unknown one, and one for all that concern deployment.
pub(crate) fn report(selected: &Node, warnings: &mut Warnings, refusals: &mut Warnings) {
    for name in ["serve_directly", "experimental_serve_directly"] {
        let value = selected.get("assets").and_then(|assets| assets.get(name));
        if let Some(value) = value.filter(|value| value.value == NodeValue::Bool(false)) {
            let message = format!("`assets.{name}` is unsupported: set `run_worker_first = true`");
            refusals.push((value.span, message));
        }
    }
    let top = keys(selected).into_iter().filter(|key| has_word(DEPLOYMENT, &key.name));
    let mut tooling = Vec::from_iter(top.map(|key| (key.span, format!("`{}`", key.name))));
    for table in TABLES {
        let node = table.path.split('.').try_fold(selected, |node, name| node.get(name));
        for Key { name, span } in node.into_iter().flat_map(keys) {
            let path = format!("`{}.{name}`", table.path);
            if has_word(table.unsupported, name) {
                refusals.push((*span, format!("{path} is unsupported")));
            } else if has_word(table.tooling, name) {
                tooling.push((*span, path));
            } else if !has_word(table.handled, name) {
                let suggestion = qd_tree::nearest(name, table.handled.split(' '));
                let (list, message) = if has_word(STRICT_TABLES, table.path) {
                    (&mut *refusals, format!("unknown key {path}"))
                } else {
                    (&mut *warnings, format!("unknown key {path} is ignored"))
                };
                list.push((*span, ConfigError::new(message).suggest(suggestion).to_string()));
            }
        }
    }
    if let Some((span, _)) = tooling.first() {
        let mut names = Vec::from_iter(tooling.iter().map(|(_, name)| name.as_str()));
        names.dedup();
        let names = names.join(", ");
        let message = format!("settings for deployment and for wrangler are unsupported and have no effect: {names}");
        // The number of warnings shown is limited, and this one covers many keys, so it comes first.
        warnings.insert(0, (*span, message));
    }
}

/// Returns the keys that configure something, in a table or in the tables of an array.
fn keys(node: &Node) -> Vec<&Key> {
    match &node.value {
        NodeValue::Array(items) => items.iter().flat_map(keys).collect(),
        NodeValue::Table(entries) => {
            let used = entries.iter().filter(|(_, value)| !is_empty(value));
            used.map(|(key, _)| key).collect()
        }
        _ => Vec::new(),
    }
}
