//! Relays one request to a container daemon.
//!
//! A connection to a daemon can run any command as root, so the session never gets one. The helper takes only the request
//! line, checks it, and writes a request of its own without a body.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    os::{fd::AsFd, unix::net::UnixStream},
    path::Path,
};

use crate::{Channel, channel::wait_readable};

const MAX_HEAD_BYTES: u64 = 16 << 10;
const REFUSAL: &str = r#"{"message":"the root view does not relay this request; use sudo"}"#;

pub(super) fn relay(socket: &Path, channel: &Channel) -> io::Result<()> {
    let daemon = UnixStream::connect(socket)?;
    channel.respond(Ok(()))?;
    // The channel carries HTTP from here on, so an error can only close it.
    let _closed = exchange(&channel.0, &daemon);
    Ok(())
}

fn exchange(mut client: &UnixStream, mut daemon: &UnixStream) -> io::Result<()> {
    let mut lines = BufReader::new(client.take(MAX_HEAD_BYTES)).lines();
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    while !lines.next().ok_or(io::ErrorKind::UnexpectedEof)??.is_empty() {}
    let request = first.strip_suffix(" HTTP/1.1").and_then(|line| line.split_once(' '));
    let Some((method, target)) = request.filter(|(method, target)| is_allowed(method, target)) else {
        let headers = format!("Content-Type: application/json\r\nContent-Length: {}", REFUSAL.len());
        return client.write_all(format!("HTTP/1.1 403 Forbidden\r\n{headers}\r\n\r\n{REFUSAL}").as_bytes());
    };
    let headers = "Host: localhost\r\nConnection: close\r\nContent-Length: 0";
    daemon.write_all(format!("{method} {target} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
    let mut chunk = vec![0; 32 << 10];
    // The client sends nothing more, so it is readable only once it has closed.
    while let [_, false] = wait_readable([daemon.as_fd(), client.as_fd()], None)? {
        match daemon.read(&mut chunk)? {
            0 => break,
            length => client.write_all(&chunk[..length])?,
        }
    }
    Ok(())
}

/// Returns whether a request lists, inspects or follows, or changes the state of an existing container.
fn is_allowed(method: &str, target: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let segments = Vec::from_iter(path.split('/'));
    let is_plain = |segment: &&str| {
        segment.starts_with(|c: char| c.is_ascii_alphanumeric())
            && (segment.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte))
    };
    let ["", segments @ ..] = &segments[..] else {
        return false;
    };
    if !segments.iter().all(is_plain) || !query.bytes().all(|byte| byte.is_ascii_graphic()) {
        return false;
    }
    let is_version = |word: &str| word.starts_with('v') && word[1..].bytes().all(|c| c.is_ascii_digit() || c == b'.');
    let route = match segments {
        [version, route @ ..] if is_version(version) => route,
        route => route,
    };
    let has_plain_options = query.split(['&', ';']).all(|pair| {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        matches!(name, "" | "t" | "signal" | "force" | "v" | "link")
    });
    match (method, route) {
        ("GET", ["version" | "events"] | ["containers", "json"] | ["images", _, "json"]) => true,
        ("GET", ["containers", _, "json" | "stats" | "logs"] | ["libpod", "containers", _, "logs"]) => true,
        ("POST", ["containers", _, verb]) => {
            has_plain_options && matches!(*verb, "start" | "stop" | "restart" | "pause" | "unpause" | "kill")
        }
        ("DELETE", ["containers", _]) => has_plain_options,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_the_panes_are_relayed() {
        let allows = |line: &str| {
            line.split_once(' ')
                .is_some_and(|(method, target)| is_allowed(method, target))
        };
        for line in [
            "GET /version",
            "GET /v1.41/containers/json?all=true",
            "GET /v1.41/events?filters=%7B%22type%22%3A%5B%22container%22%5D%7D",
            "GET /v1.41/libpod/containers/web_1/logs?follow=true",
            "GET /v1.41/images/sha256:ab/json",
            "POST /v1.41/containers/ab/stop?t=3",
            "DELETE /v1.41/containers/ab?v=false&force=true&link=false",
        ] {
            assert!(allows(line), "{line}");
        }
        for line in [
            "POST /v1.41/containers/create",
            "POST /v1.41/containers/ab/exec",
            "POST /v1.41/containers/ab/start?checkpoint-dir=/tmp",
            "GET /v1.41/containers/ab/archive?path=/",
            "GET /v1.41/containers/../json",
            "GET /v1.41/containers/a%2Farchive%3F/json",
            "GET /version?a b",
            "DELETE /v1.41/images/ab",
            "GET version",
        ] {
            assert!(!allows(line), "{line}");
        }
    }

    #[test]
    fn headers_and_further_requests_never_reach_the_daemon() {
        let ((mut client, near), (far, mut daemon)) = (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        let requests = "GET /version HTTP/1.1\r\nUpgrade: tcp\r\n\r\nPOST /containers/create HTTP/1.1\r\n\r\n";
        client.write_all(requests.as_bytes()).unwrap();
        daemon.write_all(b"response").unwrap();
        daemon.shutdown(std::net::Shutdown::Write).unwrap();
        exchange(&near, &far).unwrap();
        drop((near, far));
        assert_eq!(io::read_to_string(client).unwrap(), "response");
        assert_eq!(
            io::read_to_string(daemon).unwrap(),
            "GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        );
    }
}
