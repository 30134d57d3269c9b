//! Judges PostgreSQL's replication, from the side of a standby and from that of its primary.

use qd_diagnosis::{
    Rule,
    Strength::{Confirmed, Likely, Possible},
    text,
};

use crate::{
    reader::Observation,
    row::{Counters, Row, duration},
    verdict::{Fault, Health},
};

const MIN_LAG_SECONDS: f64 = 10.0;
/// By default, a replica reports its position at least every 10 s.
const MIN_SILENCE_SECONDS: f64 = 15.0;

/// Returns the fault of a standby that is not up to date.
pub(super) fn standby(seen: &Observation) -> Option<Fault> {
    let always = |test: fn(&Row) -> bool| {
        [&seen.status.before, &seen.status.after]
            .iter()
            .all(|status| status.is_on("standby") && test(status))
    };
    let status = &seen.status.after;
    let (strength, reason, advice) = if always(|status| status.is_on("paused")) {
        (
            Confirmed,
            text!("WAL replay is paused"),
            "run SELECT pg_wal_replay_resume(), unless the pause is intended",
        )
    } else if always(|status| status.is_on("has_primary") && status.number("receivers") == 0.0) {
        (
            Likely,
            text!("replication from its primary is down"),
            "read the WAL receiver's error in the standby's log",
        )
    } else if always(|status| status.number("unapplied") > 0.0) && status.number("recovery_min_apply_delay") > 0.0 {
        (
            Possible,
            text!(
                "recovery_min_apply_delay is {}",
                duration(status.number("recovery_min_apply_delay") / 1e3)
            ),
            "read from another server",
        )
    } else if always(|status| status.number("unapplied") > 0.0 && status.number("lag") >= MIN_LAG_SECONDS) {
        (
            Possible,
            text!("replication lags by {}", duration(status.number("lag"))),
            "look for long queries on the standby",
        )
    } else {
        return None;
    };
    let mut fault = Fault::warning(
        Rule::DbReplication,
        strength,
        text!("the standby {subject} serves stale data"),
    );
    if status.number("unapplied") > 0.0 {
        fault = fault.with_note(text!(
            "{} of WAL is received but not replayed.",
            status.bytes("unapplied")
        ));
    }
    Some(
        fault
            .with_health(Health::Degraded, reason.clone())
            .with_reason(reason)
            .with_advice(text!("Next: {}.", advice)),
    )
}

/// Returns the fault of a server whose replica has lost its slot, lags or has disconnected.
pub(super) fn replicas(seen: &Observation) -> Option<Fault> {
    lost_slot(seen)
        .or_else(|| lagging_replica(&seen.status))
        .or_else(|| missing_replica(seen))
}

/// A lost slot keeps no WAL any longer, so no other rule sees it.
fn lost_slot(seen: &Observation) -> Option<Fault> {
    let name = seen.objects("lost slot").next()?.quoted("name");
    let summary = text!("the replication slot {} of {subject} is lost", &name);
    Some(
        Fault::warning(Rule::DbReplication, Possible, summary)
            .with_health(Health::Degraded, text!("the replication slot {} is lost", name))
            .with_reason(text!("its consumer cannot continue"))
            .with_advice(text!(
                "Next: drop the slot, and set its consumer up again if that is still needed."
            )),
    )
}

fn lagging_replica(status: &Counters) -> Option<Fault> {
    let (before, after) = (&status.before, &status.after);
    let is_behind = before.number("replica_behind") > 0.0 && after.number("replica_behind") > 0.0;
    // The lag is updated only by a reply. The time of that is by the replica's clock, so it is no proof by itself.
    let is_stalled = status.seconds > 0.0 && before.text("replica_position") == after.text("replica_position");
    let name = after.quoted("replica");
    let (reason, headline) = if is_behind && after.number("replica_lag") >= MIN_LAG_SECONDS {
        let lag = duration(after.number("replica_lag"));
        (
            text!("replication lags by {}", lag),
            text!("the replica {} lags by {}", &name, lag),
        )
    } else if is_behind && is_stalled && after.number("replica_silence") >= MIN_SILENCE_SECONDS {
        let silence = duration(after.number("replica_silence"));
        (
            text!("it has not replied for {}", silence),
            text!("the replica {} does not reply", &name),
        )
    } else {
        return None;
    };
    let summary = text!("the replica {} of {subject} serves stale data", name);
    Some(
        Fault::warning(Rule::DbReplication, Possible, summary)
            .with_health(Health::Degraded, headline)
            .with_reason(reason)
            .with_note(text!("It has not replayed {} of WAL.", after.bytes("replica_behind")))
            .with_advice(text!(
                "Next: check whether that replica runs, and whether its replay is paused or blocked."
            )),
    )
}

/// A replica that has disconnected leaves a trace only if it has a slot, or if commits need it.
fn missing_replica(seen: &Observation) -> Option<Fault> {
    let lacks_standby = |status: &Row| {
        !status.is_on("standby") && status.has("synchronous_standby_names") && status.number("standbys") == 0.0
    };
    let (reason, headline) = if let Some(slot) = seen.objects("replica slot").next() {
        let name = slot.quoted("name");
        (
            text!("the replication slot {} is inactive", &name),
            text!("the replica of slot {} is disconnected", name),
        )
    } else if lacks_standby(&seen.status.before) && lacks_standby(&seen.status.after) {
        let names = seen.status.after.quoted("synchronous_standby_names");
        (
            text!("synchronous_standby_names is {}", names),
            text!("no synchronous standby is connected"),
        )
    } else {
        return None;
    };
    Some(
        Fault::warning(
            Rule::DbReplication,
            Possible,
            text!("a replica of {subject} is disconnected"),
        )
        .with_health(Health::Degraded, headline)
        .with_reason(reason)
        .with_advice(text!(
            "Next: start that replica, or remove its slot or setting if it is gone for good."
        )),
    )
}
