//! The settings of Redis that decide which data it starts with.

use std::{collections::BTreeMap, io, path::Path};

use qd_core::Bytes;
use qd_inspect::files::join;

/// The settings that matter, each with Redis's default.
const DEFAULTS: [(&str, &str); 12] = [
    ("appenddirname", "appendonlydir"),
    ("appendfilename", "appendonly.aof"),
    ("appendonly", "no"),
    ("databases", "16"),
    ("dbfilename", "dump.rdb"),
    ("dir", "."),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("replicaof", ""),
    ("requirepass", ""),
    ("save", "3600 1"),
    ("unixsocket", ""),
];
const MAX_INCLUDE_DEPTH: usize = 8;

/// The values of those settings. They include the password, so they are never shown whole.
#[derive(Clone, Default)]
pub(super) struct RedisConfig(BTreeMap<&'static str, String>);

/// Returns the text of each file that a pattern matches.
pub(super) type ReadFiles<'a> = &'a dyn Fn(&str) -> io::Result<Vec<String>>;

impl RedisConfig {
    pub(super) fn names() -> impl Iterator<Item = &'static str> {
        DEFAULTS.into_iter().map(|(name, _)| name)
    }

    /// Returns the defaults of a server that starts in a directory.
    pub(super) fn new(directory: &str) -> Self {
        let mut config = Self(DEFAULTS.map(|(name, value)| (name, value.to_owned())).into());
        config.0.insert("dir", directory.to_owned());
        config
    }

    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Sets a setting, unless it does not matter. A relative `dir` starts at the current one.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let name = name.to_lowercase().replace("slaveof", "replicaof");
        let value = match name.as_str() {
            "dir" => Path::new(&join(self.get("dir"), value))
                .components()
                .as_path()
                .display()
                .to_string(),
            "replicaof" if value.eq_ignore_ascii_case("no one") => String::new(),
            "appendonly" | "maxmemory" | "maxmemory-policy" => value.to_lowercase(),
            _ => value.to_owned(),
        };
        if let Some(name) = Self::names().find(|known| *known == name) {
            self.0.insert(name, value);
        }
    }

    fn apply(&mut self, words: &[String], read: ReadFiles<'_>, depth: usize) -> io::Result<()> {
        match words {
            [name, pattern] if name.eq_ignore_ascii_case("include") && depth < MAX_INCLUDE_DEPTH => {
                for text in read(&join(self.get("dir"), pattern))? {
                    for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
                        // Redis has no comment at the end of a line, so a password may start with `#`.
                        let words = shell_words::split(&line.trim().replace(" #", " \\#")).unwrap_or_default();
                        self.apply(&words, read, depth + 1)?;
                    }
                }
            }
            [name, values @ ..] => self.set(name, &values.join(" ")),
            [] => {}
        }
        Ok(())
    }

    /// Applies the arguments of `redis-server`: a file, and then settings as `--name value`.
    pub(super) fn apply_arguments(&mut self, arguments: &[String], read: ReadFiles<'_>) -> io::Result<()> {
        for group in arguments.chunk_by(|_, next| !next.starts_with("--")) {
            let words = match group[0].strip_prefix("--") {
                Some(name) => [&[name.to_owned()], &group[1..]].concat(),
                None => vec!["include".to_owned(), group[0].clone()],
            };
            self.apply(&words, read, 0)?;
        }
        Ok(())
    }

    pub(super) fn is_append_only(&self) -> bool {
        self.get("appendonly") == "yes"
    }

    pub(super) fn snapshot_path(&self) -> String {
        join(self.get("dir"), self.get("dbfilename"))
    }

    /// Returns the path with which the names of the append-only files start, as of Redis 7.
    pub(super) fn append_only_path(&self) -> String {
        join(
            &join(self.get("dir"), self.get("appenddirname")),
            self.get("appendfilename"),
        )
    }

    /// Returns the limit on memory. In Redis, `1k` is 1,000 bytes and `1kb` is 1,024.
    pub(super) fn max_memory(&self) -> Option<Bytes> {
        let value = self.get("maxmemory");
        let digits = value.trim_end_matches(char::is_alphabetic);
        let unit = &value[digits.len()..];
        let base: u64 = if unit.ends_with('b') { 1024 } else { 1000 };
        let power = ["", "k", "m", "g"]
            .iter()
            .position(|prefix| *prefix == unit.trim_end_matches('b'))?;
        let bytes = digits.parse::<u64>().ok()?.checked_mul(base.pow(power as u32))?;
        (bytes > 0).then_some(Bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_and_arguments_override_the_file() {
        let read = |path: &str| {
            Ok(vec![
                match path {
                    "/etc/r.conf" => "dir /var/lib/r/\r\n# appendonly no\nsave 60 1\nrequirepass #x\ninclude more.conf",
                    "/var/lib/r/more.conf" => "AppendOnly YES\nslaveof db 6379\nmaxmemory 2MB\ndbfilename \"a b.rdb\"",
                    _ => "",
                }
                .to_owned(),
            ])
        };
        let mut config = RedisConfig::new("/");
        let arguments = ["/etc/r.conf", "--save", "", "--port", "1"].map(str::to_owned);
        config.apply_arguments(&arguments, &read).unwrap();
        assert!(config.is_append_only());
        assert_eq!(config.snapshot_path(), "/var/lib/r/a b.rdb");
        assert_eq!(
            ["save", "replicaof", "requirepass"].map(|name| config.get(name)),
            ["", "db 6379", "#x"]
        );
        assert_eq!(config.max_memory(), Some(Bytes(2 << 20)));
    }
}
