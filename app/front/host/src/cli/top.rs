//! `qd top`: the processes below the machine's vitals, full screen or printed.

use std::io::IsTerminal;

use qd_command::{Cli, Failure, output, pane, time::TimeArgs};
use qd_watch_tables::{Sort, Table, TableKind};

use super::{OVERVIEW_WIDTH, RATE_INTERVAL, args::TableArgs, query, sampling, simple_top, text};

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "As with top, -p PID and -u USER select processes. So does a name: qd top nginx")]
pub(crate) struct TopArgs {
    /// Print instead of taking the screen
    #[arg(long, alias = "once")]
    headless: bool,
    /// Print as top -b does: -n then counts refreshes instead of rows (default: 1)
    #[arg(short, long)]
    batch: bool,
    /// Print only the first N processes
    #[arg(short = 'n', long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    table: TableArgs,
    #[command(flatten)]
    time: TimeArgs,
}

pub(super) fn run(cli: &Cli, args: &TopArgs) -> Result<(), Failure> {
    let mut flags = args.table.within(&args.time)?;
    let mut query = query(TableKind::Processes, &flags)?;
    let needs_output =
        args.headless || args.batch || args.limit.is_some() || flags.json || flags.tree || flags.duration.is_some();
    if !needs_output && std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        let key = |sort: &Sort| {
            format!(
                "sort:{}{}",
                if sort.is_descending { "-" } else { "" },
                sort.column.field()
            )
        };
        flags.filter.filter.extend(query.sort.iter().map(key));
        let filter = flags.filter.compile(&TableKind::Processes.schema())?;
        let settings = [("view", Some("processes".to_owned())), pane::filter_setting(&filter)];
        let reason = match pane::tool_shortage() {
            Some(shortage) => shortage.to_string(),
            None => match pane::open_tool(cli, "host", &settings) {
                Ok(()) => return Ok(()),
                Err(failure) => failure.text,
            },
        };
        return simple_top::run(&query, &reason);
    }
    query.limit = args.limit.filter(|_| !args.batch);
    for refresh in 0..args.limit.filter(|_| args.batch).unwrap_or(1) {
        let host = sampling::observe(flags.duration.unwrap_or(RATE_INTERVAL));
        let table = Table::new(TableKind::Processes, &host.state, &query);
        let page = if flags.json {
            output::json_line(&table.to_json())
        } else {
            let rows = text::table(&table, &query.order(TableKind::Processes), Some(OVERVIEW_WIDTH));
            format!("{}\n{rows}", text::summary(&host.state))
        };
        if !output::is_still_open(output::write_data(page.as_bytes()))? {
            break;
        }
        if refresh == 0 {
            sampling::print_table_notices(&host);
        }
    }
    Ok(())
}
