//! The rules for key-value stores.

use std::time::Duration;

use qd_core::Severity::Error;

use super::{DEFAULTS, Rule};

const LOGGED: Rule = Rule {
    unit: "cases",
    onset: Duration::ZERO,
    ..DEFAULTS
};

pub(crate) static NO_QUORUM: Rule = Rule {
    name: "store-no-quorum",
    description: "A member of etcd or of qd's own store finds no leader",
    severity: Error,
    advice: "Start the members that are down, or restore the network between them.",
    stops_service: true,
    ..LOGGED
};

pub(crate) static FULL: Rule = Rule {
    name: "store-full",
    description: "etcd has raised the alarm NOSPACE",
    severity: Error,
    advice: "Compact the history, defragment each member, and then disarm the alarm.",
    ..LOGGED
};

pub(crate) static SLOW_MEMBER: Rule = Rule {
    name: "store-slow-member",
    description: "An etcd member repeatedly syncs its log slowly or sends heartbeats late",
    advice: "Move other writers off its disk, or give it a faster one.",
    ..LOGGED
};

pub(crate) static ELECTIONS: Rule = Rule {
    name: "store-elections",
    description: "etcd has elected six leaders in ten minutes",
    advice: "Check the members' disks and CPU, and the network between them.",
    same_process_causes: &[&NO_QUORUM, &SLOW_MEMBER],
    ..LOGGED
};

pub(crate) static BROKEN_REPLICA: Rule = Rule {
    name: "store-replica-broken",
    description: "A Redis or Valkey replica repeatedly fails to synchronize with its master",
    advice: "Check the master, and the replica's replicaof and masterauth.",
    ..LOGGED
};

pub(crate) static CLUSTER_DOWN: Rule = Rule {
    name: "store-cluster-down",
    description: "A node of a Redis or Valkey Cluster has logged the state fail",
    severity: Error,
    advice: "Start the failed masters, or give their slots to another node.",
    // A failover passes through this state.
    onset: DEFAULTS.onset,
    stops_service: true,
    ..LOGGED
};

pub(crate) static SAVE_FAILED: Rule = Rule {
    name: "store-save-failed",
    description: "Redis or Valkey repeatedly fails to save a snapshot",
    severity: Error,
    advice: "Check the space and permissions of its directory, and the free memory.",
    ..LOGGED
};

pub(crate) static NO_FAILOVER: Rule = Rule {
    name: "store-no-failover",
    description: "A Sentinel has found a master down for 30 seconds, and no replica was promoted",
    severity: Error,
    advice: "Start the master or the missing Sentinels. A failover needs a replica, and a majority of all known Sentinels.",
    stops_service: true,
    ..LOGGED
};

/// The start of the rules about a key-value store. The endpoint of such a condition is the store's own.
pub(crate) const STORE_RULES: &str = "store-";
