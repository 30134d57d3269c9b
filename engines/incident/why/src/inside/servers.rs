//! Tables of well-known servers and runtimes.

use qd_catalog::{Catalog, LimitSetting, Role};
use qd_inspect::config::nginx;

use crate::{scene::Service, services::ConfigFile};

/// The thing that a setting limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LimitKind {
    Workers,
    Clients,
    ProcessSockets,
    PeerConnections,
}

/// A setting that limits concurrency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Limit {
    pub(super) kind: LimitKind,
    pub(super) name: &'static str,
    pub(super) value: Option<u32>,
    pub(super) file: Option<String>,
}

/// Prefixes of the names of garbage collectors' threads.
pub(super) const GC_THREADS: &str =
    "GC Thread|G1 |VM Thread|ZWorker|XWorker|ZDriver|Shenandoah|.NET BGC|.NET Server GC";
/// Prefixes of the names of other threads that serve no request.
pub(super) const RUNTIME_THREADS: &str = "java|VM |C1 |C2 |Reference Handl|Finalizer|Signal Dispatch|Service Thread|\
    Monitor Deflati|Notification Th|Common-Cleaner|Sweeper|Attach Listener|node|V8|libuv|.NET|jemalloc|bio_|tokio-";
/// Prefixes of the programs whose statements explain more than their threads do.
pub(super) const DATABASES: &str = "postgres|postmaster|mysqld|mariadbd|redis-|valkey-";

pub(super) const GARBAGE_COLLECTION: &str = "garbage collection";
pub(super) const PASSWORD_HASHING: &str = "password hashing";
pub(super) const CRYPTOGRAPHY: &str = "hashing or encryption";
/// Kinds of work, and lowercase parts of the functions or libraries that do them. The first match counts.
pub(super) const WORK: [(&str, &str); 10] = [
    (
        GARBAGE_COLLECTION,
        "collectgarbage markcompact scaveng concurrentmarking incrementalmarking markingvisitor sweeper:: runtime.gcbg \
         runtime.gcdrain runtime.gcassist runtime.gcstart runtime.bgsweep gc_heap:: gc_collect gc_mark gc_sweep",
    ),
    ("regular expression (regex) matching", "regex pcre sre_ onig re2::"),
    (
        PASSWORD_HASHING,
        "bcrypt blowfish bf_crypt pbkdf2 scrypt argon2 libcrypt.so",
    ),
    (
        "compression",
        "deflate inflate libz. zlib brotli zstd lzma bz2 compress/ [gzip] longest_match",
    ),
    (
        CRYPTOGRAPHY,
        "libcrypto libssl libgnutls libsodium sha1 sha256 sha512 md5 evp_ crypto/ crypto::",
    ),
    ("JSON processing", "json"),
    ("XML or YAML processing", "libxml libexpat libxslt yaml"),
    (
        "image processing",
        "magick libjpeg libpng libwebp libvips libgd. _imaging",
    ),
    ("SQLite queries", "sqlite"),
    ("the Xdebug extension", "xdebug"),
];

/// Returns whether a name starts with one of the prefixes, which `|` separates.
pub(super) fn is_among(prefixes: &str, name: &str) -> bool {
    prefixes.split('|').any(|prefix| name.starts_with(prefix))
}

pub(super) fn is_event_loop(process_name: &str) -> bool {
    Catalog::current().has_role(process_name, Role::EventLoop)
}

pub(super) fn has_interpreter_lock(process_name: &str) -> bool {
    Catalog::current().has_role(process_name, Role::InterpreterLock)
}

/// Returns the number after a key in a line. Of a range such as `1:5` or `1, 5`, that is the upper bound.
fn value_in(line: &str, keys: &[String]) -> Option<u32> {
    let code = line.split('#').next().filter(|it| !it.trim_start().starts_with(';'))?;
    let words = code.split(|it: char| it.is_whitespace() || "=:,;\"'{}".contains(it));
    let words = Vec::from_iter(words.filter(|it| !it.is_empty()));
    words.iter().enumerate().rev().find_map(|(index, word)| {
        keys.iter().find_map(|key| match word.strip_prefix(key.as_str())? {
            "" => words[index + 1..].iter().map_while(|it| it.parse().ok()).take(2).last(),
            attached => attached.parse().ok().filter(|_| key.len() == 2),
        })
    })
}

/// Returns each value of a known server's settings. A setting that was not found has one entry without a value.
pub(super) fn limits(service: &Service, files: &[ConfigFile]) -> Vec<Limit> {
    let Some(main) = service.main() else {
        return Vec::new();
    };
    let arguments = main.info.command.as_deref().unwrap_or_default().join(" ");
    limits_in(&format!("{} {arguments}", main.info.name), files)
}

fn nginx_limit(files: &[ConfigFile]) -> Limit {
    const NAME: &str = "worker_connections";
    let config = nginx::Config::from_files(files.iter().map(|file| (file.path.as_str(), file.text.as_str())));
    let directive = config.named(NAME).next();
    Limit {
        kind: LimitKind::ProcessSockets,
        name: NAME,
        value: directive.and_then(|directive| directive.value()?.parse().ok().filter(|count| *count > 0)),
        file: directive.map(|directive| directive.file.to_string()),
    }
}

fn limits_in(command: &str, files: &[ConfigFile]) -> Vec<Limit> {
    let words = command.split(' ').filter_map(|it| it.rsplit('/').next());
    let is_run = |server: &str| {
        words
            .clone()
            .flat_map(|it| it.split('.'))
            .any(|it| it.starts_with(server))
    };
    let mut limits = Vec::new();
    if nginx::PROGRAMS.into_iter().any(is_run) {
        limits.push(nginx_limit(files));
    }
    let applies = |setting: &&LimitSetting| setting.commands.iter().any(|command| is_run(command));
    let settings = Catalog::current().programs().flat_map(|program| &program.limits);
    for setting in settings.filter(applies) {
        let keys = &setting.names;
        let name = keys.first().map_or("", String::as_str);
        let kind = if setting.limits_clients {
            LimitKind::Clients
        } else {
            LimitKind::Workers
        };
        let given = Limit {
            kind,
            name,
            value: value_in(command, keys),
            file: None,
        };
        let count = limits.len();
        for file in files.iter().filter(|_| given.value.is_none()) {
            limits.extend(file.text.lines().filter_map(|line| {
                let is_peer = matches!(line.split_whitespace().next(), Some("server" | "default-server"));
                Some(Limit {
                    kind: if is_peer { LimitKind::PeerConnections } else { kind },
                    name,
                    value: Some(value_in(line, keys).filter(|it| *it > 0)?),
                    file: Some(file.path.clone()),
                })
            }));
        }
        if limits.len() == count {
            limits.push(given);
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_from_arguments_and_then_files() {
        for (command, text, expected) in [
            (
                "php-fpm8.2",
                "; pm.max_children = 9\npm.max_children = 5",
                ("pm.max_children", 5),
            ),
            (
                "python3 /bin/gunicorn -w3 app",
                "workers = 8\nworker_processes 2",
                ("--workers", 3),
            ),
            ("puma 6.0", "threads 1, 4 # threads 9", ("threads", 4)),
            (
                "nginx: master",
                "events { worker_connections 64; }",
                ("worker_connections", 64),
            ),
            (
                "java org.apache.catalina.Start",
                "<Connector maxThreads=\"2\"/>",
                ("maxThreads", 2),
            ),
        ] {
            let mut files = [ConfigFile::default()];
            files[0].text = text.into();
            let found = limits_in(command, &files)
                .into_iter()
                .filter_map(|it| Some((it.name, it.value?)));
            assert_eq!(Vec::from_iter(found), [expected]);
        }
        assert_eq!(limits_in("app /srv/nginx/app -w 3", &[]), []);
    }
}
