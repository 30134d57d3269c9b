//! Connects this terminal to a VM's serial console, passing bytes unchanged in both directions.

use std::io::{Read, Write};
use std::sync::Arc;

use qd_command::{Failure, RawModeGuard, ResultExt, output::print_stderr};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// Ctrl-].
const ESCAPE_KEY: u8 = 0x1d;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The effect of Ctrl-].
pub(super) enum EscapeAction {
    Detach,
    Call(Arc<dyn Fn() + Send + Sync>),
    /// Sends it to the guest like any other key.
    Forward,
}

/// Relays bytes until the console closes or the user detaches. End of input does not close the console.
pub(super) async fn join(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    hint: &str,
    on_escape: EscapeAction,
) -> Result<(), Failure> {
    let raw = RawModeGuard::enter().ok();
    let has_escape_key = raw.is_some() && !matches!(on_escape, EscapeAction::Forward);
    if has_escape_key {
        print_stderr(&format!("{hint}\r"));
    }
    let (send, mut keys) = mpsc::channel::<Vec<u8>>(16);
    // A terminal read cannot be cancelled, so it runs on a thread that is never joined.
    let read_keys = move || {
        let mut bytes = vec![0; 4096];
        while let Ok(n @ 1..) = std::io::stdin().read(&mut bytes) {
            if send.blocking_send(bytes[..n].to_vec()).is_err() {
                return;
            }
        }
    };
    let reading = std::thread::Builder::new().name("qd-keys".to_owned()).spawn(read_keys);
    reading.context("cannot start the input thread")?;
    let (mut read, mut write) = tokio::io::split(stream);
    let typing = async {
        while let Some(bytes) = keys.recv().await {
            let cut = bytes.iter().position(|b| has_escape_key && *b == ESCAPE_KEY);
            let chunk = bytes.get(..cut.unwrap_or(bytes.len())).unwrap_or_default();
            if write.write_all(chunk).await.is_err() {
                return;
            }
            match (cut, &on_escape) {
                (Some(_), EscapeAction::Call(act)) => act(),
                (Some(_), _) => return,
                (None, _) => {}
            }
        }
        // Keep showing output after the end of input.
        std::future::pending::<()>().await;
    };
    let showing = async {
        let mut bytes = vec![0; READ_BUFFER_BYTES];
        while let Ok(n @ 1..) = read.read(&mut bytes).await {
            let chunk = bytes.get(..n).unwrap_or_default();
            let written = tokio::task::block_in_place(|| {
                let mut out = std::io::stdout().lock();
                out.write_all(chunk).and_then(|()| out.flush())
            });
            // Firecracker keeps the guest running when its output is closed.
            if written.is_err() && !matches!(on_escape, EscapeAction::Forward) {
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
