//! Finds the reason for a slow statement of PostgreSQL.

use qd_core::Bytes;
use qd_diagnosis::{
    Rule,
    Strength::{Confirmed, Likely},
    Text, text,
};

use super::MIB;
use crate::{
    reader::{Observation, Table},
    statement::Dialect,
    verdict::{
        Fault,
        connections::origin_of,
        sessions::{self, SlowStatement},
        tables::{self, MIN_ROWS},
    },
};

const MIN_BLOAT_BYTES: f64 = 32.0 * MIB;
/// Longer rows are moved to TOAST, so more than a page for each is empty space.
const MAX_BYTES_PER_ROW: f64 = 8192.0;

pub(super) fn judge(seen: &Observation) -> Option<Fault> {
    let Some(slow) = SlowStatement::find(seen.window()) else {
        return sessions::many_statements(seen.window(), seen.status.rate("transactions"), "transactions")
            .or_else(|| sessions::many_statements(seen.window(), seen.lookup_rate, "table lookups"));
    };
    let (statement, status) = (&slow.longest.statement, &seen.status);
    let used = seen.tables.iter().filter(|table| table.is_used_by(statement));
    let mut causes = Vec::from_iter(used.clone().find_map(|table| bloat(seen, table)));
    let is_spilling = seen
        .window()
        .sightings()
        .any(|session| session.statement == *statement && session.wait.to_lowercase().starts_with("io:buffile"));
    // The counter covers the whole server.
    let mut others = seen
        .window()
        .sightings()
        .filter(|session| session.is_active && session.statement != *statement && !session.is_sampling());
    let is_alone = others.all(|session| session.seconds < sessions::SLOW_SECONDS);
    if is_spilling || is_alone && slow.sorts() && status.delta("temp_bytes") >= MIB {
        let work_mem = Bytes((status.before.number("work_mem") * 1024.0) as u64);
        causes.push(
            Fault::delay(
                Rule::DbTempFiles,
                Confirmed,
                text!(
                    "{subject} sorts in temporary files on disk (default work_mem {})",
                    work_mem
                ),
            )
            .with_note(if is_spilling {
                text!("The statement waited for a temporary file.")
            } else {
                text!(
                    "{} of temporary files were written meanwhile.",
                    Bytes(status.delta("temp_bytes") as u64)
                )
            })
            .with_advice(text!(
                "Next: raise work_mem for that statement, or add an index that gives its order."
            )),
        );
    }
    causes.extend(tables::scan(&seen.tables, statement, Dialect::Postgres));
    for table in used
        .map(|table| &table.catalog)
        .filter(|table| table.number("modified") >= MIN_ROWS.max(table.number("live") / 2.0))
    {
        causes.push(
            Fault::delay(
                Rule::DbStaleStatistics,
                Likely,
                text!(
                    "{subject} plans a slow query with stale statistics of {}",
                    table.quoted("name")
                ),
            )
            .with_note(text!(
                "In {}, {} rows changed without an ANALYZE.",
                table.quoted("name"),
                table.number("modified")
            ))
            .with_advice(text!("Next: run ANALYZE on that table, and EXPLAIN on the statement.")),
        );
    }
    let buffers = status.before.number("shared_buffers") * status.before.number("block_size");
    if buffers <= 32.0 * MIB && status.rate("reads") >= 1000.0 && status.delta("reads") * 10.0 >= status.delta("hits") {
        causes.push(
            Fault::delay(
                Rule::DbBufferPool,
                Likely,
                text!("{subject} has only {} of shared_buffers", Bytes(buffers as u64)),
            )
            .with_note(text!(
                "{} pages per second were not in shared_buffers ({}).",
                status.rate("reads"),
                Bytes(buffers as u64)
            ))
            .with_advice(text!("Next: raise shared_buffers.")),
        );
    }
    Some(slow.fault(causes))
}

fn bloat(seen: &Observation, table: &Table) -> Option<Fault> {
    let table = &table.catalog;
    let (live, dead) = (table.number("live"), table.number("dead"));
    let extent = if dead >= MIN_ROWS.max(live * 2.0) {
        text!("{} dead rows", dead)
    } else if live > 0.0 && table.number("size") >= MIN_BLOAT_BYTES.max(live * MAX_BYTES_PER_ROW) {
        text!("{} for {} rows", table.bytes("size"), live)
    } else {
        return None;
    };
    let cause = if let Some(horizon) = seen.largest("horizon") {
        match seen
            .latest()
            .iter()
            .find(|session| session.id.to_string() == horizon.text("name"))
        {
            Some(session) => text!(
                "; an open transaction of {} holds vacuum back",
                &origin_of(session).name
            ),
            None => text!("; {} holds vacuum back", horizon.quoted("name")),
        }
    } else if table.is_on("unvacuumed") || seen.status.before.text("autovacuum") == "off" {
        text!("; autovacuum is off")
    } else {
        Text::default()
    };
    Some(
        Fault::delay(
            Rule::DbBloat,
            Confirmed,
            text!(
                "{subject} reads the bloated table {} ({}{})",
                table.quoted("name"),
                extent,
                cause
            ),
        )
        .with_note(text!(
            "It takes {} for about {} live and {} dead rows.",
            table.bytes("size"),
            live,
            dead
        ))
        .with_advice(text!(
            "Next: run VACUUM VERBOSE on that table, which also counts the rows that it cannot remove."
        )),
    )
}
