//! Reads the activity of a local database with fixed read-only statements.
//!
//! Each server's module first records an observation and then judges it. No password is ever sent, and no statement
//! contains another program's text. Any user can give a process a server's name, so replies are untrusted.

mod clients;
mod connection;
mod locks;
mod memcached;
mod mysql;
mod postgres;
mod redis;
mod row;
mod server;
mod sessions;
mod statement;
mod tables;

use std::time::{Duration, Instant};

use self::server::Server;
use crate::{
    investigation::Investigation,
    scene::{Scene, Service},
};

/// The time that slow replies may add to the observation.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Observes a running service for about `time` if it is a known database, while requests are in flight.
pub(crate) fn examine(investigation: &Investigation, scene: &Scene, service: &Service, time: Duration) {
    for process in &service.processes {
        let check = match process.info.name.as_str() {
            "postgres" | "postmaster" => postgres::examine,
            "pgbouncer" => postgres::pgbouncer::examine,
            "mysqld" | "mariadbd" => mysql::examine,
            "redis-server" | "valkey-server" => redis::examine,
            "memcached" => memcached::examine,
            _ => continue,
        };
        return check(&Server {
            investigation,
            scene,
            service,
            pid: process.id.pid,
            uid: process.info.uid,
            time,
            deadline: Instant::now() + time + GRACE_PERIOD,
        });
    }
}
