//! Reads PostgreSQL's activity from its process titles, which need no login.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_inspect::ProcessDir;
use qd_os::process::Field;

use super::{
    Samples,
    observation::{SAMPLES, SetOrigins, WINDOW, repeat},
};
use crate::{
    connection::Target,
    model::{ClientAddress, Product, Session},
    statement::{Dialect, Statement},
};

/// Each title takes a read of /proc. The titles never show health, so those beyond this hide nothing.
const MAX_BACKENDS: usize = 5000;

/// Samples of the sessions of a local PostgreSQL, from its processes. They stay empty for any other server.
#[derive(Debug, Default)]
pub struct Titles {
    pub(crate) samples: Vec<Arc<Vec<Session>>>,
    /// Whether it is a sliding window.
    is_live: bool,
    pub(crate) is_recovering: bool,
    /// The first sighting of each process's present title.
    since: HashMap<(u32, String), Instant>,
}

impl Titles {
    /// Takes samples for about `time`. Returns at once for a server without titles.
    pub fn observe(target: &Target, time: Duration, set_origins: SetOrigins<'_>) -> Self {
        let mut titles = Self::default();
        let Some(pid) = postmaster(target) else {
            return titles;
        };
        let mut samples = Vec::new();
        let _infallible = repeat(SAMPLES, time, || {
            samples.push(titles.read(pid));
            Ok(())
        });
        for mut sessions in samples {
            set_origins(&mut sessions);
            titles.samples.push(Arc::new(sessions));
        }
        titles
    }

    /// Adds one sample to a sliding window. A wait counts from its first sighting, so call it about once a second.
    pub fn record(&mut self, target: &Target, set_origins: SetOrigins<'_>) {
        let Some(pid) = postmaster(target) else {
            *self = Self::default();
            return;
        };
        let mut sessions = self.read(pid);
        set_origins(&mut sessions);
        self.is_live = true;
        self.samples.push(Arc::new(sessions));
        self.samples.drain(..self.samples.len().saturating_sub(WINDOW));
    }

    pub(crate) fn window(&self) -> Samples<'_> {
        Samples {
            all: &self.samples,
            is_live: self.is_live,
        }
    }

    fn read(&mut self, postmaster: u32) -> Vec<Session> {
        let titles = children(postmaster).into_iter().take(MAX_BACKENDS);
        self.update(
            titles.map(|pid| (pid, ProcessDir::new(pid).text("cmdline"))),
            Instant::now(),
        )
    }

    /// Returns the sessions that the present titles show, by the pids of their processes.
    pub(crate) fn update(&mut self, titles: impl Iterator<Item = (u32, String)>, now: Instant) -> Vec<Session> {
        let previous = std::mem::take(&mut self.since);
        let mut sessions = Vec::new();
        self.is_recovering = false;
        for key in titles {
            let start = previous.get(&key).copied().unwrap_or(now);
            let (pid, title) = &key;
            self.is_recovering |= title.contains(": startup recovering ");
            sessions.extend(parse(*pid, title, (now - start).as_secs_f64()));
            self.since.insert(key, start);
        }
        sessions
    }
}

fn postmaster(target: &Target) -> Option<u32> {
    match target {
        Target::Local(server) if server.product == Product::Postgres => Some(server.pid),
        _ => None,
    }
}

fn children(parent: u32) -> Vec<u32> {
    let is_child = |pid: &u32| ProcessDir::new(*pid).stat().and_then(|stat| stat.get(Field::Parent)) == Some(parent);
    let listed = ProcessDir::new(parent).thread(parent).children();
    listed.unwrap_or_else(|| qd_inspect::pids().into_iter().filter(is_child).collect())
}

/// Parses `postgres: [CLUSTER: ]USER DATABASE HOST(PORT) ACTIVITY`, which has been unchanged for `seconds`.
fn parse(pid: u32, title: &str, seconds: f64) -> Option<Session> {
    let title = title.split('\0').next()?.rsplit_once(": ")?.1.trim_end();
    let [user, database, host, activity] = Vec::from_iter(title.splitn(4, ' '))[..] else {
        return None;
    };
    if user == "walsender" || host != "[local]" && !host.ends_with(')') {
        return None;
    }
    let is_active = !activity.starts_with("idle");
    let wait = if activity.contains(" waiting for ") {
        "IPC:SyncRep"
    } else if activity.ends_with(" waiting") {
        "Lock:unknown"
    } else {
        ""
    };
    Some(Session {
        id: pid.into(),
        user: user.to_owned(),
        database: database.to_owned(),
        client: ClientAddress {
            address: host.trim_end_matches(')').replace('(', ":"),
            label: user.to_owned(),
            backend: Some(pid),
            descriptor: None,
        },
        is_active,
        is_aborted: activity.ends_with("(aborted)"),
        statement: Statement::new(
            if is_active {
                activity.split(" waiting").next()?
            } else {
                ""
            },
            Dialect::Postgres,
        ),
        seconds,
        transaction_seconds: activity.starts_with("idle in transaction").then_some(seconds),
        wait: wait.to_owned(),
        ..Session::default()
    })
}
