//! Everything about what is under the cursor, in lines: a key's value, its history and what changes below it; a region's
//! replicas with the end of its log; a node.

use std::collections::VecDeque;

use qd_core::{Bytes, WakeGuard};
use qd_kv_view::{Change, Command, Entry, LogLine, Picture, Region, RegionId, Version, VersionKind, Watching};
use qd_proxy_content::{Kind, escape};
use qd_ui::Role;

use super::{
    KvPane, View,
    acts::Want,
    cluster, now, rows,
    rows::What,
    value::{self, KINDS},
};
use crate::sheet::{Line, count, short};

/// Changes that are kept for the screen.
const CHANGES: usize = 1000;
/// Versions of a key that are asked for.
const VERSIONS: usize = 100;
/// Entries of a log that are asked for.
const LOG: usize = 100;

/// What is shown of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Side {
    #[default]
    Value,
    History,
    Live,
}

impl Side {
    pub(super) const ALL: [Side; 3] = [Side::Value, Side::History, Side::Live];

    pub(super) fn word(self) -> &'static str {
        match self {
            Side::Value => "value",
            Side::History => "history",
            Side::Live => "live",
        }
    }
}

/// What is shown of the row under the cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Detail {
    pub(super) side: Side,
    /// How a value is shown; by its looks when not chosen.
    pub(super) kind: Option<Kind>,
    /// The first line that is shown.
    pub(super) from: usize,
}

/// Lines that were made, and of what.
#[derive(Debug)]
pub(super) struct Laid {
    of: (View, String, Side, Option<Kind>, u64, u64),
    pub(super) lines: Vec<Line>,
}

/// What was read of the key or region that is open.
#[derive(Debug, Default)]
pub(super) struct Opened {
    /// Which, so that answers about another are dropped.
    pub(super) key: Vec<u8>,
    pub(super) entry: Option<Entry>,
    pub(super) history: Option<Vec<Version>>,
    pub(super) region: RegionId,
    pub(super) log: Option<Vec<LogLine>>,
    /// Why it could not be read.
    pub(super) failed: Option<String>,
}

/// A watch that is on.
pub(super) struct Live {
    pub(super) prefix: Vec<u8>,
    watching: Watching,
    _guard: WakeGuard,
    pub(super) changes: VecDeque<Change>,
    came: u64,
}

fn field(name: &str, value: impl Into<String>) -> Line {
    vec![(format!("{name:<10} "), Role::TextDim), (value.into(), Role::Text)]
}

fn heading(words: impl Into<String>) -> Line {
    vec![(words.into(), Role::TextInfo)]
}

fn dim(words: impl Into<String>) -> Line {
    vec![(words.into(), Role::TextDim)]
}

impl KvPane {
    /// Asks for what the lower part is to show.
    pub(super) fn read_opened(&mut self) {
        let Some(detail) = self.detail else { return };
        match self.what().cloned() {
            Some(What::Key(entry)) => {
                if self.opened.key != entry.key {
                    self.opened = Opened {
                        key: entry.key.clone(),
                        ..Opened::default()
                    };
                }
                let (space, key) = (self.space, entry.key.clone());
                match detail.side {
                    Side::History => {
                        let ask = Command::History {
                            space,
                            key: key.clone(),
                            limit: VERSIONS,
                        };
                        self.call(ask, Want::History(key));
                    }
                    _ if entry.is_whole() => {
                        self.opened.entry = Some(*entry);
                        self.changes += 1;
                    }
                    _ => {
                        let ask = Command::Get {
                            space,
                            key: key.clone(),
                            at: None,
                        };
                        self.call(ask, Want::Entry(key));
                    }
                }
            }
            Some(What::Region(id)) => {
                if self.opened.region != id {
                    self.opened = Opened {
                        region: id,
                        ..Opened::default()
                    };
                }
                self.read_log(id);
            }
            _ => {}
        }
    }

    fn read_log(&mut self, id: RegionId) {
        let p = self.picture();
        if p.refuses(qd_kv_view::Verb::Log).is_some() {
            return;
        }
        let Some(region) = p.region(id) else { return };
        if let Some(node) = region
            .leader_node()
            .or_else(|| region.peers.first().map(|peer| peer.node))
        {
            let ask = Command::Log {
                node,
                region: id,
                limit: LOG,
            };
            self.call(ask, Want::Log(id));
        }
    }

    /// The next side of a key, or the one before.
    pub(super) fn turn(&mut self, forward: bool) {
        let Some(d) = &mut self.detail else { return };
        let n = Side::ALL.len();
        let at = Side::ALL.iter().position(|s| *s == d.side).unwrap_or(0);
        let at = if forward { at + 1 } else { at + n - 1 } % n;
        (d.side, d.from) = (Side::ALL.get(at).copied().unwrap_or_default(), 0);
        self.read_opened();
    }

    /// The next way to show a value.
    pub(super) fn next_kind(&mut self) {
        let Some(entry) = &self.opened.entry else { return };
        let Some(d) = &mut self.detail else { return };
        let now = d.kind.unwrap_or_else(|| value::lay_out(&entry.value, None).kind);
        let at = KINDS.iter().position(|k| *k == now).map_or(0, |at| at + 1);
        (d.kind, d.from) = (KINDS.get(at % KINDS.len()).copied(), 0);
    }

    /// Shows changes from now on.
    pub(super) fn begin_live(&mut self, prefix: Vec<u8>, watching: Watching) {
        let guard = watching.changes.on_ready(self.wake.clone());
        self.live = Some(Live {
            prefix,
            watching,
            _guard: guard,
            changes: VecDeque::new(),
            came: 0,
        });
        self.detail = Some(Detail {
            side: Side::Live,
            ..Detail::default()
        });
    }

    /// Takes changes that have come.
    pub(super) fn take_changes(&mut self) {
        let Some(live) = &mut self.live else { return };
        let mut new = Vec::new();
        live.watching.changes.drain(&mut new, usize::MAX);
        if new.is_empty() {
            return;
        }
        live.came += new.iter().filter(|change| change.notice_text().is_none()).count() as u64;
        live.changes.extend(new);
        let over = live.changes.len().saturating_sub(CHANGES);
        live.changes.drain(..over);
        self.changes += 1;
    }

    /// Makes the lines of the lower part, if something of what they are made of has changed.
    pub(super) fn lay_detail(&mut self, width: u16, block: &str) {
        let Some(detail) = self.detail else { return };
        let row = self.current().map(|r| r.key.clone()).unwrap_or_default();
        let of = (
            self.view,
            row,
            detail.side,
            detail.kind,
            self.changes.wrapping_mul(1 << 16).wrapping_add(u64::from(width)),
            self.cluster.snapshot_version(),
        );
        if self.laid.as_ref().is_some_and(|l| l.of == of) {
            return;
        }
        let p = self.picture();
        let lines = match (detail.side, self.what()) {
            (Side::Live, _) => self.live_lines(),
            (side, Some(What::Key(_))) => self.key_lines(side, detail.kind),
            (_, Some(What::Region(id))) => match p.region(*id) {
                Some(r) => self.region_lines(r, &p, width, block),
                None => vec![dim("the region is gone")],
            },
            (_, Some(What::Node(id))) => cluster::node_lines(*id, &p, width, block),
            (_, Some(What::Lease(id))) => lease_lines(*id, &p),
            (_, Some(What::Lock(key))) => lock_lines(key, &p),
            (_, Some(What::Event(..))) => {
                let row = self.current().map(|r| r.title().to_owned()).unwrap_or_default();
                vec![vec![(escape(&row), Role::Text)]]
            }
            _ => vec![dim("there is no more to see here")],
        };
        self.laid = Some(Laid { of, lines });
    }

    fn key_lines(&self, side: Side, kind: Option<Kind>) -> Vec<Line> {
        if let Some(why) = &self.opened.failed {
            return vec![vec![(escape(why), Role::TextError)]];
        }
        if side == Side::History {
            return match &self.opened.history {
                Some(all) => history_lines(all),
                None => vec![dim("reading the history")],
            };
        }
        let Some(e) = &self.opened.entry else {
            return vec![dim("reading the value")];
        };
        let view = value::lay_out(&e.value, kind);
        let mut words = format!("{} as {}", Bytes(e.value.len() as u64), view.kind.name());
        match (e.version, e.created) {
            (Some(1), _) => words.push_str(&format!(" \u{b7} written once, at {}", value::moment(e.modified))),
            (Some(n), Some(first)) => {
                words.push_str(&format!(
                    " \u{b7} written {} times, {first} to {}",
                    count(n),
                    value::moment(e.modified)
                ));
            }
            // Not every backend tells when.
            _ if e.modified == 0 => {}
            _ => words.push_str(&format!(" \u{b7} written at {}", value::moment(e.modified))),
        }
        if let Some(lease) = e.lease {
            words.push_str(&format!(" \u{b7} lease {lease:x}"));
        }
        let mut out = vec![dim(words)];
        out.extend(view.notes.into_iter().map(|n| vec![(n, Role::TextWarn)]));
        out.extend(view.lines.into_iter().map(|l| vec![(l, Role::Text)]));
        out
    }

    fn live_lines(&self) -> Vec<Line> {
        let Some(live) = &self.live else {
            return vec![dim("nothing is watched; f watches what is under the cursor")];
        };
        let below = match live.prefix.is_empty() {
            true => "all keys".to_owned(),
            false => value::key_text(&live.prefix),
        };
        let skipped = live.watching.changes.counters().dropped;
        let came = match live.came + skipped {
            1 => "1 change".to_owned(),
            n => format!("{} changes", count(n)),
        };
        let mut out = vec![dim(format!("{below}: {came} since the watch began \u{b7} f ends it"))];
        if skipped > 0 {
            out.push(vec![(
                format!("{} came too fast to be shown", count(skipped)),
                Role::TextWarn,
            )]);
        }
        let zone = now().zone;
        out.extend(live.changes.iter().rev().map(|c| {
            let time = c.when.time_of_day(&zone);
            if let Some(text) = c.notice_text() {
                return vec![
                    (format!("{}  ", time.get(..8).unwrap_or(&time)), Role::TextDim),
                    (escape(text), Role::TextWarn),
                ];
            }
            let (mark, text, role) = match &c.now {
                Some(e) => ("put", value::glance(&e.value), Role::DiffAdded),
                None => ("delete", String::new(), Role::DiffRemoved),
            };
            vec![
                (format!("{}  ", time.get(..8).unwrap_or(&time)), Role::TextDim),
                (format!("{mark:<7}"), role),
                (format!("{}  ", value::key_text(&c.key)), Role::Text),
                (text, Role::TextDim),
            ]
        }));
        out
    }

    fn region_lines(&self, region: &Region, p: &Picture, width: u16, block: &str) -> Vec<Line> {
        let mut out = vec![field("range", rows::range_text(region))];
        out.extend(cluster::peer_lines(region, p, width, block));
        for (key, rate) in region.hot_keys.iter().take(3) {
            out.push(field("hot key", format!("{}  {rate:.0}/s", value::key_text(key))));
        }
        out.push(Vec::new());
        match (&self.opened.log, p.refuses(qd_kv_view::Verb::Log)) {
            (_, Some(why)) => out.push(dim(escape(&why))),
            (None, _) => out.push(dim("reading the end of the log")),
            (Some(log), _) => {
                out.push(heading("the end of the leader's log, the newest first"));
                out.extend(log.iter().rev().map(|l| {
                    vec![
                        (format!("{:>9} ", l.index), Role::TextInfo),
                        (
                            format!("term {:<4} {:>8}  ", l.term, Bytes(l.size).to_string()),
                            Role::TextDim,
                        ),
                        (escape(&l.text), Role::Text),
                    ]
                }));
            }
        }
        out
    }
}

fn history_lines(all: &[Version]) -> Vec<Line> {
    if all.is_empty() {
        return vec![dim("no version is kept")];
    }
    let line = |v: &Version| {
        let (mark, text, role) = match &v.kind {
            VersionKind::Put(value) => (
                "put",
                format!("{}  {}", Bytes(value.len() as u64), value::glance(value)),
                Role::DiffAdded,
            ),
            VersionKind::Delete => ("delete", String::new(), Role::DiffRemoved),
            VersionKind::Rollback => ("rollback", String::new(), Role::TextWarn),
            VersionKind::Lock => ("lock", String::new(), Role::TextDim),
        };
        let when = v
            .when
            .map(|t| format!("{}  ", t.date_time(&now().zone)))
            .unwrap_or_default();
        vec![
            (format!("{:>10}  ", value::moment(v.modified)), Role::TextInfo),
            (when, Role::TextDim),
            (format!("{mark:<9}"), role),
            (text, Role::Text),
        ]
    };
    all.iter().map(line).collect()
}

fn lease_lines(id: u64, p: &Picture) -> Vec<Line> {
    let Some(lease) = p.leases.iter().find(|l| l.id == id) else {
        return vec![dim("the lease has run out")];
    };
    let mut out = vec![
        field("lease", format!("{id:x}, or {id}")),
        field("left", format!("{} of {}", short(lease.left), short(lease.granted))),
        heading(format!("{} keys go with it", lease.keys.len())),
    ];
    out.extend(lease.keys.iter().map(|k| vec![(value::key_text(k), Role::Text)]));
    out
}

fn lock_lines(key: &[u8], p: &Picture) -> Vec<Line> {
    let Some(lock) = p.locks.iter().find(|l| l.key == key) else {
        return vec![dim("the lock is gone")];
    };
    let mut out = vec![
        field("key", value::key_text(&lock.key)),
        field("primary", value::key_text(&lock.primary)),
        field("began at", lock.start.to_string()),
        field("believed", format!("for {}", short(lock.ttl))),
    ];
    out.extend(lock.waiting.iter().map(|w| field("waits", w.to_string())));
    out
}
