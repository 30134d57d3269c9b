//! The protocol through which a session lists and controls guests as root.
//!
//! Requests and responses are lines of JSON. A request names only a guest, which the worker finds itself. After the
//! response to [`Request::Console`], both directions carry the console's bytes.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    net::Shutdown,
    os::{fd::AsFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
};

use qd_command::EarlyCommand;
use qd_os::socket::SocketGuard;
use qd_root::{RootChild, Worker};
use qd_vm_external::{Change, Console, Error, HeldPolicy, Scanner};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const MAX_MESSAGE_BYTES: u64 = 32 << 20;

/// The worker's command. It reads no option and no configuration.
pub(crate) const WORKER: EarlyCommand = EarlyCommand::new(|| {
    let is_worker = std::env::args_os().skip(1).eq([Worker::Guests.subcommand()]);
    is_worker.then(|| ExitCode::from(u8::from(serve().is_err())))
});

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns the inventory.
    Scan {
        is_fresh: bool,
    },
    Perform {
        run_id: String,
        change: Change,
    },
    /// Returns the console's recent output.
    Console {
        run_id: String,
        policy: HeldPolicy,
    },
}

fn send(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    output.write_all(format!("{}\n", serde_json::to_string(message)?).as_bytes())
}

fn receive<T: DeserializeOwned>(input: &mut impl BufRead) -> io::Result<T> {
    let mut line = String::new();
    if input.take(MAX_MESSAGE_BYTES).read_line(&mut line)? == 0 {
        return Err(io::Error::other("it has ended"));
    }
    Ok(serde_json::from_str(&line)?)
}

fn failed(error: io::Error) -> Error {
    Error::io("the root view", error)
}

/// Copies in both directions until one of them ends, and shows the user an error of the guest's side.
fn splice(
    (mut user_input, mut user_output): (impl Read + Send + 'static, impl Write + Send + 'static),
    (mut guest_output, mut guest_input): (impl Read + Send + 'static, File),
) -> io::Result<()> {
    // Trait objects keep `io::copy` from using splice(2), which locks a pipe while it waits.
    let copy = |from: &mut dyn Read, to: &mut dyn Write| io::copy(from, to);
    let (input_ended, ended) = mpsc::channel();
    let output_ended = input_ended.clone();
    thread::Builder::new().spawn(move || input_ended.send(copy(&mut user_input, &mut guest_input).map(drop)))?;
    thread::Builder::new().spawn(move || {
        let result = copy(&mut guest_output, &mut user_output).map(drop);
        output_ended.send(result.or_else(|error| write!(user_output, "\r\nqd: {error}\r\n")))
    })?;
    ended.recv().map_err(io::Error::other)?
}

/// Returns a stream for a console of this process. The console stays attached until the process exits.
pub(crate) fn into_stream(console: Console) -> io::Result<UnixStream> {
    let ((ours, theirs), input) = (UnixStream::pair()?, console.input()?);
    let user = (theirs.try_clone()?, theirs.try_clone()?);
    thread::Builder::new().spawn(move || splice(user, (console, input)).and(theirs.shutdown(Shutdown::Both)))?;
    Ok(ours)
}

fn attach_as_root(run_id: &str, policy: HeldPolicy) -> Result<(Console, Option<String>), Error> {
    let guest = Scanner::default().find_run(run_id)?;
    if guest.console_has_monitor() {
        return Err(
            "the root view does not relay a console that includes QEMU's monitor; use sudo qd vm console".into(),
        );
    }
    Ok((guest.attach(policy)?, guest.recent_output()))
}

fn serve() -> io::Result<()> {
    let (mut input, mut scanner) = (BufReader::new(io::stdin()), Scanner::default());
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    loop {
        match receive(&mut input)? {
            Request::Scan { is_fresh } => {
                if is_fresh {
                    scanner.invalidate();
                }
                send(&mut output, &Ok::<_, Error>(scanner.scan()))?;
            }
            Request::Perform { run_id, change } => send(&mut output, &Scanner::default().perform(&run_id, &change))?,
            Request::Console { run_id, policy } => {
                let attached = attach_as_root(&run_id, policy);
                send(&mut output, &attached.as_ref().map(|(_, recent)| recent))?;
                let (console, _) = attached.map_err(io::Error::other)?;
                let keys = console.input()?;
                return splice((input, output), (console, keys));
            }
        }
    }
}

/// A worker that runs as root. It stops when this is dropped or the root view ends.
pub(super) struct RootWorker {
    _child: RootChild,
    input: File,
    output: BufReader<File>,
}

impl RootWorker {
    pub(super) fn start() -> Result<Self, Error> {
        let helper = qd_root::current().ok_or("the root view has ended")?;
        let (child, [input, output, _errors]) = helper.worker(Worker::Guests).map_err(failed)?;
        Ok(Self {
            _child: child,
            input: input.into(),
            output: BufReader::new(output.into()),
        })
    }

    pub(super) fn call<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, Error> {
        send(&mut self.input, request)
            .and_then(|()| receive(&mut self.output))
            .map_err(failed)?
    }
}

/// A private socket through which a terminal pane's `qd vm console` reaches a root worker. It passes no other request.
pub(super) struct ConsoleRelay {
    pub(super) path: PathBuf,
    listener: std::os::unix::net::UnixListener,
    _file: qd_kit::files::CleanupGuard<SocketGuard>,
}

impl ConsoleRelay {
    pub(super) fn start(sockets: &Path) -> io::Result<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let directory = sockets.join("guests");
        qd_os::private::create_dir_all(&directory)?;
        let path = directory.join(format!(
            "{}-{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        ));
        let listener = qd_vm_host::names::listen(&path)?;
        listener.set_nonblocking(false)?;
        let (accepting, file) = (listener.try_clone()?, SocketGuard::new(&path)?);
        thread::Builder::new().name("qd-guest-relay".into()).spawn(move || {
            while let Ok((client, _)) = accepting.accept() {
                let _detached =
                    thread::Builder::new().spawn(move || relay(&client).and(client.shutdown(Shutdown::Both)));
            }
        })?;
        Ok(Self {
            _file: qd_kit::files::CleanupGuard::new(path.clone(), file),
            path,
            listener,
        })
    }
}

impl Drop for ConsoleRelay {
    fn drop(&mut self) {
        let _wakes_accept = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

fn relay(client: &UnixStream) -> io::Result<()> {
    let (mut input, mut output) = (BufReader::new(client.try_clone()?), client.try_clone()?);
    let request @ Request::Console { .. } = receive(&mut input)? else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    match RootWorker::start() {
        Ok(mut worker) => {
            send(&mut worker.input, &request)?;
            splice((input, output), (worker.output, worker.input))
        }
        Err(error) => send(&mut output, &Err::<(), _>(error)),
    }
}

/// Attaches through a [`ConsoleRelay`]. Returns the console with its recent output.
pub(crate) fn attach_through(
    relay: &Path,
    run_id: &str,
    policy: HeldPolicy,
) -> Result<(UnixStream, Option<String>), Error> {
    let mut stream = UnixStream::connect(relay).map_err(|_| "the root view has ended")?;
    let run_id = run_id.to_owned();
    send(&mut stream, &Request::Console { run_id, policy }).map_err(failed)?;
    // The console's bytes follow the response, so nothing may be read ahead.
    let recent: Result<_, Error> = receive(&mut BufReader::with_capacity(1, &stream)).map_err(failed)?;
    Ok((stream, recent?))
}
