//! Finds the session that a command addresses, and the one that it runs in.

use std::{fs, os::unix::fs::MetadataExt};

use qd_config::Paths;
use qd_os::process::{Field, Stat};
use qd_sockets::SocketDir;

use crate::{Cli, Failure};

/// The session that plain `qd` opens.
pub const DEFAULT_SESSION: &str = "main";

/// Returns the user's configuration, state and runtime directories.
pub fn paths() -> Paths {
    Paths::resolve(&|name| std::env::var(name).ok())
}

/// Returns the directory of the user's sockets.
pub fn sockets() -> SocketDir {
    SocketDir::for_user(&paths())
}

/// Returns the current name of the session in whose pane this command runs.
pub fn current_session() -> Option<String> {
    let (inherited, dir) = (inherited_name()?, sockets());
    let name = holder_of(&inherited).and_then(|holder| dir.name_of_holder(holder));
    Some(name.or_else(|| dir.renamed_to(&inherited)).unwrap_or(inherited))
}

/// Returns the pane that this command runs in, if it belongs to the session with this name.
pub fn current_pane(session: &str) -> Option<u32> {
    let pane = std::env::var("QD_PANE_ID").ok()?.parse().ok()?;
    current_session().is_none_or(|own| own == session).then_some(pane)
}

/// Returns the holder that gave this process its `QD_SESSION`. There is none if a user has set the variable.
fn holder_of(inherited: &str) -> Option<u32> {
    match std::env::var("QD_SESSION_HOLDER") {
        Ok(value) => value.strip_prefix(inherited)?.strip_prefix(':')?.parse().ok(),
        // The shells of older servers have the name with which the holder was started.
        Err(_) => holder().filter(|pid| {
            let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            words.split(|byte| *byte == 0).nth(3) == Some(inherited.as_bytes())
        }),
    }
}

/// Resolves the value of `--session`, so that `-s "$QD_SESSION"` works after a rename while that name is free.
pub(crate) fn resolve_name(name: &str) -> String {
    let is_former = inherited_name().is_some_and(|own| own == name) && sockets().renamed_to(name).is_some();
    is_former
        .then(current_session)
        .flatten()
        .unwrap_or_else(|| name.to_owned())
}

/// Returns the name that the session had when this command's pane was opened.
fn inherited_name() -> Option<String> {
    // `sudo -E` keeps the variable, but the session is not root's.
    std::env::var("QD_SESSION")
        .ok()
        .filter(|s| !s.is_empty() && !is_under_sudo_in_pane())
}

/// Returns the only running session. Fails if there are none or several.
pub fn only_session(dir: &SocketDir) -> Result<String, Failure> {
    let mut names = dir.names()?;
    match names.len() {
        0 => Err(Failure::failed("no session is running; run qd to start one")),
        1 => Ok(names.remove(0)),
        _ => Err(Failure::usage(format!(
            "several sessions are running; specify one: {}",
            names.join(", ")
        ))),
    }
}

/// Returns the target session: the named one, else the current one, else the only one.
pub fn session_of(cli: &Cli, dir: &SocketDir) -> Result<String, Failure> {
    cli.session_name().map_or_else(|| only_session(dir), Ok)
}

/// Returns whether a process is `qd SUBCOMMAND`.
pub fn runs(pid: u32, subcommand: &str) -> bool {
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
pub fn holder() -> Option<u32> {
    std::iter::successors(parent_pid(std::process::id()), |pid| parent_pid(*pid)).find(|pid| runs(*pid, "hold"))
}

/// Returns the user of the session that this command runs in.
pub fn session_owner() -> Option<u32> {
    Some(fs::metadata(format!("/proc/{}/task", holder()?)).ok()?.uid())
}

/// Returns whether this command runs as root in a pane of another user's session.
pub fn is_under_sudo_in_pane() -> bool {
    qd_root::is_root() && session_owner().is_some_and(|uid| uid != 0)
}
