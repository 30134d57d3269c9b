//! A flow for other programs: a curl command, its bytes, a copy without secrets.

use qd_os::text::{escape_controls, shell_quote};
use qd_proxy::telemetry::{Flow as Told, Message};
use qd_proxy_content::decode;

/// Bytes of a decoded body that are copied.
const DECODED: usize = 4 << 20;
/// Maximum size of a body passed as an argument. Linux allows 128 KiB.
const MAX_ARGUMENT: usize = 100_000;

/// Fields that curl writes by itself, or that belong to one connection.
const OWN: [&str; 7] = [
    "host",
    "content-length",
    "transfer-encoding",
    "connection",
    "keep-alive",
    "te",
    "upgrade",
];

/// Returns a `printf` command that writes exactly these bytes, using only printable ASCII itself.
fn printf(bytes: &[u8]) -> String {
    let escape = |byte: &u8| {
        // fish interprets a backslash and a quote within quotes, and printf takes a leading dash for an option.
        if (b' '..=b'~').contains(byte) && !b"\\'%-".contains(byte) {
            char::from(*byte).to_string()
        } else {
            format!("\\{byte:03o}")
        }
    };
    format!("printf '{}'", bytes.iter().map(escape).collect::<String>())
}

/// Returns a command that sends the same request to the listener, or to the flow's host if that is unknown.
///
/// It is one line without control characters, which sh, bash, zsh and fish read alike. No data makes curl read a file.
pub(super) fn curl(told: &Told, listener: Option<&str>) -> String {
    let mut line = "curl".to_owned();
    let mut add = |words: &[&str]| {
        for word in words {
            line.push(' ');
            line.push_str(&shell_quote(&word.replace(char::is_control, " ")));
        }
    };
    let body = &told.request.body;
    match told.method.as_str() {
        "HEAD" if body.is_empty() => add(&["-I"]),
        "GET" if body.is_empty() => {}
        method => add(&["-X", method]),
    }
    // A loaded HAR file may name any scheme, such as `file` or one that starts with a dash.
    let scheme = if matches!(told.scheme.as_str(), "https" | "wss") {
        "https"
    } else {
        "http"
    };
    let host = match listener {
        Some(address) if let Some(path) = address.strip_prefix("unix:") => {
            add(&["--unix-socket", path]);
            told.host.clone()
        }
        Some(address) => {
            add(&["-H", &format!("Host: {}", told.host)]);
            address.replace("0.0.0.0:", "127.0.0.1:")
        }
        None => told.host.clone(),
    };
    for (name, value) in &told.request.headers {
        // `-H @name` reads a file.
        if OWN.iter().any(|o| name.eq_ignore_ascii_case(o)) || name.starts_with([':', '@']) {
            continue;
        }
        // curl omits a header written as `name:`.
        let header = if value.is_empty() {
            format!("{name};")
        } else {
            format!("{name}: {}", String::from_utf8_lossy(value))
        };
        add(&["-H", &header]);
    }
    let mut pipe = String::new();
    match std::str::from_utf8(body) {
        Ok("") => {}
        Ok(text) if !text.contains(char::is_control) && !text.starts_with('@') && text.len() <= MAX_ARGUMENT => {
            add(&["--data-binary", text])
        }
        _ => {
            pipe = printf(body) + " | ";
            add(&["--data-binary", "@-"]);
        }
    }
    let mut url = format!("{scheme}://{host}");
    if told.path.starts_with('/') {
        url.push_str(&told.path);
    } else {
        add(&["--request-target", &told.path]);
    }
    if url.contains(['[', ']', '{', '}']) {
        add(&["--globoff"]);
    }
    if url.contains("/.") {
        add(&["--path-as-is"]);
    }
    add(&[&url]);
    pipe + &line
}

/// Escapes the control characters that would act on a terminal when pasted. Line endings and tabs stay.
pub(super) fn clipboard_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes)
        .split("\r\n")
        .map(escape_controls)
        .collect::<Vec<_>>()
        .join("\r\n")
}

fn message(out: &mut Vec<u8>, m: &Message) {
    for (name, value) in &m.headers {
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b": ");
        out.extend_from_slice(value);
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(&m.body);
    for (name, value) in &m.trailers {
        out.extend_from_slice(format!("\r\n{name}: ").as_bytes());
        out.extend_from_slice(value);
    }
}

/// The request and the answer as they passed, chunks aside.
pub(super) fn raw(told: &Told, version: &str) -> Vec<u8> {
    let mut out = format!("{} {} {version}\r\n", told.method, told.path).into_bytes();
    message(&mut out, &told.request);
    out.extend_from_slice(b"\r\n\r\n");
    if let Some(status) = told.status {
        out.extend_from_slice(format!("{version} {status}\r\n").as_bytes());
        message(&mut out, &told.response);
    }
    out
}

/// A body without its encodings.
pub(super) fn body(m: &Message) -> Vec<u8> {
    let encoding = m
        .header("content-encoding")
        .map(String::from_utf8_lossy)
        .unwrap_or_default();
    decode(&m.body, &encoding, DECODED).bytes
}

/// The flow with the values of secret fields covered.
pub(super) fn covered(told: &Told) -> Told {
    qd_proxy::export::redact_flow(told).value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told() -> Told {
        Told {
            method: "POST".to_owned(),
            scheme: "http".to_owned(),
            host: "shop.test".to_owned(),
            path: "/a?q='x'".to_owned(),
            request: Message {
                headers: vec![
                    ("Content-Type".to_owned(), b"text/plain".to_vec()),
                    ("Content-Length".to_owned(), b"4".to_vec()),
                    ("Authorization".to_owned(), b"Bearer abc".to_vec()),
                ],
                body: b"it's".to_vec(),
                ..Message::default()
            },
            ..Told::default()
        }
    }

    #[test]
    fn a_curl_line_says_the_same() {
        let line = curl(&told(), Some("127.0.0.1:8080"));
        assert!(line.starts_with("curl -X POST -H 'Host: shop.test' "), "{line}");
        assert!(
            line.contains("-H 'Content-Type: text/plain'") && !line.contains("Content-Length"),
            "{line}"
        );
        assert!(line.contains("--data-binary"), "{line}");
        let mut bytes = told();
        bytes.request.body = vec![0, 255];
        let line = curl(&bytes, None);
        assert!(
            line.starts_with("printf '\\000\\377' | curl") && line.contains("http://shop.test/a"),
            "{line}"
        );
        assert!(curl(&told(), Some("unix:/a b")).contains("--unix-socket '/a b'"));
    }

    #[test]
    fn data_never_becomes_an_option_a_file_or_a_glob() {
        let mut flow = told();
        (flow.scheme, flow.path) = ("-Kfile".into(), "/a/../[1-9]".into());
        flow.request.headers = vec![("@file".into(), Vec::new()), ("a".into(), b"\x1b[201~".into())];
        flow.request.body = b"@file\\'%\n".into();
        assert_eq!(
            curl(&flow, None),
            concat!(
                r"printf '@file\134\047\045\012' | curl -X POST -H 'a:  [201~' --data-binary @- ",
                "--globoff --path-as-is 'http://shop.test/a/../[1-9]'"
            )
        );
        assert_eq!(clipboard_text(b"a\r\n\x1b[201~"), "a\r\n\\x1b[201~");
    }

    #[test]
    fn secrets_are_covered_in_files() {
        let told = covered(&told());
        assert_eq!(
            told.request.header("authorization"),
            Some(qd_proxy_content::COVER.as_bytes())
        );
        assert_eq!(told.request.header("content-type"), Some(&b"text/plain"[..]));
    }
}
