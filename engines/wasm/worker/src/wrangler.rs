//! Parses wrangler.toml, wrangler.json and wrangler.jsonc.

use std::{collections::BTreeMap, path::Path};

use qd_tree::{ConfigError, FileId, Format, Key, Node, NodeValue, Span, Spanned};
use serde::Deserialize;

use crate::{
    LoadError, Position, Settings, Trigger,
    assets::AssetsConfig,
    durable::{self, Objects},
    hyperdrive::{self, HyperdriveConfig},
    project::read_text,
    services::{ServiceConfig, VersionMetadataConfig},
    unapplied,
};

/// Keys that an environment takes from the top level unless it sets them.
const INHERITED: &str = "main tsconfig jsx_factory jsx_fragment rules limits build no_bundle keep_names alias dev \
    compatibility_flags triggers assets site wasm_modules text_blobs data_blobs pages_build_output_dir logfwdr \
    find_additional_modules exports access cache compatibility_date migrations";
/// Supported keys that each environment has to repeat.
const NOT_INHERITED: &str = "services version_metadata durable_objects vars define secrets kv_namespaces d1_databases \
    hyperdrive";
/// Keys that only affect deployment or wrangler itself.
pub(crate) const DEPLOYMENT: &str = "account_id zone_id workers_dev preview_urls previews route \
    routes observability logpush upload_source_maps placement minify send_metrics keep_vars usage_model type \
    compliance_region tail_consumers streaming_tail_consumers base_dir preserve_file_names legacy_env \
    first_party_worker python_modules addresses dependencies_instrumentation";
/// Keys that describe the file itself.
const METADATA: &str = "$schema name env configPath userConfigPath topLevelName definedEnvironments targetEnvironment";
/// Keys that would change behaviour, but without which a Worker can still run.
const NOT_APPLIED: &str = "find_additional_modules exports cache node_compat";
/// Keys that configure unsupported bindings or kinds of projects.
const UNSUPPORTED: &str = "r2_buckets queues workflows vectorize ai ai_search \
    ai_search_namespaces agent_memory websearch browser images media stream analytics_engine_datasets send_email \
    mtls_certificates dispatch_namespaces pipelines secrets_store_secrets ratelimits worker_loaders vpc_services \
    vpc_networks containers cloudchamber connect artifacts flagship logfwdr unsafe site \
    unsafe_hello_world wasm_modules text_blobs data_blobs pages_build_output_dir access analytics otlp k2 realtimekit \
    oidc_tokens federated_credentials";

/// The keys that we use, for one environment.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    /// Whether the file defines the selected environment.
    #[serde(skip)]
    pub(crate) has_environment: bool,
    pub(crate) main: Option<Spanned<String>>,
    pub(crate) vars: BTreeMap<String, serde_json::Value>,
    pub(crate) secrets: Option<SecretsConfig>,
    pub(crate) kv_namespaces: Vec<StoreConfig>,
    pub(crate) d1_databases: Vec<StoreConfig>,
    pub(crate) limits: LimitsConfig,
    pub(crate) dev: DevConfig,
    pub(crate) build: BuildConfig,
    pub(crate) define: BTreeMap<String, String>,
    pub(crate) alias: BTreeMap<String, String>,
    pub(crate) rules: Vec<Rule>,
    pub(crate) tsconfig: Option<String>,
    pub(crate) jsx_factory: Option<String>,
    pub(crate) jsx_fragment: Option<String>,
    pub(crate) no_bundle: bool,
    pub(crate) keep_names: Option<bool>,
    pub(crate) compatibility_flags: Vec<Spanned<String>>,
    pub(crate) compatibility_date: Option<Spanned<String>>,
    /// The name under which the environment is deployed.
    pub(crate) name: Option<String>,
    /// The environment for which a generated file was built.
    #[serde(rename = "targetEnvironment")]
    pub(crate) target_environment: Option<String>,
    pub(crate) assets: Option<AssetsConfig>,
    pub(crate) services: Vec<ServiceConfig>,
    pub(crate) version_metadata: Option<VersionMetadataConfig>,
    pub(crate) hyperdrive: Vec<HyperdriveConfig>,
    /// The valid entries of `triggers.crons`.
    #[serde(skip)]
    pub(crate) crons: Vec<Trigger>,
    #[serde(skip)]
    pub(crate) assets_position: Option<Position>,
    #[serde(skip)]
    pub(crate) objects: Objects,
    #[serde(skip)]
    pub(crate) main_position: Option<Position>,
    /// The esbuild loader of each extension, from `rules`.
    #[serde(skip)]
    pub(crate) loaders: BTreeMap<String, &'static str>,
    /// The reasons that the Worker cannot run. Its data is still accessible.
    #[serde(skip)]
    pub(crate) refusals: Vec<LoadError>,
    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct SecretsConfig {
    #[serde(default)]
    pub(crate) required: Vec<String>,
}

/// A KV namespace or a D1 database.
#[derive(Deserialize)]
pub(crate) struct StoreConfig {
    pub(crate) binding: Spanned<String>,
    #[serde(alias = "database_id")]
    id: Option<String>,
    #[serde(alias = "preview_database_id")]
    preview_id: Option<String>,
    pub(crate) database_name: Option<String>,
    pub(crate) migrations_dir: Option<String>,
    pub(crate) migrations_table: Option<String>,
    pub(crate) migrations_pattern: Option<String>,
    #[serde(default, alias = "experimental_remote")]
    remote: bool,
}

impl StoreConfig {
    /// Returns the name of the local data. Bindings with the same one share it.
    pub(crate) fn local_id(&self) -> &str {
        let mut ids = [&self.preview_id, &self.id].into_iter().flatten();
        ids.find(|id| !id.is_empty()).unwrap_or(&self.binding.value)
    }
}

#[derive(Default, Deserialize)]
pub(crate) struct LimitsConfig {
    pub(crate) cpu_ms: Option<std::num::NonZeroU32>,
}

#[derive(Default, Deserialize)]
pub(crate) struct DevConfig {
    pub(crate) ip: Option<String>,
    pub(crate) port: Option<u16>,
    host: Option<Spanned<String>>,
    local_protocol: Option<Spanned<String>>,
}

#[derive(Default, Deserialize)]
pub(crate) struct BuildConfig {
    pub(crate) command: Option<Spanned<String>>,
}

#[derive(Deserialize)]
pub(crate) struct Rule {
    r#type: String,
    globs: Vec<Spanned<String>>,
}

/// Reads a wrangler file and selects an environment.
pub(crate) fn read(path: &Path, env: Option<&str>, settings: &Settings) -> Result<Config, LoadError> {
    let text = read_text(path)?;
    let at = |span: Option<Span>, message: String| {
        let position = span.map(|span| Position::from_offset(path, &text, span.start as usize));
        match position {
            Some(_) => LoadError::new(message, position),
            None => LoadError::new(format!("{}: {message}", path.display()), None),
        }
    };
    let convert = |error: ConfigError| at(error.span, error.to_string());
    let parsed = match Format::from_path(path) {
        Some(Format::Toml) => qd_tree::parse(&text, Format::Toml, FileId(0)),
        _ => qd_tree::parse(&blank_jsonc(&text), Format::Json, FileId(0)),
    };
    let root = parsed.map_err(|errors| {
        let first = errors.into_iter().next();
        convert(first.unwrap_or_else(|| ConfigError::new("invalid syntax")))
    })?;
    let mut warnings = Vec::new();
    let mut entries = select(&root, env, &mut warnings).map_err(convert)?;
    entries.retain(|(key, value)| !has_word("assets version_metadata hyperdrive", &key.name) || !is_empty(value));
    let assets_key = entries.iter().find(|(key, _)| key.name == "assets");
    let assets_span = assets_key.and_then(|(key, _)| key.span);
    let mut refusals = Vec::new();
    for (key, value) in entries.iter().filter(|(_, value)| !is_empty(value)) {
        let name = key.name.as_str();
        if name == "queues" && value.get("producers").is_none_or(is_empty) {
            warnings.push((
                key.span,
                "`queues.consumers` is unsupported and has no effect".to_owned(),
            ));
        } else if has_word(UNSUPPORTED, name) {
            let feature = match name {
                "r2_buckets" => " (R2)",
                "site" => " (Workers Sites)",
                "pages_build_output_dir" => " (Pages)",
                _ => "",
            };
            let message = format!("`{name}`{feature} is unsupported");
            refusals.push(at(key.span, message));
        } else if has_word(NOT_APPLIED, name) && !(name == "exports" && durable::is_only_objects(value)) {
            warnings.push((key.span, format!("`{name}` is unsupported and has no effect")));
        } else if ![INHERITED, NOT_INHERITED, DEPLOYMENT, METADATA]
            .iter()
            .any(|list| has_word(list, name))
        {
            let known = [INHERITED, NOT_INHERITED, DEPLOYMENT, METADATA, NOT_APPLIED, UNSUPPORTED].join(" ");
            let suggestion = qd_tree::nearest(name, known.split(' '));
            let warning = ConfigError::new(format!("unknown key `{name}` is ignored")).suggest(suggestion);
            warnings.push((key.span, warning.to_string()));
        }
    }
    let selected = Node::new(NodeValue::Table(entries));
    hyperdrive::check_shape(&selected).map_err(convert)?;
    let mut config: Config = qd_tree::decode(&selected).map_err(convert)?;
    config.has_environment = env.and_then(|name| root.get("env")?.get(name)).is_some();
    config.objects = Objects::parse(&root, &selected, env).map_err(convert)?;
    refusals.extend(config.objects.refusals.drain(..).map(|(span, text)| at(span, text)));
    let mut names = Vec::from_iter(config.vars.keys());
    for Spanned { value: name, span } in config.binding_names() {
        if names.contains(&name) {
            return Err(at(*span, format!("the binding name `{name}` is already in use")));
        }
        names.push(name);
    }
    for rule in &config.rules {
        let loader = match rule.r#type.as_str() {
            "Text" => "text",
            "Data" => "binary",
            "ESModule" => continue,
            "CompiledWasm" if rule.globs.iter().all(|glob| glob.contains(".wasm")) => continue,
            other => {
                let message = format!("this rule of type `{other}` is unsupported and has no effect");
                warnings.push((rule.globs.first().and_then(|glob| glob.span), message));
                continue;
            }
        };
        for glob in &rule.globs {
            match glob_extension(glob) {
                Some(extension) => _ = config.loaders.entry(extension.to_owned()).or_insert(loader),
                None => {
                    let message =
                        format!("unsupported glob `{glob}`: expected an extension of its own, as in `**/*.md`");
                    refusals.push(at(glob.span, message));
                }
            }
        }
    }
    let mut invalid = Vec::new();
    config.check_services(&mut invalid);
    config.check_compatibility(&mut warnings, &mut invalid);
    for StoreConfig { binding, .. } in config.stores().filter(|store| store.remote) {
        let message = format!("`remote` of `{binding}` is unsupported: remove it to use local data");
        invalid.push((binding.span, message));
    }
    unapplied::report(&selected, &mut warnings, &mut invalid);
    config.parse_triggers(&selected, settings, &mut warnings, &mut invalid);
    refusals.extend(invalid.into_iter().map(|(span, message)| at(span, message)));
    for database in &mut config.hyperdrive {
        database.position = at(database.binding.span, String::new()).position;
    }
    if config.assets.as_ref().is_some_and(|assets| assets.directory.is_none()) {
        let message = "`assets` has no `directory`: add it, or build the project first if it uses Vite";
        refusals.push(at(assets_span, message.to_owned()));
    }
    config.assets_position = at(assets_span, String::new()).position;
    config.add_warnings(&mut warnings);
    let warnings = warnings.into_iter().take(qd_tree::MAX_ERRORS);
    config.warnings = warnings.map(|(span, text)| at(span, text).to_string()).collect();
    config.refusals = refusals;
    config.main_position = config
        .main
        .as_ref()
        .and_then(|main| at(main.span, String::new()).position);
    Ok(config)
}

pub(crate) type Warnings = Vec<(Option<Span>, String)>;

impl Config {
    pub(crate) fn stores(&self) -> impl Iterator<Item = &StoreConfig> {
        self.kv_namespaces.iter().chain(&self.d1_databases)
    }

    /// Returns the name of the binding for static assets.
    pub(crate) fn assets_binding(&self) -> Option<&Spanned<String>> {
        self.assets.as_ref()?.binding.as_ref()
    }

    /// Returns the properties of `env` other than variables.
    pub(crate) fn binding_names(&self) -> impl Iterator<Item = &Spanned<String>> {
        let objects = self.objects.bindings.iter().map(|object| &object.name);
        let stores = self.stores().map(|store| &store.binding).chain(objects);
        let services = self.services.iter().map(|service| &service.binding);
        let version = self.version_metadata.iter().map(|version| &version.binding);
        let databases = self.hyperdrive.iter().map(|database| &database.binding);
        let names = stores.chain(self.assets_binding()).chain(services).chain(version);
        names.chain(databases)
    }

    /// Reports the values of supported keys that are not applied.
    fn add_warnings(&self, warnings: &mut Warnings) {
        if let Some(command) = self.build.command.as_ref().filter(|command| !command.is_empty()) {
            let message = "`build.command` is not run: run it yourself, and the Worker reloads its output";
            warnings.push((command.span, message.to_owned()));
        }
        if let Some(host) = &self.dev.host {
            warnings.push((
                host.span,
                "`dev.host` has no effect: URLs have the client's Host".to_owned(),
            ));
        }
        if let Some(protocol) = self
            .dev
            .local_protocol
            .as_ref()
            .filter(|protocol| protocol.value != "http")
        {
            warnings.push((
                protocol.span,
                "`dev.local_protocol` has no effect: serve TLS with `qd proxy`".to_owned(),
            ));
        }
    }
}

/// Returns the entries that apply to an environment.
fn select(root: &Node, env: Option<&str>, warnings: &mut Warnings) -> Result<Vec<(Key, Node)>, ConfigError> {
    let entries = |node: &Node| {
        let entries = node.entries().map(<[_]>::to_vec);
        entries.ok_or_else(|| ConfigError::new(format!("expected a table, found {}", node.kind())).at(node.span))
    };
    let top = entries(root)?;
    // Without any environments, a name only selects `.dev.vars.NAME`.
    let (Some(name), Some(environments)) = (env, root.get("env").filter(|node| node.entries() != Some(&[]))) else {
        return Ok(top);
    };
    let Some(environment) = environments.get(name) else {
        let names = Vec::from_iter(entries(environments)?.into_iter().map(|(key, _)| key.name)).join(", ");
        let message = format!("environment `{name}` not found: the file has {names}");
        return Err(ConfigError::new(message).at(environments.span));
    };
    let mut selected = entries(environment)?;
    for (key, value) in top.into_iter().filter(|(key, _)| environment.get(&key.name).is_none()) {
        if has_word(INHERITED, &key.name) || has_word(DEPLOYMENT, &key.name) {
            selected.push((key, value));
        } else if let Some(worker) = value.as_str().filter(|_| key.name == "name") {
            selected.push((key, Node::new(NodeValue::String(format!("{worker}-{name}")))));
        } else if has_word(NOT_INHERITED, &key.name) && !is_empty(&value) {
            warnings.push((key.span, format!("`{}` is not inherited by `env.{name}`", key.name)));
        }
    }
    Ok(selected)
}

pub(crate) fn has_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|item| item == word)
}

/// Returns whether a value configures nothing, like `durable_objects = { bindings = [] }`.
pub(crate) fn is_empty(node: &Node) -> bool {
    match &node.value {
        NodeValue::Null | NodeValue::Bool(false) => true,
        NodeValue::Array(items) => items.is_empty(),
        NodeValue::Table(entries) => entries.iter().all(|(_, value)| is_empty(value)),
        _ => false,
    }
}

/// Returns the extension that a glob selects, with its dot, unless code has that extension too.
fn glob_extension(glob: &str) -> Option<&str> {
    let name = glob.rsplit(['/', '*']).next()?;
    let extension = &name[name.find('.')?..];
    let is_plain = extension.chars().all(|c| c.is_alphanumeric() || ".-_".contains(c));
    (is_plain && !has_word(".js .mjs .cjs .jsx .ts .mts .cts .tsx", extension)).then_some(extension)
}

/// Replaces comments and trailing commas by spaces, so that offsets stay valid.
fn blank_jsonc(text: &str) -> String {
    let mut json = text.as_bytes().to_vec();
    let (mut offset, mut comma) = (0, None);
    while let Some(&byte) = json.get(offset) {
        let rest = &text.as_bytes()[offset..];
        let comment = match rest {
            [b'/', b'/', ..] => Some(rest.iter().take_while(|byte| **byte != b'\n').count()),
            [b'/', b'*', body @ ..] => body.windows(2).position(|pair| pair == b"*/").map(|length| length + 4),
            _ => None,
        };
        if let Some(length) = comment {
            json[offset..offset + length].fill(b' ');
            offset += length;
            continue;
        }
        match (byte, comma) {
            (b']' | b'}', Some(comma)) => json[comma] = b' ',
            // The parser stops here, so the search for the end of a comment is not repeated.
            (b'/', _) => break,
            (b'"', _) => {
                offset += 1;
                while let Some(&byte) = json.get(offset).filter(|byte| **byte != b'"') {
                    offset += if byte == b'\\' { 2 } else { 1 };
                }
            }
            _ => {}
        }
        if !byte.is_ascii_whitespace() {
            comma = (byte == b',').then_some(offset);
        }
        offset += 1;
    }
    String::from_utf8_lossy(&json).into_owned()
}
