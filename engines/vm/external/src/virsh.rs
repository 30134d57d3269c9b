//! Runs virsh, with a timeout.

use std::{
    io::{self, Read},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use crate::{Error, files};

/// The places of virsh for root, whose PATH may have directories that other users can write.
const SYSTEM_PROGRAMS: [&str; 2] = ["/usr/bin/virsh", "/run/current-system/sw/bin/virsh"];

/// A connection's URI.
#[derive(Debug, Clone)]
pub(crate) struct Virsh(pub(crate) String);

/// Converts virsh's standard error, whose last error has the cause.
pub(crate) fn failure(errors: &str) -> Error {
    let is_denied = ["Permission denied", "authentication"]
        .iter()
        .any(|it| errors.contains(it));
    if is_denied && errors.contains("failed to connect to the hypervisor") {
        return Error::Denied("libvirt".to_owned());
    }
    let cause = errors
        .split("\nerror: ")
        .last()
        .unwrap_or_default()
        .trim_start_matches("error: ");
    Error::Failed(format!("virsh failed: {}", cause.trim().replace('\n', " ")))
}

fn read_in_background(pipe: Option<impl Read + Send + 'static>) -> io::Result<mpsc::Receiver<io::Result<String>>> {
    let (sender, output) = mpsc::channel();
    thread::Builder::new().spawn(move || pipe.map(|pipe| sender.send(files::read_lossy(pipe))))?;
    Ok(output)
}

impl Virsh {
    pub(crate) fn command(&self) -> Command {
        let is_usable = |path: &&str| rustix::process::geteuid().is_root() && Path::new(path).exists();
        let mut command = Command::new(SYSTEM_PROGRAMS.into_iter().find(is_usable).unwrap_or("virsh"));
        command
            .args(["--quiet", "--connect", &self.0])
            .env("LC_ALL", "C.UTF-8")
            .env_remove("LANGUAGE");
        command.stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, args: &[&str], timeout: Duration) -> Result<String, Error> {
        let failed = |error| Error::io("virsh", error);
        let mut child = self
            .command()
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let mut collect = || -> io::Result<_> {
            let pipes = [
                read_in_background(child.stdout.take())?,
                read_in_background(child.stderr.take())?,
            ];
            let receive = |index: usize| pipes[index].recv_timeout(timeout).map_err(|_| io::ErrorKind::TimedOut);
            Ok((receive(0)??, receive(1)??))
        };
        let outputs = collect();
        if outputs.is_err() {
            let _has_exited = child.kill();
        }
        let (status, (output, errors)) = (child.wait().map_err(failed)?, outputs.map_err(failed)?);
        status.success().then_some(output).ok_or_else(|| failure(&errors))
    }
}
