//! The summary of the logs from which incidents are judged. Times are Unix seconds, and texts are not redacted.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use qd_catalog::{Catalog, ProgramKind};
use qd_core::Timestamp;
use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::{
    Change,
    evidence::{ErrorClass, ErrorMessage, UpstreamReport},
    is_runtime,
};
use qd_service_logs::Extent;

use super::events::EventKind;

const MAX_PARTIES: usize = 2048;
const MAX_COUNTED_VALUES: usize = 4;
const MAX_VALUE_BYTES: usize = 300;
/// The position of the party that stands for the machine and its kernel.
pub(super) const MACHINE: usize = 0;

pub(super) fn seconds(time: Timestamp) -> i64 {
    time.0.div_euclid(1_000_000_000)
}

pub(super) fn timestamp(seconds: i64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1_000_000_000))
}

/// A span of time that includes both ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) start: i64,
    pub(super) end: i64,
}

impl Period {
    pub(super) fn new(start: i64, end: i64) -> Self {
        Self { start, end }
    }

    pub(super) fn at(time: i64) -> Self {
        Self::new(time, time)
    }

    pub(super) fn length(self) -> i64 {
        self.end - self.start
    }

    pub(super) fn contains(self, time: i64) -> bool {
        self.start <= time && time <= self.end
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }

    pub(super) fn widened(self, before: i64, after: i64) -> Self {
        Self::new(self.start - before, self.end + after)
    }

    pub(super) fn include(&mut self, time: i64) {
        *self = Self::new(self.start.min(time), self.end.max(time));
    }
}

/// Lower bounds for the counts of the most frequent values (the Misra-Gries summary).
#[derive(Debug, Clone, Default)]
pub(super) struct TopValues(Vec<(String, u32)>);

impl TopValues {
    pub(super) fn add(&mut self, value: &str) {
        let value = &value[..value.floor_char_boundary(MAX_VALUE_BYTES)];
        if let Some((_, count)) = self.0.iter_mut().find(|it| it.0 == value) {
            *count += 1;
        } else if self.0.len() < MAX_COUNTED_VALUES {
            self.0.push((value.to_owned(), 1));
        } else {
            self.0.iter_mut().for_each(|it| it.1 -= 1);
            self.0.retain(|it| it.1 > 0);
        }
    }

    pub(super) fn count(&self, value: &str) -> u32 {
        self.0.iter().find(|it| it.0 == value).map_or(0, |it| it.1)
    }

    /// Returns the most frequent value of several summaries, with its count.
    pub(super) fn top<'a>(all: impl Iterator<Item = &'a Self>) -> Option<(&'a str, u32)> {
        let mut counts = BTreeMap::<&str, u32>::new();
        for (value, count) in all.flat_map(|it| &it.0) {
            *counts.entry(value).or_default() += count;
        }
        counts.into_iter().max_by_key(|it| it.1).filter(|it| !it.0.is_empty())
    }
}

/// The way in which a request went wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A status of 5xx.
    Failed,
    /// A status of 4xx for a path that worked before.
    Rejected,
    /// Far more time than its route usually takes.
    Slow,
}

/// The requests of a bucket that have one fault.
#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    pub(super) period: Period,
    pub(super) count: u32,
    /// The number that a client can provoke on a healthy server.
    pub(super) provokable: u32,
    pub(super) total_seconds: f64,
    pub(super) statuses: TopValues,
    pub(super) paths: TopValues,
    pub(super) origins: [TopValues; 2],
}

/// The requests of one step of time.
#[derive(Debug, Clone, Default)]
pub(super) struct Bucket {
    pub(super) period: Period,
    pub(super) count: u32,
    /// By [`Fault`].
    pub(super) faults: [Faults; 3],
    /// The clients, the user agents and the paths.
    pub(super) origins: [TopValues; 3],
}

/// An entry other than a request.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) message: ErrorMessage,
    pub(super) kind: EventKind,
    /// The party that it is about. A supervisor and the kernel write about others.
    pub(super) subject: usize,
    /// The time that its statement took.
    pub(super) duration: Option<Duration>,
}

/// The entries of one pattern in one step of time.
#[derive(Debug)]
pub(super) struct Occurrence {
    pub(super) period: Period,
    pub(super) count: u32,
    /// The first line since the pattern last paused.
    pub(super) line: Rc<Line>,
}

/// The entries of one program in one log.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) label: String,
    pub(super) owner: usize,
    pub(super) extent: Extent,
    /// The buckets that have requests, oldest first.
    pub(super) traffic: Vec<Bucket>,
    /// The occurrences of each pattern, oldest first.
    pub(super) patterns: Vec<Vec<Occurrence>>,
}

impl Log {
    pub(super) fn buckets(&self, period: Period) -> &[Bucket] {
        let rest = &self.traffic[self.traffic.partition_point(|it| it.period.end < period.start)..];
        &rest[..rest.partition_point(|it| it.period.start <= period.end)]
    }

    pub(super) fn requests(&self, period: Period) -> u32 {
        self.buckets(period).iter().map(|it| it.count).sum()
    }

    /// Returns the number of requests that a period would have at the rate of the half hour before it.
    pub(super) fn expected_requests(&self, period: Period) -> f64 {
        let first = self.traffic.first().map_or(period.start, |it| it.period.start);
        let before = Period::new(first.max(period.start - 1800), period.start - 1);
        f64::from(self.requests(before)) * (period.length() + 1) as f64 / before.length().max(30) as f64
    }
}

/// A service, a job or the machine.
#[derive(Debug, Clone, Default)]
pub(super) struct Party {
    pub(super) entity: Entity,
    /// The name of its main process.
    pub(super) program: Option<String>,
    /// The name by which its supervisor knows it.
    pub(super) alias: Option<String>,
    pub(super) endpoints: Vec<Endpoint>,
    /// The number of its callers on the path, if it is on the path.
    pub(super) depth: Option<u32>,
    /// The start of its oldest running process.
    pub(super) started: Option<i64>,
}

/// Returns whether two names stand for one product, as `postgres` and `postgresql@15-main` do.
pub(super) fn is_same_product(a: &str, b: &str) -> bool {
    let [a, b] = [a, b].map(|name| {
        let stem = name.split(|c: char| !c.is_ascii_alphabetic()).next();
        let stem = stem.unwrap_or_default().to_ascii_lowercase();
        let catalog = Catalog::current();
        let related = || catalog.programs().find(|program| program.related_names.contains(&stem));
        // The other names of a database are particular enough to be recognised in an error.
        let known = (catalog.by_name(&stem).or_else(related)).filter(|program| program.kind == ProgramKind::Database);
        known
            .map_or(stem.trim_end_matches('d'), |program| &program.name)
            .to_owned()
    });
    a.len() >= 3 && a == b
}

pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_.@".contains(c));
    words.map(|it| it.trim_matches('.')).filter(|it| !it.is_empty())
}

impl Party {
    fn has_name(&self, name: &str) -> bool {
        self.entity.name == name
            || self.entity.short_name() == name
            || self.program.as_deref() == Some(name)
            || self.alias.as_deref() == Some(name)
    }

    pub(super) fn resembles(&self, name: &str) -> bool {
        let is_program = |program: &String| is_same_product(program, name) && !is_runtime(program);
        // `shop-backup` is not `shop`, but `redis-server` and `postgresql-15` are their products.
        let suffix = name.split(['-', '_']).nth(1).unwrap_or_default();
        let is_part = !suffix.starts_with(char::is_alphabetic)
            || ["server", "fpm", "main", "err", "access", "slow", "std", "out"]
                .iter()
                .any(|it| suffix.starts_with(it));
        self.has_name(name)
            || is_part && (is_same_product(&self.entity.name, name) || self.program.iter().any(is_program))
    }

    fn serves(&self, called: &Endpoint) -> bool {
        self.endpoints.iter().any(|own| match (own, called) {
            (Endpoint::Tcp(own, _), Endpoint::Tcp(to, _)) => {
                own.port() == to.port() && (own.ip() == to.ip() || to.ip().is_loopback() || to.ip().is_unspecified())
            }
            (Endpoint::Unix(own), Endpoint::Unix(to)) => {
                own.trim_start_matches("/var") == to.trim_start_matches("/var")
            }
            (Endpoint::Name(own, _), Endpoint::Name(to, _)) => own == to,
            _ => false,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The time that was read. It extends beyond the question, for comparison.
    pub(super) period: Period,
    pub(super) parties: Vec<Party>,
    pub(super) logs: Vec<Log>,
    pub(super) changes: Vec<Change>,
}

impl History {
    pub(super) fn new(period: Period) -> Self {
        let mut history = Self {
            period,
            ..Self::default()
        };
        history.party(Entity::new(EntityKind::Resource, "the machine"));
        history
    }

    /// Returns the position of an entity's party, which is added if it is new. Beyond the limit, all share one.
    pub(super) fn party(&mut self, mut entity: Entity) -> usize {
        if self.parties.len() >= MAX_PARTIES && self.parties.iter().all(|it| it.entity != entity) {
            entity = Entity::new(EntityKind::Program, "another program");
        }
        self.parties
            .iter()
            .position(|it| it.entity == entity)
            .unwrap_or_else(|| {
                self.parties.push(Party {
                    entity,
                    ..Party::default()
                });
                self.parties.len() - 1
            })
    }

    /// Returns the party with this name, or else a server with a similar one. Those on the path come first.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        if matches!(name, "kernel" | "kern" | "dmesg") {
            return Some(MACHINE);
        }
        let is_similar = |it: &Party| (it.depth.is_some() || !it.endpoints.is_empty()) && it.resembles(name);
        (self.parties.iter().position(|it| it.has_name(name))).or_else(|| self.parties.iter().position(is_similar))
    }

    pub(super) fn party_named(&mut self, name: &str) -> usize {
        if name.ends_with(".service") {
            return self.party(Entity::new(EntityKind::Unit, name));
        }
        let found = self.find(name);
        found.unwrap_or_else(|| self.party(Entity::new(EntityKind::Program, qd_watch_rules::quote(name, 60))))
    }

    /// Returns the other local server whose address or name is in an error.
    pub(super) fn callee(&self, line: &Line) -> Option<usize> {
        let message = &line.message;
        // A proxy names its upstream also when it fails at a limit of its own.
        if message.upstream == Some(UpstreamReport::Failed)
            && matches!(
                message.class,
                ErrorClass::Limit
                    | ErrorClass::Descriptors
                    | ErrorClass::NoSpace
                    | ErrorClass::Memory
                    | ErrorClass::AddressUnavailable
                    | ErrorClass::Other
            )
            && !message.text.starts_with("connect()")
        {
            return None;
        }
        let others =
            || (self.parties.iter().enumerate()).filter(|it| it.0 != line.subject && !it.1.endpoints.is_empty());
        let named = [
            message.address.map(|it| Endpoint::Tcp(it, None)),
            message.path.clone().map(Endpoint::Unix),
            message.host.clone().map(|(name, port)| Endpoint::Name(name, port)),
        ];
        let by_address = others().find(|(_, party)| named.iter().flatten().any(|it| party.serves(it)));
        let by_name = || {
            let own = message.text.split(", client: ").next()?;
            let is_named = |it: &Party| {
                own.split([' ', ':', '('])
                    .take(40)
                    .any(|word| it.resembles(word.split(['.', '_']).next().unwrap_or(word)))
            };
            others().find(|it| message.address.is_none() && message.host.is_none() && is_named(it.1))
        };
        by_address.or_else(by_name).map(|it| it.0)
    }

    /// Returns the server whose error a proxy has copied into its own log.
    pub(super) fn author(&self, message: &ErrorMessage) -> Option<usize> {
        let Some(UpstreamReport::Relayed(endpoint)) = &message.upstream else {
            return None;
        };
        self.parties.iter().position(|it| it.serves(endpoint))
    }

    pub(super) fn has_path(&self) -> bool {
        self.parties.iter().any(|it| it.depth.is_some())
    }

    /// Returns whether the question is about a party.
    pub(super) fn is_entry(&self, party: usize) -> bool {
        self.parties[party].depth == Some(0) || !self.has_path()
    }
}
