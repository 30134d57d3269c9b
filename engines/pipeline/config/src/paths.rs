//! Resolves a configuration's relative paths, for a pipeline that does not run in its working directory.

use std::path::Path;

use crate::{Config, ConfigError, Key, Node, NodeValue, Role};

/// The syntax of a path, which determines how the directory is escaped in it.
#[derive(Clone, Copy)]
enum Syntax {
    Plain,
    Glob,
    Template,
}

/// Keys that hold a path wherever they are.
const PATH_KEYS: &[&str] = &[
    "base_dir",
    "ca_file",
    "ca_path",
    "credentials_file",
    "crt_file",
    "crt_path",
    "data_dir",
    "desc_file",
    "journal_directory",
    "key_file",
    "key_path",
    "kube_config_file",
    "pod_logs_dir",
    "working_directory",
];

/// Tables whose keys are the user's.
const FREE_TABLES: &[&str] = &[
    "environment",
    "headers",
    "labels",
    "query",
    "route",
    "structured_metadata",
    "tags",
];

fn syntax(role: Role, kind: &str, key: &str) -> Option<Syntax> {
    match (role, kind, key) {
        (Role::Source, "file", "include" | "exclude") => Some(Syntax::Glob),
        (Role::Sink, "file", "path") => Some(Syntax::Template),
        (Role::Transform, "remap", "file" | "files")
        | (_, "socket" | "syslog" | "sqlite", "path")
        | (Role::EnrichmentTable, _, "path") => Some(Syntax::Plain),
        _ => PATH_KEYS.contains(&key).then_some(Syntax::Plain),
    }
}

impl Config {
    /// Makes relative paths start in `directory`, and runs the commands of `exec` sources there.
    /// Fails if the directory's name would be read as a part of a template.
    pub fn resolve_paths(&mut self, directory: &Path) -> Result<(), ConfigError> {
        self.globals.data_dir = directory.join(&self.globals.data_dir);
        let directory = directory.to_string_lossy();
        let directory = directory.trim_end_matches('/');
        let tables = [
            &mut self.enrichment_tables,
            &mut self.sources,
            &mut self.transforms,
            &mut self.sinks,
        ];
        for component in tables.into_iter().flat_map(|table| table.values_mut()) {
            let (role, kind) = (component.role, component.kind.as_str());
            visit(&mut component.node, directory, &|key| syntax(role, kind, key))?;
            if (role, kind) == (Role::Source, "exec")
                && component.node.get("working_directory").is_none()
                && let NodeValue::Table(entries) = &mut component.node.value
            {
                let key = Key {
                    name: "working_directory".to_owned(),
                    span: None,
                };
                entries.push((key, Node::new(NodeValue::String(format!("{directory}/")))));
            }
        }
        Ok(())
    }
}

fn visit(node: &mut Node, directory: &str, syntax_of: &dyn Fn(&str) -> Option<Syntax>) -> Result<(), ConfigError> {
    let NodeValue::Table(entries) = &mut node.value else {
        return Ok(());
    };
    entries
        .iter_mut()
        .try_for_each(|(key, value)| match syntax_of(&key.name) {
            Some(syntax) => resolve(value, directory, syntax),
            None if FREE_TABLES.contains(&key.name.as_str()) => Ok(()),
            None => visit(value, directory, syntax_of),
        })
}

fn resolve(node: &mut Node, directory: &str, syntax: Syntax) -> Result<(), ConfigError> {
    match &mut node.value {
        NodeValue::Array(items) => items.iter_mut().try_for_each(|item| resolve(item, directory, syntax)),
        // A certificate may be given in place of its path, and a field may supply the whole path.
        NodeValue::String(path)
            if !path.starts_with('/') && !path.starts_with("{{") && !path.contains("-----BEGIN") =>
        {
            let prefix = match syntax {
                Syntax::Template if directory.contains('%') || directory.contains("{{") => {
                    let message =
                        format!("this path cannot be relative, because `{directory}` would be read as a template");
                    return Err(ConfigError::new(message).at(node.span));
                }
                Syntax::Plain | Syntax::Template => directory.to_owned(),
                Syntax::Glob => glob::Pattern::escape(directory),
            };
            *path = format!("{prefix}/{}", path.trim_start_matches("./"));
            Ok(())
        }
        _ => Ok(()),
    }
}
