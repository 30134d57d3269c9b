//! Every command, action and kind of pane is classified for `qd --read-only` and `qd --redact`.

use std::collections::{BTreeMap, BTreeSet};

use qd_command::{
    DropIn,
    guard::{self, Access},
};
use qd_mux::PaneSpec;
use qd_pane::guard::{name_access, pane_access};

/// Adds a command and those below it, each with its own and its parents' definitions.
fn collect<'a>(path: &str, levels: &[&'a clap::Command], all: &mut BTreeMap<String, Vec<&'a clap::Command>>) {
    let command = levels.last().unwrap();
    if !command.is_subcommand_required_set() {
        all.insert(path.to_owned(), levels.to_vec());
    }
    for subcommand in command.get_subcommands() {
        let path = format!("{path} {}", subcommand.get_name());
        collect(path.trim_start(), &[levels, &[subcommand]].concat(), all);
    }
}

#[test]
fn every_command_is_classified_once() {
    let parser = qd_cli::command(crate::FRONTS);
    let mut commands = BTreeMap::new();
    collect("", &[&parser], &mut commands);
    for drop_in in crate::FRONTS.extensions::<DropIn>() {
        let name = drop_in.command.unwrap_or(drop_in.program);
        commands.entry(name.to_owned()).or_default();
    }
    let mut problems = Vec::new();
    let mut classified = BTreeSet::new();
    for rule in guard::rules() {
        for path in rule.paths() {
            if !classified.insert(path.clone()) {
                problems.push(format!("`qd {path}` is classified twice"));
            }
            let Some(levels) = commands.get(&path) else {
                // A build may lack a whole command.
                let first = path.split(' ').next().unwrap();
                if parser.find_subcommand(first).is_some() {
                    problems.push(format!("`qd {path}` does not exist"));
                }
                continue;
            };
            for name in [rule.changes_with, rule.reads_with, rule.exact_with].concat() {
                if levels
                    .iter()
                    .all(|command| guard::find_argument(command, name).is_none())
                {
                    problems.push(format!("`qd {path}` has no argument `{name}`"));
                }
            }
        }
    }
    let missing = commands.keys().filter(|path| !classified.contains(*path));
    problems.extend(missing.map(|path| format!("`qd {path}` is not classified as reading or changing")));
    assert!(
        problems.is_empty(),
        "in app/command/src/guard/table.rs:\n{}",
        problems.join("\n")
    );
}

#[test]
fn every_action_of_the_session_is_classified() {
    let names = qd_mux::registry().iter().map(|action| action.name);
    let missing = Vec::from_iter(names.filter(|name| name_access(name).is_none()));
    assert!(missing.is_empty(), "app/pane/src/guard.rs lacks {missing:?}");
}

#[test]
fn every_kind_of_pane_and_its_actions_are_classified() {
    super::contract::for_each_kind(|kind, pane, problems| {
        // With an address, a store's pane only reads.
        let spec = PaneSpec {
            kind: kind.split(' ').next().unwrap().to_owned(),
            args: [("etcd".to_owned(), "127.0.0.1:2379".to_owned())].into(),
            ..PaneSpec::default()
        };
        match pane_access(&spec) {
            None => _ = problems.insert(format!("app/pane/src/guard.rs lacks the kind {kind}")),
            Some(Access::Read) => {
                for tab in ["1", "2", "3", "4", "5"] {
                    super::contract::press(pane, &format!("Esc {tab}"));
                    let labels = pane.controls().unclassified_actions().into_iter();
                    problems.extend(labels.map(|label| format!("{kind}: View::access does not classify `{label}`")));
                }
            }
            // The pane is refused with all its actions.
            Some(_) => {}
        }
    });
}
