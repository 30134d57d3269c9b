//! The socket through which `qd build` in a shell runs its build in a pane.
//!
//! The client sends its request as one line of JSON, and receives one [`Response`] when the build has ended. The
//! environment therefore reaches no command line, setting or file. Closing the connection cancels the build.

use std::{
    io::{self, BufRead, Write},
    os::unix::net::UnixStream,
    path::Path,
    sync::Arc,
};

use qd_os::{access::Access, socket::SocketGuard};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::{BuildRequest, Phase, engine::Controller};

const MAX_REQUEST_SIZE: u64 = 16 << 20;

/// A pane's response to a request.
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    /// The pane builds, watches or has persistent tasks, so it did not accept the request.
    Busy,
    /// The build has ended.
    Ended {
        /// The closing lines, unless the build could not be planned.
        summary: Option<String>,
        /// `None` after a success. The text is empty if the summary names the cause.
        error: Option<String>,
    },
}

/// Runs a build in the pane at the other end, and waits for its result.
pub fn submit(mut stream: &UnixStream, request: &BuildRequest) -> io::Result<Response> {
    stream.write_all(format!("{}\n", serde_json::to_string(request)?).as_bytes())?;
    let mut line = String::new();
    if io::BufReader::new(stream).read_line(&mut line)? == 0 {
        return Err(io::Error::other("the pane was closed"));
    }
    Ok(serde_json::from_str(&line)?)
}

pub(crate) fn bind(path: &Path) -> io::Result<(tokio::net::UnixListener, SocketGuard)> {
    // A killed server leaves its socket behind.
    if UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        std::fs::remove_file(path)?;
    }
    let (listener, guard) = qd_os::socket::bind(path)?;
    Ok((tokio::net::UnixListener::from_std(listener)?, guard))
}

pub(crate) async fn serve(stream: tokio::net::UnixStream, controller: Arc<Controller>) -> io::Result<()> {
    if !Access::Owner.admits(&stream) {
        return Ok(());
    }
    let (mut stream, mut line) = (BufReader::new(stream.take(MAX_REQUEST_SIZE)), String::new());
    stream.read_line(&mut line).await?;
    let response = match controller.submit(serde_json::from_str(&line)?) {
        None => Response::Busy,
        Some(result) => tokio::select! {
            Ok(state) = result => {
                let cause = if state.phase == Phase::Cancelled { "the build was cancelled" } else { "" };
                let error = (!state.is_success()).then(|| state.error.clone().unwrap_or_else(|| cause.to_owned()));
                Response::Ended { summary: state.duration.map(|_| state.summary()), error }
            }
            _ = stream.read_u8() => {
                controller.cancel();
                return Ok(());
            }
        },
    };
    let text = format!("{}\n", serde_json::to_string(&response)?);
    stream.get_mut().get_mut().write_all(text.as_bytes()).await
}
