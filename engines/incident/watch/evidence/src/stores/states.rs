//! Follows the state of one store through the lines of its log.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use qd_catalog::{Catalog, Program, StateChange};
use qd_core::Timestamp;
use qd_host_model::stores::{LoggedStoreFault, StoreFault};

const MAX_LINE_CHARS: usize = 800;
/// A failover that succeeds takes less time.
const FAILOVER_TIME: Duration = Duration::from_secs(30);
const MAX_SERIES: usize = 64;

/// The lines that it takes to report a state. The catalogue has their wording.
struct Signature {
    fault: StoreFault,
    /// The number of lines that begin the state and must be younger than `seconds`.
    count: usize,
    seconds: u64,
}

/// A state that is logged once, and holds until a line ends it.
const fn lasting(fault: StoreFault) -> Signature {
    repeated(fault, 1, u64::MAX)
}

const fn repeated(fault: StoreFault, count: usize, seconds: u64) -> Signature {
    Signature { fault, count, seconds }
}

// A healthy store logs each of the repeated lines now and then, as during a restart or one failover.
static SIGNATURES: [Signature; 10] = [
    repeated(StoreFault::NoLeader, 3, 60),
    lasting(StoreFault::NoSpace),
    repeated(StoreFault::SlowDisk, 3, 60),
    repeated(StoreFault::LateHeartbeats, 12, 60),
    repeated(StoreFault::Elections, 6, 600),
    repeated(StoreFault::BrokenReplica, 4, 180),
    lasting(StoreFault::ClusterDown),
    repeated(StoreFault::SaveFailed, 3, 300),
    repeated(StoreFault::ReplicaBufferFull, 3, 300),
    lasting(StoreFault::NoFailover),
];

/// Returns the name of the master that an event of Sentinel is about.
fn master_name(line: &str) -> &str {
    let mut words = line
        .split(' ')
        .skip_while(|it| !["master", "@", "+switch-master"].contains(it));
    words.nth(1).unwrap_or_default()
}

/// The lines of one state since it last ended.
struct Series {
    since: Timestamp,
    /// The times of the latest lines, as many as the signature needs.
    times: VecDeque<Timestamp>,
    line: String,
    reason: Option<String>,
}

pub(super) struct StoreStates {
    program: &'static Program,
    /// By fault and, for a Sentinel, by master.
    series: BTreeMap<(StoreFault, String), Series>,
}

impl StoreStates {
    pub(super) fn new(program: &'static Program) -> Self {
        let series = BTreeMap::new();
        Self { program, series }
    }

    pub(super) fn clear(&mut self) {
        self.series.clear();
    }

    pub(super) fn add(&mut self, time: Timestamp, line: &str) {
        // A container's runtime and the journal wrap etcd's JSON in their own.
        let line = String::from_iter(line.chars().filter(|it| *it != '\\').take(MAX_LINE_CHARS));
        let meaning = Catalog::current().classify(Some(self.program), None, &line);
        for signature in &SIGNATURES {
            let changes = |change| meaning.changes(change, signature.fault);
            let master = (signature.fault == StoreFault::NoFailover).then(|| master_name(&line));
            let key = (signature.fault, master.unwrap_or_default().to_owned());
            let is_stale = |series: &Series| {
                series
                    .times
                    .back()
                    .is_some_and(|last| !signature.is_recent(*last, time))
            };
            if changes(StateChange::Ends) || self.series.get(&key).is_some_and(is_stale) {
                self.series.remove(&key);
            }
            if changes(StateChange::Begins) && self.series.len() < MAX_SERIES {
                let series = self.series.entry(key.clone()).or_insert_with(|| Series {
                    since: time,
                    times: VecDeque::new(),
                    line: String::new(),
                    reason: None,
                });
                series.times.push_back(time);
                series.times.drain(..series.times.len().saturating_sub(signature.count));
                series.line.clone_from(&line);
            }
            if let Some(series) = self.series.get_mut(&key).filter(|_| changes(StateChange::Explains)) {
                let message = line.split_once(" # ").or_else(|| line.split_once(" * "));
                let quoted = message.map_or(&*line, |(_, message)| message);
                series.reason = Some(meaning.reason.unwrap_or(quoted).to_owned());
            }
        }
    }

    pub(super) fn faults(&self, now: Timestamp) -> impl Iterator<Item = LoggedStoreFault> {
        self.series.iter().filter_map(move |((fault, _), series)| {
            let signature = SIGNATURES.iter().find(|it| it.fault == *fault)?;
            let is_due = *fault != StoreFault::NoFailover || now.since(series.since) >= FAILOVER_TIME;
            let recent = series.times.iter().filter(|time| signature.is_recent(**time, now));
            (is_due && recent.count() >= signature.count).then(|| LoggedStoreFault {
                fault: signature.fault,
                since: series.since,
                line: series.line.clone(),
                reason: series.reason.clone(),
                ..LoggedStoreFault::default()
            })
        })
    }
}

impl Signature {
    fn is_recent(&self, time: Timestamp, now: Timestamp) -> bool {
        now.since(time) < Duration::from_secs(self.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a line each second to the log of each kind of store, and returns the faults `later` seconds after the last.
    fn faults(lines: &[&str], later: usize) -> Vec<LoggedStoreFault> {
        let at = |second| Timestamp(0).after(Duration::from_secs(second as u64));
        let faults_of = |name| {
            let mut states = StoreStates::new(Catalog::current().by_name(name).unwrap());
            for (second, line) in lines.iter().enumerate() {
                states.add(at(second), line);
            }
            Vec::from_iter(states.faults(at(lines.len() + later)))
        };
        ["etcd", "redis"].into_iter().flat_map(faults_of).collect()
    }

    #[test]
    fn a_state_holds_until_the_log_ends_it() {
        let campaign = "INFO: a1 is starting a new election at term 2";
        let elected = "INFO: raft.node: a1 elected leader b2 at term 7";
        let raised = r#"{"level":"warn","msg":"alarm raised","alarm":"NOSPACE","from":"a1"}"#;
        let (down, slow) = ("# Cluster state changed: fail", r#"{"msg":"slow fdatasync"}"#);
        let wrapped = raised.replace('"', "\\\"");
        let (unsaved, sdown) = ("9:M # Background saving error", "9:X # +sdown master mymaster ::1 6379");
        let dropped = format!(
            "9:M # Client id=13 flags=S {} closed for overcoming of output buffer limits.",
            "a=0 ".repeat(110)
        );
        let subscriber = dropped.replace("=S", "=P");
        for (lines, later, expected) in [
            (&[campaign; 3][..], 0, Some(StoreFault::NoLeader)),
            (&[campaign; 2], 0, None),
            (&[campaign, campaign, campaign, elected], 0, None),
            (&[elected; 6], 0, Some(StoreFault::Elections)),
            (&[raised], 86_400, Some(StoreFault::NoSpace)),
            (&[&wrapped], 0, Some(StoreFault::NoSpace)),
            (&[raised, r#"{"msg":"alarm disarmed"}"#], 0, None),
            (&[r#"request "key:\"alarm NOSPACE raised\"" took too long"#], 0, None),
            (&[slow; 3], 0, Some(StoreFault::SlowDisk)),
            (&[slow; 3], 60, None),
            (&[down], 86_400, Some(StoreFault::ClusterDown)),
            (&[down, "# Cluster state changed: ok"], 0, None),
            (&[unsaved; 3], 0, Some(StoreFault::SaveFailed)),
            (&[unsaved, unsaved, unsaved, "* DB saved on disk"], 0, None),
            (&[&*dropped; 3], 0, Some(StoreFault::ReplicaBufferFull)),
            (&[&*subscriber; 3], 0, None),
            (&[sdown], 5, None),
            (
                &[sdown, "# -sdown master other ::1 1"],
                30,
                Some(StoreFault::NoFailover),
            ),
            (&[sdown, "# +switch-master mymaster ::1 6379 ::1 6380"], 30, None),
            (&[sdown, "# +reset-master master mymaster ::1 6379"], 30, None),
        ] {
            let found = Vec::from_iter(faults(lines, later).iter().map(|it| it.fault));
            assert_eq!(found, Vec::from_iter(expected), "{lines:?}");
        }
    }

    #[test]
    fn a_broken_replica_has_its_last_error() {
        let attempt = [
            "9:S * Connecting to MASTER db1:6379",
            "9:S # Unable to AUTH to MASTER: -WRONGPASS",
        ];
        let mut lines = attempt.repeat(4);
        assert_eq!(
            faults(&lines, 0)[0].reason.as_deref(),
            Some("Unable to AUTH to MASTER: -WRONGPASS")
        );
        lines.push("9:S * Successful partial resynchronization with master.");
        assert_eq!(faults(&lines, 0), []);
    }
}
