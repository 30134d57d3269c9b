//! Which rows there are: of the picture, of the folders that are open, or of all keys when a filter looks for some. Keys are
//! asked for when they are wanted on the screen, and again when the cluster has newer ones.

use std::time::{Duration, Instant};

use qd_core::Filter;
use qd_kv_view::{Backend, Command, Entry, List, Page, Picture, Region, Row as Found};

use super::{
    KvPane, Made, Part, View,
    acts::Want,
    now,
    rows::{self, Row, What},
    tree::{MOST, PAGE},
};

/// Keys are looked at again no more often than this.
const PACE: Duration = Duration::from_secs(1);
/// Keys that are asked for at once when a filter looks for some.
const SIFTED: usize = 500;
/// Keys that a filter looks through, and keys of them that are shown.
const LOOKED: u64 = 200_000;
const KEPT: usize = 5_000;

/// Keys that a filter lets through, while they are looked for.
#[derive(Debug)]
pub(super) struct Sift {
    /// Which search it is: answers to one that is over are dropped.
    pub(super) number: u64,
    filter: Filter,
    found: Vec<Entry>,
    /// How many keys were looked at.
    pub(super) seen: u64,
    /// Where it goes on; nothing when it is over.
    pub(super) next: Option<Vec<u8>>,
    /// Whether it stopped at a limit, before the last key.
    pub(super) is_truncated: bool,
}

/// A number that changes with every write: the revision, or how far the logs of all regions are. A timestamp would change with
/// the clock.
fn mark(p: &Picture) -> u64 {
    match p.backend {
        // PD tells nothing of writes, so its keys are read again as the clock goes.
        Backend::Etcd | Backend::TiKv => p.newest.unwrap_or(0),
        _ => p
            .regions
            .iter()
            .filter_map(Region::committed)
            .fold(0, u64::wrapping_add),
    }
}

impl KvPane {
    /// How many rows there are without the filter.
    pub(super) fn seen(&self) -> u64 {
        match (&self.sift, self.view) {
            (Some(sift), View::Keys) => sift.seen,
            _ => self.all as u64,
        }
    }

    fn list(&self, prefix: &[u8], from: Vec<u8>, limit: usize) -> Command {
        Command::List(List {
            space: self.space,
            prefix: prefix.to_vec(),
            delimiter: self.delimiter,
            from,
            limit,
            at: None,
        })
    }

    /// Asks for a page of a folder: the first one, or the next.
    pub(super) fn ask_page(&mut self, prefix: &[u8], first: bool) {
        let mark = mark(&self.picture());
        let folder = self.tree.folders.entry(prefix.to_vec()).or_default();
        if folder.asked {
            return;
        }
        let (from, limit) = match (first, &folder.next) {
            (true, _) => (Vec::new(), folder.rows.len().clamp(PAGE, MOST)),
            (false, Some(next)) => (next.clone(), PAGE),
            (false, None) => return,
        };
        folder.asked = true;
        folder.mark = mark;
        let command = self.list(prefix, from, limit);
        let prefix = prefix.to_vec();
        self.call(command, Want::Page { prefix, first });
    }

    /// Asks for what is to be shown and is not known, or has changed since.
    pub(super) fn look_again(&mut self) {
        self.due = None;
        if self.view != View::Keys || !self.cluster.state().is_running() {
            return;
        }
        let mark = mark(&self.picture());
        let mut missing = Vec::new();
        let mut old = Vec::new();
        for prefix in self.tree.wanted() {
            match self.tree.folders.get(prefix) {
                None => missing.push(prefix.clone()),
                Some(f) if !f.asked && (f.mark != mark || f.failed.is_some()) => old.push(prefix.clone()),
                Some(_) => {}
            }
        }
        if !missing.is_empty() && self.looked.is_none() {
            self.looked = Some(Instant::now());
        }
        for prefix in missing {
            self.ask_page(&prefix, true);
        }
        if old.is_empty() {
            return;
        }
        match self.looked.map(|l| l + PACE).filter(|due| *due > Instant::now()) {
            Some(due) => self.due = Some(due),
            None => {
                self.looked = Some(Instant::now());
                for prefix in old {
                    self.ask_page(&prefix, true);
                }
                self.read_opened();
            }
        }
    }

    /// Takes a page that was asked for.
    pub(super) fn take_page(&mut self, prefix: &[u8], first: bool, page: Result<Page, String>) {
        self.changes += 1;
        self.tree.take(prefix, first, page);
    }

    /// Looks through all keys for those that the filter lets through; without a filter not.
    pub(super) fn begin_sift(&mut self) {
        let number = self.sift.as_ref().map_or(0, |s| s.number) + 1;
        let filter = self.filters.get(View::Keys.place()).and_then(Option::as_ref);
        self.sift = filter.map(|(_, filter)| Sift {
            number,
            filter: filter.clone(),
            found: Vec::new(),
            seen: 0,
            is_truncated: false,
            next: Some(Vec::new()),
        });
        self.ask_sift();
    }

    fn ask_sift(&mut self) {
        let Some((number, from)) = self.sift.as_ref().and_then(|s| Some((s.number, s.next.clone()?))) else {
            return;
        };
        let command = Command::List(List {
            space: self.space,
            prefix: self.tree.root.clone(),
            from,
            limit: SIFTED,
            ..List::default()
        });
        self.call(command, Want::Sift(number));
    }

    /// Takes keys that a filter looks through.
    pub(super) fn take_sift(&mut self, number: u64, page: Result<Page, String>) {
        let Some(sift) = self.sift.as_mut().filter(|s| s.number == number) else {
            return;
        };
        self.changes += 1;
        match page {
            Ok(page) => {
                sift.seen += page.rows.len() as u64;
                let keys = page.rows.into_iter().filter_map(|row| match row {
                    Found::Key(entry) => Some(entry),
                    Found::Folder(_) => None,
                });
                let filter = &sift.filter;
                sift.found
                    .extend(keys.filter(|e| filter.matches(&rows::entry(e, String::new()))));
                sift.is_truncated = page.next.is_some() && (sift.seen >= LOOKED || sift.found.len() >= KEPT);
                sift.next = page.next.filter(|_| !sift.is_truncated);
                self.ask_sift();
            }
            Err(why) => {
                sift.next = None;
                self.tell(why, true);
            }
        }
    }

    /// Makes the rows anew, if something of what they are made of has changed.
    pub(super) fn fill(&mut self) {
        let order = self.order.get(self.view.place()).copied().unwrap_or(0);
        let made = Made {
            view: self.view,
            picture: self.cluster.snapshot_version(),
            changes: self.changes,
            order,
        };
        if self.made == Some(made) {
            return;
        }
        self.made = Some(made);
        let mut rows = self.all_rows();
        self.all = rows.len();
        if self.view != View::Keys
            && let Some((_, filter)) = self.filter()
        {
            rows.retain(|r| filter.matches(r));
            rows.sort_by(|a, b| filter.compare(a, b));
        }
        if order > 0 && self.is_flat() {
            rows.sort_by(|a, b| a.by(b, order));
        }
        self.rows = rows;
    }

    /// Whether rows may stand in any order: those of a tree may not.
    pub(super) fn is_flat(&self) -> bool {
        self.view != View::Keys || self.sift.is_some() || self.delimiter.is_none()
    }

    fn all_rows(&self) -> Vec<Row> {
        let p = self.picture();
        match self.view {
            View::Cluster => p.nodes.iter().map(|n| rows::node(n, &p)).collect(),
            View::Regions => p.regions.iter().map(|r| rows::region(r, &p)).collect(),
            View::Holds => {
                let locks = p.locks.iter().map(rows::lock);
                locks.chain(p.leases.iter().map(rows::lease)).collect()
            }
            View::Events => {
                let now = now();
                p.timeline
                    .iter()
                    .enumerate()
                    .map(|(i, e)| rows::event(i, e, &p, &now))
                    .collect()
            }
            View::Keys => match &self.sift {
                Some(sift) => {
                    let name = |e: &Entry| super::value::key_text(&e.key);
                    sift.found.iter().map(|e| rows::entry(e, name(e))).collect()
                }
                None => {
                    let mut out = Vec::new();
                    // How much of the keys stands above them already, by depth.
                    let folder = self.tree.root.iter().rposition(|b| *b == self.usual);
                    let mut above = vec![folder.map_or(0, |end| end + 1)];
                    for (depth, item) in self.tree.items() {
                        above.truncate(depth + 1);
                        let parent = above.last().copied().unwrap_or(0);
                        if let super::tree::Item::Folder(prefix, true) = item {
                            above.push(prefix.len());
                        }
                        out.push(rows::item(depth, item, parent));
                    }
                    out
                }
            },
        }
    }

    /// The place of the row under the cursor; where it was, when it is gone.
    pub(super) fn place(&self) -> usize {
        let Some((key, place)) = self.at.get(self.view.place()) else {
            return 0;
        };
        let last = self.rows.len().saturating_sub(1);
        let found = self.rows.get(*place).filter(|r| r.key == *key).map(|_| *place);
        let found = found.or_else(|| self.rows.iter().position(|r| r.key == *key));
        match found {
            Some(place) => place,
            // Events are read from the newest.
            None if self.view == View::Events && key.is_empty() => last,
            None => (*place).min(last),
        }
    }

    /// The row under the cursor.
    pub(super) fn current(&self) -> Option<&Row> {
        self.rows.get(self.place())
    }

    /// What it is about.
    pub(super) fn what(&self) -> Option<&What> {
        self.current().map(|r| &r.what)
    }

    /// Puts the cursor on a row.
    pub(super) fn go_to_row(&mut self, place: usize) {
        let place = place.min(self.rows.len().saturating_sub(1));
        let key = self.rows.get(place).map(|r| r.key.clone()).unwrap_or_default();
        let newest = self.view == View::Events && place + 1 == self.rows.len();
        if let Some(slot) = self.at.get_mut(self.view.place()) {
            // On the newest event the cursor stays with the newest.
            *slot = (if newest { String::new() } else { key }, place);
        }
        if let Some(d) = &mut self.detail {
            d.from = 0;
        }
        if self.detail.is_some() && self.part == Part::List {
            self.read_opened();
        }
        // Who comes to the end of a page wants the next.
        if let Some(What::More(prefix)) = self.what().cloned() {
            self.ask_page(&prefix, false);
        }
    }
}
