//! Observes PostgreSQL, PgBouncer, MySQL and MariaDB through `qd-database`, and reports its faults.

use std::time::Instant;

use qd_database::{
    DatabaseError,
    connection::{ConnectOptions, Target},
    model::{Product, Session},
    reader::{Observation, Reader, SetOrigins, Titles},
    verdict::{self, Fault},
};

use super::server::Server;

pub(super) fn examine(server: &Server<'_>) {
    server.resolve(|resolver| {
        let mut origins = std::collections::HashMap::new();
        examine_with(server, &mut |sessions: &mut [Session]| {
            for session in sessions {
                let known = origins.entry(session.client.clone());
                session.origin = Some(known.or_insert_with_key(|client| resolver.origin(client)).clone());
            }
        });
    });
}

fn examine_with(server: &Server<'_>, set_origins: SetOrigins<'_>) {
    let (listing, ruled_out) = match server.local.product {
        Product::Postgres => (
            "TABLE pg_stat_activity",
            "lock queue, slow query or lack of connections",
        ),
        Product::MySql | Product::MariaDb => ("SHOW FULL PROCESSLIST", "lock queue, slow query or lack of connections"),
        Product::PgBouncer => ("SHOW POOLS", "queue for a server connection"),
    };
    let target = Target::Local(server.local.clone());
    let options = ConnectOptions {
        gate: Some(server.gate()),
        ..ConnectOptions::default()
    };
    let mut observation = Observation::default();
    let result = Reader::open(&target, options)
        .and_then(|mut reader| observation.observe(&mut reader, server.time, set_origins));
    for gap in observation.gaps() {
        server.investigation.gap(server.coverage(gap));
    }
    if let Err(error) = &result {
        server.report_gap(error, listing);
    }
    let faults = match &result {
        Err(error) if !observation.has_samples() => judge_refusal(server, &target, error, set_origins),
        _ => verdict::judge(&observation),
    };
    let is_complete = result.is_ok() && observation.shows_all_sessions();
    let suspects = faults.into_iter().map(|fault| server.suspect(fault));
    server.report(suspects.collect(), is_complete.then_some(ruled_out));
}

fn judge_refusal(
    server: &Server<'_>,
    target: &Target,
    error: &DatabaseError,
    set_origins: SetOrigins<'_>,
) -> Vec<Fault> {
    let time = server
        .time
        .min(server.deadline.saturating_duration_since(Instant::now()));
    let titles = Titles::observe(target, time, set_origins);
    // Only a server that has replied can have refused for lack of slots.
    let holders = if error.code().is_empty() {
        Vec::new()
    } else {
        server.holders()
    };
    verdict::judge_refusal(error, &titles, &holders)
}
