//! Reads InnoDB's report of the latest deadlock, or PostgreSQL's count of them.
//!
//! InnoDB prints statements unescaped and may cut them, so a literal can imitate any line of its status. It cannot
//! remove a real line, so a heading is trusted only if it is the only one of its kind.

use std::net::IpAddr;

use qd_inspect::sql::Dialect;
use serde::{Deserialize, Serialize};

use super::{count, only_row};
use crate::{
    DatabaseError, Result,
    connection::Client,
    model::{Deadlock, DeadlockReport, DeadlockTransaction},
    row::quoted,
    statement::Statement,
};

const POSTGRES_COUNT: &str = "SELECT sum(deadlocks) AS deadlocks FROM pg_stat_database";
const INNODB_STATUS: &str = "SHOW ENGINE INNODB STATUS";
/// Only MariaDB has this counter.
const INNODB_COUNT: &str = "SHOW GLOBAL STATUS LIKE 'Innodb_deadlocks'";

const DEADLOCK_HEADING: &str = "\nLATEST DETECTED DEADLOCK\n------------------------\n";
const NEXT_HEADING: &str = "\n------------\nTRANSACTIONS\n";
const VICTIM_HEADING: &str = "\n*** WE ROLL BACK TRANSACTION (";
const TRUNCATION_MARK: &str = "... truncated...\n";
const STATUS_END: &str = "END OF INNODB MONITOR OUTPUT\n============================";

/// The reason for which InnoDB's status gives no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DeadlockError {
    /// The status exceeds the server's limit of 1 MiB.
    #[error("the server has truncated SHOW ENGINE INNODB STATUS")]
    Truncated,
    /// Its headings are repeated, missing or out of order.
    #[error("the report has an unknown form, or a statement imitates its headings; run SHOW ENGINE INNODB STATUS")]
    Ambiguous,
    /// MariaDB has counted deadlocks, and has no report.
    #[error("the server has counted deadlocks but kept no report; check innodb_deadlock_report")]
    NotReported,
}

/// Returns what the server knows of its deadlocks, without literals or rows.
pub fn deadlock(client: &mut Client) -> Result<DeadlockReport> {
    if super::dialect(client)? == Dialect::Postgres {
        let total = count(&only_row(client.query(POSTGRES_COUNT)?)?, "deadlocks");
        return total.map(DeadlockReport::Count).ok_or(DatabaseError::InvalidReply);
    }
    // The counter is read first, so that a deadlock between the two statements is in the report.
    let has_counted = client.query(INNODB_COUNT)?.iter().any(|row| row.number("value") > 0.0);
    match parse_status(only_row(client.query(INNODB_STATUS)?)?.text("status"))? {
        Some(latest) => Ok(DeadlockReport::Latest(latest)),
        None if has_counted => Err(DeadlockError::NotReported.into()),
        None => Ok(DeadlockReport::NoneDetected),
    }
}

fn parse_status(status: &str) -> std::result::Result<Option<Deadlock>, DeadlockError> {
    // Without its end, a status may have lost the real heading and kept an imitation.
    if !status.trim_end().ends_with(STATUS_END) {
        return Err(DeadlockError::Truncated);
    }
    let [head, _] = Vec::from_iter(status.split(NEXT_HEADING))[..] else {
        return Err(DeadlockError::Ambiguous);
    };
    match Vec::from_iter(head.split(DEADLOCK_HEADING))[..] {
        [_] if status.contains(TRUNCATION_MARK) => Err(DeadlockError::Truncated),
        [_] => Ok(None),
        [_, section] => parse_section(section).map(Some).ok_or(DeadlockError::Ambiguous),
        _ => Err(DeadlockError::Ambiguous),
    }
}

fn parse_section(section: &str) -> Option<Deadlock> {
    let (body, victim) = section.rsplit_once(VICTIM_HEADING)?;
    let victim: usize = victim.trim_end().strip_suffix(')')?.parse().ok()?;
    let mut blocks = body.split("\n*** ");
    let (time, _thread) = blocks.next()?.trim().rsplit_once(' ')?;
    if !time.chars().all(|c| c.is_ascii_digit() || "-: ".contains(c)) {
        return None;
    }
    // The other blocks are locks, with the contents of their rows.
    let blocks = blocks.filter_map(|block| block.strip_prefix('(')?.split_once(") TRANSACTION:\n"));
    let mut deadlock = Deadlock {
        time: time.to_owned(),
        transactions: Vec::new(),
        is_complete: true,
    };
    let mut may_be_in_literal = false;
    for (position, (number, block)) in (1..).zip(blocks) {
        if number.parse() != Ok(position) {
            return None;
        }
        // Every deadlock has two real headings. A third may be the rest of the statement before it.
        deadlock.is_complete &= position <= 2 || !may_be_in_literal;
        if deadlock.is_complete {
            let (thread, sql) = split_transaction(block);
            may_be_in_literal = !is_closed(sql);
            deadlock.transactions.push(DeadlockTransaction {
                session: thread.split(',').next().and_then(|id| id.parse().ok()),
                user: user(thread).map(quoted),
                statement: Statement::new(sql, Dialect::Mysql),
                is_victim: position == victim,
            });
        }
    }
    (deadlock.transactions.len() >= 2).then_some(deadlock)
}

/// Returns the line of a transaction's thread from its ID on, and the statement that follows it.
fn split_transaction(block: &str) -> (&str, &str) {
    let rest = block.split_once(" thread id ").map_or("", |(_, rest)| rest);
    rest.split_once('\n').unwrap_or((rest, ""))
}

/// Returns whether a text certainly ends outside quotes and comments.
fn is_closed(sql: &str) -> bool {
    const PROBE: &str = "qd_end_of_statement";
    let probed = Statement::new(&format!("{sql}\n{PROBE}"), Dialect::Mysql);
    !sql.contains(PROBE) && probed.as_str().ends_with(PROBE)
}

/// Returns the user in `…, query id 19 HOST ADDRESS USER STATE`. A client has a host, an address or both. A
/// replication thread has only a state.
fn user(thread: &str) -> Option<&str> {
    let (_, client) = thread.split_once(", query id ")?;
    let is_address = |word: &str| word.parse::<IpAddr>().is_ok();
    match Vec::from_iter(client.split(' ').skip(1))[..] {
        [_, address, user, ..] if is_address(address) => Some(user),
        [host, user, ..] if host == "localhost" || is_address(host) => Some(user),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // These are real statuses, without the sections after the transactions. Each literal contains `secret`.
    const MARIADB: &str = include_str!("deadlock/mariadb-10.11-plain.txt");
    const MYSQL: &str = include_str!("deadlock/mysql-8.4-plain.txt");
    const IMITATIONS: [&str; 2] = [
        include_str!("deadlock/mariadb-10.11-forged.txt"),
        include_str!("deadlock/mysql-8.4-forged.txt"),
    ];
    const UPDATE: &str = "update accounts set note=? where id=?";

    fn without_deadlock(status: &str) -> String {
        let start = status.find(DEADLOCK_HEADING).unwrap();
        format!("{}{}", &status[..start], &status[status.find(NEXT_HEADING).unwrap()..])
    }

    #[test]
    fn real_reports_give_the_time_users_statements_and_victim() {
        for (status, time, expected) in [
            (
                MARIADB,
                "2027-01-10 05:16:57",
                [(7, "billing", true), (8, "shop", false)],
            ),
            (
                MYSQL,
                "2027-01-10 05:16:59",
                [(11, "shop", false), (10, "billing", true)],
            ),
        ] {
            let transactions = expected.map(|(session, user, is_victim)| DeadlockTransaction {
                session: Some(session),
                user: Some(user.to_owned()),
                statement: Statement::new(UPDATE, Dialect::Mysql),
                is_victim,
            });
            let expected = Deadlock {
                time: time.to_owned(),
                transactions: transactions.to_vec(),
                is_complete: true,
            };
            assert_eq!(parse_status(status), Ok(Some(expected)));
        }
    }

    #[test]
    fn imitated_headings_are_refused() {
        for status in IMITATIONS {
            assert_eq!(parse_status(status), Err(DeadlockError::Ambiguous));
            let only_transaction = status.replacen(NEXT_HEADING, "\n", 1);
            assert_eq!(parse_status(&only_transaction), Err(DeadlockError::Ambiguous));
        }
    }

    #[test]
    fn a_third_transaction_is_shown_only_if_it_cannot_be_a_literal() {
        let third = "\n*** WAITING FOR THIS LOCK TO BE GRANTED:\n*** (3) TRANSACTION:\n\
                     MariaDB thread id 9, OS thread handle 1, query id 1 localhost plum Updating\ncommit";
        let parse = |status: String| parse_status(&status).unwrap().unwrap();
        let imitated = parse(MARIADB.replace("secret-d", &format!("secret-d{third}")));
        assert_eq!((imitated.transactions.len(), imitated.is_complete), (2, false));
        let real = parse(MARIADB.replace(VICTIM_HEADING, &format!("{third}{VICTIM_HEADING}")));
        assert_eq!(real.transactions[2].user.as_deref(), Some("plum"));
    }

    #[test]
    fn a_report_inside_a_running_statement_is_ignored() {
        let report = &MYSQL[..MYSQL.find(NEXT_HEADING).unwrap()];
        let status = without_deadlock(MYSQL).replace("Trx id counter", &format!("select '{report}'"));
        assert_eq!(parse_status(&status), Ok(None));
    }

    #[test]
    fn only_a_whole_status_shows_that_there_was_none() {
        let status = without_deadlock(MARIADB);
        assert_eq!(parse_status(&status), Ok(None));
        let shortened = status.replace("Trx id counter", TRUNCATION_MARK);
        assert_eq!(parse_status(&shortened), Err(DeadlockError::Truncated));
        for end in 0..status.trim_end().len() {
            assert_eq!(parse_status(&status[..end]), Err(DeadlockError::Truncated));
        }
    }

    #[test]
    fn no_cut_of_a_status_leaks_a_literal() {
        for status in [MARIADB, MYSQL].into_iter().chain(IMITATIONS) {
            for end in 0..status.len() {
                assert!(!format!("{:?}", parse_status(&status[..end])).contains("secret"));
            }
        }
    }

    #[test]
    fn the_user_follows_the_host_and_address() {
        for (client, expected) in [
            ("web1 10.0.0.5 shop updating", Some("shop")),
            ("::1 shop Sending data", Some("shop")),
            ("Applying batch of row changes (update)", None),
        ] {
            assert_eq!(user(&format!("7, OS thread handle 1, query id 19 {client}")), expected);
        }
    }
}
