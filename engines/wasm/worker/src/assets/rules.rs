//! The `_headers` and `_redirects` files. As in wrangler, an invalid line is ignored with a warning.

use std::{collections::HashSet, path::Path};

use indexmap::IndexMap;
use qd_worker_model::Headers;
use regex::Regex;
use url::{Position as UrlPosition, Url};

use super::{config::HtmlHandling, resolve::merge_slashes};
use crate::{LoadError, project::read_text, watch::Inputs};

const MAX_LINE_CHARS: usize = 2000;
const MAX_HEADER_RULES: usize = 100;
/// The limit on redirects before the first with a wildcard or placeholder.
const MAX_STATIC_REDIRECTS: usize = 2000;
/// The limit on redirects from that one on.
const MAX_DYNAMIC_REDIRECTS: usize = 100;
const REDIRECT_STATUSES: [u16; 6] = [200, 301, 302, 303, 307, 308];
const HTTPS: &str = "https://";

/// A pattern for a path, or for `https://HOST/PATH`.
#[derive(Clone)]
pub(super) enum Pattern {
    Literal(String),
    Regex(Regex),
}

impl Pattern {
    /// Parses a pattern in which `*` matches anything.
    pub(super) fn from_glob(glob: &str) -> Option<Pattern> {
        let source = Vec::from_iter(glob.split('*').map(regex::escape)).join(".*");
        Regex::new(&format!("^{source}$")).ok().map(Pattern::Regex)
    }

    /// Parses a pattern in which `*` captures `splat`, and `:name` captures a path segment or a label of the host.
    fn from_rule(rule: &str) -> Result<Pattern, LineError> {
        let path = rule
            .strip_prefix(HTTPS)
            .map_or(rule, |rest| &rest[rest.find('/').unwrap_or(0)..]);
        let (mut source, mut rest, mut is_literal) = (String::new(), rule, true);
        while let Some(first) = rest.chars().next() {
            let (literal, after) = rest.split_at(first.len_utf8());
            rest = after;
            if first == '*' {
                source.push_str("(?<splat>.*)");
            } else if first == ':' && rest.starts_with(|c: char| c.is_ascii_alphabetic()) {
                let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
                let (name, after) = rest.split_at(end.unwrap_or(rest.len()));
                let separators = if rest.len() > path.len() { "/." } else { "/" };
                source.push_str(&format!("(?<{name}>[^{separators}]+)"));
                rest = after;
            } else {
                source.push_str(&regex::escape(literal));
                continue;
            }
            is_literal = false;
        }
        if is_literal {
            return Ok(Pattern::Literal(rule.to_owned()));
        }
        let regex = Regex::new(&format!("^{source}$"));
        regex.map(Pattern::Regex).or(Err(LineError::RepeatedPlaceholder))
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        match self {
            Pattern::Literal(literal) => literal == text,
            Pattern::Regex(regex) => regex.is_match(text),
        }
    }

    /// Replaces each `:name` in `template` by the part of `text` that it captures.
    fn expand(&self, text: &str, template: &str) -> String {
        let Pattern::Regex(regex) = self else {
            return template.to_owned();
        };
        let (captures, mut parts) = (regex.captures(text), template.split(':'));
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let names = regex.capture_names().flatten().filter(|name| part.starts_with(name));
            let name = names.max_by_key(|name| name.len()).unwrap_or_default();
            let value = captures.as_ref().and_then(|captures| captures.name(name));
            expanded.push_str(value.map_or(":", |value| value.as_str()));
            expanded.push_str(&part[name.len()..]);
        }
        expanded
    }
}

/// The reason that a line is ignored.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("it has more than {MAX_LINE_CHARS} characters")]
    TooLong,
    #[error("there are more than {0} rules of its kind")]
    TooMany(usize),
    #[error("expected a source, a destination and an optional status")]
    InvalidRedirect,
    #[error("invalid status: expected 200, 301, 302, 303, 307 or 308")]
    InvalidStatus,
    #[error("invalid URL: expected a path that starts with `/`, or an https:// URL")]
    InvalidUrl,
    #[error("the source, and the destination of status 200, cannot have a host")]
    UnexpectedHost,
    #[error("a pattern cannot have a port")]
    UnexpectedPort,
    #[error("a pattern can have one `*`, and each placeholder once")]
    RepeatedPlaceholder,
    #[error("its destination redirects back to its source")]
    Loop,
    #[error("an earlier rule has the same source")]
    Duplicate,
    #[error("expected `Name: value` or `! Name`")]
    InvalidHeader,
    #[error("expected a valid path before it")]
    MissingPath,
}

struct RedirectRule {
    source: Pattern,
    destination: String,
    status: u16,
    /// Whether this rule or an earlier one has a wildcard or placeholder.
    is_dynamic: bool,
}

struct HeaderRule {
    pattern: Pattern,
    /// Values by lower-case name.
    set: IndexMap<String, String>,
    unset: Vec<String>,
}

/// The effect of a rule in `_redirects`.
pub(super) enum Redirect {
    Location {
        status: u16,
        location: String,
    },
    /// Status 200: the response is that for another path.
    Rewrite {
        path: String,
    },
}

#[derive(Default)]
pub(super) struct Rules {
    redirects: Vec<RedirectRule>,
    /// Rules by pattern. A later one replaces an earlier one with the same pattern.
    headers: IndexMap<String, HeaderRule>,
}

impl Rules {
    /// Reads the files in `dir`, if they exist.
    pub(super) fn read(
        dir: &Path,
        html_handling: HtmlHandling,
        inputs: &mut Inputs,
        warnings: &mut Vec<String>,
    ) -> Result<Rules, LoadError> {
        let (mut rules, mut sources, mut dynamic, mut current) = (Rules::default(), HashSet::new(), 0, None);
        parse_lines(&dir.join("_redirects"), inputs, warnings, &mut |line| {
            let (source, mut rule) = parse_redirect(line, html_handling)?;
            let is_dynamic = dynamic > 0 || matches!(rule.source, Pattern::Regex(_));
            if is_dynamic && dynamic == MAX_DYNAMIC_REDIRECTS {
                return Err(LineError::TooMany(MAX_DYNAMIC_REDIRECTS));
            } else if !is_dynamic && rules.redirects.len() == MAX_STATIC_REDIRECTS {
                return Err(LineError::TooMany(MAX_STATIC_REDIRECTS));
            } else if !sources.insert(source) {
                return Err(LineError::Duplicate);
            }
            dynamic += usize::from(is_dynamic);
            rule.is_dynamic = is_dynamic;
            rules.redirects.push(rule);
            Ok(())
        })?;
        let mut blocks: Vec<(String, HeaderRule)> = Vec::new();
        parse_lines(&dir.join("_headers"), inputs, warnings, &mut |line| {
            let is_url = line.split_whitespace().next().is_some_and(|word| word.contains("://"));
            if !is_url && !line.starts_with('/') {
                let rule = current.and_then(|index: usize| blocks.get_mut(index));
                return rule.ok_or(LineError::MissingPath)?.1.add(line);
            }
            current = None;
            if blocks.len() == MAX_HEADER_RULES {
                return Err(LineError::TooMany(MAX_HEADER_RULES));
            }
            let (origin, path) = parse_url(line)?;
            if origin
                .rsplit_once(':')
                .is_some_and(|(_, port)| port.parse::<u32>().is_ok())
            {
                return Err(LineError::UnexpectedPort);
            }
            let text = origin + path.path();
            let rule = HeaderRule {
                pattern: Pattern::from_rule(&text)?,
                set: IndexMap::new(),
                unset: Vec::new(),
            };
            current = Some(blocks.len());
            blocks.push((text, rule));
            Ok(())
        })?;
        blocks.retain(|(_, rule)| !rule.set.is_empty() || !rule.unset.is_empty());
        rules.headers.extend(blocks);
        Ok(rules)
    }

    /// Applies the first rule in `_redirects` that matches.
    pub(super) fn redirect(&self, url: &Url) -> Option<Redirect> {
        let rule = self.redirects.iter().find(|rule| rule.source.is_match(url.path()))?;
        let mut destination = rule.source.expand(url.path(), &rule.destination);
        if rule.is_dynamic && !destination.starts_with(HTTPS) {
            destination = merge_slashes(&destination);
        }
        let destination = url.join(&destination).ok()?;
        if rule.status == 200 {
            let path = destination.path().to_owned();
            return Some(Redirect::Rewrite { path });
        }
        let mut location = match destination.origin() == url.origin() {
            true => destination.path().to_owned(),
            false => destination[..UrlPosition::AfterPath].to_owned(),
        };
        let own_query = query(&destination);
        location.push_str(&if own_query.is_empty() { query(url) } else { own_query });
        location.push_str(&destination[UrlPosition::AfterQuery..]);
        let status = rule.status;
        Some(Redirect::Location { status, location })
    }

    /// Applies every rule in `_headers` that matches. Their values replace the response's own, and add to each other.
    pub(super) fn apply_headers(&self, url: &Url, headers: &mut Headers) {
        let absolute = format!("{HTTPS}{}{}", url.host_str().unwrap_or_default(), url.path());
        let mut added = HashSet::new();
        for (text, rule) in &self.headers {
            let subject = if text.starts_with(HTTPS) { &absolute } else { url.path() };
            if !rule.pattern.is_match(subject) {
                continue;
            }
            headers.retain(|(name, _)| !rule.unset.iter().any(|unset| name == unset));
            for (name, template) in &rule.set {
                if added.insert(name) {
                    headers.retain(|(own, _)| own != name);
                }
                let value = rule.pattern.expand(subject, template);
                headers.push((name.clone().into(), value.into()));
            }
        }
    }
}

impl HeaderRule {
    /// Adds a line that sets or removes a header.
    fn add(&mut self, line: &str) -> Result<(), LineError> {
        let parse_name = |name: &str| {
            let name = name.trim().to_ascii_lowercase();
            let is_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
            let is_valid = !name.is_empty() && name.chars().all(is_token);
            is_valid.then_some(name).ok_or(LineError::InvalidHeader)
        };
        if let Some(name) = line.strip_prefix("! ") {
            self.unset.push(parse_name(name)?);
            return Ok(());
        }
        let (name, value) = line.split_once(':').ok_or(LineError::InvalidHeader)?;
        let value = value.trim();
        if value.is_empty() || value.contains(|c: char| c.is_ascii_control() && c != '\t') {
            return Err(LineError::InvalidHeader);
        }
        let entry = self.set.entry(parse_name(name)?);
        entry
            .and_modify(|earlier| earlier.extend([", ", value]))
            .or_insert_with(|| value.to_owned());
        Ok(())
    }
}

/// Returns a URL's query with its `?`, or nothing if it is empty.
pub(super) fn query(url: &Url) -> String {
    let query = url.query().filter(|query| !query.is_empty());
    query.map(|query| format!("?{query}")).unwrap_or_default()
}

/// Calls `parse` with each line that is not blank or a comment.
fn parse_lines(
    file: &Path,
    inputs: &mut Inputs,
    warnings: &mut Vec<String>,
    parse: &mut dyn FnMut(&str) -> Result<(), LineError>,
) -> Result<(), LoadError> {
    if !inputs.add(file) {
        return Ok(());
    }
    let limit = warnings.len() + qd_tree::MAX_ERRORS;
    for (line, number) in read_text(file)?.lines().map(str::trim).zip(1..) {
        let result = match line {
            _ if line.is_empty() || line.starts_with('#') => Ok(()),
            _ if line.chars().count() > MAX_LINE_CHARS => Err(LineError::TooLong),
            _ => parse(line),
        };
        if let Some(error) = result.err().filter(|_| warnings.len() < limit) {
            warnings.push(format!("{}:{number}:1: the line is ignored: {error}", file.display()));
        }
    }
    Ok(())
}

/// Returns `https://HOST` or nothing, and a URL that holds the normalized rest. The host may contain placeholders.
fn parse_url(text: &str) -> Result<(String, Url), LineError> {
    let (origin, path) = match text.strip_prefix(HTTPS).map(|rest| rest.trim_start_matches('/')) {
        Some(rest) if !rest.is_empty() => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            (format!("{HTTPS}{host}"), path.strip_prefix('/').unwrap_or(path))
        }
        _ => (String::new(), text.strip_prefix('/').ok_or(LineError::InvalidUrl)?),
    };
    let url = Url::parse(&format!("relative://host/{path}")).or(Err(LineError::InvalidUrl))?;
    Ok((origin, url))
}

/// Returns a rule and the text of its source.
fn parse_redirect(line: &str, html_handling: HtmlHandling) -> Result<(String, RedirectRule), LineError> {
    let words = Vec::from_iter(line.split_whitespace().take_while(|word| !word.starts_with('#')));
    let (source, destination, status) = match words[..] {
        [source, destination] => (source, destination, "302"),
        [source, destination, status] => (source, destination, status),
        _ => return Err(LineError::InvalidRedirect),
    };
    let status = status.parse().ok().filter(|status| REDIRECT_STATUSES.contains(status));
    let status = status.ok_or(LineError::InvalidStatus)?;
    let (origin, destination) = parse_url(destination)?;
    if source.starts_with(HTTPS) || (status == 200 && !origin.is_empty()) {
        return Err(LineError::UnexpectedHost);
    }
    let (_, source) = parse_url(&format!("/{}", source.strip_prefix('/').unwrap_or(source)))?;
    let (source, path) = (source.path(), &destination[UrlPosition::BeforePath..]);
    let is_index = origin.is_empty() && (path.ends_with("/index") || path.ends_with("/index.html"));
    if is_index && (source.ends_with("/*") || (source.ends_with('/') && html_handling != HtmlHandling::None)) {
        return Err(LineError::Loop);
    }
    let rule = RedirectRule {
        source: Pattern::from_rule(source)?,
        destination: origin + path,
        status,
        is_dynamic: false,
    };
    Ok((source.to_owned(), rule))
}
