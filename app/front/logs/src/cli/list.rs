//! `qd logs list`: the machine's services with their rates of errors.

use std::time::Duration;

use qd_command::{Cli, Failure, filter::FilterArgs, output};
use qd_logs_view::plain;
use qd_pane::service_logs::{Service, ServiceKind};
use serde_json::{Value, json};

use super::args::OutputFormat;
use crate::services::{Monitor, ServiceRow};

const HEADER: [&str; 5] = ["SERVICE", "KIND", "ERRORS/S", "LINES/S", "LAST ERROR"];
/// The logs that have not been read after this time have unknown rates.
const READ_BUDGET: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ListArgs {
    /// Print one JSON object per service, with null for unknown values
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
}

/// Returns the name of a service's unit, script or program, such as `shop.py` for the service that is shown as `shop`.
fn own_name(service: &Service) -> &str {
    match (service.kind, service.aliases.first()) {
        // The first alias of these kinds is the name of the entity.
        (ServiceKind::Unit | ServiceKind::Program, Some(name)) => name.strip_suffix(".service").unwrap_or(name),
        _ => &service.name,
    }
}

fn to_json(row: &ServiceRow) -> Value {
    let (rate, error) = (row.activity.rate(), row.activity.last_error.as_ref());
    json!({
        "name": own_name(&row.service),
        "display_name": row.service.name,
        "kind": row.service.kind.as_str(),
        "logs": row.service.locations,
        "errors_per_minute": rate.map(|rate| rate.errors.round() as u64),
        "lines_per_minute": rate.map(|rate| rate.lines.round() as u64),
        "estimated": rate.map(|rate| rate.is_estimate),
        "last_error": error.map(|error| &error.message),
        "last_error_time": error.and_then(|error| Some(error.time?.to_string())),
        "unreadable": row.activity.problem,
    })
}

fn cells(row: &ServiceRow) -> Vec<String> {
    vec![
        plain(&row.service.name),
        row.service.kind.as_str().to_owned(),
        row.rate_text(|rate| rate.errors),
        row.rate_text(|rate| rate.lines),
        plain(&row.note()),
    ]
}

pub(super) fn run(cli: &Cli, filter: &FilterArgs, format: OutputFormat) -> Result<(), Failure> {
    if format == OutputFormat::Csv {
        return Err(Failure::usage(
            "CSV is unsupported for the list of services: use --json",
        ));
    }
    let mut monitor = Monitor::default();
    let rows = filter.select(monitor.refresh(cli.fronts, READ_BUDGET), to_json)?;
    if monitor.catalog.services.is_empty() {
        output::print_stderr("no unit, container or program with a log was found; `qd logs FILE` reads any file");
    } else if format == OutputFormat::Json {
        rows.iter().for_each(|row| output::print_json(&to_json(row)));
    } else {
        output::print(&output::table(&HEADER, &Vec::from_iter(rows.iter().map(cells)), 2..4));
    }
    monitor.catalog.gaps.iter().for_each(|gap| output::print_stderr(gap));
    Ok(())
}
