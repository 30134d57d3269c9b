//! Arguments of `qd worker`. They are spelled as in wrangler.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qd_command::{output::AlwaysJsonArgs, parse_millis};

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
    /// Read and write a project's local KV namespaces
    #[command(subcommand)]
    Kv(KvCommand),
    /// Query, migrate and export a project's local D1 databases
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
    /// Private networks, addresses or hosts that fetch and sockets may reach, separated by commas; repeatable
    #[arg(long, value_name = "TARGET")]
    pub(super) allow_fetch: Vec<String>,
    /// Project of another Worker that service bindings can call; repeatable
    #[arg(long, value_name = "PATH", value_hint = clap::ValueHint::AnyPath)]
    pub(super) service: Vec<PathBuf>,
    /// Fire the cron triggers of the Worker and of each --service, in UTC (default: they do not fire)
    #[arg(long)]
    pub(super) cron: bool,
    /// Run the scheduled handler for each request for /cdn-cgi/handler/scheduled?cron=EXPRESSION
    #[arg(long)]
    pub(super) test_scheduled: bool,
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
    /// Write a database to an SQL file that `execute --file` restores
    Export(ExportArgs),
    /// Create, list or apply the .sql files in a database's migrations directory
    #[command(subcommand)]
    Migrations(MigrationsCommand),
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum MigrationsCommand {
    /// Create an empty migration with the next number, and print its path
    Create {
        /// Binding or database_name
        database: String,
        /// Description, which becomes part of the file name
        message: String,
        #[command(flatten)]
        data: DataArgs,
    },
    /// List the migrations, and the time at which each was applied
    List(DatabaseArgs),
    /// Apply the pending migrations in order, each in one transaction
    Apply(DatabaseArgs),
}

#[derive(Debug, Clone, Args)]
pub(super) struct DatabaseArgs {
    /// Binding or database_name
    pub(super) database: String,
    #[command(flatten)]
    pub(super) data: DataArgs,
    /// Accepted for compatibility with wrangler; there is no prompt
    #[arg(short, long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct ExportArgs {
    /// Binding or database_name
    pub(super) database: String,
    /// File to write; it is replaced only when the export is complete
    #[arg(long, value_name = "FILE")]
    pub(super) output: PathBuf,
    /// Export only this table, with its indexes and triggers (default: everything); repeatable
    #[arg(long, value_name = "NAME")]
    pub(super) table: Vec<String>,
    /// Export only the rows
    #[arg(long, conflicts_with = "no_data")]
    pub(super) no_schema: bool,
    /// Export only the schema
    #[arg(long)]
    pub(super) no_data: bool,
    #[command(flatten)]
    pub(super) data: DataArgs,
    /// Accepted for compatibility with wrangler; there is no prompt
    #[arg(short = 'y', long)]
    skip_confirmation: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct DataArgs {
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
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum KvCommand {
    /// Write, read, list or delete keys
    #[command(subcommand)]
    Key(KeyCommand),
    /// Write or delete the keys of a JSON file, all or none
    #[command(subcommand)]
    Bulk(BulkCommand),
    /// List the project's namespaces
    #[command(subcommand)]
    Namespace(NamespaceCommand),
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum KeyCommand {
    /// Write a value, and replace the key's expiration and metadata
    Put(PutArgs),
    /// Print a value as it is stored; the exit status is 1 if the key is not found
    Get {
        /// Key to read
        key: String,
        /// Decode the value as UTF-8, and add a newline
        #[arg(long)]
        text: bool,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Print a JSON array of the keys, with their expiration and metadata
    List {
        /// List only the keys that start with this text (default: all)
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        #[command(flatten)]
        namespace: NamespaceArgs,
        #[command(flatten)]
        _json: AlwaysJsonArgs,
    },
    /// Delete a key if it exists
    Delete {
        /// Key to delete
        key: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct PutArgs {
    /// Key to write, of at most 512 bytes
    pub(super) key: String,
    /// Text to store
    #[arg(required_unless_present = "path", allow_negative_numbers = true)]
    pub(super) value: Option<String>,
    /// File to store instead of VALUE, of at most 25 MiB
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(super) path: Option<PathBuf>,
    /// Lifetime in seconds, at least 60 (default: unlimited)
    #[arg(long, value_name = "SECONDS")]
    pub(super) ttl: Option<i64>,
    /// Time at which the key expires, in Unix seconds (default: never); --ttl overrides it
    #[arg(long, value_name = "SECONDS")]
    pub(super) expiration: Option<i64>,
    /// JSON of at most 1,024 bytes to store with the key
    #[arg(long, value_name = "JSON")]
    pub(super) metadata: Option<String>,
    #[command(flatten)]
    pub(super) namespace: NamespaceArgs,
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum BulkCommand {
    /// Write the entries of a JSON file
    Put {
        /// JSON array of objects with key and value, and optionally base64, expiration, expiration_ttl and metadata
        file: PathBuf,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Delete the keys of a JSON file
    Delete {
        /// JSON array of keys, or of objects with a name, as `key list` prints them
        file: PathBuf,
        #[command(flatten)]
        namespace: NamespaceArgs,
        /// Accepted for compatibility with wrangler; there is no prompt
        #[arg(short = 'f', long = "force")]
        _force: bool,
    },
}

#[derive(Debug, Clone, Subcommand)]
pub(super) enum NamespaceCommand {
    /// Print a JSON array of the namespaces, each with its id and its binding as the title
    List {
        #[command(flatten)]
        data: DataArgs,
        #[command(flatten)]
        _json: AlwaysJsonArgs,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct NamespaceArgs {
    /// Binding of the namespace
    #[arg(long, value_name = "NAME", required_unless_present = "namespace_id")]
    pub(super) binding: Option<String>,
    /// ID of the namespace, as `namespace list` prints it, instead of --binding
    #[arg(long, value_name = "ID", conflicts_with = "binding")]
    pub(super) namespace_id: Option<String>,
    /// Accepted for compatibility with wrangler; the data is always that of `qd worker dev`
    #[arg(long)]
    preview: bool,
    #[command(flatten)]
    pub(super) data: DataArgs,
}
