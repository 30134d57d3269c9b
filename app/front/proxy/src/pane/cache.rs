//! The pane's cache prompts and statistics.

use std::{sync::Arc, time::Duration};

use qd_core::Bytes;
use qd_flows::{FlowItem, selected_flow};
use qd_kit::{Prompt, Refused, format};
use qd_proxy::{CacheCommand, CacheView, Purge, config::CacheConfig};

use super::{
    Context, ProxyView,
    rows::{Item, NO_ROUTE},
    rules::parse_duration,
    tap::engine_flow,
};

const PURGE_HELP: &str = "a URL or path, with * at the end for a prefix; route:NAME; or * for everything";
const CONFIGURE_HELP: &str = "ttl 10s, stale-if-error 1h, ignore-cookies, or off; lasts until a reload";

/// Returns the route of the selected row.
pub(super) fn selected_route(cx: &Context) -> Option<Arc<str>> {
    match cx.selected()? {
        Item::Route(name) => Some(Arc::clone(name)).filter(|name| &**name != NO_ROUTE),
        Item::Listed(FlowItem::Flow(flow)) => engine_flow(flow)?.end()?.route.clone(),
        _ => None,
    }
}

pub(super) fn purge_prompt(cx: &Context) -> Prompt {
    let text = match selected_flow(cx) {
        Some(flow) => flow.record().url().to_owned(),
        None => selected_route(cx)
            .map(|name| format!("route:{name}"))
            .unwrap_or_default(),
    };
    Prompt::new("purge: ", &text, PURGE_HELP)
}

pub(super) fn parse_purge(text: &str) -> Result<CacheCommand, Refused> {
    let mut purge = Purge::default();
    for word in text.split_whitespace() {
        match word.strip_prefix("route:") {
            Some(name) if purge.route.is_none() => purge.route = Some(name.to_owned()),
            None if word.contains(qd_proxy_content::REDACTION_MARKER) => {
                return Err("the URL has a redacted part; replace the rest of it with *".into());
            }
            None if purge.url.is_none() => {
                let url = if word == "*" { "/" } else { word.trim_end_matches('*') };
                (purge.url, purge.is_prefix) = (Some(url.to_owned()), word.ends_with('*'));
            }
            _ => return Err(format!("unexpected `{word}`: expected at most one route and one URL").into()),
        }
    }
    if purge == Purge::default() {
        return Err(format!("enter {PURGE_HELP}").into());
    }
    Ok(CacheCommand::Purge(purge))
}

/// Applies settings such as `ttl 10s stale-if-error 1h` to `config`. Returns `None` for `off`.
fn parse_settings(text: &str, mut config: CacheConfig) -> Result<Option<CacheConfig>, Refused> {
    (config.default_ttl, config.stale_if_error, config.ignore_cookies) = (None, Duration::ZERO, false);
    let mut words = text.split([' ', ',']).filter(|word| !word.is_empty());
    while let Some(word) = words.next() {
        match word {
            "off" => return Ok(None),
            "ttl" => config.default_ttl = Some(parse_duration(word, words.next())?),
            "stale-if-error" => config.stale_if_error = parse_duration(word, words.next())?,
            "ignore-cookies" => config.ignore_cookies = true,
            _ => {
                return Err(format!("invalid `{word}`: expected ttl, stale-if-error, ignore-cookies or off").into());
            }
        }
    }
    Ok(Some(config))
}

/// Returns the hit rate and size of all caches, for the status line.
pub(super) fn summary(caches: &[CacheView]) -> Option<String> {
    let sum = |names: &[&str]| -> u64 {
        let results = caches.iter().flat_map(|cache| &cache.results);
        results.filter(|(name, _)| names.contains(name)).map(|(_, n)| n).sum()
    };
    let served = sum(&["hit", "collapsed", "stale"]);
    let rate = (served * 100).checked_div(served + sum(&["revalidated", "miss"]));
    let bytes = Bytes(caches.iter().map(|cache| cache.bytes).sum());
    let rate = rate.map(|percent| format!("{percent}% hits, ")).unwrap_or_default();
    (!caches.is_empty()).then(|| format!("cache {rate}{bytes}"))
}

impl ProxyView {
    /// Returns whether any route has a cache.
    pub(super) fn has_cache(&self) -> bool {
        !self.last_snapshot.caches.is_empty()
    }

    fn cache_config(&self, route: &str) -> Option<&CacheConfig> {
        let cache = self.last_snapshot.caches.iter().find(|cache| &*cache.route == route);
        cache.map(|cache| &cache.config)
    }

    pub(super) fn cache_prompt(&self, route: &str) -> Prompt {
        let seconds = |time: Duration| format!("{}s", time.as_secs_f64());
        let describe = |config: &CacheConfig| {
            let ttl = config.default_ttl.map(|ttl| format!("ttl {} ", seconds(ttl)));
            let (ttl, stale) = (ttl.unwrap_or_default(), seconds(config.stale_if_error));
            let cookies = if config.ignore_cookies { " ignore-cookies" } else { "" };
            format!("{ttl}stale-if-error {stale}{cookies}")
        };
        let current = self.cache_config(route).map(describe);
        let text = current.as_deref().unwrap_or("ttl 10s stale-if-error 1h");
        Prompt::new(format!("cache {}: ", format::filter_value(route)), text, CONFIGURE_HELP)
    }

    /// Returns the command for the text of [`ProxyView::cache_prompt`], and its success message.
    pub(super) fn cache_command(&self, route: &Arc<str>, text: &str) -> Result<(CacheCommand, String), Refused> {
        let config = parse_settings(text, self.cache_config(route).cloned().unwrap_or_default())?;
        let state = if config.is_some() { "on" } else { "off" };
        let success = format!("the cache of route {route} is {state}");
        Ok((CacheCommand::Configure(Arc::clone(route), config), success))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purges_are_parsed() {
        let parse = |text| match parse_purge(text) {
            Ok(CacheCommand::Purge(purge)) => Some((purge.route, purge.url, purge.is_prefix)),
            _ => None,
        };
        assert_eq!(
            parse("route:a /b/*"),
            Some((Some("a".into()), Some("/b/".into()), true))
        );
        assert_eq!(parse("*"), Some((None, Some("/".into()), true)));
        assert_eq!(parse("http://h/a?b"), Some((None, Some("http://h/a?b".into()), false)));
        for invalid in ["", "/a /b", "route:a route:b", "/a?token=[redacted]"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn settings_are_parsed() {
        let parse = |text| parse_settings(text, CacheConfig::default());
        let config = parse("ttl 10s, stale-if-error 1m ignore-cookies").unwrap().unwrap();
        let seconds = Duration::from_secs;
        assert_eq!(
            (config.default_ttl, config.stale_if_error),
            (Some(seconds(10)), seconds(60))
        );
        assert!(config.ignore_cookies);
        assert_eq!((parse("off"), parse("")), (Ok(None), Ok(Some(CacheConfig::default()))));
        assert!(parse("ttl").is_err() && parse("ttl soon").is_err() && parse("forever").is_err());
    }
}
