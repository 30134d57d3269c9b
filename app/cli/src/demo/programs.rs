//! Starts the demo's services, each under a supervisor. All are this executable under another name, so the host engine
//! examines them as it does any program. They are killed when their parent ends.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    net::SocketAddr,
    os::unix::{fs::symlink, process::parent_id},
    path::{Path, PathBuf},
    process::{Child, Command, ExitCode, Stdio},
    time::Duration,
};

use qd_command::{Failure, ResultExt};
use qd_core::{Clock, RealClock, Timestamp};
use qd_pane::Fronts;
use rustix::process::{Signal, set_parent_process_death_signal, setsid};

use super::{Addresses, BIN_DIR, guest, isolate, samples, shop};

/// The variable that marks one of these programs. Its value is the parent's process ID.
const PARENT_VARIABLE: &str = "QD_DEMO_PARENT";
const SUPERVISOR: &str = "supervise";
const SHOP: &str = "shop";
const PROXY: &str = "qd-proxy";
const STORE: &str = "qd-kv";
const GUEST: &str = "qd-vm";
const PROGRAMS: [&str; 5] = [SUPERVISOR, SHOP, PROXY, STORE, GUEST];
const RESTART_DELAY: Duration = Duration::from_millis(400);
/// `EX_CONFIG` of sysexits.h.
const EXIT_FAILURE: u8 = 78;

/// A program that is killed on drop.
pub(super) struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn link(dir: &Path, name: &str) -> PathBuf {
    dir.join(BIN_DIR).join(name)
}

fn command(dir: &Path, name: &str) -> Command {
    let mut command = Command::new(link(dir, name));
    command
        .env(PARENT_VARIABLE, std::process::id().to_string())
        .stdin(Stdio::null());
    command
}

/// Returns the command that runs a service, with its output and errors in these files of the directory `log`.
fn supervised(dir: &Path, name: &str, logs: [&str; 2]) -> io::Result<Command> {
    let open = |log: &str| {
        File::options()
            .create(true)
            .append(true)
            .open(dir.join("log").join(log))
    };
    let mut supervisor = command(dir, SUPERVISOR);
    isolate(&mut supervisor, dir);
    supervisor.arg(name).stdout(open(logs[0])?).stderr(open(logs[1])?);
    Ok(supervisor)
}

/// Starts the services in `dir`. They end with the calling thread at the latest.
pub(super) fn start(dir: &Path, addresses: Addresses) -> io::Result<Vec<ChildGuard>> {
    fs::create_dir(dir.join(BIN_DIR))?;
    fs::create_dir(dir.join("log"))?;
    for name in PROGRAMS.into_iter().chain(["qd"]) {
        symlink(qd_pane::executable(), link(dir, name))?;
    }
    let mut running = Vec::new();
    if let Some(address) = addresses.store {
        let mut store = supervised(dir, STORE, ["store.log"; 2])?;
        store.args(["kv", "serve", "--listen", &address.to_string(), "--data"]);
        running.push(ChildGuard(store.arg(dir.join("store")).spawn()?));
    }
    if let Some(address) = addresses.guest {
        let mut guest = supervised(dir, GUEST, ["invoices.log"; 2])?;
        guest.args(["vm", "demo", "--headless", "--id", "invoices"]);
        guest.env(guest::ADDRESS_VARIABLE, address.to_string());
        running.push(ChildGuard(guest.spawn()?));
    }
    let mut shop = supervised(dir, SHOP, ["access.log", "shop.log"])?;
    shop.arg("--config").arg(dir.join(samples::SHOP_CONFIG_FILE));
    running.push(ChildGuard(shop.spawn()?));
    if addresses.proxy.is_some() {
        let mut proxy = supervised(dir, PROXY, ["proxy.log"; 2])?;
        proxy.args(["proxy", "--headless", "--workers", "1", "--name", "front", "--config"]);
        running.push(ChildGuard(proxy.arg(dir.join(samples::PROXY_CONFIG_FILE)).spawn()?));
    }
    Ok(running)
}

/// Stops one node of the store, as `qd kv node kill` does. Returns whether it is down.
pub(super) fn kill_node(dir: &Path, store: SocketAddr, node: &str) -> bool {
    let mut qd = Command::new(link(dir, "qd"));
    isolate(&mut qd, dir);
    qd.args(["kv", "node", "--pd", &store.to_string(), "kill", node]);
    qd.output().is_ok_and(|output| output.status.success())
}

/// Runs this process as one of the services, if the demo has started it as one.
///
/// The proxy, the store and the guest are ordinary commands of qd, so this returns `None` once it has prepared them.
pub(crate) fn run_early(name: &str, args: &[OsString], fronts: Fronts) -> Option<ExitCode> {
    if !PROGRAMS.contains(&name) {
        return None;
    }
    let parent: u32 = std::env::var(PARENT_VARIABLE).ok()?.parse().ok()?;
    let _already_leader = setsid();
    // The parent may have ended before the signal was requested.
    if set_parent_process_death_signal(Some(Signal::KILL)).is_err() || parent_id() != parent {
        return Some(EXIT_FAILURE.into());
    }
    let result = match (name, args) {
        (SUPERVISOR, [_, program, arguments @ ..]) => supervise(&program.to_string_lossy(), arguments),
        (SHOP, [_, _, config]) => shop::run(Path::new(config), fronts),
        // Unless that fails, the command continues.
        (GUEST, _) => Err(guest::serve_console().err()?),
        _ => return None,
    };
    if let Err(failure) = result {
        log("FATAL", &failure.text);
    }
    Some(EXIT_FAILURE.into())
}

pub(super) fn now() -> Timestamp {
    RealClock::new().now().wall
}

pub(super) fn log(level: &str, message: &str) {
    let _disk_full = io::stderr().write_all(format!("{} {level} {message}\n", now()).as_bytes());
}

/// Runs a program again whenever it has ended.
fn supervise(name: &str, arguments: &[OsString]) -> Result<(), Failure> {
    let dir = std::env::current_dir()?;
    loop {
        let status = command(&dir, name).args(arguments).status();
        status.context(format_args!("cannot start {name}"))?;
        std::thread::sleep(RESTART_DELAY);
    }
}
