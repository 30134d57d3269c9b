//! Finds the address, host name and path that an error message is about.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use qd_diagnosis::Endpoint;
use qd_host_model::evidence::{ErrorClass, ErrorMessage};

use crate::{Catalog, Marker};

const MAX_PATH_BYTES: usize = 512;
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const MAX_NAME_BYTES: usize = 253;

fn host(word: &str) -> Option<IpAddr> {
    match word.trim_matches(['[', ']']) {
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        word => word.parse::<IpAddr>().ok().map(|ip| ip.to_canonical()),
    }
}

fn port(word: &str) -> Option<u16> {
    word.trim_end_matches(']').parse().ok().filter(|port| *port != 0)
}

/// Returns the first address that is not a client's: `IP:PORT`, `('IP', PORT)`, or a host and `port N`.
pub(crate) fn address(text: &str) -> Option<SocketAddr> {
    // Go prints `LOCAL->PEER`, so the dash keeps the first from parsing.
    let words = text.split(|c: char| c.is_whitespace() || "\"'(),=/@>;{}".contains(c));
    let words = words.map(|word| word.trim_end_matches([':', '.']));
    let (mut previous, mut last_host) = ("", None);
    for word in words.filter(|word| !word.is_empty()) {
        let before = std::mem::replace(&mut previous, word).trim_start_matches('[');
        if ["client", "remote", "remote_addr"].contains(&before) {
            continue;
        }
        if let Some((name, number)) = word.rsplit_once(':')
            && let Some(number) = port(number)
            && let Some(ip) = host(name).or(matches!(name, "" | "*").then_some(ANY))
        {
            return Some(SocketAddr::new(ip, number));
        }
        if let Some(number) = port(word).filter(|_| before.eq_ignore_ascii_case("port") || host(before).is_some()) {
            return Some(SocketAddr::new(last_host.unwrap_or(ANY), number));
        }
        last_host = host(word).or(last_host);
    }
    None
}

/// Parses `NAME`, `NAME:PORT`, Java's `NAME/IP:PORT`, or a name that `port N` follows, at the start of a text.
fn leading_name(text: &str) -> Option<(String, Option<u16>)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "._-".contains(c));
    let name = text[..text.len() - rest.len()].trim_end_matches('.');
    let attached = rest.split(' ').next().unwrap_or_default();
    // The user of a URL is no host, and Java may print the resolver's message in place of the name.
    let is_other = attached.contains('@')
        || ["temporary failure", "name or ", "no "]
            .iter()
            .any(|start| text.starts_with(start));
    let is_name = name.contains(|c: char| c.is_ascii_alphabetic()) && name.len() <= MAX_NAME_BYTES;
    let number = |text: &str| port(text.split(|c: char| !c.is_ascii_digit()).next()?);
    let stated = || {
        [" port ", " port="]
            .iter()
            .find_map(|label| number(rest.split_once(label)?.1))
    };
    let port = attached
        .split_once(':')
        .and_then(|(_, digits)| number(digits))
        .or_else(stated);
    let is_ip = host(text.split([' ', '"', '\'']).next()?).or(host(name)).is_some();
    (is_name && !is_other && !is_ip).then(|| (name.to_owned(), port))
}

/// Returns the host name and port in the message of a failed connection or lookup.
pub(crate) fn host_name(catalog: &Catalog, text: &str) -> Option<(String, Option<u16>)> {
    let text = text.to_ascii_lowercase();
    let after = |marker| text.split_once(marker).map(|(_, rest)| rest);
    let mut endpoints = catalog.markers(Marker::Endpoint).filter_map(after).filter_map(|rest| {
        let mut words = rest.split(' ');
        let has_port = words.next()?.trim_end_matches(':').contains(':') || words.next() == Some("port");
        leading_name(rest).filter(|(_, port)| has_port && port.is_some())
    });
    let unresolved = || leading_name(text.split_once(" could not be resolved")?.0.rsplit(' ').next()?);
    match catalog.markers(Marker::Host).filter_map(after).find_map(leading_name) {
        Some(named) => endpoints.find(|(name, _)| *name == named.0).or(Some(named)),
        None => endpoints.next().or_else(unresolved),
    }
}

/// Returns the server that a failed connection names. Other errors may name a client, whose port differs each time.
#[must_use]
pub fn failed_peer(error: &ErrorMessage) -> Option<Endpoint> {
    use ErrorClass::{AddressInUse, Refused, TimedOut, Unreachable};
    let is_outgoing =
        matches!(error.class, AddressInUse | Refused | TimedOut | Unreachable) || error.upstream.is_some();
    let is_socket = |path: &String| path.contains(".sock") || path.contains("/.s.") || error.text.contains("to unix:");
    (error.address.map(|address| Endpoint::Tcp(address, None)))
        .or_else(|| error.host.clone().map(|(name, port)| Endpoint::Name(name, port)))
        .filter(|_| is_outgoing)
        .or_else(|| error.path.clone().filter(is_socket).map(Endpoint::Unix))
        .filter(|_| !error.is_client_fault)
}

/// Returns the first absolute path in quotes, or else the last one that is not a request's.
pub(crate) fn path(text: &str) -> Option<String> {
    let mut found = None;
    for (offset, _) in text.match_indices('/') {
        let (before, rest) = text.split_at(offset);
        let is_request = ["GET ", "POST ", "PUT ", "DELETE ", "url: "]
            .iter()
            .any(|label| before.ends_with(label));
        if let Some(quote) = before.chars().next_back().filter(|c| matches!(c, '"' | '\'')) {
            found = rest.split(quote).next();
            break;
        }
        if !is_request && (before.is_empty() || before.ends_with([' ', '(', '=']) || before.ends_with("unix:")) {
            let path = rest.split([' ', ':', ',', ')', '"', ';']).next();
            found = path.map(|path| path.trim_end_matches('.'));
        }
    }
    found
        .filter(|path| (2..MAX_PATH_BYTES).contains(&path.len()))
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_are_read_as_runtimes_print_them() {
        for (text, port) in [
            ("dial tcp: lookup db on 127.0.0.11:53: no such host", None),
            ("Get \"http://db:81/a\": dial tcp: lookup db: no such host", Some(81)),
            ("getaddrinfo ENOTFOUND db", None),
            ("could not translate host name \"db\" to address", None),
            (
                "connection to server at \"db\" (192.0.2.7), port 5432 failed",
                Some(5432),
            ),
            ("HTTPConnectionPool(host='db', port=81): Max retries", Some(81)),
            ("Error -2 connecting to db:6379. Name or service not known.", Some(6379)),
            ("Connection refused: db/192.0.2.7:9042", Some(9042)),
            ("Failed to connect to db port 80 after 1 ms", Some(80)),
            ("db could not be resolved (3: Host not found)", None),
        ] {
            assert_eq!(
                host_name(Catalog::current(), text),
                Some(("db".to_owned(), port)),
                "{text}"
            );
        }
        for text in [
            "could not connect to server: Connection refused on port 5432",
            "connection to server at \"fd00::1\", port 5432 failed",
            "cannot connect to amqp://guest:1234@192.0.2.1",
            "main.go:17: dial tcp 192.0.2.1:80: i/o timeout",
        ] {
            assert_eq!(host_name(Catalog::current(), text), None, "{text}");
        }
    }

    #[test]
    fn addresses_are_read_as_runtimes_print_them() {
        for (text, expected) in [
            ("dial tcp [::1]:5432: connect: connection refused", "[::1]:5432"),
            (
                "read tcp 127.0.0.1:40112->127.0.0.1:6379: i/o timeout",
                "127.0.0.1:6379",
            ),
            ("Connect call failed ('127.0.0.1', 8000)", "127.0.0.1:8000"),
            ("server at \"db\" (192.0.2.7), port 5432 failed", "192.0.2.7:5432"),
            ("Pool(host='localhost', port=81): Max retries", "127.0.0.1:81"),
            ("[client 192.0.2.1:5] connect to http://127.0.0.1:9/a", "127.0.0.1:9"),
            ("listen tcp :8080: bind", "0.0.0.0:8080"),
            ("already in use :::3000", "[::]:3000"),
        ] {
            assert_eq!(address(text), expected.parse().ok(), "{text}");
        }
        assert_eq!(address("at 12:30:45 in main.go:17"), None);
    }

    #[test]
    fn the_path_is_the_file_and_not_the_request() {
        for text in [
            "GET /a: open /srv/x: permission denied",
            "/usr/bin/job: cannot create /srv/x: denied",
            "Permission denied: '/srv/x'",
            "connect() to unix:/srv/x failed",
        ] {
            assert_eq!(path(text).as_deref(), Some("/srv/x"), "{text}");
        }
    }
}
