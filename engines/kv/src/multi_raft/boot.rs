//! The initial state of a new region.

use qd_kv_model::{Epoch, NodeId, Peer, PeerId, Region, RegionId, RegionState, Role};

/// The index after which a new region's log starts. Non-zero, to distinguish it from an uninitialized peer.
pub const INIT_INDEX: u64 = 5;
/// That index's term.
pub const INIT_TERM: u64 = 5;

/// Returns node `me`'s state for a new cluster's first region, which covers all keys. Every node must pass the same
/// `peers`.
pub fn first_region(id: RegionId, peers: &[(PeerId, NodeId)], me: NodeId) -> Option<RegionState> {
    let peers: Vec<Peer> = peers
        .iter()
        .map(|(id, node)| Peer {
            id: *id,
            node: *node,
            role: Role::Voter,
        })
        .collect();
    let peer = peers.iter().find(|p| p.node == me)?.id;
    let region = Region {
        id,
        start: vec![],
        end: vec![],
        epoch: Epoch {
            conf_ver: 1,
            version: 1,
        },
        peers,
    };
    Some(RegionState {
        region,
        peer,
        applied: INIT_INDEX,
        applied_term: INIT_TERM,
        ..RegionState::default()
    })
}
