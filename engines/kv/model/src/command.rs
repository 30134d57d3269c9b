//! The content of a Raft entry: writes or a region change, and the epoch it was proposed at.

use crate::codec::{CodecError, Reader, Writer};
use crate::read::Cf;
use crate::region::{Epoch, PeerChange, PeerId, Region, RegionId};

/// One write. Keys are in stored form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Modify {
    /// Writes a key.
    Put(Cf, Vec<u8>, Vec<u8>),
    /// Deletes a key.
    Delete(Cf, Vec<u8>),
    /// Deletes a range. An empty end means the end of the region.
    DeleteRange(Cf, Vec<u8>, Vec<u8>),
}

impl Modify {
    /// Returns the approximate size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Put(_, k, v) => k.len() + v.len() + 8,
            Self::Delete(_, k) => k.len() + 4,
            Self::DeleteRange(_, a, b) => a.len() + b.len() + 8,
        }
    }

    /// Returns the key, or the start of the range.
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Put(_, k, _) | Self::Delete(_, k) | Self::DeleteRange(_, k, _) => k,
        }
    }
}

/// A region to be created by a split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewRegion {
    /// The region ID.
    pub id: RegionId,
    /// The split key, at which it starts.
    pub start: Vec<u8>,
    /// Its peer IDs, in the order of the parent's peers.
    pub peers: Vec<PeerId>,
}

/// A change to the region itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admin {
    /// Splits at sorted keys. The parent keeps the range before the first key.
    Split(Vec<NewRegion>),
    /// Changes the membership. Proposed as a Raft configuration change.
    Peers(Vec<PeerChange>),
    /// Makes every replica hash its data at this entry.
    Hash,
    /// Freezes the region so that its left neighbour, the given target, can absorb it.
    PrepareMerge(Region),
    /// The region absorbs its frozen right neighbour, the given source.
    CommitMerge(Region),
    /// Advances the epoch and unfreezes. In a target's log this rules the merge out; in a source's log it resumes service.
    RollbackMerge,
}

/// The effect of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// An atomic batch of writes.
    Write(Vec<Modify>),
    /// A change to the region.
    Admin(Admin),
}

/// An entry's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The epoch at proposal time. The entry has no effect if the region's epoch has changed since.
    pub epoch: Epoch,
    /// The effect.
    pub payload: Payload,
}

const ENTRY_NAME: &str = "entry";

impl Command {
    /// Encodes the value.
    pub fn encode(&self) -> Vec<u8> {
        let size = match &self.payload {
            Payload::Write(all) => all.iter().map(|m| m.size() + 8).sum(),
            Payload::Admin(_) => 64,
        };
        let mut w = Writer::with_capacity(size + 24);
        w.byte(1).num(self.epoch.conf_ver).num(self.epoch.version);
        match &self.payload {
            Payload::Write(all) => {
                w.byte(0).num(all.len() as u64);
                for m in all {
                    match m {
                        Modify::Put(cf, k, v) => w.byte(0).byte(*cf as u8).bytes(k).bytes(v),
                        Modify::Delete(cf, k) => w.byte(1).byte(*cf as u8).bytes(k),
                        Modify::DeleteRange(cf, a, b) => w.byte(2).byte(*cf as u8).bytes(a).bytes(b),
                    };
                }
            }
            Payload::Admin(Admin::Split(new)) => {
                w.byte(1).num(new.len() as u64);
                for n in new {
                    w.num(n.id).bytes(&n.start).num(n.peers.len() as u64);
                    for p in &n.peers {
                        w.num(*p);
                    }
                }
            }
            Payload::Admin(Admin::Peers(changes)) => {
                w.byte(2).num(changes.len() as u64);
                for c in changes {
                    match c {
                        PeerChange::Voter { id, node } => w.byte(0).num(*id).num(*node),
                        PeerChange::Learner { id, node } => w.byte(1).num(*id).num(*node),
                        PeerChange::Remove { id } => w.byte(2).num(*id),
                    };
                }
            }
            Payload::Admin(Admin::Hash) => {
                w.byte(3);
            }
            Payload::Admin(Admin::PrepareMerge(target)) => target.write(w.byte(4)),
            Payload::Admin(Admin::CommitMerge(source)) => source.write(w.byte(5)),
            Payload::Admin(Admin::RollbackMerge) => {
                w.byte(6);
            }
        }
        w.finish()
    }

    /// Decodes a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new(ENTRY_NAME, bytes);
        match r.byte()? {
            1 => {}
            n => return Err(r.kind(u64::from(n))),
        }
        let epoch = Epoch {
            conf_ver: r.num()?,
            version: r.num()?,
        };
        let payload = match r.byte()? {
            0 => Payload::Write(read_all(&mut r, read_modify)?),
            1 => Payload::Admin(Admin::Split(read_all(&mut r, read_new)?)),
            2 => Payload::Admin(Admin::Peers(read_all(&mut r, read_change)?)),
            3 => Payload::Admin(Admin::Hash),
            4 => Payload::Admin(Admin::PrepareMerge(Region::read(&mut r)?)),
            5 => Payload::Admin(Admin::CommitMerge(Region::read(&mut r)?)),
            6 => Payload::Admin(Admin::RollbackMerge),
            n => return Err(r.kind(u64::from(n))),
        };
        r.end()?;
        Ok(Self { epoch, payload })
    }

    /// Returns whether an encoded command only puts and deletes single keys. Copies nothing.
    pub fn is_point_write(bytes: &[u8]) -> bool {
        let check = |r: &mut Reader<'_>| -> Result<bool, CodecError> {
            let (format, _conf_ver, _version, payload) = (r.byte()?, r.num()?, r.num()?, r.byte()?);
            if (format, payload) != (1, 0) {
                return Ok(false);
            }
            for _ in 0..r.count()? {
                match (r.byte()?, read_cf(r)?, r.bytes()?) {
                    (0, ..) => r.bytes()?,
                    (1, ..) => continue,
                    _ => return Ok(false),
                };
            }
            Ok(true)
        };
        check(&mut Reader::new(ENTRY_NAME, bytes)).unwrap_or(false)
    }
}

fn read_all<T>(
    r: &mut Reader<'_>,
    one: impl Fn(&mut Reader<'_>) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    let count = r.count()?;
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(one(r)?);
    }
    Ok(all)
}

fn read_cf(r: &mut Reader<'_>) -> Result<Cf, CodecError> {
    let n = r.byte()?;
    Cf::from_number(n).ok_or_else(|| r.kind(u64::from(n)))
}

fn read_modify(r: &mut Reader<'_>) -> Result<Modify, CodecError> {
    Ok(match r.byte()? {
        0 => Modify::Put(read_cf(r)?, r.bytes()?.to_vec(), r.bytes()?.to_vec()),
        1 => Modify::Delete(read_cf(r)?, r.bytes()?.to_vec()),
        2 => Modify::DeleteRange(read_cf(r)?, r.bytes()?.to_vec(), r.bytes()?.to_vec()),
        n => return Err(r.kind(u64::from(n))),
    })
}

fn read_new(r: &mut Reader<'_>) -> Result<NewRegion, CodecError> {
    Ok(NewRegion {
        id: r.num()?,
        start: r.bytes()?.to_vec(),
        peers: read_all(r, |r| r.num())?,
    })
}

fn read_change(r: &mut Reader<'_>) -> Result<PeerChange, CodecError> {
    Ok(match r.byte()? {
        0 => PeerChange::Voter {
            id: r.num()?,
            node: r.num()?,
        },
        1 => PeerChange::Learner {
            id: r.num()?,
            node: r.num()?,
        },
        2 => PeerChange::Remove { id: r.num()? },
        n => return Err(r.kind(u64::from(n))),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn all() -> Vec<Command> {
        let epoch = Epoch {
            conf_ver: 300,
            version: 2,
        };
        [
            Payload::Write(vec![
                Modify::Put(Cf::Write, b"k".to_vec(), vec![7; 200]),
                Modify::Delete(Cf::Lock, b"".to_vec()),
                Modify::DeleteRange(Cf::Raw, b"a".to_vec(), b"".to_vec()),
            ]),
            Payload::Admin(Admin::Split(vec![NewRegion {
                id: 5,
                start: b"m".to_vec(),
                peers: vec![1, 2, 1 << 40],
            }])),
            Payload::Admin(Admin::Peers(vec![
                PeerChange::Voter { id: 1, node: 2 },
                PeerChange::Learner { id: 3, node: 4 },
                PeerChange::Remove { id: 5 },
            ])),
            Payload::Admin(Admin::Hash),
        ]
        .map(|payload| Command { epoch, payload })
        .to_vec()
    }

    #[test]
    fn comes_back_and_every_cut_is_refused() {
        for c in all() {
            let bytes = c.encode();
            assert_eq!(Command::decode(&bytes).unwrap(), c);
            for n in 0..bytes.len() {
                assert!(Command::decode(&bytes[..n]).is_err());
            }
        }
    }

    #[test]
    fn only_puts_and_deletions_are_point_writes() {
        let mut commands = all();
        assert!(!commands.iter().any(|c| Command::is_point_write(&c.encode())));
        if let Payload::Write(writes) = &mut commands[0].payload {
            writes.pop();
        }
        assert!(Command::is_point_write(&commands[0].encode()));
        assert!(!Command::is_point_write(b""));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..60), which in 0usize..4, at in 0usize..40) {
            let _ = Command::decode(&bytes);
            // Also try an almost valid encoding.
            let mut near = all()[which].encode();
            let at = at % near.len();
            near.splice(at..at, bytes.drain(..bytes.len().min(3)));
            let _ = Command::decode(&near);
        }
    }
}
