//! Connects a container's network namespace to the host's through pasta, which needs neither root nor a bridge.

use std::{
    fs::{self, File},
    io::{self, PipeReader, Read},
    net::{IpAddr, Ipv4Addr},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, getegid, set_parent_process_death_signal};

use crate::daemonless::{
    Error, PortMapping, Protocol,
    error::IoContext,
    process::{Process, wait_until},
    runtime::find_program,
};

/// The container's address and its gateway's. They are the same in every container, and hide only this /30 from it.
///
/// By default pasta copies the host's. That makes the host unreachable, and fails for a route without a gateway.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 88, 255, 2);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 88, 255, 1);
const PREFIX_LENGTH: u8 = 30;
const GATEWAY_MAC: &str = "9a:55:9a:55:9a:55";
/// The file that pasta writes once the namespace is configured and the ports are bound, relative to the bundle.
const PID_FILE: &str = "runtime/pasta.pid";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of pasta.
pub(crate) fn find() -> Result<PathBuf, Error> {
    find_program(Path::new("pasta")).ok_or(Error::PastaNotFound)
}

/// A running pasta. It is killed on drop, and when the thread that started it ends.
pub(crate) struct Pasta {
    child: Child,
    pub(crate) process: Process,
    stderr: PipeReader,
}

impl Pasta {
    /// Connects the network namespace of process `pid`, and returns when the ports are open.
    ///
    /// The caller must be root in the user namespace that owns it. The working directory must be the bundle.
    pub(crate) fn start(pid: Pid, ports: &[PortMapping]) -> Result<Self, Error> {
        let mut command = Command::new(find()?);
        // pasta's own message would lack the cause.
        for port in ports {
            port.probe()?;
        }
        let routes = |file: &str| fs::read_to_string(Path::new("/proc/net").join(file)).unwrap_or_default();
        let interface = template_interface(&routes("route"), &routes("ipv6_route"));
        command.args(arguments(ports, interface));
        // pasta drops the capability that it would need to open this path.
        let namespace = File::open(format!("/proc/{pid}/ns/net")).context("open the container's network namespace")?;
        // Nothing reads the pipe while pasta runs, so writing must not block.
        let (stderr, stderr_writer) = io::pipe().context("create a pipe")?;
        rustix::io::ioctl_fionbio(&stderr, true).context("create a pipe")?;
        rustix::io::ioctl_fionbio(&stderr_writer, true).context("create a pipe")?;
        command.stdin(namespace).stdout(Stdio::null()).stderr(stderr_writer);
        // SAFETY: the closure makes one system call and does not allocate.
        #[allow(unsafe_code)]
        unsafe {
            command.pre_exec(|| set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from));
        }
        let child = command.spawn().context("run pasta")?;
        let process = Process::open(child.id()).ok_or_else(|| Error::run("cannot watch pasta's process"))?;
        let mut pasta = Self { child, process, stderr };
        let is_ready = || fs::metadata(PID_FILE).is_ok_and(|file| file.len() > 0);
        if !wait_until(START_TIMEOUT, || is_ready() || pasta.process.has_exited()) {
            return Err(Error::run("timed out waiting for pasta to start"));
        }
        pasta.check().map(|()| pasta)
    }

    /// Fails with pasta's last messages if it has exited.
    pub(crate) fn check(&mut self) -> Result<(), Error> {
        let Some(status) = self.child.try_wait().context("wait for pasta")? else {
            return Ok(());
        };
        let mut output = Vec::new();
        let _would_block = self.stderr.read_to_end(&mut output);
        let output = String::from_utf8_lossy(&output);
        // Without a syslog daemon, old versions add such a line to each message.
        let lines = Vec::from_iter(output.lines().filter(|line| !line.ends_with(" bytes to syslog")));
        let last_lines = &lines[lines.len().saturating_sub(3)..];
        let parts = [&[&*format!("pasta ended ({status})")][..], last_lines]
            .concat()
            .join(": ");
        Err(Error::run(parts))
    }
}

impl Drop for Pasta {
    fn drop(&mut self) {
        let _already_exited = self.child.kill();
        let _ = self.child.wait();
    }
}

fn arguments(ports: &[PortMapping], interface: Option<String>) -> Vec<String> {
    // The second line closes the ways to the host's loopback, which pasta opens by default.
    let fixed = format!(
        "--foreground --quiet --pid {PID_FILE} --netns /proc/self/fd/0 --netns-only --no-netns-quit --runas 0:{} \
         --no-map-gw --tcp-ns none --udp-ns none \
         --config-net --ns-ifname eth0 --address {ADDRESS} --netmask {PREFIX_LENGTH} --gateway {GATEWAY} \
         --mac-addr {GATEWAY_MAC} --dns-forward {GATEWAY}",
        // A change of the group would cancel the parent-death signal.
        getegid().as_raw()
    );
    let mut words = Vec::from_iter(fixed.split(' ').map(str::to_owned));
    if let Some(name) = interface {
        words.extend(["--interface".to_owned(), name]);
    }
    for (protocol, flag) in [(Protocol::Tcp, "--tcp-ports"), (Protocol::Udp, "--udp-ports")] {
        let selected = ports.iter().filter(|port| port.protocol == protocol);
        let mut values = Vec::from_iter(
            selected.map(|port| format!("{}/{}:{}", port.host.ip(), port.host.port(), port.container_port)),
        );
        // Without the flag, pasta would publish every port that the container listens on.
        if values.is_empty() {
            values.push("none".to_owned());
        }
        words.extend(values.into_iter().flat_map(|value| [flag.to_owned(), value]));
    }
    words
}

/// Chooses the interface that pasta takes its IPv6 settings from, given `/proc/net/route` and `/proc/net/ipv6_route`.
///
/// pasta finds one itself if there is a default route for IPv4. Otherwise it would disable IPv4, or not start at all.
fn template_interface(ipv4_routes: &str, ipv6_routes: &str) -> Option<String> {
    let is_zero = |digits: &str| digits.bytes().all(|digit| digit == b'0');
    for line in ipv4_routes.lines() {
        if let [name, _, _, _, _, _, _, mask, ..] = Vec::from_iter(line.split_whitespace())[..]
            && is_zero(mask)
            && name != "*"
        {
            return None;
        }
    }
    let name = ipv6_routes
        .lines()
        .find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
            [_, prefix_length, .., name] if is_zero(prefix_length) && name != "lo" => Some(name),
            _ => None,
        });
    Some(name.unwrap_or("lo").to_owned())
}

/// Adapts the host's `resolv.conf` to a container behind pasta.
///
/// pasta forwards the gateway's port 53 to the host's first IPv4 name server. That reaches a resolver on the host's
/// loopback, such as systemd-resolved. Further ones there are unreachable, and are left out.
pub(crate) fn resolv_conf(host: &str) -> String {
    let mut result = String::new();
    let mut has_ipv4_server = false;
    for line in host.lines() {
        let mut words = line.split_whitespace();
        if words.next() != Some("nameserver") {
            result += &format!("{line}\n");
            continue;
        }
        // An address with a zone names an interface of the host, and does not parse.
        let Some(Ok(server)) = words.next().map(str::parse::<IpAddr>) else {
            continue;
        };
        if !server.is_loopback() {
            result += &format!("nameserver {server}\n");
        } else if server.is_ipv4() && !has_ipv4_server {
            result += &format!("nameserver {GATEWAY}\n");
        }
        has_ipv4_server |= server.is_ipv4();
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resolver_on_the_hosts_loopback_is_reached_through_the_gateway() {
        for (host, expected) in [
            (
                "nameserver 127.0.0.53\nsearch lan",
                "nameserver 10.88.255.1\nsearch lan\n",
            ),
            ("nameserver ::1\nnameserver 127.0.0.1\n", "nameserver 10.88.255.1\n"),
            ("nameserver 10.0.0.2\nnameserver 127.0.0.1\n", "nameserver 10.0.0.2\n"),
            ("nameserver fe80::1%eth0\nnameserver fd00::1\n", "nameserver fd00::1\n"),
        ] {
            assert_eq!(resolv_conf(host), expected);
        }
    }

    #[test]
    fn an_interface_is_named_only_without_a_default_route_for_ipv4() {
        let default = "eth0\t00000000\t010200C0\t0003\t0\t0\t0\t00000000\t0\t0\t0";
        let subnet = "eth0\t000200C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0";
        let ipv6 = |name: &str| {
            format!(
                "{0} 00 {0} 00 {0} 00000400 00000001 00000000 00000003 {name}",
                "0".repeat(32)
            )
        };
        assert_eq!(template_interface(default, &ipv6("eth1")), None);
        assert_eq!(template_interface(subnet, &ipv6("eth1")).as_deref(), Some("eth1"));
        assert_eq!(template_interface(subnet, &ipv6("lo")).as_deref(), Some("lo"));
    }
}
