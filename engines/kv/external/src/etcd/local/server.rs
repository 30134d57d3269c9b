//! Finds the etcd that listens at a local address, and its certificates.
//!
//! The requested address only selects among the sockets on which an etcd listens. Anyone can start a program named
//! etcd, so the worker takes that process's root directory, user and groups before it opens a file that it names.

use std::{
    fs,
    io::{self, BufRead},
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use qd_kv_wire::tls::Tls;
use rustix::{
    process::{Gid, Uid},
    thread::{set_thread_gid, set_thread_groups, set_thread_uid},
};

use super::error::WorkerError;

/// etcd's configuration has a few KiB. The limit guards against a path that names something else.
const MAX_CONFIG_BYTES: usize = 1 << 20;

/// Returns the endpoint of the etcd inside k3s, if that runs on this machine. It reads `/proc`.
pub fn k3s_endpoint() -> Option<&'static str> {
    let is_k3s = |pid| fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"k3s-server\n");
    let is_found = qd_os::process::pids().any(is_k3s) && !listeners(([127, 0, 0, 1], 2379).into()).is_empty();
    is_found.then_some("https://127.0.0.1:2379")
}

/// Parses an address of `/proc/net/tcp`, whose 32-bit words are in the machine's byte order.
fn parse_socket(text: &str) -> Option<SocketAddr> {
    let (digits, port) = text.split_once(':')?;
    let word = |index: usize| u32::from_str_radix(digits.get(index * 8..index * 8 + 8)?, 16).ok();
    let bytes = Vec::from_iter((0..4).map_while(word).flat_map(u32::to_ne_bytes));
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4
        .or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from))
        .ok()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

/// Returns the sockets that listen on an address, as the links in `/proc/PID/fd` name them.
fn listeners(address: SocketAddr) -> Vec<PathBuf> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .filter_map(|path| fs::File::open(path).ok());
    // Listeners come first, so the connections of a busy host are not read.
    let is_listener = |row: &String| row.split_whitespace().nth(3) == Some("0A");
    let rows = tables.flat_map(|table| {
        io::BufReader::new(table)
            .lines()
            .map_while(Result::ok)
            .skip(1)
            .take_while(is_listener)
    });
    Vec::from_iter(rows.filter_map(|row| {
        let mut fields = row.split_whitespace();
        let (bound, inode) = (parse_socket(fields.nth(1)?)?, fields.nth(7)?);
        let has_ip = bound.ip() == address.ip() || bound.ip().is_unspecified() && address.ip().is_loopback();
        (has_ip && bound.port() == address.port()).then(|| format!("socket:[{inode}]").into())
    }))
}

/// An etcd or k3s process.
#[derive(Default)]
pub(super) struct Server {
    is_k3s: bool,
    arguments: Vec<String>,
    environment: Vec<String>,
}

impl Server {
    /// Finds the server that listens on an address, and gives this process its view of the files and its rights.
    /// There must be no other thread yet.
    pub(super) fn enter(address: SocketAddr) -> Result<Self, WorkerError> {
        let sockets = listeners(address);
        if sockets.is_empty() && address.ip().is_loopback() {
            return Err(WorkerError::Refused);
        }
        let found = qd_os::process::pids().find_map(|pid| {
            let directory = PathBuf::from(format!("/proc/{pid}"));
            let program = directory.join("exe").read_link().ok()?;
            let name = program.file_name()?.to_str()?.trim_end_matches(" (deleted)");
            ["etcd", "k3s"].contains(&name).then_some(())?;
            let mut links = directory
                .join("fd")
                .read_dir()
                .ok()?
                .filter_map(|entry| entry.ok()?.path().read_link().ok());
            links
                .any(|link| sockets.contains(&link))
                .then_some((directory, name == "k3s"))
        });
        let (directory, is_k3s) = found.ok_or(WorkerError::NoServer)?;
        // Relative paths now stay with this process, even if its ID is reused.
        std::env::set_current_dir(directory)?;
        let list =
            |file| fs::read(file).map(|bytes| String::from_utf8_lossy(&bytes).split('\0').map(str::to_owned).collect());
        let server = Self {
            is_k3s,
            arguments: list("cmdline")?,
            environment: list("environ")?,
        };
        let status = fs::read_to_string("status")?;
        let working_dir = fs::File::open("cwd")?;
        let ids = |name| {
            let values = status
                .lines()
                .find_map(|line| line.strip_prefix(name))
                .unwrap_or_default();
            values.split_whitespace().filter_map(|id| id.parse::<u32>().ok())
        };
        let (user, group) = ids("Uid:").zip(ids("Gid:")).next().ok_or(WorkerError::NoServer)?;
        rustix::process::chroot("root")?;
        rustix::process::fchdir(working_dir)?;
        set_thread_groups(&Vec::from_iter(ids("Groups:").map(Gid::from_raw)))?;
        set_thread_gid(Gid::from_raw(group))?;
        set_thread_uid(Uid::from_raw(user))?;
        Ok(server)
    }

    /// Returns the value of a flag, or of its environment variable.
    fn setting(&self, name: &str) -> Option<&str> {
        let flag = self.arguments.iter().enumerate().rev().find_map(|(index, argument)| {
            match argument.strip_prefix('-')?.trim_start_matches('-').strip_prefix(name)? {
                "" => self.arguments.get(index + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        });
        let variable = format!(
            "{}_{}=",
            if self.is_k3s { "K3S" } else { "ETCD" },
            name.to_uppercase().replace('-', "_")
        );
        flag.or_else(|| self.environment.iter().find_map(|entry| entry.strip_prefix(&variable)))
    }

    /// Returns the files with which a client can connect to this server.
    pub(super) fn certificates(&self) -> Result<Tls, WorkerError> {
        let pair = |stem: PathBuf| (stem.with_extension("crt"), stem.with_extension("key"));
        if self.is_k3s {
            let directory =
                Path::new(self.setting("data-dir").unwrap_or("/var/lib/rancher/k3s")).join("server/tls/etcd");
            return Ok(Tls {
                ca: Some(directory.join("server-ca.crt")),
                identity: Some(pair(directory.join("client"))),
                name: None,
            });
        }
        let config = self
            .setting("config-file")
            .map(|path| qd_os::input::read_text(path, MAX_CONFIG_BYTES))
            .transpose()?;
        let file = |name| {
            config
                .as_ref()
                .map_or_else(|| self.setting(name), |text| client_setting(text, name))
                .map(PathBuf::from)
        };
        let own = file("cert-file")
            .zip(file("key-file"))
            .ok_or(WorkerError::NoCertificate)?;
        // kubeadm and RKE2 keep a client's certificate beside the server's.
        let mut clients = ["healthcheck-client", "client"]
            .into_iter()
            .map(|name| pair(own.0.with_file_name(name)));
        let client = clients.find(|(certificate, key)| certificate.is_file() && fs::File::open(key).is_ok());
        Ok(Tls {
            ca: file("trusted-ca-file"),
            identity: client.or(Some(own)),
            name: None,
        })
    }
}

/// Returns a value from the block `client-transport-security` of etcd's configuration file.
fn client_setting<'a>(config: &'a str, name: &str) -> Option<&'a str> {
    let rest = config
        .lines()
        .skip_while(|line| !line.starts_with("client-transport-security:"))
        .skip(1);
    let mut block = rest.take_while(|line| !line.starts_with(char::is_alphabetic));
    let value = block.find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(':'))?;
    Some(value.split(" #").next()?.trim().trim_matches(['"', '\''])).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_for_peers_are_not_taken_for_those_of_clients() {
        let server = Server {
            arguments: ["etcd", "--cert-file", "a", "--peer-cert-file=p", "--key-file=k"]
                .map(str::to_owned)
                .into(),
            environment: vec!["ETCD_TRUSTED_CA_FILE=ca".to_owned()],
            ..Server::default()
        };
        assert_eq!(
            ["cert-file", "key-file", "trusted-ca-file"].map(|name| server.setting(name)),
            ["a", "k", "ca"].map(Some)
        );
        let config = "client-transport-security:\n  cert-file: '/a' # x\npeer-transport-security:\n  key-file: /p\n";
        assert_eq!(
            ["cert-file", "key-file"].map(|name| client_setting(config, name)),
            [Some("/a"), None]
        );
    }
}
