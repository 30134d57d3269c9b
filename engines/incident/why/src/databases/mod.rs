//! Reads the activity of a local database with fixed read-only statements.
//!
//! `qd-database` reads and judges the SQL servers. The modules of Redis and memcached first record an observation and
//! then judge it. No password is ever sent. Any user can give a process a server's name, so replies are untrusted.

mod connection;
mod memcached;
mod redis;
mod server;
mod sql;

use std::time::{Duration, Instant};

use qd_database::local;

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
            _ if local::product_of(process).is_some() => sql::examine,
            "redis-server" | "valkey-server" => redis::examine,
            "memcached" => memcached::examine,
            _ => continue,
        };
        let Some(local) = local::describe_process(&scene.finder(), service, process.id.pid) else {
            continue;
        };
        return check(&Server {
            investigation,
            scene,
            service,
            local,
            time,
            deadline: Instant::now() + time + GRACE_PERIOD,
        });
    }
}
