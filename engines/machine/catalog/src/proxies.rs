//! Separates a proxy's own words from those of its upstream and of its client.

use qd_diagnosis::Endpoint;
use qd_host_model::evidence::UpstreamReport;

use crate::{Catalog, Marker, targets};

/// Returns a message without the client's text that nginx appends.
#[must_use]
pub fn own_words(text: &str) -> &str {
    text.split_once(", client: ").map_or(text, |(own, _)| own)
}

/// Returns the path of the request that nginx appends to a message.
#[must_use]
pub fn named_request(text: &str) -> Option<&str> {
    text.split_once(", request: \"")?.1.split([' ', '?', '"']).nth(1)
}

/// Returns the upstream that nginx appends to a message.
pub(crate) fn upstream(message: &str) -> Option<Endpoint> {
    let (_, request) = message.split_once(", client: ")?;
    let (_, url) = request.split_once("\", upstream: \"")?;
    let (_, target) = url.split('"').next()?.split_once("://")?;
    Some(if target.starts_with("unix:") {
        Endpoint::Unix(targets::path(target)?)
    } else {
        Endpoint::Tcp(targets::address(target.split('/').next()?)?, None)
    })
}

/// Returns the gravest of the messages that a proxy relays in an entry, without its stack trace.
pub(crate) fn relayed<'a>(catalog: &Catalog, message: &'a str) -> Option<&'a str> {
    let mut splits = catalog
        .markers(Marker::Relay)
        .filter_map(|marker| message.split_once(marker));
    // After a quotation mark, the marker may be a client's text.
    let (before, mut text) = splits.find(|(before, _)| !before.contains(['"', '\'', '\n']))?;
    for suffix in ["\" while reading ", ", referer: "] {
        text = text.rsplit_once(suffix).map_or(text, |(text, _)| text);
    }
    if message[before.len()..].starts_with("AH") {
        text = text.strip_suffix('\'').unwrap_or(text);
    }
    let parts = text
        .split("PHP message: ")
        .map(|part| part.trim().trim_end_matches(';'));
    let gravest = parts.filter(|part| !part.is_empty()).min_by_key(|part| {
        let is_any = |levels: [&str; 2]| levels.iter().any(|level| part.starts_with(level));
        (
            !is_any(["PHP Fatal", "PHP Parse"]),
            is_any(["PHP Deprecated", "PHP Notice"]),
        )
    })?;
    gravest.lines().next()?.split("\\n").next()
}

/// Reads HAProxy's report that a health check has taken a server out.
pub(crate) fn health_report(text: &str) -> Option<UpstreamReport> {
    let (before, after) = text.split_once(" is DOWN")?;
    let server = before.rsplit(' ').next()?;
    after.contains(" backup servers left").then(|| UpstreamReport::Down {
        server: server.to_owned(),
        has_spare: !after.contains(" 0 active and 0 backup"),
    })
}

/// Returns whether a client asked for a script or listing that the site lacks. A missing front page is the site's fault.
pub(crate) fn is_probe(message: &str) -> bool {
    named_request(message).is_some_and(|path| {
        message.contains("Primary script unknown") && path.contains(".php") && !path.starts_with("/index.php")
            || message.starts_with("directory index of ") && path != "/"
    })
}
