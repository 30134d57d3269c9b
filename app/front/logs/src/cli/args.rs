//! Arguments of the viewer's commands of `qd logs`.

use clap::{Args, Subcommand, ValueEnum};
use qd_command::time::TimeArgs;

use crate::services::Operands;

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LogsCommand {
    /// Show files, units, containers or programs full screen, or print them to a pipe; `show` may be left out
    Show(super::show_args::ShowArgs),
    /// Print the last entries of files, units, containers or programs
    Tail(super::show_args::ShowArgs),
    /// List this machine's services with their rates of errors, the worst first
    #[command(alias = "ls", alias = "services")]
    List(super::list::ListArgs),
    /// Open log files in a pane of the session; `-` reads standard input.
    View(ViewArgs),
    /// Filter, count and query log files, and print the result
    Query(QueryArgs),
    /// Print the entries of one request from several logs, with the gaps between them
    Request(super::request::RequestArgs),
    /// Show counts, rates and percentiles of log entries by field, pattern or time
    Stats(super::stats::StatsArgs),
    /// List the fields of log entries, with their types and usual values
    Fields(super::fields::FieldsArgs),
    /// Group the entries of log files into patterns, with counts and trends
    Patterns(PatternsArgs),
    /// Group exceptions by type, root cause and top frame, and other errors by pattern
    Errors(ErrorsArgs),
}

/// Overrides for log format detection.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Reading")]
pub(crate) struct ReadingArgs {
    /// Time zone for timestamps that have none, such as Europe/Berlin or +02:00 (default: the local zone)
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    timezone: Option<String>,
    /// Order of dates such as 03/04/26: dmy, mdy or ymd (default: detected)
    #[arg(long, value_name = "ORDER")]
    date_order: Option<String>,
    /// Encoding of the files, such as windows-1252, shift_jis or utf-16le; a byte order mark wins (default: UTF-8)
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// A regex with named groups, nginx's log_format, Apache's LogFormat, a format from the configuration, `csv`, or
    /// `plain` to make each line an entry (default: detected)
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    #[arg(help = r"Add the named groups of a regex as fields, such as 'after (?<wait>\S+)'; repeatable")]
    extract: Vec<String>,
}

impl ReadingArgs {
    /// Compiles the patterns of `--extract`.
    pub(crate) fn extractors(&self) -> Result<Vec<qd_logs_view::Extractor>, qd_command::Failure> {
        let compiled = self.extract.iter().map(|pattern| qd_logs_view::Extractor::new(pattern));
        compiled.collect::<Result<_, _>>().map_err(qd_command::Failure::usage)
    }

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
    /// Files, directories, names of services, `-`, `container://name`, `docker://name`,
    /// `kube://namespace/pod[/container]`, `journal://[unit]`, `ssh://host/path`, `opensearch://host/index` or
    /// `elasticsearch://host/index` (default: this host's logs)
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

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Original lines, or aligned columns for counts and SQL
    #[default]
    Text,
    /// One JSON object per line
    Json,
    /// Comma-separated values with a header.
    Csv,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct InputArgs {
    /// Files, directories, names of services, `container://name`, `docker://name`, `journal://[unit]`,
    /// `ssh://host/path`, `opensearch://host/index` or `elasticsearch://host/index`; `-` reads standard input
    #[arg(required_unless_present = "filter")]
    pub(crate) paths: Vec<String>,
    /// Keep only entries that match this filter, such as `status:5xx duration:>1s agent:*bot* -healthz`, or a VRL
    /// condition after `vrl:`; repeatable. `qd logs fields` lists a log's fields
    #[arg(short, long, value_name = "FILTER", allow_hyphen_values = true)]
    pub(crate) filter: Vec<String>,
    /// Exclude entries that match this filter; repeatable
    #[arg(short = 'F', long, value_name = "FILTER")]
    pub(crate) filter_out: Vec<String>,
    /// Keep only entries with a line that matches this regular expression; case matters only if it has a capital
    #[arg(short, long, value_name = "REGEX", allow_hyphen_values = true)]
    pub(crate) grep: Option<String>,
    /// Minimum log level, such as warn (default: all levels)
    // The help omits a flag whose letter and position equal another's, here those of the global `--layout`.
    #[arg(short, long, value_name = "LEVEL", display_order = 3)]
    pub(crate) level: Option<String>,
    #[command(flatten)]
    pub(crate) time: TimeArgs,
    /// Read the file with the name and the settings of this path. `qd mcp` passes a log as a descriptor
    #[arg(long, hide = true, value_name = "PATH")]
    pub(crate) original_path: Option<String>,
    /// Read the logs as those of a service, with their rotated files. `qd mcp` looks up a service itself
    #[arg(long, hide = true, conflicts_with = "original_path")]
    pub(crate) as_service: bool,
    /// The meaning of `paths`, if they have been looked up already.
    #[arg(skip)]
    pub(crate) operands: Option<Operands>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PatternsArgs {
    #[command(flatten)]
    pub(crate) input: InputArgs,
    /// Mark patterns that are new or rising since a time such as 15m, since `deploy` (the last one that the log
    /// announces), or since a path such as /srv/shop/current changed (default: the last quarter of the entries' time
    /// span, at most an hour)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) new_since: Option<String>,
    /// Print only new and rising patterns and exceptions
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
pub(crate) struct ErrorsArgs {
    #[command(flatten)]
    pub(crate) input: InputArgs,
    /// Mark errors that are new or rising since a time such as 15m, since `deploy` (the last one that the log
    /// announces), or since a path such as /srv/shop/current changed (default: the last quarter of the entries' time
    /// span, at most an hour)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) new_since: Option<String>,
    /// Print only new and rising errors
    #[arg(long)]
    pub(crate) changed: bool,
    /// Print the first entry of each group, with its stack trace
    #[arg(long)]
    pub(crate) examples: bool,
    /// Maximum number of groups, most frequent first (0 prints all)
    #[arg(short = 'n', long, value_name = "N", default_value_t = 0)]
    pub(crate) limit: usize,
    /// Print one JSON object per group, with an example and a filter for its entries
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
}

/// The flags that make a query print a table instead of entries.
const TABLE_FLAGS: [&str; 5] = ["by", "bucket", "count", "compare", "sql"];

#[derive(Debug, Clone, Default, Args)]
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
    /// Rank what sets the filtered entries apart from the others
    #[arg(long, conflicts_with_all = ["by", "bucket", "count", "sql"])]
    pub(crate) compare: bool,
    /// SQL query on the table `log` (columns: line, time, level, source, body, fields, and one per field)
    #[arg(long, value_name = "STATEMENT", conflicts_with_all = ["by", "bucket", "count"])]
    pub(crate) sql: Option<String>,
    /// Keep printing new entries, also across rotations and reconnections
    #[arg(long, conflicts_with_all = TABLE_FLAGS, conflicts_with = "until")]
    pub(crate) follow: bool,
    /// Start with the last N matching entries (default: all)
    #[arg(long, value_name = "N", conflicts_with_all = TABLE_FLAGS)]
    pub(crate) tail: Option<usize>,
    /// Also print N entries after each match
    #[arg(short = 'A', long, value_name = "N", conflicts_with_all = TABLE_FLAGS)]
    pub(crate) after_context: Option<u16>,
    /// Also print N entries before each match
    #[arg(short = 'B', long, value_name = "N", conflicts_with_all = TABLE_FLAGS)]
    pub(crate) before_context: Option<u16>,
    /// Also print N entries before and after each match
    #[arg(short = 'C', long, value_name = "N", conflicts_with_all = TABLE_FLAGS)]
    pub(crate) context: Option<u16>,
    /// Print only these fields, such as time,status,body; `all` adds a column for every field to CSV
    #[arg(long, value_name = "FIELD", value_delimiter = ',', conflicts_with_all = TABLE_FLAGS)]
    pub(crate) fields: Vec<String>,
    /// Print the original lines on a terminal too
    #[arg(long, conflicts_with = "fields")]
    pub(crate) raw: bool,
    /// Maximum number of matching entries, or of rows of a table (0 prints all)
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
