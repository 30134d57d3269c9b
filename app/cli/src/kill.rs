//! `qd kill`, which also ends a session that is stuck.

use qd_command::{
    Failure,
    output::print_stderr,
    session::{current_session, sockets},
};
use qd_sockets::{SessionEnd, SocketDir, SocketError};
use signal_hook::consts::SIGHUP;

/// Stops sessions, and waits for each to release its name.
pub(crate) fn kill(names: Vec<String>) -> Result<(), Failure> {
    let dir = sockets();
    for name in own_session_last(names)? {
        end(&dir, &name).map_err(|error| failure(&name, &error))?;
    }
    Ok(())
}

/// Stops all sessions, including those that are stuck in their shutdown. One that fails does not spare the others.
pub(crate) fn kill_all() -> Result<(), Failure> {
    let dir = sockets();
    let mut errors = Vec::new();
    for name in own_session_last(dir.names_with_ending()?)? {
        match end(&dir, &name) {
            // It may have ended by itself since it was listed.
            Ok(()) | Err(SocketError::Missing(_)) => {}
            Err(error) => errors.push(failure(&name, &error).text),
        }
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(Failure::failed(errors.join("\n")))
    }
}

/// Moves the session that this command runs in to the end, and makes the command outlive its hangup.
fn own_session_last(mut names: Vec<String>) -> Result<Vec<String>, Failure> {
    if let Some(own) = current_session().filter(|own| names.contains(own)) {
        names.sort_by_key(|name| *name == own);
        signal_hook::flag::register(SIGHUP, std::sync::Arc::default())?;
    }
    Ok(names)
}

fn end(dir: &SocketDir, name: &str) -> Result<(), SocketError> {
    let SessionEnd::Killed(remaining) = dir.end_session(name)? else {
        return Ok(());
    };
    print_stderr(&format!(
        "the session {name} was stuck, so its processes were killed; its latest changes may not be saved"
    ));
    for pid in remaining {
        print_stderr(&format!(
            "process {pid} is blocked in the kernel, and exits when its file system or device responds"
        ));
    }
    Ok(())
}

fn failure(name: &str, error: &SocketError) -> Failure {
    if error.is_stuck() {
        Failure::failed(format!(
            "cannot stop the session {name}: it is stuck, and its processes cannot be identified from this login"
        ))
    } else {
        Failure::from_error(error)
    }
}
