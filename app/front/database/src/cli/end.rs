//! `qd db cancel` and `qd db terminate`.

use std::process::{Command, Stdio};

use qd_command::{EXIT_INCOMPLETE, Failure, confirm, output};
use qd_database::{
    DatabaseError,
    connection::Target,
    control::{self, EndOutcome, EndRequest, Ending},
    local::Origins,
    model::Product,
};
use qd_os::text::escape_line;

use super::{args::EndArgs, cannot_read, connect};
use crate::recording::EndRecord;

pub(super) fn run(ending: Ending, args: &EndArgs) -> Result<(), Failure> {
    let id = args.id.parse::<u64>().map_err(|_| {
        Failure::usage("invalid session ID: expected a number from `qd db sessions`, and then the server")
    })?;
    if args.sudo {
        return run_under_sudo(ending, id, args);
    }
    let expected = args
        .expect
        .as_ref()
        .map(|token| EndRequest::from_token(ending, id, token));
    let expected = expected.transpose().map_err(Failure::usage)?;
    let target = args.server.target()?;
    let verb = ending.as_str();
    let subject = format!("session {id} of {}", target.name());
    let cannot = |reason: &str| Failure::failed(escape_line(&format!("cannot {verb} {subject}: {reason}")));

    let mut reader = connect(&target, "sessions")?;
    let product = reader.server().product;
    if product == Product::PgBouncer {
        return Err(cannot(&DatabaseError::UnsupportedByPooler.to_string()));
    }
    let mut sessions = reader
        .sessions()
        .map_err(|error| cannot_read(&target, "sessions", &error))?;
    Origins::new(&target).fill(&mut sessions);
    let Some(session) = sessions.iter().find(|session| session.id == id) else {
        return Err(cannot("not found; nothing was done"));
    };
    if expected.is_some_and(|expected| !expected.matches(session)) {
        return Err(cannot("it has changed since it was shown; nothing was done"));
    }
    ending
        .check(product, session)
        .map_err(|error| cannot(&error.to_string()))?;

    // These lines belong to the question, which is on standard error too.
    for line in control::describe(ending, session, &sessions) {
        output::print_stderr(&escape_line(&line));
    }
    if !args.yes {
        ask(ending, &subject)?;
    }
    let request = EndRequest::from_session(ending, session);
    let result = control::end(&mut reader, &request);
    let record = EndRecord::new(&target, &request, Some(session), &result);
    if args.print_record {
        output::print_json(&record.to_json());
    } else {
        record.send();
    }

    let report = result.map_err(|error| cannot(&format!("{error}{}", rights_advice(&target, &error))))?;
    match report.outcome {
        EndOutcome::Ended => {
            output::print(&format!("{report}\n"));
            Ok(())
        }
        EndOutcome::Unobserved => Err(Failure::new(EXIT_INCOMPLETE, report)),
        EndOutcome::Gone | EndOutcome::Changed | EndOutcome::StillRunning => Err(Failure::failed(report)),
    }
}

fn ask(ending: Ending, subject: &str) -> Result<(), Failure> {
    confirm(&match ending {
        Ending::Cancel => format!("Cancel the statement of {subject}?"),
        Ending::Terminate => format!("Terminate {subject}?"),
    })
}

/// Repeats the command as root, and sends its record, because root's process does not reach this user's session.
fn run_under_sudo(ending: Ending, id: u64, args: &EndArgs) -> Result<(), Failure> {
    let server = args.server.name()?;
    // Under sudo's `use_pty`, a command whose output is a pipe cannot read the terminal. The token binds the answer.
    ask(ending, &format!("session {id} as root"))?;
    let finished = Command::new("sudo")
        .arg(qd_pane::executable())
        .args(["db", ending.as_str(), "--yes", "--print-record"])
        .args(args.expect.iter().map(|token| format!("--expect={token}")))
        .args(args.server.local.then_some("--local"))
        .args(["--", &args.id])
        .args(server)
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| Failure::failed(format!("cannot run sudo: {error}")))?;
    for line in String::from_utf8_lossy(&finished.stdout).lines() {
        match EndRecord::from_json(ending, line) {
            Some(record) => record.send(),
            None => output::print_data(&format!("{line}\n")),
        }
    }
    let status = finished.status.code().and_then(|code| u8::try_from(code).ok());
    Failure::check_status(status.unwrap_or(1))
}

/// Returns the text to append to an error that a lack of rights has caused.
pub(crate) fn rights_advice(target: &Target, error: &DatabaseError) -> &'static str {
    match (target, target.product()) {
        _ if !control::is_permission_error(error) => "",
        (Target::Local(_), _) if !qd_root::is_root() => "; run it with sudo",
        (_, Product::MySql | Product::MariaDb) => "; use a login with the privilege to end other users' connections",
        _ => "; use a login with pg_signal_backend, or a superuser",
    }
}
