//! The contents of turbo.json.

use std::{collections::BTreeMap, path::Path};

use qd_build_graph::{GlobMatcher, Location, LogMode};
use qd_tree::{Node, NodeValue, Spanned};
use serde::Deserialize;

use crate::turbo::remote::RemoteCacheConfig;
use crate::turbo::source::{Source, child};
use crate::turbo::{EnvMode, Error, LocalCacheSettings};

pub(crate) const FILE_NAMES: [&str; 2] = ["turbo.json", "turbo.jsonc"];
pub(crate) const DEFAULT_INPUTS: &str = "$TURBO_DEFAULT$";
pub(crate) const ROOT_PREFIX: &str = "$TURBO_ROOT$/";
const INHERITED: &str = "$TURBO_EXTENDS$";

/// Comments, and keys that turn off something that qd never does.
const SATISFIED_KEYS: &str = "$schema // dangerouslyDisablePackageManagerCheck noUpdateNotifier";
/// Keys that concern only turbo's display or its other commands. They cause a warning in any file, unless false.
const UNRELATED_KEYS: &str = "agentGuidance boundaries daemon experimentalUI setup ui";
/// Keys without effect here that do not change a task's result.
const IGNORED_KEYS: &str = "experimentalObservability experimentalSpaces";
/// The future flags without effect here that do not change a task's result.
const IGNORED_FLAGS: &str = "errorsOnlyShowHash experimentalObservability experimentalSetup pruneIncludesGlobalFiles";
const NO_EFFECT: &str = "is unsupported and has no effect";
/// The future flags that are implemented, always on, or checked where they would apply.
const KNOWN_FLAGS: &str = "affectedUsingTaskInputs filterUsingTasks githubActionsRemoteBaseRefFallback \
    globalConfiguration hashFilePermissions longerSignatureKey strictTaskEntrypointSelection turboExtendsKeyword \
    nonRootExtends watchUsingTaskInputs";

type List = Option<Vec<String>>;

/// One turbo.json.
#[derive(Default)]
pub(crate) struct Config {
    pub(crate) path: String,
    /// Whether the file has `pipeline`, which selects the rules of turbo 1.
    pub(crate) is_legacy: bool,
    pub(crate) extends: Vec<String>,
    pub(crate) extends_location: Option<Location>,
    pub(crate) tasks: BTreeMap<String, Definition>,
    pub(crate) tags: Vec<String>,
    pub(crate) global_dependencies: Vec<String>,
    /// The patterns of `global.inputs`, which are added to each task's own.
    pub(crate) global_inputs: Vec<String>,
    pub(crate) global_env: Vec<String>,
    pub(crate) global_pass_through_env: List,
    pub(crate) env_mode: Option<EnvMode>,
    /// The number of jobs, and whether it is a percentage of the processors.
    pub(crate) concurrency: Option<(usize, bool)>,
    pub(crate) local_cache: LocalCacheSettings,
    pub(crate) remote_cache: RemoteCacheConfig,
    /// The future flags that are on.
    pub(crate) flags: BTreeMap<String, Option<Location>>,
    pub(crate) warnings: Vec<String>,
}

/// A task's entry, or the result of merging several.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Definition {
    pub(crate) cache: Option<bool>,
    pub(crate) depends_on: List,
    pub(crate) description: Option<String>,
    pub(crate) dot_env: List,
    pub(crate) env: List,
    pub(crate) extends: Option<bool>,
    pub(crate) inputs: List,
    pub(crate) interactive: Option<bool>,
    pub(crate) interruptible: Option<bool>,
    #[serde(alias = "outputMode")]
    pub(crate) output_logs: Option<LogMode>,
    pub(crate) outputs: List,
    pub(crate) pass_through_env: List,
    pub(crate) persistent: Option<bool>,
    pub(crate) tags: List,
    pub(crate) with: List,
    /// The objects in `inputs` that turbo hashes after the dependencies have ended.
    #[serde(skip)]
    pub(crate) deferred_inputs: Vec<InputGroup>,
    /// Whether the entry is only `"extends": false`.
    #[serde(skip)]
    pub(crate) is_excluded: bool,
    /// The place of `dependsOn`, or else of the entry.
    #[serde(skip)]
    pub(crate) location: Option<Location>,
}

/// An object in `inputs`.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct InputGroup {
    pub(crate) mode: InputMode,
    pub(crate) globs: Vec<String>,
    with_defaults: bool,
    from: Vec<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum InputMode {
    #[default]
    Startup,
    Jit,
    DependencyOutputs,
}

/// Returns the items of a list that may be absent.
pub(crate) fn items(list: &List) -> &[String] {
    list.as_deref().unwrap_or_default()
}

impl Definition {
    /// Applies the entry of a file that extends this one's.
    pub(crate) fn merge(&mut self, other: &Definition) {
        if other.extends == Some(false) {
            *self = Definition::default();
        }
        if other.inputs.is_some() && !items(&other.inputs).iter().any(|item| item == INHERITED) {
            self.deferred_inputs.clear();
        }
        if items(&self.inputs).is_empty() && items(&other.inputs).iter().any(|item| item == INHERITED) {
            self.inputs = Some(vec![DEFAULT_INPUTS.to_owned()]);
        }
        self.deferred_inputs.extend_from_slice(&other.deferred_inputs);
        if other.depends_on.is_some() || self.depends_on.is_none() {
            self.location.clone_from(&other.location);
        }
        for (own, new) in [
            (&mut self.depends_on, &other.depends_on),
            (&mut self.dot_env, &other.dot_env),
            (&mut self.env, &other.env),
            (&mut self.inputs, &other.inputs),
            (&mut self.outputs, &other.outputs),
            (&mut self.pass_through_env, &other.pass_through_env),
            (&mut self.tags, &other.tags),
            (&mut self.with, &other.with),
        ] {
            let Some(new) = new else { continue };
            let kept = own.take().filter(|_| new.iter().any(|item| item == INHERITED));
            let added = new.iter().filter(|item| *item != INHERITED).cloned();
            *own = Some(kept.into_iter().flatten().chain(added).collect());
        }
        self.cache = other.cache.or(self.cache);
        self.description = other.description.clone().or(self.description.take());
        self.interactive = other.interactive.or(self.interactive);
        self.interruptible = other.interruptible.or(self.interruptible);
        self.output_logs = other.output_logs.or(self.output_logs);
        self.persistent = other.persistent.or(self.persistent);
        self.is_excluded = other.is_excluded;
    }

    fn parse(source: &Source, mut node: Node, is_legacy: bool) -> Result<Definition, Error> {
        node.take("//");
        let mut inputs = node.take("inputs").map(|(_, inputs)| inputs);
        inputs.take_if(|inputs| inputs.value == NodeValue::Null);
        let mut task: Definition = source.decode(&node)?;
        let has_one_key = inputs.is_none() && node.entries().is_some_and(|entries| entries.len() == 1);
        task.is_excluded = task.extends == Some(false) && has_one_key;
        task.location = source.locate(node.get("dependsOn").unwrap_or(&node).span);
        if let Some(inputs) = inputs {
            let patterns = task.inputs.insert(Vec::new());
            for input in source.decode::<Vec<Node>>(&inputs)? {
                if input.entries().is_none() {
                    patterns.push(glob(source, source.decode(&input)?)?);
                    continue;
                }
                let mut group: InputGroup = source.decode(&input)?;
                group.globs = globs(source, input.get("globs"))?;
                let default = group.with_defaults.then(|| DEFAULT_INPUTS.to_owned());
                group.globs.extend(default);
                match group.mode {
                    InputMode::Startup => patterns.append(&mut group.globs),
                    _ => task.deferred_inputs.push(group),
                }
            }
        }
        globs(source, node.get("outputs"))?;
        for key in ["env", "passThroughEnv"] {
            variables(source, node.get(key))?;
        }
        if let Some(depends_on) = task.depends_on.as_mut().filter(|_| is_legacy) {
            for name in depends_on.extract_if(.., |item| item.starts_with('$')) {
                task.env.get_or_insert_default().push(name[1..].to_owned());
            }
        }
        Ok(task)
    }
}

impl Config {
    /// Reads the turbo.json or turbo.jsonc in a directory.
    pub(crate) fn read(root: &Path, directory: &str) -> Result<Option<Config>, Error> {
        let [json, jsonc] = FILE_NAMES.map(|name| Source::read(root, &child(directory, name)));
        let source = match (json?, jsonc?) {
            (Some(_), Some(other)) => return Err(other.error(None, "found both turbo.json and turbo.jsonc: keep one")),
            (Some(source), _) | (_, Some(source)) => source,
            _ => return Ok(None),
        };
        let node = source.parse()?;
        let mut config = Config {
            path: source.path.clone(),
            is_legacy: node.get("pipeline").is_some(),
            extends_location: source.locate(node.get("extends").and_then(|extends| extends.span)),
            ..Config::default()
        };
        if let Some(tasks) = node.get("tasks").filter(|_| config.is_legacy) {
            return Err(source.error(tasks.span, "found both `tasks` and `pipeline`: keep one"));
        }
        config.apply(&source, &node, "", directory.is_empty())?;
        if let Some(extends) = node.get("extends").filter(|_| directory.is_empty()) {
            return Err(source.error(extends.span, "`extends` is invalid in the root turbo.json"));
        }
        Ok(Some(config))
    }

    /// Applies the keys of the file's object or, with the prefix `global.`, of that block.
    fn apply(&mut self, source: &Source, table: &Node, prefix: &str, is_root: bool) -> Result<(), Error> {
        for (key, node) in entries(source, table)? {
            let name = format!("{prefix}{}", key.name);
            let is_in = |names: &str| names.split(' ').any(|name| name == key.name);
            let note = |text: &str| source.error(key.span, format!("`{name}` {text}"));
            match name.as_str() {
                _ if node.value == NodeValue::Null || is_in(SATISFIED_KEYS) => {}
                _ if is_in(UNRELATED_KEYS) => {
                    let is_off = node.value == NodeValue::Bool(false);
                    self.warnings.extend((!is_off).then(|| note(NO_EFFECT).to_string()));
                }
                "extends" => self.extends = source.decode(node)?,
                "tags" => self.tags = source.decode(node)?,
                "tasks" | "pipeline" => {
                    for (key, task) in entries(source, node)?.iter().filter(|(key, _)| key.name != "//") {
                        if !is_root && key.name.contains('#') {
                            return Err(source.error(key.span, "`package#task` is only valid in the root turbo.json"));
                        }
                        let task = Definition::parse(source, task.clone(), self.is_legacy)?;
                        if task.deferred_inputs.iter().any(|group| !group.from.is_empty()) {
                            let text = format!("`from` {NO_EFFECT}: the outputs of all direct dependencies are hashed");
                            self.warnings.push(source.error(key.span, text).to_string());
                        }
                        self.tasks.insert(key.name.clone(), task);
                    }
                }
                _ if !is_root && !self.is_legacy => return Err(note("is invalid in a package's turbo.json")),
                _ if !is_root || is_in(IGNORED_KEYS) => self.warnings.push(note(NO_EFFECT).to_string()),
                "global" => self.apply(source, node, "global.", true)?,
                "global.inputs" => self.global_inputs = globs(source, Some(node))?,
                "globalDependencies" | "globalDotEnv" => {
                    for pattern in globs(source, Some(node))? {
                        match pattern.strip_prefix('$') {
                            Some(variable) if self.is_legacy => self.global_env.push(variable.to_owned()),
                            _ if self.is_legacy && pattern.starts_with('!') => {}
                            Some(_) if !pattern.starts_with(ROOT_PREFIX) => return Err(note("cannot name variables")),
                            _ => self.global_dependencies.push(pattern),
                        }
                    }
                }
                "globalEnv" | "global.env" => self.global_env.extend(variables(source, Some(node))?),
                "globalPassThroughEnv" | "global.passThroughEnv" => {
                    self.global_pass_through_env = Some(variables(source, Some(node))?);
                }
                "envMode" | "global.envMode" => self.env_mode = source.decode(node)?,
                "cacheDir" | "global.cacheDir" => self.local_cache.directory = source.decode(node)?,
                "cacheMaxAge" | "global.cacheMaxAge" => self.local_cache.max_age = source.decode(node)?,
                "cacheMaxSize" | "global.cacheMaxSize" => self.local_cache.max_size = source.decode(node)?,
                "remoteCache" | "global.remoteCache" => self.remote_cache = source.decode(node)?,
                "concurrency" | "global.concurrency" => {
                    let text: String = source.decode(node)?;
                    let number = text.trim_end_matches('%').parse().ok().filter(|number| *number > 0);
                    let number = number.ok_or_else(|| note("is invalid: expected a count or a percentage"))?;
                    self.concurrency = Some((number, text.ends_with('%')));
                }
                "futureFlags" => {
                    for (flag, value) in entries(source, node)? {
                        if !source.decode::<bool>(value)? {
                            continue;
                        } else if IGNORED_FLAGS.split(' ').any(|ignored| ignored == flag.name) {
                            let text = format!("the future flag `{}` {NO_EFFECT}", flag.name);
                            self.warnings.push(source.error(flag.span, text).to_string());
                        } else if !KNOWN_FLAGS.split(' ').any(|known| known == flag.name) {
                            return Err(source.error(flag.span, format!("unsupported future flag `{}`", flag.name)));
                        }
                        self.flags.insert(flag.name.clone(), source.locate(flag.span));
                    }
                }
                _ if self.is_legacy => self.warnings.push(note("is unknown and has no effect").to_string()),
                _ => return Err(source.error(key.span, format!("unknown key `{name}`"))),
            }
        }
        Ok(())
    }
}

fn entries<'a>(source: &Source, node: &'a Node) -> Result<&'a [(qd_tree::Key, Node)], Error> {
    let invalid = || source.error(node.span, format!("expected an object, found {}", node.kind()));
    node.entries().ok_or_else(invalid)
}

fn strings(source: &Source, node: Option<&Node>) -> Result<Vec<Spanned<String>>, Error> {
    let list: Option<Vec<_>> = node.map_or(Ok(None), |node| source.decode(node))?;
    Ok(list.unwrap_or_default())
}

fn variables(source: &Source, node: Option<&Node>) -> Result<Vec<String>, Error> {
    let check = |name: Spanned<String>| {
        if name.starts_with('$') && *name != INHERITED {
            return Err(source.error(name.span, format!("invalid variable `{name}`: remove the `$`")));
        }
        Ok(name.value)
    };
    strings(source, node)?.into_iter().map(check).collect()
}

fn globs(source: &Source, node: Option<&Node>) -> Result<Vec<String>, Error> {
    let patterns = strings(source, node)?.into_iter();
    patterns.map(|pattern| glob(source, pattern)).collect()
}

fn glob(source: &Source, pattern: Spanned<String>) -> Result<String, Error> {
    let body = pattern.trim_start_matches('!');
    // The position of `..` is checked when the package is known.
    let cause = match GlobMatcher::new(&[body.replace("..", "__")], &[]) {
        _ if body.starts_with('/') => "it must be relative".into(),
        _ if body.contains(['<', '|']) || body.contains("(?") => "groups and repetitions are unsupported".into(),
        _ if body.trim_start_matches(ROOT_PREFIX).contains("$TURBO_ROOT$") => format!("start it with `{ROOT_PREFIX}`"),
        Err(error) => return Err(source.error(pattern.span, error.to_string())),
        Ok(_) => return Ok(pattern.value),
    };
    Err(source.error(pattern.span, format!("invalid glob `{pattern}`: {cause}")))
}
