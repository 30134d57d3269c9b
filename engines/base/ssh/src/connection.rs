//! Builds ssh's command line for a host.
//!
//! `ssh -G` prints the host's configuration without connecting. That decides which connection is shared, and shows the
//! jump host, whose connection is shared as well.

use std::{
    io::Read,
    os::{fd::OwnedFd, unix::net::UnixStream, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{PoisonError, RwLock},
    time::Duration,
};

use qd_os::text::shell_quote;

use crate::{Destination, sharing};

/// The default limit on the time to reach a host.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Stands for `ConnectTimeout 0`, which turns the limit off.
const UNLIMITED: Duration = Duration::from_secs(24 * 3600);
/// How long a shared connection stays open without a user.
const PERSIST: &str = "ControlPersist=60";
const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// A longer chain is probably a loop, and is left to ssh.
const MAX_JUMPS: usize = 4;
/// ssh refuses a command for a host that has one configured. scp overrides it in the same way.
const NO_REMOTE_COMMAND: &str = "RemoteCommand=none";
/// The options by which a host reaches this machine, each with the value that turns it off.
const FORWARDING: [(&str, &str); 5] = [
    ("ForwardAgent", "no"),
    ("ForwardX11", "no"),
    ("PermitLocalCommand", "no"),
    ("Tunnel", "false"),
    ("ClearAllForwardings", "yes"),
];
/// Options since OpenSSH 8.7 that would keep a command from running, with their defaults.
const SESSION_DEFAULTS: [(&str, &str); 3] = [
    ("SessionType", "default"),
    ("StdinNull", "no"),
    ("ForkAfterAuthentication", "no"),
];

static AGENT: RwLock<Option<PathBuf>> = RwLock::new(None);

/// Sets the agent's socket for every later ssh. A session's own variable is stale once its first login has ended.
pub fn set_agent(socket: &Path) {
    *AGENT.write().unwrap_or_else(PoisonError::into_inner) = Some(socket.to_owned());
}

/// Returns whether ssh's messages mean that a host refused the login, so that another attempt would fail as well.
pub fn is_refusal(messages: &str) -> bool {
    let refusals = [
        "Permission denied",
        "Host key verification failed",
        "authentication failures",
    ];
    refusals.iter().any(|text| messages.contains(text))
}

/// Returns whether a line of ssh only reports that it used a connection of its own.
pub fn is_noise(line: &str) -> bool {
    line.starts_with("mux_client_request_session: ") || line.starts_with("ControlSocket ")
}

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The user works on the host, with the agent and ports that the configuration forwards.
    Login,
    /// qd reads from the host. Nothing is forwarded, since the host is not trusted.
    Read,
}

/// The output of `ssh -G`. It is empty if that failed.
struct Config(String);

impl Config {
    fn read(destination: &Destination, timeout: Duration) -> Self {
        let read = || {
            let (output, theirs) = UnixStream::pair().ok()?;
            output.set_read_timeout(Some(timeout)).ok()?;
            let mut ssh = Command::new("ssh");
            ssh.args(["-G", "-o", NO_REMOTE_COMMAND])
                .args(destination.arguments())
                .arg("true");
            ssh.stdin(Stdio::null())
                .stdout(OwnedFd::from(theirs))
                .stderr(Stdio::null());
            let mut child = ssh.spawn().ok()?;
            drop(ssh);
            let mut text = Vec::new();
            let is_complete = output.take(MAX_CONFIG_BYTES).read_to_end(&mut text).is_ok();
            let _has_exited = child.kill();
            let _killed_or_done = child.wait();
            is_complete.then(|| String::from_utf8_lossy(&text).into_owned())
        };
        let config = Self(read().unwrap_or_default());
        // The command that connects reports what is wrong.
        if config.get("hostname").is_some() {
            config
        } else {
            Self(String::new())
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        let mut entries = self.0.lines().filter_map(|line| line.split_once(' '));
        entries.find_map(|(name, value)| (name.eq_ignore_ascii_case(key) && value != "none").then_some(value))
    }

    /// Returns the time that all attempts to connect may take, if the user has set a `ConnectTimeout`.
    fn connect_timeout(&self) -> Option<Duration> {
        let number = |key| self.get(key)?.parse::<u32>().ok().map(u64::from);
        let attempts = number("connectionattempts").unwrap_or(1).max(1);
        Some(match number("connecttimeout")? {
            0 => UNLIMITED,
            // ssh pauses for a second between attempts.
            seconds => Duration::from_secs((seconds + 1) * attempts - 1).min(UNLIMITED),
        })
    }

    fn forwards(&self) -> bool {
        let is_on = |(key, off): &(&str, &str)| self.get(key).is_some_and(|value| value != *off);
        let ports = ["localforward", "remoteforward", "dynamicforward"];
        FORWARDING[..4].iter().any(is_on) || ports.iter().any(|key| self.get(key).is_some())
    }

    /// Returns the last jump host, which is reached through the earlier ones.
    fn jump(&self) -> Option<Destination> {
        // Only ssh can expand its tokens.
        let hops = self.get("proxyjump").filter(|hops| !hops.contains('%'))?;
        let (earlier, last) = hops.rsplit_once(',').map_or((None, hops), |(a, b)| (Some(a), b));
        // ssh also puts an IPv4 address in brackets.
        let parsed = Destination::parse(last).or_else(|_| Destination::parse(&last.replace(['[', ']'], "")));
        let mut destination = parsed.ok()?;
        destination
            .options
            .extend(earlier.map(|hops| format!("ProxyJump={hops}")));
        Some(destination)
    }
}

/// The way to a host.
#[derive(Debug, Clone)]
pub struct Connection {
    destination: Destination,
    hostname: Option<String>,
    has_proxy: bool,
    proxy_command: Option<String>,
    configured_timeout: Option<Duration>,
    options: Vec<String>,
    socket: Option<PathBuf>,
    jump: Option<Box<Connection>>,
    is_recent: bool,
    is_old: bool,
}

impl Connection {
    /// Reads a host's configuration. It blocks for up to `timeout`, which is also the default of `ConnectTimeout`.
    pub fn new(destination: &Destination, purpose: Purpose, timeout: Duration) -> Self {
        Self::with_jumps(destination, purpose, timeout, false, MAX_JUMPS)
    }

    /// Like [`Connection::new`], but `timeout` overrides the configuration's `ConnectTimeout`.
    pub fn with_timeout(destination: &Destination, purpose: Purpose, timeout: Duration) -> Self {
        Self::with_jumps(destination, purpose, timeout, true, MAX_JUMPS)
    }

    fn with_jumps(
        destination: &Destination,
        purpose: Purpose,
        timeout: Duration,
        overrides: bool,
        jumps: usize,
    ) -> Self {
        let config = Config::read(destination, timeout);
        let is_login = purpose == Purpose::Login;
        let mut settings = vec![
            NO_REMOTE_COMMAND.to_owned(),
            // Detects a link that is cut silently.
            format!("ServerAliveInterval={}", if is_login { 3 } else { 5 }),
            "ServerAliveCountMax=3".to_owned(),
        ];
        let configured_timeout = config.connect_timeout().filter(|_| !overrides);
        if configured_timeout.is_none() {
            settings.insert(0, format!("ConnectTimeout={}", timeout.as_secs().max(1)));
        }
        let is_changed = |(key, default): &&(&str, &str)| {
            let is_none = config.0.contains(&format!("\n{} none", key.to_lowercase()));
            is_none || config.get(key).is_some_and(|value| value != *default)
        };
        let restored = SESSION_DEFAULTS.iter().filter(is_changed);
        let disabled = FORWARDING.iter().filter(|_| !is_login);
        settings.extend(restored.chain(disabled).map(|(key, value)| format!("{key}={value}")));

        // The user's own shared connection is preferred while it is open, but it would outlive a forwarded agent.
        let own = config
            .get("controlpath")
            .map(PathBuf::from)
            .filter(|path| sharing::is_listening(path));
        let may_share = !(config.0.is_empty() || is_login && config.forwards());
        let socket = may_share.then(|| own.clone().or_else(|| sharing::socket_path(&config.0)));
        let socket = socket.flatten();
        // ssh discards the messages of a shared connection's proxy, and those may ask the user to log in.
        let has_proxy = config.get("proxyjump").or(config.get("proxycommand")).is_some();
        let only_joins = own.is_some() || is_login && has_proxy;
        let mut jump = None;
        if socket.is_some() && only_joins {
            settings.push("ControlMaster=no".to_owned());
        } else if socket.is_some() {
            settings.extend(["ControlMaster=auto", PERSIST].map(str::to_owned));
            let hop = config.jump().filter(|_| jumps > 0);
            jump = hop.map(|hop| Box::new(Self::with_jumps(&hop, Purpose::Read, timeout, overrides, jumps - 1)));
            settings.extend(jump.iter().map(|jump| jump.proxy_option()));
        }
        let mut options = Vec::from_iter(settings.into_iter().flat_map(|setting| ["-o".to_owned(), setting]));
        if let Some(socket) = socket.as_ref().filter(|_| own.is_none()) {
            options.extend(["-S".to_owned(), socket.display().to_string()]);
        }
        let is_recent = config.get("stdinnull").is_some();
        Self {
            destination: destination.clone(),
            hostname: config.get("hostname").map(str::to_owned),
            has_proxy,
            proxy_command: config.get("proxycommand").map(str::to_owned),
            configured_timeout,
            options,
            socket,
            jump,
            is_recent,
            is_old: !is_recent && !config.0.is_empty(),
        }
    }

    /// Returns the option that connects through this host. ssh's own `ProxyJump` would log in there once per target.
    fn proxy_option(&self) -> String {
        let words = [self.options.clone(), self.destination.arguments()].concat();
        let words = Vec::from_iter(words.iter().map(|word| shell_quote(word).replace('%', "%%")));
        format!("ProxyCommand=ssh -W '[%h]:%p' {}", words.join(" "))
    }

    /// Returns the name or address that ssh connects to.
    pub fn hostname(&self) -> &str {
        self.hostname.as_deref().unwrap_or(self.destination.host())
    }

    /// Returns whether ssh is known to resolve that name on this machine, and not through a proxy.
    pub fn is_direct(&self) -> bool {
        self.hostname.is_some() && !self.has_proxy
    }

    /// Returns the time that the user's `ConnectTimeout` gives ssh to connect, if it is set and applies.
    pub fn configured_timeout(&self) -> Option<Duration> {
        self.configured_timeout
    }

    /// Returns whether the user has configured a `ProxyCommand`.
    pub fn has_proxy_command(&self) -> bool {
        self.proxy_command.is_some()
    }

    /// Returns a connection whose `ProxyCommand` appends its messages to a file. ssh discards them for a shared one.
    pub fn with_proxy_log(&self, log: &Path) -> Self {
        let mut connection = self.clone();
        if let Some(command) = &self.proxy_command {
            let log = shell_quote(&log.to_string_lossy()).replace('%', "%%");
            // The user's shell still parses the command, and its syntax for redirections is unknown.
            let option = format!(r#"ProxyCommand=sh -c 'exec 2>>"$1"; shift; exec "$@"' sh {log} {command}"#);
            connection.options.extend(["-o".to_owned(), option]);
        }
        connection
    }

    /// Returns the host.
    pub fn destination(&self) -> &Destination {
        &self.destination
    }

    /// Returns the socket of the shared connection, if one is used.
    pub fn socket(&self) -> Option<&Path> {
        self.socket.as_deref()
    }

    /// Returns whether the shared connection is open, so that a command needs no login.
    pub fn is_open(&self) -> bool {
        self.socket().is_some_and(sharing::is_listening)
    }

    /// Returns the connection to the jump host, if it is shared.
    pub fn jump(&self) -> Option<&Connection> {
        self.jump.as_deref().filter(|jump| jump.socket.is_some())
    }

    /// Returns whether ssh starts a server's own prompts with `(user@host)`, so that they cannot pass for those of ssh.
    pub fn marks_server_prompts(&self) -> bool {
        self.is_recent
    }

    fn finish(&self, mut ssh: Command, flags: &[&str], remote: Option<&str>) -> Command {
        ssh.args(flags).args(&self.options);
        ssh.args(self.destination.arguments()).args(remote);
        let agent = AGENT.read().unwrap_or_else(PoisonError::into_inner);
        ssh.envs(agent.iter().map(|socket| ("SSH_AUTH_SOCK", socket)));
        ssh
    }

    /// Returns the ssh that runs shell text on the host, without a terminal there. It prompts on this one.
    pub fn command(&self, flags: &[&str], remote: &str) -> Command {
        self.finish(
            Command::new("ssh"),
            &[&["-T", "-e", "none"], flags].concat(),
            Some(remote),
        )
    }

    /// Returns the ssh that opens a login shell.
    pub fn shell(&self, flags: &[&str]) -> Command {
        self.finish(Command::new("ssh"), &[&["-t"], flags].concat(), None)
    }

    /// Returns an ssh that leads its own process group, and prompts through the program `askpass` or not at all.
    /// Without `remote`, it opens the shared connection and exits.
    pub fn background(&self, askpass: Option<&Path>, remote: Option<&str>) -> Command {
        // Before OpenSSH 8.4, the program is used only with a display and without a terminal.
        let needs_session = self.is_old && askpass.is_some();
        let mut ssh = Command::new(if needs_session { "setsid" } else { "ssh" });
        if needs_session {
            ssh.arg("ssh").env("DISPLAY", "none");
        } else {
            ssh.process_group(0);
        }
        ssh.args([if remote.is_some() { "-T" } else { "-N" }, "-e", "none"]);
        match askpass {
            Some(program) => ssh.env("SSH_ASKPASS", program).env("SSH_ASKPASS_REQUIRE", "force"),
            None => ssh.args(["-o", "BatchMode=yes"]),
        };
        self.finish(ssh, &[], remote)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_hop_is_the_jump_host() {
        let jump = |hops: &str| {
            let destination = Config(format!("hostname a\nproxyjump {hops}\n")).jump()?;
            Some(destination.arguments().join(" "))
        };
        assert_eq!(jump("gate").unwrap(), "-- gate");
        assert_eq!(
            jump("a,b,ops@[10.0.0.1]:22").unwrap(),
            "-o ProxyJump=a,b -p 22 -- ops@10.0.0.1"
        );
        assert_eq!(jump("[::1]:22").unwrap(), "-p 22 -- ::1");
        assert_eq!([jump("%r@gate"), jump("none")], [None, None]);
    }

    #[test]
    fn the_configured_timeout_covers_all_attempts() {
        let timeout = |text: &str| Config(text.to_owned()).connect_timeout();
        assert_eq!(timeout("connecttimeout none"), None);
        assert_eq!(timeout("connecttimeout 0"), Some(UNLIMITED));
        assert_eq!(
            timeout("connecttimeout 40\nconnectionattempts 2"),
            Some(Duration::from_secs(81))
        );
    }

    #[test]
    fn forwarding_is_recognised() {
        let plain = "forwardagent no\nforwardx11 no\npermitlocalcommand no\ntunnel false\nclearallforwardings no\n";
        assert!(!Config(plain.to_owned()).forwards());
        for line in ["forwardagent yes", "forwardagent /run/agent", "remoteforward 80 [a]:80"] {
            assert!(Config(format!("{line}\n{plain}")).forwards(), "{line}");
        }
    }
}
