//! One command at a time on QEMU's monitors. A monitor serves one client, so one that has a client is left alone.

use std::{
    fs::File,
    io::{self, BufReader, Read, Write},
    time::{Duration, Instant},
};

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use serde_json::{Value, json};

use crate::{
    Error, State,
    channel::Monitor,
    model::{IO_ERROR, PANICKED},
    process::Process,
    socket::Client,
};

const MAX_RESPONSE_BYTES: u64 = 1 << 20;
/// The time that a monitor gets to become free, for example after our own last command.
const BUSY_WAIT: Duration = Duration::from_millis(200);
const HMP_PROMPT: &str = "(qemu) ";

/// A connection whose reads share a deadline and a size limit.
pub(crate) struct Connection {
    reader: BufReader<io::Take<File>>,
    is_qmp: bool,
    deadline: Instant,
}

/// The first monitor without a client, or else a client that is in the way.
pub(crate) enum Availability<'a> {
    Free(&'a Monitor),
    Busy(Client),
}

pub(crate) fn availability<'a>(monitors: &'a [Monitor], process: &Process) -> Result<Availability<'a>, Error> {
    // A connection would end that wait, and boot the guest before its manager has connected.
    if process.is_starting() {
        return Err("QEMU is starting, or waits for its first client".into());
    }
    let mut outcome = Err("it has no monitor socket".into());
    for monitor in monitors {
        match monitor.socket.client(process) {
            Ok(None) => return Ok(Availability::Free(monitor)),
            Ok(Some(client)) => outcome = Ok(Availability::Busy(client)),
            Err(error) => outcome = outcome.or(Err(error)),
        }
    }
    outcome
}

pub(crate) fn busy_error(client: Client) -> Error {
    match client {
        Client::Queued => "its monitor does not accept connections".into(),
        Client::Connected(_) => Error::Failed(format!("its monitor is in use by {}", client.describe())),
    }
}

fn failed(error: io::Error) -> Error {
    Error::io("its monitor", error)
}

impl Connection {
    /// Connects to a monitor that has no client.
    pub(crate) fn open(monitors: &[Monitor], process: &Process, timeout: Duration) -> Result<Self, Error> {
        let began = Instant::now();
        loop {
            match availability(monitors, process)? {
                Availability::Free(it) => return Self::greet(it.socket.connect(process)?, it, timeout).map_err(failed),
                Availability::Busy(client) if began.elapsed() > BUSY_WAIT => return Err(busy_error(client)),
                Availability::Busy(_) => std::thread::sleep(BUSY_WAIT / 8),
            }
        }
    }

    fn greet(stream: File, monitor: &Monitor, timeout: Duration) -> io::Result<Self> {
        set_socket_timeout(&stream, Timeout::Recv, Some(timeout))?;
        let mut connection = Self {
            reader: BufReader::new(stream.take(MAX_RESPONSE_BYTES)),
            is_qmp: monitor.is_qmp,
            deadline: Instant::now() + timeout,
        };
        if monitor.is_qmp {
            connection.receive("QMP")?;
            connection.qmp(&json!({"execute": "qmp_capabilities"}))?;
        } else {
            connection.read_until(HMP_PROMPT)?;
        }
        Ok(connection)
    }

    fn read_until(&mut self, end: &str) -> io::Result<String> {
        let (mut bytes, mut byte) = (Vec::new(), [0]);
        while !bytes.ends_with(end.as_bytes()) {
            if self.reader.buffer().is_empty() && Instant::now() > self.deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            if self.reader.read(&mut byte)? == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete response"));
            }
            bytes.extend(byte);
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn send(&mut self, line: &str) -> io::Result<()> {
        self.reader
            .get_mut()
            .get_mut()
            .write_all(format!("{line}\n").as_bytes())
    }

    /// Returns a member of the next message that is not an event.
    fn receive(&mut self, member: &str) -> io::Result<Value> {
        loop {
            let mut text = self.read_until("\n")?;
            // `-qmp-pretty` spreads a message over lines.
            if text.trim() == "{" {
                text += &self.read_until("\n}\r\n")?;
            }
            let message: Value = serde_json::from_str(text.trim_start_matches(|c| c != '{')).unwrap_or_default();
            if message.get("event").is_none() {
                let error = || io::Error::other(message["error"]["desc"].as_str().unwrap_or("invalid response"));
                return message.get(member).cloned().ok_or_else(error);
            }
        }
    }

    fn qmp(&mut self, request: &Value) -> io::Result<Value> {
        self.send(&request.to_string())?;
        self.receive("return")
    }

    /// Returns the output of a command of the human monitor.
    pub(crate) fn hmp(&mut self, command: &str) -> io::Result<String> {
        if self.is_qmp {
            let output =
                self.qmp(&json!({"execute": "human-monitor-command", "arguments": {"command-line": command}}))?;
            return Ok(output.as_str().unwrap_or_default().to_owned());
        }
        self.send(command)?;
        let _echo = self.read_until("\n")?;
        Ok(self
            .read_until(HMP_PROMPT)?
            .trim_end_matches(HMP_PROMPT)
            .trim()
            .to_owned())
    }

    /// Runs a command that has no arguments, and the same name in both protocols.
    pub(crate) fn execute(mut self, command: &str) -> Result<(), Error> {
        let output = if self.is_qmp {
            self.qmp(&json!({"execute": command})).map(|_| String::new())
        } else {
            self.hmp(command)
        };
        let closed = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
        match output {
            Ok(output) if output.is_empty() => Ok(()),
            Ok(output) => Err(Error::Failed(output)),
            Err(error) if command == "quit" && closed.contains(&error.kind()) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }

    pub(crate) fn status(mut self) -> Result<(State, String), Error> {
        let status = if self.is_qmp {
            let response = self.qmp(&json!({"execute": "query-status"})).map_err(failed)?;
            response["status"].as_str().map(str::to_owned)
        } else {
            let output = self.hmp("info status").map_err(failed)?;
            let status = output.strip_prefix("VM status: ").and_then(|it| it.rsplit('(').next());
            status.map(|it| it.trim_end_matches(')').to_owned())
        };
        let (state, reason) = match status.as_deref().ok_or("its monitor: invalid response")? {
            "running" => (State::Running, ""),
            "paused" => (State::Paused, "user"),
            "io-error" => (State::Paused, IO_ERROR),
            "guest-panicked" => (State::Crashed, PANICKED),
            "internal-error" => (State::Crashed, "internal error"),
            "shutdown" => (State::ShutOff, "shutdown"),
            "suspended" => (State::Suspended, ""),
            other @ ("debug" | "inmigrate" | "postmigrate" | "prelaunch" | "finish-migrate" | "restore-vm"
            | "save-vm" | "watchdog") => (State::Paused, other),
            other => (State::Unknown, other),
        };
        Ok((state, reason.to_owned()))
    }

    /// Returns the number of the pseudo-terminal of a character device.
    pub(crate) fn pty_number(mut self, label: &str) -> Option<u32> {
        let (devices, start) = (
            self.hmp("info chardev").ok()?,
            format!("{label}: filename=pty:/dev/pts/"),
        );
        devices
            .lines()
            .find_map(|it| it.strip_prefix(&start)?.trim().parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use std::os::{fd::OwnedFd, unix::net::UnixStream};

    use super::*;
    use crate::channel::Socket;

    fn status(output: &str, timeout: Duration) -> Result<(State, String), Error> {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(output.as_bytes()).unwrap();
        let monitor = Monitor {
            socket: Socket::Tcp(0),
            is_qmp: true,
        };
        Connection::greet(OwnedFd::from(ours).into(), &monitor, timeout)
            .map_err(failed)?
            .status()
    }

    #[test]
    fn events_are_skipped_and_bad_monitors_are_errors() {
        let long = Duration::from_secs(60);
        let output = "{\"QMP\":{}}\n{\"return\":{}}\n{\"event\":\"STOP\"}\n{\"return\":{\"status\":\"io-error\"}}\n";
        assert_eq!(status(output, long), Ok((State::Paused, IO_ERROR.to_owned())));
        assert_eq!(status("SSH-2.0\n", long), Err("its monitor: invalid response".into()));
        assert_eq!(
            status("", Duration::from_millis(1)),
            Err("its monitor timed out".into())
        );
    }
}
