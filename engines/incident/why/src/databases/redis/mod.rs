//! Observes Redis and Valkey. Of a client's command, only the name is kept.

mod backlogs;
mod findings;
mod queues;

use std::time::{Duration, Instant};

use qd_database::{DatabaseError, Result, reader::repeat};
use qd_redis_rules::{Fault, Fields, Observation, SlowEntry};

use self::queues::Queues;
use super::{
    connection::{Connection, MAX_VALUES, lossy},
    server::Server,
};

const SAMPLES: u32 = 4;
/// `CLIENT LIST` blocks the server for a time that grows with the number of clients.
const MAX_LISTED_CLIENTS: u64 = 2000;
/// An older slow command does not explain the present symptom.
const SLOW_LOG_WINDOW: Duration = Duration::from_secs(60);
const MAX_DELAY_FOR_QUEUES: Duration = Duration::from_millis(250);
const MAX_DEPTH: usize = 3;

#[derive(Debug)]
enum Reply {
    Text(String),
    List(Vec<Reply>),
}

impl Reply {
    fn read(connection: &mut Connection<'_>, depth: usize, budget: &mut usize) -> Result<Self> {
        let line = connection.read_line()?;
        let (kind, rest) = line.split_at_checked(1).ok_or(DatabaseError::InvalidReply)?;
        match (kind, rest.parse::<usize>()) {
            ("-", _) if depth == 0 => Err(match rest.split(' ').next().unwrap_or_default() {
                "NOAUTH" => DatabaseError::PasswordRequired,
                code => DatabaseError::Refused {
                    code: code.to_owned(),
                    message: rest.to_owned(),
                },
            }),
            ("+" | ":", _) => Ok(Self::Text(rest.to_owned())),
            ("$", Ok(length)) => Ok(Self::Text(lossy(&connection.read(length.saturating_add(2))?[..length]))),
            ("$", Err(_)) if rest == "-1" => Ok(Self::Text(String::new())),
            ("*", Ok(count)) if depth < MAX_DEPTH && count <= *budget => {
                *budget -= count;
                (0..count)
                    .map(|_| Self::read(connection, depth + 1, budget))
                    .collect::<Result<_>>()
                    .map(Self::List)
            }
            _ => Err(DatabaseError::InvalidReply),
        }
    }

    /// Returns the text, which for a list is that of its first element.
    fn text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::List(items) => items.first().map_or("", Self::text),
        }
    }

    fn items(&self) -> &[Self] {
        match self {
            Self::Text(_) => &[],
            Self::List(items) => items,
        }
    }
}

pub(super) fn examine(server: &Server<'_>) {
    let mut observation = Observation::default();
    let mut queues = Queues::default();
    let result = observe(server, &mut observation, &mut queues);
    let faults = observation.faults();
    let mut suspects = findings::describe_all(server, &observation, &faults);
    suspects.extend(backlogs::describe_all(server, &observation, &queues));
    if let Err(error) = &result {
        server.report_gap(error, "INFO and SLOWLOG GET");
        let explains_timeout = |fault: &Fault<'_>| {
            matches!(
                fault,
                Fault::CostlyCommand { .. } | Fault::SlowCommand { .. } | Fault::Paused(_)
            )
        };
        if !matches!(error, DatabaseError::TimedOut) || !faults.iter().any(explains_timeout) {
            suspects.extend(findings::refusal(server, error));
        }
    }
    server.report(
        suspects,
        result
            .is_ok()
            .then_some("slow command, refused write or lack of connections"),
    );
}

fn command(connection: &mut Connection<'_>, line: &'static str) -> Result<Reply> {
    let mut budget = MAX_VALUES;
    connection.request(format!("{line}\r\n").as_bytes(), |it| Reply::read(it, 0, &mut budget))
}

fn info(connection: &mut Connection<'_>) -> Result<Fields> {
    Ok(command(connection, "INFO all")?
        .text()
        .lines()
        .take(MAX_VALUES)
        .filter_map(|line| line.split_once(':'))
        .collect())
}

/// Returns the entries of the commands that `info` has statistics for. The new name of a renamed command is a secret,
/// and the statistics have only the original.
fn slow_log(reply: &Reply, info: &Fields) -> Vec<SlowEntry> {
    let parse = |item: &Reply| {
        let field = |index: usize| item.items().get(index).map_or("", Reply::text);
        let entry = SlowEntry {
            time: field(1).parse().ok()?,
            duration: Duration::from_micros(field(2).parse().ok()?),
            command: field(3).to_owned(),
            client: field(4).to_owned(),
            client_name: field(5).to_owned(),
        };
        info.get(&format!("cmdstat_{}", entry.command.to_lowercase()))
            .map(|_| entry)
    };
    reply.items().iter().filter_map(parse).collect()
}

/// Counts an error reply to qd's own command, which the server counts among those to its clients.
fn count_own_error<T>(counts: &mut Fields, result: Result<T>) -> Result<T> {
    if let Err(DatabaseError::Refused { code, .. }) = &result {
        let count = counts.number(code).unwrap_or(0) + 1;
        counts.0.insert(code.clone(), count.to_string());
    }
    result
}

fn observe(server: &Server<'_>, seen: &mut Observation, queues: &mut Queues) -> Result<()> {
    let connection = &mut Connection::open(server)?;
    seen.info = info(connection)?;
    let start = Instant::now();
    let client_count = seen.info.number("connected_clients");
    let mut may_list = client_count.is_some_and(|count| count <= MAX_LISTED_CLIENTS);
    // This comes first, since a blocked server may have time for only a few replies.
    let entries = command(connection, "SLOWLOG GET 32").map(|reply| slow_log(&reply, &seen.info));
    seen.slow_log = server.optional("slow log", entries);
    seen.slow_log_window = SLOW_LOG_WINDOW;
    // A server that is slow to reply needs its time for the other commands.
    if start.elapsed() < MAX_DELAY_FOR_QUEUES {
        // The rules excuse a refused SLOWLOG or CLIENT LIST from any client, but no command that reads keys.
        let found = Queues::find(connection, &seen.info);
        *queues = server.optional("queues", count_own_error(&mut seen.own_counts, found));
        // The scans count a hit for each key, which would hide the misses of a cache that evicts.
        if seen.info.number("maxmemory") > Some(0)
            && let Ok(scanned) = info(connection)
        {
            for (name, count) in scanned.lookups_since(&seen.info) {
                seen.own_counts.0.insert(name.to_owned(), count.to_string());
            }
        }
    }
    repeat(SAMPLES, server.time, || {
        if count_own_error(&mut seen.own_counts, queues.sample(connection)).is_err() {
            queues.lists.clear();
        }
        if may_list && start.elapsed() < server.time.mul_f64(1.1) {
            let rows = |reply: Reply| {
                reply
                    .text()
                    .lines()
                    .take(MAX_VALUES)
                    .map(|line| Fields::from_list(line, ' '))
                    .collect()
            };
            let clients = command(connection, "CLIENT LIST").map(rows);
            may_list = clients.is_ok();
            seen.client_lists.push(server.optional("clients", clients));
        }
        Ok(())
    })?;
    let latest = info(connection)?;
    seen.earlier_info = Some(std::mem::replace(&mut seen.info, latest));
    seen.interval = start.elapsed();
    server.optional("streams", queues.finish(connection));
    let names = seen.relevant_settings();
    let settings = names.into_iter().map(|name| {
        let reply = queues::call(connection, &["CONFIG", "GET", name])?;
        Ok((name.to_owned(), reply.items().get(1).map_or("", Reply::text).to_owned()))
    });
    seen.info
        .0
        .extend(server.optional("settings", settings.collect::<Result<Vec<_>>>()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::connection::replay;

    #[test]
    fn slow_log_keeps_no_argument_and_no_renamed_command() {
        replay(
            b"*2\r\n*4\r\n:1\r\n:2\r\n:3\r\n*2\r\n$3\r\nget\r\n$6\r\nsecret\r\n\
              *4\r\n:0\r\n:2\r\n:3\r\n*1\r\n$6\r\nsecret\r\n",
            |mut connection| {
                let reply = command(&mut connection, "SLOWLOG GET").unwrap();
                let expected = SlowEntry {
                    time: 2,
                    duration: Duration::from_micros(3),
                    command: "get".to_owned(),
                    ..SlowEntry::default()
                };
                assert_eq!(slow_log(&reply, &Fields::from_info("cmdstat_get:calls=1")), [expected]);
            },
        );
    }

    #[test]
    fn own_denied_scan_is_no_fault() {
        replay(
            b"-NOPERM no permissions to run the 'scan' command\r\n",
            |mut connection| {
                let mut seen = Observation::default();
                let earlier = Fields::from_info("db0:keys=2\nrole:master");
                let found = Queues::find(&mut connection, &earlier);
                seen.earlier_info = Some(earlier);
                seen.info = Fields::from_info("errorstat_NOPERM:count=1\ncmdstat_scan:rejected_calls=1");
                assert_eq!(seen.faults().len(), 1);
                assert!(count_own_error(&mut seen.own_counts, found).is_err());
                assert!(seen.faults().is_empty());
            },
        );
    }

    #[test]
    fn oversized_and_deep_replies_are_rejected() {
        for reply in [
            "$18446744073709551615\r\n",
            "*999999999\r\n",
            &"*1\r\n".repeat(9),
            &"+".repeat(5000),
            "é\r\n",
        ] {
            replay(reply.as_bytes(), |mut it| {
                assert!(matches!(command(&mut it, "INFO"), Err(DatabaseError::InvalidReply)))
            });
        }
    }
}
