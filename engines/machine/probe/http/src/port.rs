//! Finds the process that listens on a TCP port.

use std::{collections::BTreeMap, fs, io::ErrorKind};

use qd_os::process::{Field, Stat, numbered_entries};
use qd_probe_loader::LoadError;

const TCP_LISTEN: &str = "0A";

/// Returns the descriptor links of the sockets in a `/proc/net/tcp` table that listen on `port`.
fn listening_sockets(table: &str, port: u16) -> Vec<String> {
    let suffix = format!(":{port:04X}");
    let link = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, TCP_LISTEN, _, _, _, _, _, inode, ..] if local.ends_with(&suffix) => {
            Some(format!("socket:[{inode}]"))
        }
        _ => None,
    };
    table.lines().filter_map(link).collect()
}

/// Returns a process's name and its parent.
fn name_and_parent(pid: u32) -> Option<(String, u32)> {
    let stat = Stat::read(pid)?;
    Some((stat.name.to_string(), stat.get(Field::Parent)?))
}

/// Returns the process that listens on a TCP port in this network namespace. Of several, it is the one that the others
/// descend from, such as nginx's master. Fails if there is none, or if they are unrelated.
pub fn listener_of(port: u16) -> Result<u32, LoadError> {
    let refuse = |reason: &str| Err(LoadError::Target(format!("cannot trace port {port}: {reason}")));
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    let sockets = listening_sockets(&tables.concat(), port);
    if sockets.is_empty() {
        return refuse("no process listens on it in this network namespace; for a container, give the pid");
    }
    let (mut holders, mut is_denied) = (BTreeMap::new(), false);
    for pid in numbered_entries("/proc".as_ref()).map_err(|error| LoadError::failed("read /proc", &error))? {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"));
        is_denied |= descriptors
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        let mut links = descriptors
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| fs::read_link(entry.path()).ok());
        if links.any(|link| sockets.iter().any(|socket| link.as_os_str() == socket.as_str())) {
            holders.extend(name_and_parent(pid).map(|process| (pid, process)));
        }
    }
    let count = holders.len();
    // systemd holds the sockets of activated services, and every process descends from it.
    holders.retain(|_, (name, _)| name != "systemd");
    let has_holding_ancestor = |parent: u32| {
        let ancestors = std::iter::successors(Some(parent), |pid| Some(name_and_parent(*pid)?.1));
        ancestors.take(64).any(|pid| holders.contains_key(&pid))
    };
    let roots = Vec::from_iter(holders.iter().filter(|(_, (_, parent))| !has_holding_ancestor(*parent)));
    match roots[..] {
        [(pid, _)] => Ok(*pid),
        [] if count > 0 => refuse("only systemd listens on it; start the service first"),
        [] if is_denied => refuse("permission denied: finding another user's process needs root"),
        [] => refuse("its process is not visible from this pid namespace"),
        _ => {
            let names = Vec::from_iter(roots.iter().take(8).map(|(pid, (name, _))| format!("{pid} ({name})")));
            refuse(&format!(
                "several unrelated processes listen on it: {}; give the pid of one or of their parent",
                names.join(", ")
            ))
        }
    }
}
