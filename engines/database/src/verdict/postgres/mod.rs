//! Judges an observation of PostgreSQL.

mod replication;
mod workload;

use qd_diagnosis::{
    Rule,
    Strength::{Confirmed, Likely, Possible},
    Text, text,
};

use super::{Fault, Health, connections::limit_reached_by, locks, sessions};
use crate::{
    model::Session,
    reader::{Observation, usable_connections},
    row::Row,
    statement::Dialect,
};

const MIB: f64 = 1_048_576.0;
const MIN_SLOT_BYTES: f64 = 64.0 * MIB;
/// The server stops assigning transaction IDs shortly before 2^31.
const MAX_XID_AGE: f64 = 2.1e9;

impl Observation {
    fn objects(&self, kind: &'static str) -> impl Iterator<Item = &Row> {
        self.objects.iter().filter(move |object| object.text("kind") == kind)
    }

    fn largest(&self, kind: &'static str) -> Option<&Row> {
        self.objects(kind)
            .filter(|object| object.number("amount") > 0.0)
            .max_by_key(|object| object.number("amount") as u64)
    }
}

pub(super) fn judge(seen: &Observation) -> Vec<Fault> {
    let status = &seen.status.after;
    let absent = if status.number("standbys") == 0.0 {
        ", and none is connected"
    } else {
        ""
    };
    let setting = text!(
        "synchronous_standby_names is {}{}",
        status.quoted("synchronous_standby_names"),
        absent
    );
    let mut found = Vec::from_iter(sessions::synchronous_standby(seen.window(), setting));
    found.extend(locks::judge(seen.window(), Dialect::Postgres, status.text("prepared")));
    if found
        .iter()
        .all(|fault| fault.condition.rule != Rule::DbSynchronousStandby)
    {
        found.extend(workload::judge(seen));
    }
    found.extend(connections(seen));
    found.extend(replication::standby(seen));
    found.extend(read_only(seen));
    found.extend(sessions::idle_transactions(seen.latest()));
    found.extend(upkeep(seen));
    // Waiting commits and retained WAL are the same problem, with more detail.
    let is_explained = |fault: &Fault| matches!(fault.condition.rule, Rule::DbSynchronousStandby | Rule::DbWalRetained);
    if !found.iter().any(is_explained) {
        found.extend(replication::replicas(seen));
    }
    found
}

/// Returns the fault for the latest sample in which the sessions that `counts` selects have reached a limit.
fn reached(seen: &Observation, limit: f64, name: Text, counts: &dyn Fn(&&Session) -> bool) -> Option<Fault> {
    let mut samples = seen
        .window()
        .current()
        .iter()
        .map(|sessions| sessions.iter().filter(counts));
    let full = samples.rfind(|sessions| sessions.clone().count() as f64 >= limit)?;
    Some(limit_reached_by(name, full))
}

fn connections(seen: &Observation) -> Option<Fault> {
    let status = &seen.status.after;
    let limit = usable_connections(status);
    let name = text!("max_connections is {}", status.number("max_connections"));
    let takes_slot = |session: &&Session| !session.user.is_empty();
    if seen.lasting_connections() >= limit {
        return Some(limit_reached_by(name, seen.latest().iter().filter(takes_slot)));
    }
    let mut own_limits = seen.objects("role").chain(seen.objects("database"));
    reached(seen, limit, name, &takes_slot).or_else(|| own_limits.find_map(|limit| own_limit(seen, limit)))
}

/// Returns the fault for a role or database that has reached its limit.
fn own_limit(seen: &Observation, limit: &Row) -> Option<Fault> {
    let kind = limit.text("kind");
    let amount = limit.number("amount");
    let name = limit.text("name");
    let description = text!("{} {} has CONNECTION LIMIT {}", kind, limit.quoted("name"), amount);
    let counts = |session: &&Session| {
        name == if kind == "role" {
            &session.user
        } else {
            &session.database
        }
    };
    let mut fault = reached(seen, amount, description, &counts)?;
    // A pool is often exactly as large as its role's limit.
    fault.strength = Possible;
    fault.health = Health::Healthy;
    Some(fault)
}

fn read_only(seen: &Observation) -> Option<Fault> {
    let status = &seen.status.after;
    if status.is_on("standby") {
        return Some(
            Fault::failure(
                Rule::DbReadOnly,
                Possible,
                text!("{subject} on port {} is a read-only standby", status.number("port")),
            )
            .with_note(text!("pg_is_in_recovery() is true, so every write fails."))
            .with_advice(text!("Next: point the clients that write at the primary.")),
        );
    }
    // Roles for reports are read-only on purpose, so one counts only while it is in use.
    let is_used = |setting: &&Row| {
        setting
            .text("name")
            .strip_prefix("role ")
            .is_none_or(|role| seen.window().sightings().any(|session| session.user == role))
    };
    let scope = match seen
        .objects("read-only")
        .filter(|setting| setting.has("name"))
        .find(is_used)
    {
        Some(setting) => text!(" for {}", setting.quoted("name")),
        None => status.is_on("default_transaction_read_only").then(Text::default)?,
    };
    Some(
        Fault::failure(Rule::DbReadOnly, Possible, text!("{subject} is read-only{}", scope))
            .with_reason(text!("default_transaction_read_only is on"))
            .with_advice(text!("Next: find out why it was set, and then reset it.")),
    )
}

fn upkeep(seen: &Observation) -> Vec<Fault> {
    let (status, mut found) = (&seen.status.after, Vec::new());
    if status.has("unarchived") && seen.status.before.has("unarchived") {
        found.push(
            Fault::warning(
                Rule::DbWalRetained,
                Likely,
                text!("{subject} cannot archive WAL, so pg_wal grows"),
            )
            .with_health(Health::Degraded, text!("WAL archiving fails"))
            .with_reason(text!("archive_command fails for {}", status.quoted("unarchived")))
            .with_advice(text!(
                "Next: read the command's error in the server's log. Do not delete files in pg_wal."
            )),
        );
    }
    if let Some(slot) = seen
        .largest("slot")
        .filter(|slot| slot.number("amount") >= MIN_SLOT_BYTES)
    {
        found.push(
            Fault::warning(
                Rule::DbWalRetained,
                Possible,
                text!(
                    "{subject} keeps {} of WAL for the inactive replication slot {}",
                    slot.bytes("amount"),
                    slot.quoted("name")
                ),
            )
            .with_health(
                Health::Degraded,
                text!(
                    "the inactive slot {} keeps {} of WAL",
                    slot.quoted("name"),
                    slot.bytes("amount")
                ),
            )
            .with_advice(text!(
                "Next: start the slot's consumer, or drop the slot if that is gone for good."
            )),
        );
    }
    if status.number("xid_age") >= MAX_XID_AGE {
        found.push(
            Fault::failure(
                Rule::DbWraparound,
                Confirmed,
                text!("{subject} is close to transaction ID wraparound, which stops writes"),
            )
            .with_health(Health::Failing, text!("transaction IDs are running out"))
            .with_note(text!(
                "The oldest datfrozenxid is {} transactions old.",
                status.number("xid_age")
            ))
            .with_advice(text!("Next: end old transactions, and run vacuumdb --all.")),
        );
    }
    for (counter, cause, advice) in [
        (
            "deadlocks",
            "deadlocks",
            text!(
                "Next: read the statements in the server's log; qd db deadlock, or K in the database pane, shows how."
            ),
        ),
        (
            "conflicts",
            "conflicts with recovery",
            text!("Next: read the statements in the server's log."),
        ),
    ] {
        if seen.status.delta(counter) > 0.0 {
            found.push(
                Fault::warning(
                    Rule::DbErrors,
                    Possible,
                    text!("{subject} cancels transactions because of {}", cause),
                )
                .with_health(Health::Degraded, text!("{} cancel transactions", cause))
                .with_note(text!(
                    "pg_stat_database counted {} meanwhile.",
                    seen.status.delta(counter)
                ))
                .with_advice(advice),
            );
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        reader::Table,
        row::Counters,
        verdict::tests::{headlines, recorded},
    };

    const HEALTHY: &str =
        "max_connections=6|superuser_reserved_connections=3|port=5432|standbys=0|temp_bytes=0|work_mem=64";

    fn judged(status: &str, changes: &str, sessions: &[&str], object: &str) -> String {
        let seen = Observation {
            status: Counters::recorded(&format!("{HEALTHY}|{status}"), changes),
            objects: vec![Row::parse(object, '|')],
            tables: vec![Table {
                catalog: Row::parse("name=jobs|live=10|dead=900000", '|'),
                scanned: 0.0,
            }],
            ..recorded(sessions)
        };
        headlines(judge(&seen)).join("\n")
    }

    #[test]
    fn healthy_states_are_at_most_possible() {
        assert_eq!(
            judged(
                "",
                "",
                &[
                    "active=t|seconds=0.002|query=select 1 from jobs",
                    "seconds=900|query=commit"
                ],
                "kind=read-only|name=role bi"
            ),
            ""
        );
        assert_eq!(
            judged(
                "standby=true|has_primary=true|receivers=1|unapplied=0|lag=900",
                "",
                &[],
                ""
            ),
            "Possible Failure: db on port 5432 is a read-only standby"
        );
        assert!(judged("", "", &["active=t|seconds=900|query=COPY t TO stdout"], "").starts_with("Possible Delay"));
    }

    #[test]
    fn replica_that_keeps_up_is_no_fault() {
        assert_eq!(
            judged("replica_behind=0|replica_lag=60|replica_silence=60", "", &[], ""),
            ""
        );
        // Its clock is a minute behind.
        assert_eq!(
            judged(
                "replica_behind=90|replica_silence=60|replica_position=0/1",
                "replica_position=0/2",
                &[],
                ""
            ),
            ""
        );
    }

    #[test]
    fn first_headline_names_the_cause() {
        let slow = &["active=t|seconds=1|query=select 1 from jobs"][..];
        for (status, changes, sessions, object, expected) in [
            (
                "autovacuum=off",
                "",
                slow,
                "",
                "jobs (900000 dead rows; autovacuum is off)",
            ),
            (
                "",
                "",
                slow,
                "kind=horizon|name=replication slot a|amount=9",
                "slot a holds vacuum back",
            ),
            (
                "",
                "temp_bytes=9e7",
                &["active=t|seconds=1|query=select a from t order by a"],
                "",
                "temporary files",
            ),
            (
                "",
                "",
                &["active=t|seconds=90|query=select f()"],
                "",
                "Likely Failure: db takes 1m30s",
            ),
            (
                "",
                "",
                &["active=t|seconds=9|wait=IPC:SyncRep"],
                "",
                "none is connected",
            ),
            (
                "",
                "",
                &["login=a|address=192.0.2.7:1"; 3],
                "",
                "(max_connections is 6): 192.0.2.7 (a) holds 3",
            ),
            (
                "",
                "",
                &["login=a"],
                "kind=role|name=a|amount=1",
                "role a has CONNECTION LIMIT 1",
            ),
            ("standby=true|paused=true", "", &[], "", "replay is paused"),
            (
                "standby=true|has_primary=true|receivers=0",
                "",
                &[],
                "",
                "primary is down",
            ),
            ("standby=true|unapplied=9000|lag=60", "", &[], "", "lags by 1m"),
            (
                "replica=b|replica_behind=9000|replica_lag=60",
                "",
                &[],
                "",
                "replica b of db serves stale data: replication lags by 1m",
            ),
            (
                "replica=b|replica_behind=9000|replica_silence=30",
                "",
                &[],
                "",
                "has not replied for 30s",
            ),
            (
                "",
                "",
                &[],
                "kind=replica slot|name=b",
                "is disconnected: the replication slot b",
            ),
            (
                "synchronous_standby_names=b",
                "",
                &[],
                "",
                "is disconnected: synchronous_standby_names is b",
            ),
            ("", "", &[], "kind=lost slot|name=b", "slot b of db is lost"),
            ("unarchived=01", "", &[], "", "archive_command fails"),
            ("xid_age=2140000000", "", &[], "", "wraparound"),
            (
                "",
                "",
                &[],
                "kind=slot|name=old|amount=9e9",
                "inactive replication slot old",
            ),
            (
                "transactions=0",
                "transactions=9000",
                &[],
                "",
                "3000 transactions per second",
            ),
        ] {
            let found = judged(status, changes, sessions, object);
            assert!(
                found.lines().next().is_some_and(|line| line.contains(expected)),
                "{expected}: {found}"
            );
        }
    }
}
