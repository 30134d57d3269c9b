//! Arguments of `qd kv`.

mod cluster;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qd_command::{
    filter::FilterArgs,
    time::{TimeArg, TimeArgs},
};
use qd_pane::Refused;

use super::etcd::args::{EtcdCommand, parse_lease};
use super::redis::OrRedis;
use crate::redis::cli::args::RedisArgs;
pub(crate) use cluster::{
    AllowedClients, BenchArgs, CheckArgs, CompactArgs, MergeArgs, MoveArgs, NodeAction, NodeArgs, RecoverArgs,
    RegionArgs, RemoveNodeArgs, ServeArgs, SplitArgs,
};

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum KvCommand {
    /// Run a cluster in this process, with one directory per node.
    ///
    /// It serves the TiKV and PD gRPC APIs on one address, so the Rust and Python `tikv-client` work with it:
    /// `TransactionClient::new(vec!["127.0.0.1:2379"])`. It runs until SIGTERM or SIGINT. Acknowledged writes survive a
    /// crash.
    Serve(ServeArgs),
    /// Print the value of a key.
    Get(OrRedis<GetArgs>),
    /// Write a key, and return once a majority of replicas has it on disk
    Put(OrRedis<PutArgs>),
    /// Delete a key
    #[command(visible_alias = "del")]
    Delete(OrRedis<DeleteArgs>),
    /// Print a range of keys with their values.
    Scan(OrRedis<ScanArgs>),
    /// Write a key only if it has the expected value (compare-and-swap)
    Cas(CasArgs),
    /// Run several operations atomically: `qd kv txn 'get a' 'put a 2' 'delete b'`
    Txn(TxnArgs),
    /// Stream changes to keys
    Watch(WatchArgs),
    /// Save a point-in-time backup of a cluster, or restore one
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Print keys and values as JSON lines, for `import`
    Export(ExportArgs),
    /// Write keys from JSON lines or a JSON array on standard input: `{"key": "a", "value": "1"}`
    Import(ImportArgs),
    /// List the versions of a key, newest first
    Mvcc(MvccArgs),
    /// Garbage-collect old versions now
    #[command(alias = "compaction")]
    Compact(CompactArgs),
    /// Show whether the store can write, its problems with their repairs, and the state of each node
    Status(OrRedis<StoreArgs>),
    /// Print only the verdict of `status`, and exit with status 1 unless the store can write
    Health(OrRedis<StoreArgs>),
    /// Show which prefixes fill the store; this reads every key
    #[command(visible_aliases = ["du", "prefixes"])]
    Usage(UsageArgs),
    #[command(flatten)]
    Etcd(EtcdCommand),
    /// List the nodes.
    #[command(visible_alias = "stores")]
    Members(OrRedis<StoreListArgs>),
    /// List the regions with their leaders.
    Regions(ListArgs),
    /// Transfer a region's leadership to another node
    TransferLeader(RegionArgs),
    /// Add a non-voting replica of a region to a node
    AddLearner(RegionArgs),
    /// Add a replica of a region to a node; it votes once it has caught up
    AddPeer(RegionArgs),
    /// Move a replica of a region from one node to another, by joint consensus.
    MovePeer(MoveArgs),
    /// Remove a failed node: rebuild its replicas on other nodes, or drop them if no node is available
    RemoveNode(RemoveNodeArgs),
    /// Turn a stopped node into a single-node cluster after permanent loss of quorum.
    ///
    /// Writes that only the other nodes had are lost, and those nodes must never be started with their old directories.
    UnsafeRecover(RecoverArgs),
    /// Declare a stopped node's copied directory current, when the nodes that could confirm it are lost.
    ///
    /// If the node ran after the copy was taken, writes that it acknowledged since then can be lost.
    UnsafeTrust(RecoverArgs),
    /// Promote a learner replica to a voter
    Promote(RegionArgs),
    /// Remove a region's replica from a node
    RemovePeer(RegionArgs),
    /// Split regions at the given keys
    Split(SplitArgs),
    /// Merge a region with the next one
    Merge(MergeArgs),
    /// Check that the replicas are consistent, and exit with status 1 if a counter of client errors rises meanwhile
    Check(OrRedis<CheckArgs>),
    /// Inject a fault: kill, start, pause or isolate a node
    Node(NodeArgs),
    /// Benchmark a cluster with durable writes
    Bench(BenchArgs),
    /// Inspect and administer Redis or Valkey; without a command, open its pane or print its status
    #[command(visible_alias = "valkey")]
    Redis(Box<RedisArgs>),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterArgs {
    /// PD addresses as host:port, separated by commas (default: the session's store, else 127.0.0.1:2379)
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) pd: Vec<String>,
    /// Use the session's sample store, even if a real store is configured or runs on this machine
    #[arg(long, conflicts_with_all = ["pd", "tls_ca", "tls_cert"])]
    pub(crate) sample: bool,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) at: ClusterArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct StoreListArgs {
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct UsageArgs {
    /// Count only keys with this prefix
    #[arg(default_value = "")]
    pub(crate) prefix: String,
    /// Number of levels below the prefix to list
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(crate) depth: usize,
    /// Character that separates the levels of a key
    #[arg(long, value_name = "CHARACTER", default_value = "/")]
    pub(crate) delimiter: String,
    /// Maximum number of prefixes to print, up to 1000 (default: 20, with exit status 3 if there are more)
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub(crate) key: KeyArgs,
    /// Delete all of etcd's keys that start with KEY, after a confirmation
    #[arg(long, requires = "etcd", conflicts_with_all = ["raw", "pd", "sample"])]
    pub(crate) prefix: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// The point after which `watch` starts.
#[derive(Debug, Clone)]
pub(crate) enum WatchStart {
    /// A commit timestamp, or an etcd revision.
    Version(u64),
    Time(TimeArg),
}

fn parse_watch_start(text: &str) -> Result<WatchStart, Refused> {
    Ok(match text.parse() {
        Ok(version) => WatchStart::Version(version),
        Err(_) => WatchStart::Time(TimeArg::parse(text).map_err(|error| error.message)?),
    })
}

/// TLS options. Any of them enables TLS.
#[derive(Debug, Clone, Args)]
pub(crate) struct TlsArgs {
    /// CA certificate (PEM) for verifying the peer; a server then requires client certificates
    #[arg(long, value_name = "FILE", visible_alias = "cacert")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Certificate (PEM) to present; reloaded when the file changes
    #[arg(long, value_name = "FILE", visible_alias = "cert", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key (PEM) for --tls-cert
    #[arg(long, value_name = "FILE", visible_alias = "key", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
}

/// Connection options for commands that also support etcd.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreArgs {
    /// Connect to etcd instead, at these endpoints, separated by commas (without a value: $ETCDCTL_ENDPOINTS, else
    /// 127.0.0.1:2379 unless keys are written)
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', num_args = 0..=1, visible_alias = "endpoints")]
    #[arg(conflicts_with_all = ["pd", "sample"])]
    pub(crate) etcd: Option<Vec<String>>,
    /// Use the certificates of the etcd that runs on this machine, as under kubeadm or k3s; needs root
    #[arg(long, requires = "etcd", conflicts_with_all = ["tls_ca", "tls_cert", "pd", "sample"])]
    pub(crate) local_certs: bool,
    /// etcd user (default: $ETCDCTL_USER); the password defaults to $ETCDCTL_PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]", requires = "etcd", conflicts_with_all = ["pd", "sample"])]
    pub(crate) user: Option<String>,
    #[command(flatten)]
    pub(crate) at: ClusterArgs,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ReadArgs {
    /// Read at this timestamp or etcd revision (default: the latest)
    #[arg(long, value_name = "TIMESTAMP", visible_alias = "rev", conflicts_with_all = ["raw", "stale"])]
    pub(crate) as_of: Option<u64>,
    /// Read from a follower, which catches up with its leader first.
    #[arg(long, conflicts_with_all = ["etcd", "stale"])]
    pub(crate) follower: bool,
    /// Read data this old, such as 5s, from a follower without contacting the leader
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["etcd", "raw"])]
    pub(crate) stale: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KeyspaceArgs {
    /// Use the raw keyspace, which has no transactions or versions and is separate from transactional keys
    #[arg(long)]
    pub(crate) raw: bool,
    /// Read and print keys and values in hexadecimal
    #[arg(long)]
    pub(crate) hex: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DecodeArgs {
    /// Print Kubernetes' protobuf values as JSON, with Secrets masked (default: only on a terminal, without --json)
    #[arg(long, conflicts_with = "hex")]
    pub(crate) decode: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KeyArgs {
    /// Key name
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PutArgs {
    /// Key to write
    pub(crate) key: String,
    /// Value to write (default: standard input)
    pub(crate) value: Option<String>,
    /// Time to live of a raw, etcd or Redis key, such as 30s or 1h (default: no expiry)
    #[arg(long, value_name = "DURATION")]
    pub(crate) ttl: Option<String>,
    /// Hexadecimal ID of the etcd lease to attach the key to
    #[arg(long, value_name = "ID", requires = "etcd", value_parser = parse_lease)]
    #[arg(conflicts_with_all = ["ttl", "pd", "sample"])]
    pub(crate) lease: Option<u64>,
    /// Write to Redis without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ScanArgs {
    /// Start key, inclusive
    #[arg(default_value = "")]
    pub(crate) start: String,
    /// End key, exclusive (default: the end of the keyspace)
    pub(crate) end: Option<String>,
    /// Scan only keys with this prefix
    #[arg(long, conflicts_with_all = ["start", "end"])]
    pub(crate) prefix: Option<String>,
    /// Maximum number of keys to print (default: 1000, with exit status 3 if there are more)
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Print only the keys.
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Print only the number of keys, regardless of --limit
    #[arg(long, visible_alias = "count", conflicts_with_all = ["filter", "view"])]
    pub(crate) count_only: bool,
    #[command(flatten)]
    pub(crate) values: DecodeArgs,
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct WatchArgs {
    /// Watch only keys with this prefix
    #[arg(default_value = "")]
    pub(crate) prefix: String,
    /// Also print changes committed after this time (such as 5m or 12:30), commit timestamp or etcd revision (default:
    /// only new changes)
    #[arg(long, value_name = "TIME", conflicts_with = "raw", value_parser = parse_watch_start, allow_hyphen_values = true)]
    pub(crate) since: Option<WatchStart>,
    #[command(flatten)]
    pub(crate) values: DecodeArgs,
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save all keys and values to a file while the cluster runs; transactional keys are read at one timestamp
    Save(SnapshotArgs),
    /// Restore the keys of a snapshot file into a cluster; the whole file is verified first, and replacing a value
    /// needs a confirmation
    Restore(RestoreArgs),
    /// Verify the checksum of an etcd snapshot
    #[command(visible_alias = "verify")]
    Status(SnapshotFileArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotFileArgs {
    /// Snapshot file
    pub(crate) file: PathBuf,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotArgs {
    /// Snapshot file
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreArgs {
    /// Snapshot file
    pub(crate) file: PathBuf,
    /// Replace the values of existing keys without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CasArgs {
    /// Key to write
    pub(crate) key: String,
    /// New value
    pub(crate) value: String,
    /// Value that the key must have (default: the key must not exist)
    #[arg(long, value_name = "VALUE")]
    pub(crate) expect: Option<String>,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TxnArgs {
    /// `get KEY`, `put KEY VALUE` or `delete KEY`, each as one argument (default: lines of standard input)
    #[arg(value_name = "STEP")]
    pub(crate) steps: Vec<String>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct GetArgs {
    /// Print all keys that start with KEY, as `scan --prefix` does
    #[arg(long)]
    pub(crate) prefix: bool,
    /// With --prefix, print only the keys
    #[arg(long, requires = "prefix")]
    pub(crate) keys_only: bool,
    /// With --prefix, print only the number of keys
    #[arg(long, requires = "prefix")]
    pub(crate) count_only: bool,
    /// With --prefix, the maximum number of keys to print (default: 1000, with exit status 3 if there are more)
    #[arg(long, value_name = "N", requires = "prefix")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) key: KeyArgs,
    #[command(flatten)]
    pub(crate) values: DecodeArgs,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ExportArgs {
    /// Export only keys with this prefix
    #[arg(default_value = "")]
    pub(crate) prefix: String,
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArgs {
    /// Replace the values of existing keys (default: refuse, and write nothing)
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) kind: KeyspaceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct MvccArgs {
    /// Key whose versions to list
    pub(crate) key: String,
    /// Read the key and print values in hexadecimal
    #[arg(long)]
    pub(crate) hex: bool,
    #[command(flatten)]
    pub(crate) only: FilterArgs,
    #[command(flatten)]
    pub(crate) time: TimeArgs,
    #[command(flatten)]
    pub(crate) at: ClusterArgs,
}
