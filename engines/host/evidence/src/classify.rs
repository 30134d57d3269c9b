//! Decides whether a log entry reports a failure, and of which class.

use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use qd_core::Severity;
use qd_diagnosis::Endpoint;
use qd_host_model::{
    evidence::{ErrorClass, ErrorMessage, UpstreamReport},
    with_fields,
};
use qd_redact::Redactor;

use crate::{proxies, targets};

/// The longest line that is kept.
const MAX_LINE_BYTES: usize = 1500;
/// The bytes after that limit that are read to recognise a secret that starts before it.
const SECRET_LOOKAHEAD_BYTES: usize = 2500;
/// The bytes after a secret by which it may be recognised, as a URL's password is by the `@` and the host.
const MAX_SECRET_SUFFIX_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq)]
enum Meaning {
    Class(ErrorClass),
    /// A word that marks a failure in a line without a level.
    Failure,
    /// Something that only a remote client causes.
    ClientFault,
    /// The message is about a client's request.
    Request,
    /// The message is about a connection that the program made itself.
    Outgoing,
}

/// Phrases separated by `|`: the error strings of glibc and musl, the names of errors, and common wordings.
#[rustfmt::skip]
const PHRASES: &[(Meaning, &str)] = {
    use {ErrorClass::*, Meaning::*};
    &[
        (Class(AddressInUse), "address already in use|address in use|eaddrinuse|port is already|was already in use"),
        (Class(AddressUnavailable), "assign requested address|address not available|eaddrnotavail"),
        (Class(NoSpace), "no space left|enospc|disk quota exceeded|edquot|disk full|disk is full"),
        (Class(ReadOnly), "read-only file system|erofs"),
        (Class(Descriptors), "too many open files|no file descriptors available|emfile|enfile"),
        (Class(Tasks), "cannot fork|can't fork|could not fork|unable to fork|fork failed|fork() failed|fork: retry|\
            fork: resource|can't start new thread|native thread|pthread_create|failed to spawn thread|new os thread"),
        (Class(Lookup), "name resolution|name or service not known|name does not resolve|getaddrinfo|gaierror|eai_again|\
            enotfound|no such host|unknownhostexception|could not resolve host|could not be resolved|host not found|\
            could not translate host name|no address associated|servfail|nxdomain|server misbehaving|tcp: lookup|dns error"),
        (Class(Certificate), "certificate verify failed|certificate has expired|certificate expired|cert_has_expired|\
            certificate is not yet valid|unknown authority|self-signed certificate|self signed certificate|x509:|\
            local issuer certificate|pkix path|certificate problem|certificate verify error|invalid peer certificate|\
            certificate does not match|cannot load certificate|key values mismatch"),
        (Class(Refused), "connection refused|econnrefused|connectionrefusederror|couldn't connect to server|connect call failed|\
            refused. check that the hostname"),
        (Class(Unreachable), "no route to host|network is unreachable|network unreachable|host is unreachable|\
            ehostunreach|enetunreach"),
        (Class(Authentication), "authentication failed|authentication required|access denied for user|invalid credentials|\
            invalid password|invalid username|wrongpass|noauth"),
        (Class(Denied), "permission denied|operation not permitted|eacces|eperm|accessdeniedexception"),
        (Class(Memory), "out of memory|cannot allocate memory|enomem|outofmemoryerror|memoryerror|bad_alloc|oom"),
        (Class(Storage), "input/output error|disk i/o error|structure needs cleaning|stale file handle|file too large|\
            is corrupt|is corrupted|image is malformed"),
        (Class(Locked), "is locked|deadlock|lock wait timeout|lock timeout|could not get lock|could not obtain lock|\
            could not acquire|unable to acquire|cannot acquire|failed to acquire|already running|another instance"),
        (Class(Limit), "too many clients|too many connections|are not enough|not enough memory|not enough space|\
            exhausted|max number of|maximum number of|\
            server reached|connection slots|queue is full|queue full|pool is full|table full|connection limit"),
        (Class(Syntax), "syntax error|syntaxerror|parse error|unknown directive|invalid configuration|bad configuration|\
            bad directive|unknown option|unrecognized option|invalid option"),
        (Class(NotFound), "no such file|enoent|not found|no module named|cannot find module|does not exist|\
            classnotfoundexception|undefined symbol|exec format error|bad interpreter"),
        (Class(TimedOut), "timed out|etimedout|timeouterror|timeoutexception|sockettimeoutexception|i/o timeout|\
            deadline exceeded|timeout expired|timeout exceeded|worker timeout|read timeout|connect timeout|connection timeout|\
            statement timeout"),
        (Class(Reset), "connection reset|econnreset|broken pipe|epipe|prematurely closed|closed the connection|\
            closed connection|no live upstreams|no server available|bad gateway|service unavailable"),
        (Failure, "error|failed|failure|fatal|panic|exception|cannot|can't|could not|couldn't|unable to|aborting|\
            segmentation fault|is not set|not set|must be set|is required|unbound variable|missing|invalid|refusing|refused|\
            denied|rejected"),
        (ClientFault, "[preauth]|invalid user|failed password|kex_exchange_identification|kex_protocol_error|\
            banner exchange|authentication failure|login failed|failed login|forbidden by rule|denied by server configuration|\
            while ssl handshaking, client|tls handshake error from|client prematurely|client closed|client timed out|\
            data from client|data to client|startup packet|code 404|404 not found|code 400|sasl login|\
            noqueue: reject|limiting requests|limiting connections|client sent invalid|invalid method in request|\
            invalid uri in request|invalid uri path|invalid http request|invalid request from|or unable to stat|\
            reading communication packets|clientabortexception|no route matches|no route for|no route found for|\
            maximum authentication attempts"),
        (Request, "client:|[client|request:|from client"),
        (Outgoing, "upstream|backend|proxy|fastcgi|fcgi"),
    ]
};

type Phrase = (&'static str, Meaning);

static MATCHER: LazyLock<Option<(AhoCorasick, Vec<Phrase>)>> = LazyLock::new(|| {
    let phrases = (PHRASES.iter()).flat_map(|(meaning, list)| list.split('|').map(|phrase| (phrase, *meaning)));
    let phrases = Vec::from_iter(phrases);
    let mut builder = AhoCorasick::builder();
    builder.ascii_case_insensitive(true);
    builder.kind(Some(AhoCorasickKind::ContiguousNFA));
    Some((builder.build(phrases.iter().map(|(words, _)| words)).ok()?, phrases))
});

/// Returns the phrases that stand as words, and not in a path, a name or a count such as `0 failed`, with their offsets.
fn phrases(text: &[u8]) -> impl Iterator<Item = (usize, Phrase)> {
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_/-".contains(byte);
    MATCHER.iter().flat_map(move |(matcher, meanings)| {
        matcher.find_overlapping_iter(text).filter_map(move |found| {
            let (before, after) = (&text[..found.start()], &text[found.end()..]);
            let (words, meaning) = meanings[found.pattern().as_usize()];
            let continues = after.first().is_some_and(is_name) || matches!(after, [b'.', b'a'..=b'z', ..] | [b'=', ..]);
            let is_count = matches!(before, [.., b' ', b'0', b' '] | [b'0', b' '] | [.., b'n', b'o', b' '])
                || matches!(
                    after,
                    [b':', b' ', b'0'] | [b':', b' ', b'0', b' ' | b',', ..] | [b'"', b':', ..]
                );
            let is_word = !before.last().is_some_and(is_name) && !continues;
            (is_word && !(is_count && meaning == Meaning::Failure)).then_some((found.start(), (words, meaning)))
        })
    })
}

/// Returns whether an entry reports a failure. A warning must name a known one.
pub(crate) fn is_failure(level: Option<Severity>, text: &[u8]) -> bool {
    let mut found = phrases(text).map(|(_, (_, meaning))| meaning);
    match level {
        Some(Severity::Warn) => found.any(|it| matches!(it, Meaning::Class(_))),
        Some(level) => level >= Severity::Error,
        None => found.any(|it| matches!(it, Meaning::Class(_) | Meaning::Failure)),
    }
}

/// Cuts a line, but not within a secret, whose start might then not be recognised when the line is quoted.
fn shortened(line: &str) -> &str {
    if line.len() <= MAX_LINE_BYTES {
        return line.trim();
    }
    let limit = line.floor_char_boundary(MAX_LINE_BYTES);
    let context = &line.as_bytes()[..line.len().min(limit + SECRET_LOOKAHEAD_BYTES)];
    let secrets = Redactor::configured().for_quotations().find(context);
    // Some secrets are recognised only by the text that follows them, so one that ends near the limit goes too.
    let cut = secrets
        .iter()
        .find(|secret| secret.end + MAX_SECRET_SUFFIX_BYTES > limit);
    line[..cut.map_or(limit, |secret| secret.start.min(limit))].trim()
}

/// Returns an entry as one line: its first, and the one that states the cause in its stack trace.
fn headline(message: &str) -> String {
    let mut lines = message.lines().filter(|line| !line.trim().is_empty());
    let first = shortened(lines.next().unwrap_or_default());
    let next = lines.clone().next().filter(|_| first.ends_with(':'));
    let mut unindented = lines.filter(|line| !line.starts_with([' ', '\t']));
    // Python's exception follows the frames of its last traceback, and may have any name.
    let frames = message
        .rsplit_once("Traceback (most recent call last):")
        .map(|(_, frames)| frames);
    let raised = frames.and_then(|it| it.lines().find(|line| line.starts_with(|c: char| !c.is_whitespace())));
    let cause = unindented.rfind(|line| {
        let name = line.split(':').next().unwrap_or_default();
        ["Error", "Exception", "Caused by"]
            .iter()
            .any(|end| name.ends_with(end))
            || is_failure(None, line.as_bytes())
    });
    match raised.or(cause).or(next).map(shortened) {
        Some(cause) if first.starts_with("Traceback") => cause.to_owned(),
        Some(cause) => format!("{} … {cause}", first.trim_end_matches(':')),
        None => first.to_owned(),
    }
}

/// Finds the class of a message, and the address and path that it names.
#[must_use]
pub fn classify(message: &str) -> ErrorMessage {
    let relayed = proxies::relayed(message);
    let text = headline(relayed.unwrap_or(message));
    let found: Vec<_> = phrases(text.as_bytes()).collect();
    let has = |wanted| found.iter().any(|(_, (_, meaning))| *meaning == wanted);
    // The request that nginx appends is a client's text.
    let own_end = text.find(", client: ").unwrap_or(text.len());
    let classes = found.iter().filter_map(|(offset, (words, meaning))| match meaning {
        Meaning::Class(class) if *offset < own_end => Some((*class, *words)),
        _ => None,
    });
    let is_incoming = has(Meaning::Request) && !has(Meaning::Outgoing) && !text.contains("PHP Fatal");
    let class = match classes.clone().any(|(class, _)| class == ErrorClass::NotFound) {
        // The missing path is a client's text too, and may contain any phrase.
        true if is_incoming => ErrorClass::NotFound,
        _ => classes.clone().map(|(class, _)| class).min().unwrap_or_default(),
    };
    let is_routine = matches!(class, ErrorClass::NotFound | ErrorClass::Reset | ErrorClass::TimedOut);
    let own = &text[..own_end];
    let is_network = matches!(
        class,
        ErrorClass::Lookup
            | ErrorClass::Certificate
            | ErrorClass::Refused
            | ErrorClass::Unreachable
            | ErrorClass::TimedOut
            | ErrorClass::Reset
    );
    let mut error = with_fields!(ErrorMessage {
        class,
        phrase: classes.rev().find(|it| it.0 == class).map(|(_, words)| words),
        address: targets::address(own),
        path: targets::path(own),
        host: is_network.then(|| targets::host_name(own)).flatten(),
        upstream: proxies::report(own),
        is_client_fault: has(Meaning::ClientFault) || is_incoming && is_routine || proxies::is_probe(message),
        text,
    });
    match proxies::upstream(message).unwrap_or_default() {
        upstream if relayed.is_some() => {
            // Addresses and paths are looked up as the log's writer sees them, and with its user.
            let is_elsewhere = matches!(upstream, Endpoint::Tcp(it, _) if !it.ip().is_loopback());
            error.address.take_if(|it| is_elsewhere && it.ip().is_loopback());
            // PHP appends the script, which is not the file that failed.
            error
                .path
                .take_if(|it| is_elsewhere || class == ErrorClass::Denied || it.ends_with(".php"));
            error.upstream = Some(UpstreamReport::Relayed(upstream));
        }
        Endpoint::Tcp(address, _) => error.address = error.address.or(Some(address)),
        Endpoint::Unix(path) => error.path = error.path.or(Some(path)),
        _ => {}
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_fastcgi(text: &str, path: &str) -> ErrorMessage {
        classify(&format!(
            "FastCGI sent in stderr: \"{text}\" while reading response header from upstream, client: 192.0.2.1, \
             request: \"GET {path} HTTP/1.1\", upstream: \"fastcgi://127.0.0.1:9000\", host: \"a\""
        ))
    }

    #[test]
    fn a_tracebacks_exception_is_kept_whatever_its_name() {
        let entry =
            "Error in a job\nTraceback (most recent call last):\n  File \"a\"\ndb.Canceled: too slow\nHINT: wait";
        assert_eq!(classify(entry).text, "Error in a job … db.Canceled: too slow");
    }

    #[test]
    fn a_relayed_error_is_not_about_the_connection_to_the_upstream() {
        let fatal = "PHP Fatal error:  Uncaught PDOException: Connection refused in /a.php:2";
        let text = format!("PHP message: PHP Notice: a; PHP message: {fatal}\nStack trace:\n#0 /b.php(1): error()");
        let apache = classify(&format!("AH01071: Got error '{}'", text.replace('\n', "\\n")));
        let known = Endpoint::Tcp(([127, 0, 0, 1], 9000).into(), None);
        for (error, endpoint) in [(from_fastcgi(&text, "/"), known), (apache, Endpoint::Unknown)] {
            assert_eq!(
                (&*error.text, error.address, error.phrase),
                (fatal, None, Some("connection refused"))
            );
            assert_eq!(error.upstream, Some(UpstreamReport::Relayed(endpoint)));
        }
        assert_eq!(
            classify("open() \"/www/FastCGI-stderr: disk full\" failed").upstream,
            None
        );
    }

    #[test]
    fn a_missing_script_is_the_clients_fault_only_if_the_client_named_it() {
        for (path, expected) in [("/wp-login.php", true), ("/index.php?a", false), ("/cart", false)] {
            assert_eq!(
                from_fastcgi("Primary script unknown", path).is_client_fault,
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn a_long_line_is_not_cut_within_a_secret() {
        for padding in MAX_LINE_BYTES - 60..MAX_LINE_BYTES {
            let line = format!("{} postgres://app:plumpear4711@db/shop is down", "x".repeat(padding));
            let quoted = Redactor::default().text(&classify(&line).text).into_owned();
            assert!(!quoted.contains(":p"), "{}", &quoted[padding..]);
        }
    }

    #[test]
    fn the_most_specific_class_wins() {
        for (message, class) in [
            (
                "dial tcp: lookup db on 127.0.0.53:53: read: connection refused",
                ErrorClass::Lookup,
            ),
            (
                "Error: listen EADDRINUSE: address already in use :::3000",
                ErrorClass::AddressInUse,
            ),
            (
                "save failed\nTraceback:\n  File \"a\"\nOSError: [Errno 28] No space left on device",
                ErrorClass::NoSpace,
            ),
            (
                "query failed\n\tat a.B(B.java)\nCaused by: java.net.ConnectException: Connection refused",
                ErrorClass::Refused,
            ),
            ("no room in the classroom", ErrorClass::Other),
        ] {
            assert_eq!(classify(message).class, class, "{message}");
        }
    }

    #[test]
    fn a_request_cannot_choose_its_class_or_address() {
        let error = classify(
            "open() \"/www/a connection refused\" failed (2: No such file or directory), client: 192.0.2.1, \
             request: \"GET /127.0.0.1:22 HTTP/1.1\", host: \"127.0.0.1:80\"",
        );
        assert_eq!(
            (error.class, error.address, error.is_client_fault),
            (ErrorClass::NotFound, None, true)
        );
    }

    #[test]
    fn names_and_zero_counts_are_no_failures() {
        for line in [
            "Compiling src/error.c",
            "12 passed, 0 failed",
            "ok=3 failed=0",
            r#"{"error":null}"#,
            "quick-error 2",
        ] {
            assert!(!is_failure(None, line.as_bytes()), "{line}");
        }
        assert!(is_failure(None, b"./job: 4: tool: not found"));
        assert!(!is_failure(Some(Severity::Info), b"connection refused, as expected"));
    }

    proptest::proptest! {
        #[test]
        fn any_text_becomes_one_line(text in "(port |timed out |host=|://|FastCGI-stderr:|:|é|/|\\[|\\]|1|\\.|\n|\"|', |, client: |localhost| ){0,30}") {
            assert!(!classify(&text).text.contains('\n'));
        }
    }
}
