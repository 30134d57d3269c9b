//! Resolves the operands of the log commands, and words the errors for a command line.

use std::path::Path;

use qd_command::{Cli, Commands, Failure, output::print_stderr};
use qd_os::text::escape_line;

use super::args::InputArgs;
use crate::services::{self, LookupError, Operands};

/// Words that users take for subcommands, and the arguments that do the job.
const GUESSES: [(&str, &str); 6] = [
    ("grep", "LOG --grep REGEX"),
    ("search", "LOG --grep REGEX"),
    ("filter", "LOG --filter FILTER"),
    ("exceptions", "errors LOG"),
    ("follow", "LOG --follow"),
    ("watch", "LOG --follow"),
];

/// Returns the arguments of `qd logs` that a word was probably meant to be.
fn intended_command(cli: &Cli, word: &str) -> Option<String> {
    if let Some((_, arguments)) = GUESSES.iter().find(|(guess, _)| *guess == word) {
        return Some((*arguments).to_owned());
    }
    let owners = cli
        .fronts
        .extensions::<Commands>()
        .filter(|commands| (commands.has)("logs"));
    let roots = Vec::from_iter(owners.map(|commands| (commands.define)(clap::Command::new("qd"))));
    let subcommands = roots
        .iter()
        .filter_map(|root| root.find_subcommand("logs"))
        .flat_map(clap::Command::get_subcommands);
    let (distance, name) = subcommands
        .map(|it| (strsim::osa_distance(word, it.get_name()), it.get_name()))
        .min()?;
    (distance <= name.len() / 3).then(|| name.to_owned())
}

/// Returns the hint for a word that looks like a filter or an object of a cluster.
fn hint(word: &str) -> Option<String> {
    if word.contains([':', '=', ' ']) {
        return Some("a filter needs --filter".to_owned());
    }
    let is_cluster_object = word.starts_with("pod/") || word.starts_with("deploy") && word.contains('/');
    is_cluster_object.then(|| format!("for a cluster, run `qd kube logs {}`", escape_line(word)))
}

fn failure(error: &LookupError) -> Failure {
    let message = escape_line(&error.to_string());
    match error {
        LookupError::NotFound(word, ..) if let Some(hint) = hint(word) => Failure::failed(format!("{message}; {hint}")),
        LookupError::Ambiguous(..) => Failure::usage(message),
        _ => Failure::failed(message),
    }
}

/// Looks up the operands of a subcommand.
pub(super) fn resolve(cli: &Cli, words: &[String]) -> Result<Operands, Failure> {
    Operands::resolve(cli.fronts, Path::new(""), words, &[]).map_err(|error| failure(&error))
}

/// Looks up the operands of `qd logs` itself and the values of `--unit`. A word may be a mistyped subcommand here.
pub(super) fn resolve_for_show(cli: &Cli, words: &[String], units: &[String]) -> Result<Operands, Failure> {
    Operands::resolve(cli.fronts, Path::new(""), words, units).map_err(|error| match &error {
        LookupError::NotFound(word, ..) if !words.contains(word) => failure(&error),
        LookupError::NotFound(word, ..) if let Some(command) = intended_command(cli, word) => Failure::usage(format!(
            "no log or service is named `{}`: did you mean `qd logs {command}`?",
            escape_line(word)
        )),
        LookupError::NotFound(word, ..) if word.contains([':', '=', ' ']) => Failure::usage(format!(
            "`{}` not found: -f follows a log here, and a filter needs --filter",
            escape_line(word)
        )),
        LookupError::NotFound(word, ..) if let Some(hint) = hint(word) => {
            Failure::usage(format!("`{}` not found on this machine: {hint}", escape_line(word)))
        }
        _ => failure(&error),
    })
}

/// Returns the only operand if the session should look it up, because it also finds the logs of root's processes.
pub(super) fn name_for_root_view(words: &[String]) -> Option<&String> {
    let [name] = words else { return None };
    let is_name = !name.contains(['/', '.']) && name != "-" && std::fs::metadata(name).is_err();
    (is_name && qd_command::service::has_root_view()).then_some(name)
}

/// The logs that a command reads.
pub(super) struct InputLogs {
    /// The paths and URLs to open.
    pub(super) locations: Vec<String>,
    /// The locations whose rotated files are read too.
    pub(super) rotated: Vec<String>,
    /// Whether a log of a service was left out, because it cannot be opened.
    pub(super) is_incomplete: bool,
}

impl InputLogs {
    /// Resolves the operands, and reports the logs that services stand for. Fails if none of them can be read.
    pub(super) fn find(cli: &Cli, args: &InputArgs) -> Result<Self, Failure> {
        let operands = match &args.operands {
            Some(resolved) => resolved.clone(),
            None => resolve(cli, &args.paths)?,
        };
        for service in &operands.services {
            print_stderr(&format!("reading {service}: {}", service.locations.join(", ")));
        }
        let (mut rotated, mut named) = (operands.service_locations(), operands.paths);
        if args.as_service {
            rotated.append(&mut named);
        }
        let problems = services::remove_unreadable(&mut rotated);
        problems.iter().for_each(|problem| print_stderr(problem));
        named.extend(services::without_repeats(&rotated, &named));
        Failure::check_status(u8::from(named.is_empty()))?;
        Ok(Self {
            locations: named,
            rotated,
            is_incomplete: !problems.is_empty(),
        })
    }
}
