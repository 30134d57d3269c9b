//! Turns the steps that rules registered into the actions that the requested targets need.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ffi::OsString,
    path::Path,
    sync::Arc,
};

use qd_build_graph::{Action, Command, FileSet, Location, LogMode, Operation, Outputs, Placement};
use serde::{Deserialize, Serialize};

use crate::buck::{
    Error, ExecutionPlatform, OUTPUT_DIRECTORY, Plan, Request, Target,
    child::Job,
    credentials,
    files::{Project, is_outside},
    includes::Scanner,
    tools,
};

/// The user's variables that local actions get. They locate programs, and are not part of any key.
const INHERITED_VARIABLES: [&str; 6] = [
    "PATH",
    "HOME",
    "TMPDIR",
    "CARGO_HOME",
    "RUSTUP_HOME",
    "RUSTUP_TOOLCHAIN",
];

/// The further variables that downloads get, in either case. A checksum fixes their result.
const NETWORK_VARIABLES: [&str; 7] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "SSH_AUTH_SOCK",
];

/// An action, or a target's command, as the prelude describes it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Step {
    id: String,
    location: Option<Location>,
    pub(crate) arguments: Vec<String>,
    env: BTreeMap<String, String>,
    /// The content of the only output, for a step that runs nothing.
    pub(crate) content: Option<String>,
    is_executable: bool,
    pub(crate) inputs: BTreeSet<String>,
    pub(crate) globs: BTreeSet<String>,
    pub(crate) outputs: Vec<String>,
    is_local: bool,
    is_download: bool,
    /// Whether the result of a local run stays on this machine.
    forbids_upload: bool,
    /// Whether the command works on copies of its inputs, so that it cannot include other files.
    pub(crate) is_staged: bool,
    /// The ID of a step without a command, whose inputs are the declared headers of this one.
    headers: Option<String>,
    /// The reason why the step cannot run. It is an error only if a requested target needs the step.
    unsupported: Option<String>,
    dependencies: BTreeSet<String>,
    settings: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct AnalysedTarget {
    label: String,
    location: Location,
    outputs: Vec<String>,
    /// The outputs, and the files of both commands.
    needs: Vec<String>,
    run: Option<Step>,
    test: Option<Step>,
    #[serde(default)]
    actions: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Analysis {
    steps: Vec<Step>,
    /// The declared headers by [`Step::headers`]. All sources of a target share one list.
    headers: BTreeMap<String, Vec<String>>,
    targets: Vec<AnalysedTarget>,
    execution_platform: Option<ExecutionPlatform>,
    remote_client: BTreeMap<String, String>,
    exposed_key: Option<String>,
    threads: Option<usize>,
    watched_files: BTreeSet<String>,
    watched_directories: BTreeSet<String>,
    warnings: Vec<String>,
}

pub(crate) fn inherited_env(request: &Request) -> BTreeMap<OsString, OsString> {
    let is_inherited = |name: &OsString| INHERITED_VARIABLES.iter().any(|inherited| name == inherited);
    request
        .env
        .clone()
        .into_iter()
        .filter(|(name, _)| is_inherited(name))
        .collect()
}

/// Drops the steps that no target needs, and finds the dependencies, headers and programs of the others.
pub(crate) fn complete(project: &Project, job: &Job, mut analysis: Analysis) -> Result<Analysis, Error> {
    let mut scanner = Scanner::new(project, &analysis.steps)?;
    let outputs = analysis
        .steps
        .iter()
        .flat_map(|step| step.outputs.iter().map(|path| (path.clone(), step.id.clone())));
    let producers: HashMap<_, _> = outputs.collect();
    let producer = |path: &String| {
        Path::new(path)
            .ancestors()
            .find_map(|p| producers.get_key_value(p.to_str()?))
    };
    let mut unused: HashMap<_, _> = analysis.steps.drain(..).map(|step| (step.id.clone(), step)).collect();
    let (mut pending, mut programs) = (Vec::new(), HashMap::new());
    for target in &mut analysis.targets {
        target.actions = target
            .needs
            .iter()
            .filter_map(producer)
            .map(|(_, id)| id.clone())
            .collect();
        pending.extend(target.actions.clone());
    }
    while let Some(id) = pending.pop() {
        let Some(mut step) = unused.remove(&id) else { continue };
        if let Some(reason) = &step.unsupported {
            return Err(Error {
                location: step.location,
                message: format!("{id}: {reason}"),
            });
        }
        if let Some(list) = step.headers.as_ref().and_then(|id| unused.remove(id)) {
            analysis.headers.insert(list.id, Vec::from_iter(list.inputs));
        }
        scanner.scan(&mut step);
        for path in std::mem::take(&mut step.inputs) {
            match producer(&path) {
                Some((_, producer)) if *producer == id => {}
                Some((output, producer)) => {
                    step.dependencies.insert(producer.clone());
                    step.inputs.insert(output.clone());
                }
                None if is_outside(&path) => {
                    step.settings
                        .insert(format!("file {path}"), tools::fingerprint(&project.root.join(&path)));
                }
                None => drop(step.inputs.insert(path)),
            }
        }
        let compilers = step
            .arguments
            .iter()
            .flat_map(|text| text.split([' ', '\n', '=', ';', '(']))
            .filter(|p| tools::is_compiler(p));
        for name in step.arguments.first().map(String::as_str).into_iter().chain(compilers) {
            if !name.starts_with(OUTPUT_DIRECTORY) && !step.inputs.contains(name) {
                let identity = programs
                    .entry(name.to_owned())
                    .or_insert_with(|| tools::identify(job, name));
                step.settings.insert(format!("program {name}"), identity.clone());
            }
        }
        pending.extend(step.dependencies.clone());
        analysis.steps.push(step);
    }
    analysis.steps.sort_by(|a, b| a.id.cmp(&b.id));
    analysis.remote_client = project
        .config
        .root()
        .sections
        .get("buck2_re_client")
        .cloned()
        .unwrap_or_default();
    analysis.exposed_key = credentials::find_exposed_key(project.config.root());
    analysis.threads = project.config.threads()?;
    analysis.warnings = project.config.warnings();
    analysis.watched_files = project.watched_files.take();
    analysis.watched_directories = project.watched_directories.take();
    Ok(analysis)
}

pub(crate) fn into_plan(analysis: Analysis, request: &Request) -> Plan {
    let inherited = Arc::new(inherited_env(request));
    let mut network = request.env.clone();
    network.retain(|name, _| {
        inherited.contains_key(name) || NETWORK_VARIABLES.iter().any(|known| name.eq_ignore_ascii_case(known))
    });
    let network = Arc::new(network);
    let command = |step: &Step| Command {
        arguments: step.arguments.clone(),
        env: step
            .env
            .iter()
            .map(|(name, value)| (name.clone(), value.into()))
            .collect(),
        pass_through_env: Arc::clone(if step.is_download { &network } else { &inherited }),
        ..Command::default()
    };
    let headers = analysis.headers.into_iter();
    let headers: HashMap<_, _> = headers
        .map(|(id, paths)| (id, Arc::new(FileSet::Paths(paths))))
        .collect();
    let action = |step: Step| {
        let mut action = Action {
            operation: match (&step.content, step.outputs.first().cloned()) {
                (Some(text), Some(path)) => Operation::Write {
                    path,
                    content: text.clone().into(),
                    is_executable: step.is_executable,
                },
                _ => Operation::Run(command(&step)),
            },
            ..Action::default()
        };
        action
            .inputs
            .push(Arc::new(FileSet::Paths(step.inputs.into_iter().collect())));
        if !step.globs.is_empty() {
            let exclude = vec![format!("{OUTPUT_DIRECTORY}/**")];
            action.inputs.push(Arc::new(FileSet::Globs {
                include: Vec::from_iter(step.globs),
                exclude,
            }));
        }
        action
            .inputs
            .extend(step.headers.and_then(|id| headers.get(&id).cloned()));
        action.placement = if step.is_local {
            Placement::Local
        } else {
            Placement::Any
        };
        action.max_upload_size = step.forbids_upload.then_some(0);
        action.dependencies = step.dependencies.into_iter().collect();
        (action.id, action.location, action.settings) = (step.id, step.location, step.settings);
        (action.outputs, action.is_cacheable, action.log_mode) = (Outputs::Paths(step.outputs), true, LogMode::NewOnly);
        action
    };
    let target = |target: AnalysedTarget| Target {
        label: target.label,
        location: target.location,
        outputs: target.outputs,
        actions: target.actions.into_iter().collect(),
        run: target.run.as_ref().map(command),
        test: target.test.as_ref().map(command),
    };
    Plan {
        actions: analysis.steps.into_iter().map(action).collect(),
        targets: analysis.targets.into_iter().map(target).collect(),
        remote_client: analysis.remote_client,
        exposed_key: analysis.exposed_key,
        threads: analysis.threads,
        execution_platform: analysis.execution_platform,
        watched_files: analysis.watched_files,
        watched_directories: analysis.watched_directories,
        messages: analysis.warnings,
    }
}
