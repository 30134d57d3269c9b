//! The one parser of filters for containers, the other resources and their removal.
//!
//! Docker's terms, such as `label!=keep`, are translated to the shared filter language.

mod resource;
mod tokens;

use qd_core::{
    Filter, Schema, TimeContext,
    filter::{Diagnostic, Level, Span},
};

use crate::{ContainerRow, model::STATES};
pub use resource::ResourceFilter;
use tokens::{Token, is_bare_word};

/// The use of a filter, which decides on Docker's keys and on the forms that are too ambiguous.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    ListContainers,
    ListResources,
    RemoveResources,
}

/// Docker's keys that need facts that a list of containers lacks, each with the closest alternative.
const UNSUPPORTED_KEYS: [(&str, &str); 9] = [
    ("ancestor", "; image:NAME matches the image's name"),
    ("publish", "; ports:PORT matches the ports"),
    ("expose", "; ports:PORT matches the ports"),
    ("before", "; until:TIME selects by time"),
    ("since", "; since:TIME selects by time"),
    ("volume", ""),
    ("network", ""),
    ("isolation", ""),
    ("is-task", ""),
];

/// Returns a regular expression for exactly this text.
fn escape(text: &str) -> String {
    let escaped = |c: char| r"\/.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
    text.chars().flat_map(escaped).collect()
}

/// Returns the key and the term for one of the filters that only `docker ps` has, or `None` for any other text.
fn translate_ps(text: &str) -> Result<Option<(&str, String)>, String> {
    let Some((key, value)) = text.split_once('=') else {
        return Ok(None);
    };
    if value.is_empty() || value.starts_with(['=', '"', '\'', '~']) || value.contains(char::is_whitespace) {
        return Ok(None);
    }
    if let Some((_, advice)) = UNSUPPORTED_KEYS.iter().find(|(name, _)| *name == key) {
        return Err(format!(
            "unsupported filter `{key}`: expected id, name, label, status, health or exited{advice}"
        ));
    }
    let term = match key {
        "id" => format!("id:/^{}/", escape(value)),
        // No regular expression starts with a star.
        "name" if value.starts_with('*') => return Ok(None),
        // The shared language explains that commas do not separate conditions.
        "name" if value.contains(',') && value.contains('=') => return Ok(None),
        "name" if value.contains(',') && !value.contains('{') => {
            return Err(format!("invalid name `{value}`: repeat `name=` for alternatives"));
        }
        "name" => {
            // The daemon's names start with a slash.
            let rest = value.trim_start_matches('^').strip_prefix('/');
            let pattern = rest.map_or_else(|| value.to_owned(), |rest| format!("^{rest}"));
            format!("name:/{}/", pattern.replace('/', "\\/"))
        }
        "status" if STATES.contains(&value) => format!("state={value}"),
        "status" => text.to_owned(),
        "health" if value == "none" => "-health:*".to_owned(),
        "health" => text.to_owned(),
        "exited" => format!("(state:exited exit_code={value})"),
        _ => return Ok(None),
    };
    Ok(Some((key, term)))
}

/// Returns the term for `label=NAME[=VALUE]` or `label!=NAME[=VALUE]`, or `None` for any other token.
fn translate_label(token: &Token<'_>, following: &[Token<'_>], purpose: Purpose) -> Result<Option<String>, String> {
    let Some((key @ ("label" | "label!"), label)) = token.text.split_once('=') else {
        return Ok(None);
    };
    let (name, value) = label
        .split_once('=')
        .map_or((label, None), |(name, value)| (name, Some(value)));
    if name.is_empty() || name.contains(|c: char| c.is_whitespace() || ":!<>~()\"'\\,;*|&".contains(c)) {
        return Err(format!(
            "unsupported label name `{name}`: expected {key}=NAME or {key}=NAME=VALUE, once for each label"
        ));
    }
    let sign = if key == "label" { "" } else { "NOT " };
    let Some(value) = value else {
        return Ok(Some(format!("{sign}label.{name}:*")));
    };
    // An exclusion that is misread excludes nothing.
    let is_exclusion = key == "label!" || token.is_negated;
    let quoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let next = following.iter().find(|next| next.text != "(");
    let is_unclear = value.is_empty()
        || value.starts_with(['=', '~', '\''])
        || value.contains([',', ';', '*', '|', '&', '\\'])
        || next.is_some_and(|next| !matches!(next.text, "-" | ")") && is_bare_word(next.text));
    if quoted.is_none() && is_unclear && (is_exclusion || purpose == Purpose::RemoveResources) {
        return Err(format!(
            "ambiguous value of label `{name}`: write the exact value as {key}={name}=\"VALUE\", and separate conditions with spaces"
        ));
    }
    let value = quoted.map_or_else(
        || value.to_owned(),
        |inner| inner.replace("\\\"", "\"").replace("\\\\", "\\"),
    );
    let mut pattern = format!("^{}$", escape(&value));
    // A redacted value may be the excluded one.
    pattern.extend(is_exclusion.then(|| format!("|{}", escape(qd_redact::MARKER))));
    Ok(Some(format!("{sign}label.{name}:/{pattern}/")))
}

/// Splits a filter. As in Docker, the value of a lone `label=` may have blanks, except in a removal.
fn split(filter: &str, purpose: Purpose) -> Result<Vec<Token<'_>>, &'static str> {
    let (is_removal, mut words) = (purpose == Purpose::RemoveResources, filter.split_whitespace());
    let has_value = |label: &str| label.contains('=') && !label.contains('"');
    match words.next() {
        None if is_removal => Err("the filter is empty; leave it out to select everything"),
        Some(first)
            if !is_removal && first.strip_prefix("label=").is_some_and(has_value) && words.all(is_bare_word) =>
        {
            Ok(vec![Token {
                text: filter.trim(),
                depth: 0,
                is_negated: false,
            }])
        }
        _ => tokens::split(filter),
    }
}

/// Returns the conjunction of filters. As in Docker, the terms of one key of `docker ps` are alternatives.
fn combine(filters: &[String], purpose: Purpose) -> Result<String, String> {
    let (mut parts, mut alternatives) = (Vec::new(), Vec::<(&str, Vec<String>)>::new());
    for filter in filters {
        let tokens = split(filter, purpose)?;
        let has = |keyword| tokens.iter().any(|token| token.depth == 0 && token.text == keyword);
        let (has_or, has_and) = (has("OR"), has("AND"));
        let needs_group = has_or && filters.len() > 1;
        let (mut words, mut is_changed) = (Vec::new(), needs_group);
        for (index, token) in tokens.iter().enumerate() {
            let mut term = translate_label(token, &tokens[index + 1..], purpose)?;
            if needs_group && token.is_directive() {
                parts.push(token.text.to_owned());
                continue;
            } else if purpose != Purpose::ListContainers {
                term = term.or_else(|| resource::translate(token));
            } else if token.depth == 0
                && !token.is_negated
                && !has_or
                && let Some((key, own)) = translate_ps(token.text)?
            {
                term = Some(String::new());
                match alternatives.iter_mut().find(|(known, _)| *known == key) {
                    _ if has_and => term = Some(own),
                    Some((_, terms)) => terms.push(own),
                    None => alternatives.push((key, vec![own])),
                }
            }
            is_changed |= term.is_some();
            words.push(term.unwrap_or_else(|| if token.text == "-" { "NOT" } else { token.text }.to_owned()));
        }
        let text = if is_changed { words.join(" ") } else { filter.clone() };
        parts.push(if needs_group { format!("( {text} )") } else { text });
    }
    parts.extend(alternatives.iter().map(|(_, terms)| match terms.as_slice() {
        [only] => only.clone(),
        all => format!("({})", all.join(" OR ")),
    }));
    Ok(parts.join(" "))
}

fn whole_span(filters: &[String]) -> Span {
    Span {
        start: 0,
        end: filters.join(" ").len(),
    }
}

fn invalid(filters: &[String], message: String) -> Vec<Diagnostic> {
    vec![Diagnostic {
        span: whole_span(filters),
        level: Level::Error,
        message,
        suggestions: Vec::new(),
    }]
}

/// Compiles filters. The spans of errors refer to their texts, joined by blanks.
fn compile(
    filters: &[String],
    purpose: Purpose,
    schema: &Schema,
    now: &TimeContext,
) -> Result<Filter, Vec<Diagnostic>> {
    let text = combine(filters, purpose).map_err(|message| invalid(filters, message))?;
    Filter::checked(&text, schema, now).map_err(|mut errors| {
        if text != filters.join(" ") {
            errors.iter_mut().for_each(|error| error.span = whole_span(filters));
        }
        errors
    })
}

impl ContainerRow {
    /// Compiles the conjunction of filters, each in the shared language or in that of `docker ps --filter`.
    pub fn compile_filter(filters: &[String], now: &TimeContext) -> Result<Filter, Vec<Diagnostic>> {
        compile(filters, Purpose::ListContainers, &Self::schema(), now)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{Container, Endpoint, Usage};

    fn select(filters: &[&str]) -> Result<String, String> {
        let filters = Vec::from_iter(filters.iter().map(|text| (*text).to_owned()));
        let now = TimeContext::utc(qd_core::Timestamp(0));
        let filter = ContainerRow::compile_filter(&filters, &now).map_err(|errors| errors[0].to_string())?;
        let labels = json!({"tier": "front", "example.com/team": "a b"});
        let all = [
            json!({"Id": "ab1", "Name": "/shop-web", "Config": {"Labels": labels},
                   "State": {"Status": "running", "Health": {"Status": "healthy"}}}),
            json!({"Id": "1ab", "Name": "/job", "State": {"Status": "exited", "ExitCode": 3}}),
        ];
        let rows = all.iter().map(|json| ContainerRow {
            container: Arc::new(Container::parse(json, &Endpoint::Unix("/d.sock".into()), "docker").unwrap()),
            usage: Usage::default(),
            is_stale: false,
        });
        let names = rows
            .filter(|row| filter.matches(row))
            .map(|row| row.container.name.clone());
        Ok(Vec::from_iter(names).join(" "))
    }

    #[test]
    fn docker_filters_have_dockers_meaning() {
        for (filters, expected) in [
            (&["status=running"][..], "shop-web"),
            (&["status=running", "status=exited"], "shop-web job"),
            (&["status=running", "name=job"], ""),
            (&["status=healthy"], "shop-web"),
            (&["failing=true"], "job"),
            (&["name=web"], "shop-web"),
            (&["name=^/job$"], "job"),
            (&["id=ab"], "shop-web"),
            (&["exited=3"], "job"),
            (&["health=none"], "job"),
            (&["label=tier"], "shop-web"),
            (&["label!=tier"], "job"),
            (&["label=tier=front", "label=example.com/team=a b"], "shop-web"),
            (&["label=tier=front", "label=other"], ""),
            (&["label=tier web"], "shop-web"),
            (&["label=tier=front OR job"], "shop-web job"),
            (&["id=ab -\"x y\""], "shop-web"),
            (&["(job)OR(web)", "-job"], "shop-web"),
            (&["web status=running"], "shop-web"),
            (&["job OR web", "state!=exited"], "shop-web"),
        ] {
            assert_eq!(select(filters).as_deref(), Ok(expected), "{filters:?}");
        }
    }

    #[test]
    fn other_keys_and_values_fail_with_the_choices() {
        for (filter, expected) in [
            ("status=stopped", "exited"),
            ("status:up", "running"),
            ("health=bad", "unhealthy"),
            ("ancestor=nginx", "image:NAME"),
            ("name=web,job", "repeat `name=`"),
            ("name=web,status=exited", "not commas"),
            ("colour=red", "the fields are"),
        ] {
            assert!(select(&[filter]).unwrap_err().contains(expected), "{filter}");
        }
    }
}
