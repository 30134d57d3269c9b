//! The search pane, the search over all panes, and ripgrep's command line as `qd search` and `rg`.

mod grep;
mod pane;
mod tasks;

use std::{ffi::OsString, os::unix::process::CommandExt, path::PathBuf, sync::Arc};

pub use pane::SearchPane;
use qd_command::{Cli, Commands, DropIn, Failure, guard};
use qd_pane::{Front, SessionSearch};
use qd_search_live::{Files, ShellHistory};

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<SearchCommands>(),
        &Commands::new::<grep::GrepCommand>(),
        &RIPGREP,
        &grep::GREP,
        &grep::EGREP,
        &grep::FGREP,
        &grep::RG,
        &pane::DIRECTORIES,
        &EVERYTHING,
        &tasks::TASKS,
    ],
);

const EVERYTHING: SessionSearch = SessionSearch::new(|registry, mut sources, past, root| {
    let var = |name: &str| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    if let Some(home) = var("HOME") {
        sources.push(Arc::new(ShellHistory::new(&home, var("HISTFILE").as_deref())));
    }
    sources.extend([Arc::new(Files::indexed(&root).with_root_view()), past]);
    let (supervisor, wake, time) = (
        registry.supervisor()?,
        Arc::clone(registry.wake()),
        registry.time().clone(),
    );
    Ok(Box::new(SearchPane::everything(supervisor, wake, time, sources, root)?))
});

/// qd's parser would take ripgrep's `-s` for `--session`.
const RIPGREP: DropIn = DropIn::new("rg", Some("search"), |is_rg, arguments| {
    if let Err(failure) = check_read_only(is_rg, &arguments) {
        qd_command::output::print_stderr(&failure.text);
        failure.status.into()
    } else if !is_rg && arguments.iter().any(is_remote) && qd_search::paths(&arguments).iter().any(is_remote) {
        // The fleet's front searches other hosts.
        let mut qd = std::process::Command::new("/proc/self/exe");
        let error = qd
            .arg0("qd")
            .args(["fleet", "search-locations", "--"])
            .args(arguments)
            .exec();
        qd_command::output::print_stderr(&format!("cannot start qd fleet: {error}"));
        2.into()
    } else if let Some(redactor) = qd_command::redact::redactor()
        && (is_rg || !qd_search::is_index_command(&arguments))
    {
        qd_search::rg_redacted(arguments, if is_rg { "rg" } else { "qd search" }, redactor).into()
    } else if is_rg {
        qd_search::rg(arguments, "rg").into()
    } else {
        qd_search::search(arguments, "qd search").into()
    }
});

/// Refuses the flags that run a program, and changes of the index, under `qd --read-only`.
fn check_read_only(is_rg: bool, arguments: &[OsString]) -> Result<(), Failure> {
    if !guard::is_read_only() {
        return Ok(());
    }
    if let Some(verb) = qd_search::index_change(arguments).filter(|_| !is_rg) {
        return guard::check_change(&format!("`qd search index {verb}`"));
    }
    let name = if is_rg { "rg" } else { "qd search" };
    qd_search::program_flag(arguments).map_or(Ok(()), |flag| guard::check_change(&format!("`{name} {flag}`")))
}

fn is_remote(argument: &OsString) -> bool {
    qd_command::remote::is_remote(argument.as_ref())
}

#[derive(clap::Subcommand)]
enum SearchCommands {
    /// Search files for a pattern, with ripgrep's flags (see `qd search --help`).
    ///
    /// When run through a link named `rg`, qd is a drop-in replacement for ripgrep.
    #[command(disable_help_flag = true)]
    Search {
        /// The flags, the pattern and the paths.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
        arguments: Vec<OsString>,
    },
}

impl qd_command::Command for SearchCommands {
    fn run(self, _: &Cli) -> Result<(), Failure> {
        Err(Failure::usage("`search` must be the first argument: qd search PATTERN"))
    }
}
