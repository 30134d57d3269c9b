//! `qd root-helper`, which sudo starts for a session's root view, and the check for `sudo qd` inside a pane.

use qd_command::{Cli, Failure, RootHandler, session::is_under_sudo_in_pane};
use qd_pane::Fronts;
use qd_root::helper;
use signal_hook::consts::SIGHUP;

/// Runs the helper if that is the whole command line. It reads no option and no configuration.
pub(crate) fn run_early(fronts: Fronts) -> Option<Result<(), Failure>> {
    let is_helper = std::env::args_os().skip(1).eq([helper::SUBCOMMAND]);
    let failed = |error| Failure::failed(format!("cannot run the root helper: {error}"));
    is_helper.then(|| serve(fronts).map_err(failed))
}

fn serve(fronts: Fronts) -> std::io::Result<()> {
    helper::reset_environment()?;
    // Its terminal closes together with its socket, and it must live to stop its children.
    signal_hook::flag::register(SIGHUP, std::sync::Arc::default())?;
    qd_command::raise_descriptor_limit();
    qd_os::memory::limit_retention();
    helper::serve(fronts.extensions::<RootHandler>().next().map(|handler| handler.serve))
}

/// Refuses to open a session or pane of root inside a user's session, unless `--nested` asks for that.
pub(crate) fn check_not_nested(cli: &Cli) -> Result<(), Failure> {
    if cli.nested || !is_under_sudo_in_pane() {
        return Ok(());
    }
    Err(Failure::usage(
        "cannot open a session as root inside this session: run the command without sudo, and press # in its pane \
         for the root view. --nested starts a separate session of root anyway",
    ))
}
