//! Attaches to a guest's serial console, unless another client has it.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::Path,
    process::Child,
    thread,
    time::{Duration, Instant},
};

use qd_os::process::pids;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
    pty::{self, OpenptFlags},
    termios::{LocalModes, tcgetattr},
};
use serde::{Deserialize, Serialize};

use crate::{
    Error, Guest, Manager, State,
    channel::{Serial, Socket},
    error::Takeover,
    files,
    monitor::Connection,
    process::{self, Process, file_id},
    seen::PanicRecorder,
    socket, virsh,
};

const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time in which virsh reports that libvirt has refused the console.
const REFUSAL_WAIT: Duration = Duration::from_millis(300);
const RECENT_LINES: usize = 200;
const PTY_MAJOR: u32 = 136;
const TELNET_IAC: u8 = 255;

/// The choice for a console that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeldPolicy {
    /// Fail with [`Error::Held`].
    Refuse,
    /// Attach if that is possible.
    Force,
}

/// An attached console. Reads return the guest's output, and dropping it detaches.
#[derive(Debug)]
pub struct Console {
    stream: File,
    virsh: Option<Child>,
    /// For telnet, the number of bytes that remain of a command. QEMU sends only commands of three bytes.
    telnet_skip: Option<u8>,
    recorder: Option<PanicRecorder>,
}

impl Console {
    fn new(stream: File) -> Self {
        Self {
            stream,
            virsh: None,
            telnet_skip: None,
            recorder: None,
        }
    }

    /// Returns the standard error of a virsh that has exited.
    fn virsh_errors(&mut self) -> String {
        let pipe = self.virsh.as_mut().and_then(|it| it.stderr.take());
        pipe.and_then(|it| files::read_lossy(it).ok()).unwrap_or_default()
    }

    /// Returns a writer for the guest's input.
    pub fn input(&self) -> io::Result<File> {
        self.stream.try_clone()
    }

    fn read_output(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = match self.stream.read(buffer) {
                // The other end of a pseudo-terminal has closed.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
                    let errors = self.virsh_errors();
                    return if errors.contains("error") {
                        Err(io::Error::other(virsh::failure(&errors)))
                    } else {
                        Ok(0)
                    };
                }
                result => result?,
            };
            let Some(skip) = self.telnet_skip.as_mut().filter(|_| count > 0) else {
                return Ok(count);
            };
            let mut kept = 0;
            for index in 0..count {
                match (*skip, buffer[index]) {
                    (0, TELNET_IAC) => *skip = 2,
                    (0, byte) => (buffer[kept], kept) = (byte, kept + 1),
                    _ => *skip -= 1,
                }
            }
            if kept > 0 {
                return Ok(kept);
            }
        }
    }
}

impl Read for Console {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.read_output(buffer)?;
        if let Some(recorder) = &mut self.recorder {
            recorder.feed(&buffer[..count]);
        }
        Ok(count)
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        if let Some(virsh) = &mut self.virsh {
            let _has_exited = virsh.kill().and_then(|()| virsh.wait());
        }
    }
}

/// Returns a process other than the guest's that has its pseudo-terminal open.
fn pty_holder(guest: &Process, path: &str) -> Option<u32> {
    let id = file_id(guest.resolve(path))?;
    pids().filter(|pid| *pid != guest.pid).find(|pid| {
        let mut all = process::descriptors(*pid).into_iter().flatten();
        all.any(|(fd, target)| target == Path::new(path) && file_id(format!("/proc/{pid}/fd/{fd}")) == Some(id))
    })
}

fn held(holder: String, takeover: Takeover) -> Error {
    Error::Held { holder, takeover }
}

impl Guest {
    /// Returns why there is no console to attach to, and how to get one.
    #[must_use]
    pub fn missing_console(&self) -> Option<String> {
        Some(match (self.manager, &self.terminal) {
            (Manager::Qd, _) => return None,
            _ if self.state == State::ShutOff => "it is shut off".to_owned(),
            _ if self.console.is_some() => return None,
            (_, Some(terminal)) => format!("its console is the terminal that started it, {terminal}"),
            (Manager::Firecracker, _) => {
                "Firecracker's console is its standard input and output; start it in a pane, or redirect its output to a file".to_owned()
            }
            (Manager::Qemu, _) if self.definition.contains("id=charmonitor") => self.uncontrollable.clone()?,
            (Manager::Qemu, _) => {
                "it has no serial console to attach to; add -serial unix:PATH,server=on,wait=off, and boot it with console=ttyS0".to_owned()
            }
            _ => "it has no serial console to attach to; add <serial type='pty'/> with virsh edit, and boot it with console=ttyS0".to_owned(),
        })
    }

    /// Returns whether the console also leads to QEMU's monitor, which can run programs.
    #[must_use]
    pub fn console_has_monitor(&self) -> bool {
        self.access.is_multiplexed
    }

    /// Opens one of its logs. Fails if only a command line names the file, and the process does not write to it.
    pub fn open_log(&self, path: &str) -> io::Result<File> {
        let file = files::open(path)?;
        if !self.manager.is_libvirt() {
            let process = self.access.process.as_ref().ok_or(io::ErrorKind::NotFound)?;
            fs::read_dir(process.entry("fd"))?;
            if !process.writes(&file) {
                return Err(io::Error::other("the guest does not write to this file"));
            }
        }
        Ok(file)
    }

    /// Returns the last lines of the console log as plain text, if it can be read.
    #[must_use]
    pub fn recent_output(&self) -> Option<String> {
        let text = files::plain_text(&self.open_log(self.console_log.as_ref()?).and_then(files::tail).ok()?);
        let start = text.rmatch_indices('\n').nth(RECENT_LINES).map_or(0, |(at, _)| at + 1);
        Some(text[start..].to_owned())
    }

    /// Attaches to the serial console. Nothing is sent to the guest.
    pub fn attach(&self, policy: HeldPolicy) -> Result<Console, Error> {
        let mut console = self.connect(policy)?;
        let unlogged = self
            .access
            .process
            .clone()
            .filter(|_| self.has_console_output.is_none());
        console.recorder = unlogged.map(PanicRecorder::new);
        Ok(console)
    }

    fn connect(&self, policy: HeldPolicy) -> Result<Console, Error> {
        self.missing_console().map(Error::Failed).map_or(Ok(()), Err)?;
        let process = self.access.process.as_ref().ok_or(Error::Changed);
        match self.access.serial.as_ref().ok_or(Error::Changed)? {
            Serial::Libvirt { path, alias } => {
                let holder = process
                    .ok()
                    .zip(path.as_ref())
                    .and_then(|(it, path)| pty_holder(it, path));
                match holder.map(process::label).filter(|_| policy == HeldPolicy::Refuse) {
                    Some(name) if name.starts_with("libvirtd[") || name.starts_with("virtqemud[") => {
                        Err(self.held_in_libvirt())
                    }
                    Some(name) => Err(held(name, Takeover::Shares)),
                    None => self.attach_through_virsh(alias.as_deref(), policy),
                }
            }
            Serial::Pty(label) => self.attach_to_pty(process?, label, policy),
            Serial::Socket { socket, is_telnet } => {
                let process = process?;
                if let Some(client) = socket.client(process)? {
                    return Err(held(client.describe(), Takeover::Impossible));
                }
                let mut console = Console::new(match socket {
                    // libvirt creates the listener, so the peer's credentials are not QEMU's.
                    Socket::Unix(path) if self.manager.is_libvirt() => {
                        socket::connect_unix(path).map_err(|error| Error::io(path, error))?
                    }
                    _ => socket.connect(process)?,
                });
                console.telnet_skip = is_telnet.then_some(0);
                Ok(console)
            }
        }
    }

    /// Returns the error for a console that a client of libvirt has. Only a local virsh can be named.
    fn held_in_libvirt(&self) -> Error {
        let is_holder = |pid: &u32| {
            let args = process::arguments(*pid);
            args.first().is_some_and(|it| it.ends_with("virsh"))
                && args.iter().any(|it| it.ends_with("console"))
                && args.iter().any(|it| self.is_named(it))
        };
        let holder = pids().find(is_holder).map(process::label);
        held(
            holder.unwrap_or_else(|| "another client of libvirt".to_owned()),
            Takeover::Disconnects,
        )
    }

    fn attach_through_virsh(&self, alias: Option<&str>, policy: HeldPolicy) -> Result<Console, Error> {
        let (virsh, uuid) = self
            .access
            .virsh
            .as_ref()
            .zip(self.uuid.as_ref())
            .ok_or(Error::Changed)?;
        let failed = |error| Error::io("virsh", error);
        // virsh needs a terminal.
        let spawn = || -> io::Result<Console> {
            let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
            let mut console = Console::new(pty::openpt(flags)?.into());
            pty::unlockpt(&console.stream)?;
            let (terminal, mut command) = (pty::ioctl_tiocgptpeer(&console.stream, flags)?, virsh.command());
            command
                .args(["console", "--safe", "--domain", uuid])
                .args(alias.map(|it| format!("--devname={it}")));
            command.args((policy == HeldPolicy::Force).then_some("--force"));
            console.virsh = Some(command.stdin(terminal.try_clone()?).stdout(terminal).spawn()?);
            Ok(console)
        };
        let (mut console, began, mut raw_since) = (spawn().map_err(failed)?, Instant::now(), None);
        while began.elapsed() < OPEN_TIMEOUT {
            if let Some(Ok(Some(_))) = console.virsh.as_mut().map(Child::try_wait) {
                let errors = console.virsh_errors();
                return Err(if errors.contains("Active console session") {
                    self.held_in_libvirt()
                } else {
                    virsh::failure(&errors)
                });
            }
            // virsh discards earlier input when it enters raw mode, and then requests the console.
            let is_raw = tcgetattr(&console.stream).is_ok_and(|it| !it.local_modes.contains(LocalModes::ICANON));
            if is_raw && raw_since.get_or_insert_with(Instant::now).elapsed() > REFUSAL_WAIT {
                return Ok(console);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(failed(io::ErrorKind::TimedOut.into()))
    }

    fn attach_to_pty(&self, process: &Process, label: &str, policy: HeldPolicy) -> Result<Console, Error> {
        let failed = |error| Error::io("its pseudo-terminal", error);
        let number = |(fd, _)| -> Option<u32> {
            let info = files::read(process.entry(&format!("fdinfo/{fd}"))).ok()?;
            info.lines()
                .find_map(|it| it.strip_prefix("tty-index:")?.trim().parse().ok())
        };
        let numbers = Vec::from_iter(process::descriptors(process.pid).map_err(failed)?.filter_map(number));
        let number = match numbers[..] {
            [only] => Some(only),
            _ => Connection::open(&self.access.monitors, process, OPEN_TIMEOUT)
                .ok()
                .and_then(|it| it.pty_number(label)),
        };
        let number = number.filter(|it| numbers.contains(it));
        let number =
            number.ok_or("it has several pseudo-terminals, and no free monitor that identifies the console")?;
        let name = format!("/dev/pts/{number}");
        if let Some(pid) = pty_holder(process, &name).filter(|_| policy == HeldPolicy::Refuse) {
            return Err(held(process::label(pid), Takeover::Shares));
        }
        let open = || -> io::Result<Console> {
            let pin = qd_os::socket::SocketPin::open(Path::new(&process.resolve(&name)))?;
            let (device, owner) = (fs::metadata(pin.proc_path())?, fs::metadata(process.entry(""))?.uid());
            // A process with its own mounts could put any terminal at that path.
            if device.rdev() != rustix::fs::makedev(PTY_MAJOR, number)
                || device.uid() != owner && !process.shares_namespace("mnt")
            {
                return Err(io::Error::other("it belongs to another process"));
            }
            let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
            Ok(Console::new(
                rustix::fs::open(pin.proc_path(), flags, Mode::empty())?.into(),
            ))
        };
        open().map_err(failed)
    }
}
