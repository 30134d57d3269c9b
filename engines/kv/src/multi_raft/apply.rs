//! Applies committed entries. The result depends only on the entries and the data, so all replicas agree.

use qd_kv_model::{
    Admin, Cf, CodecError, Command, LogEntry, Modify, NewRegion, Payload, PeerChange, ReadError, Region, RegionId,
    RegionState, Snapshot,
};

use crate::multi_raft::boot::{INIT_INDEX, INIT_TERM};
use crate::multi_raft::hash::region_hash;
use crate::multi_raft::merge;

/// The transaction that entries are applied to. It reads its own writes.
pub trait Target: Snapshot {
    /// The storage error.
    type Error: From<ReadError> + From<CodecError>;

    /// Applies one write. Any error aborts the transaction.
    fn modify(&mut self, m: &Modify) -> Result<(), Self::Error>;

    /// Like [`Target::modify`], for a target that would otherwise copy the write.
    fn modify_owned(&mut self, m: Modify) -> Result<(), Self::Error> {
        self.modify(&m)
    }

    /// Writes a region's state. Any error aborts the transaction.
    fn put_region(&mut self, state: &RegionState) -> Result<(), Self::Error>;

    /// Reads a region's state.
    fn region(&self, id: RegionId) -> Result<Option<RegionState>, Self::Error>;
}

/// The result of applying one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The entry was empty.
    Nothing,
    /// The writes were applied.
    Written,
    /// The entry was proposed at another epoch and had no effect. Contains the current region.
    StaleEpoch(Box<Region>),
    /// The region was split. Contains the parent and the new regions.
    Split(Vec<Region>),
    /// The membership changed.
    Peers(Box<Region>),
    /// A merge step was applied. Contains the current region.
    Merge(Box<Region>),
    /// The entry's index, and the hash of this replica's data at that index.
    Hash(u64, u64),
    /// The entry is invalid and had no effect.
    Refused(String),
}

/// The result of an apply task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyResult {
    /// The region's new state.
    pub state: RegionState,
    /// The index, term and outcome of each entry.
    pub outcomes: Vec<(u64, u64, Outcome)>,
    /// Regions that a split created on this node.
    pub born: Vec<RegionState>,
    /// Tombstones of the regions that were merged into this one.
    pub absorbed: Vec<RegionState>,
    /// Membership changes to pass to Raft, each with the resulting region.
    pub conf: Vec<(Vec<PeerChange>, Region)>,
}

/// Applies a region's entries in order.
/// Fails on a storage error or an undecodable entry. Both are fatal for the replica.
pub fn apply<T: Target>(
    target: &mut T,
    region: RegionId,
    entries: &[LogEntry],
) -> Result<Option<ApplyResult>, T::Error> {
    let Some(state) = target.region(region)?.filter(|s| !s.gone) else {
        return Ok(None);
    };
    let mut done = ApplyResult {
        state,
        outcomes: Vec::with_capacity(entries.len()),
        born: vec![],
        absorbed: vec![],
        conf: vec![],
    };
    for e in entries {
        // After a restart, some entries are already applied.
        if e.index <= done.state.applied {
            continue;
        }
        let outcome = one(target, e, &mut done)?;
        done.state.applied = e.index;
        done.state.applied_term = e.term;
        done.outcomes.push((e.index, e.term, outcome));
        if done.state.gone {
            destroy(target, &done.state)?;
            return Ok(Some(done));
        }
    }
    target.put_region(&done.state)?;
    Ok(Some(done))
}

/// Deletes a region's data and writes its tombstone.
pub fn destroy<T: Target>(target: &mut T, state: &RegionState) -> Result<(), T::Error> {
    for cf in Cf::ALL {
        target.modify(&Modify::DeleteRange(
            cf,
            state.region.start.clone(),
            state.region.end.clone(),
        ))?;
    }
    target.put_region(state)
}

fn one<T: Target>(target: &mut T, e: &LogEntry, done: &mut ApplyResult) -> Result<Outcome, T::Error> {
    if e.kind != 0 {
        return Ok(conf(e, done)?);
    }
    if e.data.is_empty() {
        return Ok(Outcome::Nothing);
    }
    let command = Command::decode(&e.data)?;
    let region = &done.state.region;
    let frozen = done.state.merging.is_some();
    match command.payload {
        Payload::Write(all) => {
            if command.epoch.version != region.epoch.version || frozen {
                return Ok(Outcome::StaleEpoch(Box::new(region.clone())));
            }
            if let Some(m) = all
                .iter()
                .find(|m| !matches!(m, Modify::DeleteRange(..)) && !region.contains(m.key()))
            {
                return Ok(Outcome::Refused(format!(
                    "a key of {} bytes is not in region {}",
                    m.key().len(),
                    region.id
                )));
            }
            for m in all {
                match m {
                    Modify::DeleteRange(cf, start, end) => {
                        if let Some((start, end)) = region.clip(&start, &end) {
                            target.modify(&Modify::DeleteRange(cf, start, end))?;
                        }
                    }
                    m => target.modify_owned(m)?,
                }
            }
            Ok(Outcome::Written)
        }
        Payload::Admin(Admin::Hash) => Ok(Outcome::Hash(e.index, region_hash(target, region)?)),
        Payload::Admin(Admin::Peers(_)) => Ok(Outcome::Refused("membership change in a normal log entry".to_owned())),
        Payload::Admin(admin) if command.epoch != region.epoch || (frozen && admin != Admin::RollbackMerge) => {
            Ok(Outcome::StaleEpoch(Box::new(region.clone())))
        }
        Payload::Admin(Admin::Split(new)) => split(target, &new, done),
        Payload::Admin(Admin::PrepareMerge(into)) => Ok(merge::set_target(&mut done.state, Some(into))),
        Payload::Admin(Admin::RollbackMerge) => Ok(merge::set_target(&mut done.state, None)),
        Payload::Admin(Admin::CommitMerge(source)) => merge::commit(target, &source, done),
    }
}

fn conf(e: &LogEntry, done: &mut ApplyResult) -> Result<Outcome, CodecError> {
    let before = &done.state.region;
    if e.context.is_empty() {
        // Raft leaves a joint configuration automatically, with an empty entry.
        let after = before.left_joint();
        done.conf.push((vec![], after.clone()));
        done.state.region = after.clone();
        return Ok(Outcome::Peers(Box::new(after)));
    }
    let command = Command::decode(&e.context)?;
    let Payload::Admin(Admin::Peers(changes)) = command.payload else {
        return Ok(Outcome::Refused(
            "configuration entry without a membership change".to_owned(),
        ));
    };
    if command.epoch != before.epoch || done.state.merging.is_some() {
        return Ok(Outcome::StaleEpoch(Box::new(before.clone())));
    }
    let after = match before.changed(&changes) {
        Ok(after) => after,
        Err(why) => return Ok(Outcome::Refused(why.to_string())),
    };
    done.conf.push((changes, after.clone()));
    done.state.gone = after.peer(done.state.peer).is_none();
    done.state.region = after.clone();
    Ok(Outcome::Peers(Box::new(after)))
}

fn split<T: Target>(target: &mut T, new: &[NewRegion], done: &mut ApplyResult) -> Result<Outcome, T::Error> {
    let before = &done.state.region;
    let refused = |what: &str| Ok(Outcome::Refused(what.to_owned()));
    if new.is_empty() || before.is_joint() {
        return refused("a split needs at least one key and no membership change in progress");
    }
    let in_order = new.windows(2).all(|w| w[0].start < w[1].start)
        && new.iter().all(|n| before.contains(&n.start) && n.start != before.start);
    if !in_order {
        return refused("the keys of a split must be within the region and in order");
    }
    if new.iter().any(|n| n.peers.len() != before.peers.len()) {
        return refused("a split needs an ID for each peer");
    }
    let Some(mine) = before.peers.iter().position(|p| p.id == done.state.peer) else {
        return refused("this node has no peer of the region");
    };
    let mut parent = before.clone();
    parent.epoch.version += new.len() as u64;
    let mut regions = Vec::with_capacity(new.len() + 1);
    for (i, n) in new.iter().enumerate() {
        let mut r = parent.clone();
        r.id = n.id;
        r.start.clone_from(&n.start);
        r.end = new.get(i + 1).map_or_else(|| before.end.clone(), |n| n.start.clone());
        for (p, id) in r.peers.iter_mut().zip(&n.peers) {
            p.id = *id;
        }
        regions.push(r);
    }
    parent.end.clone_from(&new[0].start);
    for r in &regions {
        let peer = r.peers[mine].id;
        let state = RegionState {
            region: r.clone(),
            peer,
            applied: INIT_INDEX,
            applied_term: INIT_TERM,
            ..RegionState::default()
        };
        match target.region(r.id)? {
            // The replica was removed from this node before the node applied the split that creates it.
            Some(there) if there.gone && there.peer >= peer => destroy(
                target,
                &RegionState {
                    gone: true,
                    peer: there.peer,
                    ..state
                },
            )?,
            Some(there) if !there.gone => {}
            _ => {
                target.put_region(&state)?;
                done.born.push(state);
            }
        }
    }
    done.state.region = parent.clone();
    regions.insert(0, parent);
    Ok(Outcome::Split(regions))
}
