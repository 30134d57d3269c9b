//! Observes memcached's statistics.

use qd_database::{
    DatabaseError, Result,
    row::{Counters, Row},
    verdict::refusal_note,
};
use qd_diagnosis::{Rule, text};

use super::{
    connection::{Connection, MAX_VALUES},
    server::Server,
};
use crate::suspect::{Strength, Suspect};

const MIN_HIT_RATE: f64 = 0.8;

pub(super) fn examine(server: &Server<'_>) {
    match observe(server) {
        Ok(stats) => server.report(
            judge(server, &stats),
            Some("refused item, refused connection or harmful eviction"),
        ),
        Err(error) => {
            server.report_gap(&error, "stats");
            if error.to_string().contains("Too many open connections") {
                server.report(
                    vec![
                        server
                            .connection_limit(text!("maxconns, option -c"), &[])
                            .with_note(refusal_note(&error)),
                    ],
                    None,
                );
            }
        }
    }
}

fn read_stats(connection: &mut Connection<'_>) -> Result<Row> {
    let mut stats = Vec::new();
    for _ in 0..MAX_VALUES {
        let line = connection.read_line()?;
        match line.strip_prefix("STAT ").and_then(|it| it.split_once(' ')) {
            Some((name, value)) => stats.push((name.to_owned(), value.to_owned())),
            None if line == "END" => return Ok(Row::from_iter(stats)),
            None => {
                return Err(DatabaseError::Refused {
                    code: String::new(),
                    message: line,
                });
            }
        }
    }
    Err(DatabaseError::InvalidReply)
}

fn observe(server: &Server<'_>) -> Result<Counters> {
    let mut connection = Connection::open(server)?;
    let before = connection.request(b"stats\r\n", read_stats)?;
    std::thread::sleep(server.time);
    Ok(Counters {
        before,
        after: connection.request(b"stats\r\n", read_stats)?,
        seconds: server.time.as_secs_f64(),
    })
}

fn judge(server: &Server<'_>, stats: &Counters) -> Vec<Suspect> {
    let (mut found, size) = (Vec::new(), stats.after.bytes("limit_maxbytes"));
    // Without earlier refusals, we have only taken the last slot ourselves.
    if ["rejected_connections", "listen_disabled_num"]
        .iter()
        .any(|it| stats.before.number(it) > 0.0 && stats.delta(it) > 0.0)
    {
        found.push(server.connection_limit(text!("maxconns is {}", stats.after.number("max_connections")), &[]));
    }
    let hit_rate = stats.delta("get_hits") / stats.delta("cmd_get");
    let mut check = |counter: &str, rule, summary, option: &str| {
        if stats.delta(counter) > 0.0 {
            found.push(
                server
                    .warning(rule, Strength::Possible, summary)
                    .with_note(text!("{} rose by {}.", counter, stats.delta(counter)))
                    .with_advice(text!("Next: raise its option {}, or store less.", option)),
            );
        }
    };
    check(
        "store_too_large",
        Rule::DbErrors,
        text!("{subject} refuses items that are too large (item_size_max)"),
        "-I",
    );
    check(
        "store_no_memory",
        Rule::DbMemoryLimit,
        text!("{subject} is full at {} and refuses items", size),
        "-m",
    );
    if hit_rate < MIN_HIT_RATE {
        check(
            "evictions",
            Rule::DbEvictions,
            text!(
                "{subject} evicts items at its size of {}, and {} % of lookups miss",
                size,
                100.0 * (1.0 - hit_rate)
            ),
            "-m",
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::server::headlines;

    #[test]
    fn evictions_count_only_with_a_poor_hit_rate() {
        let judged = |changes: &str| {
            let before = "evictions=0|cmd_get=0|get_hits=0";
            let counters = Counters {
                before: Row::parse(before, '|'),
                after: Row::parse(&format!("{before}|{changes}"), '|'),
                seconds: 3.0,
            };
            headlines(|server| judge(server, &counters)).concat()
        };
        assert_eq!(judged("evictions=9|cmd_get=100|get_hits=95"), "");
        assert_eq!(judged("evictions=9"), "");
        assert!(judged("evictions=9|cmd_get=100|get_hits=30").ends_with("70 % of lookups miss"));
    }
}
