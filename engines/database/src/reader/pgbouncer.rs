//! Reads PgBouncer's clients and pools from its console.

use std::{collections::HashMap, sync::Arc, time::Duration};

use qd_core::{TimeContext, TimeSpec, Timestamp};

use super::{
    Gap, Observation, Reader,
    observation::{WINDOW, repeat},
    sample::Sample,
};
use crate::{
    Result,
    connection::Client,
    model::{ClientAddress, POOL_LINKED, POOL_QUEUED, Pool, Session, SessionStamp},
    row::Row,
};

/// The database of the console, whose clients take no server connection.
const CONSOLE: &str = "pgbouncer";
/// `SHOW CLIENTS` takes no limit, and PgBouncer serves no client while it writes the reply.
const MAX_CLIENTS: u64 = 10_000;
/// The first version that has `SHOW STATE`. An older one would log the command as an error.
const STATE_VERSION: [u32; 2] = [1, 19];
/// The length of a time without its zone: `2026-01-31 23:59:59`.
const LOCAL_TIME_BYTES: usize = 19;

fn values(client: &mut Client, sql: &'static str) -> Result<Row> {
    let rows = client.query(sql)?;
    Ok(rows.iter().map(|row| (row.text("key"), row.text("value"))).collect())
}

pub(super) fn settings(client: &mut Client) -> Result<Row> {
    values(client, "SHOW CONFIG")
}

pub(super) fn observe(reader: &mut Reader, time: Duration, seen: &mut Observation) -> Result<()> {
    repeat(WINDOW as u32, time, || {
        sample_pools(&mut reader.client).map(|sample| seen.push(sample))
    })?;
    seen.read_status(reader)?;
    // The rules need the clients only to name those that hold all slots.
    let is_full = seen.lasting_connections() >= seen.status.after.number("max_client_conn");
    if is_full
        && seen.used <= MAX_CLIENTS
        && let Some(latest) = seen.samples.last_mut()
    {
        *latest = Arc::new(list_clients(&mut reader.client)?);
    }
    Ok(())
}

pub(super) fn sample(client: &mut Client) -> Result<Sample> {
    let mut sample = sample_pools(client)?;
    if sample.used <= MAX_CLIENTS {
        sample.sessions = list_clients(client)?;
    } else {
        let reason = format!("it has {}, and qd lists at most {MAX_CLIENTS}", sample.used);
        sample.gaps.push(Gap::new("clients", reason).essential());
    }
    Ok(sample)
}

fn list_clients(client: &mut Client) -> Result<Vec<Session>> {
    Ok(sessions(&client.query("SHOW CLIENTS")?))
}

/// Returns the number of clients in the rows of `SHOW POOLS`, with those of the console.
pub(super) fn count_clients(pools: &[Row]) -> u64 {
    let counts = pools
        .iter()
        .flat_map(|pool| ["cl_active", "cl_waiting"].map(|column| pool.number(column) as u64));
    counts.fold(0, u64::saturating_add)
}

/// Returns a sample without sessions.
fn sample_pools(client: &mut Client) -> Result<Sample> {
    let numbers = client.server().version.split(|c: char| !c.is_ascii_digit());
    let has_state = numbers
        .filter_map(|number| number.parse::<u32>().ok())
        .ge(STATE_VERSION);
    let is_paused = has_state && values(client, "SHOW STATE")?.text("active") == "no";
    let rows = client.query("SHOW POOLS")?;
    Ok(Sample {
        pools: pools(&rows, &client.query("SHOW DATABASES")?, is_paused),
        used: count_clients(&rows),
        ..Sample::default()
    })
}

fn seconds(row: &Row, whole: &str, microseconds: &str) -> f64 {
    row.number(whole).max(0.0) + row.number(microseconds).max(0.0) / 1e6
}

/// Returns the pools. A paused database that has none yet gets an empty one.
pub(super) fn pools(rows: &[Row], databases: &[Row], is_all_paused: bool) -> Vec<Pool> {
    let by_name = HashMap::<_, _>::from_iter(databases.iter().map(|row| (row.text("name"), row)));
    let pool = |name: &str, row: &Row| {
        let database = by_name.get(name);
        let count = |column| row.number(column) as u64;
        Pool {
            database: name.to_owned(),
            user: row.text("user").to_owned(),
            mode: row.text("pool_mode").to_owned(),
            active_clients: count("cl_active"),
            waiting_clients: count("cl_waiting"),
            active_servers: count("sv_active"),
            idle_servers: count("sv_idle") + count("sv_used"),
            size: database.and_then(|database| database.text("pool_size").parse().ok()),
            wait_seconds: seconds(row, "maxwait", "maxwait_us"),
            is_paused: is_all_paused || database.is_some_and(|database| database.is_on("paused")),
        }
    };
    let mut pools = Vec::from_iter(rows.iter().map(|row| pool(row.text("database"), row)));
    for database in databases.iter().filter(|row| is_all_paused || row.is_on("paused")) {
        if rows.iter().all(|row| row.text("database") != database.text("name")) {
            pools.push(pool(database.text("name"), &Row::default()));
        }
    }
    pools.retain(|pool| pool.database != CONSOLE);
    pools
}

/// Parses one of the console's times as if it were in UTC. Only their differences are used.
fn local_time(row: &Row) -> Option<Timestamp> {
    let clock = TimeContext::utc(Timestamp::default());
    let text = row.text("request_time").get(..LOCAL_TIME_BYTES)?;
    Some(TimeSpec::parse(text, &clock).ok()?.start(clock.at))
}

/// Returns the clients of the pools.
pub(super) fn sessions(clients: &[Row]) -> Vec<Session> {
    let (consoles, clients): (Vec<_>, Vec<_>) = clients.iter().partition(|row| row.text("database") == CONSOLE);
    // The latest request is qd's own.
    let now = consoles.into_iter().filter_map(local_time).max();
    clients.into_iter().map(|row| session(row, now)).collect()
}

fn session(row: &Row, now: Option<Timestamp>) -> Session {
    let is_queued = row.text("state").starts_with("waiting");
    let (wait, seconds) = if is_queued {
        (POOL_QUEUED, seconds(row, "wait", "wait_us"))
    } else {
        let age = now.zip(local_time(row)).map(|(now, request)| now.since(request));
        let wait = if row.has("link") { POOL_LINKED } else { "" };
        (wait, age.unwrap_or_default().as_secs_f64())
    };
    // Before version 1.24, only its address in memory identifies a client.
    let pointer = || u64::from_str_radix(row.text("ptr").trim_start_matches("0x"), 16);
    let address = match row.text("addr") {
        "unix" => String::new(),
        host => format!("{host}:{}", row.text("port")),
    };
    let label = if row.has("application_name") {
        "application_name"
    } else {
        "user"
    };
    Session {
        id: row.text("id").parse().or_else(|_| pointer()).unwrap_or_default(),
        stamp: SessionStamp {
            session: format!("{}/{address}/{}", row.text("connect_time"), row.text("remote_pid")),
            ..SessionStamp::default()
        },
        user: row.text("user").to_owned(),
        database: row.text("database").to_owned(),
        has_application: row.has("application_name"),
        client: ClientAddress {
            address,
            label: row.text(label).to_owned(),
            ..ClientAddress::default()
        },
        is_active: !wait.is_empty(),
        seconds,
        wait: wait.to_owned(),
        ..Session::default()
    }
}
