//! `qd root-helper`, which sudo starts for a session's root view, and the check for `sudo qd` inside a pane.

use std::{fs, os::unix::fs::MetadataExt};

use qd_os::process::{Field, Stat};
use qd_root::helper::{self, HostHandler};
use signal_hook::consts::SIGHUP;

use crate::{Failure, cli::Cli};

/// Runs the helper if that is the whole command line. It reads no option and no configuration.
pub(crate) fn run_early() -> Option<Result<(), Failure>> {
    let is_helper = std::env::args_os().skip(1).eq([helper::SUBCOMMAND]);
    let failed = |error| Failure::failed(format!("cannot run the root helper: {error}"));
    is_helper.then(|| serve().map_err(failed))
}

fn serve() -> std::io::Result<()> {
    helper::reset_environment()?;
    // Its terminal closes together with its socket, and it must live to stop its children.
    signal_hook::flag::register(SIGHUP, std::sync::Arc::default())?;
    crate::raise_descriptor_limit();
    qd_os::memory::limit_retention();
    #[cfg(feature = "host")]
    let host: Option<HostHandler> = Some(qd_host::serve_root_request);
    #[cfg(not(feature = "host"))]
    let host: Option<HostHandler> = None;
    helper::serve(host)
}

/// Returns whether a process is `qd SUBCOMMAND`.
pub(crate) fn runs(pid: u32, subcommand: &str) -> bool {
    // Reading the arguments of another program can block.
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"qd\n")
        && fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|words| words.split(|byte| *byte == 0).nth(1) == Some(subcommand.as_bytes()))
}

fn parent_pid(pid: u32) -> Option<u32> {
    Stat::read(pid)?.get(Field::Parent)
}

/// Returns the parent of the shells and the server of the session that this command runs in. It is found among the
/// ancestors, since sudo removes the session's variables.
pub(crate) fn holder() -> Option<u32> {
    std::iter::successors(parent_pid(std::process::id()), |pid| parent_pid(*pid)).find(|pid| runs(*pid, "hold"))
}

/// Returns the user of the session that this command runs in.
pub(crate) fn session_owner() -> Option<u32> {
    Some(fs::metadata(format!("/proc/{}/task", holder()?)).ok()?.uid())
}

/// Returns whether this command runs as root in a pane of another user's session.
pub(crate) fn is_under_sudo_in_pane() -> bool {
    qd_root::is_root() && session_owner().is_some_and(|uid| uid != 0)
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
