//! Arguments of `qd logs`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};

use crate::{
    cli::{parse_millis, parse_seconds},
    filter::FilterArgs,
    output::AlwaysJsonArgs,
    time::{TimeArg, TimeArgs, TimeParser},
};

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
    /// Open log files in a pane of the session; `-` reads standard input.
    View(ViewArgs),
    /// Filter, count and query log files, and print the result
    Query(QueryArgs),
    /// Group the entries of log files into patterns, with counts and trends
    Patterns(PatternsArgs),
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

/// Overrides for log format detection.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Reading")]
pub(crate) struct ReadingArgs {
    /// Time zone for timestamps that have none, such as Europe/Berlin or +02:00 (default: the local zone)
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    timezone: Option<String>,
    /// Order of dates such as 03/04/26: dmy, mdy or ymd (default: detected)
    #[arg(long, value_name = "ORDER")]
    date_order: Option<String>,
    /// Encoding of the files, such as windows-1251 or shift_jis (default: UTF-8 or UTF-16)
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// A format from the configuration, or `plain` to make each line an entry (default: detected)
    #[arg(long, value_name = "NAME")]
    format: Option<String>,
}

impl ReadingArgs {
    /// Returns the value for one of the keys of a source's settings.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        match key {
            "timezone" => self.timezone.as_deref(),
            "date_order" => self.date_order.as_deref(),
            "encoding" => self.encoding.as_deref(),
            "format" => self.format.as_deref(),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ViewArgs {
    /// Files, directories, `-`, `container://name`, `docker://name`, `kube://namespace/pod[/container]`,
    /// `journal://[unit]` or `ssh://host/path` (default: this host's logs)
    pub(crate) paths: Vec<String>,
    /// Show only entries that match this filter; repeatable
    #[arg(short, long, value_name = "FILTER", allow_hyphen_values = true)]
    pub(crate) filter: Vec<String>,
    #[command(flatten)]
    pub(crate) time: TimeArgs,
    /// Apply a saved view
    #[arg(long, value_name = "NAME")]
    pub(crate) view: Option<String>,
    /// Side of the focused pane on which to open the new one
    #[arg(short, long, value_name = "left|right|up|down")]
    pub(crate) direction: Option<String>,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Original lines, or aligned columns for counts and SQL
    Text,
    /// One JSON object per line
    Json,
    /// Comma-separated values with a header.
    Csv,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct InputArgs {
    /// Files, directories, `docker://name`, `journal://[unit]` or `ssh://host/path`; `-` reads standard input
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Keep only entries that match this filter, or a VRL condition after `vrl:`; repeatable
    #[arg(short, long, value_name = "FILTER", allow_hyphen_values = true)]
    pub(crate) filter: Vec<String>,
    /// Exclude entries that match this filter; repeatable
    #[arg(short = 'F', long, value_name = "FILTER")]
    pub(crate) filter_out: Vec<String>,
    /// Minimum log level, such as warn (default: all levels)
    // The help omits a flag whose letter and position equal another's, here those of the global `--layout`.
    #[arg(short, long, value_name = "LEVEL", display_order = 3)]
    pub(crate) level: Option<String>,
    #[command(flatten)]
    pub(crate) time: TimeArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PatternsArgs {
    #[command(flatten)]
    pub(crate) input: InputArgs,
    /// Mark patterns that are new or rising since this time, such as 15m or 12:30 (default: the last quarter of the
    /// entries' time span, at most an hour)
    #[arg(long, value_name = "TIME", value_parser = TimeParser, allow_hyphen_values = true)]
    pub(crate) new_since: Option<TimeArg>,
    /// Print only new and rising patterns
    #[arg(long)]
    pub(crate) changed: bool,
    /// Maximum number of patterns, most frequent first (0 prints all)
    #[arg(short = 'n', long, value_name = "N", default_value_t = 0)]
    pub(crate) limit: usize,
    /// Print one JSON object per pattern, with an example and a filter for its entries
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) input: InputArgs,
    /// Count entries grouped by these fields, which may include `level`, `source` and `format`
    #[arg(short, long, value_name = "FIELD", value_delimiter = ',')]
    pub(crate) by: Vec<String>,
    /// Count entries in time buckets of this length, such as 1m
    #[arg(long, value_name = "DURATION")]
    pub(crate) bucket: Option<String>,
    /// Print the number of matching entries
    #[arg(long)]
    pub(crate) count: bool,
    /// SQL query on the table `log` (columns: line, time, level, source, body, fields, and one per field)
    #[arg(long, value_name = "STATEMENT", conflicts_with_all = ["by", "bucket", "count"])]
    pub(crate) sql: Option<String>,
    /// Maximum number of results (0 prints all)
    #[arg(short = 'n', long, value_name = "N", default_value_t = 0)]
    pub(crate) limit: usize,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Text, default_value_if("json", "true", "json"))]
    pub(crate) output: OutputFormat,
    /// Print one JSON object per line, as --output json does
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
}
