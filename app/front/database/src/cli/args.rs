//! The arguments of `qd db`. Their doc comments are the help.

use std::time::Duration;

use clap::{Args, Subcommand};
use qd_command::{Failure, filter::FilterArgs, parse_seconds};
use qd_database::{
    connection::Target,
    local::{TargetError, find_servers, resolve_target},
};

const AFTER_HELP: &str = "\
Without a command, this opens the database pane on a terminal. Elsewhere it prints the sessions.

SERVER is the name or port of a server that runs here, or a URL such as postgres://USER@HOST/DATABASE or \
mysql://USER@HOST. Passwords come from the URL, PGPASSWORD, ~/.pgpass or ~/.my.cnf.

Examples:
  qd db                                  the pane of the one server on this machine
  qd db sessions                         who waits for whom
  qd db terminate 4211                   end the blocker, after a question
  qd db statements --duration 30s        the statements that take the time
  qd db check postgres://app@db1/shop    a verdict for a script";

const CHECK_HELP: &str = "\
Exit status:
  0  no problem
  1  a problem
  2  invalid arguments, or the server was not found
  3  cannot tell";

const END_HELP: &str = "\
Nothing is done if the session has changed since it was shown. The exit status is 0 only if the end was observed.";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = AFTER_HELP)]
pub(crate) struct DatabaseArgs {
    #[command(subcommand)]
    pub(super) command: Option<DatabaseSubcommand>,
    #[command(flatten)]
    pub(super) sessions: SessionsArgs,
    /// Print the sessions instead of opening the pane, even on a terminal
    #[arg(long)]
    pub(super) headless: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum DatabaseSubcommand {
    /// List the sessions by service, with each blocker above those that wait for it
    Sessions(SessionsArgs),
    /// List the statements that take the server's time now, without their literals
    Statements(StatementsArgs),
    /// Print the server's role, and the lag of its replicas, sources, slots and archiver
    Replication(ListArgs),
    /// List the largest tables with their growth, scans, dead rows and last vacuum
    Tables(TablesArgs),
    /// Print the latest deadlock's statements, users and victim; for PostgreSQL, the count and where the details are
    Deadlock(DeadlockArgs),
    /// Observe the server for a few seconds, and print its problems
    #[command(after_help = CHECK_HELP)]
    Check(CheckArgs),
    /// Run psql or mysql with the login that qd uses
    Client(ClientArgs),
    /// Cancel a session's running statement, after asking
    #[command(after_help = END_HELP)]
    Cancel(EndArgs),
    /// Close a session and roll back its transaction, after asking
    #[command(after_help = END_HELP)]
    Terminate(EndArgs),
}

#[derive(Debug, Args)]
pub(super) struct ServerArgs {
    /// Name or port of a local server, or a postgres:// or mysql:// URL (default: that of PGHOST, or else the one local
    /// server)
    server: Option<String>,
    /// Accept only a server that runs on this machine, and use none of your passwords for it
    #[arg(long)]
    pub(super) local: bool,
    // clap would print a second operand with its password.
    #[arg(hide = true)]
    extra: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// Print one JSON object per line, with null for unknown values
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
}

#[derive(Debug, Args)]
pub(super) struct SessionsArgs {
    #[command(flatten)]
    pub(super) list: ListArgs,
    /// Also list each idle session, as --json and --filter always do
    #[arg(short, long)]
    pub(super) all: bool,
    /// Print statements with their literals, which may be personal data or secrets
    #[arg(long)]
    pub(super) literals: bool,
}

#[derive(Debug, Args)]
pub(super) struct StatementsArgs {
    #[command(flatten)]
    pub(super) list: ListArgs,
    /// Time to measure for, such as 30s, from 1s to 1m
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_period)]
    pub(super) duration: Duration,
}

#[derive(Debug, Args)]
pub(super) struct TablesArgs {
    #[command(flatten)]
    pub(super) list: ListArgs,
    /// Database to read (default: PostgreSQL's busiest or that of the URL, and all of MySQL's)
    #[arg(short, long, value_name = "NAME")]
    pub(super) database: Option<String>,
    /// Time to measure growth for, such as 30s, from 1s to 1m
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_period)]
    pub(super) duration: Duration,
}

#[derive(Debug, Args)]
pub(super) struct DeadlockArgs {
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// Print one JSON object, with null for unknown values
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// Print the findings as a JSON array, as qd why does; the verdict goes to standard error
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ClientArgs {
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// Database to open (default: that of the URL, or else the server's usual one)
    #[arg(short, long, value_name = "NAME")]
    pub(super) database: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct EndArgs {
    /// ID of the session, from qd db sessions
    // It is parsed later, because clap would print a URL in its place with the password.
    pub(super) id: String,
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// Do not ask
    #[arg(short, long)]
    pub(super) yes: bool,
    /// Do nothing unless the session is as it was when qd db sessions --json printed this token
    #[arg(long, value_name = "TOKEN")]
    pub(super) expect: Option<String>,
    /// Run this command under sudo, and record the result in this user's session
    #[arg(long, hide = true, requires = "expect", conflicts_with_all = ["yes", "print_record"])]
    pub(super) sudo: bool,
    /// Print the record of the attempt as a JSON line, instead of sending it to a session
    #[arg(long, hide = true)]
    pub(super) print_record: bool,
}

/// The ranking by samples covers at most a minute.
fn parse_period(text: &str) -> Result<Duration, String> {
    let period = parse_seconds(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_secs(60)).contains(&period);
    is_valid.then_some(period).ok_or_else(|| "expected 1s to 1m".to_owned())
}

impl ServerArgs {
    /// Returns the operand, unless there are several.
    pub(super) fn name(&self) -> Result<Option<&str>, Failure> {
        if !self.extra.is_empty() {
            return Err(Failure::usage(
                "too many arguments: expected a command, and then at most one server",
            ));
        }
        Ok(self.server.as_deref())
    }

    /// Finds the server, without connecting to it.
    pub(super) fn target(&self) -> Result<Target, Failure> {
        let name = self.name()?;
        if self.local && name.is_some_and(|name| name.contains("://")) {
            return Err(Failure::usage(
                "invalid server: --local takes a name or a port, and no URL",
            ));
        }
        match resolve_target(name).map_err(Failure::usage)? {
            Target::Local(mut server) => {
                server.may_use_credentials &= !self.local;
                Ok(Target::Local(server))
            }
            // A variable such as PGHOST has named it.
            Target::Named(_) if self.local => match <[_; 1]>::try_from(find_servers()) {
                Ok([mut server]) => {
                    server.may_use_credentials = false;
                    Ok(Target::Local(server))
                }
                Err(servers) if servers.is_empty() => Err(Failure::usage(TargetError::NoServer)),
                Err(servers) => Err(Failure::usage(TargetError::Ambiguous(servers))),
            },
            named => Ok(named),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        server: ServerArgs,
    }

    #[test]
    fn a_misplaced_url_is_refused_without_its_password() {
        for words in [
            ["qd", "5432", "postgres://a:plum@h"],
            ["qd", "--local", "postgres://a:plum@h"],
        ] {
            let failure = CommandLine::parse_from(words).server.target().unwrap_err();
            assert!(failure.status == 2 && !failure.text.contains("plum"), "{failure}");
        }
    }

    #[test]
    fn a_period_is_refused_rather_than_shortened() {
        assert_eq!(parse_period("60"), Ok(Duration::from_secs(60)));
        assert!(
            ["0", "500ms", "2m", "soon"]
                .into_iter()
                .all(|text| parse_period(text).is_err())
        );
    }
}
