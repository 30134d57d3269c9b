//! Finds a key's node, and reads a bounded part of its value.

use std::collections::BTreeSet;

use redis::Value;

use crate::redis::{
    Address, Client, KeyInfo, Mode,
    connection::{Connection, Request},
    error::{Error, Result},
    response::Response,
};

const MAX_REDIRECTS: usize = 4;
const PAGE_ITEMS: u64 = 200;
const PAGE_BYTES: u64 = 1 << 20;
/// The most pages of one collection, against a cursor that never ends.
const MAX_PAGES: usize = 20_000;
/// The most that [`Client::value`] can read of one key.
pub const MAX_VALUE_BYTES: u64 = 16 << 20;

/// The start of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A string.
    Bytes(Vec<u8>),
    /// Items, each of which is a member, a field and its value, a member and its score, or an ID and its fields and
    /// values.
    Items(Vec<Vec<Vec<u8>>>),
    /// A module's type that cannot be read in parts.
    Unsupported,
}

/// A stream's consumer group.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ConsumerGroup {
    /// Its name.
    pub name: String,
    /// The number of consumers.
    pub consumers: Option<u64>,
    /// The number of entries that are delivered and not acknowledged.
    pub pending: Option<u64>,
    /// The number of entries that are not yet delivered.
    pub lag: Option<u64>,
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its metadata.
    pub info: KeyInfo,
    /// The node that has it.
    pub node: Address,
    /// Its slot in a cluster.
    pub slot: Option<u64>,
    /// `OBJECT ENCODING`.
    pub encoding: Option<String>,
    /// The bytes of a string, or the items of a collection.
    pub length: Option<u64>,
    /// The part that was read.
    pub content: Content,
    /// Whether the value has more than `content`.
    pub is_truncated: bool,
    /// The consumer groups of a stream.
    pub groups: Option<Vec<ConsumerGroup>>,
}

/// The place of a key.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    pub(crate) node: Address,
    /// Whether the node still imports the key's slot.
    pub(crate) is_importing: bool,
}

impl Location {
    pub(crate) fn call(&self, connection: &mut Connection, request: Request) -> Result<Value> {
        if self.is_importing {
            connection.query("ASKING")?;
        }
        connection.call(request)
    }
}

impl Client {
    /// Follows a cluster's redirections to a key. Returns its metadata if it exists.
    pub(crate) fn locate(&self, db: u32, key: &[u8]) -> Result<(Location, Option<KeyInfo>)> {
        let status = self.status();
        let node = match status.mode {
            Some(Mode::Sentinel) => status.key_nodes()?.pop(),
            Some(Mode::Cluster) if status.seed_error().is_some() => status
                .nodes
                .iter()
                .find(|node| node.error().is_none())
                .map(|node| node.address.clone()),
            _ => None,
        };
        let mut at = Location {
            node: node.unwrap_or_else(|| status.seed.clone()),
            is_importing: false,
        };
        for _ in 0..MAX_REDIRECTS {
            let responses = self.with(&at.node, |connection| {
                connection.select(db)?;
                Ok(KeyInfo::COMMANDS.map(|name| at.call(connection, Request::new(name).arg(key))))
            })?;
            match &responses[0] {
                Err(Error::Server { code, message }) if code == "MOVED" || code == "ASK" => {
                    let target = message.split_once(' ').and_then(|(_, target)| target.rsplit_once(':'));
                    at.node = target
                        .and_then(|(host, port)| at.node.peer(host, port))
                        .ok_or(Error::Protocol)?;
                    at.is_importing = code == "ASK";
                    // `redis-cli -c` logs in there too.
                    self.deployment.lock().add_redirect(at.node.clone());
                }
                Ok(_) | Err(Error::Unavailable(_)) => return Ok((at, KeyInfo::new(key, &responses))),
                Err(error) => return Err(error.clone()),
            }
        }
        Err(Error::Invalid(
            "too many redirections: the nodes disagree about the key's slot".into(),
        ))
    }

    /// Reads up to `max_items` items and about `max_bytes` of a key. Returns `None` if it does not exist.
    pub fn value(&self, db: u32, key: &[u8], max_items: u64, max_bytes: u64) -> Result<Option<Entry>> {
        let (at, Some(info)) = self.locate(db, key)? else {
            return Ok(None);
        };
        let call = |request| {
            self.with(&at.node, |connection| {
                connection.select(db)?;
                at.call(connection, request)
            })
        };
        let about = |name| call(Request::new(name).arg(key));
        // From Redis 7.2, this keeps the read from counting as a use of the key.
        let _is_optional = call(Request::new("CLIENT NO-TOUCH ON"));
        let is_cluster = self.status().mode == Some(Mode::Cluster);
        let mut entry = Entry {
            node: at.node.clone(),
            slot: is_cluster.then(|| about("CLUSTER KEYSLOT").ok()?.number()).flatten(),
            encoding: about("OBJECT ENCODING").ok().map(|name| name.text().into()),
            length: None,
            content: Content::Unsupported,
            is_truncated: true,
            groups: None,
            info,
        };
        let max_bytes = max_bytes.clamp(1, MAX_VALUE_BYTES);
        let kind = entry
            .info
            .kind
            .clone()
            .ok_or_else(|| Error::Unavailable("TYPE".into()))?;
        let length = match kind.as_str() {
            "string" => "STRLEN",
            "list" => "LLEN",
            "hash" => "HLEN",
            "set" => "SCARD",
            "zset" => "ZCARD",
            "stream" => "XLEN",
            _ => return Ok(Some(entry)),
        };
        entry.length = about(length)?.number();
        if kind == "string" {
            let mut bytes = call(Request::new("GETRANGE").arg(key).number(0).number(max_bytes))?
                .bytes()
                .to_vec();
            // GETRANGE returns an empty string for a key that has just expired.
            if bytes.is_empty() && about("TYPE")?.bytes() == b"none" {
                return Ok(None);
            }
            entry.is_truncated = bytes.len() as u64 > max_bytes;
            bytes.truncate(max_bytes as usize);
            entry.content = Content::Bytes(bytes);
        } else {
            entry.read_items(&kind, max_items, max_bytes, &call)?;
        }
        if kind == "stream" {
            entry.groups = about("XINFO GROUPS")
                .and_then(|all| all.items()?.iter().map(consumer_group).collect())
                .ok();
        }
        Ok(Some(entry))
    }
}

fn consumer_group(group: &Value) -> Result<ConsumerGroup> {
    let fields = group.fields()?;
    let [consumers, pending, lag] = ["consumers", "pending", "lag"].map(|name| fields.number(name));
    Ok(ConsumerGroup {
        name: fields.text("name").into(),
        consumers,
        pending,
        lag,
    })
}

impl Entry {
    fn read_items(
        &mut self,
        kind: &str,
        max_items: u64,
        max_bytes: u64,
        call: &dyn Fn(Request) -> Result<Value>,
    ) -> Result<()> {
        // Redis cannot send part of an item, so the mean size decides how many are requested.
        let mean = self
            .info
            .bytes
            .zip(self.length)
            .and_then(|(bytes, length)| bytes.checked_div(length));
        let count = mean
            .map_or(10, |mean| PAGE_BYTES / mean.max(1))
            .min(max_items)
            .clamp(1, PAGE_ITEMS);
        let (mut items, mut seen, mut bytes, mut is_whole) = (Vec::<Vec<Vec<u8>>>::new(), BTreeSet::new(), 0, false);
        let (mut cursor, request) = (0, |name| Request::new(name).arg(&self.info.key));
        let words = |values: &[Value]| Vec::from_iter(values.iter().map(|value| value.bytes().to_vec()));
        let width = if matches!(kind, "hash" | "zset") { 2 } else { 1 };
        for _ in 0..MAX_PAGES {
            let start = items.len() as u64;
            if is_whole || start >= max_items || mean.unwrap_or(0).saturating_add(bytes) > max_bytes {
                break;
            }
            let range = |name| request(name).number(start).number(start + count - 1);
            let mut page = Vec::new();
            match kind {
                "list" => page.extend(call(range("LRANGE"))?.items()?.chunks(width).map(words)),
                "zset" => page.extend(
                    call(range("ZRANGE").arg("WITHSCORES"))?
                        .items()?
                        .chunks(width)
                        .map(words),
                ),
                "stream" => {
                    let from = items
                        .last()
                        .map_or(b"-".to_vec(), |last| [b"(", last[0].as_slice()].concat());
                    for entry in call(request("XRANGE").arg(from).arg("+").arg("COUNT").number(count))?.items()? {
                        let [id, fields] = entry.items()? else {
                            return Err(Error::Protocol);
                        };
                        page.push([vec![id.bytes().to_vec()], words(fields.items()?)].concat());
                    }
                }
                _ => {
                    let name = if kind == "hash" { "HSCAN" } else { "SSCAN" };
                    let response = call(request(name).number(cursor).arg("COUNT").number(count))?;
                    let [next, found] = response.items()? else {
                        return Err(Error::Protocol);
                    };
                    cursor = next.number().ok_or(Error::Protocol)?;
                    page.extend(
                        found
                            .items()?
                            .chunks(width)
                            .map(words)
                            .filter(|item| seen.insert(item[0].clone())),
                    );
                }
            }
            is_whole = if matches!(kind, "hash" | "set") {
                cursor == 0
            } else {
                (page.len() as u64) < count
            };
            bytes += page.iter().flatten().map(|word| word.len() as u64).sum::<u64>();
            items.extend(page);
        }
        let read = items.len() as u64;
        self.is_truncated = read > max_items || !is_whole && self.length != Some(read);
        items.truncate(usize::try_from(max_items).unwrap_or(usize::MAX));
        self.content = Content::Items(items);
        Ok(())
    }
}
