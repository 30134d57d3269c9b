//! The names that other tools have taught, and the commands that they stand for.
//!
//! A phrase has the words after `qd`, with `|` between alternatives. A final `*` requires an operand, and leaves it in
//! place, as a flag does. The first phrase that matches wins.
//! The words after `...` in a command go after the user's arguments.

/// A phrase, and its command or advice.
pub(crate) type Shortcut = (&'static str, &'static str);

/// Shortcuts that run only if the whole command reads. Otherwise the error shows the command.
pub(crate) const READING: &[Shortcut] = &[
    ("ps|processes|process|procs|pgrep", "host processes"),
    ("pstree", "host processes --tree"),
    ("iotop", "host processes --sort=write_bytes_per_second"),
    ("htop|btop|atop|monitor|dashboard", "top"),
    ("diagnose|check|explain|debug|investigate *", "why"),
    (
        "findings|problems|issues|errors|alerts|health|check|diagnose",
        "host findings",
    ),
    ("report", "host report"),
    ("changes", "host changes"),
    ("status *", "why --passive"),
    ("status|overview|summary|info", "host --headless"),
    ("uptime", "top --limit=5"),
    ("free|mem|memory|cpu|load|vmstat|system|stats|metrics", "host system"),
    ("df|disk|filesystems|fs|mounts", "host filesystems"),
    ("iostat|disks|io", "host disks"),
    ("ss|netstat|sockets|connections|conns", "host sockets"),
    ("ports|port|listening|listeners", "host sockets -tul"),
    ("lsof -i", "host sockets --tcp --udp"),
    ("net|network|interfaces", "host interfaces"),
    ("cgroups", "host cgroups"),
    ("systemctl|service status", "status"),
    ("systemctl|service list-units|list|ls", "host units"),
    ("units|list-units|systemctl", "host units"),
    ("failed", "host units --failed"),
    ("services|service|svc --failed", "host units"),
    ("services|service|svc", "host services"),
    ("host status|overview|summary|info", "status"),
    ("host health|check", "host findings"),
    ("host mem|load|stats", "host system"),
    ("host ports", "ports"),
    ("host connections", "host sockets"),
    ("host uptime", "uptime"),
    ("host dmesg", "dmesg"),
    ("dmesg", "kernel ... --headless"),
    ("lsmod", "kernel modules"),
    ("log", "logs"),
    ("tail", "logs tail"),
    ("journalctl|journal|less", "logs show"),
    ("events|history|timeline", "records"),
    ("requests|http", "traffic"),
    ("profile|flamegraph", "probe profile"),
    ("trace", "probe"),
    ("execsnoop", "probe exec"),
    ("probe execsnoop", "probe exec"),
    ("opensnoop", "probe open"),
    ("probe opensnoop", "probe open"),
    ("tcpconnect|tcpaccept|tcplife", "probe tcp"),
    ("probe tcpconnect|tcpaccept|tcplife", "probe tcp"),
    ("biolatency|biosnoop", "probe block"),
    ("probe biolatency|biosnoop", "probe block"),
    ("killsnoop|sigsnoop", "probe signal"),
    ("probe killsnoop|sigsnoop", "probe signal"),
    ("docker|podman|containers", "container"),
    ("container container", "container"),
    ("container stats", "container ls --stats"),
    ("container image ls|list", "container images"),
    ("container volume ls|list", "container volumes"),
    ("container network ls|list", "container networks"),
    ("container system df", "container df"),
    ("images", "container images"),
    ("volumes", "container volumes"),
    ("inspect", "container inspect"),
    ("get sessions", "ls"),
    ("get processes", "ps"),
    ("get containers", "container ls"),
    ("get", "kube get"),
    ("describe", "kube describe"),
    ("pods", "kube get pods"),
    ("pod ls|list|ps", "kube get pods"),
    ("nodes", "kube get nodes"),
    ("deployments", "kube get deployments"),
    ("namespaces", "kube get namespaces"),
    ("top pods|pod", "kube top pods"),
    ("top nodes|node", "kube top nodes"),
    ("vms|guests", "vm ls --all"),
    ("vm status *", "vm inspect"),
    ("vm status", "vm ls --all"),
    ("virsh list", "vm ls ... --all"),
    ("virsh", "vm"),
    ("redis|redis-cli|valkey|valkey-cli", "kv redis"),
    ("kv redis client list", "kv redis clients"),
    ("kv redis slowlog get", "kv redis slowlog"),
    ("kv redis cluster nodes", "kv redis members"),
    ("kv redis dbsize", "kv redis status"),
    ("etcdctl|etcd", "kv ... --etcd"),
    ("kv endpoint", "kv"),
    ("hosts", "fleet hosts"),
    ("list|show *", ""),
    ("session|sessions *", ""),
    ("sessions|session|list", "ls"),
    ("panes", "action list-panes"),
    ("tabs|windows|list-windows", "action list-tabs"),
    ("actions", "action list-commands"),
    ("capture-pane", "action dump-screen"),
    ("version", "--version"),
    ("completion|completions", "setup --generate-completion"),
    ("config check|validate|path", "setup --check"),
    ("config show|dump|view|list", "setup --dump-effective"),
    ("config|keys|list-keys", "setup --dump-effective"),
    ("man|commands", "help"),
];

/// Shortcuts that mean exactly their command, and so may change something.
pub(crate) const EXACT: &[Shortcut] = &[
    ("new|new-session", "attach --create"),
    ("attach-session|at|reattach", "attach"),
    ("detach|detach-client", "action detach"),
    ("split|split-window|splitw", "action new-pane"),
    ("new-pane", "action new-pane"),
    ("new-window|neww", "action new-tab"),
    ("new-tab", "action new-tab"),
    ("rename-window|rename-tab", "action rename-tab"),
    ("rename-session", "action rename-session"),
    ("kill-server", "kill-all-sessions"),
    ("k8s|kubectl|kubernetes|k9s", "kube"),
];

/// The advice for a signal to a process.
pub(crate) const KILL_ADVICE: &str =
    "`qd kill` stops the sessions that `qd ls` lists. To signal a process, select it in `qd top` and press D";
const MANAGE_ADVICE: &str = "use `qd manage {} NAME` for a unit, container or other service";
const SERVICE_ADVICE: &str = "name the kind of thing: `qd container {} NAME`, `qd vm {} NAME`, or `systemctl {} NAME` \
    for a unit. `qd status NAME` shows its state, and `qd ls` the sessions";

/// Guesses that have several meanings or no command. `{}` is the phrase's last word.
pub(super) const ADVICE: &[Shortcut] = &[
    ("restart|reload", MANAGE_ADVICE),
    ("systemctl|service restart|reload", MANAGE_ADVICE),
    ("start|stop", SERVICE_ADVICE),
    ("systemctl|service start|stop", SERVICE_ADVICE),
    ("pkill|killall", KILL_ADVICE),
    (
        "rm|delete|remove",
        "name the kind of thing; see `qd container --help`, `qd kube --help` or, for sessions, `qd --help`",
    ),
    ("quit|exit", "`qd detach` leaves the session, which keeps running"),
    (
        "exec|shell|sh",
        "use `qd container exec NAME COMMAND`, `qd container shell NAME`, or `qd run -- COMMAND` for a new pane",
    ),
    ("scale|rollout|port-forward", "see `qd kube {} --help`"),
    (
        "ssh|connect",
        "use `qd attach ssh://HOST` for a session there, or `qd fleet` for many hosts",
    ),
    (
        "du|ncdu",
        "`qd df [PATH]` shows the space of file systems, and `qd findings` what fills one",
    ),
    (
        "lsof",
        "use `qd lsof -i :PORT` for sockets, `qd ps --sort fds` for counts, or `qd probe open` for files as they are opened",
    ),
    (
        "ip|ifconfig",
        "`qd host interfaces` shows the traffic and errors of interfaces",
    ),
    (
        "curl|ping|dig|nc|traceroute",
        "`qd why URL` or `qd why HOST:PORT` checks the name, the connection and the response",
    ),
    (
        "tcpdump|strace|perf",
        "use `qd traffic` for requests, `qd probe` for system events, or `qd probe profile` for CPU time",
    ),
    (
        "find",
        "use `qd search --files --glob PATTERN` for names, or `qd grep PATTERN` for contents",
    ),
    (
        "send-keys|send",
        "use `qd action write-chars TEXT`, then `qd action send-keys Enter`",
    ),
    (
        "tmux|screen|zellij",
        "qd has its own sessions: `qd new -s NAME`, `qd ls`, `qd attach NAME` and `qd detach`",
    ),
    (
        "record|bundle|export",
        "sessions are always recorded; `qd records --bundle FILE` saves that, and `qd report` prints a summary",
    ),
    (
        "theme|themes",
        "use `qd action theme-picker` or `qd action set-theme NAME`",
    ),
];

/// Names of reading subcommands. One that a command lacks stands for the first of its group that it has.
pub(super) const SYNONYMS: &[&str] = &[
    "ls|list|ps|scan|keys",
    "inspect|describe|show|info",
    "status|stat|stats|info",
    "logs|log|tail",
];
