//! `qd probe`.

mod common;
mod events;
mod http;
mod profile;
mod session;
mod writer;

use qd_command::{Cli, Failure, FlagMeaning::Foreign, ShortFlag};
use qd_probe::{block, exec, open, signal, tcp};

use events::EventArgs;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ProbeArgs {
    #[command(subcommand)]
    probe: ProbeCommand,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum ProbeCommand {
    /// Trace executed programs with their arguments, failed executions, and exits
    Exec(EventArgs),
    /// Trace the files that processes open, with flags and results
    Open(EventArgs),
    /// Trace TCP connections: connect, accept and close, with bytes and duration
    Tcp(EventArgs),
    /// Trace the signals that processes send and receive, and OOM kills
    Signal(EventArgs),
    /// Measure the latency of each disk, every second and as a histogram
    Block(EventArgs),
    /// Sample stacks on the CPU, for a flame graph
    Profile(profile::ProfileArgs),
    /// Show the HTTP, gRPC, PostgreSQL, MySQL and Redis requests of a running process, without restarting it
    Http(http::HttpArgs),
    /// Log the packets that a network interface receives
    Xdp(events::XdpArgs),
    /// List or attach your own eBPF object, and print its maps, events and aya-log messages
    Object(events::ObjectArgs),
}

#[derive(clap::Subcommand)]
pub(crate) enum ProbeCommands {
    /// Trace running processes with eBPF: programs, files, connections, signals, disks, CPU, HTTP and packets
    Probe(Box<ProbeArgs>),
}

impl qd_command::Command for ProbeCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[
        ("probe signal", 's', Foreign("killsnoop's --signal")),
        ("probe tcp", 's', Foreign("tcplife's --csv")),
    ];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Probe(args) = &self;
        // Otherwise the probe would keep the 18 MiB that loading its program frees.
        qd_os::memory::limit_retention();
        match &args.probe {
            ProbeCommand::Exec(args) => events::run(cli, args, exec::KIND, exec::start),
            ProbeCommand::Open(args) => events::run(cli, args, open::KIND, open::start),
            ProbeCommand::Tcp(args) => events::run(cli, args, tcp::KIND, tcp::start),
            ProbeCommand::Signal(args) => events::run(cli, args, signal::KIND, signal::start),
            ProbeCommand::Block(args) => events::run(cli, args, block::KIND, block::start),
            ProbeCommand::Profile(args) => profile::run(cli, args),
            ProbeCommand::Http(args) => http::run(cli, args),
            ProbeCommand::Xdp(args) => events::run_xdp(cli, args),
            ProbeCommand::Object(args) => events::run_object(cli, args),
        }
    }
}
