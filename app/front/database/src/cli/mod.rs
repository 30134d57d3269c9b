//! `qd db`: opens the database pane, prints its views, judges a server, and ends a session.

mod args;
mod check;
mod client;
mod deadlock;
mod end;
mod sessions;
mod views;

use std::{io::IsTerminal, time::Duration};

use qd_command::{Cli, Failure, guard, output, pane};
use qd_database::{
    DatabaseError,
    connection::{ConnectOptions, Login, Target},
    control::Ending,
    local::{TargetError, resolve_target},
    reader::Reader,
};
use qd_kit::format;
use qd_os::text::escape_line;

use self::args::{DatabaseArgs, DatabaseSubcommand, ServerArgs, SessionsArgs};
pub(crate) use self::{deadlock::deadlock_lines, end::rights_advice, sessions::session_json, views::growth_text};

/// The cell of a value that the server does not report.
const UNKNOWN: &str = "-";

#[derive(clap::Subcommand)]
pub(crate) enum DatabaseCommand {
    /// Show the sessions, locks, statements, replication and tables of PostgreSQL, PgBouncer, MySQL or MariaDB
    Db(Box<DatabaseArgs>),
}

impl qd_command::Command for DatabaseCommand {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Db(args) = self;
        qd_command::service::select_session(cli);
        match &args.command {
            None if opens_pane(&args) => open_pane(cli, &args.sessions.list.server),
            None => sessions::print(cli, &args.sessions),
            Some(DatabaseSubcommand::Sessions(args)) => sessions::print(cli, args),
            Some(DatabaseSubcommand::Statements(args)) => views::print_statements(args),
            Some(DatabaseSubcommand::Replication(args)) => views::print_replication(args),
            Some(DatabaseSubcommand::Tables(args)) => views::print_tables(args),
            Some(DatabaseSubcommand::Deadlock(args)) => deadlock::print(args),
            Some(DatabaseSubcommand::Check(args)) => check::run(cli, args),
            Some(DatabaseSubcommand::Client(args)) => client::run(args),
            Some(DatabaseSubcommand::Cancel(args)) => end::run(Ending::Cancel, args),
            Some(DatabaseSubcommand::Terminate(args)) => end::run(Ending::Terminate, args),
        }
    }
}

/// Returns whether there is a terminal, and no flag that only the printed list has.
fn opens_pane(args: &DatabaseArgs) -> bool {
    let SessionsArgs { list, all, literals } = &args.sessions;
    let has_filter = !list.filter.filter.is_empty() || list.filter.view.is_some();
    let wants_output = [args.headless, list.json, list.server.local, has_filter, *all, *literals].contains(&true);
    let has_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    has_terminal && !wants_output && !guard::is_redacting()
}

fn open_pane(cli: &Cli, args: &ServerArgs) -> Result<(), Failure> {
    let name = args.name()?;
    let option = match (name, resolve_target(name)) {
        // The session has neither this shell's variables nor its directory.
        (Some(url), Ok(Target::Named(login))) => {
            // A pane's options are stored.
            let public = Login::url_without_password(url).map_err(Failure::usage)?;
            if public != url {
                output::print_stderr("the pane does not get the URL's password, and asks for it");
            }
            Some((
                "url",
                Some(login.url_with_tls_settings(&login.url_with_options_of(&public))),
            ))
        }
        (None, Ok(Target::Named(login))) => Some(("url", Some(login.url_with_tls_settings(&login.to_string())))),
        (_, Ok(Target::Local(server))) if server.may_use_credentials => Some(("service", Some(server.service))),
        (_, Ok(Target::Local(_))) => None,
        // The pane then offers a choice.
        (None, Err(TargetError::NoServer | TargetError::Ambiguous(_))) => None,
        (_, Err(error)) => return Err(Failure::usage(error)),
    };
    let (kind, options) = (crate::pane::KIND.name, option.as_slice());
    // A pane shares the session's root view and recording.
    if pane::should_open(false) {
        pane::open(cli, kind, options, None, None)
    } else {
        pane::open_tool(cli, kind, options)
    }
}

/// Logs in. `view` is what the caller wants to read, for the error.
fn connect(target: &Target, view: &str) -> Result<Reader, Failure> {
    Reader::open(target, ConnectOptions::default()).map_err(|error| {
        let mut failure = cannot_read(target, view, &error);
        failure
            .text
            .extend(login_advice(target, &error).map(|advice| format!(". {advice}")));
        failure
    })
}

fn cannot_read(target: &Target, view: &str, error: &DatabaseError) -> Failure {
    Failure::failed(escape_line(&format!(
        "cannot read the {view} of {}: {error}",
        target.name()
    )))
}

/// Returns the next step after a local server has refused the default login.
fn login_advice(target: &Target, error: &DatabaseError) -> Option<&'static str> {
    let is_local = matches!(target, Target::Local(_));
    (is_local && qd_database::monitor::is_login_error(error)).then(|| {
        if qd_root::is_root() {
            "Give a URL with a login, such as postgres://USER@localhost/DATABASE or mysql://USER@localhost"
        } else {
            "Run it with sudo, or give a URL with a login"
        }
    })
}

/// Prints a table, or `if_empty` on standard error. The columns in `right` are right-aligned.
fn print_table(header: &[&str], rows: &[Vec<String>], right: std::ops::Range<usize>, if_empty: &str) {
    if rows.is_empty() {
        output::print_stderr(if_empty);
    } else {
        output::print_data(&output::table(header, rows, right));
    }
}

fn cell<T>(value: Option<T>, to_text: impl Fn(T) -> String) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), to_text)
}

fn text_cell(text: &str) -> String {
    if text.is_empty() { UNKNOWN } else { text }.to_owned()
}

fn time_text(seconds: f64) -> String {
    match Duration::try_from_secs_f64(seconds) {
        // A lag or a clock with whole seconds has no fraction to show.
        Ok(time) if time.subsec_nanos() == 0 && time.as_secs() < 60 => format!("{}s", time.as_secs()),
        Ok(time) => format::duration(time),
        Err(_) => UNKNOWN.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_of_a_pane_keeps_all_but_its_password() {
        for (url, expected) in [
            ("postgres://app:p:l@um@db1:5433/shop", "postgres://app@db1:5433/shop"),
            (
                "postgres://db1?pass%77ord=plum&sslmode=verify-full&user=app",
                "postgres://db1?sslmode=verify-full&user=app",
            ),
            ("mysql://app@db1/shop?pass=plum", "mysql://app@db1/shop"),
            (
                "postgres://app@db1?passfile=/etc/pg",
                "postgres://app@db1?passfile=/etc/pg",
            ),
        ] {
            assert_eq!(Login::url_without_password(url).unwrap(), expected);
        }
        assert!(Login::url_without_password("postgres://app:pl/um@db1").is_err());
    }
}
