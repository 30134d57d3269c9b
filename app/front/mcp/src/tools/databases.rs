//! The tool over the reading commands of `qd db`, for the servers of this machine.

use qd_command::Failure;

use super::{HOST, LIMIT, ROW_FILTER, Tool, why::FINDING_FIELDS, with_options};
use crate::{
    call::{Plan, Query, VerdictSource},
    child::Command,
    parameters::{Arguments, Kind, Parameter, name_list},
    settings::Settings,
};

const VIEWS: [&str; 5] = ["check", "sessions", "statements", "replication", "tables"];
/// These are all but `token`, which is only for ending a session.
const SESSION_FIELDS: &[&str] = &[
    "id",
    "user",
    "database",
    "client",
    "service",
    "address",
    "state",
    "state_text",
    "wait",
    "seconds",
    "transaction_seconds",
    "statement",
    "blockers",
    "progress",
    "pool",
];

pub(super) const DATABASE: Tool = Tool {
    name: "database",
    description: "Reads a PostgreSQL, PgBouncer, MySQL or MariaDB that runs on this machine. Start with the view \
        `check`, which gives a verdict and its cause. `sessions` lists each blocker before those that wait for it, \
        `statements` those that take the time now, `replication` the lag, and `tables` sizes, scans and dead rows. \
        Statements have no literals. It runs no SQL of yours and ends no session: the user can, with qd db terminate.",
    parameters: &[
        Parameter::new(
            "view",
            Kind::RequiredText,
            "One of check, sessions, statements, replication and tables",
        ),
        Parameter::new(
            "server",
            Kind::Text,
            "The name or port of a local server, never a URL (default: the only one; the error lists several)",
        ),
        Parameter::new(
            "database",
            Kind::Text,
            "The database of the view `tables` (default: the busiest)",
        ),
        ROW_FILTER,
        LIMIT,
        HOST,
    ],
    narrow: "add a filter, such as -state=idle or a table's name",
    may_send: false,
    is_offered: |settings| settings.has_engine("host"),
    plan,
};

fn plan(arguments: &Arguments, _: &Settings) -> Result<Plan, Failure> {
    let Some(view) = VIEWS.into_iter().find(|view| arguments.text("view") == Some(view)) else {
        return Err(Failure::usage(format!(
            "invalid `view`: expected one of {}",
            name_list(&VIEWS)
        )));
    };
    let server = arguments.text("server");
    if server.is_some_and(|name| name.contains("://")) {
        return Err(Failure::usage(
            "invalid `server`: expected the name or port of a server on this machine; a URL is unsupported",
        ));
    }
    for (name, applies) in [("database", view == "tables"), ("filter", view != "check")] {
        if !applies && arguments.text(name).is_some() {
            return Err(Failure::usage(format!("`{name}` is unsupported for the view `{view}`")));
        }
    }
    // `--local` also withholds the user's passwords, since anyone can start a process under a server's name.
    let command = Command::new(["db", view, "--json", "--local"]);
    Ok(Plan::Run(Query {
        command: with_options(command, arguments, &["database", "filter"])
            .args(["--"])
            .args(server),
        fields: match view {
            "check" => FINDING_FIELDS,
            "sessions" => SESSION_FIELDS,
            _ => &[],
        },
        verdict: (view == "check").then_some(VerdictSource::Status),
        ..Query::default()
    }))
}
