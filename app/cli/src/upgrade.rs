//! `qd upgrade`: moves running sessions to a new build, whichever protocol version they use.

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    time::{Duration, Instant},
};

use qd_command::{
    Failure, ResultExt,
    output::{print, print_stderr},
    session,
};
use qd_pane::Fronts;
use qd_proto::{Control, Hello};
use qd_sockets::SocketDir;

use crate::cli::UpgradeArgs;

/// How long draining, copying VMs and starting the next server may take.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(120);
/// The prefixes of the versions whose sessions must be upgraded to 0.3.0 first.
const UNSUPPORTED_SERIES: [&str; 2] = ["0.1.", "0.2."];

struct ServerInfo {
    pid: u32,
    build: String,
    /// Whether the last upgrade failed to start its server.
    refused: bool,
}

/// Sends a request in the control protocol, which is the same in every version.
fn request(dir: &SocketDir, name: &str, message: &Control) -> Result<String, Failure> {
    let mut stream = dir.connect(name)?;
    let failed = |e: std::io::Error| Failure::failed(format!("{name}: no response from the server: {e}"));
    stream.set_read_timeout(Some(UPGRADE_TIMEOUT)).map_err(failed)?;
    stream.write_all(message.to_line().as_bytes()).map_err(failed)?;
    skip_greeting(&mut stream).map_err(failed)?;
    let mut line = String::new();
    BufReader::new(stream)
        .take(64 * 1024)
        .read_line(&mut line)
        .map_err(failed)?;
    match line.trim_end().split_once(' ').unwrap_or((line.trim_end(), "")) {
        ("ok", rest) => Ok(rest.to_owned()),
        ("no", why) => Err(Failure::failed(format!("{name}: {why}"))),
        _ => Err(Failure::failed(format!(
            "{name}: its build does not support upgrades; stop the session with that build and start it again"
        ))),
    }
}

/// Reads a greeting of any version.
fn skip_greeting(stream: &mut UnixStream) -> std::io::Result<()> {
    let mut seen = Vec::new();
    let mut byte = [0];
    loop {
        if Hello::parse(&seen).map_err(std::io::Error::other)?.is_some() {
            return Ok(());
        }
        stream.read_exact(&mut byte)?;
        seen.extend_from_slice(&byte);
    }
}

fn server_info(dir: &SocketDir, name: &str) -> Result<ServerInfo, Failure> {
    let line = request(dir, name, &Control::Who)?;
    let words: Vec<&str> = line.split(' ').collect();
    let pid = words.first().and_then(|p| p.parse().ok());
    Ok(ServerInfo {
        pid: pid.ok_or_else(|| Failure::failed(format!("{name}: unexpected response: {line}")))?,
        build: (*words.get(2).unwrap_or(&"?")).to_owned(),
        refused: words.get(3) == Some(&"refused"),
    })
}

pub(crate) fn run(a: &UpgradeArgs) -> Result<(), Failure> {
    let dir = session::sockets();
    let names = if a.names.is_empty() {
        dir.names()?
    } else {
        a.names.clone()
    };
    if names.is_empty() {
        return Err(Failure::failed("no session is running, so there is nothing to upgrade"));
    }
    // The checkpoint format of another executable is unknown.
    let (exe, form) = match &a.exe {
        Some(exe) => (std::path::absolute(exe), None),
        None => (std::env::current_exe(), Some(qd_terminal::CHECKPOINT_FORM)),
    };
    let exe = exe.context("cannot find the executable to upgrade to")?;
    let exe = exe.to_string_lossy().into_owned();
    let mut result = Ok(());
    for name in names {
        // One session that refuses does not hold back the others.
        if let Err(failure) = upgrade(&dir, &name, &exe, form, a) {
            print_stderr(&failure.text);
            result = Err(Failure::new(failure.status, ""));
        }
    }
    result
}

/// Runs `qd check-panes`.
pub(crate) fn check_panes(fronts: Fronts, server: u32) -> Result<(), Failure> {
    let refusals = qd_session::check_panes(fronts, server).map_err(Failure::failed)?;
    print(&format!("{}\n", serde_json::json!(refusals)));
    Ok(())
}

fn upgrade(dir: &SocketDir, name: &str, exe: &str, form: Option<u8>, args: &UpgradeArgs) -> Result<(), Failure> {
    let before = server_info(dir, name)?;
    if UNSUPPORTED_SERIES.iter().any(|series| before.build.starts_with(series)) {
        return Err(Failure::failed(format!(
            "{name}: upgrading from qd {} is unsupported: run `qd upgrade` from qd 0.3.0 first, and then from this build",
            before.build
        )));
    }
    if !args.force {
        let refusals = qd_session::refused_by(Path::new(exe), before.pid);
        let blockers = refusals.unwrap_or_else(|error| vec![error.to_string()]).join("; ");
        if !blockers.is_empty() {
            return Err(Failure::failed(format!(
                "{name}: upgrade refused: {blockers}; --force upgrades anyway"
            )));
        }
    }
    let message = Control::Upgrade {
        form,
        exe: exe.to_owned(),
        is_forced: args.force,
    };
    request(dir, name, &message)?;
    let end = Instant::now() + UPGRADE_TIMEOUT;
    let now = loop {
        match server_info(dir, name) {
            Ok(now) if now.pid != before.pid => break now,
            _ if Instant::now() > end => {
                return Err(Failure::failed(format!(
                    "{name}: timed out waiting for the upgraded server; see the session log"
                )));
            }
            _ => std::thread::sleep(Duration::from_millis(5)),
        }
    };
    if now.refused {
        return Err(Failure::failed(format!(
            "{name}: {exe} failed to start, so the previous build is still serving; see the session log"
        )));
    }
    print(&format!(
        "{name}: served by qd {} (before: {})\n",
        now.build, before.build
    ));
    match request(dir, name, &Control::Losses) {
        Ok(losses) if !losses.is_empty() => Err(Failure::new(u8::from(!args.force), format!("{name}: {losses}"))),
        _ => Ok(()),
    }
}
