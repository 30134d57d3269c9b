//! The classification of every command. One that is missing here is refused by both guards, and fails a test.
//!
//! A command changes something if it alters a service, a store, a session or a file other than qd's own caches and
//! recordings, if it starts a server, or if it runs code that the caller chose.

use super::{Access, Output, Rule};

/// `--ssh-option` can name a `ProxyCommand`. A restored session starts its programs and stores again.
const ATTACH_CHANGES: &[&str] = &[
    "exclusive",
    "install",
    "install-from",
    "remote-qd",
    "restore",
    "ssh-option",
];
/// Scripts that a shell or a package reads.
const SETUP_SCRIPTS: &[&str] = &["generate-completion", "generate-man", "shell-integration"];

#[rustfmt::skip]
pub(super) const RULES: &[Rule] = &[
    // Sessions. One that starts under the guard enforces it itself, and any other is only watched.
    reads("", ". welcome replay hold server temporary-server").interactive(),
    reads("", "attach").interactive().changes_with(ATTACH_CHANGES),
    reads("", "watch").interactive().changes_with(&["remote-qd"]),
    reads("", "ls subscribe doctor manual handover-formats check-panes"),
    reads("", "setup").exact_with(SETUP_SCRIPTS),
    reads("", "records").changes_with(&["bundle"]).exact_with(&["bundle"]),
    // `crate::action` checks the action itself.
    reads("", "action"),
    changes("", "kill kill-all-sessions delete-session delete-all-sessions upgrade pipe run edit"),
    changes("", "options demo").interactive(),
    changes("", "bridge").exact(),
    reads("", "mcp").protocol(),

    // This machine.
    reads("", "why findings map top ps"),
    reads("", "compare").changes_with(&["install"]),
    reads("", "report").changes_with(&["output"]),
    reads("host", ". cgroups changes disks facts filesystems findings interfaces processes services sockets system units"),
    reads("host", "report").changes_with(&["output"]),
    reads("kernel", ". modules reports status"),
    // `test` runs the service's own program.
    changes("manage", "reload restart revert rollback switch-link test write-back"),
    changes("manage", "edit").interactive(),
    reads("", "traffic").changes_with(&["har"]),
    reads("probe", "block exec http open signal tcp").changes_with(&["command"]),
    reads("probe", "profile").changes_with(&["command", "output"]).exact_with(&["output"]),
    // An XDP program is attached to the interface, which can reset its link.
    changes("probe", "xdp"),
    changes("probe", "object").reads_with(&["list"]).exact(),

    // Other hosts.
    reads("fleet", ". differences findings hosts logs ping report search why").changes_with(&["install"]),
    reads("fleet", "search-locations"),
    changes("fleet", "run").reads_with(&["dry-run"]),
    changes("fleet", "shell").interactive(),
    reads("", "collector qd-askpass").protocol(),

    // Logs and files. The fronts refuse a VRL filter, `rg --pre`, a change of the index, and a fix.
    reads("logs", "errors fields list patterns query request show stats tail tap top"),
    changes("logs", "view"),
    // Loading a pipeline's configuration runs its secret backends, and VRL can send requests.
    changes("logs", "graph replay test validate vrl"),
    changes("logs", "run").exact(),
    reads("", "search rg grep egrep fgrep lint"),
    reads("", "diagnostics").changes_with(&["ruff"]),
    changes("", "build turbo").exact(),

    // Containers and clusters. The Kubernetes front checks kubectl's verbs, which are operands.
    reads("container", ". df images logs ls networks volumes"),
    reads("container", "inspect").exact_with(&["show-secrets"]),
    changes("container", "kill pause restart rm start stop unpause"),
    changes("container", "prune").reads_with(&["dry-run"]),
    changes("container", "exec monitor run shell").exact(),
    reads("image", ". ls"),
    changes("image", "pull rm unpack"),
    changes("", "oci").exact(),
    reads("", "kube").changes_with(&["if-cluster"]).exact_with(&["if-cluster"]),
    changes("pod", "node run"),

    // Virtual machines.
    reads("vm", "definition inspect logs ls metrics snapshot-list"),
    changes("vm", "api autostart kill pause reboot reset restart resume setmem setvcpus start stop"),
    changes("vm", "snapshot snapshot-create snapshot-delete snapshot-revert"),
    changes("vm", "console demo jail jailed linux restore run").interactive(),
    changes("", "firecracker").interactive(),

    // The proxy and Workers. `worker check` runs the script's top level.
    reads("proxy", "check endpoints routes stat tap top"),
    reads("proxy", "har").changes_with(&["output"]).exact(),
    changes("proxy", ". purge"),
    changes("worker", "check dev"),
    changes("worker d1", "execute"),
    changes("worker d1", "export").exact(),
    reads("worker d1 migrations", "list"),
    changes("worker d1 migrations", "apply create"),
    reads("worker kv key", "list"),
    reads("worker kv key", "get").exact(),
    changes("worker kv key", "delete put"),
    changes("worker kv bulk", "delete put"),
    reads("worker kv namespace", "list"),

    // Stores. A secret in hexadecimal would pass the redaction.
    reads("kv", "check health members regions status"),
    reads("kv", "get mvcc scan usage watch").exact_with(&["hex"]),
    reads("kv", "export").exact(),
    changes("kv", "bench cas compact defrag delete import put reclaim serve txn unsafe-recover unsafe-trust"),
    changes("kv", "add-learner add-peer merge move-leader move-peer node promote remove-node remove-peer split"),
    changes("kv", "transfer-leader"),
    reads("kv alarm", "list"),
    changes("kv alarm", "disarm"),
    reads("kv lease", "list timetolive"),
    changes("kv lease", "grant revoke"),
    reads("kv member", "list"),
    changes("kv member", "add promote remove"),
    reads("kv snapshot", "status"),
    changes("kv snapshot", "restore"),
    changes("kv snapshot", "save").exact(),
    reads("kv redis", ". acl-log bigkeys channels check clients commands health hotkeys info latency members"),
    reads("kv redis", "monitor ping prefixes slowlog status users"),
    reads("kv redis", "describe get scan").exact_with(&["hex"]),
    changes("kv redis", "delete delete-matching expire failover kill-client kill-script persist put replicaof"),
    changes("kv redis", "reset-slowlog rewrite-aof save unpause"),
    reads("kv redis config", "get"),
    changes("kv redis config", "rewrite set"),
    // No rule can tell which literals of a statement are secrets.
    reads("db", ". sessions").exact_with(&["literals"]),
    reads("db", "check deadlock replication statements tables"),
    changes("db", "cancel client terminate"),
];

const fn reads(parent: &'static str, names: &'static str) -> Rule {
    Rule {
        parent,
        names,
        access: Access::Read,
        output: Output::Redacted,
        changes_with: &[],
        reads_with: &[],
        exact_with: &[],
    }
}

const fn changes(parent: &'static str, names: &'static str) -> Rule {
    let mut rule = reads(parent, names);
    rule.access = Access::Change;
    rule
}

impl Rule {
    const fn exact(mut self) -> Self {
        self.output = Output::Exact;
        self
    }

    const fn interactive(mut self) -> Self {
        self.output = Output::Interactive;
        self
    }

    const fn protocol(mut self) -> Self {
        self.output = Output::Protocol;
        self
    }

    const fn changes_with(mut self, arguments: &'static [&'static str]) -> Self {
        self.changes_with = arguments;
        self
    }

    const fn reads_with(mut self, arguments: &'static [&'static str]) -> Self {
        self.reads_with = arguments;
        self
    }

    const fn exact_with(mut self, arguments: &'static [&'static str]) -> Self {
        self.exact_with = arguments;
        self
    }
}
