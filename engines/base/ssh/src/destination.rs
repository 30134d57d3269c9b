//! A host with its user and port, checked so that ssh cannot take it for an option, nor a shell for code.

use std::{fmt, net::Ipv6Addr};

use crate::Error;

/// Characters that a shell would interpret where ssh puts a name into a `ProxyCommand` or `Match exec`.
const SHELL_CHARACTERS: &str = "'\"`$;&<>|(){}[]*?!#,/^";

/// The target of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Destination {
    user: Option<String>,
    host: String,
    port: Option<u16>,
    /// Options as `KEY=VALUE`. They override the user's configuration.
    pub options: Vec<String>,
}

/// Returns whether text is an IPv6 address, with or without a zone.
pub(crate) fn is_ipv6(text: &str) -> bool {
    let address = text.split_once('%').map_or(text, |(address, _zone)| address);
    address.parse::<Ipv6Addr>().is_ok()
}

fn check_name(name: &str, noun: &str, also_refused: &str) -> Result<(), String> {
    let is_refused = |c: &char| c.is_whitespace() || c.is_control() || SHELL_CHARACTERS.contains(*c);
    match name.chars().find(|c| is_refused(c) || also_refused.contains(*c)) {
        _ if name.is_empty() => Err(format!("the {noun} is empty")),
        _ if name.starts_with('-') => Err(format!("the {noun} must not start with -")),
        Some(c) => Err(format!("the {noun} must not contain {c:?}")),
        None => Ok(()),
    }
}

impl Destination {
    /// Parses `[user@]host[:port]`. An IPv6 address needs brackets only before a port.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let (user, address) = text.rsplit_once('@').map_or((None, text), |(a, b)| (Some(a), b));
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !is_ipv6(address) && !address.ends_with(']') => {
                let port = port.parse().ok().filter(|port| *port > 0);
                let invalid = || Error::host(text, "invalid port: expected 1-65535");
                (host, Some(port.ok_or_else(invalid)?))
            }
            _ => (address, None),
        };
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(inner) if is_ipv6(inner) => inner,
            None if !host.contains(':') || is_ipv6(host) => host,
            _ => return Err(Error::host(text, "invalid IPv6 address")),
        };
        // A URL encodes the `@` and `\` in the name of a domain's user.
        let user = user.map(|user| String::from_utf8_lossy(&qd_os::text::percent_decode(user.as_bytes())).into_owned());
        Self::new(user, host, port).map_err(|reason| Error::host(text, reason))
    }

    /// Creates a destination from its parts.
    pub fn from_parts(user: Option<&str>, host: &str, port: Option<u16>) -> Result<Self, Error> {
        Self::new(user.map(str::to_owned), host, port).map_err(|reason| Error::host(host, reason))
    }

    fn new(user: Option<String>, host: &str, port: Option<u16>) -> Result<Self, String> {
        check_name(host, "name", "\\@")?;
        if let Some(user) = &user {
            check_name(user, "user", "%")?;
            if user.ends_with('\\') {
                return Err("the user must not end with \\".to_owned());
            }
        }
        Ok(Self {
            user,
            host: host.to_owned(),
            port,
            options: Vec::new(),
        })
    }

    /// Returns the host's name or address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the user, if one was given.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the port, if one was given.
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Returns the last arguments of ssh before the remote command.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let options = self.options.iter().flat_map(|option| ["-o".to_owned(), option.clone()]);
        let port = self.port.iter().flat_map(|port| ["-p".to_owned(), port.to_string()]);
        let user = self.user.as_ref().map_or_else(String::new, |user| format!("{user}@"));
        options
            .chain(port)
            .chain(["--".to_owned(), user + &self.host])
            .collect()
    }
}

/// Writes the text that [`Destination::parse`] reads.
impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.user.iter().try_for_each(|user| write!(f, "{user}@"))?;
        match self.port {
            Some(port) if is_ipv6(&self.host) => write!(f, "[{}]:{port}", self.host),
            Some(port) => write!(f, "{}:{port}", self.host),
            None => f.write_str(&self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_host_and_port_become_arguments() {
        for (text, expected) in [
            ("web-3", "-- web-3"),
            ("ops@web-3:2222", "-p 2222 -- ops@web-3"),
            ("kim%40corp@web", "-- kim@corp@web"),
            ("kim@corp@web", "-- kim@corp@web"),
            ("CORP\\kim@web", "-- CORP\\kim@web"),
            ("::1", "-- ::1"),
            ("[::1]", "-- ::1"),
            ("ops@[::1]", "-- ops@::1"),
            ("[fe80::1%eth0]:22", "-p 22 -- fe80::1%eth0"),
        ] {
            let destination = Destination::parse(text).unwrap();
            assert_eq!(destination.arguments().join(" "), expected);
            assert_eq!(Destination::parse(&destination.to_string()).unwrap(), destination);
        }
    }

    #[test]
    fn a_name_is_never_an_option_or_shell_text() {
        for text in [
            "",
            "-oProxyCommand=x",
            "-l@web",
            "ops@-v",
            "%2dv@web",
            "a%0ab@web",
            "[-v]",
            "[::1%$(id)]",
            "a b",
            "a\nb",
            "a;b",
            "`id`",
            "$(id)@web",
            "web:0",
            "web:99999",
            "web:",
            "a:b:22",
            "@web",
        ] {
            assert!(Destination::parse(text).is_err(), "{text}");
        }
    }
}
