//! Showing a session on this terminal, until it is left: here or on another host, through servers that end and links that
//! break, and on to other sessions and other builds.

use std::{
    os::unix::{net::UnixStream, process::CommandExt},
    process::Command,
    time::{Duration, Instant},
};

use qd_client::{ClientError, Exit, Mouse, Options, Probe, Writer};
use qd_proto::{Attach, AttachMode, Make, ProtoError};
use qd_server::{Archive, SocketDir, SocketError};

use crate::{
    Failure,
    cli::{Cli, ServerArgs},
    connect::{launch, paths},
    print,
    remote::{Host, Lost},
};

/// A server that goes away sooner than this after a client came is counted…
const SOON: Duration = Duration::from_secs(2);
/// …and after so many in a row the client gives up.
const LOST: u32 = 100;
/// The longest rest between two tries to reach another host.
const REST: Duration = Duration::from_secs(5);

/// Where the session is.
pub(crate) enum Place {
    /// On this machine.
    Here(SocketDir),
    /// Behind the system's ssh.
    There(Host),
}

/// What is to be shown.
pub(crate) struct Shown {
    /// Where.
    pub(crate) place: Place,
    /// The session.
    pub(crate) name: String,
    /// What to do when it is not there.
    pub(crate) make: Make,
    /// What the client may do.
    pub(crate) mode: AttachMode,
    /// Detach all others.
    pub(crate) exclusive: bool,
    /// The program of the server that has taken over since, for when that does not understand this one.
    pub(crate) successor: Option<String>,
}

impl Shown {
    /// Shows it until it is left; follows when it is switched to another.
    pub(crate) fn run(mut self, cli: &Cli) -> Result<(), Failure> {
        // How often a server went away soon after it was there.
        let mut lost = 0_u32;
        let mut is_first = true;
        loop {
            let since = Instant::now();
            let stream = self.connect(cli, lost)?;
            let (hello, options) = self.offer(cli, std::mem::take(&mut is_first))?;
            let exit = match qd_client::run(stream, hello, options) {
                // The next server ended too, before it greeted.
                Err(ClientError::Server(ProtoError::Io(_))) if lost > 0 => Exit::ServerGone,
                Err(ClientError::Server(ProtoError::Version { .. })) if self.successor.is_some() => {
                    let exe = self.successor.clone().unwrap_or_default();
                    return Err(self.go_on_as(cli, &exe));
                }
                other => other.map_err(|e| Failure::of(&e))?,
            };
            match exit {
                Exit::Detached(reason) | Exit::Ended(reason) => {
                    print(&format!("[{}: {reason}]\n", self.name));
                    return Ok(());
                }
                Exit::SwitchTo(other, make) => (self.name, self.make, lost) = (other, make, 0),
                Exit::Hangup => return Ok(()),
                // Its holder starts another one, to which the socket is open already.
                Exit::Upgraded(exe) if matches!(self.place, Place::Here(_)) => (self.successor, lost) = (Some(exe), 1),
                Exit::ServerGone | Exit::Upgraded(_) => {
                    lost = if since.elapsed() < SOON { lost + 1 } else { 1 };
                    if lost > LOST {
                        return Err(gone(&self.name));
                    }
                }
                Exit::Failed(why) => return Err(Failure::failed(why)),
            }
        }
    }

    fn connect(&mut self, cli: &Cli, lost: u32) -> Result<UnixStream, Failure> {
        let dir = match &mut self.place {
            Place::Here(dir) => dir,
            Place::There(host) => return reach(host, &self.name, self.make, lost),
        };
        let mut connected = dir.connect(&self.name);
        let deadline = Instant::now() + SOON;
        while lost > 0 && connected.is_err() && Instant::now() < deadline && dir.may_be_restarting() {
            std::thread::sleep(Duration::from_millis(50));
            connected = dir.connect(&self.name);
        }
        match connected {
            Err(SocketError::Missing(_)) if lost > 0 => Err(gone(&self.name)),
            Err(SocketError::Missing(_)) if self.make != Make::No || was_lost(&self.name) => {
                let args = ServerArgs {
                    restore: self.make == Make::Past,
                    ..ServerArgs::default()
                };
                launch(cli, dir, &self.name, &args)?;
                dir.connect(&self.name).map_err(|e| Failure::of(&e))
            }
            other => other.map_err(|e| Failure::of(&e)),
        }
    }

    /// What this terminal is, for the server, and how it is used.
    fn offer(&self, cli: &Cli, is_first: bool) -> Result<(Attach, Options), Failure> {
        let config = crate::connect::load_config(cli)?.config;
        let lookup = |k: &str| std::env::var(k).ok();
        let mut caps = qd_client::probe::from_env(&lookup);
        caps.ascii |= cli.ascii || config.ascii.is_on();
        let remote = matches!(self.place, Place::There(_));
        let by_itself = remote || lookup("QD_NO_DIRECT_TTY").is_some_and(|v| !v.is_empty());
        let options = Options {
            escape: Duration::from_millis(config.escape_time_ms.into()),
            mouse: if config.mouse.is_on() { Mouse::On } else { Mouse::Off },
            probe: if qd_client::probe::may_ask(&lookup) {
                Probe::Ask
            } else {
                Probe::Trust
            },
            // A path there may be another terminal's.
            writer: if by_itself { Writer::Client } else { Writer::Server },
        };
        // What belongs to a connection is brought by the end that is on the session's machine.
        let names = if remote { Vec::new() } else { config.update_environment };
        let layout = crate::serve::layout_for_server(cli).filter(|_| !remote && is_first);
        let layout = layout.map(|layout| (qd_server::LAYOUT_VARIABLE.to_owned(), layout.into_string().ok()));
        let hello = Attach {
            size: qd_client::terminal_size(rustix::stdio::stdout()),
            caps,
            mode: self.mode,
            env: names
                .into_iter()
                .map(|k| (std::env::var(&k).ok(), k))
                .map(|(v, k)| (k, v))
                .chain(layout)
                .collect(),
            tty: rustix::termios::ttyname(rustix::stdio::stdout(), Vec::new())
                .ok()
                .map(|n| n.to_string_lossy().into_owned()),
            exclusive: self.exclusive,
            remote,
        };
        Ok((hello, options))
    }

    /// Becomes the program that serves the session now; gives back why not.
    fn go_on_as(&self, cli: &Cli, exe: &str) -> Failure {
        let mut command = Command::new(exe);
        if let Some(c) = &cli.config {
            command.arg("--config").arg(c);
        }
        for (on, flag) in [(cli.ascii, "--ascii"), (cli.nested, "--nested")] {
            command.args(on.then_some(flag));
        }
        let word = if self.mode == AttachMode::ReadOnly {
            "watch"
        } else {
            "attach"
        };
        // What a test calls this build is not the other one's.
        let e = command.env_remove("QD_TEST_PROTOCOL").args([word, &self.name]).exec();
        Failure::failed(format!(
            "{exe} serves the session now and could not be started here: {e}"
        ))
    }
}

/// Reaches a session on another host, and goes on trying when it was shown before.
fn reach(host: &mut Host, name: &str, make: Make, lost: u32) -> Result<UnixStream, Failure> {
    let mut rest = Duration::from_millis(200);
    if lost > 0 {
        print(&format!(
            "[{name}: the connection to {} broke; trying again, Ctrl-c gives up]\n",
            host.name()
        ));
    }
    loop {
        // What was there once is not made anew.
        match host.connect(name, if lost > 0 { Make::No } else { make }) {
            Ok(stream) => return Ok(stream),
            Err(Lost::Link(_)) if lost > 0 => {
                std::thread::sleep(rest);
                rest = (rest * 2).min(REST);
            }
            Err(Lost::Link(why) | Lost::Session(why)) => return Err(Failure::failed(why)),
        }
    }
}

/// Whether a session was there and ended against its will: then it comes back with who attaches.
fn was_lost(name: &str) -> bool {
    let past = paths().ok().and_then(|p| Archive::new(&p.state_dir).newest(name));
    past.is_some_and(|p| !p.ended)
}

fn gone(name: &str) -> Failure {
    Failure::failed(format!("the server of the session {name} went away"))
}
