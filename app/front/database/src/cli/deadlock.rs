//! `qd db deadlock`, whose text is also the pane's page.

use qd_command::{Failure, output};
use qd_database::{
    connection::Target,
    model::{Deadlock, DeadlockReport, DeadlockTransaction},
    views::deadlock,
};
use qd_kit::format;
use qd_os::text::escape_line;
use serde_json::{Value, json};

use super::{args::DeadlockArgs, cannot_read, connect};

const VIEW: &str = "latest deadlock";

pub(super) fn print(args: &DeadlockArgs) -> Result<(), Failure> {
    let target = args.server.target()?;
    let mut reader = connect(&target, VIEW)?;
    let report = deadlock(reader.client()).map_err(|error| cannot_read(&target, VIEW, &error))?;
    if args.json {
        output::print_json(&report_json(&report, &target));
    } else {
        output::print_data(&(deadlock_lines(&report, &target).join("\n") + "\n"));
    }
    Ok(())
}

/// Returns the command that finds PostgreSQL's deadlocks on the server's machine.
fn log_command(target: &Target) -> String {
    let is_one_word = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_.@-".contains(c));
    let service = match target {
        Target::Local(server) if is_one_word(&server.name) => &server.name,
        _ => "postgres",
    };
    format!("qd logs {service} --filter deadlock")
}

/// Returns the lines of a report, without control characters.
pub(crate) fn deadlock_lines(report: &DeadlockReport, target: &Target) -> Vec<String> {
    let name = target.name();
    let lines = match report {
        DeadlockReport::NoneDetected => vec![format!("{name} has detected no deadlock since it started.")],
        DeadlockReport::Latest(latest) => latest_lines(latest, &name),
        DeadlockReport::Count(count) => {
            let count = format::plural(*count, "deadlock");
            let place = match target {
                Target::Local(_) => "",
                Target::Named(_) => ", on its machine",
            };
            vec![
                format!("{name} has counted {count} since its statistics were reset."),
                format!(
                    "PostgreSQL writes the details only to its log{place}: {}",
                    log_command(target)
                ),
            ]
        }
    };
    lines.iter().map(|text| escape_line(text)).collect()
}

fn latest_lines(latest: &Deadlock, name: &str) -> Vec<String> {
    let mut lines = vec![format!(
        "The latest deadlock of {name} was at {}, in the server's time zone.",
        latest.time
    )];
    for transaction in &latest.transactions {
        let session = transaction
            .session
            .map_or_else(|| "a session".to_owned(), |id| format!("session {id}"));
        let user = transaction
            .user
            .as_ref()
            .map(|user| format!(" of {user}"))
            .unwrap_or_default();
        let fate = if transaction.is_victim {
            ", the victim, was rolled back"
        } else {
            " waited"
        };
        let statement = statement_text(transaction).unwrap_or_else(|| "(no statement is reported)".to_owned());
        lines.extend([
            String::new(),
            format!("{session}{user}{fate} in:"),
            format!("  {statement}"),
        ]);
    }
    lines.push(String::new());
    if !latest.is_complete {
        lines.push("Further transactions are left out, because their text may be part of a literal.".to_owned());
    }
    lines.push("An earlier statement of each transaction may have taken the lock that another waited for.".to_owned());
    lines
}

fn statement_text(transaction: &DeadlockTransaction) -> Option<String> {
    (!transaction.statement.is_empty()).then(|| transaction.statement.display(usize::MAX))
}

fn transaction_json(transaction: &DeadlockTransaction) -> Value {
    json!({
        "id": transaction.session,
        "user": transaction.user,
        "statement": statement_text(transaction),
        "victim": transaction.is_victim,
    })
}

fn report_json(report: &DeadlockReport, target: &Target) -> Value {
    let mut json = json!({"count": null, "latest": null, "log_command": null});
    match report {
        DeadlockReport::NoneDetected => json["count"] = 0.into(),
        DeadlockReport::Latest(latest) => {
            json["latest"] = json!({
                "server_time": latest.time,
                "transactions": Vec::from_iter(latest.transactions.iter().map(transaction_json)),
                "complete": latest.is_complete,
            });
        }
        DeadlockReport::Count(count) => {
            json["count"] = (*count).into();
            json["log_command"] = log_command(target).into();
        }
    }
    json
}

#[cfg(test)]
mod tests {
    use qd_database::connection::LocalServer;

    use super::*;

    #[test]
    fn a_count_comes_with_the_command_that_finds_the_details() {
        let target = Target::Local(LocalServer {
            name: "postgresql-main".to_owned(),
            ..LocalServer::default()
        });
        let command = "qd logs postgresql-main --filter deadlock";
        let text = deadlock_lines(&DeadlockReport::Count(2), &target).concat();
        assert!(text.contains("2 deadlocks") && text.ends_with(command), "{text}");
        assert_eq!(
            report_json(&DeadlockReport::Count(2), &target),
            json!({"count": 2, "latest": null, "log_command": command})
        );
    }
}
