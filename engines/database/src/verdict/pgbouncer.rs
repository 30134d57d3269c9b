//! Judges an observation of PgBouncer's pools.

use qd_diagnosis::{Rule, Strength, text};

use super::{
    Fault, Health,
    connections::{connection_limit, count_origins, origin_of},
};
use crate::{
    model::Pool,
    reader::{Observation, WINDOW},
    row::{duration, quoted},
};

const MIN_WAIT_SECONDS: f64 = 0.25;
const RESUME: &str = "run RESUME in its console, unless the pause is intended";

pub(super) fn judge(seen: &Observation) -> Vec<Fault> {
    if let Some(pool) = worst_queue(seen) {
        return vec![queue(pool)];
    }
    let mut found = Vec::new();
    let limit = seen.status.after.number("max_client_conn");
    if seen.lasting_connections() >= limit {
        let holders = count_origins(seen.latest().iter().map(|client| origin_of(client).into_owned()));
        found.push(connection_limit(text!("max_client_conn is {}", limit), &holders));
    }
    if let Some(pool) = seen.pools.last().into_iter().flatten().find(|pool| pool.is_paused) {
        let name = quoted(&pool.database);
        found.push(
            Fault::warning(
                Rule::DbPool,
                Strength::Possible,
                text!("the pool {} of {subject} is paused", &name),
            )
            .with_health(Health::Degraded, text!("the pool {} is paused", name))
            .with_advice(text!("Next: {}.", RESUME)),
        );
    }
    found
}

fn worst_queue(seen: &Observation) -> Option<&Pool> {
    let has_queue = |pool: &&Pool| pool.waiting_clients > 0;
    // A client that waits during its login has no waiting time.
    let is_lasting = |pool: &Pool| {
        let queues = seen.pools.iter().flatten().filter(has_queue);
        queues.filter(|other| other.database == pool.database).count() >= WINDOW
    };
    let current = seen.pools.iter().rev().take(if seen.is_live { 1 } else { usize::MAX });
    let queues = current.rev().flatten().filter(has_queue);
    let queues = queues.filter(|pool| pool.wait_seconds >= MIN_WAIT_SECONDS || is_lasting(pool));
    queues.max_by(|a, b| a.wait_seconds.total_cmp(&b.wait_seconds))
}

fn queue(pool: &Pool) -> Fault {
    let (strength, reason, advice) = if pool.is_paused {
        (Strength::Confirmed, text!("it is paused"), RESUME)
    } else if let Some(size) = pool.size.filter(|size| pool.active_servers >= (*size).max(1)) {
        (
            Strength::Likely,
            text!("it is exhausted (pool_size {}, {} mode)", size, quoted(&pool.mode)),
            "run SHOW SERVERS in its console, or raise pool_size",
        )
    } else {
        (
            Strength::Possible,
            text!("it has {} active server connections", pool.active_servers),
            "read its log for failed logins or a PAUSE, and check max_db_connections",
        )
    };
    let name = quoted(&pool.database);
    let state = if pool.is_paused { "paused " } else { "" };
    let headline = match pool.waiting_clients {
        1 => text!("1 client waits for the {}pool {}", state, &name),
        count => text!("{} clients wait for the {}pool {}", count, state, &name),
    };
    let summary = text!("clients wait in {subject} for the pool {}", name);
    Fault::stall(Rule::DbPool, strength, pool.wait_seconds, summary, headline)
        .with_reason(reason)
        .with_note(text!(
            "SHOW POOLS has cl_waiting {} and maxwait {}.",
            pool.waiting_clients,
            duration(pool.wait_seconds)
        ))
        .with_advice(text!("Next: {}.", advice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::tests::headlines;

    fn pool(waiting_clients: u64, wait_seconds: f64) -> Pool {
        Pool {
            database: "a".to_owned(),
            mode: "session".to_owned(),
            active_servers: 2,
            size: Some(2),
            waiting_clients,
            wait_seconds,
            ..Pool::default()
        }
    }

    fn judged<const N: usize>(samples: [Pool; N]) -> Vec<Fault> {
        judge(&Observation {
            pools: samples.map(|pool| vec![pool]).into(),
            is_live: true,
            ..Observation::default()
        })
    }

    #[test]
    fn full_pool_counts_only_with_a_present_queue() {
        assert_eq!(judged([pool(1, 0.0009)]), []);
        assert_eq!(judged([pool(4, 9.0), pool(0, 0.0)]), []);
        assert_eq!(
            headlines(judged([pool(4, 9.0)])),
            ["Likely Failure: clients wait in db for the pool a: it is exhausted (pool_size 2, session mode)"]
        );
    }

    #[test]
    fn paused_pool_is_harmful_before_a_client_waits() {
        let paused = Pool {
            is_paused: true,
            ..pool(0, 0.0)
        };
        assert_eq!(judged([paused])[0].health, Health::Degraded);
    }
}
