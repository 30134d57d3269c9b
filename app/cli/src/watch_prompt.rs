//! The question of `qd attach -r`. In tmux that flag attaches read-only, and in qd it is short for `--restore`.

use std::io::{self, Write};

use qd_command::{Failure, ResultExt, output::print};
use qd_proto::{AttachMode, ClientMsg, CreateMode, ProtoError, Purpose, ServerMsg};
use qd_sockets::SocketError;
use rustix::termios::{QueueSelector, tcflush};

use crate::{
    attach::{Attachment, SessionLocation},
    remote::ConnectError,
};

/// Asks whether to watch or to take control if the session has another client, and applies the answer.
pub(crate) fn ask_if_shared(attachment: &mut Attachment) -> Result<(), Failure> {
    let clients = count_clients(attachment)?;
    if clients == 0 {
        return Ok(());
    }
    let plural = if clients == 1 { "" } else { "s" };
    print(&format!(
        "The session {} is running with {clients} other client{plural}.\n",
        attachment.name
    ));
    if read_mode()? == AttachMode::ReadOnly {
        attachment.mode = AttachMode::ReadOnly;
        attachment.create_mode = CreateMode::No;
        attachment.exclusive = false;
    }
    Ok(())
}

/// Returns the number of attached clients, which is 0 for a session that is not running.
fn count_clients(attachment: &mut Attachment) -> Result<u32, Failure> {
    let name = &attachment.name;
    let response = match &mut attachment.location {
        SessionLocation::Local(dir) => match dir.ask(name, Purpose::Info) {
            Err(SocketError::Missing(_)) => return Ok(0),
            response => Some(response?),
        },
        // This restores a session that is not running, as the attach would.
        SessionLocation::Remote(host) => match host.connect(name, attachment.create_mode) {
            Ok(stream) => request_info(stream).map_err(Failure::failed)?,
            Err(ConnectError::Link(cause) | ConnectError::Session(cause)) => return Err(Failure::failed(cause)),
        },
    };
    match response {
        Some(ServerMsg::Info(info)) => Ok(info.clients),
        _ => Err(Failure::failed(format!(
            "cannot count the clients of session {name}; use qd watch, or qd attach --restore"
        ))),
    }
}

fn request_info(mut stream: std::os::unix::net::UnixStream) -> Result<Option<ServerMsg>, ProtoError> {
    qd_sockets::greet(&mut stream)?;
    qd_proto::write_msg(&mut stream, &ClientMsg::Open(Purpose::Info))?;
    qd_proto::read_msg(&mut stream)
}

/// Repeats the question until the answer is valid.
fn read_mode() -> Result<AttachMode, Failure> {
    loop {
        print("Watch it read-only, or take control? [W/c] ");
        io::stdout().flush()?;
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer).context("cannot read the answer")? == 0 {
            return Err(Failure::failed("cancelled"));
        }
        if let Some(mode) = parse_mode(&answer) {
            return Ok(mode);
        }
        // The rest of a paste is no answer either, and must not reach the session's shell.
        let _not_a_terminal = tcflush(io::stdin(), QueueSelector::IFlush);
    }
}

fn parse_mode(answer: &str) -> Option<AttachMode> {
    match answer.trim().to_ascii_lowercase().as_str() {
        "" | "w" | "watch" => Some(AttachMode::ReadOnly),
        "c" | "control" => Some(AttachMode::Interactive),
        _ => None,
    }
}
