//! One simulation run: hosts, network and faults.

mod admission;
mod clients;
mod disk_fault;
mod invariants;
mod nemesis;

use std::collections::{BTreeMap, VecDeque};

use qd_kv::multi_raft::{Admission, ApplyTask, Config, Event, Lineage, Node, Target, apply, first_region};
use qd_kv::txn::Oracle;
use qd_kv_model::{NodeId, RegionId, RegionState, Ts};

pub use self::disk_fault::{DiskFault, IdentityChecks, run_with_disk_fault};
use crate::bank::{BankStats, Banker, opening};
use crate::disk::{Disk, Job, export};

use crate::raw::{Histories, KEYS, RawClient};
use crate::rng::SimRng;
use crate::serve::{Request, Server};

/// A deliberately injected bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutation {
    /// No bug.
    None,
    /// Disks acknowledge most syncs without persisting the data.
    DropSync,
    /// A node treats writes as persisted as soon as it submits them.
    EarlyAck,
    /// A leader serves reads without confirming its leadership.
    SkipReadIndex,
    /// The timestamp upper bound is not persisted.
    ReuseTimestamps,
}

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The number of hosts. Three of them hold the first region.
    pub hosts: u64,
    /// The duration of fault injection in steps. An election takes 100 to 200.
    pub storm: u64,
    /// Operations of each raw client.
    pub operations: u32,
    /// Transactions of each banker.
    pub transactions: u32,
    /// The bug to inject.
    pub mutation: Mutation,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            hosts: 4,
            storm: 5_000,
            operations: 40,
            transactions: 14,
            mutation: Mutation::None,
        }
    }
}

/// Statistics of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Report {
    /// Operations of raw keys in the histories.
    pub operations: u64,
    /// Transfers that were committed.
    pub transfers: u64,
    /// Audits that read all accounts.
    pub audits: u64,
    /// Locks that were resolved by others.
    pub resolved: u64,
    /// Crashes.
    pub crashes: u64,
    /// Leaders that were elected.
    pub elections: u64,
    /// Splits that were applied somewhere.
    pub splits: u64,
    /// Merges that were applied somewhere.
    pub merges: u64,
    /// Merges that a replica learnt of by a snapshot.
    pub merges_by_snapshot: u64,
    /// Rollbacks of merges that were applied somewhere.
    pub merge_rollbacks: u64,
    /// Changes of peers that were applied somewhere.
    pub changes: u64,
    /// Snapshots that were installed.
    pub snapshots: u64,
    /// Histories for which the linearizability check was inconclusive.
    pub unclear: u64,
}

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Violation {
    /// A description of the violation.
    pub what: String,
}

impl Violation {
    pub(crate) fn new(what: String) -> Self {
        Self { what }
    }
}

impl From<qd_kv::multi_raft::NodeError> for Violation {
    fn from(e: qd_kv::multi_raft::NodeError) -> Self {
        Self::new(e.to_string())
    }
}

enum ApplyJob {
    Apply(ApplyTask),
    Destroy(RegionState),
    Build(RegionId),
}

struct Host {
    id: NodeId,
    /// Whether the operator has stopped it.
    is_retired: bool,
    node: Option<Node>,
    disk: Disk,
    server: Server,
    life: u64,
    paused_until: u64,
    todo: VecDeque<ApplyJob>,
    applying: bool,
    disk_free: u64,
}

impl Host {
    fn new(id: NodeId, disk: Disk) -> Self {
        Self {
            id,
            is_retired: false,
            node: None,
            disk,
            server: Server::new(0, false),
            life: 0,
            paused_until: 0,
            todo: VecDeque::new(),
            applying: false,
            disk_free: 0,
        }
    }
}

enum SimEvent {
    Tick(usize),
    Message(usize, Box<admission::Packet>),
    Disk(usize, u64),
    Apply(usize, u64),
    Checkpoint(usize),
    Client(usize),
    Request(usize, usize, u64, Box<Request>),
    Response(usize, u64, Box<crate::serve::Response>),
    Fault,
    Command,
    Start(usize),
}

const RAW_CLIENTS: usize = 4;
const BANK_CLIENTS: usize = 3;
const TICK: u64 = 10;

struct Sim {
    plan: Plan,
    /// Whether the hosts check store identities.
    has_checks: bool,
    rng: SimRng,
    now: u64,
    events: BTreeMap<(u64, u64), SimEvent>,
    count: u64,
    hosts: Vec<Host>,
    cut: Vec<bool>,
    loss: u64,
    calm: bool,
    raw: Vec<RawClient>,
    bank: Vec<Banker>,
    stats: BankStats,
    histories: Histories,
    ids: u64,
    oracle: Oracle,
    bound: u64,
    clock_back: u64,
    leaders: BTreeMap<(RegionId, u64), u64>,
    entries: BTreeMap<(RegionId, u64), (u64, u64)>,
    hashes: BTreeMap<(RegionId, u64), u64>,
    report: Report,
}

/// Simulates a cluster until its clients finish, then checks their histories. Fails with the first violated invariant.
pub fn run(seed: u64, plan: Plan) -> Result<Report, Violation> {
    let mut sim = Sim::new(seed, plan)?;
    sim.finish_storm()?;
    sim.finish()?;
    Ok(sim.report)
}

fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |h, b| {
        (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3)
    })
}

impl Sim {
    fn new(seed: u64, plan: Plan) -> Result<Self, Violation> {
        let mut sim = Self {
            plan,
            has_checks: true,
            rng: SimRng::new(seed),
            now: 0,
            events: BTreeMap::new(),
            count: 0,
            hosts: Vec::new(),
            cut: vec![false; plan.hosts as usize],
            loss: 0,
            calm: false,
            raw: (0..RAW_CLIENTS as u64)
                .map(|n| RawClient::new(n + 1, plan.operations))
                .collect(),
            bank: (0..BANK_CLIENTS).map(|_| Banker::new(plan.transactions)).collect(),
            stats: BankStats::default(),
            histories: Histories::default(),
            ids: 1_000,
            oracle: Oracle::new(0),
            bound: 0,
            clock_back: 0,
            leaders: BTreeMap::new(),
            entries: BTreeMap::new(),
            hashes: BTreeMap::new(),
            report: Report::default(),
        };
        let money = opening().map_err(|e| Violation::new(e.to_string()))?;
        for n in 1..=plan.hosts {
            let mut disk = Disk::new(Admission::active(Lineage::default(), BTreeMap::new()));
            if let Some(first) = first_region(1, &[(101, 1), (102, 2), (103, 3)], n) {
                for m in &money {
                    Target::modify(&mut disk, m)?;
                }
                disk.put_first(&first);
            }
            sim.add_host(Host::new(n, disk))?;
        }
        for c in 0..RAW_CLIENTS + BANK_CLIENTS {
            sim.at(250 + 13 * c as u64, SimEvent::Client(c));
        }
        sim.at(400, SimEvent::Fault);
        sim.at(250, SimEvent::Command);
        Ok(sim)
    }

    fn add_host(&mut self, host: Host) -> Result<usize, Violation> {
        let h = self.hosts.len();
        self.hosts.push(host);
        self.start(h)?;
        self.at(h as u64, SimEvent::Tick(h));
        self.at(370 + 70 * h as u64, SimEvent::Checkpoint(h));
        Ok(h)
    }

    fn at(&mut self, after: u64, ev: SimEvent) {
        self.count += 1;
        self.events.insert((self.now + after, self.count), ev);
    }

    fn tso(&mut self) -> Ts {
        let clock = (100_000 + self.now).saturating_sub(self.clock_back);
        if let Some(bound) = self.oracle.wants(clock) {
            self.bound = bound;
            self.oracle.persisted(bound);
        }
        // The bound was just renewed, so this cannot fail.
        self.oracle.next(clock, 1).unwrap_or(Ts::MAX)
    }

    fn start(&mut self, h: usize) -> Result<(), Violation> {
        let mut config = Config::new(self.hosts[h].id, self.rng.any());
        (config.keep_entries, config.log_entries) = (4, 24);
        let host = &mut self.hosts[h];
        host.open_store(config.seed, self.has_checks);
        let (regions, logs) = host.disk.found();
        host.node = Some(Node::new(config, regions, logs)?);
        host.life += 1;
        host.server = Server::new(host.life << 40, self.plan.mutation == Mutation::SkipReadIndex);
        host.todo.clear();
        host.applying = false;
        host.disk_free = self.now;
        self.pump(h)
    }

    fn crash(&mut self, h: usize) -> Result<(), Violation> {
        let host = &mut self.hosts[h];
        if host.node.take().is_none() {
            return Ok(());
        }
        host.life += 1;
        host.disk.crash(&mut self.rng)?;
        self.report.crashes += 1;
        let after = 20 + self.rng.below(700);
        self.at(after, SimEvent::Start(h));
        Ok(())
    }

    fn is_up(&self, h: usize) -> bool {
        self.hosts[h].node.is_some() && self.hosts[h].paused_until <= self.now
    }

    /// Performs a node's pending work.
    fn pump(&mut self, h: usize) -> Result<(), Violation> {
        loop {
            let host = &mut self.hosts[h];
            let Some(node) = &mut host.node else { return Ok(()) };
            let work = node.work()?;
            if work.is_empty() && work.writes.is_empty() {
                break;
            }
            for (id, o) in work.outcomes {
                host.server.outcome(node, &host.disk, id, o)?;
            }
            for (id, r) in work.reads {
                host.server.read(node, &host.disk, id, r)?;
            }
            host.todo.extend(work.apply.into_iter().map(ApplyJob::Apply));
            host.todo.extend(work.destroy.into_iter().map(ApplyJob::Destroy));
            host.todo.extend(work.snapshots.into_iter().map(ApplyJob::Build));
            let installs = !work.installs.is_empty();
            if let Some(seq) = work.seq {
                self.report.merges_by_snapshot += work.installs.iter().filter(|i| i.absorbed.is_some()).count() as u64;
                host.disk.jobs.push_back(Job {
                    seq,
                    installs: work.installs,
                    writes: work.writes,
                });
                if self.plan.mutation == Mutation::EarlyAck {
                    node.persisted(seq)?;
                }
                let slow = if self.rng.one_in(20) { 80 } else { 8 };
                let took = 1 + self.rng.below(slow);
                // Group commit: work that waits shares a sync, so the queue cannot grow without bound.
                let done = host.disk_free.max(self.now + took);
                host.disk_free = done;
                let (life, after) = (host.life, done - self.now);
                self.at(after, SimEvent::Disk(h, life));
            }
            if installs {
                // As on a real disk, entries handed out before a snapshot become durable before it.
                self.apply(h)?;
                self.hosts[h].disk.checkpoint();
            }
            for env in work.send {
                self.send(h, env);
            }
            for e in work.events {
                self.on_event(h, &e)?;
            }
        }
        let host = &mut self.hosts[h];
        if !host.todo.is_empty() && !host.applying {
            host.applying = true;
            let (life, after) = (host.life, 1 + self.rng.below(6));
            self.at(after, SimEvent::Apply(h, life));
        }
        let answers = std::mem::take(&mut self.hosts[h].server.answers);
        for (client, op, answer) in answers {
            if self.calm || !self.rng.one_in(30) {
                let after = 1 + self.rng.below(8);
                self.at(after, SimEvent::Response(client, op, Box::new(answer)));
            }
        }
        Ok(())
    }

    fn on_event(&mut self, h: usize, e: &Event) -> Result<(), Violation> {
        match e {
            Event::Leads { region, term } => {
                self.report.elections += 1;
                let host = h as u64;
                let first = *self.leaders.entry((*region, *term)).or_insert(host);
                if first != host {
                    return Err(Violation::new(format!(
                        "region {region} has two leaders in term {term}: hosts {first} and {host}"
                    )));
                }
                let ts = self.tso();
                self.hosts[h].server.leads(ts);
            }
            Event::Installed { .. } => self.report.snapshots += 1,
            _ => {}
        }
        Ok(())
    }

    fn apply(&mut self, h: usize) -> Result<(), Violation> {
        self.hosts[h].applying = false;
        let todo = std::mem::take(&mut self.hosts[h].todo);
        for t in todo {
            let host = &mut self.hosts[h];
            match t {
                ApplyJob::Apply(task) => {
                    for e in &task.entries {
                        let mine = (e.term, digest(&e.data) ^ digest(&e.context));
                        let first = *self.entries.entry((task.region, e.index)).or_insert(mine);
                        if first != mine {
                            return Err(Violation::new(format!(
                                "region {}: two entries at {}: {first:?} and {mine:?}",
                                task.region, e.index
                            )));
                        }
                    }
                    let done = apply(&mut host.disk, task.region, &task.entries)?;
                    host.disk.commit();
                    if let Some(done) = done {
                        self.check_applied(&done)?;
                        if !done.absorbed.is_empty() {
                            // The source's leader may have served reads that are not known here.
                            let now = self.tso();
                            self.hosts[h].server.leads(now);
                        }
                        if let Some(node) = &mut self.hosts[h].node {
                            node.applied(done)?;
                        }
                    }
                }
                ApplyJob::Destroy(state) => {
                    qd_kv::multi_raft::destroy(&mut host.disk, &state)?;
                    host.disk.commit();
                }
                ApplyJob::Build(region) => {
                    if let (Some(state), Some(node)) =
                        (host.disk.data.regions.get(&region).filter(|s| !s.gone), &mut host.node)
                    {
                        let data = export(&host.disk.data, state)?;
                        node.snapshot_built(&state.clone(), &data);
                    }
                }
            }
        }
        self.no_overlap(h)
    }

    fn one(&mut self, ev: SimEvent) -> Result<(), Violation> {
        match ev {
            SimEvent::Tick(h) => {
                self.at(TICK, SimEvent::Tick(h));
                if self.is_up(h) {
                    if !self.hosts[h].is_admitted() {
                        self.request_admission(h);
                    }
                    if let Some(node) = &mut self.hosts[h].node {
                        node.tick();
                    }
                    self.pump(h)?;
                }
            }
            SimEvent::Message(h, packet) => {
                if self.hosts[h].node.is_some() && !self.is_up(h) {
                    // A paused host receives it after resuming.
                    let after = self.hosts[h].paused_until - self.now + 1;
                    self.at(after, SimEvent::Message(h, packet));
                } else if self.is_up(h)
                    && self.admits(h, &packet)
                    && let Some(node) = &mut self.hosts[h].node
                {
                    node.receive(packet.message);
                    self.pump(h)?;
                }
            }
            SimEvent::Disk(h, life) => {
                if self.hosts[h].life == life && self.hosts[h].node.is_some() {
                    let lie = self.plan.mutation == Mutation::DropSync && !self.rng.one_in(10);
                    let seq = self.hosts[h].disk.finish(lie)?;
                    if let (Some(seq), Some(node), true) =
                        (seq, &mut self.hosts[h].node, self.plan.mutation != Mutation::EarlyAck)
                    {
                        node.persisted(seq)?;
                    }
                    self.pump(h)?;
                }
            }
            SimEvent::Apply(h, life) => {
                if self.hosts[h].life == life && self.hosts[h].node.is_some() {
                    self.apply(h)?;
                    self.pump(h)?;
                }
            }
            SimEvent::Checkpoint(h) => {
                let after = 100 + self.rng.below(400);
                self.at(after, SimEvent::Checkpoint(h));
                if self.is_up(h) {
                    let host = &mut self.hosts[h];
                    let durable = host.disk.checkpoint();
                    if let Some(node) = &mut host.node {
                        node.checkpointed(&durable);
                    }
                    self.pump(h)?;
                }
            }
            SimEvent::Client(c) => self.client(c)?,
            SimEvent::Request(h, c, op, ask) => {
                if self.is_up(h) && self.hosts[h].is_admitted() {
                    let host = &mut self.hosts[h];
                    if let Some(node) = &mut host.node {
                        host.server.ask(node, &host.disk, c, op, *ask)?;
                    }
                    self.pump(h)?;
                }
            }
            SimEvent::Response(c, op, answer) => {
                if c < RAW_CLIENTS {
                    let now = self.now;
                    self.raw[c].answer(now, op, &answer, &mut self.histories);
                } else {
                    let mut banker = std::mem::replace(&mut self.bank[c - RAW_CLIENTS], Banker::new(0));
                    let mut stats = std::mem::take(&mut self.stats);
                    banker.answer(op, *answer, &mut stats, || self.tso())?;
                    self.stats = stats;
                    self.bank[c - RAW_CLIENTS] = banker;
                }
            }
            SimEvent::Fault => {
                if self.now < self.plan.storm {
                    let after = 30 + self.rng.below(250);
                    self.at(after, SimEvent::Fault);
                    self.inject_fault()?;
                }
            }
            SimEvent::Command => {
                if self.now < self.plan.storm {
                    let after = 10 + self.rng.below(120);
                    self.at(after, SimEvent::Command);
                    let h = self.rng.below(self.plan.hosts) as usize;
                    self.order(h)?;
                }
            }
            SimEvent::Start(h) => {
                if self.hosts[h].node.is_none() && !self.hosts[h].is_retired {
                    self.start(h)?;
                }
            }
        }
        Ok(())
    }

    fn until(&mut self, end: u64, what: &str, mut over: impl FnMut(&Self) -> bool) -> Result<(), Violation> {
        while let Some(((at, _), ev)) = self.events.pop_first() {
            self.now = at;
            self.one(ev)?;
            if over(self) {
                return Ok(());
            }
            if self.now > end {
                break;
            }
        }
        let nodes: Vec<_> = self
            .hosts
            .iter()
            .flat_map(|h| &h.node)
            .map(|node| format!("{node:?}"))
            .collect();
        Err(Violation::new(format!(
            "stalled at {} waiting for {what}\n{}",
            self.now,
            nodes.concat()
        )))
    }

    /// Runs until the faults end, then heals the network and starts all hosts.
    fn finish_storm(&mut self) -> Result<(), Violation> {
        let storm = self.plan.storm;
        self.until(storm + 500, "the end of fault injection", |s| s.now >= storm)?;
        self.calm = true;
        self.cut.fill(false);
        self.loss = 0;
        for h in 0..self.hosts.len() {
            self.hosts[h].paused_until = 0;
            if self.hosts[h].node.is_none() {
                self.start(h)?;
            }
        }
        Ok(())
    }

    /// Lets the clients finish, and checks their histories.
    fn finish(&mut self) -> Result<(), Violation> {
        let end = self.now + 40_000;
        self.until(end, "clients to finish", |s| {
            s.raw.iter().all(RawClient::is_over) && s.bank.iter().all(Banker::is_over)
        })?;
        // Add the final values to the histories.
        for key in 0..KEYS.len() {
            loop {
                let now = self.now;
                let Some((op, ask)) = self.raw[0].look(now, key) else {
                    break;
                };
                self.ask(0, op, ask);
                let end = self.now + crate::raw::REQUEST_TIMEOUT;
                self.until(end, "an answer", |s| s.raw[0].current.is_none())?;
                if self
                    .histories
                    .0
                    .get(&key)
                    .and_then(|h| h.last())
                    .is_some_and(|o| o.from == now)
                {
                    break;
                }
            }
        }
        let audits = self.stats.audits;
        self.bank[0].audit_once();
        let end = self.now + 20_000;
        self.until(end, "a last audit", |s| s.stats.audits > audits || s.bank[0].is_over())?;
        let end = self.now + 20_000;
        self.until(end, "replicas to converge", Self::is_settled)?;
        crate::isolation::check(&self.stats.history).map_err(Violation::new)?;
        self.check_histories()
    }
}
