//! Both ends of `qd database-worker`, which samples a server of this machine as root.
//!
//! The worker reads a service's name and then lists of [`View`]s, and writes [`Snapshot`]s, each as a line of JSON. It
//! finds the server itself, accepts no command, and exits when its input closes. A snapshot's JSON has no literals.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    sync::{Arc, mpsc},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use qd_core::RealClock;
use qd_redact::Redactor;
use qd_root::{Connection, RootChild, Worker};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc::Sender;

use super::{
    View,
    sampler::{Sampler, is_login_error},
};
use crate::{
    DatabaseError, Result, connection::Target, error::Reading, local::find_server, model::Snapshot,
    redact::ValueRedactor,
};

const MAX_INPUT_BYTES: u64 = 16 << 10;
const MAX_SNAPSHOT_BYTES: u64 = 64 << 20;
/// The time between searches for the secrets of services that have started.
const SECRETS_INTERVAL: Duration = Duration::from_secs(10);

fn write_line(output: &mut dyn Write, value: &(impl Serialize + ?Sized)) -> io::Result<()> {
    output.write_all((serde_json::to_string(value)? + "\n").as_bytes())
}

fn read_line<T: DeserializeOwned>(input: &mut dyn BufRead, limit: u64) -> io::Result<Option<T>> {
    let mut line = String::new();
    input.take(limit).read_line(&mut line)?;
    Ok((!line.is_empty()).then(|| serde_json::from_str(&line)).transpose()?)
}

/// Writes a snapshot as the worker does, without literals and secrets.
pub(super) fn write_snapshot(
    output: &mut dyn Write,
    snapshot: &Snapshot,
    redactor: &mut ValueRedactor,
) -> io::Result<()> {
    write_line(output, &redactor.redact::<Snapshot>(serde_json::to_value(snapshot)?))
}

/// Serves the standard input and output, as the worker. `read_secrets` installs the secrets of the machine's services.
pub fn serve_root_worker(read_secrets: fn()) -> io::Result<()> {
    let service: String = read_line(&mut io::stdin().lock(), MAX_INPUT_BYTES)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let server = find_server(&service).map_err(io::Error::other)?;
    let (sender, requests) = mpsc::sync_channel(16);
    std::thread::Builder::new().spawn(move || {
        while let Ok(Some(shown)) = read_line::<Vec<View>>(&mut io::stdin().lock(), MAX_INPUT_BYTES) {
            let _has_ended = sender.send(shown);
        }
        // The worker must exit even while it waits for the server.
        std::process::exit(0)
    })?;
    let mut sampler = Sampler::new(Target::Local(server), Vec::new(), Arc::new(RealClock::new()));
    loop {
        read_secrets();
        let mut redactor = ValueRedactor::new(Redactor::default().with_known_values());
        let renew_at = Instant::now() + SECRETS_INTERVAL;
        while Instant::now() < renew_at {
            let mut timeout = Duration::ZERO;
            if sampler.step() {
                write_snapshot(&mut io::stdout(), sampler.snapshot(), &mut redactor)?;
            } else {
                timeout = sampler.idle_time();
            }
            if let Ok(shown) = requests.recv_timeout(timeout) {
                sampler.show(shown);
            }
        }
    }
}

/// A running worker, which is terminated when this is dropped.
pub(super) struct RootWorker {
    input: File,
    /// Passes on the snapshots, and returns the reason why they have ended.
    relay: JoinHandle<Result<()>>,
    _child: RootChild,
}

fn relay(snapshots: File, errors: File, output: &Sender<Snapshot>) -> Result<()> {
    let mut snapshots = BufReader::new(snapshots);
    while let Some(snapshot) = read_line::<Snapshot>(&mut snapshots, MAX_SNAPSHOT_BYTES)? {
        if let Reading::Failed(error) = &snapshot.sessions
            && is_login_error(error)
        {
            return Err(error.clone());
        }
        if output.blocking_send(snapshot).is_err() {
            return Ok(());
        }
    }
    match io::read_to_string(errors.take(MAX_INPUT_BYTES))?.trim() {
        "" => Ok(()),
        message => Err(DatabaseError::Io(message.to_owned())),
    }
}

impl RootWorker {
    /// Starts a worker, whose snapshots go to `output`.
    pub(super) fn start(
        helper: &Connection,
        service: &str,
        shown: &[View],
        output: Sender<Snapshot>,
    ) -> io::Result<Self> {
        let (child, pipes) = helper.worker(Worker::Database)?;
        let [mut input, snapshots, errors] = pipes.map(File::from);
        write_line(&mut input, service)?;
        let thread = std::thread::Builder::new().name("qd-database-in".to_owned());
        let mut worker = Self {
            input,
            relay: thread.spawn(move || relay(snapshots, errors, &output))?,
            _child: child,
        };
        worker.show(shown);
        Ok(worker)
    }

    pub(super) fn show(&mut self, shown: &[View]) {
        // The relay reports why the worker has exited.
        let _has_exited = write_line(&mut self.input, shown);
    }

    pub(super) fn is_running(&self) -> bool {
        !self.relay.is_finished()
    }

    /// Returns the reason why it no longer runs. A refused login is one.
    pub(super) fn into_error(self) -> DatabaseError {
        match self.relay.join() {
            Ok(Err(error)) => error,
            Ok(Ok(())) | Err(_) => DatabaseError::Io("qd database-worker has exited".to_owned()),
        }
    }
}
