//! Regions: key ranges, their replicas, and the epochs that detect stale requests.

use crate::codec::{CodecError, Reader, Writer};
use crate::read::{Range, contains};

/// A region ID. Never reused.
pub type RegionId = u64;
/// A node ID (a store ID in TiKV).
pub type NodeId = u64;
/// A replica ID. Never reused, so a removed replica cannot be confused with a new one.
pub type PeerId = u64;

/// The version of a region's range and membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch {
    /// Incremented by every membership change.
    pub conf_ver: u64,
    /// Incremented by every split or merge.
    pub version: u64,
}

/// A peer's role in its Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Role {
    /// A voting member.
    Voter = 0,
    /// Replicates the log but does not vote.
    Learner = 1,
    /// Becomes a voter when the joint configuration is left.
    Incoming = 2,
    /// Becomes a learner when the joint configuration is left.
    Demoting = 3,
}

/// A replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Its ID.
    pub id: PeerId,
    /// The node that hosts it.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
}

/// A key range and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Region {
    /// Its ID.
    pub id: RegionId,
    /// The inclusive start, as a stored key.
    pub start: Vec<u8>,
    /// The exclusive end, or empty if unbounded.
    pub end: Vec<u8>,
    /// Its epoch.
    pub epoch: Epoch,
    /// The replicas, in the order they were added.
    pub peers: Vec<Peer>,
}

/// One membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerChange {
    /// Adds a voter, or promotes a learner.
    Voter {
        /// Its ID.
        id: PeerId,
        /// The node that hosts it.
        node: NodeId,
    },
    /// Adds a learner, or demotes a voter.
    Learner {
        /// Its ID.
        id: PeerId,
        /// The node that hosts it.
        node: NodeId,
    },
    /// Removes a peer.
    Remove {
        /// Its ID.
        id: PeerId,
    },
}

impl PeerChange {
    /// Returns the ID of the affected peer.
    pub const fn id(&self) -> PeerId {
        match self {
            Self::Voter { id, .. } | Self::Learner { id, .. } | Self::Remove { id } => *id,
        }
    }
}

/// An invalid membership change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfError {
    /// The previous change is still in progress.
    #[error("the region is in a joint configuration; wait for that membership change to finish")]
    Joint,
    /// The list of changes is empty.
    #[error("the membership change is empty")]
    Empty,
    /// The peer does not exist.
    #[error("the region has no peer {0}")]
    NoPeer(PeerId),
    /// Two changes affect the same peer.
    #[error("peer {0} is changed twice")]
    Twice(PeerId),
    /// A node can have only one replica of a region.
    #[error("node {0} already has a replica of the region")]
    NodeTaken(NodeId),
    /// The peer already has that role.
    #[error("peer {0} already has that role")]
    Same(PeerId),
    /// No voter would remain.
    #[error("the region would have no voter")]
    NoVoter,
    /// A joint change cannot remove a voter. It must be demoted first.
    #[error("cannot remove voter {0} in a joint change; demote it first")]
    RemoveVoter(PeerId),
}

impl Region {
    /// Returns the region's key range.
    pub fn range(&self) -> Range<'_> {
        Range::new(&self.start, &self.end)
    }

    /// Returns whether the region contains a stored key.
    pub fn contains(&self, key: &[u8]) -> bool {
        contains(&self.start, &self.end, key)
    }

    /// Returns the part of a range of stored keys that lies in the region, if any. An empty end is unbounded.
    pub fn clip(&self, start: &[u8], end: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let start = start.max(&self.start);
        let end = match (end.is_empty(), self.end.is_empty()) {
            (true, _) => &self.end,
            (false, true) => end,
            (false, false) => end.min(&self.end),
        };
        (end.is_empty() || start < end).then(|| (start.to_vec(), end.to_vec()))
    }

    /// Whether the ranges have a key in common.
    pub fn overlaps(&self, other: Range<'_>) -> bool {
        (other.end.is_empty() || self.start.as_slice() < other.end)
            && (self.end.is_empty() || other.start < self.end.as_slice())
    }

    /// Returns the peer with this ID.
    pub fn peer(&self, id: PeerId) -> Option<&Peer> {
        self.peers.iter().find(|p| p.id == id)
    }

    /// Returns the peer on a node.
    pub fn peer_on(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|p| p.node == node)
    }

    /// Returns whether the region is in a joint configuration.
    pub fn is_joint(&self) -> bool {
        self.peers
            .iter()
            .any(|p| matches!(p.role, Role::Incoming | Role::Demoting))
    }

    /// Returns the region after a membership change. Several changes at once enter a joint configuration.
    /// Fails if the change is invalid; see [`ConfError`].
    pub fn changed(&self, changes: &[PeerChange]) -> Result<Self, ConfError> {
        if self.is_joint() {
            return Err(ConfError::Joint);
        }
        if changes.is_empty() {
            return Err(ConfError::Empty);
        }
        let joint = changes.len() > 1;
        let mut next = self.clone();
        for (i, change) in changes.iter().enumerate() {
            let id = change.id();
            if changes[..i].iter().any(|c| c.id() == id) {
                return Err(ConfError::Twice(id));
            }
            let place = next.peers.iter().position(|p| p.id == id);
            match (*change, place) {
                (PeerChange::Remove { .. }, None) => return Err(ConfError::NoPeer(id)),
                (PeerChange::Remove { .. }, Some(at)) => {
                    if joint && next.peers[at].role == Role::Voter {
                        return Err(ConfError::RemoveVoter(id));
                    }
                    next.peers.remove(at);
                }
                (PeerChange::Voter { node, .. } | PeerChange::Learner { node, .. }, None) => {
                    if next.peer_on(node).is_some() {
                        return Err(ConfError::NodeTaken(node));
                    }
                    let role = match change {
                        PeerChange::Voter { .. } if joint => Role::Incoming,
                        PeerChange::Voter { .. } => Role::Voter,
                        _ => Role::Learner,
                    };
                    next.peers.push(Peer { id, node, role });
                }
                (PeerChange::Voter { .. }, Some(at)) => match next.peers[at].role {
                    Role::Learner => next.peers[at].role = if joint { Role::Incoming } else { Role::Voter },
                    _ => return Err(ConfError::Same(id)),
                },
                (PeerChange::Learner { .. }, Some(at)) => match next.peers[at].role {
                    Role::Voter => next.peers[at].role = if joint { Role::Demoting } else { Role::Learner },
                    _ => return Err(ConfError::Same(id)),
                },
            }
        }
        if !next
            .peers
            .iter()
            .any(|p| matches!(p.role, Role::Voter | Role::Incoming))
        {
            return Err(ConfError::NoVoter);
        }
        next.epoch.conf_ver += changes.len() as u64;
        Ok(next)
    }

    /// Whether `source` begins where this region ends, and both have only voters, on the same nodes.
    pub fn can_absorb(&self, source: &Self) -> bool {
        !self.end.is_empty()
            && self.end == source.start
            && self.peers.len() == source.peers.len()
            && self.peers.iter().all(|p| source.peer_on(p.node).is_some())
            && self.peers.iter().chain(&source.peers).all(|p| p.role == Role::Voter)
    }

    /// Returns the region after leaving the joint configuration.
    pub fn left_joint(&self) -> Self {
        let mut next = self.clone();
        for peer in &mut next.peers {
            let role = match peer.role {
                Role::Incoming => Role::Voter,
                Role::Demoting => Role::Learner,
                same => same,
            };
            if role != peer.role {
                next.epoch.conf_ver += 1;
                peer.role = role;
            }
        }
        next
    }

    /// Encodes the region.
    pub fn write(&self, w: &mut Writer) {
        w.num(self.id).bytes(&self.start).bytes(&self.end);
        w.num(self.epoch.conf_ver)
            .num(self.epoch.version)
            .num(self.peers.len() as u64);
        for p in &self.peers {
            w.num(p.id).num(p.node).byte(p.role as u8);
        }
    }

    /// Decodes a region.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        let (id, start, end) = (r.num()?, r.bytes()?.to_vec(), r.bytes()?.to_vec());
        let epoch = Epoch {
            conf_ver: r.num()?,
            version: r.num()?,
        };
        let count = r.count()?;
        let mut peers = Vec::with_capacity(count);
        for _ in 0..count {
            let (id, node) = (r.num()?, r.num()?);
            let role = match r.byte()? {
                0 => Role::Voter,
                1 => Role::Learner,
                2 => Role::Incoming,
                3 => Role::Demoting,
                n => return Err(r.kind(u64::from(n))),
            };
            peers.push(Peer { id, node, role });
        }
        Ok(Self {
            id,
            start,
            end,
            epoch,
            peers,
        })
    }
}

/// A replica's applied state. It is written in the same transaction as the data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegionState {
    /// The region as of `applied`, or its last state if the peer was removed.
    pub region: Region,
    /// The ID of this node's peer.
    pub peer: PeerId,
    /// The last entry that was applied.
    pub applied: u64,
    /// That entry's term.
    pub applied_term: u64,
    /// Whether this node's peer was removed. Messages to it or to an older peer are dropped.
    pub gone: bool,
    /// The merge target, while the region is frozen: it serves neither reads nor writes then.
    pub merging: Option<Region>,
    /// The region that was last merged into this one, or 0.
    pub absorbed: RegionId,
}

impl RegionState {
    /// Encodes the value.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::with_capacity(64 + self.region.start.len() + self.region.end.len());
        w.byte(2)
            .byte(u8::from(self.gone))
            .num(self.peer)
            .num(self.applied)
            .num(self.applied_term);
        self.region.write(&mut w);
        w.num(self.absorbed).byte(u8::from(self.merging.is_some()));
        if let Some(target) = &self.merging {
            target.write(&mut w);
        }
        w.finish()
    }

    /// Decodes a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("region state", bytes);
        let format = match r.byte()? {
            n @ (1 | 2) => n,
            n => return Err(r.kind(u64::from(n))),
        };
        let gone = r.byte()? != 0;
        let (peer, applied, applied_term) = (r.num()?, r.num()?, r.num()?);
        let region = Region::read(&mut r)?;
        let (absorbed, frozen) = if format == 1 {
            (0, false)
        } else {
            (r.num()?, r.byte()? != 0)
        };
        let merging = frozen.then(|| Region::read(&mut r)).transpose()?;
        r.end()?;
        Ok(Self {
            region,
            peer,
            applied,
            applied_term,
            gone,
            merging,
            absorbed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(roles: &[Role]) -> Region {
        Region {
            id: 7,
            start: b"b".to_vec(),
            end: b"d".to_vec(),
            epoch: Epoch {
                conf_ver: 3,
                version: 4,
            },
            peers: roles
                .iter()
                .zip(1..)
                .map(|(r, n)| Peer {
                    id: 10 + n,
                    node: n,
                    role: *r,
                })
                .collect(),
        }
    }

    #[test]
    fn a_range_is_clipped_to_the_region() {
        let mut region = region(&[Role::Voter]);
        let range = |start: &[u8], end: &[u8]| Some((start.to_vec(), end.to_vec()));
        assert_eq!(region.clip(b"a", b"c"), range(b"b", b"c"));
        assert_eq!(region.clip(b"c", b""), range(b"c", b"d"));
        assert_eq!(region.clip(b"d", b"e"), None);
        region.end.clear();
        assert_eq!(region.clip(b"d", b"e"), range(b"d", b"e"));
        assert_eq!(region.clip(b"d", b""), range(b"d", b""));
    }

    #[test]
    fn ranges_that_touch_do_not_overlap() {
        let r = region(&[Role::Voter]);
        assert!(r.contains(b"b") && r.contains(b"czz") && !r.contains(b"d") && !r.contains(b"a"));
        assert!(!r.overlaps(Range::new(b"a", b"b")) && !r.overlaps(Range::new(b"d", b"")));
        assert!(
            r.overlaps(Range::new(b"", b""))
                && r.overlaps(Range::new(b"c", b"c1"))
                && r.overlaps(Range::new(b"a", b"b1"))
        );
    }

    #[test]
    fn peers_change_one_by_one_and_together() {
        let r = region(&[Role::Voter, Role::Voter, Role::Voter]);
        let one = r.changed(&[PeerChange::Learner { id: 20, node: 9 }]).unwrap();
        assert_eq!((one.peers[3].role, one.epoch.conf_ver), (Role::Learner, 4));
        let swap = [
            PeerChange::Voter { id: 20, node: 9 },
            PeerChange::Learner { id: 11, node: 1 },
        ];
        let joint = one.changed(&swap).unwrap();
        assert!(joint.is_joint());
        assert_eq!(joint.changed(&swap), Err(ConfError::Joint));
        let left = joint.left_joint();
        assert!(!left.is_joint());
        assert_eq!(
            (left.peers[0].role, left.peers[3].role, left.epoch.conf_ver),
            (Role::Learner, Role::Voter, 8)
        );
        let gone = left.changed(&[PeerChange::Remove { id: 11 }]).unwrap();
        assert_eq!(gone.peers.len(), 3);
    }

    #[test]
    fn changes_without_sense_are_refused() {
        let r = region(&[Role::Voter]);
        assert_eq!(r.changed(&[]), Err(ConfError::Empty));
        assert_eq!(r.changed(&[PeerChange::Remove { id: 11 }]), Err(ConfError::NoVoter));
        assert_eq!(r.changed(&[PeerChange::Remove { id: 12 }]), Err(ConfError::NoPeer(12)));
        assert_eq!(
            r.changed(&[PeerChange::Voter { id: 11, node: 1 }]),
            Err(ConfError::Same(11))
        );
        assert_eq!(
            r.changed(&[PeerChange::Voter { id: 12, node: 1 }]),
            Err(ConfError::NodeTaken(1))
        );
    }

    #[test]
    fn state_comes_back_and_every_cut_is_refused() {
        let s = RegionState {
            merging: Some(Region::default()),
            absorbed: 7,
            region: region(&[Role::Voter, Role::Learner]),
            peer: 11,
            applied: 900,
            applied_term: 3,
            gone: false,
        };
        let bytes = s.encode();
        assert_eq!(RegionState::decode(&bytes).unwrap(), s);
        for n in 0..bytes.len() {
            assert!(RegionState::decode(&bytes[..n]).is_err());
        }
    }
}
