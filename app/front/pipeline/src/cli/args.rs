//! Arguments of the pipeline's commands of `qd logs`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use qd_command::{filter::FilterArgs, output::AlwaysJsonArgs, parse_millis, parse_seconds};

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LogsCommand {
    /// Run a pipeline from Vector's configuration files.
    Run(RunArgs),
    /// Validate configuration files without running them
    Validate(ValidateArgs),
    /// Resend the events that receivers rejected (dead letters)
    Replay(ReplayArgs),
    /// Run the unit tests in configuration files.
    Test(ConfigArgs),
    /// Evaluate VRL interactively, or run a VRL program on events
    Vrl(VrlArgs),
    /// Stream events from a running pipeline
    Tap(TapArgs),
    /// Show live metrics for the components of a running pipeline
    Top(TopArgs),
    /// Print the topology of a pipeline.
    Graph(GraphArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ConfigArgs {
    /// Configuration files or glob patterns; the extension selects the format (default: /etc/vector/vector.yaml)
    #[arg(short, long, value_name = "FILE", value_delimiter = ',')]
    pub(crate) config: Vec<PathBuf>,
    /// Configuration files, as with --config
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Configuration file to read as TOML, regardless of its extension
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    pub(crate) config_toml: Vec<PathBuf>,
    /// Configuration file to read as YAML, regardless of its extension
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    pub(crate) config_yaml: Vec<PathBuf>,
    /// Configuration file to read as JSON, regardless of its extension
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    pub(crate) config_json: Vec<PathBuf>,
    /// Directory of configuration files; its subdirectories hold one component per file
    #[arg(short = 'C', long, value_name = "DIR", value_delimiter = ',')]
    pub(crate) config_dir: Vec<PathBuf>,
    /// Expand environment variables in the configuration; anyone who can set one can then change the pipeline
    #[arg(long)]
    pub(crate) dangerously_allow_env_var_interpolation: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Reload the configuration when one of its files changes
    #[arg(short, long)]
    pub(crate) watch_config: bool,
    /// Refuse to start when a health check fails.
    #[arg(long)]
    pub(crate) require_healthy: bool,
    /// Time allowed for sinks to flush after SIGTERM or SIGINT, in seconds or with a unit
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = parse_seconds)]
    pub(crate) graceful_shutdown_limit_secs: Duration,
    /// Pipeline name for `tap` and `top` (default: the process ID)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Log only warnings and errors; repeat to log only errors
    #[arg(short, long, action = clap::ArgAction::Count)]
    pub(crate) quiet: u8,
    /// Log debug messages; repeat to log trace messages
    #[arg(short, long, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TapArgs {
    /// Components or outputs (`id`, `id.port`) to tap; `*` and `?` are wildcards (default: all)
    pub(crate) patterns: Vec<String>,
    /// Components whose output to tap
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    pub(crate) outputs_of: Vec<String>,
    /// Components whose input to tap
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    pub(crate) inputs_of: Vec<String>,
    /// Pipeline name (default: the only running pipeline)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Maximum number of events per interval
    #[arg(short, long, default_value_t = 100)]
    pub(crate) limit: usize,
    /// Sampling interval, in milliseconds or with a unit
    #[arg(short, long, value_name = "MS", default_value_t = 500, value_parser = parse_millis)]
    pub(crate) interval: u64,
    /// Include the output that each event came from
    #[arg(short, long)]
    pub(crate) meta: bool,
    /// Do not report the number of skipped events
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    #[command(flatten)]
    _json: AlwaysJsonArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TopArgs {
    /// Pipeline name (default: the only running pipeline)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Refresh interval, in milliseconds or with a unit
    #[arg(short, long, value_name = "MS", default_value_t = 1000, value_parser = parse_millis)]
    pub(crate) interval: u64,
    /// Print one JSON object per refresh
    #[arg(long)]
    pub(crate) json: bool,
    /// Print one snapshot and exit
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ValidateArgs {
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Treat warnings as errors
    #[arg(short, long)]
    pub(crate) deny_warnings: bool,
    /// Do not build sources and sinks, which opens files and binds ports. VRL programs are still compiled
    #[arg(long)]
    pub(crate) no_environment: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Replay only these sinks (default: all)
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    pub(crate) sink: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum GraphFormat {
    /// Graphviz.
    Dot,
    /// Mermaid.
    Mermaid,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct GraphArgs {
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = GraphFormat::Dot)]
    pub(crate) format: GraphFormat,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct VrlArgs {
    /// VRL program (default: evaluate each line of standard input)
    pub(crate) program: Option<String>,
    /// Read the program from a file
    #[arg(short, long, value_name = "FILE", conflicts_with = "program")]
    pub(crate) file: Option<PathBuf>,
    /// File of input events, one JSON object per line (default: one empty event)
    #[arg(short, long, value_name = "FILE")]
    pub(crate) input: Option<PathBuf>,
    /// Print the modified event instead of the program's result
    #[arg(short = 'o', long)]
    pub(crate) print_object: bool,
    /// Time zone for timestamps that have none, such as Europe/Berlin
    #[arg(long, value_name = "ZONE")]
    pub(crate) timezone: Option<String>,
}
