//! Changes. Each is first planned, which fixes its exact target and describes it, and then applied.

use std::{collections::BTreeSet, time::Duration};

use qd_core::{Bytes, HumanDuration};
use qd_redis_rules::Fields;

use crate::redis::{
    Address, Client, Mode, NodeState, Role, Scan, ScanDetail,
    connection::Request,
    error::{Error, Result},
    is_secret_setting,
    response::Response,
    value::Location,
};

const MAX_DELETED_KEYS: usize = 1_000_000;
const BATCH_REQUESTS: usize = 250;
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// A change of one key.
#[derive(Clone)]
pub enum KeyChange {
    /// Writes a string with this TTL. Without one, an existing TTL stays.
    Set(Vec<u8>, Option<Duration>),
    /// Deletes it.
    Delete,
    /// Sets its TTL.
    Expire(Duration),
    /// Removes its TTL.
    Persist,
}

/// A change of one node.
#[derive(Clone)]
pub enum NodeChange {
    /// `CONFIG SET` with a name and a value.
    SetConfig(String, String),
    /// `CONFIG REWRITE`.
    RewriteConfig,
    /// Disconnects the client with this ID or address.
    KillClient(String),
    /// `SCRIPT KILL`, or `FUNCTION KILL`.
    KillScript,
    /// `BGSAVE`.
    Save,
    /// `BGREWRITEAOF`.
    RewriteAof,
    /// `CLIENT UNPAUSE`.
    Unpause,
    /// `SLOWLOG RESET`.
    ResetSlowLog,
    /// Makes this replica the primary. With Sentinel, replaces this primary.
    Failover,
    /// `REPLICAOF`, with `NO ONE` for `None`.
    ReplicaOf(Option<Address>),
}

/// A change that is ready to be confirmed.
pub struct Plan {
    /// An imperative phrase that names the target, without any secret.
    pub description: String,
    /// The text that the user should type to confirm a change that can lose much data or stop a service.
    pub confirmation: Option<String>,
    /// The exact command. A key, a stored value and a secret setting are left out.
    pub command: String,
    /// A sentence on how long the change lasts, if a restart undoes it.
    pub lifetime: Option<String>,
    db: Option<u32>,
    steps: Vec<(Location, Vec<Request>)>,
}

impl Plan {
    fn new(description: String, at: Location, request: Request) -> Self {
        Self {
            description,
            confirmation: None,
            command: request.text(),
            lifetime: None,
            db: None,
            steps: vec![(at, vec![request])],
        }
    }

    /// Creates the plan of a `CONFIG SET`. `config_file` is empty for a server that was started without one.
    pub(crate) fn for_setting(description: String, node: &Address, request: Request, config_file: &str) -> Self {
        let place = match config_file {
            "" => "its arguments".to_owned(),
            path => qd_os::text::escape_line(path),
        };
        Self {
            lifetime: Some(format!("A restart undoes it, unless you also set it in {place}.")),
            ..Self::new(description, at(node), request)
        }
    }

    /// Returns whether it changes keys, whose names are in its description.
    #[must_use]
    pub fn changes_keys(&self) -> bool {
        self.db.is_some()
    }
}

fn at(node: &Address) -> Location {
    Location {
        node: node.clone(),
        is_importing: false,
    }
}

fn quoted(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| format!("\"{}\"", bytes.escape_ascii()), |text| format!("{text:?}"))
}

fn milliseconds(ttl: Duration) -> Result<String> {
    match ttl.as_millis() {
        0 => Err(Error::Invalid("invalid TTL: expected at least 1ms".into())),
        count => Ok(count.to_string()),
    }
}

impl Client {
    /// Plans a change of a key. It only reads.
    pub fn plan_key(&self, db: u32, key: &[u8], change: &KeyChange) -> Result<Plan> {
        let (location, info) = self.locate(db, key)?;
        let target = format!("{} in db {db} on {}", quoted(key), location.node);
        let kind = info
            .as_ref()
            .map(|info| info.kind.as_deref().unwrap_or("key of unknown type"));
        let request = |name| Request::new(name).arg(key);
        let (description, request) = match (change, kind) {
            (KeyChange::Set(value, ttl), None | Some("string")) => {
                let (verb, condition) = if kind.is_some() {
                    ("overwrite", "XX")
                } else {
                    ("create", "NX")
                };
                let mut request = request("SET").arg(value).arg(condition);
                let mut text = format!("{verb} {target} with {}", Bytes(value.len() as u64));
                if let Some(ttl) = ttl {
                    request = request.arg("PX").arg(milliseconds(*ttl)?);
                    text += &format!(", to expire in {}", HumanDuration(*ttl));
                } else if info.as_ref().is_some_and(|info| info.expires != Some(false)) {
                    request = request.arg("KEEPTTL");
                    text += ", keeping its TTL";
                }
                (text, request)
            }
            (KeyChange::Set(..), Some(kind)) => {
                return Err(Error::Invalid(format!(
                    "{target} is a {kind}, not a string; delete it first"
                )));
            }
            (_, None) => return Err(Error::Invalid(format!("key {target} not found"))),
            (KeyChange::Delete, Some(kind)) => (format!("delete the {kind} {target}"), request("UNLINK")),
            (KeyChange::Expire(ttl), _) => (
                format!("expire {target} in {}", HumanDuration(*ttl)),
                request("PEXPIRE").arg(milliseconds(*ttl)?),
            ),
            (KeyChange::Persist, _) => (format!("remove the TTL of {target}"), request("PERSIST")),
        };
        Ok(Plan {
            db: Some(db),
            command: request.name().to_owned(),
            ..Plan::new(description, location, request)
        })
    }

    /// Plans to delete the keys that match a glob now. Keys that appear later are left alone.
    pub fn plan_deletion(&self, db: u32, pattern: &[u8]) -> Result<Plan> {
        let mut scan = Scan::new(self, db, pattern, ScanDetail::Names)?;
        let nodes = Vec::from_iter(scan.nodes.iter().map(Address::to_string)).join(", ");
        let (mut steps, mut seen) = (Vec::new(), BTreeSet::new());
        while let Some((location, keys)) = scan.nodes.last().map(at).zip(scan.next_batch(self)) {
            let new = keys.iter().filter(|info| seen.insert(info.key.clone()));
            steps.push((
                location,
                Vec::from_iter(new.map(|info| Request::new("UNLINK").arg(&info.key))),
            ));
            if let Some(error) = scan.coverage.errors.first() {
                return Err(Error::Invalid(format!("cannot scan {error}")));
            } else if seen.len() > MAX_DELETED_KEYS {
                return Err(Error::Invalid(format!(
                    "over {MAX_DELETED_KEYS} keys match; use a narrower pattern"
                )));
            }
        }
        let (count, target) = (seen.len(), format!("{} in db {db} on {nodes}", quoted(pattern)));
        let first = seen
            .first()
            .ok_or_else(|| Error::Invalid(format!("no key matches {target}")))?;
        Ok(Plan {
            description: format!(
                "delete the keys that match {target} ({count}, such as {})",
                quoted(first)
            ),
            confirmation: Some(count.to_string()),
            command: "UNLINK".to_owned(),
            lifetime: None,
            db: Some(db),
            steps,
        })
    }

    /// Plans a change of a node. It only reads.
    pub fn plan_node(&self, node: &Address, change: &NodeChange) -> Result<Plan> {
        let read = |request| self.with(node, |connection| connection.call(request));
        let plain = |text, words| (format!("{text} {node}"), Request::new(words));
        let (description, request) = match change {
            NodeChange::SetConfig(name, value) => {
                let name = name.to_ascii_lowercase();
                let old = read(Request::new("CONFIG GET").arg(&name))?.fields()?.0.remove(&name);
                let old = old.ok_or_else(|| Error::Invalid(format!("setting {name:?} not found")))?;
                let values = if is_secret_setting(&name) {
                    String::new()
                } else {
                    format!(" from {old:?} to {value:?}")
                };
                let (status, request) = (self.status(), Request::new("CONFIG SET").arg(&name).arg(value));
                let file = status
                    .node(node)
                    .map_or("", |found| found.sample.info.text("config_file"));
                let mut plan = Plan::for_setting(format!("change {name} on {node}{values}"), node, request, file);
                if is_secret_setting(&name) {
                    plan.command = format!("CONFIG SET {name} ***");
                }
                return Ok(plan);
            }
            NodeChange::KillClient(name) => {
                let list = read(Request::new("CLIENT LIST"))?;
                let is_named = |it: &Fields| [it.text("id"), it.text("addr")].contains(&name.as_str());
                let found = Vec::from_iter(
                    list.text()
                        .lines()
                        .map(|line| Fields::from_list(line, ' '))
                        .filter(is_named),
                );
                let [client] = found.as_slice() else {
                    return Err(Error::Invalid(format!(
                        "{} clients of {node} have the ID or address {name:?}",
                        found.len()
                    )));
                };
                let [id, address, name] = ["id", "addr", "name"].map(|field| client.text(field));
                let text = format!(
                    "disconnect client {id} ({}) from {node}",
                    format!("{name} {address}").trim()
                );
                // IDs start again after a restart.
                (
                    text,
                    Request::new("CLIENT KILL").arg("ID").arg(id).arg("ADDR").arg(address),
                )
            }
            NodeChange::KillScript => match read(Request::new("PING")) {
                Err(error) if error.to_string().contains("FUNCTION KILL") => {
                    plain("stop the function that runs on", "FUNCTION KILL")
                }
                _ => plain("stop the script that runs on", "SCRIPT KILL"),
            },
            NodeChange::RewriteConfig => plain("rewrite the configuration file of", "CONFIG REWRITE"),
            NodeChange::Save => plain("start a background save on", "BGSAVE"),
            NodeChange::RewriteAof => plain("start rewriting the append-only file of", "BGREWRITEAOF"),
            NodeChange::Unpause => plain("resume the paused clients of", "CLIENT UNPAUSE"),
            NodeChange::ResetSlowLog => plain("clear the slow log of", "SLOWLOG RESET"),
            NodeChange::Failover => return self.plan_failover(node),
            NodeChange::ReplicaOf(None) => plain("stop replicating, and accept writes on", "REPLICAOF NO ONE"),
            NodeChange::ReplicaOf(Some(primary @ Address::Tcp(host, port))) => (
                format!("replace all data of {node} with a copy of {primary}"),
                Request::new("REPLICAOF").arg(host).number((*port).into()),
            ),
            NodeChange::ReplicaOf(Some(_)) => return Err(Error::Invalid("invalid primary: expected HOST:PORT".into())),
        };
        let confirmation = matches!(change, NodeChange::ReplicaOf(_)).then(|| node.to_string());
        Ok(Plan {
            confirmation,
            ..Plan::new(description, at(node), request)
        })
    }

    fn plan_failover(&self, address: &Address) -> Result<Plan> {
        let (status, invalid) = (self.status(), |text: &str| Error::Invalid(format!("{address} {text}")));
        let node = status.node(address).ok_or_else(|| invalid("not found"))?;
        let primary = node.primary.as_ref().and_then(|primary| status.node(primary));
        let plan = if status.mode == Some(Mode::Sentinel) {
            let group = status.groups.iter().find(|group| group.primary.address == *address);
            let group =
                group.ok_or_else(|| invalid("is not the master; select that, and Sentinel picks its successor"))?;
            let sentinel = status
                .nodes
                .iter()
                .find(|it| it.role == Some(Role::Sentinel) && it.error().is_none());
            let name = group.primary.fields.text("name");
            let text = format!("start replacing {address}, the master of {name}, with a replica that Sentinel picks");
            Plan::new(
                text,
                at(sentinel.map_or(&status.seed, |it| &it.address)),
                Request::new("SENTINEL FAILOVER").arg(name),
            )
        } else {
            let primary = primary.ok_or_else(|| invalid("is not a replica; select the replica to promote"))?;
            let text = format!("start making {address} the primary in place of {}", primary.address);
            let link = primary.sample.replicas.iter().find(|peer| peer.address == *address);
            match (status.mode, link) {
                (Some(Mode::Cluster), _) if primary.state == NodeState::Down => {
                    let text = format!("{text}, losing the writes that it has not received");
                    Plan::new(text, at(address), Request::new("CLUSTER FAILOVER FORCE"))
                }
                (Some(Mode::Cluster), _) => Plan::new(text, at(address), Request::new("CLUSTER FAILOVER")),
                (_, Some(link)) => {
                    let request = Request::new("FAILOVER")
                        .arg("TO")
                        .arg(link.fields.text("ip"))
                        .arg(link.fields.text("port"));
                    Plan::new(text, at(&primary.address), request.arg("TIMEOUT").number(5000))
                }
                (_, None) => {
                    return Err(invalid(
                        "is not connected to its primary; `replicaof no one` promotes it alone",
                    ));
                }
            }
        };
        Ok(Plan {
            confirmation: Some(address.to_string()),
            ..plan
        })
    }

    /// Applies a plan, and stops at its first error. No other method sends a command that changes a server.
    pub fn apply(&self, plan: &Plan) -> Result<()> {
        let mut applied = 0;
        for (location, requests) in &plan.steps {
            for batch in requests.chunks(BATCH_REQUESTS) {
                let responses = self
                    .send_changes(location, plan.db, batch)
                    .unwrap_or_else(|error| vec![Err(error)]);
                if responses.contains(&Ok(redis::Value::Nil)) {
                    return Err(Error::Invalid(
                        "the key was created or deleted meanwhile; nothing was written".into(),
                    ));
                }
                applied += responses.iter().flatten().count();
                match responses.into_iter().find_map(Result::err) {
                    Some(error) if applied > 0 => {
                        return Err(Error::Invalid(format!("{error} ({applied} keys were deleted)")));
                    }
                    Some(error) => return Err(error),
                    None => std::thread::sleep(BATCH_PAUSE),
                }
            }
        }
        Ok(())
    }

    fn send_changes(&self, at: &Location, db: Option<u32>, batch: &[Request]) -> Result<Vec<Result<redis::Value>>> {
        if !self.allows_writes() {
            return Err(Error::ReadOnly);
        }
        self.with(&at.node, |connection| {
            db.map(|db| connection.select(db)).transpose()?;
            at.is_importing.then(|| connection.query("ASKING")).transpose()?;
            connection
                .pipeline(batch)
                .map_err(|error| Error::Unconfirmed(error.into()))
        })
    }
}
