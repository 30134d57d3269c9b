//! A paced `SCAN` over all primaries, and the sums of its keys by prefix.
//!
//! It uses only commands that leave a key's idle time and frequency alone, so the order of eviction stays.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::redis::{
    Address, Client,
    connection::{Connection, Request},
    error::{Error, Result},
    response::{Response, total},
    status::percent,
};

const BATCH_KEYS: u64 = 250;
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);
const MAX_PREFIXES: usize = 2000;
const MAX_TOP_KEYS: usize = 100;

/// A key's metadata. `None` is unknown, or was not requested.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyInfo {
    /// Its name.
    pub key: Vec<u8>,
    /// Its type, such as `hash`.
    pub kind: Option<String>,
    /// `MEMORY USAGE`, which the server estimates from five items of a collection.
    pub bytes: Option<u64>,
    /// Whether it has a TTL.
    pub expires: Option<bool>,
    /// Its remaining time.
    pub ttl: Option<Duration>,
    /// `OBJECT FREQ`, a logarithmic count of accesses.
    pub frequency: Option<u64>,
}

impl KeyInfo {
    pub(crate) const COMMANDS: [&'static str; 3] = ["TYPE", "PTTL", "MEMORY USAGE"];

    /// Combines the responses to [`Self::COMMANDS`] and `OBJECT FREQ`. Returns `None` if the key is gone.
    pub(crate) fn new(key: &[u8], responses: &[Result<redis::Value>]) -> Option<Self> {
        let [kind, ttl, bytes, frequency] = [0, 1, 2, 3].map(|index| responses.get(index)?.as_ref().ok());
        let is_gone = kind.is_some_and(|kind| kind.bytes() == b"none") || ttl == Some(&redis::Value::Int(-2));
        (!is_gone && bytes != Some(&redis::Value::Nil)).then(|| Self {
            key: key.to_vec(),
            kind: kind.map(|kind| kind.text().into()),
            bytes: bytes.and_then(Response::number),
            expires: ttl.map(|ttl| ttl.number().is_some()),
            ttl: ttl.and_then(Response::number).map(Duration::from_millis),
            frequency: frequency.and_then(Response::number),
        })
    }
}

/// The metadata that a scan reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanDetail {
    /// None.
    Names,
    /// The type, the TTL and the size.
    Sizes,
    /// Also the frequency, which needs an LFU policy.
    Frequencies,
}

/// The progress of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct Coverage {
    /// The number of keys visited. With a pattern it is an estimate.
    pub scanned: u64,
    /// The number of keys at the start.
    pub total: Option<u64>,
    /// Whether every key of every primary was visited.
    pub complete: bool,
    /// The nodes that failed, each with its error.
    pub errors: Vec<String>,
}

impl Coverage {
    /// Returns the share of the keys visited, which is 100 only for a complete scan.
    #[must_use]
    pub fn percent(&self) -> Option<u64> {
        if self.complete {
            Some(100)
        } else {
            Some(percent(self.scanned, self.total?)?.min(99))
        }
    }
}

/// Returns the glob for the keys that start with these bytes.
#[must_use]
pub fn prefix_pattern(prefix: &[u8]) -> Vec<u8> {
    let escaped = |byte: &u8| br"*?[]\".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
    prefix.iter().flat_map(escaped).chain(*b"*").collect()
}

/// A scan in progress. Like `SCAN`, it may return a key twice while the server shrinks its table.
#[derive(Debug, Clone)]
pub struct Scan {
    /// Limits it to keys of this type.
    pub kind: Option<String>,
    /// Its progress.
    pub coverage: Coverage,
    db: u32,
    pattern: Vec<u8>,
    detail: ScanDetail,
    /// The nodes that remain, with the current one last.
    pub(crate) nodes: Vec<Address>,
    cursor: u64,
    pause: Duration,
}

impl Scan {
    /// Prepares a scan for a glob, on the nodes of the client's last poll. It does not block.
    pub fn new(client: &Client, db: u32, pattern: &[u8], detail: ScanDetail) -> Result<Self> {
        let status = client.status();
        let nodes = status.key_nodes()?;
        let count = |address| {
            let node = status.node(address).filter(|node| node.keys.is_some())?;
            Some(node.databases.iter().find(|it| it.db == db).map_or(0, |it| it.keys))
        };
        let total = nodes.iter().map(count).collect::<Option<Vec<_>>>().map(total);
        Ok(Self {
            kind: None,
            coverage: Coverage {
                total,
                ..Coverage::default()
            },
            db,
            pattern: pattern.to_vec(),
            detail,
            nodes,
            cursor: 0,
            pause: Duration::ZERO,
        })
    }

    /// Returns whether nothing remains to be read.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the next keys, which may be none, or `None` at the end. It first pauses as long as the last batch took,
    /// up to 100 ms.
    pub fn next_batch(&mut self, client: &Client) -> Option<Vec<KeyInfo>> {
        let node = self.nodes.last()?.clone();
        std::thread::sleep(self.pause);
        let started = Instant::now();
        let keys = client
            .with(&node, |connection| self.read(connection))
            .unwrap_or_else(|error| {
                self.coverage.errors.push(format!("{node}: {error}"));
                self.cursor = 0;
                Vec::new()
            });
        self.pause = started.elapsed().clamp(MIN_PAUSE, MAX_PAUSE);
        self.nodes.pop_if(|_| self.cursor == 0);
        self.coverage.complete = self.is_finished() && self.coverage.errors.is_empty();
        if let Some(total) = self.coverage.total.filter(|_| self.is_filtered()) {
            self.coverage.scanned = if self.coverage.complete {
                total
            } else {
                self.coverage.scanned.min(total)
            };
        }
        Some(keys)
    }

    fn is_filtered(&self) -> bool {
        self.pattern != b"*" || self.kind.is_some()
    }

    fn read(&mut self, connection: &mut Connection) -> Result<Vec<KeyInfo>> {
        connection.select(self.db)?;
        let mut request = Request::new("SCAN").number(self.cursor).arg("MATCH").arg(&self.pattern);
        if let Some(kind) = &self.kind {
            request = request.arg("TYPE").arg(kind);
        }
        let page = connection.call(request.arg("COUNT").number(BATCH_KEYS))?;
        let [cursor, keys] = page.items()? else {
            return Err(Error::Protocol);
        };
        let keys = Vec::from_iter(keys.items()?.iter().map(Response::bytes));
        self.cursor = cursor.number().ok_or(Error::Protocol)?;
        self.coverage.scanned += if self.is_filtered() && self.cursor != 0 {
            BATCH_KEYS
        } else {
            keys.len() as u64
        };
        let mut commands = KeyInfo::COMMANDS.to_vec();
        match self.detail {
            ScanDetail::Names => return Ok(keys.iter().filter_map(|key| KeyInfo::new(key, &[])).collect()),
            ScanDetail::Sizes => {}
            ScanDetail::Frequencies => commands.push("OBJECT FREQ"),
        }
        let requests = keys
            .iter()
            .flat_map(|key| commands.iter().map(move |name| Request::new(name).arg(key)));
        let responses = connection.pipeline(&Vec::from_iter(requests))?;
        if let (ScanDetail::Frequencies, Some(Err(error))) = (self.detail, responses.last()) {
            return Err(error.clone());
        }
        let described = keys.iter().zip(responses.chunks(commands.len()));
        Ok(described
            .filter_map(|(key, responses)| KeyInfo::new(key, responses))
            .collect())
    }
}

/// The sums of a group of keys. A sum is unknown if any of its terms is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrefixUsage {
    /// The number of keys.
    pub keys: u64,
    /// Their memory.
    pub bytes: Option<u64>,
    /// The number of those that never expire.
    pub without_ttl: Option<u64>,
}

/// The sums by prefix and the top keys of a scan, in bounded memory.
#[derive(Debug, Clone)]
pub struct Usage {
    /// The sums. The empty prefix has the keys without a delimiter, and those beyond 2,000 prefixes.
    pub prefixes: BTreeMap<Vec<u8>, PrefixUsage>,
    /// The top 100 keys by frequency, then by size.
    pub top: Vec<KeyInfo>,
    parent_length: usize,
    delimiter: u8,
}

impl Usage {
    /// The number of keys that [`Usage::top`] holds at most.
    pub const MAX_TOP_KEYS: usize = MAX_TOP_KEYS;
    /// The number of prefixes that get sums of their own.
    pub const MAX_PREFIXES: usize = MAX_PREFIXES;

    /// Creates sums for the prefixes one level below `parent`.
    #[must_use]
    pub fn new(parent: &[u8], delimiter: u8) -> Self {
        Self {
            prefixes: BTreeMap::new(),
            top: Vec::new(),
            parent_length: parent.len(),
            delimiter,
        }
    }

    /// Counts a key.
    pub fn add(&mut self, info: KeyInfo) {
        let end = info
            .key
            .iter()
            .skip(self.parent_length)
            .position(|byte| *byte == self.delimiter);
        let prefix = end.map(|end| &info.key[..=self.parent_length + end]);
        let prefix = prefix.filter(|it| self.prefixes.len() < MAX_PREFIXES || self.prefixes.contains_key(*it));
        let empty = PrefixUsage {
            keys: 0,
            bytes: Some(0),
            without_ttl: Some(0),
        };
        let sums = self
            .prefixes
            .entry(prefix.unwrap_or_default().to_vec())
            .or_insert(empty);
        sums.keys += 1;
        sums.bytes = sums.bytes.zip(info.bytes).map(|(sum, bytes)| sum.saturating_add(bytes));
        sums.without_ttl = sums
            .without_ttl
            .zip(info.expires)
            .map(|(sum, expires)| sum + u64::from(!expires));
        let rank = self
            .top
            .partition_point(|it| (it.frequency, it.bytes) >= (info.frequency, info.bytes));
        if rank < MAX_TOP_KEYS && self.top.iter().all(|it| it.key != info.key) {
            self.top.insert(rank, info);
            self.top.truncate(MAX_TOP_KEYS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str, bytes: Option<u64>) -> KeyInfo {
        KeyInfo {
            key: name.into(),
            bytes,
            ..KeyInfo::default()
        }
    }

    #[test]
    fn prefix_is_literal_in_its_pattern() {
        assert_eq!(prefix_pattern(br"a*[\"), br"a\*\[\\*");
    }

    #[test]
    fn unknown_size_is_not_summed_as_zero() {
        let mut usage = Usage::new(b"a:", b':');
        for (name, bytes) in [
            ("a:b:1", Some(5)),
            ("a:b:2:x", Some(7)),
            ("a:c:1", Some(1)),
            ("a:c:2", None),
        ] {
            usage.add(key(name, bytes));
        }
        let sums = Vec::from_iter(
            usage
                .prefixes
                .iter()
                .map(|(prefix, sums)| (prefix.as_slice(), sums.bytes)),
        );
        assert_eq!(sums, [(&b"a:b:"[..], Some(12)), (b"a:c:", None)]);
    }

    #[test]
    fn usage_is_bounded_and_counts_every_key() {
        let mut usage = Usage::new(b"", b':');
        (0..3000).for_each(|index| usage.add(key(&format!("{index}:x"), Some(index))));
        assert_eq!(
            (usage.prefixes.len(), usage.top.len()),
            (MAX_PREFIXES + 1, MAX_TOP_KEYS)
        );
        assert_eq!(total(usage.prefixes.values().map(|sums| sums.keys)), 3000);
        assert_eq!(usage.top[0].key, b"2999:x");
    }
}
