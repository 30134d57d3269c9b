//! `qd db client`: runs the server's own client with the login that qd uses.

use std::{os::unix::process::CommandExt, process::Command};

use qd_command::Failure;
use qd_os::text::escape_line;

use super::args::ClientArgs;

pub(super) fn run(args: &ClientArgs) -> Result<(), Failure> {
    let target = args.server.target()?;
    let command = target.client_command(args.database.as_deref());
    let command =
        command.map_err(|error| Failure::failed(escape_line(&format!("cannot open {}: {error}", target.name()))))?;
    let error = Command::new(&command.program)
        .args(&command.arguments)
        .envs(command.environment)
        .exec();
    Err(Failure::failed(format!("cannot run {}: {error}", command.program)))
}
