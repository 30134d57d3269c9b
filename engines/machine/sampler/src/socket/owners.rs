//! Infers the program behind a socket whose holder's descriptors are hidden.
//!
//! sock_diag gives every user a socket's user, and since Linux 5.8 the cgroup in which an IP socket was created.

use std::{
    collections::{BTreeSet, HashMap},
    os::unix::fs::MetadataExt,
    sync::Arc,
};

use qd_host_model::{Process, ProcessId, Sample, SocketState};
use qd_inspect::{
    cgroup,
    sockets::{SocketActivity, socket_activity},
};

/// Programs that run beside a server, and do not hold its sockets.
const HELPERS: &str = "sh bash dash ash zsh sleep tee cat logger rotatelogs timeout flock su sudo runuser npm tini \
                       dumb-init docker-init mysqld_safe mariadbd-safe";
const MAX_DEPTH: usize = 8;
/// The limit on the connections whose owners [`infer_owners`] looks for. Listeners always count.
const MAX_SOCKETS: usize = 20_000;

/// Gives each socket with a hidden owner the main process of its program, if only one program fits.
pub fn infer_owners(sample: &mut Sample) {
    let mut sockets = Vec::new();
    let _owners_stay_hidden = socket_activity(&mut |activity| {
        if sockets.len() < MAX_SOCKETS || activity.socket.state == SocketState::Listen {
            sockets.push(activity);
        }
    });
    let owners = likely_owners(sample, &sockets, &|_| true);
    for socket in Arc::make_mut(&mut sample.sockets) {
        socket.owner = socket.owner.or_else(|| owners.get(&socket.cookie).copied());
    }
}

/// Returns the main process of the only program that can hold each `wanted` socket, by the socket's cookie.
///
/// The program is an inference, and the holder may be any of its workers. Do not present it as the socket's process.
pub fn likely_owners(
    sample: &Sample,
    sockets: &[SocketActivity],
    wanted: &dyn Fn(&SocketActivity) -> bool,
) -> HashMap<u64, ProcessId> {
    let mount = cgroup::v2_directory();
    let paths = BTreeSet::from_iter(sample.processes.iter().flat_map(|it| cgroups(it)));
    let id = |path: &str| {
        Some(
            mount
                .as_ref()?
                .join(path.trim_start_matches('/'))
                .metadata()
                .ok()?
                .ino(),
        )
    };
    let cgroups = paths.into_iter().filter_map(|it| Some((id(it)?, it))).collect();
    Candidates { sample, cgroups }.owners(sockets, wanted)
}

fn cgroups(process: &Process) -> impl Iterator<Item = &str> {
    let info = &process.info;
    info.cgroup.iter().chain(&info.other_cgroups).map(|it| &**it)
}

/// Returns a process's name without the role that a title adds.
fn program(process: &Process) -> &str {
    process.info.name.split([' ', ':']).next().unwrap_or_default()
}

/// Returns whether a process is a fork that still runs its parent's program.
fn is_worker(process: &Process, parent: &Process) -> bool {
    let has_title = process.info.command.iter().flatten().take(1).any(|it| it.contains(' '));
    program(process) == program(parent) && (has_title || process.info.command == parent.info.command)
}

struct Candidates<'a> {
    sample: &'a Sample,
    /// The paths of the processes' cgroups by their IDs.
    cgroups: HashMap<u64, &'a str>,
}

impl<'a> Candidates<'a> {
    fn owners(&self, sockets: &[SocketActivity], wanted: &dyn Fn(&SocketActivity) -> bool) -> HashMap<u64, ProcessId> {
        let named = || sockets.iter().filter_map(|it| Some((it.socket.path.as_deref()?, it)));
        let listeners: HashMap<_, _> = named().filter(|it| it.1.socket.state == SocketState::Listen).collect();
        let called = named().flat_map(|(path, it)| it.peers.iter().map(move |client| (*client, path)));
        let (called, mut cache) = (called.collect::<HashMap<_, _>>(), HashMap::new());
        let server = |path: &str| self.unix_server(listeners.get(path)?.socket.uid?, path);
        let found = sockets.iter().filter(|it| wanted(it)).filter_map(|it| {
            let (uid, path, peer) = (it.socket.uid?, it.socket.path.as_deref(), called.get(&it.socket.inode));
            let infer = || match (path, peer) {
                (Some(path), _) => server(path),
                (_, Some(path)) => {
                    let server = server(path);
                    self.only(self.of_user(uid).filter(|it| Some(self.main(it)) != server))
                }
                _ => self.in_cgroup(uid, it.cgroup),
            };
            let owner = *cache.entry((uid, it.cgroup, path, peer)).or_insert_with(infer);
            Some((it.socket.cookie, owner?))
        });
        found.collect()
    }

    fn all(&self) -> impl Iterator<Item = &'a Process> {
        let all = self.sample.processes.iter().map(|it| &**it);
        all.filter(|it| !it.info.is_kernel_thread && it.state != 'Z')
    }

    fn of_user(&self, uid: u32) -> impl Iterator<Item = &'a Process> {
        self.all().filter(move |it| it.info.uid == Some(uid))
    }

    fn main(&self, mut process: &'a Process) -> ProcessId {
        for _ in 0..MAX_DEPTH {
            match self.sample.process_by_pid(process.ppid) {
                Some(parent) if is_worker(process, parent) => process = parent,
                _ => break,
            }
        }
        process.id
    }

    /// Returns the main process of some processes if they are all one program.
    fn only(&self, processes: impl Iterator<Item = &'a Process>) -> Option<ProcessId> {
        let servers = processes.filter(|it| HELPERS.split(' ').all(|name| name != program(it)));
        let mut mains = servers.map(|it| self.main(it));
        let main = mains.next().filter(|first| mains.all(|it| it == *first))?;
        // systemd creates sockets for other services.
        (program(self.sample.process(main)?) != "systemd").then_some(main)
    }

    fn in_cgroup(&self, uid: u32, id: Option<u64>) -> Option<ProcessId> {
        let path = id.and_then(|id| self.cgroups.get(&id).copied());
        let is_member = |it: &&Process| cgroups(it).any(|own| Some(own) == path);
        if self.of_user(uid).any(|it| is_member(&it)) {
            self.only(self.of_user(uid).filter(is_member))
        } else if uid == 0 && path.is_some_and(|it| it.ends_with(".service")) {
            // The server has dropped its privileges.
            self.only(self.all().filter(is_member))
        } else {
            self.only(self.of_user(uid))
        }
    }

    /// Chooses among a user's programs by the names in a path, since unix sockets have no cgroup.
    fn unix_server(&self, uid: u32, path: &str) -> Option<ProcessId> {
        let parts = || path.trim_end_matches(".sock").rsplit('/').take(2);
        let is_named = |it: &&Process| {
            let unit = it.info.unit.as_deref().and_then(|it| it.strip_suffix(".service"));
            parts().any(|part| Some(part) == unit || part == program(it))
        };
        let is_similar = |it: &&Process| parts().any(|part| program(it).split('-').next() == Some(part));
        (self.only(self.of_user(uid)))
            .or_else(|| self.only(self.of_user(uid).filter(is_named)))
            .or_else(|| self.only(self.of_user(uid).filter(is_similar)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use qd_host_model::ProcessInfo;

    use super::*;

    /// The pid, parent, user, service and command.
    const PROCESSES: [(u32, u32, u32, &str, &str); 12] = [
        (1, 0, 0, "init", "systemd"),
        (10, 1, 0, "nginx", "nginx"),
        (11, 10, 33, "nginx", "nginx"),
        (20, 1, 0, "php8.2-fpm", "php-fpm8.2"),
        (21, 20, 33, "php8.2-fpm", "php-fpm8.2"),
        (30, 1, 500, "cart", "sh start"),
        (31, 30, 500, "cart", "node cart.js"),
        (40, 1, 500, "stock", "node stock.js"),
        (50, 1, 600, "jobs", "python3 supervisor.py"),
        (51, 50, 600, "jobs", "python3 job.py"),
        (60, 1, 700, "cache", "memcached"),
        (61, 60, 700, "cache", "memcached"),
    ];

    /// Returns the pids for some sockets. A cgroup's ID is the pid of any member.
    fn owners(sockets: &[SocketActivity]) -> Vec<Option<u32>> {
        let processes = PROCESSES.map(|(pid, ppid, uid, service, command)| {
            let command = Vec::from_iter(command.split(' ').map(str::to_owned));
            let info = ProcessInfo {
                name: command[0].clone(),
                command: Some(command),
                uid: Some(uid),
                cgroup: Some(format!("/{service}.service").into()),
                unit: Some(format!("{service}.service")),
                ..ProcessInfo::default()
            };
            Arc::new(Process {
                id: ProcessId { pid, start_ticks: 0 },
                ppid,
                info: info.into(),
                ..Process::default()
            })
        });
        let sample = &Sample {
            processes: processes.to_vec(),
            ..Sample::default()
        };
        let paths = processes
            .iter()
            .filter_map(|it| Some((it.id.pid.into(), cgroups(it).next()?)));
        let found = Candidates {
            sample,
            cgroups: paths.collect(),
        }
        .owners(sockets, &|_| true);
        Vec::from_iter(sockets.iter().map(|it| Some(found.get(&it.socket.cookie)?.pid)))
    }

    fn socket(inode: u64, uid: u32, cgroup: Option<u64>) -> SocketActivity {
        let mut it = SocketActivity {
            cgroup,
            ..SocketActivity::default()
        };
        (it.socket.cookie, it.socket.inode, it.socket.uid) = (inode, inode, Some(uid));
        it.socket.state = SocketState::Established;
        it
    }

    #[test]
    fn an_ip_socket_has_an_owner_only_if_one_program_fits() {
        for (uid, cgroup, expected) in [
            (33, Some(10), Some(10)),
            (500, Some(30), Some(31)),
            (500, Some(40), Some(40)),
            (0, Some(60), Some(60)),
            (700, None, Some(60)),
            (500, None, None),
            (600, Some(50), None),
            (0, Some(1), None),
            (0, Some(99), None),
        ] {
            assert_eq!(owners(&[socket(1, uid, cgroup)]), [expected], "{uid} {cgroup:?}");
        }
    }

    #[test]
    fn a_unix_client_is_not_its_server() {
        for (path, expected) in [
            ("/run/php8.2-fpm.sock", [Some(20), Some(20), Some(10)]),
            ("/run/php/blog.sock", [Some(20), Some(20), Some(10)]),
            ("/run/blog.sock", [None; 3]),
        ] {
            let mut all = [socket(1, 0, None), socket(2, 33, None), socket(3, 33, None)];
            (all[0].socket.path, all[0].socket.state) = (Some(path.to_owned()), SocketState::Listen);
            (all[1].socket.path, all[1].peers) = (Some(path.to_owned()), vec![3]);
            assert_eq!(owners(&all), expected, "{path}");
        }
    }
}
