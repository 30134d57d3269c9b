//! `qd worker`: serves and checks a Worker, and manages its local data.

mod args;
mod d1;
mod dev;
mod kv;

use args::{CheckArgs, WorkerArgs, WorkerCommand};
use qd_command::{
    Cli, Failure,
    FlagMeaning::Foreign,
    ShortFlag,
    output::{self, print_stderr},
};
use qd_worker::{Project, Settings};

#[derive(clap::Subcommand)]
pub(crate) enum WorkerCommands {
    /// Run a Cloudflare-style Worker or a wasi:http component locally
    Worker(Box<WorkerArgs>),
}

impl qd_command::Command for WorkerCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[("worker dev", 'l', Foreign("wrangler's --local"))];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Worker(args) = &self;
        match &args.command {
            WorkerCommand::Dev(args) => dev::run(cli, args),
            WorkerCommand::Check(args) => check(args),
            WorkerCommand::Kv(command) => kv::run(command),
            WorkerCommand::D1(command) => d1::run(command),
        }
    }
}

/// Reads a project that is about to be loaded, and prints a notice if loading may be slow.
fn read_project(settings: &Settings) -> Result<Project, Failure> {
    let project = Project::read(settings).map_err(Failure::failed)?;
    let extension = project.main.as_ref().and_then(|main| main.extension());
    if extension.is_some_and(|extension| extension == "wasm") {
        print_stderr("loading the component; a new one is compiled first, which can take a minute");
    }
    Ok(project)
}

fn print_warnings(project: &Project) {
    for warning in &project.warnings {
        print_stderr(&format!("warning: {warning}"));
    }
}

fn check(args: &CheckArgs) -> Result<(), Failure> {
    let settings = args.project.settings();
    read_project(&settings)?;
    let mut project = qd_worker::check(&settings).map_err(Failure::failed)?;
    for bound in project.services() {
        let (binding, service) = (bound.binding, bound.service);
        let warning = format!("`{binding}` needs the Worker `{service}`: run both in one proxy, or use --service");
        project.warnings.push(warning);
    }
    print_warnings(&project);
    let main = project.main.as_ref().unwrap_or(&project.root).display().to_string();
    let bindings = project.bindings().into_iter();
    if args.json {
        let bindings = Vec::from_iter(bindings.map(|(name, kind)| serde_json::json!({"name": name, "type": kind})));
        output::print_json(&serde_json::json!({"main": main, "bindings": bindings, "warnings": project.warnings}));
    } else {
        let bindings = String::from_iter(bindings.map(|(name, kind)| format!("  env.{name} ({kind})\n")));
        output::print_data(&format!("{main}: ok\n{bindings}"));
    }
    Ok(())
}

impl args::DataArgs {
    fn read_project(&self) -> Result<Project, Failure> {
        let mut settings = Settings::new(&self.config);
        (settings.env, settings.state_dir) = (self.env.clone(), self.persist_to.clone());
        Project::read_source(&settings).map_err(Failure::failed)
    }
}

impl args::ProjectArgs {
    fn settings(&self) -> Settings {
        let mut settings = Settings::new(self.config.as_ref().unwrap_or(&self.path));
        settings.env.clone_from(&self.env);
        settings
    }
}

/// Returns the error for a binding that is not among the `known` ones, which the wrangler file lists under `key`.
fn not_found(noun: &str, name: &str, known: &[String], key: &str) -> Failure {
    let hint = match known {
        [] => format!("the wrangler file has no `{key}` for this environment"),
        _ => format!("expected {}", known.join(", ")),
    };
    Failure::failed(format!("{noun} `{name}` not found: {hint}"))
}
