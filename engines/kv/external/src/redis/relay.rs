//! The root worker, which relays this engine's commands to a socket that only root may open.
//!
//! Its input is a line with the socket's path, then commands. The path only selects among the sockets on which this
//! machine's Redis processes listen.

use std::{
    fs,
    io::{self, BufRead, Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use crate::redis::{response::Response, transport::MAX_RESPONSE_BYTES};

const PROGRAMS: [&str; 4] = ["redis-server", "redis-sentinel", "valkey-server", "valkey-sentinel"];
/// The starts of the commands that the pane sends, apart from `CONFIG SET`.
const COMMANDS: &str = "PING,AUTH,INFO,SELECT,ASKING,SCAN,TYPE,PTTL,MEMORY USAGE,OBJECT,STRLEN,GETRANGE,LLEN,LRANGE,\
    HLEN,HSCAN,SCARD,SSCAN,ZCARD,ZRANGE,XLEN,XRANGE,XINFO,SLOWLOG,LATENCY LATEST,PUBSUB,ACL LIST,ACL LOG,CONFIG GET,\
    CLIENT SETNAME,CLIENT NO-TOUCH,CLIENT LIST,CLIENT KILL,CLIENT UNPAUSE,CLUSTER INFO,CLUSTER NODES,CLUSTER KEYSLOT,\
    CLUSTER FAILOVER,SENTINEL MASTERS,SENTINEL REPLICAS,SENTINEL SENTINELS,SENTINEL MYID,SENTINEL FAILOVER,SET,\
    UNLINK,PEXPIRE,PERSIST,SCRIPT KILL,FUNCTION KILL,BGSAVE,BGREWRITEAOF,FAILOVER,REPLICAOF NO ONE";
/// The starts of the settings that it changes. None names a file or an address.
const SETTINGS: [&str; 9] = [
    "max",
    "min-replicas-",
    "slowlog-",
    "latency-",
    "stop-writes-",
    "save",
    "appendfsync",
    "timeout",
    "client-output-",
];

fn is_allowed(words: &[&[u8]]) -> bool {
    if let [b"CONFIG", b"SET", name, _] = words {
        return SETTINGS.iter().any(|start| name.starts_with(start.as_bytes()));
    }
    COMMANDS
        .split(',')
        .any(|command| words.starts_with(&Vec::from_iter(command.split(' ').map(str::as_bytes))))
}

/// Returns the paths of the unix sockets of Redis processes, each with the process's ID.
fn redis_sockets() -> io::Result<Vec<(PathBuf, i32)>> {
    let table = String::from_utf8_lossy(&fs::read("/proc/net/unix")?).into_owned();
    let listeners = Vec::from_iter(table.lines().filter_map(|line| {
        let (start, path) = line.split_at(line.find(" /")? + 1);
        let [_, _, _, "00010000", _, _, inode] = Vec::from_iter(start.split_whitespace())[..] else {
            return None;
        };
        Some((PathBuf::from(format!("socket:[{inode}]")), path))
    }));
    let mut found = Vec::new();
    for pid in fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok()) {
        if fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| PROGRAMS.contains(&name.trim_end())) {
            let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten();
            for link in descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()) {
                found.extend(
                    listeners
                        .iter()
                        .filter(|(it, _)| *it == link)
                        .map(|(_, path)| (path.into(), pid)),
                );
            }
        }
    }
    Ok(found)
}

fn connect(wanted: &Path) -> io::Result<UnixStream> {
    let wanted = wanted.canonicalize().ok();
    for (path, pid) in redis_sockets()? {
        if wanted.is_some() && path.canonicalize().ok() == wanted {
            let stream = UnixStream::connect(path)?;
            // The path may have been replaced since the process bound it.
            if qd_os::socket::peer_pid(&stream).map(u32::cast_signed) == Some(pid) {
                return Ok(stream);
            }
        }
    }
    Err(io::Error::other("no Redis process listens on this socket"))
}

fn relay(input: &mut dyn BufRead) -> io::Result<()> {
    let mut path = String::new();
    input.take(4096).read_line(&mut path)?;
    let mut server = connect(Path::new(path.trim_end_matches('\n')))?;
    let (mut responses, mut output) = (server.try_clone()?, fs::File::from(rustix::io::dup(io::stdout())?));
    std::thread::Builder::new().spawn(move || {
        // `io::copy` would splice, which locks the pipe against its reader while the server is silent.
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = responses.read(&mut buffer)
            && output.write_all(&buffer[..count]).is_ok()
        {}
        std::process::exit(0)
    })?;
    let mut parser = redis::Parser::new();
    while let Ok(command) = parser.parse_value::<&mut dyn Read>(&mut input.take(MAX_RESPONSE_BYTES as u64)) {
        let words = Vec::from_iter(command.items().unwrap_or_default().iter().map(Response::bytes));
        if !is_allowed(&words) {
            return Err(io::Error::other(
                "the root view does not relay this command; run qd kv redis with sudo",
            ));
        }
        server.write_all(&redis::Cmd::new().arg(words).get_packed_command())?;
    }
    Ok(())
}

/// Serves standard input until it or the server closes. A failure is also sent as an error response.
pub fn serve_root_worker() -> io::Result<()> {
    relay(&mut io::stdin().lock()).inspect_err(|error| drop(write!(io::stdout(), "-DENIED {error}\r\n")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_commands_of_the_pane_are_relayed() {
        let is_allowed = |command: &str| super::is_allowed(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
        assert!(
            ["INFO all", "CONFIG SET maxmemory 1", "REPLICAOF NO ONE"]
                .into_iter()
                .all(is_allowed)
        );
        for command in [
            "",
            "EVAL x 0",
            "MODULE LOAD x",
            "CONFIG SET dir /",
            "CONFIG SET save 1 dir /",
            "REPLICAOF a 1",
        ] {
            assert!(!is_allowed(command), "{command}");
        }
    }
}
