//! `qd worker`: serves and checks a Worker, and manages its local databases.

mod args;
mod d1;
mod dev;

pub(crate) use args::WorkerArgs;
use args::{CheckArgs, WorkerCommand};
use qd_worker::Settings;

use crate::{Failure, cli::Cli, output, print_stderr};

pub(crate) fn run(cli: &Cli, args: &WorkerArgs) -> Result<(), Failure> {
    match &args.command {
        WorkerCommand::Dev(args) => dev::run(cli, args),
        WorkerCommand::Check(args) => check(args),
        WorkerCommand::D1(command) => d1::run(command),
    }
}

fn check(args: &CheckArgs) -> Result<(), Failure> {
    let project = qd_worker::check(&args.project.settings()).map_err(Failure::failed)?;
    project
        .warnings
        .iter()
        .for_each(|warning| print_stderr(&format!("warning: {warning}")));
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

impl args::ProjectArgs {
    fn settings(&self) -> Settings {
        let mut settings = Settings::new(self.config.as_ref().unwrap_or(&self.path));
        settings.env.clone_from(&self.env);
        settings
    }
}
