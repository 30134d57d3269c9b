//! This terminal as a machine's serial console: keys go there as they are, and what the guest says comes here as it is.

use std::io::{IsTerminal, Read, Write};
use std::sync::Arc;

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::{Failure, complain};

/// The key that is ours: Ctrl-].
const LEAVE: u8 = 0x1d;
/// Bytes that are taken at once.
const PIECE: usize = 64 << 10;

/// Terminal settings, put back when this is dropped.
struct Raw(Option<Termios>);

impl Raw {
    /// Lets every key pass as it is, if standard input is a terminal.
    fn enter() -> Raw {
        let stdin = std::io::stdin();
        if !stdin.is_terminal() {
            return Raw(None);
        }
        let Ok(before) = tcgetattr(&stdin) else {
            return Raw(None);
        };
        let mut raw = before.clone();
        raw.make_raw();
        match tcsetattr(&stdin, OptionalActions::Now, &raw) {
            Ok(()) => Raw(Some(before)),
            Err(_) => Raw(None),
        }
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            // A terminal that is gone needs no settings.
            let _gone = tcsetattr(std::io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// What Ctrl-] does.
pub(super) enum Leave {
    /// It leaves the console.
    Leaves,
    /// It does this.
    Does(Arc<dyn Fn() + Send + Sync>),
    /// It is the guest's like every other key.
    Passes,
}

/// Joins this terminal to a console until the console ends, or Ctrl-] leaves it. An input that has an end leaves the console
/// as it is.
pub(super) async fn join(stream: impl AsyncRead + AsyncWrite + Unpin, hint: &str, leave: Leave) -> Result<(), Failure> {
    let raw = Raw::enter();
    let ours = raw.0.is_some() && !matches!(leave, Leave::Passes);
    if ours {
        complain(&format!("{hint}\r"));
    }
    let (send, mut keys) = mpsc::channel::<Vec<u8>>(16);
    // A thread of its own: a read of a terminal cannot be broken off, and the process ends without it.
    let reading = std::thread::Builder::new().name("qd-keys".to_owned()).spawn(move || {
        let mut bytes = vec![0; 4096];
        while let Ok(n @ 1..) = std::io::stdin().read(&mut bytes) {
            let piece = bytes.get(..n).unwrap_or_default().to_vec();
            if send.blocking_send(piece).is_err() {
                return;
            }
        }
    });
    reading.map_err(|e| Failure::failed(format!("a thread for the keys could not be started: {e}")))?;
    let (mut read, mut write) = tokio::io::split(stream);
    let typing = async {
        while let Some(bytes) = keys.recv().await {
            let cut = bytes.iter().position(|b| ours && *b == LEAVE);
            let piece = bytes.get(..cut.unwrap_or(bytes.len())).unwrap_or_default();
            if write.write_all(piece).await.is_err() {
                return;
            }
            match (cut, &leave) {
                (Some(_), Leave::Does(act)) => act(),
                (Some(_), _) => return,
                (None, _) => {}
            }
        }
        // The input has ended, the console goes on.
        std::future::pending::<()>().await;
    };
    let showing = async {
        let mut bytes = vec![0; PIECE];
        while let Ok(n @ 1..) = read.read(&mut bytes).await {
            let piece = bytes.get(..n).unwrap_or_default();
            let written = tokio::task::block_in_place(|| {
                let mut out = std::io::stdout().lock();
                out.write_all(piece).and_then(|()| out.flush())
            });
            // Firecracker keeps the guest running when its output is closed.
            if written.is_err() && !matches!(leave, Leave::Passes) {
                return;
            }
        }
    };
    tokio::select! {
        () = typing => {}
        () = showing => {}
    }
    drop(raw);
    Ok(())
}
