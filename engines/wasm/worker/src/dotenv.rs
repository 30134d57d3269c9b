//! Reads `.dev.vars` and `.env` files as wrangler does.

use std::path::Path;

use indexmap::IndexMap;
use regex::{Captures, Regex};

use crate::{
    LoadError, Position,
    project::{is_trusted, read_text},
    watch::Inputs,
};

/// An assignment, a comment, or in the group `invalid` any other line. Quoted values may span lines.
const LINE: &str = r#"(?mx) ^[\ \t]* (?: (?:export[\ \t]+)? (?<name>[A-Za-z0-9_.-]+) (?:[\ \t]*=|:[\ \t]) [\ \t]*
    (?<value> '(?:\\'|[^'])*' | "(?:\\"|[^"])*" | `(?:\\`|[^`])*` | [^\#\n]* ) [\ \t]* )? (?:\#.*)? $ | ^(?<invalid>.+)"#;
/// An escaped dollar sign, `$NAME`, `${NAME}` or `${NAME:-default}`.
const REFERENCE: &str = r"\\\$|\$([A-Za-z_][A-Za-z0-9_]*)|\$\{([A-Za-z0-9_.]+)(?:(:?-)([^{}]*))?\}";
const MAX_VALUE_BYTES: usize = 1 << 20;

pub(crate) type Secrets = IndexMap<String, String>;

/// Returns the variables of `.dev.vars.ENV`, else of `.dev.vars`, else of all `.env` files in `dir`.
pub(crate) fn read(
    dir: &Path,
    env: Option<&str>,
    inputs: &mut Inputs,
    warnings: &mut Vec<String>,
) -> Result<Secrets, LoadError> {
    let mut secrets = Secrets::new();
    let mut read = |name: String| {
        let path = dir.join(name);
        // A `.env` directory is usually a Python environment.
        if path.is_dir() || !inputs.add(&path) || !is_trusted(&path) {
            return Ok(false);
        }
        parse(&path, &read_text(&path)?, &mut secrets, warnings).map(|()| true)
    };
    let suffixes = || std::iter::once(String::new()).chain(env.map(|env| format!(".{env}")));
    for suffix in suffixes().rev() {
        if read(format!(".dev.vars{suffix}"))? {
            return Ok(secrets);
        }
    }
    for suffix in suffixes() {
        read(format!(".env{suffix}"))?;
        read(format!(".env{suffix}.local"))?;
    }
    expand(secrets)
}

pub(crate) fn regex(pattern: &str) -> Result<Regex, LoadError> {
    Regex::new(pattern).map_err(|error| LoadError::new(error, None))
}

fn parse(path: &Path, text: &str, secrets: &mut Secrets, warnings: &mut Vec<String>) -> Result<(), LoadError> {
    let text = text.replace("\r\n", "\n");
    for line in regex(LINE)?.captures_iter(&text) {
        if let (Some(name), Some(value)) = (line.name("name"), line.name("value")) {
            let value = value.as_str().trim();
            let unquote = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            let value = match unquote('"') {
                Some(inner) => inner.replace("\\n", "\n").replace("\\r", "\r"),
                None => unquote('\'').or(unquote('`')).unwrap_or(value).to_owned(),
            };
            secrets.insert(name.as_str().to_owned(), value);
        } else if let Some(invalid) = line.name("invalid").filter(|_| warnings.len() < qd_tree::MAX_ERRORS) {
            let position = Position::from_offset(path, &text, invalid.start());
            warnings.push(format!("{position}: the line is ignored: expected NAME=VALUE"));
        }
    }
    Ok(())
}

/// Replaces references to earlier variables. The process's environment is never used.
fn expand(secrets: Secrets) -> Result<Secrets, LoadError> {
    let (mut expanded, references) = (Secrets::new(), regex(REFERENCE)?);
    for (name, value) in secrets {
        let mut size = 0;
        let value = references.replace_all(&value, |reference: &Captures<'_>| {
            let group = |index| reference.get(index).map(|group| group.as_str());
            let text = group(1).or(group(2)).map_or("$", |name| {
                let value = expanded
                    .get(name)
                    .filter(|value| !value.is_empty() || group(3) != Some(":-"));
                value.map_or(group(4).unwrap_or_default(), String::as_str)
            });
            size += text.len();
            if size > MAX_VALUE_BYTES {
                String::new()
            } else {
                text.to_owned()
            }
        });
        if size > MAX_VALUE_BYTES {
            return Err(LoadError::new(
                format!("cannot expand `{name}` of .env: it exceeds 1 MiB"),
                None,
            ));
        }
        expanded.insert(name, value.into_owned());
    }
    Ok(expanded)
}
