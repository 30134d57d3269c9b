//! Asks a running Redis or memcached for its data, and reads the configuration that it would start from.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::Path,
    time::Duration,
};

use qd_catalog::Program;
use qd_core::Bytes;
use qd_host_model::Sample;
use qd_inspect::ProcessDir;
use qd_redis_rules::Fields;
use qd_services::settings::ConfigReader;
use redis::{Connection, ConnectionAddr, RedisResult};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::{Deserialize, Serialize};

use super::{Amount, Cause, DataReport, Loss, Remedy, SaveError, redis_config::RedisConfig, redis_rules::Comparison};
use crate::{
    ManagedService, Plan,
    startup::{ProgramName, StartupSource},
};

const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CONFIG_BYTES: u64 = 4 << 20;
const MAX_STATS_BYTES: u64 = 64 << 10;
/// A runtime names a volume that the user has not named by this many hexadecimal digits.
const ANONYMOUS_VOLUME_DIGITS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Protocol {
    Redis,
    Memcached,
}

/// A running server with its data in memory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Store {
    protocol: Protocol,
    source: StartupSource,
    pid: u32,
    /// The TCP addresses on which it is known to listen, in its own network namespace.
    addresses: Vec<SocketAddr>,
    /// The catalogue's words for its data.
    description: String,
    /// The directories that outlast its container, if the plan replaces that.
    lasting_directories: Option<Vec<String>>,
}

fn reachable(mut address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) if address.ip().is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) if address.ip().is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address
}

fn lasting_directories(service: &ManagedService, plan: &Plan) -> Option<Vec<String>> {
    let container = service.service.container.as_ref()?;
    let is_anonymous = |source: &str| source.split('/').any(|part| part.len() == ANONYMOUS_VOLUME_DIGITS);
    // Compose hands the anonymous volumes on to the new container.
    let is_handed_on = plan.is_recreation;
    let lasting =
        (container.volumes.iter()).filter(|volume| volume.is_bind || is_handed_on || !is_anonymous(&volume.source));
    let is_replaced = plan.is_recreation || service.unit_replaces_container();
    is_replaced.then(|| lasting.map(|volume| volume.destination.clone()).collect())
}

fn query<T: redis::FromRedisValue>(connection: &mut Connection, words: &[&str]) -> RedisResult<T> {
    redis::cmd(words[0]).arg(&words[1..]).query(connection)
}

fn info(connection: &mut Connection) -> RedisResult<Fields> {
    query::<String>(connection, &["INFO"]).map(|text| Fields::from_info(&text))
}

impl Store {
    pub(super) fn from_service(service: &ManagedService, program: &Program, plan: &Plan) -> Option<Self> {
        let (protocol, executable) = match program.name.as_str() {
            "redis" => (Protocol::Redis, "redis-server"),
            "memcached" => (Protocol::Memcached, "memcached"),
            _ => return None,
        };
        let source = service.startup_source(ProgramName {
            product: program.name.clone(),
            test: executable.to_owned(),
            file_option: None,
        });
        Some(Self {
            protocol,
            pid: source.pid()?,
            source,
            addresses: service.service.tcp_addresses().into_iter().map(reachable).collect(),
            description: program.volatile.as_ref()?.description.clone(),
            lasting_directories: lasting_directories(service, plan),
        })
    }

    pub(super) fn needs_root(&self) -> bool {
        let is_hidden = self.process().cwd().is_none() || self.process().foreign_namespace("net").is_some();
        crate::own_uid() != 0 && is_hidden
    }

    fn process(&self) -> ProcessDir {
        ProcessDir::new(self.pid)
    }

    /// Runs a function on a thread in the server's network namespace.
    fn in_network<T: Send>(&self, connect: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let process = self.process();
        // The namespace of another user's process is hidden, and the same port may be another server's in ours.
        process.namespace("net").ok_or(io::ErrorKind::PermissionDenied)?;
        let enter = || {
            if process.foreign_namespace("net").is_some() {
                move_into_link_name_space(process.open_namespace("net")?.as_fd(), Some(LinkNameSpaceType::Network))?;
            }
            connect()
        };
        let result = std::thread::scope(|scope| scope.spawn(enter).join());
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Returns its addresses. Without root, only its title or arguments have shown them.
    fn tcp_addresses(&self) -> Vec<SocketAddr> {
        let words = self.process().command().join(" ");
        let words = Vec::from_iter(words.split(' '));
        let named = match self.protocol {
            Protocol::Redis => words
                .iter()
                .find_map(|word| word.replace('*', "127.0.0.1").parse().ok()),
            Protocol::Memcached => (words.windows(2).find(|pair| pair[0] == "-p"))
                .and_then(|pair| Some(SocketAddr::from((Ipv4Addr::LOCALHOST, pair[1].parse().ok()?)))),
        };
        self.addresses.iter().copied().chain(named.map(reachable)).collect()
    }

    fn judge_memcached(&self) -> Option<Loss> {
        let read_stats = || {
            let address = *self.tcp_addresses().first().ok_or(io::ErrorKind::NotFound)?;
            let mut stream = self.in_network(|| TcpStream::connect_timeout(&address, REPLY_TIMEOUT))?;
            stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
            stream.write_all(b"stats\r\nquit\r\n")?;
            let lines: io::Result<Vec<String>> = BufReader::new(stream.take(MAX_STATS_BYTES)).lines().collect();
            let lines = lines?;
            let pairs = lines
                .iter()
                .filter_map(|line| line.strip_prefix("STAT ")?.split_once(' '));
            io::Result::Ok(Fields::from_iter(pairs))
        };
        let stats = read_stats().unwrap_or_default();
        let amount = match stats.number("curr_items") {
            Some(0) => return None,
            Some(count) => Amount::Keys(count, Bytes(stats.number("bytes").unwrap_or(0))),
            None => Amount::Described(self.description.clone()),
        };
        Some(Loss {
            amount,
            cause: Cause::InMemory,
            remedy: None,
        })
    }

    /// Reads files as the server sees them.
    fn read_files(&self, pattern: &str) -> io::Result<Vec<String>> {
        let paths = ConfigReader::new(&Sample::default(), self.pid, "/").expand(pattern);
        let read = |path: &String| match self.process().read_file(path, MAX_CONFIG_BYTES) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {path}: {error}"))),
        };
        paths.iter().map(read).collect()
    }

    /// Returns the settings of the next start, if its arguments are known.
    fn declared_config(&self) -> Option<io::Result<RedisConfig>> {
        let startup = self.source.read().ok().filter(|startup| startup.has_own_arguments)?;
        let arguments = Vec::from_iter(startup.command.into_iter().skip(1).map(|word| word.value));
        let mut config = RedisConfig::new(&startup.directory);
        let applied = config.apply_arguments(&arguments, &|pattern| self.read_files(pattern));
        Some(applied.map(|()| config))
    }

    /// Returns the settings that may have the password: the declared ones, or else those of the file that it may use.
    fn login_config(&self) -> RedisConfig {
        self.declared_config().and_then(Result::ok).unwrap_or_else(|| {
            let mut config = RedisConfig::new("/");
            let catalog = qd_catalog::Catalog::load();
            // Only a file that the server's own user could read may give it a password.
            let credentials = self.process().credentials();
            let is_own = |path: &&String| {
                let file = self.process().resolve(path).and_then(|handle| handle.metadata());
                let owned = file.ok().zip(credentials.as_ref());
                owned.is_some_and(|(file, own)| {
                    own.uid == 0 || file.uid() == own.uid || own.groups.contains(&file.gid())
                })
            };
            let usual = catalog
                .by_name("redis")
                .into_iter()
                .flat_map(|program| &program.configuration);
            for path in usual.filter(is_own) {
                let _unreadable =
                    config.apply_arguments(std::slice::from_ref(path), &|pattern| self.read_files(pattern));
            }
            config
        })
    }

    /// Connects to the server. The password of its own configuration is sent only if it asks for one.
    fn connect(&self) -> io::Result<(Connection, Fields)> {
        let login = self.login_config();
        let tcp = self.tcp_addresses().into_iter();
        let tcp = tcp.map(|address| ConnectionAddr::Tcp(address.ip().to_string(), address.port()));
        let socket = Some(login.get("unixsocket")).filter(|path| path.starts_with('/'));
        let socket = socket.map(|path| ConnectionAddr::Unix(self.process().root_path(path).into()));
        let open = |address: ConnectionAddr| {
            let mut connection = redis::Client::open(address)?.get_connection_with_timeout(REPLY_TIMEOUT)?;
            connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
            let fields = match info(&mut connection) {
                Err(error) if error.code() == Some("NOAUTH") && !login.get("requirepass").is_empty() => {
                    query::<()>(&mut connection, &["AUTH", login.get("requirepass")])?;
                    info(&mut connection)?
                }
                result => result?,
            };
            RedisResult::Ok((connection, fields))
        };
        let mut result = Err(io::Error::other("its address was not found"));
        for address in tcp.chain(socket) {
            result = result.or_else(|_| self.in_network(|| open(address).map_err(io::Error::other)));
        }
        result
    }

    /// Returns the running server's settings. Where `CONFIG` is turned off, they are those of its configuration.
    fn current_config(&self, connection: &mut Connection, fields: &Fields, fallback: &RedisConfig) -> RedisConfig {
        let mut config = fallback.clone();
        for name in RedisConfig::names() {
            let reply = query::<Vec<String>>(connection, &["CONFIG", "GET", name]).unwrap_or_default();
            reply.iter().skip(1).take(1).for_each(|value| config.set(name, value));
        }
        config.set(
            "appendonly",
            if fields.number("aof_enabled") == Some(1) {
                "yes"
            } else {
                "no"
            },
        );
        if let Some(directory) = self.process().cwd() {
            config.set("dir", &directory);
        }
        config
    }

    fn has_file(&self, path: &str) -> bool {
        self.process().resolve(path).is_ok()
    }

    /// Returns whether there is the manifest of Redis 7, or the single file of earlier versions.
    fn has_append_only_file(&self, config: &RedisConfig) -> bool {
        self.has_file(&format!("{}.manifest", config.append_only_path()))
            || self.has_file(&format!("{}/{}", config.get("dir"), config.get("appendfilename")))
    }

    fn compare(&self, connection: &mut Connection, fields: &Fields) -> io::Result<DataReport> {
        let with_file = |mut config: RedisConfig| {
            let file = Vec::from_iter(fields.get("config_file"));
            config
                .apply_arguments(&file, &|pattern| self.read_files(pattern))
                .map(|()| config)
        };
        let declared = self.declared_config().transpose()?;
        let configured = declared.clone().map_or_else(|| with_file(RedisConfig::new("/")), Ok)?;
        let current = self.current_config(connection, fields, &configured);
        let is_edited = |path: String| {
            let file = self.process().resolve(&path).and_then(|handle| handle.metadata());
            file.is_ok_and(|file| self.source.is_newer(&file))
        };
        let may_lack_lines = declared.is_none() && fields.get("config_file").is_some_and(is_edited);
        // Unknown arguments stay as they are, so only the file can change a setting.
        let mut next = declared.map_or_else(|| with_file(current.clone()), Ok)?;
        let identity = |path: &str| {
            let metadata = self.process().resolve(path).and_then(|handle| handle.metadata()).ok()?;
            Some((metadata.dev(), metadata.ino()))
        };
        if identity(next.get("dir")).is_some_and(|directory| Some(directory) == identity(current.get("dir"))) {
            next.set("dir", current.get("dir"));
        }
        let is_lasting = |kept: &Vec<String>| kept.iter().any(|path| Path::new(current.get("dir")).starts_with(path));
        let comparison = Comparison {
            info: fields,
            current: &current,
            next: &next,
            has_snapshot: self.has_file(&current.snapshot_path()),
            has_append_only_file: self.has_append_only_file(&current),
            loses_directory: self.lasting_directories.as_ref().is_some_and(|kept| !is_lasting(kept)),
        };
        // A setting that the edited file lacks may come from an argument, or may have been removed.
        let defaults = RedisConfig::new(current.get("dir"));
        let from_file = if may_lack_lines { with_file(defaults)? } else { defaults };
        let from_file = Comparison {
            next: &from_file,
            ..comparison
        };
        let is_in_doubt = may_lack_lines && from_file.loss().is_some();
        Ok(DataReport {
            loss: comparison.loss(),
            unknown: is_in_doubt
                .then(|| "its edited file alone would lose them, and its arguments are hidden".to_owned()),
            dropped_settings: comparison.dropped_settings(),
        })
    }

    /// Returns the loss that the files alone show, for a server that does not reply.
    fn loss_on_disk(&self) -> Option<Loss> {
        let next = self.declared_config()?.ok()?;
        let cause = if next.is_append_only() {
            (!self.has_append_only_file(&next)).then_some(Cause::NoAppendOnlyFile)
        } else {
            next.get("save")
                .is_empty()
                .then(|| Cause::NotStored("save \"\"".to_owned()))
        };
        Some(Loss {
            amount: Amount::Described(self.description.clone()),
            cause: cause?,
            remedy: None,
        })
    }

    pub(crate) fn judge(&self) -> DataReport {
        if self.protocol == Protocol::Memcached {
            let loss = self.judge_memcached();
            let is_uncounted = loss
                .as_ref()
                .is_some_and(|loss| matches!(loss.amount, Amount::Described(_)));
            return DataReport {
                unknown: is_uncounted.then(|| "it does not reply".to_owned()),
                loss,
                dropped_settings: Vec::new(),
            };
        }
        let compared = (self.connect()).and_then(|(mut connection, fields)| self.compare(&mut connection, &fields));
        compared.unwrap_or_else(|error| DataReport {
            loss: self.loss_on_disk(),
            unknown: Some(error.to_string()),
            dropped_settings: Vec::new(),
        })
    }

    fn apply_remedy(&self) -> io::Result<()> {
        let (mut connection, fields) = self.connect()?;
        let Some(loss) = self.compare(&mut connection, &fields)?.loss else {
            return Ok(());
        };
        let remedy = loss.remedy.ok_or_else(|| io::Error::other(loss.cause))?;
        for command in remedy.commands() {
            query::<()>(&mut connection, command).map_err(io::Error::other)?;
        }
        let (activities, status): (&[&str], _) = match remedy {
            Remedy::WriteAppendOnlyFile | Remedy::RewriteAppendOnlyFile => (
                &["aof_rewrite_in_progress", "aof_rewrite_scheduled"],
                "aof_last_bgrewrite_status",
            ),
            Remedy::WriteSnapshot => (
                &["rdb_bgsave_in_progress", "aof_rewrite_in_progress"],
                "rdb_last_bgsave_status",
            ),
        };
        let fields = loop {
            let fields = info(&mut connection).map_err(io::Error::other)?;
            let is_writing = fields.number(activities[0]) == Some(1);
            // A failed rewrite stays scheduled for ever.
            if !is_writing && fields.text(status) == "err" {
                return Err(io::Error::other(
                    "the server could not write the file; its log has the cause",
                ));
            } else if activities.iter().all(|name| fields.number(name) != Some(1)) {
                break fields;
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        let remaining = self.compare(&mut connection, &fields)?.loss;
        remaining.map_or(Ok(()), |loss| Err(io::Error::other(loss.cause)))
    }

    pub(crate) fn save(&self) -> Result<(), SaveError> {
        self.apply_remedy().map_err(|error| SaveError(error.to_string()))
    }
}
