//! Arguments of `qd worker`. They are spelled as in wrangler.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qd_command::parse_millis;

#[derive(Debug, Clone, Args)]
pub(crate) struct WorkerArgs {
    #[command(subcommand)]
    pub(super) command: WorkerCommand,
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum WorkerCommand {
    /// Serve a Worker, and reload it when its files change
    Dev(Box<DevArgs>),
    /// Bundle and load a Worker without serving it, and list its bindings
    Check(CheckArgs),
    /// Query and migrate a project's local D1 databases
    #[command(subcommand)]
    D1(D1Command),
}

#[derive(Debug, Clone, Args)]
pub(super) struct ProjectArgs {
    /// Script, .wasm component, project directory or wrangler file
    #[arg(default_value = ".", value_hint = clap::ValueHint::AnyPath)]
    pub(super) path: PathBuf,
    /// Wrangler file, instead of PATH
    #[arg(short, long, value_name = "FILE", conflicts_with = "path")]
    pub(super) config: Option<PathBuf>,
    /// Environment of the wrangler file (default: the top level)
    #[arg(short, long, value_name = "NAME")]
    pub(super) env: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct DevArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Address to listen on, such as 127.0.0.1:8787 or unix:/run/x.sock (port 0 picks a free port)
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["ip", "port"])]
    pub(super) listen: Option<String>,
    /// IP address to listen on (default: dev.ip of the wrangler file, else 127.0.0.1)
    #[arg(long, value_name = "ADDRESS")]
    pub(super) ip: Option<String>,
    /// Port to listen on (default: dev.port of the wrangler file, else 8787)
    #[arg(long)]
    pub(super) port: Option<u16>,
    /// Set a variable, overriding the project's; repeatable. Put secrets in .dev.vars instead
    #[arg(long, value_name = "NAME:VALUE")]
    pub(super) var: Vec<String>,
    /// Private networks, addresses or hosts that fetch may reach, separated by commas (default: none); repeatable
    #[arg(long, value_name = "TARGET")]
    pub(super) allow_fetch: Vec<String>,
    /// Upstream that receives a fetch of the request's own origin, such as 127.0.0.1:3000 (default: none)
    #[arg(long, value_name = "ADDRESS")]
    pub(super) origin: Option<String>,
    /// CPU time per request, in milliseconds or with a unit (default: limits.cpu_ms of the wrangler file, else 1s)
    #[arg(long, value_name = "MS", value_parser = parse_millis)]
    pub(super) cpu_limit: Option<u64>,
    /// Memory of the Worker, with a unit (default: 128MiB)
    #[arg(long, value_name = "SIZE")]
    pub(super) memory_limit: Option<qd_core::Bytes>,
    /// Directory for KV and D1 data (default: .qd/state in the project)
    #[arg(long, value_name = "DIR")]
    pub(super) persist_to: Option<PathBuf>,
    /// Do not print a line for each request
    #[arg(short, long)]
    pub(super) quiet: bool,
    /// Print JSON lines; implies --headless
    #[arg(long)]
    pub(super) json: bool,
    /// Run in the foreground instead of a pane, even inside a session
    #[arg(long)]
    pub(super) headless: bool,
    /// Side of the focused pane on which to open the new one
    #[arg(short, long, value_name = "left|right|up|down")]
    pub(super) direction: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct CheckArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum D1Command {
    /// Run SQL in one transaction, and print the rows
    Execute {
        #[command(flatten)]
        database: DatabaseArgs,
        /// SQL statements to run
        #[arg(
            long,
            value_name = "SQL",
            allow_hyphen_values = true,
            required_unless_present = "file"
        )]
        command: Option<String>,
        /// File of SQL statements to run
        #[arg(long, conflicts_with = "command")]
        file: Option<PathBuf>,
    },
    /// List or apply the .sql files in a database's migrations directory
    #[command(subcommand)]
    Migrations(MigrationsCommand),
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum MigrationsCommand {
    /// List the migrations, and the time at which each was applied
    List(DatabaseArgs),
    /// Apply the pending migrations in order, each in one transaction
    Apply(DatabaseArgs),
}

#[derive(Debug, Clone, Args)]
pub(super) struct DatabaseArgs {
    /// Binding or database_name
    pub(super) database: String,
    /// Wrangler file or project directory
    #[arg(short, long, value_name = "PATH", default_value = ".")]
    pub(super) config: PathBuf,
    /// Environment of the wrangler file (default: the top level)
    #[arg(short, long, value_name = "NAME")]
    pub(super) env: Option<String>,
    /// Directory for KV and D1 data (default: .qd/state in the project)
    #[arg(long, value_name = "DIR")]
    pub(super) persist_to: Option<PathBuf>,
    /// Accepted for compatibility with wrangler; the data is always local
    #[arg(long)]
    local: bool,
    /// Accepted for compatibility with wrangler; there is no prompt
    #[arg(short, long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}
