//! Connects this process's standard streams to the command of an image, when they are not a terminal.

use std::{
    io::{self, Read, Write},
    sync::{Arc, atomic::Ordering, mpsc},
    time::Instant,
};

use qd_command::{Failure, ResultExt, output::print_stderr};
use qd_vm_host::Instance;
use qd_vm_host::image::protocol::{self, Decoder, Message};

use super::run::{POLL_INTERVAL, SHUTDOWN_TIMEOUT};

const CHUNK_SIZE: usize = 64 << 10;
/// The exit status of a process that SIGPIPE killed.
const BROKEN_PIPE: u8 = 141;

/// Relays until the machine stops, and returns the command's exit status if the guest sent one.
///
/// A signal sends SIGTERM to the command. A second one, or the timeout, kills the machine.
pub(super) async fn relay(instance: &Arc<Instance>) -> Result<Option<u8>, Failure> {
    let monitor = tokio::spawn(Arc::clone(instance).monitor(|_| ()));
    let status = relay_output(instance).await;
    monitor.abort();
    tokio::task::block_in_place(|| instance.kill());
    status
}

async fn relay_output(instance: &Arc<Instance>) -> Result<Option<u8>, Failure> {
    let is_signalled = qd_command::stop_flag()?;
    let input_requests = spawn_input(Arc::clone(instance))?;
    let Some(output) = instance.output() else {
        return Ok(None);
    };
    let (mut decoder, mut offset, mut status) = (Decoder::default(), 0, None);
    let (mut is_started, mut kill_at) = (false, None);
    loop {
        if is_signalled.swap(false, Ordering::SeqCst) {
            if !is_started || kill_at.replace(Instant::now() + SHUTDOWN_TIMEOUT).is_some() {
                return Ok(status);
            }
            instance.input(protocol::TERMINATE);
        }
        if kill_at.is_some_and(|deadline| deadline <= Instant::now()) {
            return Ok(status);
        }
        let mut news = instance.news();
        let was_alive = instance.life().is_alive();
        let chunk = output.console.read(offset, CHUNK_SIZE);
        offset = chunk.next;
        if chunk.lost > 0 {
            return Err(Failure::failed(format!(
                "{} bytes of output were lost: it was read too slowly",
                chunk.lost
            )));
        }
        if chunk.bytes.is_empty() {
            if !was_alive {
                return Ok(status);
            }
            let _timed_out = tokio::time::timeout(POLL_INTERVAL, news.changed()).await;
        }
        for message in decoder.feed(&chunk.bytes) {
            match message {
                Message::Stdout(bytes) => write(&mut io::stdout(), &bytes)?,
                Message::Stderr(bytes) => write(&mut io::stderr(), &bytes)?,
                Message::InputRequest(size) => {
                    is_started = true;
                    // The init waits for each response, so only a faulty guest fills the queue.
                    let _full = input_requests.try_send(size);
                }
                Message::Exit(code) => status = Some(code),
            }
        }
    }
}

fn write(out: &mut dyn Write, bytes: &[u8]) -> Result<(), Failure> {
    let written = tokio::task::block_in_place(|| out.write_all(bytes).and_then(|()| out.flush()));
    written.map_err(|e| match e.kind() {
        io::ErrorKind::BrokenPipe => Failure::new(BROKEN_PIPE, ""),
        _ => Failure::failed(format!("cannot write the command's output: {e}")),
    })
}

/// Starts the thread that responds to input requests. A read cannot be cancelled, so it is never joined.
fn spawn_input(instance: Arc<Instance>) -> Result<mpsc::SyncSender<usize>, Failure> {
    let (sender, requests) = mpsc::sync_channel(1);
    let respond = move || {
        for size in requests {
            let mut bytes = vec![0; size];
            let count = io::stdin().read(&mut bytes).unwrap_or_else(|e| {
                print_stderr(&format!("warning: cannot read standard input: {e}"));
                0
            });
            bytes.truncate(count);
            instance.input(&protocol::encode_input(&bytes));
        }
    };
    let spawned = std::thread::Builder::new().name("qd-stdin".to_owned()).spawn(respond);
    spawned.context("cannot start the input thread")?;
    Ok(sender)
}
