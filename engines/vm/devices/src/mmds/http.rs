//! The HTTP layer of MMDS.
//!
//! `GET` reads the document and `PUT /latest/api/token` issues a token. Messages and status codes match EC2's IMDS and
//! Firecracker.

use super::{Lookup, MAX_TTL, Mmds, Session};

/// Maximum request size in bytes.
pub const MAX_REQUEST: usize = 8 << 10;
const TOKEN_PATH: &str = "/latest/api/token";

/// The result of parsing the bytes received so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The request is incomplete.
    More,
    /// A complete request and its response.
    Answer {
        /// Bytes of the request.
        used: usize,
        /// The response.
        bytes: Vec<u8>,
        /// Whether to close the connection afterwards.
        close: bool,
    },
}

struct Head<'a> {
    method: &'a str,
    path: &'a str,
    headers: Vec<(&'a str, &'a str)>,
    old: bool,
}

impl<'a> Head<'a> {
    fn parse(text: &'a str) -> Option<Head<'a>> {
        let mut lines = text.split("\r\n");
        let mut first = lines.next()?.split(' ');
        let (method, target, version) = (first.next()?, first.next()?, first.next()?);
        if first.next().is_some() || !version.starts_with("HTTP/1.") {
            return None;
        }
        // Clients that use a proxy send an absolute URI.
        let path = match target.strip_prefix("http://") {
            Some(rest) => rest.find('/').and_then(|i| rest.get(i..)).unwrap_or("/"),
            None => target,
        };
        if !path.starts_with('/') {
            return None;
        }
        let headers = lines
            .filter(|l| !l.is_empty())
            .map(|l| l.split_once(':').map(|(k, v)| (k.trim(), v.trim())))
            .collect::<Option<Vec<_>>>()?;
        Some(Head {
            method,
            path: path.split('?').next().unwrap_or(path),
            headers,
            old: version == "HTTP/1.0",
        })
    }

    /// The value of the first header with one of these names.
    fn get(&self, names: &[&str]) -> Option<&'a str> {
        let is = |h: &&(&str, &str)| names.iter().any(|n| h.0.eq_ignore_ascii_case(n));
        self.headers.iter().find(is).map(|h| h.1)
    }
}

struct Reply {
    status: &'static str,
    kind: &'static str,
    body: String,
    more: String,
}

fn text(status: &'static str, body: impl Into<String>) -> Reply {
    Reply {
        status,
        kind: "text/plain",
        body: body.into(),
        more: String::new(),
    }
}

const OK: &str = "200 OK";
const BAD: &str = "400 Bad Request";
const TOKEN: &[&str] = &["X-metadata-token", "X-aws-ec2-metadata-token"];
const TTL: &[&str] = &["X-metadata-token-ttl-seconds", "X-aws-ec2-metadata-token-ttl-seconds"];

fn get(mmds: &Mmds, head: &Head<'_>, now: u64) -> Reply {
    const NO: &str = "401 Unauthorized";
    match (mmds.session(), head.get(TOKEN)) {
        (Session::Token, None) => {
            mmds.count(|c| c.no_token += 1);
            return text(
                NO,
                "No MMDS token provided. Use `X-metadata-token` or `X-aws-ec2-metadata-token` header to specify the session token.",
            );
        }
        (session, Some(token)) if !mmds.is_valid_token(token, now) => {
            mmds.count(|c| c.bad_token += 1);
            if session == Session::Token {
                return text(NO, "MMDS token not valid.");
            }
        }
        (Session::Open, None) => mmds.count(|c| c.no_token += 1),
        _ => {}
    }
    let json = head.get(&["Accept"]).is_some_and(|a| {
        let first = a.split(',').next().unwrap_or(a);
        first.split(';').next().unwrap_or(first).trim() == "application/json"
    });
    match mmds.find(head.path, json) {
        Lookup::Text(body) => text(OK, body),
        Lookup::Json(body) => Reply {
            kind: "application/json",
            ..text(OK, body)
        },
        Lookup::Missing => text("404 Not Found", format!("Resource not found: {}.", head.path)),
        Lookup::Unsupported => text(
            "501 Not Implemented",
            "Cannot retrieve value. The value has an unsupported type.",
        ),
    }
}

fn put(mmds: &Mmds, head: &Head<'_>, now: u64) -> Reply {
    if head.get(&["X-Forwarded-For"]).is_some() {
        return text(
            BAD,
            "Invalid header. Reason: Unsupported header name. Key: X-Forwarded-For",
        );
    }
    if head.path.trim_end_matches('/') != TOKEN_PATH {
        return text("404 Not Found", format!("Resource not found: {}.", head.path));
    }
    let Some(ttl) = head.get(TTL) else {
        return text(
            BAD,
            "Token time to live value not found. Use `X-metadata-token-ttl-seconds` or `X-aws-ec2-metadata-token-ttl-seconds` header to specify the token's lifetime.",
        );
    };
    match ttl.parse::<u32>() {
        Ok(s @ 1..=MAX_TTL) => Reply {
            more: format!("X-metadata-token-ttl-seconds: {s}\r\n"),
            ..text(OK, mmds.token(s, now))
        },
        _ => text(
            BAD,
            format!(
                "Invalid time to live value provided for token: {ttl}. Please provide a value between 1 and {MAX_TTL}."
            ),
        ),
    }
}

/// Handles the first request in `input`, if it is complete. `now` is in nanoseconds.
pub fn answer(mmds: &Mmds, input: &[u8], now: u64) -> Step {
    let end = input.windows(4).position(|w| w == b"\r\n\r\n");
    let refuse = |why: &str| Step::Answer {
        used: input.len(),
        bytes: render(&text(BAD, why), true),
        close: true,
    };
    let Some(end) = end else {
        return if input.len() >= MAX_REQUEST {
            refuse("The request is too long.")
        } else {
            Step::More
        };
    };
    let head = input.get(..end).and_then(|h| std::str::from_utf8(h).ok());
    let Some(head) = head.and_then(Head::parse) else {
        return refuse("Invalid request.");
    };
    let body = match head.get(&["Content-Length"]).map(str::parse::<usize>) {
        None => 0,
        Some(Ok(n)) if n <= MAX_REQUEST => n,
        Some(_) => return refuse("Invalid content length."),
    };
    let used = end + 4 + body;
    if input.len() < used {
        return Step::More;
    }
    let reply = match head.method {
        "GET" => get(mmds, &head, now),
        "PUT" => put(mmds, &head, now),
        _ => Reply {
            more: "Allow: GET, PUT\r\n".to_owned(),
            ..text("405 Method Not Allowed", "Not allowed HTTP method.")
        },
    };
    let connection_header = head.get(&["Connection"]).unwrap_or("");
    let close = connection_header.eq_ignore_ascii_case("close")
        || head.old && !connection_header.eq_ignore_ascii_case("keep-alive");
    Step::Answer {
        used,
        bytes: render(&reply, close),
        close,
    }
}

fn render(r: &Reply, close: bool) -> Vec<u8> {
    let connection = if close { "close" } else { "keep-alive" };
    format!(
        "HTTP/1.1 {}\r\nServer: MMDS\r\nConnection: {connection}\r\nContent-Type: {}\r\n{}Content-Length: {}\r\n\r\n{}",
        r.status,
        r.kind,
        r.more,
        r.body.len(),
        r.body
    )
    .into_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::tests::store;
    use super::super::{Format, Session};
    use super::*;

    const S: u64 = 1_000_000_000;

    /// Status and body.
    fn ask(m: &Mmds, request: &str, now: u64) -> (u16, String) {
        let Step::Answer { bytes, used, .. } = answer(m, request.as_bytes(), now) else {
            panic!("{request} is not whole");
        };
        assert_eq!(used, request.len());
        let text = String::from_utf8(bytes).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}", body.len())));
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    #[test]
    fn the_first_version() {
        let m = store();
        let get = |path: &str, more: &str| ask(&m, &format!("GET {path} HTTP/1.1\r\nHost: x\r\n{more}\r\n"), 0);
        assert_eq!(get("/latest/meta-data/ami-id", ""), (200, "ami-1".to_owned()));
        assert_eq!(get("http://169.254.169.254/latest/meta-data/ami-id?x=1", "").0, 200);
        assert_eq!(
            get("/latest/meta-data/n", "Accept: application/json\r\n"),
            (200, "5".to_owned())
        );
        assert_eq!(get("/latest/meta-data/n", "Accept: */*\r\n").0, 501);
        assert_eq!(get("/none", "").0, 404);
        assert_eq!(get("/latest/meta-data/ami-id", "X-metadata-token: bad\r\n").0, 200);
        assert_eq!(ask(&m, "POST / HTTP/1.1\r\n\r\n", 0).0, 405);
        assert_eq!(ask(&m, "nonsense\r\n\r\n", 0).0, 400);
        assert_eq!(answer(&m, b"GET / HTTP/1.1\r\n", 0), Step::More);
        assert_eq!(
            answer(&m, b"PUT / HTTP/1.1\r\nContent-Length: 3\r\n\r\nab", 0),
            Step::More
        );
        assert!(matches!(
            answer(&m, &[b'a'; MAX_REQUEST], 0),
            Step::Answer { close: true, .. }
        ));
    }

    #[test]
    fn the_second_version_wants_a_token() {
        let m = store();
        m.configure(Session::Token, Format::AsAsked);
        let get = |more: &str, now| ask(&m, &format!("GET /latest/meta-data/ami-id HTTP/1.1\r\n{more}\r\n"), now);
        assert_eq!(get("", 0).0, 401);
        assert_eq!(
            get("X-metadata-token: abc\r\n", 0),
            (401, "MMDS token not valid.".to_owned())
        );
        let put = |more: &str| ask(&m, &format!("PUT /latest/api/token HTTP/1.1\r\n{more}\r\n"), 0);
        for bad in [
            "",
            "X-metadata-token-ttl-seconds: 0\r\n",
            "X-metadata-token-ttl-seconds: 21601\r\n",
        ] {
            assert_eq!(put(bad).0, 400, "{bad}");
        }
        assert_eq!(put("X-metadata-token-ttl-seconds: 5\r\nX-Forwarded-For: a\r\n").0, 400);
        let (code, token) = put("x-aws-ec2-metadata-token-ttl-seconds: 5\r\n");
        assert_eq!(code, 200);
        let header = format!("X-metadata-token: {token}\r\n");
        assert_eq!(get(&header, 4 * S).0, 200);
        assert_eq!(get(&header, 5 * S).0, 401, "it has ended");
        assert_eq!((m.counts().no_token, m.counts().bad_token), (1, 2));
    }

    proptest! {
        #[test]
        fn any_request_at_all(bytes in prop::collection::vec(any::<u8>(), 0..300), method in "(GET|PUT|X) ", tail in "[ -~\r\n]{0,80}") {
            let m = store();
            let _ = answer(&m, &bytes, 0);
            let all = [method.as_bytes(), &bytes, tail.as_bytes(), b"\r\n\r\n"].concat();
            if let Step::Answer { used, .. } = answer(&m, &all, 0) {
                prop_assert!(used <= all.len());
            }
        }
    }
}
