//! `qd diagnostics`, and ruff's command line as `qd lint` and `ruff`.

mod diagnostics;

use qd_command::{Cli, Commands, DropIn, Failure, guard};
pub use qd_lint_cli::Allocator;
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[],
    &[
        &Commands::new::<diagnostics::DiagnosticsCommands>(),
        &Commands::new::<LintCommands>(),
        &RUFF,
    ],
);

/// ruff installs its own logger and panic hook.
const RUFF: DropIn = DropIn::new("ruff", Some("lint"), |is_ruff, arguments| {
    let name = if is_ruff { "ruff" } else { "qd lint" };
    if guard::is_read_only() {
        qd_lint_cli::run_read_only(name, arguments, |words| guard::refusal(&format!("`qd lint {words}`")))
    } else {
        qd_lint_cli::run(name, arguments)
    }
});

#[derive(clap::Subcommand)]
enum LintCommands {
    /// Lint and format Python, with ruff's commands and flags (see `qd lint --help`).
    ///
    /// When run through a link named `ruff`, qd is a drop-in replacement for ruff.
    #[command(disable_help_flag = true)]
    Lint {
        /// The command, such as `check` or `format`, with its flags and paths.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
        arguments: Vec<std::ffi::OsString>,
    },
}

impl qd_command::Command for LintCommands {
    fn run(self, _: &Cli) -> Result<(), Failure> {
        Err(Failure::usage("`lint` must be the first argument: qd lint check"))
    }
}
