//! The rows of each view: what stands in them, what they are about, and by which names a filter knows their columns.

use std::cmp::Ordering;

use qd_core::{
    Bytes, Fields, Now, Schema, Timestamp, Value, ValueRef,
    filter::FieldType::{self, Bytes as Size, Duration as Time, Keyword, Number, Text},
};
use qd_kv_view::{
    Entry, Event, Lease, Lock, Node, NodeId, NodeState, NodeSum, Picture, Region, RegionId, Role as PeerRole,
};
use qd_ui::Role;

use super::{View, tree::Item, value};
use crate::sheet::{Cells, Column, count, left, rate, right, short};

/// A column with the kind of its values and a word about them.
pub(super) type Head = (Column, FieldType, &'static str);

/// The columns of a view; the first takes what is left, the last go first when there is no room.
pub(super) fn heads(view: View) -> &'static [Head] {
    const NODES: &[Head] = &[
        (left("node", 10), Keyword, "its name"),
        (left("state", 9), Keyword, "up, lost, paused, stopped, cut off"),
        (
            left("role", 10),
            Keyword,
            "leader, follower, learner; or how many regions it leads",
        ),
        (right("term", 5), Number, "the newest term it knows"),
        (right("commit", 9), Number, "the last entry it knows to be committed"),
        (right("applied", 9), Number, "the last entry it has applied"),
        (right("lag", 7), Number, "entries that it is behind"),
        (right("size", 8), Size, "what its database takes"),
        (right("answers", 8), Time, "how long it takes to answer"),
        (left("address", 24), Keyword, "where clients reach it"),
        (left("version", 9), Keyword, "its program's version"),
        (right("cpu", 6), Number, "its share of a processor, in percent"),
        (right("memory", 9), Size, "its memory"),
        (right("sync", 7), Time, "the slowest of a hundred syncs to disk"),
    ];
    const KEYS: &[Head] = &[
        (left("key", 26), Text, "the key"),
        (left("value", 22), Text, "its value"),
        (
            left("type", 9),
            Keyword,
            "json, text, number, protobuf, msgpack, k8s, bytes",
        ),
        (right("size", 8), Size, "the value's length"),
        (right("revision", 10), Number, "the revision or timestamp that wrote it"),
        (right("writes", 7), Number, "how often it was written"),
        (left("lease", 17), Keyword, "the lease it goes with"),
    ];
    const REGIONS: &[Head] = &[
        (left("range", 22), Text, "its keys, from and up to"),
        (right("region", 7), Number, "its number"),
        (left("leader", 9), Keyword, "who leads it"),
        (right("term", 6), Number, "its term"),
        (right("lag", 7), Number, "entries that the last replica is behind"),
        (left("nodes", 12), Text, "who keeps it"),
        (right("size", 8), Size, "about how many bytes"),
        (right("keys", 8), Number, "about how many keys"),
        (right("writes", 7), Number, "writes a second"),
        (right("reads", 7), Number, "reads a second"),
        (left("epoch", 9), Keyword, "changes of its peers, changes of its range"),
    ];
    const HOLDS: &[Head] = &[
        (left("holds", 30), Text, "the lease or lock, and its keys"),
        (left("kind", 7), Keyword, "lease or lock"),
        (right("left", 9), Time, "how long it holds still"),
        (right("granted", 9), Time, "for how long it was given"),
        (right("keys", 7), Number, "how many keys go with it"),
        (right("waiting", 8), Number, "transactions that wait for it"),
    ];
    const EVENTS: &[Head] = &[
        (left("what happened", 40), Text, "in a sentence"),
        (
            left("event", 9),
            Keyword,
            "leader, up, down, members, regions, snapshot, alarm, action",
        ),
        (left("node", 10), Keyword, "the node"),
        (right("region", 7), Number, "the region"),
        (left("level", 6), Keyword, "info, warn, error"),
    ];
    match view {
        View::Cluster => NODES,
        View::Keys => KEYS,
        View::Regions => REGIONS,
        View::Holds => HOLDS,
        View::Events => EVENTS,
    }
}

/// The columns alone.
pub(super) fn columns(view: View) -> Vec<Column> {
    heads(view).iter().map(|h| h.0).collect()
}

/// The fields that a filter knows in a view.
pub(super) fn schema(view: View) -> Schema {
    let all = heads(view).iter().filter(|h| !h.0.head.contains(' '));
    all.fold(Schema::empty(), |s, (column, kind, doc)| {
        s.with(column.head, *kind, *doc)
    })
}

/// What a row is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum What {
    Node(NodeId),
    Region(RegionId),
    Folder(Vec<u8>),
    Key(Box<Entry>),
    More(Vec<u8>),
    Word,
    Lease(u64),
    Lock(Vec<u8>),
    Event(Option<NodeId>, Option<RegionId>),
}

/// A row.
#[derive(Debug, Clone)]
pub(super) struct Row {
    /// By what it is known while others come and go.
    pub(super) key: String,
    pub(super) what: What,
    /// When it happened, where it is something that did.
    pub(super) at: Option<Timestamp>,
    heads: &'static [Head],
    cells: Vec<String>,
    values: Vec<Value>,
    pub(super) role: Role,
    /// The look of the second cell, where it differs.
    accent: Option<Role>,
}

impl Row {
    fn new(view: View, key: String, what: What) -> Row {
        Row {
            key,
            what,
            at: None,
            heads: heads(view),
            cells: Vec::new(),
            values: Vec::new(),
            role: Role::Text,
            accent: None,
        }
    }

    /// The next cell: its text, and its value for filters and sorting.
    fn add(mut self, text: impl Into<String>, value: impl Into<Value>) -> Row {
        self.cells.push(text.into());
        self.values.push(value.into());
        self
    }

    /// The next cell, of which the text says all.
    fn word(self, text: impl Into<String>) -> Row {
        let text = text.into();
        let value = text.clone();
        self.add(text, value)
    }

    /// The next cell, a count or nothing.
    fn number(self, n: Option<u64>) -> Row {
        self.add(n.map(count).unwrap_or_default(), n)
    }

    fn size(self, n: Option<u64>) -> Row {
        let n = n.map(Bytes);
        self.add(n.map(|b| b.to_string()).unwrap_or_default(), n)
    }

    fn time(self, d: Option<std::time::Duration>) -> Row {
        self.add(d.map(short).unwrap_or_default(), d)
    }

    fn rate(self, n: Option<f64>) -> Row {
        self.add(n.map(rate).unwrap_or_default(), n.map_or(Value::Null, Value::Float))
    }

    fn look(mut self, role: Role, accent: Option<Role>) -> Row {
        (self.role, self.accent) = (role, accent);
        self
    }

    /// The text of the first cell.
    pub(super) fn title(&self) -> &str {
        self.cells.first().map_or("", |c| c.trim_start_matches(['+', '-', ' ']))
    }

    /// How two rows stand by a column: the largest first, words in their order.
    pub(super) fn by(&self, other: &Row, column: usize) -> Ordering {
        let number = |r: &Row| match r.values.get(column) {
            Some(Value::Uint(n)) => Some(*n as f64),
            Some(Value::Float(n)) => Some(*n),
            Some(Value::Bytes(b)) => Some(b.0 as f64),
            Some(Value::Duration(d)) => Some(d.as_secs_f64()),
            _ => None,
        };
        match (number(self), number(other)) {
            (Some(a), Some(b)) => b.total_cmp(&a),
            (a, b) => b
                .is_some()
                .cmp(&a.is_some())
                .then_with(|| self.cells.get(column).cmp(&other.cells.get(column))),
        }
    }
}

impl Cells for Row {
    fn cell(&self, n: usize) -> (&str, Role) {
        let role = match (n, self.accent) {
            (1, Some(accent)) => accent,
            _ => self.role,
        };
        (self.cells.get(n).map_or("", String::as_str), role)
    }
}

impl Fields for Row {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let place = self.heads.iter().position(|h| h.0.head == name)?;
        self.values.get(place).map(Value::as_ref)
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        // Of a key only its end may stand in the row, and of its value the beginning.
        let whole = |v: &Value| matches!(v, Value::Str(_) | Value::Blob(_));
        self.cells.iter().any(|c| found(c))
            || self
                .values
                .iter()
                .filter(|v| whole(v))
                .any(|v| found(&v.as_ref().text()))
    }

    fn time(&self) -> Option<Timestamp> {
        self.at
    }
}

/// How a node's state looks.
pub(super) fn state_role(state: &NodeState) -> Role {
    match state {
        NodeState::Up => Role::TextOk,
        NodeState::Starting | NodeState::Paused | NodeState::CutOff(_) => Role::TextWarn,
        NodeState::Stopped | NodeState::Lost(_) | NodeState::Failed(_) => Role::TextError,
    }
}

/// What a node is to its regions, in a word.
pub(super) fn role_word(sum: &NodeSum, regions: usize) -> String {
    match (sum, regions) {
        (NodeSum { peers: 0, .. }, _) => String::new(),
        // Nobody can say what it is now.
        (
            NodeSum {
                leads: 0,
                learners: 0,
                commit: None,
                ..
            },
            _,
        ) => String::new(),
        (NodeSum { leads: 1, .. }, 1) => "leader".to_owned(),
        (NodeSum { learners: 1, .. }, 1) => "learner".to_owned(),
        (_, 1) => "follower".to_owned(),
        (sum, _) => format!("leads {}/{}", sum.leads, sum.peers),
    }
}

pub(super) fn node(node: &Node, p: &Picture) -> Row {
    let sum = p.sum(node.id);
    let role = match sum.leads {
        0 => Role::Text,
        _ => Role::RaftLeader,
    };
    Row::new(View::Cluster, node.id.to_string(), What::Node(node.id))
        .word(node.name.clone())
        .word(node.state.word())
        .word(role_word(&sum, p.regions.len()))
        .number(sum.commit.map(|_| sum.term))
        .number(sum.commit)
        .number(sum.applied)
        .number(sum.lag)
        .size(node.size)
        .time(node.round_trip)
        .word(node.address.clone())
        .word(node.version.clone())
        .add(
            node.cpu.map(|c| format!("{:.0}%", c * 100.0)).unwrap_or_default(),
            node.cpu.map_or(Value::Null, |c| Value::Float(f64::from(c) * 100.0)),
        )
        .size(node.memory)
        .time(node.sync)
        .look(role, Some(state_role(&node.state)))
}

/// From and up to where a region goes.
pub(super) fn range_text(region: &Region) -> String {
    let end = match region.end.is_empty() {
        true => "the end".to_owned(),
        false => value::key_text(&region.end),
    };
    match (region.start.is_empty(), region.end.is_empty()) {
        (true, true) => "everything".to_owned(),
        (true, false) => format!("the beginning \u{2013} {end}"),
        _ => format!("{} \u{2013} {end}", value::key_text(&region.start)),
    }
}

pub(super) fn region(region: &Region, p: &Picture) -> Row {
    let leader = region.leader_node().map(|n| p.node_name(n));
    let names: Vec<String> = region.peers.iter().map(|peer| p.node_name(peer.node)).collect();
    let lag = region.peers.iter().filter_map(|peer| region.lag(peer)).max();
    let role = match leader {
        Some(_) => Role::Text,
        None => Role::TextError,
    };
    Row::new(View::Regions, region.id.to_string(), What::Region(region.id))
        .word(range_text(region))
        .number(Some(region.id))
        .word(leader.unwrap_or_else(|| "nobody".to_owned()))
        .number(Some(region.term))
        .number(lag)
        .word(names.join(" "))
        .size(region.bytes)
        .number(region.keys)
        .rate(region.load.writes)
        .rate(region.load.reads)
        .word(format!("{}/{}", region.epoch.conf_ver, region.epoch.version))
        .look(role, None)
}

/// A key; the name is what of it is shown.
pub(super) fn entry(entry: &Entry, name: String) -> Row {
    let kind = match entry.size {
        Some(_) => value::word(&entry.value),
        None => "large",
    };
    let mut row = Row::new(
        View::Keys,
        format!("k{}", hex(&entry.key)),
        What::Key(Box::new(entry.clone())),
    )
    .add(name, value::key_text(&entry.key))
    .word(value::glance(&entry.value))
    .word(kind)
    .size(entry.size)
    .add(
        Some(entry.modified)
            .filter(|m| *m > 0)
            .map(value::moment)
            .unwrap_or_default(),
        entry.modified,
    )
    .number(entry.version)
    .word(entry.lease.map(|l| format!("{l:x}")).unwrap_or_default())
    .look(Role::Text, Some(Role::TextDim));
    // The whole value is looked into, not only what of it fits a line.
    if let Some(text) = row.values.get_mut(1) {
        *text = Value::Blob(entry.value.as_slice().into());
    }
    row
}

/// Bytes as a name that no other bytes have.
fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    let mut out = String::with_capacity(bytes.len() * 2);
    for b in bytes {
        // Writing to a string cannot fail.
        let _ = write!(out, "{b:02x}");
    }
    out
}

/// A row of the tree. `parent` is how much of its key stands above it already.
pub(super) fn item(depth: usize, item: Item<'_>, parent: usize) -> Row {
    let indent = "  ".repeat(depth);
    let rest = |key: &[u8]| value::key_text(key.get(parent..).unwrap_or(key));
    let plain = |key: String, what: What, text: String| Row::new(View::Keys, key, what).add(text, Value::Null);
    match item {
        Item::Folder(prefix, open) => {
            let mark = if open { "-" } else { "+" };
            plain(
                format!("f{}", hex(prefix)),
                What::Folder(prefix.to_vec()),
                format!("{indent}{mark} {}", rest(prefix)),
            )
            .look(Role::TextInfo, None)
        }
        Item::Key(e) => entry(e, format!("{indent}  {}", rest(&e.key))),
        Item::More(prefix) => plain(
            format!("m{}", hex(prefix)),
            What::More(prefix.to_vec()),
            format!("{indent}  more \u{b7} Enter shows them"),
        )
        .look(Role::TextDim, None),
        Item::Word(prefix, words) => {
            plain(format!("w{}", hex(prefix)), What::Word, format!("{indent}  {words}")).look(Role::TextDim, None)
        }
    }
}

pub(super) fn lease(lease: &Lease) -> Row {
    let keys: Vec<String> = lease.keys.iter().take(100).map(|k| value::key_text(k)).collect();
    Row::new(View::Holds, format!("l{}", lease.id), What::Lease(lease.id))
        .word(format!("{:x}  {}", lease.id, keys.join(" ")))
        .word("lease")
        .time(Some(lease.left))
        .time(Some(lease.granted))
        .number(Some(lease.keys.len() as u64))
        .number(None)
}

pub(super) fn lock(lock: &Lock) -> Row {
    let role = match lock.waiting.is_empty() {
        true => Role::Text,
        false => Role::TextWarn,
    };
    Row::new(
        View::Holds,
        format!("t{}{}", lock.start, hex(&lock.key)),
        What::Lock(lock.key.clone()),
    )
    .word(format!("{}  by {}", value::key_text(&lock.key), lock.start))
    .word("lock")
    .time(None)
    .time(Some(lock.ttl))
    .number(Some(1))
    .number(Some(lock.waiting.len() as u64))
    .look(role, None)
}

/// How an event looks.
pub(super) fn event_role(event: &Event) -> Role {
    match event.severity {
        qd_core::Severity::Error | qd_core::Severity::Fatal => Role::TextError,
        qd_core::Severity::Warn => Role::TextWarn,
        _ => Role::Text,
    }
}

pub(super) fn event(number: usize, event: &Event, p: &Picture, now: &Now) -> Row {
    let time = event.at.time_of_day(&now.zone);
    let mut row = Row::new(
        View::Events,
        format!("{}.{number}", event.at.0),
        What::Event(event.node, event.region),
    )
    .word(format!("{}  {}", time.get(..8).unwrap_or(&time), event.text))
    .word(event.kind.word())
    .word(event.node.map(|n| p.node_name(n)).unwrap_or_default())
    .number(event.region)
    .word(event.severity.name())
    .look(event_role(event), None);
    row.at = Some(event.at);
    row
}

/// A peer's part, in a word.
pub(super) const fn peer_word(role: PeerRole) -> &'static str {
    match role {
        PeerRole::Voter => "voter",
        PeerRole::Learner => "learner",
        PeerRole::Incoming => "coming",
        PeerRole::Demoting => "going",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use qd_core::Filter;

    #[test]
    fn every_row_has_a_cell_for_each_column_and_filters_know_them() {
        let p = Picture {
            nodes: vec![Node {
                id: 1,
                name: "n1".to_owned(),
                size: Some(5 << 20),
                ..Node::default()
            }],
            regions: vec![Region::default()],
            ..Picture::default()
        };
        let now = Now::utc(Timestamp(0));
        let key = Entry {
            key: b"app/x".to_vec(),
            value: b"{\"deep\":1}".to_vec(),
            size: Some(10),
            ..Entry::default()
        };
        let all = [
            (View::Cluster, node(&p.nodes[0], &p), "size:>1M state:up n1"),
            (View::Regions, region(&p.regions[0], &p), "leader:nobody"),
            (
                View::Keys,
                entry(&key, "x".to_owned()),
                "key:app/ type:json value:deep size:<1K app deep",
            ),
        ];
        for (view, row, filter) in all {
            assert_eq!(row.cells.len(), heads(view).len(), "{view:?}");
            let filter = Filter::new(filter, &schema(view), &now).unwrap();
            assert!(filter.matches(&row), "{view:?}");
        }
    }
}
