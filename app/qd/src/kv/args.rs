//! The grammar of `qd kv`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// `qd kv`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum KvCommand {
    /// Run a cluster: three nodes in this process, each with a directory of its own.
    ///
    /// It speaks TiKV's and PD's gRPC on one address, so the Rust and Python `tikv-client` work with it: `TransactionClient::new(vec!["127.0.0.1:2379"])`.
    /// It runs until SIGTERM or SIGINT; killed at any moment it has everything that was acknowledged.
    Serve(ServeArgs),
    /// Print the value of a key.
    Get(GetArgs),
    /// Write a key; when this returns, it is on the disks of a majority.
    Put(PutArgs),
    /// Take a key away.
    #[command(visible_alias = "del")]
    Delete(KeyArgs),
    /// Print a range of keys with their values.
    Scan(ScanArgs),
    /// Write a key if it has the expected value.
    Cas(CasArgs),
    /// Do several things at once, or none: `qd kv txn 'get a' 'put a 2' 'delete b'`.
    Txn(TxnArgs),
    /// Print what changes, as it does.
    Watch(WatchArgs),
    /// Write everything a cluster has to a file, as of one moment, or put it into a cluster.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Print keys with their values as lines of JSON, for `import`.
    Export(ExportArgs),
    /// Write keys from lines of JSON on standard input: `{"key": "a", "value": "1"}`.
    Import(ImportArgs),
    /// List the versions of a key, the newest first.
    Mvcc(MvccArgs),
    /// Collect old versions now.
    Compact(CompactArgs),
    /// Show nodes and regions, as each node says it is.
    Status(Where),
    /// List the nodes.
    #[command(visible_alias = "stores")]
    Members(Where),
    /// List the regions with their leaders.
    Regions(Where),
    /// Have another node lead a region.
    TransferLeader(RegionArgs),
    /// Give a node a replica of a region that does not vote.
    AddLearner(RegionArgs),
    /// Give a node a replica of a region that votes, once it has caught up.
    AddPeer(RegionArgs),
    /// Move a replica of a region from one node to another, by joint consensus.
    MovePeer(MoveArgs),
    /// Give up a node that is down: rebuild its replicas on other nodes, or remove them where there are none.
    RemoveNode(RemoveNodeArgs),
    /// Make a stopped node a cluster of its own, after the majority was lost for good.
    ///
    /// Writes that only the other nodes had are lost, and those nodes must never be started with their old directories.
    UnsafeRecover(RecoverArgs),
    /// Let a node's replica of a region vote.
    Promote(RegionArgs),
    /// Take a node's replica of a region away.
    RemovePeer(RegionArgs),
    /// Split a region before a key.
    Split(SplitArgs),
    /// Merge a region with the one behind it.
    Merge(MergeArgs),
    /// Compare what the replicas of regions have.
    Check(CheckArgs),
    /// Stop, start, pause or cut off a node of the cluster, to see what the others do.
    Node(NodeArgs),
    /// Measure a cluster with durable writes.
    Bench(BenchArgs),
}

/// Which cluster, and how it is printed.
#[derive(Debug, Clone, Args)]
pub(crate) struct Where {
    /// PD addresses as host:port, separated by commas (default: the session's store, else 127.0.0.1:2379)
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) pd: Vec<String>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

/// Certificates, as PEM files. Any of them turns TLS on.
#[derive(Debug, Clone, Args)]
pub(crate) struct TlsArgs {
    /// The authority that the other side's certificate must be of; a server then lets in only clients that have one.
    #[arg(long, value_name = "FILE", visible_alias = "cacert")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// This side's certificate; read again when the file changes.
    #[arg(long, value_name = "FILE", visible_alias = "cert", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The key of that certificate.
    #[arg(long, value_name = "FILE", visible_alias = "key", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
}

/// A cluster that may be an etcd.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreArgs {
    /// Use an etcd instead: its endpoints, with commas between.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub(crate) etcd: Vec<String>,
    /// The user of that etcd; without a password here, it is taken from ETCDCTL_PASSWORD.
    #[arg(long, value_name = "NAME[:PASSWORD]", requires = "etcd")]
    pub(crate) user: Option<String>,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// As of when, and where, keys are read.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ReadArgs {
    /// Read as of a timestamp, or of a revision of etcd.
    #[arg(long, value_name = "TIMESTAMP", conflicts_with_all = ["raw", "stale"])]
    pub(crate) as_of: Option<u64>,
    /// Read from a follower, which catches up with its leader first.
    #[arg(long, conflicts_with_all = ["etcd", "stale"])]
    pub(crate) follower: bool,
    /// Read as of so long ago, from a follower, which need not ask its leader.
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["etcd", "raw"])]
    pub(crate) stale: Option<String>,
}

/// `qd kv serve`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServeArgs {
    /// How many nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub(crate) nodes: u64,
    /// Where they keep everything; below the state directory when not given.
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Where clients come; port 0 lets the system choose.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:2379")]
    pub(crate) listen: String,
    /// The address clients are told, if it is another one.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) public: Option<String>,
    /// Run only this node, as one of a cluster of several processes.
    #[arg(long, value_name = "ID", requires = "secret", conflicts_with = "nodes", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) node: Option<u64>,
    /// Where other nodes of the cluster are; not for the first one.
    #[arg(long, value_name = "ADDRESS", requires = "node", value_delimiter = ',')]
    pub(crate) join: Vec<String>,
    /// A file with the secret by which the nodes know each other: the same text for all, 16 bytes or more.
    #[arg(long, value_name = "FILE", requires = "node")]
    pub(crate) secret: Option<PathBuf>,
    /// A region that is larger is split.
    #[arg(long, value_name = "SIZE", default_value = "64MiB")]
    pub(crate) region_size: String,
    /// How long old versions of keys are kept; 0s for ever.
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    pub(crate) keep_versions: String,
    /// How long a node may be down before its replicas are rebuilt on other nodes.
    #[arg(long, value_name = "DURATION", default_value = "30m")]
    pub(crate) max_down_time: String,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
    /// Print no line but the address.
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// Which keys.
#[derive(Debug, Clone, Args)]
pub(crate) struct Kind {
    /// Raw keys: without transactions and versions, and none of their clients sees them.
    #[arg(long)]
    pub(crate) raw: bool,
    /// Keys and values are given and printed in hexadecimal digits.
    #[arg(long)]
    pub(crate) hex: bool,
}

/// A key.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeyArgs {
    /// The key.
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv put`.
#[derive(Debug, Clone, Args)]
pub(crate) struct PutArgs {
    /// The key.
    pub(crate) key: String,
    /// The value; standard input when not given.
    pub(crate) value: Option<String>,
    /// How long a raw key has to live.
    #[arg(long, value_name = "DURATION", requires = "raw")]
    pub(crate) ttl: Option<String>,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv scan`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ScanArgs {
    /// The first key.
    #[arg(default_value = "")]
    pub(crate) start: String,
    /// The key behind the last.
    pub(crate) end: Option<String>,
    /// Only keys that begin so.
    #[arg(long, conflicts_with_all = ["start", "end"])]
    pub(crate) prefix: Option<String>,
    /// At most so many.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub(crate) limit: usize,
    /// Print only the keys.
    #[arg(long)]
    pub(crate) keys_only: bool,
    #[command(flatten)]
    pub(crate) only: crate::filter::FilterArgs,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv watch`.
#[derive(Debug, Clone, Args)]
pub(crate) struct WatchArgs {
    /// Only keys that begin so.
    #[arg(default_value = "")]
    pub(crate) prefix: String,
    /// Everything that was committed after this timestamp, too.
    #[arg(long, value_name = "TIMESTAMP", conflicts_with = "raw")]
    pub(crate) since: Option<u64>,
    #[command(flatten)]
    pub(crate) only: crate::filter::FilterArgs,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv snapshot`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Write all keys with their values to a file, while the cluster works: those of transactions as of one moment.
    Save(SnapshotArgs),
    /// Put the keys of such a file into a cluster. Nothing is written before the whole file was found to be right.
    Restore(SnapshotArgs),
}

/// A file and a cluster.
#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotArgs {
    /// The file.
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv cas`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CasArgs {
    /// The key.
    pub(crate) key: String,
    /// The new value.
    pub(crate) value: String,
    /// The value it must have; none when not given.
    #[arg(long, value_name = "VALUE")]
    pub(crate) expect: Option<String>,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv txn`.
#[derive(Debug, Clone, Args)]
pub(crate) struct TxnArgs {
    /// `get KEY`, `put KEY VALUE` or `delete KEY`, each a word of the shell; lines of standard input when none is given.
    #[arg(value_name = "STEP")]
    pub(crate) steps: Vec<String>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// A region and a node.
#[derive(Debug, Clone, Args)]
pub(crate) struct RegionArgs {
    /// The region's number.
    pub(crate) region: u64,
    /// The node's number.
    pub(crate) node: u64,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv split`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SplitArgs {
    /// The keys before which is split.
    #[arg(required = true)]
    pub(crate) keys: Vec<String>,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv check`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CheckArgs {
    /// The regions; all when none is given.
    pub(crate) regions: Vec<u64>,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// What is done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum NodeAct {
    /// Stop it in the middle of what it does.
    Pause,
    /// Let it go on.
    Resume,
    /// End it.
    Kill,
    /// Start it again.
    Start,
    /// Cut it off from the others.
    Isolate,
    /// Join it again.
    Heal,
}

/// `qd kv node`.
#[derive(Debug, Clone, Args)]
pub(crate) struct NodeArgs {
    /// What is done to it.
    pub(crate) act: NodeAct,
    /// The node's number.
    pub(crate) node: u64,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv bench`.
#[derive(Debug, Clone, Args)]
pub(crate) struct BenchArgs {
    /// How many clients write at once; several with commas between are measured one after the other.
    #[arg(long, value_name = "N", default_value = "32", value_delimiter = ',')]
    pub(crate) clients: Vec<usize>,
    /// How long each is measured.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub(crate) time: String,
    /// How large values are.
    #[arg(long, value_name = "SIZE", default_value = "1KiB")]
    pub(crate) value: String,
    /// How many of a hundred operations read.
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) reads: u8,
    /// Make each operation a transaction; raw keys are used otherwise.
    #[arg(long, conflicts_with = "etcd")]
    pub(crate) txn: bool,
    /// Keys are chosen among so many.
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub(crate) keys: u64,
    /// Connections the clients share.
    #[arg(long, value_name = "N", default_value_t = 4)]
    pub(crate) connections: usize,
    /// The servers' processes, for the processor time and the bytes written of an operation; several with commas between.
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    pub(crate) pid: Vec<u32>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv get`.
#[derive(Debug, Clone, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub(crate) of: KeyArgs,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

/// `qd kv export`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ExportArgs {
    /// Only keys that begin so.
    #[arg(default_value = "")]
    pub(crate) prefix: String,
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv import`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    pub(crate) kind: Kind,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// `qd kv mvcc`.
#[derive(Debug, Clone, Args)]
pub(crate) struct MvccArgs {
    /// The key.
    pub(crate) key: String,
    /// The key is given, and values are printed, in hexadecimal digits.
    #[arg(long)]
    pub(crate) hex: bool,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv compact`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CompactArgs {
    /// The oldest timestamp that stays readable; now when not given.
    pub(crate) before: Option<u64>,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv merge`.
#[derive(Debug, Clone, Args)]
pub(crate) struct MergeArgs {
    /// The region's number, which the merged region keeps.
    pub(crate) region: u64,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv move-peer`.
#[derive(Debug, Clone, Args)]
pub(crate) struct MoveArgs {
    /// The region's number.
    pub(crate) region: u64,
    /// The node that has the replica.
    pub(crate) from: u64,
    /// The node that gets it.
    pub(crate) to: u64,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv remove-node`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RemoveNodeArgs {
    /// The node's number.
    pub(crate) node: u64,
    #[command(flatten)]
    pub(crate) at: Where,
}

/// `qd kv unsafe-recover`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RecoverArgs {
    /// The directory that was given to `qd kv serve`.
    #[arg(long, value_name = "DIR")]
    pub(crate) data: PathBuf,
    /// The node that is left.
    #[arg(long, value_name = "ID")]
    pub(crate) node: u64,
}
