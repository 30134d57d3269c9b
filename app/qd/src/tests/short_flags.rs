//! The short flags of the tools that the commands imitate.

use std::ffi::OsString;

use clap::{Command, FromArgMatches};
use qd_command::{Cli, Commands, ShortFlag};

use crate::FRONTS;

const ENGINES: [&str; 16] = [
    "build",
    "container",
    "diagnostics",
    "fleet",
    "host",
    "image",
    "kernel",
    "kube",
    "kv",
    "logs",
    "pod",
    "probe",
    "proxy",
    "vm",
    "why",
    "worker",
];

fn rules() -> impl Iterator<Item = &'static ShortFlag> {
    FRONTS
        .extensions::<Commands>()
        .flat_map(|commands| commands.short_flags)
}

fn resolved(line: &str) -> Result<String, String> {
    let args = qd_cli::resolve_short_flags(FRONTS, line.split(' ').map(OsString::from).collect())
        .map_err(|error| error.to_string())?;
    Ok(args.join(" ".as_ref() as &std::ffi::OsStr).into_string().unwrap())
}

/// Returns the path and definition of `command` and of every command below it.
fn tree(path: &str, command: &Command) -> Vec<(String, Command)> {
    let below = command.get_subcommands();
    let below = below.flat_map(|child| tree(format!("{path} {}", child.get_name()).trim(), child));
    below.chain([(path.to_owned(), command.clone())]).collect()
}

#[test]
fn a_short_s_without_a_value_is_zellijs() {
    for (given, expected) in [
        ("qd ls -s", "qd ls -q"),
        ("qd ls -ns", "qd ls -nq"),
        (
            "qd -s work run -n top -s -f -- top -s",
            "qd -s work run -n top --start-suspended -f -- top -s",
        ),
        ("qd run -s work -- top", "qd run -s work -- top"),
        ("qd run ls -s", "qd run ls -s"),
        ("qd -s ls -s", "qd -s ls -s"),
    ] {
        assert_eq!(resolved(given).as_deref(), Ok(expected));
    }
}

#[test]
fn flags_of_other_tools_are_spelled_out() {
    for (given, expected) in [
        ("container run -ith db alpine", "container run -it --hostname db alpine"),
        ("container run -h=db alpine -h", "container run --hostname db alpine -h"),
        ("container run -la=b alpine", "container run --label a=b alpine"),
        ("container ps -qf name=web", "container ps -q --filter name=web"),
        ("e -l 7 notes", "e --line-number 7 notes"),
    ] {
        assert_eq!(resolved(&format!("qd {given}")), Ok(format!("qd {expected}")));
    }
}

#[test]
fn values_and_the_words_of_other_programs_are_left_alone() {
    for line in [
        "qd container run -h",
        "qd container run -eLEVEL=less alpine ls -l",
        "qd container exec web ls -ls",
        "qd container rm -- -l",
        "qd kube -nshell -l app=web",
        "qd -s kube -l host attach",
        "qd run -- host -l",
    ] {
        assert_eq!(resolved(line).as_deref(), Ok(line));
    }
}

#[test]
fn a_refusal_names_the_other_meaning() {
    for (line, expected) in [
        ("qd container stop web -sINT", "-s (Docker's --signal)"),
        ("qd container ps -as", "`qd container ls` does not support -s"),
        ("qd -s work container rm -fl a b", "-l (Docker's --link)"),
        ("qd kube pods -n shop -s https://other", "`qd -s NAME kube`"),
        ("qd kernel -l err", "-l (dmesg's --level)"),
    ] {
        let error = resolved(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn no_engine_command_takes_another_tools_flag_for_a_global_one() {
    let commands = tree("", &qd_cli::command(FRONTS));
    let is_engine = |path: &str| ENGINES.contains(&path.split(' ').next().unwrap());
    // `qd logs` alone is checked as its default subcommand.
    assert_eq!(resolved("qd logs -s 1").as_deref(), Ok("qd logs show -s 1"));
    for (path, command) in commands.iter().filter(|(path, _)| is_engine(path) && path != "logs") {
        for (letter, long) in [('s', "session"), ('l', "layout")] {
            let is_own = command.get_arguments().any(|arg| arg.get_short() == Some(letter));
            let is_foreign = letter == 'l' || rules().any(|rule| rule.0 == path && rule.1 == letter);
            let after = format!("qd {path} -{letter} 1");
            assert_eq!(resolved(&after) != Ok(after.clone()), is_foreign && !is_own, "{after}");
            for line in [format!("qd -{letter} 1 {path}"), format!("qd {path} --{long} 1")] {
                assert_eq!(resolved(&line), Ok(line));
            }
        }
    }
    for (name, letter, _) in rules().filter(|rule| cfg!(target_arch = "x86_64") || !rule.0.starts_with("vm")) {
        assert!(commands.iter().any(|(path, _)| path == name), "-{letter} of {name}");
    }
}

#[test]
fn help_gives_a_shared_letter_only_to_the_commands_own_flag() {
    let arguments = ["qd", "logs", "query", "--help"].map(OsString::from);
    let help = qd_cli::parse(FRONTS, arguments.into()).unwrap_err().to_string();
    assert!(help.contains("-l, --level") && help.contains("    --layout"), "{help}");
}

#[test]
fn a_commands_own_flag_and_the_global_one_stay_apart() {
    let parse = |line: &str| {
        let matches = qd_cli::parse(FRONTS, line.split(' ').map(OsString::from).collect()).unwrap();
        let leaf = std::iter::successors(Some(&matches), |parent| Some(parent.subcommand()?.1))
            .last()
            .unwrap();
        let value = |name| {
            leaf.try_get_raw(name)
                .ok()
                .flatten()
                .and_then(|mut values| values.next()?.to_str())
        };
        let own = ["signal", "selector", "level", "limit"].map(|name| format!("{name}: {:?}", value(name)));
        let cli = Cli::from_arg_matches(&matches).unwrap();
        (cli.session, cli.layout, own.join(" "))
    };
    for (line, session, layout, own) in [
        ("qd container kill -s HUP web", None, None, "signal: Some(\"HUP\")"),
        (
            "qd -s work container kill web",
            Some("work"),
            None,
            "signal: Some(\"KILL\")",
        ),
        (
            "qd container kill --session work -s1 web",
            Some("work"),
            None,
            "signal: Some(\"1\")",
        ),
        ("qd kube -l a=b", None, None, "selector: Some(\"a=b\")"),
        ("qd -l compact kube", None, Some("compact"), "selector: None"),
        ("qd logs query -l error x", None, None, "level: Some(\"error\")"),
        ("qd logs tap -l 5", None, None, "limit: Some(\"5\")"),
    ] {
        let (found_session, found_layout, command) = parse(line);
        assert_eq!(
            (found_session.as_deref(), found_layout.as_deref()),
            (session, layout),
            "{line}"
        );
        assert!(command.contains(own), "{line}: {command}");
    }
}
