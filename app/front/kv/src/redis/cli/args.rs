//! Arguments of `qd kv redis`.

use std::time::Duration;

use clap::{Args, Subcommand};
use qd_command::{filter::FilterArgs, parse_seconds, time::TimeArgs};

pub(super) const DEFAULT_ADDRESS: &str = "127.0.0.1:6379";

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RedisArgs {
    /// Any node or Sentinel, as HOST:PORT, a socket's path or a redis:// or rediss:// URL (default: 127.0.0.1:6379)
    pub(crate) address: Option<String>,
    /// The address, as a flag
    #[arg(long, short = 'u', global = true, value_name = "ADDRESS")]
    #[arg(num_args = 0..=1)]
    pub(crate) redis: Option<Option<String>>,
    /// Port on 127.0.0.1, instead of an address
    #[arg(long, short, global = true)]
    pub(crate) port: Option<u16>,
    /// Database number (default: that of the URL, else 0)
    #[arg(long, short = 'n', global = true, value_name = "N")]
    pub(crate) db: Option<u32>,
    /// ACL user; the password defaults to $REDISCLI_AUTH
    #[arg(long, global = true, value_name = "NAME[:PASSWORD]")]
    pub(crate) user: Option<String>,
    /// File that contains the password
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) password_file: Option<String>,
    /// Use TLS, as rediss:// and any certificate option do
    #[arg(long, global = true)]
    pub(crate) tls: bool,
    /// CA certificate (PEM) for verifying the nodes (default: the system's)
    #[arg(long, global = true, value_name = "FILE", visible_alias = "cacert")]
    pub(crate) tls_ca: Option<String>,
    /// Client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", visible_alias = "cert")]
    pub(crate) tls_cert: Option<String>,
    /// Private key (PEM) for --tls-cert
    #[arg(long, global = true, value_name = "FILE", visible_alias = "key")]
    pub(crate) tls_key: Option<String>,
    /// Name that the nodes' certificates must have (default: each node's host)
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) sni: Option<String>,
    /// Name of the master, for a Sentinel that monitors several
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) master: Option<String>,
    /// Discovered nodes that also get the login, such as a primary's replicas, separated by commas
    #[arg(long, global = true, value_name = "ADDRESSES")]
    pub(crate) send_login_to: Option<String>,
    /// Node to read or change, as `members` lists it; lists also accept `all`
    #[arg(long, global = true, value_name = "ADDRESS")]
    pub(crate) node: Option<String>,
    /// Make a change without asking; needs an address
    #[arg(long, short, global = true)]
    pub(crate) yes: bool,
    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Option<RedisCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum RedisCommand {
    /// Show whether it can write, its problems and its nodes
    Status,
    /// Show its problems, and fail unless it can write
    Health,
    /// Watch its error counters for 3 seconds, show its problems, and fail if it has any
    Check,
    /// List the nodes with their roles, slots and lag
    #[command(visible_alias = "nodes")]
    Members(FilterArgs),
    /// Print a key's value: a string, or the items of a hash, list, set, sorted set or stream
    Get {
        #[command(flatten)]
        key: KeyArgs,
        /// Maximum number of items to print (default: 1000, with exit status 3 if there are more)
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    /// Show a key's type, length, memory, TTL, slot and consumer groups
    #[command(visible_aliases = ["ttl", "type"])]
    Describe(KeyArgs),
    /// List keys with their type, memory and TTL, with a paced SCAN
    #[command(visible_alias = "keys")]
    Scan(ScanArgs),
    /// Sum the keys and their memory by prefix
    Prefixes(UsageArgs),
    /// List the keys that use the most memory
    #[command(visible_alias = "memkeys")]
    Bigkeys(UsageArgs),
    /// List the most used keys; needs an LFU maxmemory-policy
    Hotkeys(UsageArgs),
    /// List slow commands, newest first
    Slowlog {
        #[command(flatten)]
        only: FilterArgs,
        #[command(flatten)]
        time: TimeArgs,
    },
    /// List the clients, by memory
    Clients(FilterArgs),
    /// List the calls, time and errors of each command
    #[command(visible_alias = "commandstats")]
    Commands(FilterArgs),
    /// Print INFO
    Info {
        /// Section or field, in which * matches any text (default: all)
        name: Option<String>,
    },
    /// Print or change settings
    #[command(subcommand)]
    Config(ConfigCommand),
    /// List the events of the latency monitor
    Latency(FilterArgs),
    /// List the Pub/Sub channels with their subscribers
    Channels(FilterArgs),
    /// List the ACL users with their rules
    Users(FilterArgs),
    /// List the logins and commands that were denied
    AclLog(FilterArgs),
    /// Measure the round trip of PING
    Ping {
        /// Number of requests, 10 ms apart
        #[arg(long, short, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
    },
    /// Print the commands that one node runs; this slows a busy server
    Monitor {
        /// Time after which to stop
        #[arg(long, default_value = "10s", value_parser = parse_seconds)]
        duration: Duration,
    },
    /// Write a string
    #[command(visible_alias = "set")]
    Put {
        #[command(flatten)]
        key: KeyArgs,
        /// Value to write (default: standard input)
        value: Option<String>,
        /// Time to live, such as 30s or 1h (default: the key's current one)
        #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
        ttl: Option<Duration>,
    },
    /// Delete a key
    #[command(visible_alias = "del")]
    Delete(KeyArgs),
    /// Delete the keys that match a pattern, after counting them
    DeleteMatching {
        /// Glob, such as 'session:*'
        pattern: String,
    },
    /// Set a key's TTL
    Expire {
        #[command(flatten)]
        key: KeyArgs,
        /// Time to live, such as 30s or 1h
        #[arg(value_parser = parse_seconds)]
        ttl: Duration,
    },
    /// Remove a key's TTL
    Persist(KeyArgs),
    /// Disconnect a client
    KillClient {
        /// Its ID or address, as `clients` lists them
        client: String,
    },
    /// Stop the script or function that blocks a node, unless it has written
    KillScript,
    /// Start a background save
    #[command(visible_alias = "bgsave")]
    Save,
    /// Start rewriting the append-only file
    RewriteAof,
    /// Clear the slow log
    ResetSlowlog,
    /// End a CLIENT PAUSE
    Unpause,
    /// Make a replica the primary, or have Sentinel replace its master
    Failover,
    /// Replace a node's data with a copy of another's, or make it a primary
    Replicaof {
        /// HOST:PORT, HOST PORT, or `no one`
        #[arg(required = true, num_args = 1..=2)]
        primary: Vec<String>,
    },
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print settings, with passwords redacted
    Get {
        /// Setting, in which * matches any text (default: all)
        name: Option<String>,
    },
    /// Change a setting of one node until it restarts
    Set {
        /// Setting to change
        name: String,
        /// Its new value
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Write a node's current settings to its configuration file
    Rewrite,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KeyArgs {
    /// Key name; a binary key as `scan` lists it, with \xNN
    pub(crate) key: String,
    /// Read and print keys and values in hexadecimal
    #[arg(long)]
    pub(crate) hex: bool,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ScanArgs {
    /// Glob, such as 'session:*' (default: all keys)
    pub(crate) glob: Option<String>,
    /// The glob, as a flag
    #[arg(long, value_name = "GLOB", conflicts_with = "glob")]
    pub(crate) pattern: Option<String>,
    /// Scan only keys with this prefix
    #[arg(long, conflicts_with_all = ["glob", "pattern"])]
    pub(crate) prefix: Option<String>,
    /// Scan only keys of this type
    #[arg(long = "type", value_name = "TYPE", value_parser = ["string", "hash", "list", "set", "zset", "stream"])]
    pub(crate) kind: Option<String>,
    /// Maximum number of keys to print (default: 1000, with exit status 3 if there are more)
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Print only the keys
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Print only the number of keys, regardless of --limit
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Read the prefix and print keys in hexadecimal
    #[arg(long)]
    pub(crate) hex: bool,
    #[command(flatten)]
    pub(crate) only: FilterArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct UsageArgs {
    /// Scan only keys with this prefix
    #[arg(default_value = "")]
    pub(crate) prefix: String,
    /// Character that ends a prefix
    #[arg(long, value_name = "CHARACTER", default_value_t = ':')]
    pub(crate) delimiter: char,
    /// Maximum number of rows to print, of at most 100 keys or 2000 prefixes (default: 20, with exit status 3 if there
    /// are more)
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Stop after about N keys, as Ctrl-C does (default: scan all)
    #[arg(long, value_name = "N")]
    pub(crate) sample: Option<u64>,
}
