//! Judges a server that cannot be read, by its error and by PostgreSQL's process titles.

use qd_diagnosis::{Rule, Strength, Text, text};

use super::{
    Fault, Health,
    connections::{connection_limit, limit_reached_by, origin_of},
    locks, sessions,
};
use crate::{
    DatabaseError,
    model::Origin,
    reader::{Samples, Titles},
    statement::Dialect,
};

const MAX_ERROR_CHARS: usize = 160;
const POSTGRES_TOO_MANY_CONNECTIONS: &str = "53300";
const POSTGRES_CANNOT_CONNECT_NOW: &str = "57P03";
const MYSQL_TOO_MANY_CONNECTIONS: &str = "1040";
/// PostgreSQL's two codes for a failed authentication, and MySQL's two.
const ACCESS_DENIED: [&str; 4] = ["28000", "28P01", "1045", "1698"];

/// Returns an error as one redacted line.
pub fn quote_error(error: &DatabaseError) -> String {
    qd_services::quotes::quote(&error.to_string(), MAX_ERROR_CHARS)
}

/// Returns the sentence of evidence for a server's refusal.
pub fn refusal_note(error: &DatabaseError) -> String {
    format!("It replied to qd: \"{}\".", quote_error(error))
}

/// Returns the health and the headline that an error alone allows.
pub(super) fn conclude(error: &DatabaseError) -> (Health, String) {
    let headline = match error {
        DatabaseError::TimedOut => return (Health::Failing, "no reply: timed out".to_owned()),
        DatabaseError::Unprivileged { missing } => format!("cannot tell: this login lacks {missing}"),
        DatabaseError::PasswordRequired => format!("cannot log in: {error}"),
        _ if ACCESS_DENIED.contains(&error.code()) => format!("cannot log in: {}", quote_error(error)),
        _ => format!("cannot tell: {}", quote_error(error)),
    };
    (Health::Unknown, headline)
}

/// Returns the setting whose limit has refused the login.
fn exhausted_setting(error: &DatabaseError) -> Option<Text> {
    let message = error.to_string();
    match error.code() {
        // The same code reports a limit of our own role or database.
        POSTGRES_TOO_MANY_CONNECTIONS if !message.contains("connections for ") => Some(text!("max_connections")),
        MYSQL_TOO_MANY_CONNECTIONS => Some(text!("max_connections")),
        // PgBouncer has one code for all errors.
        code if !code.is_empty() && message.contains("(max_client_conn)") => Some(text!("max_client_conn")),
        _ => None,
    }
}

pub(super) fn judge_error(error: &DatabaseError, titles: &Titles, holders: &[(Origin, usize)]) -> Option<Fault> {
    if let Some(setting) = exhausted_setting(error) {
        let fault = match titles.window().latest() {
            [] => connection_limit(setting, holders),
            sessions => limit_reached_by(setting, sessions.iter()),
        };
        return Some(fault.with_note(refusal_note(error)));
    }
    if error.code() == POSTGRES_CANNOT_CONNECT_NOW {
        return Some(
            Fault::failure(Rule::DbUnavailable, Strength::Likely, text!("{subject} refuses logins"))
                .with_health(Health::Failing, quote_error(error).into())
                .with_reason(quote_error(error))
                .with_advice(text!("Next: read the progress of its recovery or shutdown in its log.")),
        );
    }
    titles.is_recovering.then(|| {
        let summary = text!("{subject} is in recovery, as a read-only standby is");
        Fault::failure(Rule::DbReadOnly, Strength::Possible, summary)
            .with_note(text!("The title of its startup process shows that it replays WAL."))
            .with_advice(text!("Next: point the clients that write at the primary."))
    })
}

pub(super) fn judge_titles(titles: &Titles) -> Vec<Fault> {
    let samples = titles.window();
    let mut found = Vec::from_iter(sessions::synchronous_standby(
        samples,
        text!("see synchronous_standby_names"),
    ));
    found.extend(locks::judge(samples, Dialect::Postgres, ""));
    if found.is_empty() {
        found.extend(busy(samples));
    }
    found
}

/// Returns the fault for a server that runs a statement in most samples. A title has only its verb.
fn busy(samples: Samples<'_>) -> Option<Fault> {
    let running = samples.iter().filter_map(|sessions| {
        sessions
            .iter()
            .find(|session| session.is_active && session.seconds > 0.0)
    });
    let session = running.clone().nth(samples.all.len() / 2)?;
    let summary = text!(
        "{subject} is busy with {} queries from {}",
        session.statement.display(30),
        &origin_of(session).name
    );
    Some(
        Fault::delay(Rule::DbSlowStatement, Strength::Possible, summary)
            .with_note(text!(
                "Process titles show a running statement in {} of {} samples.",
                running.count(),
                samples.all.len()
            ))
            .with_advice(text!("Next: log in and run TABLE pg_stat_activity.")),
    )
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::verdict::tests::headlines;

    #[test]
    fn titles_show_a_lock_queue() {
        let lines = [
            "postgres: 15/main: logical replication launcher ",
            "postgres: 15/main: walsender copy 192.0.2.8(4000) streaming 0/3000148",
            "postgres: 15/main: batch shop 2001:db8::7(4000) idle in transaction\0\0",
            "postgres: web shop [local] UPDATE waiting   ",
        ];
        let mut titles = Titles::default();
        let start = Instant::now();
        for seconds in 0..3 {
            let sessions = titles.update(
                (1..).zip(lines.map(str::to_owned)),
                start + Duration::from_secs(seconds),
            );
            titles.samples.push(sessions.into());
        }
        assert_eq!(
            headlines(judge_titles(&titles)),
            [
                "Likely Delay: a query waits in db for a lock: 2001:db8::7 (batch) probably holds it, idle in transaction"
            ]
        );
    }
}
