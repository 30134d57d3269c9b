//! The counters in each store's `/metrics` that show failed or late requests.
//!
//! Errors that sound clients cause all day are left out: cancelled watches, expired tokens and leases, compacted revisions,
//! and TiKV's redirections to another leader. So are refused reads, which include qd's own.

/// A kind of failed or late request, and the series that count it.
#[derive(Debug, PartialEq, Eq)]
pub struct ErrorKind {
    /// A short name, such as `unavailable`.
    pub name: &'static str,
    /// The counted thing in the singular, such as `write`.
    pub noun: &'static str,
    /// The words that complete "clients had 3 writes".
    pub outcome: &'static str,
    /// An instruction that can follow `Next: `.
    pub repair: &'static str,
    /// The name of the Prometheus counter.
    pub metric: &'static str,
    /// The labels that a series must have, each with its accepted values.
    pub(super) labels: &'static [(&'static str, &'static [&'static str])],
    /// The rise within a minute from which it is a problem.
    pub(super) min_rise: u64,
}

/// Each of these is a failure for a client.
pub(super) const EVERY: u64 = 1;
/// An election, or a client that cancels its request, also causes one or two of these.
const SEVERAL: u64 = 3;
/// A sound store has a late request now and then, such as a large range or a new password's hash.
const MANY: u64 = 10;

/// The counters that grow with the load of a sound etcd, from large lists and from clients that cancel their writes.
pub(super) const LOAD_DEPENDENT: [&str; 2] = [FAILED_PROPOSALS, SLOW_APPLIES];
/// One of those in this many requests is a problem. It matches the 99th percentile, by which etcd's latency is judged.
pub(super) const REQUESTS_PER_ERROR: u64 = 100;
/// The label of the series of [`GRPC_REPLIES`] that count reads and writes.
pub(super) const KV_SERVICE: &str = "grpc_service=\"etcdserverpb.KV\"";

pub(super) const GRPC_REPLIES: &str = "grpc_server_handled_total";
const FAILED_PROPOSALS: &str = "etcd_server_proposals_failed_total";
const SLOW_APPLIES: &str = "etcd_server_slow_apply_total";
const WRITES: (&str, &[&str]) = ("grpc_method", &["Put", "Txn", "DeleteRange", "LeaseGrant"]);
const CHECK_MEMBERS: &str = "check the leader's disk and load, and the network between the members";

/// The kinds of etcd, such as `grpc_server_handled_total{grpc_code="DataLoss",grpc_method="Put",…} 2`.
pub const ETCD_ERRORS: &[ErrorKind] = &[
    ErrorKind {
        name: "exhausted",
        noun: "write",
        outcome: "refused for lack of space, or as too many requests",
        repair: "compare the size with the quota; if there is room, write less or give etcd a faster disk",
        metric: GRPC_REPLIES,
        labels: &[("grpc_code", &["ResourceExhausted"]), WRITES],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "corrupt",
        noun: "write",
        outcome: "refused with \"corrupt cluster\"",
        repair: "compare the members with `qd kv check`",
        metric: GRPC_REPLIES,
        labels: &[("grpc_code", &["DataLoss"]), WRITES],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "unavailable",
        noun: "write",
        outcome: "time out or find no leader",
        repair: CHECK_MEMBERS,
        metric: GRPC_REPLIES,
        labels: &[("grpc_code", &["Unavailable", "DeadlineExceeded"]), WRITES],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "invalid",
        noun: "write",
        outcome: "rejected as too large, invalid or without a login",
        repair: "read the client's error. For \"request is too large\", send less or raise --max-request-bytes; for \"too many operations\", --max-txn-ops",
        metric: GRPC_REPLIES,
        labels: &[("grpc_code", &["InvalidArgument"]), WRITES],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "denied",
        noun: "write",
        outcome: "refused with \"permission denied\"",
        repair: "compare the client's keys with its roles, which `etcdctl user get NAME --detail` lists",
        metric: GRPC_REPLIES,
        labels: &[("grpc_code", &["PermissionDenied"]), WRITES],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "failed proposal",
        noun: "proposal",
        outcome: "fail before Raft committed them",
        repair: CHECK_MEMBERS,
        metric: FAILED_PROPOSALS,
        labels: &[],
        min_rise: SEVERAL,
    },
    ErrorKind {
        name: "failed read",
        noun: "read",
        outcome: "fail to get the leader's confirmation",
        repair: CHECK_MEMBERS,
        metric: "etcd_server_read_indexes_failed_total",
        labels: &[],
        min_rise: SEVERAL,
    },
    ErrorKind {
        name: "slow read",
        noun: "read",
        outcome: "wait long for the leader's confirmation",
        repair: CHECK_MEMBERS,
        metric: "etcd_server_slow_read_indexes_total",
        labels: &[],
        min_rise: MANY,
    },
    ErrorKind {
        name: "slow apply",
        noun: "request",
        outcome: "take too long to apply",
        repair: "find them by \"took too long\" in etcd's log; large ranges, a slow disk or a starved CPU cause that",
        metric: SLOW_APPLIES,
        labels: &[],
        min_rise: MANY,
    },
];

const TIKV_REQUESTS: &str = "tikv_storage_engine_async_request_total";
const CHECK_STORE: &str = "check the disk, CPU and network of that store";

/// The kinds of TiKV, such as `tikv_storage_engine_async_request_total{status="err_disk_full",type="write"} 2`.
pub const TIKV_ERRORS: &[ErrorKind] = &[
    ErrorKind {
        name: "disk full",
        noun: "write",
        outcome: "refused with \"disk full\"",
        repair: "free space on the disks of its data and its Raft log, or add a store",
        metric: TIKV_REQUESTS,
        labels: &[("status", &["err_disk_full"])],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "too large",
        noun: "write",
        outcome: "refused with \"raft entry is too large\"",
        repair: "send smaller values, or raise raftstore.raft-entry-max-size",
        metric: TIKV_REQUESTS,
        labels: &[("status", &["err_raft_entry_too_large"])],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "timeout",
        noun: "request",
        outcome: "time out or fail with an I/O error",
        repair: CHECK_STORE,
        metric: TIKV_REQUESTS,
        labels: &[("status", &["err_timeout", "err_io"])],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "busy",
        noun: "request",
        outcome: "refused with \"server is busy\"",
        repair: CHECK_STORE,
        metric: TIKV_REQUESTS,
        labels: &[("status", &["err_server_is_busy"])],
        min_rise: SEVERAL,
    },
    ErrorKind {
        name: "throttled",
        noun: "write",
        outcome: "refused with \"scheduler is busy\"",
        repair: "look for write stalls, pending compaction and hot keys on that store",
        metric: "tikv_scheduler_too_busy_total",
        labels: &[],
        min_rise: SEVERAL,
    },
];

const OWN_FAILURES: &str = "qd_kv_failed_requests_total";

/// The kinds of qd's own store, such as `qd_kv_failed_requests_total{reason="timeout"} 2`.
pub const OWN_ERRORS: &[ErrorKind] = &[
    ErrorKind {
        name: "timeout",
        noun: "request",
        outcome: "time out",
        repair: "check the nodes' disks and load, and the network between them",
        metric: OWN_FAILURES,
        labels: &[("reason", &["timeout"])],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "invalid/internal",
        noun: "request",
        outcome: "rejected as too large or invalid, or fail with an internal error",
        repair: "read the client's error, which names the limit or the cause. For a storage error, check the nodes' disks",
        metric: OWN_FAILURES,
        labels: &[("reason", &["invalid_or_internal"])],
        min_rise: EVERY,
    },
    ErrorKind {
        name: "busy",
        noun: "request",
        outcome: "refused because a region was busy",
        repair: "check the nodes' disks and load, or write less",
        metric: OWN_FAILURES,
        labels: &[("reason", &["busy"])],
        // Clients retry these.
        min_rise: MANY,
    },
];
