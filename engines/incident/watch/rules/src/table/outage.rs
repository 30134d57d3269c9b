//! The rules for outages.

use std::time::Duration;

use qd_core::Severity::{Error, Info};
use qd_diagnosis::Rule;

use super::{DEFAULTS, HostRule};

/// For conditions whose evidence already spans some seconds.
const AT_ONCE: HostRule = HostRule {
    unit: "cases",
    onset: Duration::ZERO,
    ..DEFAULTS
};

pub(crate) static LOG_ERRORS: HostRule = HostRule {
    id: &Rule::LogErrors,
    description: "A program logs the same error repeatedly, and more often than it used to",
    threshold: 5.0,
    release: 3.0,
    unit: "per minute",
    advice: "The lines before the first of these errors often have the cause.",
    ..AT_ONCE
};

pub(crate) static FAILED_CALLS: HostRule = HostRule {
    id: &Rule::FailedCalls,
    description: "The same system call of a program fails repeatedly",
    advice: "Check the address or path of each attempt.",
    ..AT_ONCE
};

pub(crate) static NO_LISTENER: HostRule = HostRule {
    id: &Rule::NoListener,
    description: "A program connects to a local address on which nothing listens",
    advice: "Start the server, or make its address and the client's configuration agree.",
    ..AT_ONCE
};

pub(crate) static CONNECT_FAILURE: HostRule = HostRule {
    id: &Rule::ConnectFailure,
    description: "Connections to an address are dropped or rejected, or have no route",
    advice: "Check the firewall (`nft list ruleset`, `iptables-save`) and the other host.",
    onset: Duration::from_millis(4500),
    ..AT_ONCE
};

pub(crate) static PORT_IN_USE: HostRule = HostRule {
    id: &Rule::PortInUse,
    description: "A program cannot listen, because another one has its port",
    advice: "Stop the process that holds the port, or give one of them another port.",
    ..AT_ONCE
};

pub(crate) static PORTS_EXHAUSTED: HostRule = HostRule {
    id: &Rule::PortsExhausted,
    description: "A program cannot connect, because no local port is free",
    advice: "Reuse or close connections, or widen net.ipv4.ip_local_port_range.",
    ..AT_ONCE
};

pub(crate) static DNS_FAILURE: HostRule = HostRule {
    id: &Rule::DnsFailure,
    description: "A program cannot resolve a host name",
    advice: "Check the name, and query each server of resolv.conf with `dig @SERVER NAME`.",
    ..AT_ONCE
};

pub(crate) static ACCESS_DENIED: HostRule = HostRule {
    id: &Rule::AccessDenied,
    description: "The owner and mode of a path keep a program from using it",
    advice: "Correct the owner or mode.",
    ..AT_ONCE
};

pub(crate) static UNRESPONSIVE_SERVER: HostRule = HostRule {
    id: &Rule::UnresponsiveServer,
    description: "A server leaves requests unread, or its clients time out",
    threshold: 3.0,
    release: 1.0,
    unit: "requests",
    advice: "Check where its threads wait, and take a stack dump before you restart it.",
    ..AT_ONCE
};

pub(crate) static UNCLOSED_SOCKETS: HostRule = HostRule {
    id: &Rule::UnclosedSockets,
    description: "A process keeps connections open that the peer has closed",
    threshold: 50.0,
    release: 30.0,
    unit: "sockets",
    advice: "The program does not call close. A restart frees them; at its descriptor limit it stops accepting.",
    ..AT_ONCE
};

pub(crate) static STOPPED_PROCESS: HostRule = HostRule {
    id: &Rule::StoppedProcess,
    description: "A server or background process is stopped by a signal or a debugger",
    unit: "processes",
    clear: Duration::from_secs(2),
    advice: "SIGCONT resumes it, unless a debugger holds it.",
    ..DEFAULTS
};

pub(crate) static ZOMBIES: HostRule = HostRule {
    id: &Rule::Zombies,
    description: "A parent does not wait for its ended children",
    threshold: 25.0,
    release: 15.0,
    unit: "processes",
    advice: "Each zombie holds a pid until its parent calls wait or ends. In a container, run an init as pid 1.",
    ..DEFAULTS
};

pub(crate) static LOCK_WAIT: HostRule = HostRule {
    id: &Rule::LockWait,
    description: "Processes wait for a file lock, or database sessions for a lock",
    threshold: 3.5,
    release: 0.0,
    unit: "s",
    advice: "Find out why the holder does not finish.",
    ..AT_ONCE
};

pub(crate) static DEADLOCK: HostRule = HostRule {
    id: &Rule::Deadlock,
    description: "Processes wait for each other's file locks",
    severity: Error,
    advice: "End one of them, and make all take the locks in the same order.",
    ..AT_ONCE
};

pub(crate) static IDLE_TRANSACTION: HostRule = HostRule {
    id: &Rule::IdleTransaction,
    description: "A PostgreSQL session stays idle inside a transaction",
    severity: Info,
    threshold: 8.0,
    release: 8.0,
    unit: "s",
    advice: "It keeps its locks and holds back vacuum. Fix the client, or set idle_in_transaction_session_timeout.",
    ..AT_ONCE
};

pub(crate) static BLOCKED_OUTPUT: HostRule = HostRule {
    id: &Rule::BlockedOutput,
    description: "A background process waits to write to a full pipe whose reader is idle",
    unit: "processes",
    advice: "Resume or restart the reader. A parent that captures output must read it.",
    ..DEFAULTS
};

pub(crate) static CERTIFICATE: HostRule = HostRule {
    id: &Rule::Certificate,
    description: "A server's certificate has expired, expires soon or is not valid yet",
    threshold: 14.0,
    release: 14.0,
    unit: "days",
    advice: "Check the clock, renew the certificate, and reload the server.",
    ..AT_ONCE
};

pub(crate) static REPLACED_PROGRAM: HostRule = HostRule {
    id: &Rule::ReplacedProgram,
    description: "A server still runs a program or library that has been replaced or deleted",
    severity: Info,
    advice: "Restart it to run the new version.",
    ..AT_ONCE
};

pub(crate) static KERNEL_ERROR: HostRule = HostRule {
    id: &Rule::KernelError,
    description: "The kernel reported failing hardware, a file-system error or a full table in the last ten minutes",
    advice: "The first report usually names the device or table.",
    ..AT_ONCE
};
