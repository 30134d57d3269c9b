//! The table of tools. Their descriptions are all that a model knows of qd.

mod cluster;
mod databases;
mod host;
mod logs;
mod session;
mod stores;
mod why;

use qd_command::Failure;
use rmcp::model::JsonObject;

use crate::{
    call::Plan,
    child::Command,
    parameters::{Arguments, Kind, Parameter, name_list},
    settings::Settings,
};

pub(crate) use why::{PASSIVE, PASSIVE_REMARK, SENDS};

#[derive(Debug)]
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    /// What it returns, and when to use it.
    pub(crate) description: &'static str,
    pub(crate) parameters: &'static [Parameter],
    /// How to narrow a question whose answer was cut.
    pub(crate) narrow: &'static str,
    /// Whether `--send` lets it send requests.
    pub(crate) may_send: bool,
    is_offered: fn(&Settings) -> bool,
    /// Checks the arguments against the server's reach. It may block.
    pub(crate) plan: fn(&Arguments, &Settings) -> Result<Plan, Failure>,
}

const ALL: [&Tool; 14] = [
    &why::WHY,
    &host::FINDINGS,
    &host::SERVICES,
    &host::PROCESSES,
    &host::CHANGES,
    &host::COMPARE,
    &logs::LIST,
    &logs::ERRORS,
    &logs::PATTERNS,
    &logs::QUERY,
    &stores::STATUS,
    &databases::DATABASE,
    &cluster::PROBLEMS,
    &session::NOTES,
];

pub(crate) const HOST: Parameter = Parameter::new("host", Kind::Host, "Ask this host instead of this machine");
pub(crate) const LIMIT: Parameter = Parameter::new("limit", Kind::Count, "Most rows to return");
const HOSTS: Parameter = Parameter::new("hosts", Kind::Hosts, "Ask these hosts together instead of this machine");
const SINCE: Parameter = Parameter::new(
    "since",
    Kind::Text,
    "Start, such as 15m (ago), 2h or 2027-01-04T12:30:00Z",
);
const UNTIL: Parameter = Parameter::new("until", Kind::Text, "End, in the same forms");
const ROW_FILTER: Parameter = Parameter::new(
    "filter",
    Kind::Filter,
    "Keep matching rows: words, field:text, field=exact, field:>=5, -word, a OR b",
);

/// Returns the tools whose engines this build has, and that the user has allowed.
pub(crate) fn offered(settings: &Settings) -> impl Iterator<Item = &'static Tool> {
    ALL.into_iter().filter(|tool| (tool.is_offered)(settings))
}

pub(crate) fn find(settings: &Settings, name: &str) -> Result<&'static Tool, Failure> {
    offered(settings).find(|tool| tool.name == name).ok_or_else(|| {
        let names = name_list(&Vec::from_iter(offered(settings).map(|tool| tool.name)));
        Failure::usage(format!("unknown tool `{name:.40}`: expected one of {names}"))
    })
}

/// Returns whether a call is about hosts of the fleet.
pub(crate) fn names_hosts(arguments: &JsonObject) -> bool {
    let hosts = arguments.get(HOSTS.name).and_then(|hosts| hosts.as_array());
    hosts.is_some_and(|hosts| !hosts.is_empty())
}

/// Adds each of these arguments that was given, as the flag with the same name.
fn with_options(command: Command, arguments: &Arguments, names: &[&str]) -> Command {
    names
        .iter()
        .fold(command, |command, name| command.option(name, arguments.text(name)))
}

/// Starts a command of `qd fleet` for the hosts that a call names, if it names any. It never copies a collector to them.
fn fleet_command(verb: &str, arguments: &Arguments) -> Option<Command> {
    let hosts = arguments.texts(HOSTS.name);
    let flags = hosts.iter().map(|host| format!("--hosts={host}"));
    (!hosts.is_empty()).then(|| Command::new(["fleet", verb, "--json", "--no-install"]).args(flags))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the command line that a tool makes of its arguments.
    fn command_line(name: &str, arguments: Value, settings: &Settings) -> Result<String, String> {
        let tool = ALL.into_iter().find(|tool| tool.name == name).unwrap();
        let arguments = Arguments::new(rmcp::model::object(arguments), tool.parameters, settings);
        match arguments.and_then(|arguments| (tool.plan)(&arguments, settings)) {
            Ok(Plan::Run(query)) => Ok(query.command.words.join(" ")),
            Ok(Plan::Ready(collected)) => Ok(json!(collected.rows).to_string()),
            Err(failure) => Err(failure.text),
        }
    }

    #[test]
    fn why_sends_only_with_the_flag_and_never_in_a_fleet() {
        let mut settings = Settings {
            fleet: vec!["web1".to_owned()],
            ..Settings::default()
        };
        let why = |arguments, settings: &Settings| command_line("why", arguments, settings).unwrap();
        assert_eq!(
            why(json!({"target": "--fleet"}), &settings),
            "why --json --passive --verbose -- --fleet"
        );
        settings.send = Some(vec![]);
        assert_eq!(why(json!({}), &settings), "why --json --send-only --verbose --");
        settings.send = Some(vec!["a".to_owned(), "b".to_owned()]);
        assert_eq!(
            why(json!({"since": "1h"}), &settings),
            "why --json --send-only=a,b --since=1h --verbose --"
        );
        assert_eq!(
            why(json!({"target": "shop", "hosts": ["web1"]}), &settings),
            "fleet why --json --no-install --hosts=web1 --passive --verbose -- shop"
        );
    }

    #[test]
    fn a_log_is_never_an_address_or_an_arbitrary_file() {
        let others = [
            "/etc/passwd",
            "/var/log/../../etc/passwd",
            "/proc/self/environ",
            "ssh://db/x.log",
            "-",
            "./a.log",
        ];
        for log in others {
            for tool in ["log_query", "log_errors", "log_patterns"] {
                let error = command_line(tool, json!({"log": log}), &Settings::default()).unwrap_err();
                assert!(error.contains("log_list"), "{log}: {error}");
            }
        }
    }

    #[test]
    fn a_database_is_only_read_and_only_on_this_machine() {
        let call = |arguments| command_line("database", arguments, &Settings::default());
        assert_eq!(call(json!({"view": "check"})).unwrap(), "db check --json --local --");
        assert_eq!(
            call(json!({"view": "tables", "server": "--literals", "database": "shop"})).unwrap(),
            "db tables --json --local --database=shop -- --literals"
        );
        for (arguments, expected) in [
            (json!({"view": "terminate"}), "invalid `view`"),
            (
                json!({"view": "sessions", "server": "postgres://db.test"}),
                "invalid `server`",
            ),
            (json!({"view": "sessions", "literals": true}), "unknown argument"),
            (
                json!({"view": "sessions", "database": "shop"}),
                "`database` is unsupported",
            ),
            (json!({"view": "check", "filter": "lock"}), "`filter` is unsupported"),
        ] {
            let error = call(arguments).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_store_and_a_context_are_chosen_only_by_name() {
        let store = crate::settings::Store {
            name: "cache".to_owned(),
            flags: vec!["--redis=redis://:hunter22@10.0.0.5".to_owned()],
            is_given: true,
        };
        let settings = Settings {
            stores: vec![store],
            contexts: vec!["prod".to_owned()],
            ..Settings::default()
        };
        let call = |tool, arguments| command_line(tool, arguments, &settings);
        assert_eq!(
            call("store_status", json!({"store": "10.0.0.6:6379"})).unwrap_err(),
            "unknown store `10.0.0.6:6379`: expected one of `cache`"
        );
        assert!(
            call("store_status", json!({"store": "cache"}))
                .unwrap()
                .ends_with("@10.0.0.5")
        );
        assert!(call("cluster_problems", json!({"context": "test"})).is_err());
        let without_contexts = command_line("cluster_problems", json!({"context": "prod"}), &Settings::default());
        assert!(without_contexts.unwrap_err().contains("no context is offered"));
        assert!(call("cluster_problems", json!({"namespace": "../secrets"})).is_err());
        assert_eq!(
            call("cluster_problems", json!({})).unwrap(),
            "kube findings --json --headless --context=prod --all-namespaces"
        );
    }
}
