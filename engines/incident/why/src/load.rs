//! Finds why a slow service has so much to do: one client or path dominates, or a cache in front of it misses.

use std::time::Duration;

use qd_core::Timestamp;
use qd_database::verdict::commonest;
use qd_diagnosis::{Rule, Text, text};
use qd_watch_evidence::LoggedRequest;
use qd_watch_rules::quote;

use crate::{
    config_lines::lines_with,
    network::{Response, header},
    path::Hop,
    service_log::ServiceLog,
    suspect::{Harm, Strength, Suspect},
};

/// The time before the investigation from which requests are counted.
const LEAD: Duration = Duration::from_secs(5);
const MIN_REQUESTS: usize = 15;
const CACHE_HEADERS: [&str; 5] = [
    "x-cache",
    "x-cache-status",
    "cache-status",
    "cf-cache-status",
    "x-proxy-cache",
];

/// Returns the key that more than half of the requests have, with their percentage, unless nearly all have it.
fn dominant<'a>(
    requests: &[&'a LoggedRequest],
    key: impl Fn(&'a LoggedRequest) -> &'a str,
) -> Option<(&'a str, usize)> {
    let (key, count) = commonest(requests.iter().copied().map(key))?;
    (2 * count > requests.len() && count + 2 < requests.len()).then(|| (key, 100 * count / requests.len()))
}

/// Describes the client, user agent or other path that has most of the requests since shortly before `now`.
pub(crate) fn main_source(logs: &[ServiceLog], own_path: Option<&str>, now: Timestamp) -> Option<Text> {
    logs.iter().filter(|log| !log.is_unowned).find_map(|log| {
        let recent = log
            .entries
            .iter()
            .filter(|it| it.time >= Some(now.before(LEAD)))
            .filter_map(|it| it.request.as_ref());
        let all = Vec::from_iter(recent.filter(|it| !it.is_health_check && !it.caller.contains("qd-why")));
        (all.len() >= MIN_REQUESTS).then_some(())?;
        let path = dominant(&all, |it| &it.path).filter(|it| Some(it.0) != own_path);
        let source = dominant(&all, |it| &it.caller)
            .or_else(|| dominant(&all, |it| it.caller.split(' ').next().unwrap_or_default()))
            .or_else(|| dominant(&all, |it| it.caller.split_once(' ').unwrap_or_default().1));
        Some(match (source, path) {
            (Some((name, share)), Some((path, _))) => text!(
                "{} sends {} % of the requests, mostly for {}",
                quote(name, 80),
                share,
                quote(path, 60)
            ),
            (Some((name, share)), None) => text!("{} sends {} % of the requests", quote(name, 80), share),
            (None, path) => text!("{} % of the requests are for {}", path?.1, quote(path?.0, 60)),
        })
    })
}

/// Returns a suspect if the entry has a cache, and the last of the slow responses has a header that keeps it out.
pub(crate) fn cache_miss(entry: &Hop, responses: &[Response]) -> Option<Suspect> {
    let last = responses.last()?;
    let state = CACHE_HEADERS.iter().find_map(|name| header(last, name));
    let has_cache = state.is_some()
        || header(last, "x-varnish").is_some()
        || !lines_with(
            &entry.settings,
            "proxy_cache fastcgi_cache uwsgi_cache CacheEnable cache-use",
        )
        .is_empty();
    let is_hit =
        state.is_some_and(|it| it.to_lowercase().contains("hit")) || header(last, "age").is_some_and(|it| it != "0");
    (has_cache && !is_hit && last.status == Some(200)).then_some(())?;
    let control = header(last, "cache-control").unwrap_or_default();
    let forbids = ["private", "no-store", "no-cache", "max-age=0"]
        .iter()
        .any(|it| control.contains(it));
    // An application that forbids caching probably means it.
    let (strength, reason) = match (header(last, "set-cookie"), header(last, "vary")) {
        _ if forbids => (
            Strength::Possible,
            text!("the response has Cache-Control: {}", quote(control, 60)),
        ),
        (Some(_), _) => (Strength::Likely, text!("the response has Set-Cookie")),
        (_, Some("*")) => (Strength::Likely, text!("the response has Vary: *")),
        // The first request misses in any cache.
        _ if responses.len() == 1 => return None,
        _ => (Strength::Possible, text!("the same request misses again")),
    };
    let suspect = Suspect::new(
        Rule::CacheMiss,
        entry.entity(),
        Harm::Delay,
        strength,
        text!("{subject} does not cache the page"),
    );
    Some(suspect.with_reason(reason).with_advice(text!(
        "Next: compare the response's headers with the rules of the cache."
    )))
}
