//! Failures of a registry and of its token service, against a scripted server.

use std::{
    collections::VecDeque,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

use crate::{Credentials, PullOptions, Store};

const TOKEN: (&str, &str) = ("200 OK", r#"{"token": "granted"}"#);
const NO_SUCH_TAG: (&str, &str) = ("404 Not Found", "");

/// A status line with further headers, and a body.
type Reply = (&'static str, &'static str);

/// Returns the error of a pull from a registry that gives these replies in turn, and repeats the last of each list.
fn pull(tokens: &[Reply], manifests: &[Reply]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut scripts = [tokens, manifests].map(|replies| VecDeque::from(replies.to_vec()));
    std::thread::spawn(move || {
        let challenge = format!("401 Unauthorized\r\nwww-authenticate: Bearer realm=\"http://{address}/token\"");
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
            let is_token_request = head.starts_with("GET /token");
            let script = &mut scripts[usize::from(!is_token_request)];
            let (status, body) = match script.len() {
                _ if !is_token_request && !head.contains("Bearer granted") => (challenge.as_str(), ""),
                1 => script[0],
                _ => script.pop_front().unwrap(),
            };
            let _closed = write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}");
            if body == "endless" {
                let chunk = [b' '; 1 << 16];
                let _sent = (0..1024).take_while(|_| stream.write_all(&chunk).is_ok()).count();
            }
        }
    });
    let options = PullOptions {
        plain_http: true,
        credentials: Some(Credentials {
            username: "user".into(),
            password: "password".into(),
        }),
        ..PullOptions::default()
    };
    let dir = tempfile::tempdir().unwrap();
    let (store, runtime) = (
        Store::open(dir.path()).unwrap(),
        tokio::runtime::Runtime::new().unwrap(),
    );
    let result = runtime.block_on(store.get(&format!("{address}/app:1"), &options));
    result.map(drop).unwrap_err().to_string()
}

#[test]
fn transient_failures_of_both_services_are_retried() {
    let (busy, limited) = (("503 Busy", ""), ("429 Slow Down\r\nretry-after: 0", ""));
    let error = pull(&[busy, limited, TOKEN], &[limited, busy, NO_SUCH_TAG]);
    assert!(error.contains("not found on"), "{error}");
}

#[test]
fn a_refused_login_and_a_long_delay_are_final() {
    let error = pull(&[("403 Forbidden", ""), TOKEN], &[NO_SUCH_TAG]);
    assert!(error.contains("HTTP 403; check the credentials"), "{error}");
    let error = pull(&[TOKEN], &[("429 Slow Down\r\nretry-after: 3600", ""), NO_SUCH_TAG]);
    assert!(error.contains("retry after 3600 s"), "{error}");
}

#[test]
fn responses_have_size_limits() {
    for huge in [("200 OK", "endless"), ("200 OK\r\ncontent-length: 9000000000", "")] {
        let error = pull(&[TOKEN], &[huge]);
        assert!(error.contains("manifest") && error.contains("4 MiB"), "{error}");
        let error = pull(&[huge], &[NO_SUCH_TAG]);
        assert!(error.contains("token response") && error.contains("1 MiB"), "{error}");
    }
}

#[test]
fn a_token_with_a_line_break_is_trimmed_or_refused() {
    let error = pull(&[("200 OK", r#"{"access_token": "granted\n"}"#)], &[NO_SUCH_TAG]);
    assert!(error.contains("not found on"), "{error}");
    let error = pull(&[("200 OK", r#"{"token": "first\nsecond"}"#)], &[NO_SUCH_TAG]);
    assert!(error.contains("invalid token") && !error.contains("first"), "{error}");
}
