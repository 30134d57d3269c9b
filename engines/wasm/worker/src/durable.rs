//! The Durable Object classes of a wrangler file: `durable_objects`, `migrations` and `exports`.
//!
//! A class is stored under the name with which it was created, so that renaming it moves no data. A name that is used
//! again after a rename or a deletion gets a number, as in `Room-2`.

use std::{collections::BTreeMap, path::Path};

use qd_tree::{ConfigError, Node, Span, Spanned};
use qd_worker_js::storage::ObjectStore;
use qd_worker_js::{Binding, DurableClass, DurableConfig};
use serde::Deserialize;

const DEFAULT_WORKER_NAME: &str = "worker";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Keys {
    durable_objects: Option<Bindings>,
    migrations: Option<Vec<Migration>>,
    exports: Option<BTreeMap<String, Export>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Bindings {
    bindings: Vec<ObjectBinding>,
}

#[derive(Deserialize)]
pub(crate) struct ObjectBinding {
    pub(crate) name: Spanned<String>,
    class_name: String,
    script_name: Option<Spanned<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Migration {
    new_classes: Vec<Spanned<String>>,
    new_sqlite_classes: Vec<Spanned<String>>,
    renamed_classes: Vec<Rename>,
    deleted_classes: Vec<String>,
    transferred_classes: Vec<Rename>,
}

#[derive(Deserialize)]
struct Rename {
    from: String,
    to: Spanned<String>,
}

#[derive(Deserialize)]
struct Export {
    r#type: Option<String>,
    state: Option<Spanned<String>>,
    storage: Option<String>,
}

/// The Durable Objects of one environment.
#[derive(Default)]
pub(crate) struct Objects {
    worker: String,
    classes: Vec<DurableClass>,
    /// The stored names of all classes that were ever created.
    used_names: Vec<String>,
    pub(crate) bindings: Vec<ObjectBinding>,
    /// The reasons that the Worker cannot run.
    pub(crate) refusals: Vec<(Option<Span>, String)>,
}

/// Returns whether the value of `exports` declares nothing but Durable Objects.
pub(crate) fn is_only_objects(exports: &Node) -> bool {
    let mut entries = exports.entries().into_iter().flatten();
    entries.all(|(_, export)| export.get("type").and_then(Node::as_str) == Some("durable-object"))
}

impl Objects {
    /// Reads the keys of an environment. `root` is the whole file.
    pub(crate) fn parse(root: &Node, selected: &Node, env: Option<&str>) -> Result<Objects, ConfigError> {
        let keys: Keys = qd_tree::decode(selected)?;
        let name = |node: &Node| Some(node.get("name")?.as_str().filter(|name| !name.is_empty())?.to_owned());
        let top = name(root).unwrap_or_else(|| DEFAULT_WORKER_NAME.to_owned());
        let mut objects = Objects {
            worker: match env.and_then(|env| Some((env, root.get("env")?.get(env)?))) {
                Some((env, section)) => name(section).unwrap_or_else(|| format!("{top}-{env}")),
                None => top,
            },
            bindings: keys.durable_objects.unwrap_or_default().bindings,
            ..Objects::default()
        };
        for migration in keys.migrations.unwrap_or_default() {
            objects.migrate(migration);
        }
        for (name, export) in keys.exports.unwrap_or_default() {
            if export.r#type.as_deref() == Some("durable-object") {
                objects.declare(&name, export);
            }
        }
        for binding in &objects.bindings {
            if let Some(script) = binding.script_name.as_ref().filter(|name| name.value != objects.worker) {
                let message = format!(
                    "`script_name` is unsupported: `{}` binds a Durable Object of another Worker, `{script}`",
                    binding.name
                );
                objects.refusals.push((script.span, message));
            } else if !objects.classes.iter().any(|class| class.name == binding.class_name) {
                // As in wrangler, a class without a migration has only the key-value API.
                let class = new_class(&mut objects.used_names, &binding.class_name, false);
                objects.classes.push(class);
            }
        }
        Ok(objects)
    }

    fn migrate(&mut self, migration: Migration) {
        self.classes
            .retain(|class| !migration.deleted_classes.contains(&class.name));
        // The file may have lost the older migrations that created a class.
        for Rename { from, to } in migration.renamed_classes {
            let class = self.classes.extract_if(.., |class| class.name == from).next();
            let class = class.unwrap_or_else(|| new_class(&mut self.used_names, &from, true));
            self.add(class, to);
        }
        for (names, has_sql) in [(migration.new_classes, false), (migration.new_sqlite_classes, true)] {
            for name in names {
                let class = new_class(&mut self.used_names, &name, has_sql);
                self.add(class, name);
            }
        }
        for Rename { from, to } in migration.transferred_classes {
            let message = format!("`transferred_classes` is unsupported: `{from}` belongs to another Worker");
            self.refusals.push((to.span, message));
        }
    }

    fn add(&mut self, mut class: DurableClass, name: Spanned<String>) {
        if self.classes.iter().any(|other| other.name == name.value) {
            let message = format!("invalid migration: the Durable Object class `{name}` already exists");
            self.refusals.push((name.span, message));
        }
        class.name = name.value;
        self.classes.push(class);
    }

    /// Applies an entry of `exports`. A rename there is removed once it is deployed, so it cannot name the data.
    fn declare(&mut self, name: &str, export: Export) {
        match export.state.filter(|state| state.value != "created") {
            None if self.classes.iter().any(|class| class.name == name) => {}
            None => {
                let has_sql = export.storage.as_deref() != Some("legacy-kv");
                self.classes.push(new_class(&mut self.used_names, name, has_sql));
            }
            Some(state) if state.value == "deleted" => self.used_names.push(name.to_owned()),
            Some(state) => {
                let message = format!("the state `{state}` of `exports.{name}` is unsupported: use `migrations`");
                self.refusals.push((state.span, message));
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    pub(crate) fn env(&self) -> impl Iterator<Item = (String, Binding)> {
        self.bindings.iter().map(|binding| {
            let class = binding.class_name.clone();
            (binding.name.value.clone(), Binding::DurableObject { class })
        })
    }

    pub(crate) fn config(&self, state_dir: &Path) -> DurableConfig {
        let mut config = DurableConfig {
            dir: ObjectStore::directory(state_dir, &self.worker),
            ..DurableConfig::default()
        };
        (config.worker, config.classes) = (self.worker.clone(), self.classes.clone());
        config
    }

    /// Returns a warning for the stored data of each class that the Worker no longer has.
    pub(crate) fn unused_data(&self, state_dir: &Path) -> Vec<String> {
        let dir = ObjectStore::directory(state_dir, &self.worker);
        let is_used = |path: &Path| {
            let mut classes = self.classes.iter();
            classes.any(|class| ObjectStore::class_directory(&dir, &class.stored_as) == path)
        };
        let mut warnings = Vec::new();
        for path in dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
            if path.is_dir() && !is_used(&path) {
                warnings.push(format!(
                    "no Durable Object class uses the data in {}: name its class in `renamed_classes`, or remove it",
                    path.display()
                ));
            }
        }
        warnings
    }
}

/// Returns a class with a stored name that no earlier one has had.
fn new_class(used_names: &mut Vec<String>, name: &str, has_sql: bool) -> DurableClass {
    let (mut class, mut number) = (DurableClass::new(name, has_sql), 1);
    while used_names.contains(&class.stored_as) {
        number += 1;
        class.stored_as = format!("{name}-{number}");
    }
    used_names.push(class.stored_as.clone());
    class
}
