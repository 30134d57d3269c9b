//! What the list of stores tells about each before it is opened.

use qd_pane::choice::{Launch, Target};

type Contents = &'static [(&'static str, &'static str)];

const WRITES: (&str, &str) = ("W", "enables writes; until then nothing is changed");
const KEYS: (&str, &str) = ("2 Keys", "keys and their values");
const LEASES: (&str, &str) = ("4 Leases", "leases, and when they expire");
const EVENTS: (&str, &str) = ("5 Events", "changes as they happen");
const USAGE: (&str, &str) = ("6 Usage", "the prefixes that take the space");
const CLUSTER: (&str, &str) = ("1 Cluster", "whether it can write, why not, and which node leads");
const REGIONS: (&str, &str) = ("3 Regions", "the ranges of keys, and their leaders");

const REDIS: Contents = &[
    ("1 Nodes", "whether it can write, why not, and the errors of clients"),
    KEYS,
    ("3 Prefixes", "what fills the memory; 4 lists the biggest keys"),
    ("5 Slowlog", "slow commands; 6 lists the clients, 7 all commands"),
    ("8 Info", "its statistics; 9 shows its configuration"),
    WRITES,
];
const ETCD: Contents = &[
    CLUSTER,
    KEYS,
    ("3 Errors", "the requests that it has refused"),
    LEASES,
    EVENTS,
    USAGE,
    WRITES,
];
const TIKV: Contents = &[CLUSTER, KEYS, REGIONS, USAGE, WRITES];
const OWN: Contents = &[
    CLUSTER,
    KEYS,
    REGIONS,
    EVENTS,
    ("D", "kills the selected node, to watch the others take over"),
    ("qd kv put", "writes a key from any shell of this session"),
];
const DATABASE: Contents = &[
    ("1 Sessions", "who is connected, by service, and who holds which lock"),
    ("2 Statements", "the statements that take the time"),
    ("3 Replication", "its role, and the lag of its replicas"),
    ("4 Tables", "their sizes, growth and scans"),
    ("D", "ends a session after a question; all else only reads"),
];
const PGBOUNCER: Contents = &[
    ("1 Sessions", "its clients, by service"),
    ("2 Pools", "its pools, and how long clients wait for a connection"),
];

/// Returns the views and keys of the store that a row opens.
pub(super) fn contents(target: &Target) -> Contents {
    let protocol = match &target.launch {
        Launch::Options(options) => ["etcd", "pd", "redis"]
            .into_iter()
            .find(|name| options.contains_key(*name)),
        Launch::Form(template, _) => Some(*template),
        Launch::Pane(_) if target.facts.iter().any(|(_, value)| value == "PgBouncer") => return PGBOUNCER,
        Launch::Pane(spec) => Some(spec.kind.as_str()),
        Launch::Configured if target.name == "sample" => return OWN,
        _ => None,
    };
    match protocol {
        Some("redis") => REDIS,
        Some("db") => DATABASE,
        Some("etcd") => ETCD,
        Some("pd" | "tikv") => TIKV,
        _ => &[],
    }
}
