//! The arguments of `qd host`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use qd_command::{Failure, filter::FilterArgs, time::TimeArgs};
use qd_pane::{Refused, view::refused};
use qd_watch_tables::TableKind;

/// A shorter interval would make the kernel's 10 ms ticks the main part of every rate.
const MIN_DURATION: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Without a command, this opens the host pane in a session. Elsewhere it prints the findings, a summary \
                  and the top processes, to which --filter, --since, --until, --sort and --tree then apply."
)]
pub(crate) struct HostArgs {
    #[command(subcommand)]
    pub(super) command: Option<HostCommand>,
    /// Print instead of opening a pane, even in a session
    #[arg(long, global = true)]
    pub(super) headless: bool,
    #[command(flatten)]
    pub(super) table: TableArgs,
    #[command(flatten)]
    pub(super) time: TimeArgs,
}

#[derive(Debug, Clone, Args)]
pub(super) struct TableArgs {
    /// Print JSON, with sizes in bytes, durations in seconds and null for unknown values
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
    /// Sort by these fields, amounts with the largest first; +FIELD is ascending and -FIELD descending
    #[arg(long, value_name = "FIELD", value_delimiter = ',', allow_hyphen_values = true)]
    pub(super) sort: Vec<String>,
    /// List processes or cgroups below their parents
    #[arg(long)]
    pub(super) tree: bool,
    /// Sample for this long, such as 10s; rates are averages over it (default: 4s to 10s for findings and services, otherwise 1s)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) duration: Option<Duration>,
}

impl TableArgs {
    /// Adds the flags that were given before the command.
    pub(super) fn merged(&self, outer: &Self) -> Self {
        Self {
            json: self.json || outer.json,
            filter: FilterArgs {
                filter: [&outer.filter.filter[..], &self.filter.filter].concat(),
                view: self.filter.view.clone().or_else(|| outer.filter.view.clone()),
                bounds: None,
            },
            sort: [&outer.sort[..], &self.sort].concat(),
            tree: self.tree || outer.tree,
            duration: self.duration.or(outer.duration),
        }
    }

    /// Returns the arguments with time bounds in their filter.
    pub(super) fn within(&self, time: &TimeArgs) -> Result<Self, Failure> {
        Ok(Self {
            filter: self.filter.within(time)?,
            ..self.clone()
        })
    }

    /// Returns whether a flag is set that has no meaning for a pane.
    pub(super) fn needs_output(&self) -> bool {
        self.json || self.tree || self.duration.is_some() || !self.sort.is_empty()
    }
}

fn parse_duration(text: &str) -> Result<Duration, Refused> {
    match qd_core::parse_duration(text) {
        Ok(duration) if duration < MIN_DURATION => Err("expected at least 100ms".into()),
        result => result.map_err(refused),
    }
}

#[derive(Debug, Clone, Args)]
#[command(mut_arg("tree", |arg| arg.hide(true)))]
pub(super) struct ChangesArgs {
    #[command(flatten)]
    pub(super) table: TableArgs,
    #[command(flatten)]
    pub(super) time: TimeArgs,
    /// Bundle or recording to read, at its last sample (default: this machine)
    #[arg(short, long, value_name = "FILE", conflicts_with = "duration")]
    pub(super) file: Option<PathBuf>,
    /// Show the redacted diff below each changed file of which an earlier version is known
    #[arg(long, conflicts_with = "file")]
    pub(super) diff: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct ReportArgs {
    /// Bundle, recording or output of `qd host facts` to read (default: this machine)
    #[arg(short, long, value_name = "FILE")]
    pub(super) file: Option<PathBuf>,
    /// Time in the file, such as 12:30 or 5m (before its end) (default: its last sample)
    #[arg(long, value_name = "TIME", requires = "file", allow_hyphen_values = true)]
    pub(super) at: Option<String>,
    /// Sample this machine for this long, such as 10s (default: 4s, or 10s if something fails or waits)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "file")]
    pub(super) duration: Option<Duration>,
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum HostCommand {
    #[command(flatten)]
    Table(TableCommand),
    /// Print what changed in the last 24 hours or --since a time: packages, files under /etc, starts, restarts, boots,
    /// logins and steps of the clock
    Changes(ChangesArgs),
    /// Print a redacted Markdown page for a ticket: the latest outage with its impact, cause and timeline, then the
    /// findings, changes, and what could not be seen; with --since or --until, the incidents in the logs and their timeline
    Report {
        #[command(flatten)]
        source: ReportArgs,
        /// File to write (default: standard output)
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        time: TimeArgs,
    },
    /// Print the facts behind the findings as redacted JSON, which `findings --file` diagnoses again
    Facts(ReportArgs),
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum TableCommand {
    /// Print the machine's problems, each with its culprit and evidence
    #[command(alias = "problems")]
    #[command(after_help = "The exit status is 3 if it lists no problem and one could be hidden. Otherwise it is 0.")]
    Findings {
        #[command(flatten)]
        table: TableArgs,
        #[command(flatten)]
        time: TimeArgs,
        /// Print findings as they begin and end, until interrupted or --duration has passed; JSON is one per line
        #[arg(short, long)]
        follow: bool,
        /// Bundle, recording or output of `qd host facts` to diagnose (default: this machine)
        #[arg(long, value_name = "FILE", conflicts_with_all = ["follow", "duration"])]
        file: Option<PathBuf>,
        /// Time in the file, such as 12:30 or 5m (before its end) (default: its last sample)
        #[arg(long, value_name = "TIME", requires = "file", allow_hyphen_values = true)]
        at: Option<String>,
    },
    /// Print the processes, by CPU use; --since and --until select by start time
    #[command(visible_alias = "ps", aliases = ["top", "procs"])]
    Processes {
        #[command(flatten)]
        table: TableArgs,
        #[command(flatten)]
        time: TimeArgs,
    },
    /// Print CPU, load, memory, swap, pressure and TCP figures
    #[command(aliases = ["cpu", "memory", "pressure", "free"])]
    System(TableArgs),
    /// Print the throughput and latency of block devices
    #[command(alias = "iostat")]
    Disks(TableArgs),
    /// Print the space and inodes of file systems, the fullest first
    #[command(visible_alias = "df", aliases = ["fs", "mounts"])]
    Filesystems(TableArgs),
    /// Print the traffic and errors of network interfaces
    #[command(aliases = ["net", "network"])]
    Interfaces(TableArgs),
    /// Print sockets with their queues and owners, listeners first
    #[command(visible_alias = "ss", alias = "netstat")]
    Sockets(TableArgs),
    /// Print the use and limits of cgroups
    Cgroups(TableArgs),
    /// Print systemd units, failed ones first
    Units(TableArgs),
    /// Print the services that run here and who connects to whom; none of them is contacted
    Services {
        #[command(flatten)]
        table: TableArgs,
        /// With --json, also print the services that no longer run, as the table and a filter on `failing` do
        #[arg(long)]
        all: bool,
    },
}

impl TableCommand {
    /// Returns the table, its flags, and `--since` and `--until` if its rows have a time.
    pub(super) fn parts(&self) -> (TableKind, &TableArgs, Option<&TimeArgs>) {
        match self {
            Self::Findings { table, time, .. } => (TableKind::Findings, table, Some(time)),
            Self::Processes { table, time } => (TableKind::Processes, table, Some(time)),
            Self::System(table) => (TableKind::System, table, None),
            Self::Disks(table) => (TableKind::Disks, table, None),
            Self::Filesystems(table) => (TableKind::Filesystems, table, None),
            Self::Interfaces(table) => (TableKind::Interfaces, table, None),
            Self::Sockets(table) => (TableKind::Sockets, table, None),
            Self::Cgroups(table) => (TableKind::Cgroups, table, None),
            Self::Units(table) => (TableKind::Units, table, None),
            Self::Services { table, .. } => (TableKind::Services, table, None),
        }
    }
}
