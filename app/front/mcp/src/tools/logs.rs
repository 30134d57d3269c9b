//! The tools over `qd logs`, and the check of which logs they may read.

use std::{io::ErrorKind, path::Path};

use qd_command::{Failure, ServiceLogLookup};

use super::{HOST, LIMIT, ROW_FILTER, SINCE, Tool, UNTIL, with_options};
use crate::{
    call::{CheckedFile, Plan, Query},
    child::Command,
    parameters::{Arguments, Kind, Parameter},
    settings::Settings,
};

const DEFAULT_ENTRIES: usize = 20;

const LOG: Parameter = Parameter::new(
    "log",
    Kind::RequiredText,
    "A service's name, `journal`, or the absolute path of a log file. A service may write each line to both a file and \
     the journal, so count in one file",
);
const FILTER: Parameter = Parameter::new(
    "filter",
    Kind::Filter,
    "Keep matching entries: words, \"a phrase\", /regex/, level:>=warn, status:>=500, duration:>1s, path:/api/*, -word, a OR b",
);
const CHANGED: Parameter = Parameter::new("changed", Kind::Flag, "Only groups that are new or rising lately");

pub(super) const LIST: Tool = Tool {
    name: "log_list",
    description: "Lists the services that have logs, with their files, errors per minute and last error, the worst \
        first. Use it to find which log to read.",
    parameters: &[ROW_FILTER, LIMIT, HOST],
    narrow: "add a filter, such as a service's name",
    may_send: false,
    is_offered: has_logs,
    plan: |arguments, _| {
        let command = Command::new(["logs", "list", "--json"]);
        Ok(Plan::Run(with_options(command, arguments, &["filter"]).into()))
    },
};

pub(super) const ERRORS: Tool = Tool {
    name: "log_errors",
    description: "Groups a log's exceptions and errors, the most frequent first, each with its count, first and last \
        time, root cause and an example. Use it before log_query, to see what goes wrong in a service.",
    parameters: &[LOG, SINCE, UNTIL, FILTER, CHANGED, LIMIT, HOST],
    narrow: "set since, such as 15m, or changed, or add a filter",
    may_send: false,
    is_offered: has_logs,
    plan: |arguments, settings| groups("errors", arguments, settings),
};

pub(super) const PATTERNS: Tool = Tool {
    name: "log_patterns",
    description: "Summarises a log of any size as patterns with counts, the most frequent first. Use it when a log has \
        no levels, or a fault is not logged as an error. A pattern's `filter` selects its entries in log_query.",
    parameters: &[LOG, SINCE, UNTIL, FILTER, CHANGED, LIMIT, HOST],
    narrow: "set since, such as 15m, or changed, or add a filter such as level:>=warn",
    may_send: false,
    is_offered: has_logs,
    plan: |arguments, settings| groups("patterns", arguments, settings),
};

pub(super) const QUERY: Tool = Tool {
    name: "log_query",
    description: "Returns a log's newest matching entries, the newest first, with their parsed fields. With `by` or \
        `bucket` it counts them instead. Use it to read exact messages, or to see when a failure began and whom it hits.",
    parameters: &[
        LOG,
        SINCE,
        UNTIL,
        FILTER,
        Parameter::new(
            "by",
            Kind::Text,
            "Count by these fields, separated by commas, such as status,path",
        ),
        Parameter::new("bucket", Kind::Text, "Count in time buckets of this length, such as 1m"),
        LIMIT,
        HOST,
    ],
    narrow: "add a filter, set until for older entries, or count with by or bucket",
    may_send: false,
    is_offered: has_logs,
    plan: query,
};

fn has_logs(settings: &Settings) -> bool {
    settings.has_engine("log-viewer")
}

/// The logs that a call may read.
struct Source {
    locations: Vec<String>,
    file: Option<CheckedFile>,
}

impl Source {
    /// Accepts a service of this machine, or a file that the root helper would accept as a log.
    fn open(arguments: &Arguments, settings: &Settings) -> Result<Self, Failure> {
        let name = arguments.text(LOG.name).unwrap_or_default();
        let refuse = |reason: &dyn std::fmt::Display| {
            Failure::usage(format!("{reason}; log_list has the logs that you can read"))
        };
        if name.starts_with('/') {
            let file = qd_root::files::open_only_log(Path::new(name)).map_err(|error| match error.kind() {
                ErrorKind::PermissionDenied => refuse(&format!(
                    "cannot read {name}: it is not a log file, or permission was denied"
                )),
                _ => refuse(&format!("cannot read {name}: {error}")),
            })?;
            let file = CheckedFile {
                file,
                path: name.to_owned(),
            };
            return Ok(Self {
                locations: vec![file.location()],
                file: Some(file),
            });
        }
        let is_name =
            name.starts_with(char::is_alphanumeric) && !name.contains("://") && !name.contains(['?', '*', '[']);
        let lookup = settings.fronts.extensions::<ServiceLogLookup>().next();
        let Some(lookup) = lookup.filter(|_| is_name) else {
            return Err(refuse(&"invalid `log`: expected a service's name or an absolute path"));
        };
        let locations = (lookup.locations)(settings.fronts, name).map_err(|failure| refuse(&failure))?;
        Ok(Self { locations, file: None })
    }

    /// Completes a command with the call's filters and these logs.
    fn command(&self, command: Command, arguments: &Arguments) -> Command {
        let filtered = with_options(command, arguments, &["filter", "since", "until"]);
        // The user's rules choose a log's format, time zone and encoding by its path.
        let named = filtered.option("original-path", self.file.as_ref().map(|file| file.path.as_str()));
        // The command gets a service's files and not its name, which a file in its directory could have too.
        let complete = named.args(self.file.is_none().then_some("--as-service"));
        complete.args(["--json", "--"]).args(&self.locations)
    }
}

fn groups(verb: &str, arguments: &Arguments, settings: &Settings) -> Result<Plan, Failure> {
    const FIELDS: &[&str] = &[
        "pattern", "type", "message", "cause", "frame", "count", "level", "first", "last", "change", "example",
        "filter",
    ];
    let source = Source::open(arguments, settings)?;
    let command = Command::new(["logs", verb]).args(arguments.flag(CHANGED.name).then_some("--changed"));
    Ok(Plan::Run(Query {
        command: source.command(command, arguments),
        fields: FIELDS,
        file: source.file,
        ..Query::default()
    }))
}

fn query(arguments: &Arguments, settings: &Settings) -> Result<Plan, Failure> {
    let source = Source::open(arguments, settings)?;
    let command = Command::new(["logs", "query"]);
    let has_buckets = arguments.text("bucket").is_some();
    let query = if has_buckets || arguments.text("by").is_some() {
        Query {
            command: source.command(with_options(command, arguments, &["by", "bucket"]), arguments),
            is_reversed: has_buckets,
            ..Query::default()
        }
    } else {
        let limit = arguments.count(LIMIT.name).unwrap_or(DEFAULT_ENTRIES);
        Query {
            command: source.command(command.clone().option("tail", Some(&limit.to_string())), arguments),
            count: Some((limit, source.command(command.args(["--count"]), arguments))),
            fields: &["time", "level", "source", "body", "fields"],
            is_reversed: true,
            ..Query::default()
        }
    };
    Ok(Plan::Run(Query {
        file: source.file,
        ..query
    }))
}
