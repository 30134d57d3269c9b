//! Handles a pane's commands for the embedded cluster.

use std::sync::Arc;

use qd_core::{Clock, Overflow};
use qd_kv::multi_raft::Refusal;
use qd_kv::txn::WriteKind;
use qd_kv::{Change as Changed, Cluster, ServiceError, WatchEvent, WriteResult};
use qd_kv_client::{Client, backup};
use qd_kv_model::{
    Admin, Cf, Command as LogCommand, LogEntry, Modify, NodeId, Payload, PeerId, RegionId, Role, Space, Ts,
};
use qd_kv_view::{
    Action, Answer, Change, ChangeStream, Command, CommandError, Entry, Expect, Keyspace, Listing, LogLine, Reply,
    Version, VersionKind,
};

use super::collector::wall_time;
use crate::Server;
use crate::admin::AdminCommand;

/// Maximum bytes of a value in a listing.
const MAX_LISTED_VALUE: usize = 1024;
/// Maximum changes queued for a pane.
const WATCH_QUEUE_LEN: usize = 4096;

pub(super) struct CommandHandler {
    pub(super) cluster: Cluster,
    pub(super) server: Arc<Server>,
    pub(super) clock: Arc<dyn Clock>,
}

const fn space(of: Keyspace) -> Space {
    match of {
        Keyspace::Versioned => Space::Txn,
        Keyspace::Raw => Space::Raw,
    }
}

fn failed(e: ServiceError) -> CommandError {
    match e {
        ServiceError::Refused(Refusal::Timeout(_)) => CommandError::Unknown(e.to_string()),
        ServiceError::Refused(_) => CommandError::Unavailable(e.to_string()),
        e => CommandError::Refused(e.to_string()),
    }
}

fn entry(key: Vec<u8>, value: Vec<u8>, modified: Ts, most: usize) -> Entry {
    Entry::cut(key, value, modified.0, most)
}

/// Formats a key as text if it is printable, otherwise as hex.
fn text(key: &[u8]) -> String {
    if !key.is_empty() && key.iter().all(|b| b.is_ascii_graphic() || *b == b' ') {
        String::from_utf8_lossy(key).into_owned()
    } else {
        format!("0x{}", hex::encode(key))
    }
}

fn stored(key: &[u8]) -> String {
    // A transactional key may have a timestamp suffix.
    let without = key.get(..key.len().saturating_sub(8)).unwrap_or_default();
    let txn = Space::Txn.user_key(key).or_else(|| Space::Txn.user_key(without));
    match (Space::Raw.user_key(key), txn) {
        (Some(k), _) => format!("raw {}", text(&k)),
        (None, Some(k)) => text(&k),
        _ => text(key),
    }
}

fn describe(e: &LogEntry) -> String {
    let bytes = if e.kind == 0 { &e.data } else { &e.context };
    if bytes.is_empty() {
        return if e.kind == 0 {
            "new leader"
        } else {
            "leave joint configuration"
        }
        .to_owned();
    }
    let Ok(command) = LogCommand::decode(bytes) else {
        return "unreadable".to_owned();
    };
    match command.payload {
        Payload::Write(all) => {
            let one = |m: &Modify| match m {
                Modify::Put(Cf::Default, k, _) if k.is_empty() => "reserve timestamps and IDs".to_owned(),
                Modify::Put(Cf::Lock, k, _) => format!("lock {}", stored(k)),
                Modify::Delete(Cf::Lock, k) => format!("unlock {}", stored(k)),
                Modify::Put(Cf::Write, k, _) => format!("commit {}", stored(k)),
                Modify::Put(_, k, v) => format!("put {} ({} B)", stored(k), v.len()),
                Modify::Delete(_, k) => format!("delete {}", stored(k)),
                Modify::DeleteRange(_, a, b) => format!("delete from {} to {}", stored(a), stored(b)),
            };
            let first: Vec<String> = all.iter().take(3).map(one).collect();
            let more = all.len().saturating_sub(3);
            let more = if more > 0 {
                format!(", and {more} more")
            } else {
                String::new()
            };
            format!("{}{more}", first.join(", "))
        }
        Payload::Admin(Admin::Split(new)) => {
            let at: Vec<String> = new.iter().map(|n| stored(&n.start)).collect();
            format!("split before {}", at.join(", "))
        }
        Payload::Admin(Admin::Peers(changes)) => format!("change {} peers", changes.len()),
        Payload::Admin(Admin::Hash) => "consistency check".to_owned(),
        Payload::Admin(Admin::PrepareMerge(target)) => format!("prepare to merge into region {}", target.id),
        Payload::Admin(Admin::CommitMerge(source)) => format!("absorb region {}", source.id),
        Payload::Admin(Admin::RollbackMerge) => "roll back merge".to_owned(),
    }
}

impl CommandHandler {
    pub(super) async fn answer(self, command: Command) -> Reply {
        match command {
            Command::List(list) => {
                let of = space(list.space);
                let ts = self.read_ts(of, list.at).await?;
                let mut listing = Listing::new(list);
                while let Some(scan) = listing.scan() {
                    let found = self.cluster.pairs(of, &scan.from, &scan.to, scan.limit, ts).await;
                    let found = found.map_err(failed)?;
                    listing.take(
                        found
                            .into_iter()
                            .map(|(k, v)| entry(k, v, Ts::ZERO, MAX_LISTED_VALUE))
                            .collect(),
                    );
                }
                Ok(Answer::Page(listing.finish(ts.0)))
            }
            Command::Get { space: of, key, at } => {
                let ts = self.read_ts(space(of), at).await?;
                Ok(Answer::Entry(self.entry(space(of), key, ts).await?))
            }
            Command::History { space: of, key, limit } => self.history(space(of), &key, limit).await,
            Command::Put {
                space: of,
                key,
                value,
                expect,
            } => self.write(space(of), key, Some(value), expect).await,
            Command::Delete { space: of, key, expect } => self.write(space(of), key, None, expect).await,
            Command::Watch { space: of, prefix } => Ok(self.watch(space(of), prefix)),
            Command::Log { node, region, limit } => {
                let member = self.cluster.member(node);
                let member = member.ok_or_else(|| CommandError::Unavailable(format!("node {node} is not up")))?;
                let tail = member.log_tail(region, limit).await;
                let line = |e: &LogEntry| LogLine {
                    index: e.index,
                    term: e.term,
                    size: (e.data.len() + e.context.len()) as u64,
                    text: describe(e),
                };
                Ok(Answer::Log(tail.iter().map(line).collect()))
            }
            Command::Act(action) => self.act(action).await,
            Command::AllowWrites(_) => Ok(Answer::Done(String::new())),
        }
    }

    async fn read_ts(&self, of: Space, at: Option<u64>) -> Result<Ts, CommandError> {
        match (of, at) {
            (Space::Raw, _) => Ok(Ts::ZERO),
            (Space::Txn, Some(at)) => Ok(Ts(at)),
            (Space::Txn, None) => self.cluster.placement().now().await.map_err(|e| failed(e.into())),
        }
    }

    async fn entry(&self, of: Space, key: Vec<u8>, ts: Ts) -> Result<Option<Entry>, CommandError> {
        let found = self.cluster.value(of, &key, ts).await.map_err(failed)?;
        Ok(found.map(|(v, at)| entry(key, v, at, usize::MAX)))
    }

    async fn history(&self, of: Space, key: &[u8], limit: usize) -> Reply {
        if of == Space::Raw {
            return Err(CommandError::Refused("raw keys have no versions".to_owned()));
        }
        let now = self.read_ts(of, None).await?;
        let all = self.cluster.versions(key, now, limit, false).await.map_err(failed)?;
        let version = |v: qd_kv::Version| Version {
            modified: v.commit.0,
            start: Some(v.start.0),
            kind: match v.kind {
                WriteKind::Put => VersionKind::Put(v.value.unwrap_or_default()),
                WriteKind::Delete => VersionKind::Delete,
                WriteKind::Lock => VersionKind::Lock,
                WriteKind::Rollback => VersionKind::Rollback,
            },
            when: Some(wall_time(v.commit)),
        };
        Ok(Answer::History(all.into_iter().map(version).collect()))
    }

    async fn write(&self, of: Space, key: Vec<u8>, value: Option<Vec<u8>>, expect: Expect) -> Reply {
        let expected = expect.value()?;
        match self.cluster.write(of, &key, value, expected).await.map_err(failed)? {
            WriteResult::Done(at) => Ok(Answer::Written(at.0)),
            WriteResult::Changed => {
                let now = self.read_ts(of, None).await?;
                Err(CommandError::Changed(self.entry(of, key, now).await?.map(Box::new)))
            }
        }
    }

    fn watch(&self, of: Space, prefix: Vec<u8>) -> Answer {
        let (sender, changes) = qd_core::stream::channel(WATCH_QUEUE_LEN, Overflow::DropOldest);
        let mut watch = self
            .cluster
            .watch(of, &prefix, &qd_kv_view::prefix_end(&prefix), Ts::ZERO);
        let clock = Arc::clone(&self.clock);
        let change = |when, c: Changed| Change {
            when,
            now: c.value.map(|v| entry(c.key.clone(), v, c.at, usize::MAX)),
            key: c.key,
            modified: c.at.0,
        };
        tokio::spawn(async move {
            while sender.is_open() {
                match watch.next().await {
                    Ok(WatchEvent::Change(c)) => {
                        let _ = sender.offer(change(clock.now().wall, c));
                    }
                    Ok(WatchEvent::Missed) => {
                        let _ = sender.offer(Change::notice(clock.now().wall, "changes were missed"));
                    }
                    Ok(_) => {}
                    Err(_) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
                }
            }
        });
        Answer::Watching(ChangeStream { changes })
    }

    fn node_of(&self, region: RegionId, peer: PeerId) -> Result<NodeId, CommandError> {
        let route = self.cluster.routes().into_iter().find(|r| r.region.id == region);
        let found = route.and_then(|r| r.region.peer(peer).map(|p| p.node));
        found.ok_or_else(|| CommandError::Refused(format!("region {region} has no peer {peer}")))
    }

    async fn act(&self, action: Action) -> Reply {
        let order = match action {
            Action::TransferLeader { region, to } => AdminCommand::TransferLeader {
                region,
                node: self.node_of(region, to)?,
            },
            Action::Split { key, .. } => match key.strip_prefix(b"raw:") {
                // The pane shows raw region boundaries with this prefix.
                Some(k) => AdminCommand::Split {
                    key: hex::encode(k),
                    raw: true,
                },
                None => AdminCommand::Split {
                    key: hex::encode(&key),
                    raw: false,
                },
            },
            Action::Merge { region } => AdminCommand::Merge { region },
            Action::AddPeer {
                region,
                node,
                role: Role::Learner,
            } => AdminCommand::AddLearner { region, node },
            Action::AddPeer { region, node, .. } => AdminCommand::AddPeer { region, node },
            Action::Snapshot { to, .. } => {
                if tokio::fs::try_exists(&to).await.unwrap_or(false) {
                    return Err(CommandError::Refused(format!("{} already exists", to.display())));
                }
                let own = [self.server.address().to_string()];
                let saved = async { backup::save(&Client::connect(&own, Default::default(), None).await?, &to).await };
                let (keys, _) = saved.await.map_err(|e| CommandError::Refused(e.to_string()))?;
                return Ok(Answer::Done(format!("saved {keys} keys to {}", to.display())));
            }
            Action::RemovePeer { region, peer } => AdminCommand::RemovePeer {
                region,
                node: self.node_of(region, peer)?,
            },
            Action::PromotePeer { region, peer } => AdminCommand::Promote {
                region,
                node: self.node_of(region, peer)?,
            },
            Action::Compact { before } => AdminCommand::Compact { before },
            Action::Check => {
                let mut message = String::new();
                for r in self.cluster.routes() {
                    let region = r.region.id;
                    message = self.execute(AdminCommand::Check { region }).await?;
                }
                return Ok(Answer::Done(match self.cluster.routes().len() {
                    1 => message,
                    n => format!("the replicas of all {n} regions are consistent"),
                }));
            }
            Action::Pause { node } => AdminCommand::Pause { node },
            Action::Resume { node } => AdminCommand::Resume { node },
            Action::Kill { node } => AdminCommand::Kill { node },
            Action::Restart { node } => {
                self.execute(AdminCommand::Kill { node }).await?;
                AdminCommand::Start { node }
            }
            Action::Partition { node } => AdminCommand::Isolate { node },
            Action::Heal { node } => AdminCommand::Heal { node },
            other => {
                return Err(CommandError::Refused(format!(
                    "this cluster cannot {}",
                    other.verb().description()
                )));
            }
        };
        Ok(Answer::Done(self.execute(order).await?))
    }

    async fn execute(&self, order: AdminCommand) -> Result<String, CommandError> {
        self.server.execute(order).await.map_err(CommandError::Refused)
    }
}
