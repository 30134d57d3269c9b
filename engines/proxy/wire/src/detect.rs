//! Protocol detection from a connection's first bytes.
//!
//! The result is [`DetectedProtocol::More`] only while the bytes are a prefix of a known protocol.

use crate::fields::is_token;

/// The result of protocol detection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DetectedProtocol {
    /// More bytes are needed.
    More,
    /// HTTP/1, at least up to the version of its first line.
    Http1,
    /// HTTP/2 with prior knowledge.
    Http2,
    /// A TLS handshake.
    Tls,
    /// Something else.
    Opaque,
}

/// The HTTP/2 connection preface.
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const MAX_LINE: usize = 16 * 1024;

/// Detects the protocol.
pub fn detect(bytes: &[u8]) -> DetectedProtocol {
    let Some(first) = bytes.first() else {
        return DetectedProtocol::More;
    };
    if *first == 22 {
        return match bytes {
            [_] | [_, 3] => DetectedProtocol::More,
            [_, 3, minor, ..] if *minor <= 4 => DetectedProtocol::Tls,
            _ => DetectedProtocol::Opaque,
        };
    }
    if bytes.len() < PREFACE.len() {
        if PREFACE.starts_with(bytes) {
            return DetectedProtocol::More;
        }
    } else if bytes.starts_with(PREFACE) {
        return DetectedProtocol::Http2;
    }
    // An empty line may come before a request.
    let line = bytes.strip_prefix(b"\r\n").unwrap_or(bytes);
    if bytes == b"\r" || line.is_empty() {
        return DetectedProtocol::More;
    }
    let method = line.iter().take_while(|b| is_token(**b)).count();
    match line.get(method) {
        // Methods are short words in capitals, with a dash or an underscore at most.
        _ if method > 32 || line.first().is_some_and(|b| !b.is_ascii_uppercase()) => return DetectedProtocol::Opaque,
        None => return DetectedProtocol::More,
        Some(b' ') if method > 0 => {}
        Some(_) => return DetectedProtocol::Opaque,
    }
    let name = line.get(..method).unwrap_or_default();
    let rest = line.get(method + 1..).unwrap_or_default();
    let end = memchr::memchr(b'\n', line);
    if METHODS.contains(&name) {
        // A known method means HTTP, even if malformed, unless the line lacks a version, as in `GET key`.
        return match end.and_then(|end| line.get(..end)) {
            Some(whole) if memchr::memmem::find(whole, b"HTTP/").is_some() => DetectedProtocol::Http1,
            Some(_) => DetectedProtocol::Opaque,
            None if line.len() >= MAX_LINE || memchr::memmem::find(rest, b" HTTP/1.").is_some() => {
                DetectedProtocol::Http1
            }
            None => DetectedProtocol::More,
        };
    }
    let target = rest.iter().take_while(|b| **b > 0x20 && **b != 0x7f).count();
    match rest.get(target) {
        None if line.len() < MAX_LINE => DetectedProtocol::More,
        Some(b' ') if target > 0 => {
            let version = rest.get(target + 1..).unwrap_or_default();
            let sure = b"HTTP/";
            match version.len() < sure.len() {
                true if sure.starts_with(version) => DetectedProtocol::More,
                false if version.starts_with(sure) => DetectedProtocol::Http1,
                _ => DetectedProtocol::Opaque,
            }
        }
        _ => DetectedProtocol::Opaque,
    }
}

const METHODS: [&[u8]; 9] = [
    b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"PATCH", b"OPTIONS", b"TRACE", b"CONNECT",
];

/// Whether incomplete input starts like an HTTP request.
pub fn is_begun_http(bytes: &[u8]) -> bool {
    let line = bytes.strip_prefix(b"\r\n").unwrap_or(bytes);
    METHODS
        .iter()
        .any(|m| line.strip_prefix(*m).is_some_and(|rest| rest.first() == Some(&b' ')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_beginning_is_waited_for_and_the_first_misfit_decides() {
        let get = b"GET /x HTTP/1.1\r\n";
        for end in 1..15 {
            let want = if end < 14 {
                DetectedProtocol::More
            } else {
                DetectedProtocol::Http1
            };
            assert_eq!(detect(&get[..end]), want, "{end}");
        }
        for end in 0..24 {
            assert_eq!(detect(&PREFACE[..end]), DetectedProtocol::More, "{end}");
        }
        assert_eq!(detect(PREFACE), DetectedProtocol::Http2);
        assert_eq!(detect(b"PRI * HTTP/1.1"), DetectedProtocol::Http1);
        assert_eq!(detect(b"\x16"), DetectedProtocol::More);
        assert_eq!(detect(b"\x16\x03\x01"), DetectedProtocol::Tls);
        for opaque in [
            &b"\x16\x02\x01"[..],
            b"\0",
            b"get / ",
            b"SSH-2.0-x\r\n",
            b"GET /\r\n",
            b"GET / SIP/2.0\r\n",
            b"*1\r\n$4\r\n",
            b"PLAY / RTSP/1.0",
        ] {
            assert_eq!(detect(opaque), DetectedProtocol::Opaque, "{opaque:?}");
        }
        assert_eq!(detect(b"GET  / HTTP/1.1\r\n"), DetectedProtocol::Http1);
        assert_eq!(detect(b"BREW / HTTP/1.1"), DetectedProtocol::Http1);
        assert_eq!(
            detect(&[b"GET /", &[b'a'; MAX_LINE][..]].concat()),
            DetectedProtocol::Http1
        );
        assert!(is_begun_http(b"GET /a") && !is_begun_http(b"GE"));
        assert_eq!(detect(b"\r"), DetectedProtocol::More);
        assert_eq!(detect(b"\r\nGET / HTTP/1.1"), DetectedProtocol::Http1);
    }
}
