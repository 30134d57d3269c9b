//! Decides whether a list or a stream of Redis is a backlog that nobody works off.

use std::collections::{BTreeMap, BTreeSet};

use qd_catalog::{Catalog, Marker};
use qd_core::HumanDuration;
use qd_database::{
    model::ClientAddress,
    row::{duration, quoted},
};
use qd_diagnosis::{Coverage, EntityKind, Rule, Text, list, text};
use qd_redis_rules::{
    Fields, MAX_TASK_SECONDS, MIN_BACKLOG, Observation, POLLS, PUSHES, Stall, StreamGroup, WAITS, has_word,
};

use super::queues::{List, Queues};
use crate::{
    databases::server::Server,
    scene::Service,
    suspect::{Strength, Suspect},
};

/// A worker that is busy with one long task leaves a short queue standing.
const MIN_STANDING_DEPTH: u64 = 50;
/// A queue that is being read may grow for a few seconds. At this depth, it has done so for long.
const MIN_OVERLOAD_DEPTH: u64 = 1000;

/// A client whose last command took an element from a list.
#[derive(Debug, Clone, Copy)]
struct Reader<'a> {
    fields: &'a Fields,
    /// Whether it waited for an element. A list that was not empty meanwhile is then none of its own.
    was_blocked: bool,
}

impl Reader<'_> {
    fn is_stuck(&self) -> bool {
        !self.was_blocked && self.fields.number("idle") > Some(MAX_TASK_SECONDS)
    }

    /// Returns whether it could be taking from a list of database 0 that is never empty.
    fn may_read(&self) -> bool {
        self.fields.text("db") == "0" && !self.was_blocked && !self.is_stuck()
    }
}

struct Backlogs<'a> {
    server: &'a Server<'a>,
    seen: &'a Observation,
    readers: Vec<Reader<'a>>,
}

/// Returns the backlogs, and reports the keys that were not examined.
pub(super) fn describe_all(server: &Server<'_>, seen: &Observation, queues: &Queues) -> Vec<Suspect> {
    let mut readers = BTreeMap::new();
    for fields in seen.client_lists.iter().flatten() {
        let command = fields.text("cmd");
        if POLLS.contains(&command) || WAITS.contains(&command) {
            let earlier: Option<&Reader<'_>> = readers.get(fields.text("id"));
            let was_blocked = fields.text("flags").contains('b') || earlier.is_some_and(|reader| reader.was_blocked);
            readers.insert(fields.text("id"), Reader { fields, was_blocked });
        }
    }
    let backlogs = Backlogs {
        server,
        seen,
        readers: readers.into_values().collect(),
    };
    let has_other_databases = seen.info.numbered("db").iter().any(|(number, _)| *number != 0);
    if (queues.is_truncated || has_other_databases) && seen.total_calls(&PUSHES) > 0 {
        let reason = text!(
            "Not every list of {} was measured: qd scans only the first keys of database 0",
            server.service.name()
        );
        server.investigation.gap(Coverage::partial("work", reason));
    }
    if seen.lacks_stream_lag() {
        let reason = text!(
            "Unread entries in the streams of {} are unknown: Redis reports the lag of a group only from 7.0",
            server.service.name()
        );
        server.investigation.gap(Coverage::partial("work", reason));
    }
    let mut suspects = Vec::from_iter(queues.lists.iter().filter_map(|list| backlogs.list(list)));
    suspects.extend(queues.groups.iter().filter_map(|group| backlogs.group(group)));
    if suspects.is_empty() {
        suspects.extend(backlogs.other_database());
    }
    suspects
}

impl Backlogs<'_> {
    fn list(&self, list: &List) -> Option<Suspect> {
        let (first, last) = (*list.lengths.first()?, *list.lengths.last()?);
        // Without the list of clients, the readers are unknown.
        let knows_clients = self.seen.client_lists.iter().any(|clients| !clients.is_empty());
        if list.lengths.len() < 2 || !knows_clients {
            return None;
        }
        let growth = last.checked_sub(first)?;
        let (pushes, polls) = (self.seen.new_calls(&PUSHES), self.seen.new_calls(&POLLS));
        let grows = list.is_queue && growth > 0 || self.seen.grows_as_queue(growth);
        let stands = list.is_queue && last >= MIN_STANDING_DEPTH && !self.seen.is_capped(growth);
        let may_be_read = if polls > 0 {
            // If every push has stayed, the polls went to other lists. One push may fall between two measurements.
            pushes > growth.saturating_add(1)
        } else {
            self.readers.iter().any(Reader::may_read)
        };
        let name = quoted(&list.name);
        let size = if grows {
            text!("it has {} entries, and grew by {} in {}", last, growth, self.interval())
        } else {
            text!("{} entries wait in it", last)
        };
        if list.lengths.is_sorted() && !may_be_read && (grows || stands) {
            let summary = text!("no worker reads the queue {} in {subject}", &name);
            let advice = text!(
                "Next: start a worker for the queue {}, or send its work to one that is read.",
                name
            );
            Some(self.backlog(summary, size, advice))
        } else if grows && list.is_queue && last >= MIN_OVERLOAD_DEPTH {
            let summary = text!("the queue {} in {subject} grows faster than its workers read it", name);
            let advice = text!("Next: add workers, or find what makes each task slow.");
            Some(self.suspect(summary).with_reason(size).with_advice(advice))
        } else {
            None
        }
    }

    /// Returns a backlog that only the counters show: a client pushes to a database in which nobody reads.
    fn other_database(&self) -> Option<Suspect> {
        let pushes = self.seen.new_calls(&PUSHES);
        let is_used_otherwise =
            self.seen.new_calls(&POLLS) > 0 || self.seen.new_calls(&["ltrim", "lrange", "lrem"]) > 0;
        let clients = self.seen.client_lists.iter().flatten();
        let is_producer = |client: &&Fields| PUSHES.contains(&client.text("cmd")) && client.number("idle") <= Some(1);
        let databases = BTreeSet::from_iter(clients.filter(is_producer).filter_map(|client| client.number("db")));
        let is_read = |database: u64| {
            self.readers
                .iter()
                .any(|reader| reader.fields.number("db") == Some(database))
        };
        let unread = databases
            .into_iter()
            .find(|database| *database != 0 && !is_read(*database))?;
        // A worker that is busy with a task shows no command of a reader, but has waited in between.
        let has_hidden_reader = self.readers.is_empty() && self.seen.new_calls(&WAITS) > 0;
        let is_plausible = self.seen.is_broker() && self.seen.total_calls(&PUSHES) >= MIN_BACKLOG && pushes > 1;
        (is_plausible && !is_used_otherwise && !has_hidden_reader).then(|| {
            self.backlog(
                text!("no worker reads the queues in database {} of {subject}", unread),
                text!("they got {} new entries in {}", pushes, self.interval()),
                text!("Next: give the workers and their producers the same database in the broker's URL."),
            )
        })
    }

    fn group(&self, group: &StreamGroup) -> Option<Suspect> {
        let stall = group.stall()?;
        let idle = group.least_idle.map(|milliseconds| milliseconds / 1000);
        let (stream, name) = (quoted(&group.stream), quoted(group.last.text("name")));
        let consumers = match idle {
            Some(seconds) => text!("its consumers have been idle for {}", duration(seconds as f64)),
            None => text!("it has no consumer"),
        };
        let Stall::Unread { lag, grows } = stall else {
            let summary = text!(
                "the group {} does not acknowledge the entries of the stream {} in {subject}",
                name,
                stream
            );
            let reason = text!(
                "{} are pending, and {}",
                group.last.number("pending").unwrap_or_default(),
                consumers
            );
            let advice =
                text!("Next: make its consumers send XACK, and reassign a dead one's entries with XAUTOCLAIM.");
            return Some(self.suspect(summary).with_reason(reason).with_advice(advice));
        };
        let trend = if grows { " and growing" } else { "" };
        Some(self.backlog(
            text!(
                "no worker of the group {} reads the stream {} in {subject}",
                &name,
                stream
            ),
            text!("the group is {} entries behind{}, and {}", lag, trend, consumers),
            text!("Next: start or restart the consumers of the group {}.", name),
        ))
    }

    fn interval(&self) -> HumanDuration {
        duration(self.seen.interval.as_secs_f64())
    }

    /// Creates a backlog. Redis only holds it, so it has no culprit.
    fn suspect(&self, summary: Text) -> Suspect {
        let mut suspect = self.server.failure(Rule::QueueBacklog, Strength::Likely, summary);
        suspect.condition.culprit = None;
        suspect
    }

    /// Creates a backlog that nobody reads, with what the workers do instead.
    fn backlog(&self, summary: Text, size: Text, advice: Text) -> Suspect {
        let suspect = self.suspect(summary).with_advice(advice);
        let reader = self
            .readers
            .iter()
            .max_by_key(|reader| (reader.is_stuck(), reader.fields.text("db") == "0"));
        let is_waiting = reader.is_some_and(|reader| !reader.is_stuck());
        let dead = self.dead_workers(is_waiting);
        let workers = match reader {
            _ if !dead.is_empty() => text!("{} is not running", dead),
            Some(reader) => {
                let client = ClientAddress {
                    address: reader.fields.text("addr").to_owned(),
                    descriptor: reader.fields.text("fd").parse().ok(),
                    ..ClientAddress::default()
                };
                let name = self.server.origin(&client).name;
                let idle = reader.fields.number("idle").unwrap_or_default();
                match reader.fields.number("db").unwrap_or_default() {
                    _ if reader.is_stuck() => text!("{} has taken nothing for {}", name, duration(idle as f64)),
                    0 => text!("{} waits on other queues", name),
                    database => text!("{} waits in database {}", name, database),
                }
            }
            None => return suspect.with_reason(size),
        };
        suspect.with_reason(text!("{}; {}", size, workers))
    }

    /// Lists the services that are named as workers and do not run. Beside a running one, only those that failed count.
    fn dead_workers(&self, has_running_worker: bool) -> String {
        let scene = self.server.scene;
        let services = if has_running_worker {
            scene.finder().list()
        } else {
            scene.finder().read_all(&scene.evidence.details)
        };
        let is_dead_worker = |service: &&Service| {
            let is_managed = matches!(service.entity.kind, EntityKind::Unit | EntityKind::Container);
            let words = Catalog::current().markers(Marker::WorkerWord);
            is_managed && service.main().is_none() && has_word(service.name(), words)
        };
        list(
            services
                .iter()
                .filter(is_dead_worker)
                .map(|service| quoted(service.name())),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::databases::server::headlines;

    const BLOCKED: &str = "id=1 addr=192.0.2.7:4000 db=0 flags=b idle=0 cmd=brpop";
    const BUSY: &str = "id=1 addr=192.0.2.7:4000 db=0 flags=N idle=2 cmd=brpop";
    const OTHER: &str = "id=2 addr=192.0.2.8:4000 db=0 flags=N idle=0 cmd=get";

    /// Judges queues, given the clients and the calls of each command during the observation.
    fn judged(queues: &Queues, clients: &[&str], calls: &[(&str, u64)]) -> String {
        let info = |factor: u64| {
            let line = |(name, count): &(&str, u64)| format!("cmdstat_{name}:calls={}\n", 100 + factor * count);
            Fields::from_info(&String::from_iter(calls.iter().map(line)))
        };
        let seen = Observation {
            earlier_info: Some(info(0)),
            info: info(1),
            interval: Duration::from_secs(3),
            client_lists: vec![clients.iter().map(|line| Fields::from_list(line, ' ')).collect()],
            ..Observation::default()
        };
        headlines(|server| describe_all(server, &seen, queues)).join("\n")
    }

    fn one_list(lengths: &[u64], is_queue: bool) -> Queues {
        let list = List {
            name: "mail".to_owned(),
            lengths: lengths.to_vec(),
            is_queue,
        };
        Queues {
            lists: vec![list],
            ..Queues::default()
        }
    }

    #[test]
    fn a_growing_list_beside_blocked_readers_has_no_worker() {
        let (growing, calls) = (one_list(&[400, 402, 404], false), [("lpush", 8), ("brpop", 6)]);
        let headline = judged(&growing, &[BLOCKED], &calls);
        assert!(
            headline.contains("no worker reads the queue mail in db: it has 404 entries"),
            "{headline}"
        );
        assert!(headline.ends_with("192.0.2.7 waits on other queues"), "{headline}");
        assert_eq!(judged(&growing, &[BUSY], &calls), "");
        assert_eq!(judged(&one_list(&[400, 390, 404], true), &[BLOCKED], &calls), "");
    }

    #[test]
    fn capped_logs_and_caches_are_no_backlog() {
        let trimmed = [("lpush", 4), ("ltrim", 4), ("brpop", 3)];
        assert_eq!(judged(&one_list(&[400, 404], false), &[BLOCKED], &trimmed), "");
        assert_eq!(judged(&one_list(&[400, 400], false), &[BLOCKED], &[("brpop", 3)]), "");
        assert_eq!(judged(&one_list(&[400, 404], false), &[OTHER], &[("lpush", 4)]), "");
        assert!(judged(&one_list(&[400, 400], true), &[OTHER], &[]).contains("400 entries wait"));
    }

    #[test]
    fn a_producer_in_another_database_than_the_workers_is_found() {
        let producer = "id=3 addr=192.0.2.9:4000 db=2 flags=N idle=0 cmd=lpush";
        let calls = [("lpush", 4), ("brpop", 3)];
        assert!(judged(&Queues::default(), &[BLOCKED, producer], &calls).contains("in database 2"));
        let worker = BLOCKED.replace("db=0", "db=2");
        assert_eq!(judged(&Queues::default(), &[&worker, producer], &calls), "");
    }

    #[test]
    fn a_group_lags_only_if_it_does_not_advance() {
        let lagging = |last: &str| {
            let group = StreamGroup {
                stream: "orders".to_owned(),
                first: Fields::from_list("name=billing lag=90 last-delivered-id=7-0", ' '),
                last: Fields::from_list(last, ' '),
                least_idle: Some(30_000),
            };
            let queues = Queues {
                groups: vec![group],
                ..Queues::default()
            };
            judged(&queues, &[OTHER], &[])
        };
        assert!(lagging("name=billing lag=95 last-delivered-id=7-0").contains("95 entries behind and growing"));
        assert_eq!(lagging("name=billing lag=95 last-delivered-id=8-0"), "");
    }
}
