//! `ssh://` locations, and patterns of paths on other hosts.

use qd_os::text::shell_quote;

use crate::{Destination, Error, expand_hosts};

/// The start of a location on another host.
pub const SCHEME: &str = "ssh://";

/// The parts of `ssh://HOSTS/PATH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Url<'a> {
    /// `[user@]host[:port]`, which may have ranges and patterns.
    pub hosts: &'a str,
    /// The rest with its leading slash. It may be empty.
    pub path: &'a str,
}

impl<'a> Url<'a> {
    /// Splits a location. Returns `None` if it has another scheme or none.
    pub fn parse(text: &'a str) -> Option<Self> {
        let rest = text.strip_prefix(SCHEME)?;
        let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        Some(Self { hosts, path })
    }

    /// Returns each host that it stands for.
    pub fn destinations(&self) -> Result<Vec<Destination>, Error> {
        let names = expand_hosts(self.hosts)?;
        names.iter().map(|name| Destination::parse(name)).collect()
    }

    /// Returns the path as the name of a session, unless it is empty.
    pub fn session(&self) -> Option<&'a str> {
        self.path.strip_prefix('/').filter(|name| !name.is_empty())
    }
}

/// Returns whether a shell would expand a path.
pub fn has_wildcard(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// Quotes a path for sh, except for its wildcards and a leading `~/`.
pub fn quote_glob(path: &str) -> String {
    let (mut quoted, mut rest) = match path.strip_prefix("~/") {
        Some(rest) => ("\"$HOME\"/".to_owned(), rest),
        None => (String::new(), path),
    };
    while !rest.is_empty() {
        let (text, special) = rest.split_at(rest.find(['*', '?', '[', ']']).unwrap_or(rest.len()));
        if !text.is_empty() {
            quoted += &shell_quote(text);
        }
        let length = if special.starts_with("[!") {
            2
        } else {
            special.len().min(1)
        };
        quoted += &special[..length];
        rest = &special[length..];
    }
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_has_hosts_and_a_path() {
        let url = Url::parse("ssh://ops@web{1..2}:22/var/log/*.log").unwrap();
        let hosts = Vec::from_iter(url.destinations().unwrap().iter().map(Destination::to_string));
        assert_eq!(
            (hosts.join(" ").as_str(), url.path),
            ("ops@web1:22 ops@web2:22", "/var/log/*.log")
        );
        assert_eq!(Url::parse("ssh://web/").unwrap().session(), None);
        assert_eq!(Url::parse("ssh://web/work").unwrap().session(), Some("work"));
        assert_eq!(Url::parse("/ssh://web"), None);
    }

    #[test]
    fn only_wildcards_reach_the_shell() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a 1.log", "a 2.log", "$(id);'.log"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let expand = |pattern: &str| {
            let mut sh = std::process::Command::new("sh");
            sh.args(["-c", &format!("printf '%s|' {}", quote_glob(pattern))]);
            let output = sh.env("HOME", ".").current_dir(&dir).output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        assert_eq!(expand("a *.log"), "a 1.log|a 2.log|");
        assert_eq!(expand("~/a [!2-9].lo?"), "./a 1.log|");
        assert_eq!(expand("$(id);'*"), "$(id);'.log|");
        assert_eq!(expand("[`id`]*x"), "[`id`]*x|");
    }
}
