//! Finds a project's files, and combines them with the host's settings.

use std::{
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use qd_worker_js::storage::{self, Database, KvNamespace};
use qd_worker_model::Limits;

use crate::{
    LoadError, ServiceBinding, Settings, Trigger, deploy, dotenv, hyperdrive::Hyperdrive, watch::Inputs, wrangler,
};

/// The names of wrangler files, in wrangler's order of precedence.
const CONFIG_NAMES: [&str; 3] = ["wrangler.json", "wrangler.jsonc", "wrangler.toml"];
const MAX_FILE_BYTES: usize = 64 << 20;

/// The configuration of a Worker.
pub struct Project {
    /// The directory of the user's wrangler file, even if a generated one applies, or else of the script.
    pub root: PathBuf,
    /// The script or component, if the project names one.
    pub main: Option<PathBuf>,
    /// The directory of the KV and D1 data.
    pub state_dir: PathBuf,
    /// The D1 bindings.
    pub databases: Vec<D1Binding>,
    /// The KV bindings.
    pub namespaces: Vec<KvBinding>,
    /// Settings that are ignored or likely mistakes, each with its position.
    pub warnings: Vec<String>,
    pub(crate) config: wrangler::Config,
    pub(crate) hyperdrives: Vec<Hyperdrive>,
    pub(crate) assets_dir: Option<PathBuf>,
    pub(crate) limits: Limits,
    /// The values to redact, longest first. They include the escaped forms and single lines of each secret.
    pub(crate) secrets: Vec<String>,
}

/// A D1 database of a project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct D1Binding {
    /// The property of `env`.
    pub binding: String,
    /// The `database_name`.
    pub name: Option<String>,
    /// The name of the data in the state directory.
    pub id: String,
    /// The directory of the `.sql` files.
    pub migrations_dir: PathBuf,
    /// Whether `migrations_pattern` selects other files than those. It is unsupported, so migrations must not run.
    pub has_migrations_pattern: bool,
    /// The table that records applied migrations.
    pub migrations_table: String,
}

/// A KV namespace of a project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvBinding {
    /// The property of `env`.
    pub binding: String,
    /// The name of the data in the state directory.
    pub id: String,
}

impl Project {
    /// Reads the wrangler file and the secrets, but no code. Unsupported bindings are no error yet.
    pub fn read(settings: &Settings) -> Result<Project, LoadError> {
        Self::read_watched(settings, &mut Inputs::default())
    }

    /// Like [`Project::read`], but ignores a wrangler file that a build has generated, as wrangler's data commands do.
    pub fn read_source(settings: &Settings) -> Result<Project, LoadError> {
        Self::read_files(settings, false, &mut Inputs::default())
    }

    pub(crate) fn read_watched(settings: &Settings, inputs: &mut Inputs) -> Result<Project, LoadError> {
        Self::read_files(settings, true, inputs)
    }

    fn read_files(settings: &Settings, uses_generated: bool, inputs: &mut Inputs) -> Result<Project, LoadError> {
        let unreadable = |cause: io::Error| LoadError::unreadable(&settings.path, cause);
        let path = std::path::absolute(&settings.path).map_err(unreadable)?;
        // A directory changes with every file in it.
        let is_dir = path.is_dir();
        if !is_dir {
            inputs.add(&path);
        }
        // Only the directory is resolved, so that a replaced link to the file is noticed.
        path.metadata().map_err(unreadable)?;
        let dir = if is_dir { &path } else { path.parent().unwrap_or(&path) };
        let dir = dir.canonicalize().map_err(unreadable)?;
        let file = path.file_name().filter(|_| !is_dir).map(|name| dir.join(name));
        let (mut config_file, script) = match file {
            Some(file) if has_extension(&file, &["toml", "json", "jsonc"]) => (Some(file), None),
            script => (find_config(&dir, inputs), script),
        };
        let mut root = config_file.as_deref().and_then(Path::parent).unwrap_or(&dir).to_owned();
        // Some frameworks have no wrangler file but the generated one.
        if is_dir
            && (uses_generated || config_file.is_none())
            && let Some(generated) = deploy::generated_config(&root, inputs)?
        {
            config_file = Some(generated);
        }
        if config_file.is_none() && script.is_none() {
            let message = format!(
                "wrangler.jsonc or wrangler.toml not found in {}; name a script instead",
                dir.display()
            );
            return Err(LoadError::new(message, None));
        }
        let env = settings.env.as_deref().filter(|env| !env.is_empty());
        let mut config = config_file
            .as_ref()
            .map_or(Ok(Default::default()), |file| wrangler::read(file, env, settings))?;
        // The paths in a file are relative to it.
        let base = config_file.as_deref().and_then(Path::parent).unwrap_or(&dir).to_owned();
        let is_generated = base != root;
        if let Some(env) = env.filter(|env| is_generated && config.target_environment.as_deref() != Some(*env)) {
            let message = format!(
                "the project in {} was not built for `{env}`: build it with CLOUDFLARE_ENV={env}",
                base.display()
            );
            match config.target_environment {
                Some(_) => return Err(LoadError::new(message, None)),
                None => config.warnings.push(message),
            }
        }
        // A data command would change the top level's data instead.
        if let Some(env) = env.filter(|_| !uses_generated && !is_generated && !config.has_environment)
            && !dotenv_names(env).iter().any(|name| root.join(name).exists())
        {
            let message = format!("environment `{env}` not found: the wrangler file has none, so omit --env");
            return Err(LoadError::new(message, None));
        }
        if is_generated {
            config.tsconfig = config
                .tsconfig
                .map(|file| base.join(file).to_string_lossy().into_owned());
        }
        let main = config
            .main
            .as_ref()
            .map(|main| base.join(&main.value).components().collect::<PathBuf>());
        if let (Some(script), Some(main)) = (&script, &main)
            && script.canonicalize().ok() != main.canonicalize().ok()
            && let Some(file) = config_file.take()
        {
            (config, root) = (Default::default(), dir);
            config.warnings.push(format!(
                "{} is not used, because its `main` is another file",
                file.display()
            ));
        }
        let mut warnings = std::mem::take(&mut config.warnings);
        let mut secrets = dotenv::read(&root, env, inputs, &mut warnings)?;
        let mut hyperdrives = Vec::new();
        for database in &config.hyperdrive {
            match database.resolve(settings, &secrets) {
                Ok(database) => hyperdrives.push(database),
                Err(error) => config.refusals.push(error),
            }
        }
        if let Some(wrangler::SecretsConfig { required }) = &config.secrets {
            secrets.retain(|name, _| required.contains(name) || config.vars.contains_key(name));
            let missing = required
                .iter()
                .filter(|name| !secrets.contains_key(*name) && !settings.vars.contains_key(*name));
            let messages = missing.map(|name| format!("the required secret `{name}` is not in .dev.vars or .env"));
            config
                .refusals
                .extend(messages.map(|message| LoadError::new(message, None)));
        }
        for (name, value) in secrets.iter().chain(&settings.vars) {
            config.vars.insert(name.clone(), value.as_str().into());
        }
        // Older generators copy the path without adjusting it.
        let migrations_dir = |path: &str| match base.join(path) {
            dir if dir.exists() => dir,
            _ => root.join(path),
        };
        let namespaces = config.kv_namespaces.iter().map(|namespace| KvBinding {
            binding: namespace.binding.value.clone(),
            id: namespace.local_id().to_owned(),
        });
        let assets_dir = config.assets.as_ref().and_then(|assets| assets.directory.as_ref());
        let databases = config.d1_databases.iter().map(|database| D1Binding {
            binding: database.binding.value.clone(),
            name: database.database_name.clone(),
            id: database.local_id().to_owned(),
            migrations_dir: migrations_dir(database.migrations_dir.as_deref().unwrap_or("migrations")),
            has_migrations_pattern: database.migrations_pattern.is_some(),
            migrations_table: database
                .migrations_table
                .as_deref()
                .unwrap_or(storage::MIGRATIONS_TABLE)
                .to_owned(),
        });
        let cpu = config
            .limits
            .cpu_ms
            .map(|millis| Duration::from_millis(millis.get().into()));
        let mut redacted = Vec::new();
        let passwords = hyperdrives.iter().flat_map(|database| database.secrets.clone());
        for secret in secrets.into_values().chain(passwords) {
            let json = serde_json::Value::from(secret.as_str()).to_string();
            redacted.extend(secret.lines().chain([json.trim_matches('"')]).map(str::to_owned));
        }
        redacted.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Ok(Project {
            main: script.or(main),
            state_dir: settings.state_dir.clone().unwrap_or_else(|| root.join(".qd/state")),
            databases: databases.collect(),
            namespaces: namespaces.collect(),
            assets_dir: assets_dir.map(|dir| deploy::join(&base, dir.as_ref())),
            limits: Limits {
                cpu: settings.cpu_limit.or(cpu).unwrap_or(Limits::default().cpu),
                memory: settings.memory_limit.unwrap_or(Limits::default().memory),
            },
            secrets: redacted,
            hyperdrives,
            root,
            warnings,
            config,
        })
    }

    /// Returns the name by which service bindings refer to the Worker.
    pub fn name(&self) -> Option<&str> {
        self.config.name.as_deref()
    }

    /// Returns the bindings to other Workers.
    pub fn services(&self) -> Vec<ServiceBinding> {
        self.config.service_bindings()
    }

    /// Returns the valid cron triggers.
    pub fn triggers(&self) -> &[Trigger] {
        &self.config.crons
    }

    /// Returns `dev.ip` and `dev.port`.
    pub fn dev_address(&self) -> (Option<&str>, Option<u16>) {
        (self.config.dev.ip.as_deref(), self.config.dev.port)
    }

    /// Returns the name and type, such as `var`, `kv` or `d1`, of each property of `env`.
    pub fn bindings(&self) -> Vec<(&str, &'static str)> {
        let vars = self.config.vars.keys().map(|name| (name.as_str(), "var"));
        let namespaces = self.config.kv_namespaces.iter().map(|kv| (kv.binding.as_str(), "kv"));
        let databases = self.databases.iter().map(|d1| (d1.binding.as_str(), "d1"));
        let assets = self.config.assets_binding().map(|name| (name.as_str(), "assets"));
        let services = self
            .config
            .services
            .iter()
            .map(|service| (service.binding.as_str(), "service"));
        let version = self.config.version_metadata.iter();
        let version = version.map(|version| (version.binding.as_str(), "version_metadata"));
        let hyperdrives = self.config.hyperdrive.iter();
        let hyperdrives = hyperdrives.map(|database| (database.binding.as_str(), "hyperdrive"));
        let vars = vars.chain(assets).chain(services).chain(version).chain(hyperdrives);
        let objects = self.config.objects.bindings.iter();
        let objects = objects.map(|object| (object.name.as_str(), "durable_object"));
        vars.chain(namespaces).chain(databases).chain(objects).collect()
    }

    /// Opens one of the project's databases, and creates it if necessary.
    pub fn open_database(&self, database: &D1Binding) -> Result<Database, storage::Error> {
        self.hide_state_from_git();
        Database::open(&self.state_dir, &database.id)
    }

    /// Opens one of the project's namespaces, and creates it if necessary.
    pub fn open_namespace(&self, namespace: &KvBinding) -> Result<KvNamespace, storage::Error> {
        self.hide_state_from_git();
        KvNamespace::open(&self.state_dir, &namespace.id)
    }

    /// Prepares the state directory for serving, and adds a warning for each database with pending migrations.
    pub(crate) fn check_state(&mut self, settings: &Settings) {
        let state_dir = settings.state_dir.as_ref().map(|dir| dir.display());
        let mut flags = String::from_iter(settings.env.iter().map(|env| format!(" --env {env}")));
        flags.extend(state_dir.map(|dir| format!(" --persist-to {dir}")));
        self.warnings.extend(self.config.objects.unused_data(&self.state_dir));
        if self.config.stores().next().is_some() || !self.config.objects.is_empty() {
            self.hide_state_from_git();
        }
        for d1 @ D1Binding { binding, .. } in self
            .databases
            .iter()
            .filter(|d1| !d1.has_migrations_pattern && d1.migrations_dir.is_dir())
        {
            let list = self
                .open_database(d1)
                .and_then(|mut database| database.migrations(&d1.migrations_dir, &d1.migrations_table));
            match list.map(|list| list.iter().filter(|migration| migration.applied_at.is_none()).count()) {
                Ok(0) => {}
                Ok(count) => self.warnings.push(format!(
                    "`{binding}` has pending migrations ({count}): run `qd worker d1 migrations apply {binding}{flags}`"
                )),
                Err(error) => self.warnings.push(error.to_string()),
            }
        }
    }

    fn hide_state_from_git(&self) {
        let dir = self.root.join(".qd");
        if self.state_dir.starts_with(&dir) && !dir.join(".gitignore").exists() {
            // Opening the data reports a directory that is not writable.
            let _ = std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(dir.join(".gitignore"), "*\n"));
        }
    }
}

/// Returns the files of secrets that alone can define an environment.
fn dotenv_names(env: &str) -> [String; 3] {
    [
        format!(".dev.vars.{env}"),
        format!(".env.{env}"),
        format!(".env.{env}.local"),
    ]
}

/// Returns the nearest wrangler file in or above `dir`. One in /tmp is not part of the projects below it.
fn find_config(dir: &Path, inputs: &mut Inputs) -> Option<PathBuf> {
    let dirs = dir
        .ancestors()
        .filter(|ancestor| *ancestor == dir || !is_public(ancestor));
    let mut files = dirs.flat_map(|dir| CONFIG_NAMES.map(|name| dir.join(name)));
    files.find(|file| inputs.add(file) && is_trusted(file))
}

/// Returns whether a directory is shared by all users, like /tmp.
fn is_public(dir: &Path) -> bool {
    dir.metadata().is_ok_and(|metadata| metadata.mode() & 0o1002 == 0o1002)
}

/// Returns false for a file that another user has put into a public directory.
pub(crate) fn is_trusted(file: &Path) -> bool {
    let is_own = file
        .symlink_metadata()
        .is_ok_and(|metadata| [0, rustix::process::geteuid().as_raw()].contains(&metadata.uid()));
    is_own || !file.parent().is_some_and(is_public)
}

pub(crate) fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    extensions
        .iter()
        .any(|extension| path.extension().is_some_and(|own| own == *extension))
}

/// Reads a regular file. Opening a pipe would block the reloads.
pub(crate) fn read_text(path: &Path) -> Result<String, LoadError> {
    let text = path.metadata().and_then(|metadata| match metadata.is_file() {
        true => qd_os::input::read_text(path, MAX_FILE_BYTES),
        false => Err(io::Error::other("not a regular file")),
    });
    text.map_err(|cause| LoadError::unreadable(path, cause))
}
