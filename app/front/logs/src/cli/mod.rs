//! The viewer's commands of `qd logs`. Only `view` needs a session.

mod args;
mod compare;
mod entries;
mod errors;
mod export;
mod fields;
mod follow;
mod input;
mod list;
mod operands;
mod patterns;
mod printer;
mod progress;
mod query;
mod readable;
mod request;
mod show;
mod show_args;
mod stats;
mod view;

use args::{LogsCommand, OutputFormat};

use qd_command::{Cli, Failure};

#[derive(clap::Subcommand)]
pub(crate) enum ViewerCommands {
    /// Show the log of a file or service, as in `qd logs nginx`, or query logs
    #[command(subcommand)]
    Logs(LogsCommand),
}

impl qd_command::Command for ViewerCommands {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Logs(command) = self;
        match command {
            LogsCommand::Show(a) => show::run(cli, a),
            LogsCommand::Tail(a) => show::tail(cli, a),
            LogsCommand::List(a) => list::run(
                cli,
                &a.filter,
                if a.json { OutputFormat::Json } else { OutputFormat::Text },
            ),
            LogsCommand::View(a) => view::run(cli, &a),
            LogsCommand::Query(a) if a.compare => compare::run(cli, &a.input, &a.reading, a.output, a.limit),
            LogsCommand::Query(a) => query::run(cli, &a),
            LogsCommand::Request(a) => request::run(cli, &a),
            LogsCommand::Stats(a) => stats::run(cli, &a),
            LogsCommand::Fields(a) => fields::run(cli, &a),
            LogsCommand::Errors(a) => errors::run(cli, &a),
            LogsCommand::Patterns(a) => patterns::run(cli, &a),
        }
    }
}
