//! A child process of qd for the steps that need root, or a namespace of their own.
//!
//! It reads one request as JSON from its standard input, and writes the reply. No request is on a command line.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
    process::Stdio,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{CommandLine, config_test, data_loss};

/// The argument of `qd` that runs [`serve`].
pub const SUBCOMMAND: &str = "repair-helper";
const MAX_REQUEST_BYTES: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Reads how a service starts, and tests its configuration.
    Test(config_test::HostTest),
    /// Runs a test's command in private namespaces.
    Isolate(config_test::Job),
    /// Creates a PID namespace, and passes a trial start on to its first process.
    IsolateTrial(config_test::Trial),
    /// Runs a trial start, as the first process of a PID namespace.
    Trial(config_test::Trial),
    /// Compares a server's data with what it would start from.
    JudgeLoss(data_loss::Store),
    /// Makes a server write its data to where it would start from.
    Save(data_loss::Store),
}

/// Answers the request on standard input. The process must have only one thread.
pub fn serve() -> io::Result<()> {
    let input = io::BufReader::new(io::stdin().take(MAX_REQUEST_BYTES));
    let reply = match serde_json::from_reader(input)? {
        Request::Test(test) => serde_json::to_vec(&test.run()),
        Request::Isolate(job) => serde_json::to_vec(&job.run_isolated()),
        Request::IsolateTrial(trial) => serde_json::to_vec(&trial.run_in_child()),
        Request::Trial(trial) => serde_json::to_vec(&trial.run_as_init()),
        Request::JudgeLoss(store) => serde_json::to_vec(&store.judge()),
        Request::Save(store) => serde_json::to_vec(&store.save()),
    };
    io::stdout().write_all(&reply?)
}

/// Returns the command of the helper. `executable` is the path of this qd.
pub(crate) fn command(executable: &str, needs_root: bool) -> CommandLine {
    CommandLine::with_rights(needs_root, executable, &[SUBCOMMAND])
}

/// Waits for a child, and kills it at the deadline or once `is_stopped` returns true.
pub(crate) fn wait_until(
    child: &mut std::process::Child,
    deadline: Option<Instant>,
    is_stopped: impl Fn() -> bool,
) -> io::Result<std::process::ExitStatus> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        } else if deadline.is_some_and(|deadline| Instant::now() > deadline) || is_stopped() {
            child.kill()?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends a request to a new helper, and returns its reply. A helper under sudo needs no timeout: sudo may be asking.
pub(crate) fn call<T: DeserializeOwned>(
    command: &CommandLine,
    request: &Request,
    timeout: Option<Duration>,
) -> io::Result<T> {
    let mut input = qd_os::descriptors::memory_file(&serde_json::to_vec(request)?)?;
    input.rewind()?;
    let mut output: File = qd_os::descriptors::memory_file(&[])?;
    let mut child = command.to_command();
    child.stdin(input).stdout(output.try_clone()?).stderr(Stdio::inherit());
    let status = wait_until(
        &mut child.spawn()?,
        timeout.map(|timeout| Instant::now() + timeout),
        || false,
    )?;
    if !status.success() {
        return Err(io::Error::other(format!("`{command}` failed ({status})")));
    }
    output.rewind()?;
    Ok(serde_json::from_reader(io::BufReader::new(output))?)
}
