//! Loads a project into its runtime.

use std::{path::Path, sync::Arc, time::SystemTime};

use qd_worker_js::{Binding, Service, WorkerConfig};
use qd_worker_model::{Console, Handler, LogEntry};

use crate::wasi::{WasiConfig, WasiWorker};
use crate::{
    LoadError, Position, Project, Settings,
    assets::{AssetHandler, Assets, Router},
    bundle::{self, Script},
    project::has_extension,
    services::{SelfService, version_metadata},
    source_map::BUNDLE_NAME,
    triggers::ScheduledHandler,
    watch::{Inputs, POLL_INTERVAL, SETTLE_TIME},
};

/// Files that are still being written after this many reads are loaded as they are.
const MAX_READS: usize = 10;
/// Shorter secrets would match ordinary text.
const MIN_SECRET_BYTES: usize = 8;
const SCRIPT_EXTENSIONS: [&str; 8] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];
const COMPONENT_EXTENSIONS: [&str; 2] = ["wasm", "wat"];

/// The result of one load.
pub(crate) struct Attempt {
    pub(crate) inputs: Inputs,
    /// `None` if the configuration is invalid.
    pub(crate) project: Option<Project>,
    pub(crate) handler: Result<Arc<dyn Handler>, LoadError>,
}

/// Bundles a project and runs its top-level code, without serving it or changing its data. Blocks.
pub fn check(settings: &Settings) -> Result<Project, LoadError> {
    let Attempt { project, handler, .. } = load(settings, &(Arc::new(drop) as Console), &|| false);
    handler?;
    project.map_or_else(|| Project::read(settings), Ok)
}

/// Loads a project. A slow load starts again if its files change, and fails once `is_cancelled` holds.
pub(crate) fn load(settings: &Settings, console: &Console, is_cancelled: &dyn Fn() -> bool) -> Attempt {
    let mut reads = 1;
    loop {
        let (mut inputs, begun) = (Inputs::default(), SystemTime::now());
        let read = Project::read_watched(settings, &mut inputs).map(|mut project| {
            let parts = read_parts(&mut project, console, &mut inputs);
            (project, parts)
        });
        if reads < MAX_READS && inputs.is_unsettled(begun) {
            reads += 1;
            std::thread::sleep(SETTLE_TIME);
            continue;
        }
        let (project, mut handler) = match read {
            Ok((project, parts)) => {
                let handler = parts.and_then(|parts| assemble(&project, parts, console, &mut inputs, is_cancelled));
                let handler = handler.map(|worker| -> Arc<dyn Handler> {
                    Arc::new(ScheduledHandler {
                        worker,
                        console: Arc::clone(console),
                        serves_test_paths: settings.serves_scheduled,
                    })
                });
                (Some(project), handler)
            }
            Err(error) => {
                // The path may be a directory that does not exist yet.
                inputs.is_incomplete = true;
                (None, Err(error))
            }
        };
        if handler.is_err() && reads < MAX_READS && inputs.has_changed(true) {
            reads += 1;
            continue;
        }
        if let Err(error) = &mut handler {
            // Without a project, the position is in the wrangler file.
            let config_dir = error.position.as_ref().and_then(|position| position.file.parent());
            error.root = project
                .as_ref()
                .map(|project| project.root.as_path())
                .or(config_dir)
                .map(Path::to_owned);
        }
        return Attempt {
            inputs,
            project,
            handler,
        };
    }
}

fn main_file(project: &Project) -> Result<&Path, LoadError> {
    let missing = || {
        format!(
            "the wrangler file in {} has no `main`: add it, or name the script",
            project.root.display()
        )
    };
    project.main.as_deref().ok_or_else(|| LoadError::new(missing(), None))
}

/// The contents of a project.
struct Parts {
    assets: Option<Arc<Assets>>,
    /// `None` for a component, and for assets without a Worker.
    script: Option<Script>,
}

/// Checks that the project can run, and reads its files.
fn read_parts(project: &mut Project, console: &Console, inputs: &mut Inputs) -> Result<Parts, LoadError> {
    if let Some(error) = LoadError::join(project.config.refusals.iter().cloned()) {
        return Err(error);
    }
    let assets = Assets::load(project, console, inputs)?;
    let script = match assets.is_some() && project.main.is_none() {
        true => None,
        false => prepare(project, inputs)?,
    };
    Ok(Parts { assets, script })
}

/// Starts the Worker, and puts the assets in front of it.
fn assemble(
    project: &Project,
    Parts { assets, script }: Parts,
    console: &Console,
    inputs: &mut Inputs,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Arc<dyn Handler>, LoadError> {
    let (mut services, own) = (Vec::new(), SelfService::new());
    if let Some(assets) = &assets {
        let handler: Arc<dyn Handler> = Arc::new(AssetHandler(Arc::clone(assets)));
        if project.main.is_none() {
            return Ok(handler);
        }
        if let Some(name) = project.config.assets_binding() {
            services.push((name.to_string(), Binding::Service(Service::new(handler))));
        }
    }
    for service in &project.config.services {
        services.push((service.binding.to_string(), service.to_binding(project.name(), &own)));
    }
    let worker = start(project, script, services, console, inputs, is_cancelled)?;
    let handler: Arc<dyn Handler> = match assets {
        Some(assets) => Arc::new(Router { assets, worker }),
        None => worker,
    };
    own.connect(&handler);
    Ok(handler)
}

/// Bundles the Worker. Returns `None` for a component.
fn prepare(project: &Project, inputs: &mut Inputs) -> Result<Option<Script>, LoadError> {
    let main = main_file(project)?;
    let refuse = |reason: &str| {
        let message = format!("cannot load {}: {reason}", main.display());
        Err(LoadError::new(message, project.config.main_position.clone()))
    };
    if !inputs.add(main) {
        return refuse(match project.config.build.command {
            Some(_) => "file not found; run the project's `build.command` first",
            None => "file not found",
        });
    }
    if has_extension(main, &SCRIPT_EXTENSIONS) {
        bundle::prepare(project, main, inputs).map(Some)
    } else if !has_extension(main, &COMPONENT_EXTENSIONS) {
        refuse("unsupported file type: expected JavaScript, TypeScript or a .wasm component")
    } else if project.config.stores().next().is_some() {
        refuse("KV and D1 bindings are unsupported in a component")
    } else if let Some(name) = project.config.binding_names().next() {
        refuse(&format!("the binding `{name}` is unsupported in a component"))
    } else {
        Ok(None)
    }
}

fn start(
    project: &Project,
    script: Option<Script>,
    services: Vec<(String, Binding)>,
    console: &Console,
    inputs: &mut Inputs,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Arc<dyn Handler>, LoadError> {
    let main = main_file(project)?;
    let mut wasm_files = Vec::new();
    let (source, map, unresolved) = match script {
        None => {
            let console = filter_console(project, console, str::to_owned);
            return start_component(project, main, console, &|| is_cancelled() || inputs.has_changed(true));
        }
        Some(Script::Plain(unresolved)) => (None, None, unresolved),
        Some(Script::Bundled(bundle)) => {
            wasm_files = bundle.wasm_files;
            (Some(bundle.code), Some(Arc::new(bundle.map)), Vec::new())
        }
    };
    let (root, frames) = (project.root.clone(), map.clone());
    let rewrite = move |text: &str| {
        frames
            .as_ref()
            .map_or_else(|| text.to_owned(), |map| map.rewrite(text, &root))
    };
    let entry = if source.is_some() {
        main.with_file_name(BUNDLE_NAME)
    } else {
        main.to_owned()
    };
    let mut config = WorkerConfig::new(entry, filter_console(project, console, rewrite.clone()));
    (config.source, config.limits, config.bindings) = (source, project.limits, bindings(project));
    (config.compatibility_flags, config.compatibility_date) = project.config.compatibility();
    config.bindings.extend(services);
    config.wasm_files.clone_from(&wasm_files);
    config.bindings.extend(project.config.objects.env());
    config.durable = project.config.objects.config(&project.state_dir);
    let loaded = qd_worker_js::load(config, |files| {
        for file in files {
            inputs.add(file);
        }
        is_cancelled() || inputs.has_changed(true)
    });
    for file in loaded
        .as_ref()
        .map_or_else(|error| &error.files, |loaded| &loaded.files)
    {
        inputs.add(file);
    }
    loaded.map(|loaded| loaded.handler).map_err(|error| {
        let is_cause = |specifier: &str| {
            ['`', '"', '\'']
                .iter()
                .any(|q| error.message.contains(&format!("{q}{specifier}{q}")))
        };
        if let Some((_, cause)) = unresolved.into_iter().find(|(specifier, _)| is_cause(specifier)) {
            return cause;
        }
        let position = error
            .location
            .and_then(|qd_worker_js::Location { file, line, column }| match &map {
                Some(map) => map.lookup(line, column),
                None => Some(Position { file, line, column }),
            });
        let message = wasm_files
            .iter()
            .fold(rewrite(&error.message), |message, (name, file)| {
                let file = file.strip_prefix(&project.root).unwrap_or(file);
                message.replace(&format!("./{name}"), &file.to_string_lossy())
            });
        LoadError::new(redact(message, &project.secrets), position)
    })
}

fn start_component(
    project: &Project,
    main: &Path,
    console: Console,
    is_obsolete: &dyn Fn() -> bool,
) -> Result<Arc<dyn Handler>, LoadError> {
    let mut config = WasiConfig::new(main.to_owned());
    let text = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    config.vars = Vec::from_iter(
        project
            .config
            .vars
            .iter()
            .map(|(name, value)| (name.clone(), text(value))),
    );
    config.limits = project.limits;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .map_err(|error| LoadError::new(error, None))?;
    let obsolete = async {
        while !is_obsolete() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let worker = runtime.block_on(async {
        tokio::select! {
            worker = WasiWorker::load(config, console) => worker.map_err(|error| LoadError::new(error, None)),
            () = obsolete => Err(LoadError::new("the load was cancelled", None)),
        }
    });
    Ok(Arc::new(worker?))
}

fn bindings(project: &Project) -> Vec<(String, Binding)> {
    let mut bindings = Vec::new();
    for (name, value) in &project.config.vars {
        let binding = value
            .as_str()
            .map_or_else(|| Binding::Json(value.clone()), |text| Binding::Text(text.to_owned()));
        bindings.push((name.clone(), binding));
    }
    if let Some(version) = &project.config.version_metadata {
        bindings.push((version.binding.to_string(), Binding::Json(version_metadata())));
    }
    for database in &project.hyperdrives {
        bindings.push((database.binding.clone(), Binding::Hyperdrive(database.fields.clone())));
    }
    for namespace in &project.config.kv_namespaces {
        let (dir, id) = (project.state_dir.clone(), namespace.local_id().to_owned());
        bindings.push((namespace.binding.value.clone(), Binding::Kv { dir, id }));
    }
    for database in &project.databases {
        let (dir, id) = (project.state_dir.clone(), database.id.clone());
        bindings.push((database.binding.clone(), Binding::D1 { dir, id }));
    }
    bindings
}

/// Returns a console that applies `rewrite` to each message and redacts the project's secrets.
fn filter_console(
    project: &Project,
    console: &Console,
    rewrite: impl Fn(&str) -> String + Send + Sync + 'static,
) -> Console {
    let (console, secrets) = (Arc::clone(console), project.secrets.clone());
    Arc::new(move |entry| {
        console(LogEntry {
            message: redact(rewrite(&entry.message), &secrets),
            ..entry
        })
    })
}

fn redact(text: String, secrets: &[String]) -> String {
    let secrets = secrets.iter().filter(|secret| secret.len() >= MIN_SECRET_BYTES);
    secrets.fold(text, |text, secret| text.replace(secret, "[secret]"))
}
