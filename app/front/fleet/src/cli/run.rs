//! `qd fleet run`: runs a command on every host, and folds equal output as `clush -b` does.

use std::collections::HashMap;

use qd_command::{Failure, output};
use qd_fleet::{RunOutput, Target};
use qd_os::text::shell_quote;
use qd_ssh::ranges;
use serde_json::json;

use super::{
    args::RunArgs,
    input::Input,
    prompts::{Prompter, ask_yes_or_no},
    request::{self, Request},
};

/// The most bytes of distinct output that are kept.
const MAX_TOTAL_BYTES: usize = 512 << 20;
const RULE: &str = "---------------";

/// Returns the line for the host's shell. Several words stay the words that they are.
fn command_line(words: &[String]) -> String {
    match words {
        [line] => line.clone(),
        _ => Vec::from_iter(words.iter().map(|word| shell_quote(word))).join(" "),
    }
}

/// Groups hosts by a part of their results, the largest group first.
fn group<'a, K: Eq + std::hash::Hash>(
    results: &'a HashMap<RunOutput, Vec<usize>>,
    key: impl Fn(&'a RunOutput) -> K,
) -> Vec<(K, Vec<usize>)> {
    let mut groups = HashMap::<K, Vec<usize>>::new();
    results
        .iter()
        .for_each(|(output, hosts)| groups.entry(key(output)).or_default().extend(hosts));
    let mut groups = Vec::from_iter(groups);
    groups.iter_mut().for_each(|(_, hosts)| hosts.sort_unstable());
    groups.sort_by_key(|(_, hosts)| (std::cmp::Reverse(hosts.len()), hosts[0]));
    groups
}

/// Asks on a terminal, and warns elsewhere. An unset variable without quotes leaves no pattern at all.
fn confirm_whole_inventory(targets: &[Target]) -> Result<(), Failure> {
    let hosts = ranges::fold(targets.iter().map(|target| target.name.as_str()));
    let text = format!("no hosts are named, so the pattern is `all`: {hosts}");
    let Some(terminal) = Prompter::terminal() else {
        output::print_stderr(&text);
        return Ok(());
    };
    match ask_yes_or_no(&terminal, &format!("qd: {text}\nRun the command there? [y/N]")) {
        Some(true) => Ok(()),
        _ => Err(Failure::failed("cancelled: the command was not started")),
    }
}

pub(super) fn run(args: &RunArgs) -> Result<(), Failure> {
    let mut settings = args.hosts.connect.settings();
    settings.timeout = args.hosts.connect.timeout;
    let hosts_use_stdin = args.hosts.connect.reads_stdin();
    if args.stdin && hosts_use_stdin {
        return Err(Failure::usage(
            "--stdin cannot be used while standard input lists the hosts",
        ));
    }
    let selection = args.hosts.selection()?;
    let targets = request::resolve_selection(&selection)?;
    if selection.is_implicit() {
        confirm_whole_inventory(&targets)?;
    }
    let input = if args.stdin {
        Input::read()?
    } else if hosts_use_stdin {
        Input::Unused
    } else {
        Input::detect()?
    };
    let (request, command) = (Request::new(targets, settings)?, command_line(&args.command));
    let tasks = request.spawn(|_, host| {
        let (command, input, stop) = (command.clone(), input.forwarded(), request.interrupted());
        async move { host.run_until(&command, input.as_ref(), stop).await }
    });
    let (mut results, mut bytes) = (HashMap::<RunOutput, Vec<usize>>::new(), 0);
    let mut notes = request.collect(tasks, |index, mut result| {
        let size = if results.contains_key(&result) {
            0
        } else {
            result.stdout.len() + result.stderr.len()
        };
        if bytes + size > MAX_TOTAL_BYTES {
            (result.stdout, result.stderr) = (Vec::new(), Vec::new());
            result.problem = Some("the output was dropped: all hosts together printed more than 512 MiB".to_owned());
        } else {
            bytes += size;
        }
        results.entry(result).or_default().push(index);
    });
    input.warn_if_late();
    for (result, hosts) in &results {
        notes
            .missing
            .extend(hosts.iter().filter_map(|index| Some((*index, result.problem.clone()?))));
        let status = result.status.filter(|status| *status != 0);
        notes.warnings.extend(
            hosts
                .iter()
                .filter_map(|index| Some((*index, format!("exit status {}", status?)))),
        );
    }
    let names = |hosts: &[usize]| Vec::from_iter(hosts.iter().map(|index| request.name(*index)));
    if args.hosts.json {
        let to_json = |(result, hosts): (&RunOutput, Vec<usize>)| {
            json!({
                "hosts": names(&hosts),
                "status": result.status,
                "stdout": String::from_utf8_lossy(&result.stdout),
                "stderr": String::from_utf8_lossy(&result.stderr),
            })
        };
        let groups = Vec::from_iter(group(&results, |result| result).into_iter().map(to_json));
        output::print_json(&json!({"results": groups, "missing": request.missing_json(&notes)}));
    } else {
        let groups = group(&results, |result| &result.stdout);
        // Hosts that print nothing are shown only beside those that do.
        for (text, hosts) in groups.iter().filter(|(text, _)| !text.is_empty() || groups.len() > 1) {
            let end = if text.is_empty() || text.ends_with(b"\n") {
                ""
            } else {
                "\n"
            };
            output::print_data(&format!(
                "{RULE}\n{} ({})\n{RULE}\n",
                ranges::fold(names(hosts)),
                hosts.len()
            ));
            output::print_data(text);
            output::print(end);
        }
        for (text, hosts) in group(&results, |result| &result.stderr) {
            let hosts = ranges::fold(names(&hosts));
            String::from_utf8_lossy(text)
                .lines()
                .for_each(|line| output::print_stderr(&format!("{hosts}: {line}")));
        }
    }
    let has_failed = !notes.warnings.is_empty();
    if request.is_interrupted() {
        let finished = results.iter().filter(|(result, _)| result.status == Some(0));
        let hosts = finished.flat_map(|(_, hosts)| hosts);
        notes
            .warnings
            .extend(hosts.map(|index| (*index, "the command has finished".to_owned())));
    }
    request.finish(&notes)?;
    Failure::check_status(has_failed.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_word_is_shell_text_and_several_are_quoted() {
        let line = |words: &[&str]| command_line(&Vec::from_iter(words.iter().map(|word| (*word).to_owned())));
        assert_eq!(line(&["df | tail -1"]), "df | tail -1");
        assert_eq!(line(&["grep", "a b", "$HOME;"]), "grep 'a b' '$HOME;'");
    }
}
