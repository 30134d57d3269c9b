//! The one parser of host patterns, for arguments, exclusions, files and panes.
//!
//! As in Ansible, the order of terms is irrelevant: hosts are added first, and then `&` and `!` remove some.

use std::collections::HashSet;

use qd_ssh::{Destination, Url, ranges};
use regex::Regex;

use super::{ALL, Inventory, Result, SelectionError, matches};

const OPERATORS: [char; 2] = ['!', '&'];

/// Splits a pattern at commas and blanks. Empty parts are kept.
pub(super) fn split_list(pattern: &str) -> Vec<&str> {
    let mut parts = Vec::from_iter(ranges::split(pattern, ','));
    parts.iter_mut().skip(1).for_each(|part| *part = part.trim());
    for separator in [' ', '\t', '\r', '\n'] {
        parts = parts
            .into_iter()
            .flat_map(|part| ranges::split(part, separator))
            .collect();
    }
    let without_scheme = |part| {
        Url::parse(part)
            .filter(|url| url.path.len() <= 1)
            .map_or(part, |url| url.hosts)
    };
    parts.into_iter().map(without_scheme).collect()
}

/// Splits a pattern into terms. Ansible also separates them with colons, except in an IPv6 address and where `is_name`.
fn split_terms(pattern: &str, is_name: impl Fn(&str) -> bool) -> Vec<&str> {
    let mut terms = Vec::new();
    for part in split_list(pattern) {
        let bare = part.trim_start_matches(OPERATORS);
        if is_name(bare) || Destination::parse(bare).is_ok_and(|it| it.host() == bare) {
            terms.push(part);
        } else {
            terms.extend(ranges::split(part, ':'));
        }
    }
    terms
}

/// Returns a term with `!` for each term of a pattern. [`select`] splits none of them further.
pub(super) fn negate(pattern: &str, has_inventory: bool) -> Result<Vec<String>> {
    let mut terms = split_terms(pattern, |_| !has_inventory);
    terms.retain(|term| !term.is_empty());
    if terms.is_empty() {
        return Err(SelectionError::EmptyExclusion);
    } else if terms.iter().any(|term| term.starts_with(OPERATORS)) {
        let reason = "an exclusion lists hosts and groups, without ! and &";
        return Err(SelectionError::Ambiguous(pattern.to_owned(), reason));
    }
    Ok(terms.into_iter().map(|term| format!("!{term}")).collect())
}

/// Returns whether a pattern adds hosts, rather than only removing some.
pub(super) fn adds_hosts(pattern: &str) -> bool {
    let terms = split_terms(pattern, |_| false);
    terms
        .iter()
        .any(|term| !term.is_empty() && !term.starts_with(OPERATORS))
}

/// Returns whether every term of a pattern starts with `!` or `&`.
pub(super) fn only_narrows(pattern: &str) -> bool {
    let terms = split_terms(pattern, |_| false);
    terms.iter().all(|term| term.starts_with(OPERATORS))
}

/// Returns the names of the selected hosts. Terms that only narrow start from the whole inventory, as a limit does.
pub(super) fn select(patterns: &[String], inventory: Option<&Inventory>) -> Result<Vec<String>> {
    let is_name = |text: &str| inventory.is_none_or(|inventory| inventory.has_host(text));
    let terms = patterns.iter().flat_map(|pattern| split_terms(pattern, is_name));
    let (narrowing, mut adding): (Vec<_>, Vec<_>) = terms.partition(|term| term.starts_with(OPERATORS));
    if adding.is_empty() {
        adding.extend(inventory.map(|_| ALL));
    } else if adding.iter().all(|term| term.is_empty()) {
        return Err(SelectionError::EmptyPattern);
    }
    let (mut names, mut seen) = (Vec::new(), HashSet::new());
    for term in adding.into_iter().filter(|term| !term.is_empty()) {
        let found = inventory.map_or_else(|| expand(term), |inventory| inventory.find(term))?;
        names.extend(found.into_iter().filter(|name| seen.insert(name.clone())));
        if names.len() > ranges::MAX_HOSTS {
            return Err(SelectionError::TooMany);
        }
    }
    let all = names.clone();
    for term in narrowing {
        let (is_exclusion, pattern) = (term.starts_with('!'), &term[1..]);
        if pattern.is_empty() || pattern.starts_with(OPERATORS) {
            let reason = "expected one ! or &, directly before a host or group";
            return Err(SelectionError::Ambiguous(term.to_owned(), reason));
        }
        let found = inventory.map_or_else(|| find_among(&all, pattern), |inventory| inventory.find(term))?;
        if is_exclusion && found.is_empty() && inventory.is_none() {
            return Err(SelectionError::UnusedExclusion(pattern.to_owned()));
        }
        let found = HashSet::<String>::from_iter(found);
        names.retain(|name| found.contains(name) != is_exclusion);
    }
    Some(names)
        .filter(|names| !names.is_empty())
        .ok_or(SelectionError::Empty)
}

/// Keeps the names that a second pattern selects too, as Ansible's `--limit` does.
pub(super) fn limit(names: &mut Vec<String>, pattern: &str, inventory: Option<&Inventory>) -> Result<()> {
    let mut terms = vec![pattern.to_owned()];
    if inventory.is_none() {
        let parts = split_list(pattern).into_iter();
        let (narrowing, adding): (Vec<_>, Vec<_>) = parts.partition(|term| term.starts_with(OPERATORS));
        terms = if adding.is_empty() {
            names.clone()
        } else {
            vec![String::new()]
        };
        for term in adding.into_iter().filter(|term| !term.is_empty()) {
            let found = Some(find_among(names, term)?).filter(|found| !found.is_empty());
            terms.extend(found.ok_or_else(|| SelectionError::UnusedLimit(term.to_owned()))?);
        }
        terms.extend(narrowing.into_iter().map(str::to_owned));
    }
    let allowed = HashSet::<String>::from_iter(select(&terms, inventory)?);
    names.retain(|name| allowed.contains(name));
    if names.is_empty() {
        return Err(SelectionError::UnusedLimit(pattern.to_owned()));
    }
    Ok(())
}

/// Parses a term such as `~web\d+`. As in Ansible, it matches at the start of a name.
pub(super) fn parse_regex(term: &str) -> Result<Option<Regex>> {
    let Some(text) = term.strip_prefix('~') else {
        return Ok(None);
    };
    if text.is_empty() {
        return Err(SelectionError::EmptyPattern);
    }
    // It is checked alone first, since `a)|(b` is valid within the anchor's group.
    let regex = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})")));
    regex.map(Some).map_err(|error| {
        let reason = error
            .to_string()
            .rsplit("error: ")
            .next()
            .unwrap_or_default()
            .to_owned();
        SelectionError::Invalid(term.to_owned(), reason)
    })
}

/// Returns the hosts of a term without an inventory.
fn expand(term: &str) -> Result<Vec<String>> {
    let Some(regex) = parse_regex(term)? else {
        return Ok(qd_ssh::expand_hosts(term)?);
    };
    let mut names = qd_ssh::expand_hosts("*").unwrap_or_default();
    names.retain(|name| regex.is_match(name));
    if names.is_empty() {
        let reason = "it matches no Host in ssh's configuration".to_owned();
        return Err(SelectionError::Invalid(term.to_owned(), reason));
    }
    Ok(names)
}

/// Returns the names that match a pattern. `web1` also matches `ops@WEB1:22`.
fn find_among(names: &[String], pattern: &str) -> Result<Vec<String>> {
    let regex = parse_regex(pattern)?;
    let patterns = if regex.is_some() {
        Vec::new()
    } else {
        ranges::expand(pattern)?
    };
    let is_match = |name: &&String| {
        let host = Destination::parse(name)
            .map(|it| it.host().to_owned())
            .unwrap_or_default();
        let spellings = [name.as_str(), &host, &host.to_lowercase()];
        spellings.iter().any(|text| match &regex {
            Some(regex) => regex.is_match(text),
            None => patterns.iter().any(|pattern| matches(pattern, text)),
        })
    };
    Ok(names.iter().filter(is_match).cloned().collect())
}
