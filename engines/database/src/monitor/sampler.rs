//! Keeps one connection to a server, and takes its samples. All of it blocks.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{
    Clock,
    retry::{Backoff, RetryPolicy},
};

use super::{SAMPLE_INTERVAL, View, publisher::failed_snapshot, views::ViewReaders};
use crate::{
    DatabaseError, Result,
    connection::{ConnectOptions, Target},
    error::Reading,
    local::{Origins, find_again},
    model::{Origin, Product, Snapshot},
    reader::{Observation, Reader, Titles},
    verdict::Verdict,
};

/// Each refused login is a line in the server's log, and may count towards locking the account.
const LOGIN_POLICY: RetryPolicy = RetryPolicy::new(Duration::from_secs(120), Duration::from_secs(1800));
/// The time after a failed attempt to move back to the login's database, which the server logs too.
const RETURN_INTERVAL: Duration = Duration::from_secs(120);
/// PostgreSQL's `invalid_authorization_specification` and `invalid_password`, and MySQL's errors for a denied access
/// (1044, 1045, 1698), a blocked or unlisted host (1129, 1130), an expired password (1862) and a locked account (3118,
/// 3955, and MariaDB's 4151).
const LOGIN_CODES: [&str; 11] = [
    "28000", "28P01", "1044", "1045", "1698", "1129", "1130", "1862", "3118", "3955", "4151",
];
/// PgBouncer reports nearly all of its errors as `protocol_violation`.
const POOLER_CODE: &str = "08P01";
const POOLER_LOGIN_MESSAGES: [&str; 4] = ["authentication failed", "no such user", "not allowed", "login rejected"];

/// Returns whether an error lasts until the login or its rights are changed.
pub fn is_login_error(error: &DatabaseError) -> bool {
    match error {
        DatabaseError::PasswordRequired | DatabaseError::Settings(_) | DatabaseError::Unprivileged { .. } => true,
        DatabaseError::Refused { code, message } if code == POOLER_CODE => {
            POOLER_LOGIN_MESSAGES.iter().any(|part| message.contains(part))
        }
        _ => LOGIN_CODES.contains(&error.code()),
    }
}

/// An open connection, with all that was learnt through it. The next one may reach another server.
struct Attachment {
    reader: Reader,
    observation: Observation,
    views: ViewReaders,
    login_database: String,
    /// The earliest time for the next attempt to move back to that database.
    return_at: Instant,
}

impl Attachment {
    /// Leaves the PostgreSQL database that a view has moved the connection to, where it would block `DROP DATABASE`.
    fn return_to_login_database(&mut self) {
        let server = self.reader.server();
        let has_moved = server.product == Product::Postgres && server.database != self.login_database;
        let is_due = has_moved && !self.views.needs_database() && Instant::now() >= self.return_at;
        if is_due && self.observation.has_spare_slots() {
            // After a failure, the present connection stays.
            let has_failed = self.reader.client().use_database(&self.login_database).is_err();
            if has_failed {
                self.return_at = Instant::now() + RETURN_INTERVAL;
            }
        }
    }
}

/// The last attempt, if it has failed.
struct Failure {
    error: DatabaseError,
    /// The origins of the server's connections, if no further one could be opened.
    holders: Vec<(Origin, usize)>,
    retry_at: Instant,
}

pub(super) struct Sampler {
    target: Target,
    /// Whether the latest search has not found the local server.
    has_exited: bool,
    clock: Arc<dyn Clock>,
    origins: Origins,
    attachment: Option<Attachment>,
    failure: Option<Failure>,
    /// They are sampled only during a failure.
    titles: Titles,
    reconnects: Backoff,
    logins: Backoff,
    shown: Vec<View>,
    snapshot: Snapshot,
    /// The time of the next sample.
    due: Instant,
}

impl Sampler {
    pub(super) fn new(target: Target, shown: Vec<View>, clock: Arc<dyn Clock>) -> Self {
        Self {
            origins: Origins::new(&target),
            target,
            has_exited: false,
            clock,
            attachment: None,
            failure: None,
            titles: Titles::default(),
            reconnects: RetryPolicy::RECONNECT.backoff(),
            logins: LOGIN_POLICY.backoff(),
            shown,
            snapshot: Snapshot::default(),
            due: Instant::now(),
        }
    }

    pub(super) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the time until the next sample.
    pub(super) fn idle_time(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    pub(super) fn show(&mut self, shown: Vec<View>) {
        self.shown = shown;
    }

    /// Changes the login, and tries one with the user's credentials at once.
    ///
    /// An open connection stays until that has succeeded, since the server may have no free slot.
    pub(super) fn log_in(&mut self, target: Target) {
        self.origins = Origins::new(&target);
        self.target = target;
        if !self.target.may_use_credentials() {
            return;
        }
        if self.attachment.is_none() {
            self.failure = None;
            self.logins.reset();
            self.due = Instant::now();
        } else if let Ok(attachment) = self.connect() {
            self.attachment = Some(attachment);
        }
    }

    /// Takes a sample or reads a view. Returns false if neither is due.
    pub(super) fn step(&mut self) -> bool {
        if self.idle_time().is_zero() {
            self.sample();
            return true;
        }
        // A server that fails the sample gets no costlier statement.
        let has_sessions = matches!(self.snapshot.sessions, Reading::Read(..));
        let Some(attachment) = self.attachment.as_mut().filter(|_| has_sessions) else {
            return false;
        };
        let Attachment { reader, views, .. } = &mut *attachment;
        views.show(&self.shown, &mut self.snapshot);
        let has_read = views.read_next(reader.client(), &mut self.snapshot, &*self.clock);
        if !has_read {
            attachment.return_to_login_database();
        }
        has_read
    }

    /// Takes a sample ahead of a command, unless there is no connection.
    pub(super) fn refresh(&mut self) {
        if self.attachment.is_some() {
            self.sample();
        }
    }

    /// Returns the connection, if the last sample has succeeded.
    pub(super) fn reader(&mut self) -> Result<&mut Reader> {
        match (&self.snapshot.sessions, &mut self.attachment) {
            (Reading::Failed(error), _) => Err(error.clone()),
            (_, Some(attachment)) => Ok(&mut attachment.reader),
            (_, None) => Err(DatabaseError::Io("not connected yet".to_owned())),
        }
    }

    fn sample(&mut self) {
        let started = Instant::now();
        let is_backing_off = self.failure.as_ref().is_some_and(|failure| started < failure.retry_at);
        if !is_backing_off {
            self.failure = self.try_sample().err().map(|error| self.note_failure(error));
        }
        if let Some(Failure { error, holders, .. }) = &self.failure {
            self.titles
                .record(&self.target, &mut |sessions| self.origins.fill(sessions));
            let mut verdict = Verdict::from_error(error, &self.target, holders.clone(), &self.titles);
            if self.has_exited {
                "it does not run".clone_into(&mut verdict.headline);
            }
            self.snapshot = Snapshot {
                server: self.snapshot.server.take(),
                ..failed_snapshot(self.clock.now().wall, verdict, error)
            };
        } else {
            self.titles = Titles::default();
            self.reconnects.reset();
            self.logins.reset();
        }
        // A fixed rate keeps one sample in each second. After a slow sample, the server gets a pause.
        let next = self.due.min(started) + SAMPLE_INTERVAL;
        let now = Instant::now();
        self.due = if next > now { next } else { now + SAMPLE_INTERVAL };
    }

    fn connect(&mut self) -> Result<Attachment> {
        if let Target::Local(earlier) = &self.target {
            let running = find_again(earlier);
            self.has_exited = running.is_none();
            // Any user can listen on the port of a server that has exited, and would be sent its password.
            let server = running.ok_or(DatabaseError::NoSocket)?;
            if server != *earlier {
                self.target = Target::Local(server);
                self.origins = Origins::new(&self.target);
            }
        }
        let reader = Reader::open(&self.target, ConnectOptions::default())?;
        Ok(Attachment {
            login_database: reader.server().database.clone(),
            return_at: Instant::now(),
            reader,
            observation: Observation::default(),
            views: ViewReaders::default(),
        })
    }

    fn try_sample(&mut self) -> Result<()> {
        // A view or a command may have lost the connection.
        self.drop_broken_connection();
        let attachment = match self.attachment.take() {
            Some(attachment) => attachment,
            None => {
                self.snapshot.sessions = Reading::Pending;
                self.connect()?
            }
        };
        let Attachment {
            reader,
            observation,
            views,
            ..
        } = self.attachment.insert(attachment);
        observation.record(reader, &mut |sessions| self.origins.fill(sessions))?;
        let time = self.clock.now().wall;
        let server = reader.server().clone();
        let mut snapshot = Snapshot {
            time,
            verdict: Verdict::from_observation(observation, &self.target.name()),
            connections: observation.connections(),
            sessions: Reading::Read(time, observation.sessions()),
            pools: match server.product {
                Product::PgBouncer => Reading::Read(time, observation.pools()),
                Product::Postgres | Product::MySql | Product::MariaDb => Reading::Pending,
            },
            server: Some(server),
            ..Snapshot::default()
        };
        let is_continued = matches!(self.snapshot.sessions, Reading::Read(..));
        if is_continued {
            snapshot.statements = std::mem::take(&mut self.snapshot.statements);
            snapshot.replication = std::mem::take(&mut self.snapshot.replication);
            snapshot.tables = std::mem::take(&mut self.snapshot.tables);
            snapshot.deadlock = std::mem::take(&mut self.snapshot.deadlock);
        }
        views.show(&self.shown, &mut snapshot);
        self.snapshot = snapshot;
        Ok(())
    }

    /// Keeps a connection that still works after an error, since another may find no free slot.
    fn drop_broken_connection(&mut self) {
        self.attachment
            .take_if(|attachment| attachment.reader.client().is_broken());
    }

    fn note_failure(&mut self, error: DatabaseError) -> Failure {
        self.drop_broken_connection();
        let (delay, holders) = if let Some(attachment) = &mut self.attachment {
            attachment.views.show(&[], &mut self.snapshot);
            (Duration::ZERO, Vec::new())
        } else if is_login_error(&error) {
            (self.logins.next_delay(), Vec::new())
        } else {
            (self.reconnects.next_delay(), self.origins.holders())
        };
        Failure {
            error,
            holders,
            retry_at: Instant::now() + delay,
        }
    }
}
