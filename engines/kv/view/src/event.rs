//! What happened to a cluster, as one sees it from outside: by comparing what was seen with what is seen now.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use qd_core::{Record, Schema, Severity, SourceId, Timestamp, clock::Instant, filter::FieldType};
use qd_kv_model::{NodeId, RegionId, Role};

use crate::{NodeState, Picture, Region};

/// How many events a timeline keeps.
pub const MOST_EVENTS: usize = 512;

/// What kind of thing happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EventKind {
    /// Somebody else leads, or nobody.
    Leader,
    /// A node went.
    Down,
    /// A node came, or came back.
    Up,
    /// Who keeps a region, or a cluster's nodes, changed.
    Members,
    /// Regions were split or merged.
    Regions,
    /// A replica is brought up by a snapshot.
    Snapshot,
    /// Something is wrong, or no longer.
    Alarm,
    /// A person did something.
    Action,
}

impl EventKind {
    /// One word.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Down => "down",
            Self::Up => "up",
            Self::Members => "members",
            Self::Regions => "regions",
            Self::Snapshot => "snapshot",
            Self::Alarm => "alarm",
            Self::Action => "action",
        }
    }
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// When it was noticed.
    pub at: Timestamp,
    /// What kind of thing.
    pub kind: EventKind,
    /// How grave it is.
    pub severity: Severity,
    /// Which node it is about.
    pub node: Option<NodeId>,
    /// Which region.
    pub region: Option<RegionId>,
    /// A sentence without a full stop.
    pub text: String,
}

impl Event {
    /// As a record of the engine that saw it.
    pub fn record(&self, source: &SourceId, now: Instant) -> Record {
        Record::build(source, now, self.severity)
            .field("event", self.kind.word())
            .field("node", self.node)
            .field("region", self.region)
            .body(self.text.clone())
            .finish()
    }
}

/// The fields of the records that events become; an engine adds its own.
pub fn schema() -> Schema {
    Schema::records()
        .with("event", FieldType::Keyword, "what kind of thing happened")
        .with("node", FieldType::Number, "the node's number")
        .with("region", FieldType::Number, "the region's number")
}

/// What happened lately, the oldest first. Copies are cheap: events are shared.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Timeline(VecDeque<Arc<Event>>);

impl Timeline {
    /// Adds what happened last; the oldest goes when there are more than [`MOST_EVENTS`].
    pub fn push(&mut self, event: Event) {
        if self.0.len() >= MOST_EVENTS {
            self.0.pop_front();
        }
        self.0.push_back(Arc::new(event));
    }

    /// The events, the oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Event> + ExactSizeIterator {
        self.0.iter().map(AsRef::as_ref)
    }

    /// Whether nothing happened.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Picture {
    /// Goes on from the picture before: takes over its timeline, adds what this one has on its own and what has changed since,
    /// and gives both. Against a picture that shows no regions yet nothing has changed.
    pub fn follow(&mut self, before: &Picture) -> Vec<Event> {
        let own = std::mem::replace(&mut self.timeline, before.timeline.clone());
        let mut events: Vec<Event> = own.0.into_iter().map(Arc::unwrap_or_clone).collect();
        if !before.regions.is_empty() {
            events.extend(differences(before, self));
        }
        for event in &events {
            self.timeline.push(event.clone());
        }
        events
    }
}

fn differences(before: &Picture, now: &Picture) -> Vec<Event> {
    let mut all = Vec::new();
    let mut say = |kind, severity, node, region, text| {
        all.push(Event {
            at: now.at,
            kind,
            severity,
            node,
            region,
            text,
        });
    };
    use EventKind as K;
    use Severity::{Error, Info, Warn};
    for node in &now.nodes {
        let name = &node.name;
        match before.node(node.id).map(|n| &n.state) {
            None => say(K::Members, Info, Some(node.id), None, format!("{name} joined")),
            Some(old) if old == &node.state => {}
            // The words of a failure may change while it lasts.
            Some(old) if old.word() == node.state.word() && !matches!(old, NodeState::CutOff(_)) => {}
            Some(_) => {
                let why = node.state.detail().map(|d| format!(": {d}")).unwrap_or_default();
                let (kind, severity, text) = match &node.state {
                    NodeState::Up => (K::Up, Info, format!("{name} is up")),
                    NodeState::Starting => (K::Up, Info, format!("{name} starts")),
                    NodeState::Lost(_) => (K::Down, Error, format!("{name} does not answer{why}")),
                    NodeState::Failed(_) => (K::Down, Error, format!("{name} serves no more{why}")),
                    state => (K::Down, Warn, format!("{name} is {}", state.word())),
                };
                say(kind, severity, Some(node.id), None, text);
            }
        }
    }
    for node in before.nodes.iter().filter(|n| now.node(n.id).is_none()) {
        say(K::Members, Info, Some(node.id), None, format!("{} left", node.name));
    }
    let old: BTreeMap<RegionId, &Region> = before.regions.iter().map(|r| (r.id, r)).collect();
    for region in &now.regions {
        let about = match now.regions.len() {
            1 => String::new(),
            _ => format!("region {}: ", region.id),
        };
        let Some(was) = old.get(&region.id) else {
            if !before.regions.is_empty() {
                say(
                    K::Regions,
                    Info,
                    None,
                    Some(region.id),
                    format!("region {} came", region.id),
                );
            }
            continue;
        };
        if was.leader != region.leader {
            let node = region.leader_node();
            let (severity, text) = match node {
                // PD does not tell terms.
                Some(n) if region.term == 0 => (Info, format!("{about}{} leads", now.node_name(n))),
                Some(n) => (
                    Info,
                    format!("{about}{} leads in term {}", now.node_name(n), region.term),
                ),
                None => (Warn, format!("{about}nobody leads")),
            };
            say(K::Leader, severity, node, Some(region.id), text);
        } else if was.term < region.term && region.leader.is_some() {
            let who = region.leader_node().map(|n| now.node_name(n)).unwrap_or_default();
            let text = format!("{about}{who} was elected again, in term {}", region.term);
            say(K::Leader, Info, region.leader_node(), Some(region.id), text);
        }
        for peer in &region.peers {
            let name = now.node_name(peer.node);
            let what = match was.peer(peer.id) {
                None => format!("{about}{name} has a replica, a {}", role(peer.role)),
                Some(p) if p.role != peer.role => format!("{about}{name} is a {} now", role(peer.role)),
                Some(p) => {
                    let is = |p: &crate::Peer| p.progress.is_some_and(|p| p.sending == crate::Sending::Snapshot);
                    if is(peer) && !is(p) {
                        let text = format!("{about}{name} is sent a snapshot");
                        say(K::Snapshot, Info, Some(peer.node), Some(region.id), text);
                    }
                    continue;
                }
            };
            // What came with a node has been said with it.
            if before.node(peer.node).is_some() {
                say(K::Members, Info, Some(peer.node), Some(region.id), what);
            }
        }
        for peer in was.peers.iter().filter(|p| region.peer(p.id).is_none()) {
            if now.node(peer.node).is_some() {
                let text = format!("{about}{} has no replica any more", now.node_name(peer.node));
                say(K::Members, Info, Some(peer.node), Some(region.id), text);
            }
        }
    }
    for id in old.keys().filter(|id| now.region(**id).is_none()) {
        if !now.regions.is_empty() {
            say(K::Regions, Info, None, Some(*id), format!("region {id} went"));
        }
    }
    for alarm in now.alarms.iter().filter(|a| !before.alarms.contains(a)) {
        let text = format!("{}: alarm {}", now.node_name(alarm.node), alarm.name);
        say(K::Alarm, Error, Some(alarm.node), None, text);
    }
    for alarm in before.alarms.iter().filter(|a| !now.alarms.contains(a)) {
        let text = format!("{}: alarm {} is over", now.node_name(alarm.node), alarm.name);
        say(K::Alarm, Info, Some(alarm.node), None, text);
    }
    all
}

/// What a replica is called.
pub(crate) const fn role(role: Role) -> &'static str {
    match role {
        Role::Voter | Role::Incoming => "voter",
        Role::Learner | Role::Demoting => "learner",
    }
}
