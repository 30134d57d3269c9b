//! `qd doctor`: what a session needs of this machine and this terminal, a line each, with the fix where something is wrong. A
//! warning is about something that only one part needs; a failure makes the exit status 1.

use std::path::Path;

use qd_core::Bytes;
use rustix::fs::Access;

use crate::{Failure, cli::Cli, connect, print};

/// What 200 panes need.
const DESCRIPTORS: u64 = 1024;

enum Finding {
    Well(String),
    Warning(String),
    Failed(String),
}
use Finding::{Failed, Warning, Well};

fn var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn terminal() -> Finding {
    let size = rustix::termios::tcgetwinsize(std::io::stdin()).map(|s| (s.ws_col, s.ws_row));
    match (var("TERM").filter(|term| term != "dumb"), size) {
        (None, _) => Failed("TERM names no terminal that can draw: export TERM=xterm-256color".to_owned()),
        (_, Err(_)) => Warning("standard input is no terminal; over ssh, ask for one with ssh -t".to_owned()),
        (Some(term), Ok((cols @ 80.., rows @ 24..))) => Well(format!("{term}, {cols}x{rows}")),
        (Some(term), _) if var("QD_PANE_ID").is_some() => Well(format!("{term}, in a pane")),
        (_, Ok((cols, rows))) => Warning(format!(
            "{cols}x{rows} is less than 80x24: enlarge the window, or qd --layout single"
        )),
    }
}

fn locale() -> Finding {
    let name = ["LC_ALL", "LC_CTYPE", "LANG"]
        .into_iter()
        .find(|name| var(name).is_some())
        .unwrap_or("LANG");
    match var(name) {
        Some(value) if value.to_lowercase().replace('-', "").contains("utf8") => Well(value),
        value => Warning(format!(
            "{} is not UTF-8: export {name}=C.UTF-8, or qd --ascii",
            value.as_deref().unwrap_or("C")
        )),
    }
}

/// The directory itself, or the one that it would be made in.
fn nearest(dir: &Path) -> &Path {
    dir.ancestors().find(|above| above.exists()).unwrap_or(dir)
}

fn state(dir: &Path) -> Finding {
    // With the dot, a file in a directory's place is an error too.
    match rustix::fs::access(nearest(dir).join("."), Access::WRITE_OK | Access::EXEC_OK) {
        Ok(()) => Well(dir.display().to_string()),
        Err(e) => Failed(format!(
            "{}: {e}: make it a directory of yours, or set XDG_STATE_HOME",
            nearest(dir).display()
        )),
    }
}

fn disk(dir: &Path, wanted: u64) -> Finding {
    match rustix::fs::statvfs(nearest(dir)).map(|fs| Bytes(fs.f_bavail.saturating_mul(fs.f_frsize))) {
        Ok(free) if free.0 > wanted => Well(format!("{free} free; a session records up to {}", Bytes(wanted))),
        Ok(free) => Warning(format!(
            "{free} free, and a session records up to {}: make room, or lower recorder_size",
            Bytes(wanted)
        )),
        Err(e) => Failed(format!("{}: {e}: set XDG_STATE_HOME", dir.display())),
    }
}

fn logs() -> Finding {
    let entries = std::fs::read_dir("/var/log").into_iter().flatten().flatten();
    let files: Vec<_> = entries
        .map(|e| e.path())
        .filter(|p| p.is_file() && !p.to_string_lossy().contains("btmp"))
        .collect();
    match files
        .iter()
        .filter(|file| rustix::fs::access(*file, Access::READ_OK).is_err())
        .count()
    {
        0 => Well(format!("{} files of /var/log can be read", files.len())),
        closed => Warning(format!(
            "{closed} of {} files of /var/log cannot be read: sudo usermod -aG adm,systemd-journal $USER, and log in again",
            files.len()
        )),
    }
}

#[cfg(all(feature = "vm", target_arch = "x86_64"))]
fn kvm() -> Finding {
    match qd_vm_host::vm::host().map(|host| host.emulates_guest_kernel()) {
        Ok(Ok(false)) => Well("machines can run".to_owned()),
        Ok(Ok(true)) => Warning(qd_vm_host::linux::EMULATED_KERNEL.to_owned()),
        Ok(Err(e)) => Warning(e.to_string()),
        Err(e) => Warning(e.to_string()),
    }
}

fn logout() -> Finding {
    match qd_server::logind::login_warning() {
        Some(warning) => Warning(warning.to_owned()),
        None => Well("sessions outlive a logout".to_owned()),
    }
}

pub(crate) fn run(cli: &Cli) -> Result<(), Failure> {
    let paths = connect::paths()?;
    let file = cli.config.clone().unwrap_or_else(|| paths.config_file());
    let loaded = qd_config::load(&file);
    let config = match (
        loaded.diagnostics.len(),
        qd_recorder::Redaction::with(loaded.config.redact.iter().map(String::as_str)),
    ) {
        (_, Err(e)) => Failed(format!("{}: {e}", file.display())),
        (0, _) if file.exists() => Well(file.display().to_string()),
        (0, _) => Well("the defaults".to_owned()),
        (n, _) => Warning(format!(
            "{} has {n} findings: qd setup --check shows them",
            file.display()
        )),
    };
    let pty = rustix::pty::openpt(rustix::pty::OpenptFlags::RDWR | rustix::pty::OpenptFlags::NOCTTY);
    let files = match rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        Some(few @ ..DESCRIPTORS) => Warning(format!("only {few} files may be open: ulimit -n {DESCRIPTORS}")),
        limit => Well(format!(
            "{} may be open",
            limit.map_or("any number".to_owned(), |n| n.to_string())
        )),
    };
    let findings = [
        ("terminal", terminal()),
        ("locale", locale()),
        ("config", config),
        (
            "sockets",
            qd_server::SocketDir::open(connect::sockets()?.path()).map_or_else(
                |e| Failed(format!("{e}; XDG_RUNTIME_DIR says where they are")),
                |dir| Well(dir.path().display().to_string()),
            ),
        ),
        ("state", state(&paths.state_dir)),
        (
            "disk",
            disk(
                &paths.state_dir,
                if loaded.config.recorder.is_on() {
                    loaded.config.recorder_bytes as u64
                } else {
                    0
                },
            ),
        ),
        (
            "pty",
            pty.map_or_else(
                |e| Failed(format!("/dev/ptmx: {e}: mount devpts on /dev/pts")),
                |_| Well("shells can be started".to_owned()),
            ),
        ),
        ("files", files),
        ("logs", logs()),
        #[cfg(all(feature = "vm", target_arch = "x86_64"))]
        ("kvm", kvm()),
        ("logout", logout()),
    ];
    for (what, finding) in &findings {
        let (word, text) = match finding {
            Well(text) => ("ok", text),
            Warning(text) => ("warn", text),
            Failed(text) => ("FAIL", text),
        };
        print(&format!("{word:<5} {what:<9} {text}\n"));
    }
    match findings.iter().any(|(_, finding)| matches!(finding, Failed(_))) {
        true => Err(Failure::failed(
            "a session will not work as it should until what failed is put right",
        )),
        false => Ok(()),
    }
}
