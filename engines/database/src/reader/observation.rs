//! The samples and statistics that the rules judge.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{Gap, Reader, Sample, Samples, mysql, pgbouncer, postgres};
use crate::{
    DatabaseError, Result,
    model::{ConnectionUse, Pool, Product, Session},
    row::{Counters, Row},
};

/// The number of samples of a thorough observation.
pub(super) const SAMPLES: u32 = 12;
/// The number of samples in a sliding window.
pub(crate) const WINDOW: usize = 5;
/// A sliding window with fewer samples shows no health.
const MIN_SAMPLES: usize = 3;
/// The time between a sliding window's readings of the status, which costs more than a sample.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// A function that sets the origins of one sample's sessions.
pub type SetOrigins<'a> = &'a mut dyn FnMut(&mut [Session]);

/// A table of the slow statement's database.
#[derive(Debug)]
pub(crate) struct Table {
    /// Has `name` and `live`, and one line for each of `fields` and the first keys of `indexed` and `invalid` indexes.
    pub(crate) catalog: Row,
    /// The rows that sequential scans read during the observation. MySQL counts them only for the whole server.
    pub(crate) scanned: f64,
}

/// The recent samples of one server: either a sliding window, or one thorough observation.
#[derive(Debug, Default)]
pub struct Observation {
    pub(crate) product: Product,
    /// Whether it is a sliding window. Its rules report only what still holds, and its connection keeps its slot.
    pub(crate) is_live: bool,
    /// The sessions of each sample, the oldest first.
    pub(crate) samples: Vec<Arc<Vec<Session>>>,
    /// PgBouncer's pools in each sample.
    pub(crate) pools: Vec<Vec<Pool>>,
    /// The last two readings of the settings and counters. After the first, both are the same.
    pub(crate) status: Counters,
    /// MySQL's settings, which are not in its status.
    pub(crate) variables: Row,
    /// PostgreSQL's limits, overrides and slots, or MySQL's replication sources.
    pub(crate) objects: Vec<Row>,
    pub(crate) tables: Vec<Table>,
    /// The table and index scans per second, which also count the statements inside a transaction.
    pub(crate) lookup_rate: f64,
    /// The connections in the latest sample, with qd's own.
    pub(crate) used: u64,
    pub(crate) error: Option<DatabaseError>,
    /// The gaps of the latest sample. A thorough observation keeps those of all.
    pub(crate) sample_gaps: Vec<Gap>,
    pub(crate) status_gaps: Vec<Gap>,
    /// The time of the latest reading of the status.
    pub(crate) status_time: Option<Instant>,
    /// The time of a sliding window's latest attempt to read it, which may have been refused.
    pub(crate) attempt_time: Option<Instant>,
}

impl Observation {
    /// Adds one sample to the sliding window, and reads the status if that is due. A failure empties the window.
    ///
    /// A status that the server refuses or cancels is only a gap.
    pub fn record(&mut self, reader: &mut Reader, set_origins: SetOrigins<'_>) -> Result<()> {
        self.product = reader.server().product;
        self.is_live = true;
        self.error = None;
        self.slide(reader, set_origins).inspect_err(|error| {
            *self = Self {
                error: Some(error.clone()),
                ..Self::default()
            };
        })
    }

    fn slide(&mut self, reader: &mut Reader, set_origins: SetOrigins<'_>) -> Result<()> {
        let mut sample = reader.sample()?;
        set_origins(&mut sample.sessions);
        self.sample_gaps.clear();
        self.push(sample);
        let excess = self.samples.len().saturating_sub(WINDOW);
        self.samples.drain(..excess);
        self.pools.drain(..excess);
        let is_due = self.attempt_time.is_none_or(|time| time.elapsed() >= STATUS_INTERVAL);
        // The first verdict of health needs a second reading.
        if is_due || self.samples.len() == MIN_SAMPLES {
            self.refresh_status(reader)?;
        }
        Ok(())
    }

    fn refresh_status(&mut self, reader: &mut Reader) -> Result<()> {
        let status = self.read_status(reader);
        if status.is_err() {
            // The limits in the last reading still hold, but a rule that compares two would report the past.
            self.status.before = Row::default();
            self.status_gaps.clear();
        }
        let result = status.and_then(|()| self.read_objects(reader));
        self.attempt_time = Some(Instant::now());
        result.or_else(|error| self.note_refused_status(error))
    }

    /// Turns the server's refusal into a gap, and returns any other error.
    pub(super) fn note_refused_status(&mut self, error: DatabaseError) -> Result<()> {
        if !matches!(error, DatabaseError::Refused { .. }) {
            return Err(error);
        }
        self.objects.clear();
        self.status_gaps.push(Gap::from_error("status", &error).essential());
        Ok(())
    }

    /// Takes samples for about `time`, and reads the tables of a slow statement. It replaces earlier samples.
    ///
    /// After an error, the samples so far remain. Origins are set at the end, and only if a rule may name one.
    /// It may close the reader's connection.
    pub fn observe(&mut self, reader: &mut Reader, time: Duration, set_origins: SetOrigins<'_>) -> Result<()> {
        *self = Self {
            product: reader.server().product,
            ..Self::default()
        };
        let result = self.read_status(reader).and_then(|()| match self.product {
            Product::Postgres => postgres::observe(reader, time, self),
            Product::MySql | Product::MariaDb => mysql::observe(reader, time, self),
            Product::PgBouncer => pgbouncer::observe(reader, time, self),
        });
        self.error = result.clone().err();
        // Finding a client reads the descriptors of all processes.
        let has_open_transactions = self.latest().iter().any(Session::is_idle_in_transaction);
        if has_open_transactions || !crate::verdict::judge(self).is_empty() {
            for sessions in &mut self.samples {
                set_origins(Arc::make_mut(sessions).as_mut_slice());
            }
        }
        result
    }

    /// Returns the sessions of the latest sample.
    pub fn sessions(&self) -> Arc<Vec<Session>> {
        self.samples.last().cloned().unwrap_or_default()
    }

    /// Returns PgBouncer's pools in the latest sample.
    pub fn pools(&self) -> Vec<Pool> {
        self.pools.last().cloned().unwrap_or_default()
    }

    /// Returns the use of the connection slots. It counts qd's own session, and any that are too many to list.
    pub fn connections(&self) -> Option<ConnectionUse> {
        let limit = match self.product {
            Product::Postgres => self.status.after.text("max_connections"),
            Product::MySql | Product::MariaDb => self.variables.text("max_connections"),
            Product::PgBouncer => self.status.after.text("max_client_conn"),
        };
        let limit = limit.parse().ok()?;
        self.has_samples().then_some(ConnectionUse { used: self.used, limit })
    }

    /// Returns whether any sample was taken.
    pub fn has_samples(&self) -> bool {
        !self.samples.is_empty()
    }

    /// Returns whether the samples have every session with its state.
    pub fn shows_all_sessions(&self) -> bool {
        self.sample_gaps.iter().all(|gap| !gap.is_essential)
    }

    /// Returns what could not be read.
    pub fn gaps(&self) -> Vec<&Gap> {
        self.sample_gaps.iter().chain(&self.status_gaps).collect()
    }

    /// Returns the connections that leave no slot for a new client. That of a thorough observation is about to close.
    pub(crate) fn lasting_connections(&self) -> f64 {
        self.used.saturating_sub((!self.is_live).into()) as f64
    }

    /// Returns whether a second connection to PostgreSQL would leave one for the clients.
    pub(crate) fn has_spare_slots(&self) -> bool {
        self.used as f64 + 1.0 < postgres::usable_connections(&self.status.after)
    }

    /// Returns whether every rule has had the data that it needs to fire.
    pub(crate) fn is_complete(&self) -> bool {
        let min_samples = if self.is_live { MIN_SAMPLES } else { 2 };
        self.samples.len() >= min_samples && self.status.seconds > 0.0
    }

    pub(crate) fn latest(&self) -> &[Session] {
        self.window().latest()
    }

    pub(crate) fn window(&self) -> Samples<'_> {
        Samples {
            all: &self.samples,
            is_live: self.is_live,
        }
    }

    /// Returns a result that the rules can do without, or notes the gap.
    pub(super) fn optional<T: Default>(&mut self, subject: &'static str, result: Result<T>) -> T {
        result.unwrap_or_else(|error| {
            self.add_gap(Gap::from_error(subject, &error));
            T::default()
        })
    }

    fn add_gap(&mut self, gap: Gap) {
        if self.sample_gaps.iter().all(|known| known.subject != gap.subject) {
            self.sample_gaps.push(gap);
        }
    }

    pub(super) fn push(&mut self, sample: Sample) {
        self.samples.push(Arc::new(sample.sessions));
        self.pools.push(sample.pools);
        self.used = sample.used;
        sample.gaps.into_iter().for_each(|gap| self.add_gap(gap));
    }

    pub(super) fn read_status(&mut self, reader: &mut Reader) -> Result<()> {
        let status = match self.product {
            Product::Postgres => postgres::status(&mut reader.client)?,
            Product::MySql | Product::MariaDb => {
                // Reading them counts as a scan, so it must not happen during a thorough observation.
                if self.is_live || self.status_time.is_none() {
                    self.variables = mysql::variables(&mut reader.client)?;
                }
                mysql::status(&mut reader.client)?
            }
            Product::PgBouncer => pgbouncer::settings(&mut reader.client)?,
        };
        let previous = std::mem::replace(&mut self.status.after, status);
        match self.status_time.replace(Instant::now()) {
            Some(time) => {
                self.status.before = previous;
                self.status.seconds = time.elapsed().as_secs_f64();
            }
            None => self.status.before = self.status.after.clone(),
        }
        Ok(())
    }

    pub(super) fn read_objects(&mut self, reader: &mut Reader) -> Result<()> {
        self.status_gaps.clear();
        self.objects = match self.product {
            Product::Postgres => {
                self.status_gaps.extend(postgres::hidden_primary(&self.status.after));
                postgres::objects(&mut reader.client)?
            }
            Product::MySql | Product::MariaDb => mysql::sources(&mut reader.client).unwrap_or_else(|error| {
                self.status_gaps
                    .push(Gap::from_error("replication status", &error).essential());
                Vec::new()
            }),
            Product::PgBouncer => Vec::new(),
        };
        Ok(())
    }
}

/// Calls `sample` up to `count` times, spread over `time`. Slow replies reduce the count, but not below two.
pub fn repeat(count: u32, time: Duration, mut sample: impl FnMut() -> Result<()>) -> Result<()> {
    let start = Instant::now();
    for index in (0..count).take_while(|index| *index < 2 || start.elapsed() < time) {
        std::thread::sleep((time * index / (count - 1).max(1)).saturating_sub(start.elapsed()));
        sample()?;
    }
    Ok(())
}
