//! Decides whether each operand of `qd logs` is a file or a service.

use std::{cell::LazyCell, os::unix::fs::PermissionsExt, path::Path};

use qd_command::{Cli, Commands, Failure};
use qd_logs_view::is_location;
use qd_os::text::escape_line;
use qd_pane::service_logs::{Service, ServiceKind};

use crate::services::{self, JOURNAL, LookupError};

/// Words that users take for subcommands, and the arguments that do the job.
const GUESSES: [(&str, &str); 6] = [
    ("grep", "LOG --grep REGEX"),
    ("search", "LOG --grep REGEX"),
    ("filter", "LOG --filter FILTER"),
    ("exceptions", "errors LOG"),
    ("follow", "LOG --follow"),
    ("watch", "LOG --follow"),
];

#[derive(Default)]
pub(super) struct Operands {
    /// The paths and URLs as they were typed.
    pub(super) paths: Vec<String>,
    pub(super) services: Vec<Service>,
}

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

fn failure(cli: &Cli, word: &str, error: &LookupError) -> Failure {
    let (message, word) = (escape_line(&error.to_string()), escape_line(word));
    match error {
        LookupError::NotFound(..) if let Some(command) = intended_command(cli, &word) => Failure::usage(format!(
            "no log or service is named `{word}`: did you mean `qd logs {command}`?"
        )),
        LookupError::NotFound(..) if word.contains([':', '=', ' ']) => Failure::usage(format!(
            "`{word}` not found: -f follows a log here, and a filter needs --filter"
        )),
        LookupError::NotFound(..) if word.starts_with("pod/") || word.starts_with("deploy") && word.contains('/') => {
            Failure::usage(format!(
                "`{word}` not found on this machine: for a cluster, run `qd kube logs {word}`"
            ))
        }
        LookupError::Ambiguous(..) => Failure::usage(message),
        _ => Failure::failed(message),
    }
}

/// Returns whether a word can only be a path. A directory or a program often has the name of a service.
fn is_path(word: &str) -> bool {
    let is_data = |info: std::fs::Metadata| !info.is_dir() && info.permissions().mode() & 0o111 == 0;
    word == "-"
        || is_location(word)
        || word.starts_with(['/', '.'])
        || word.ends_with(".log")
        || Path::new(word)
            .metadata()
            .is_ok_and(|info| word.contains('/') || is_data(info))
}

/// Looks up the operands, and the values of `--unit`.
pub(super) fn resolve(cli: &Cli, words: &[String], units: &[String]) -> Result<Operands, Failure> {
    let (catalog, mut operands) = (LazyCell::new(|| services::discover(cli.fronts)), Operands::default());
    for word in words {
        match (!is_path(word)).then(|| services::lookup(&catalog, word)) {
            Some(Ok(service)) => operands.services.push(service),
            Some(Err(error)) if matches!(error, LookupError::Ambiguous(..)) || !Path::new(word).exists() => {
                return Err(failure(cli, word, &error));
            }
            _ => operands.paths.push(word.clone()),
        }
    }
    for name in units {
        // On a machine without systemd, the habit still leads to the program.
        let found = match services::lookup(&catalog, &format!("unit/{name}")) {
            Err(LookupError::NotFound(..)) => services::lookup(&catalog, name.trim_end_matches(".service")),
            found => found,
        };
        let mut service = found.map_err(|error| Failure::failed(escape_line(&error.to_string())))?;
        if service.kind == ServiceKind::Unit && service.locations.iter().any(|it| it.starts_with(JOURNAL)) {
            service.locations.retain(|location| location.starts_with(JOURNAL));
        }
        operands.services.push(service);
    }
    Ok(operands)
}
