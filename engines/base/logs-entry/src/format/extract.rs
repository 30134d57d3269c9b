//! Regular expressions whose named groups add fields to entries of any format.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use regex::Regex;

use super::fields::{Field, Parsed, typed_with_units};
use super::{Definition, Family, Format, Profile, embedded};
use crate::error::{Error, Result};

/// A regular expression whose named groups become fields. Where it matches, they replace fields of the same name.
#[derive(Debug, Clone)]
pub struct Extractor {
    regex: Arc<Regex>,
    has_matched: Arc<AtomicBool>,
}

impl Extractor {
    /// Compiles a pattern. Fails if it has no named group, or one that every entry has, such as `time`.
    pub fn new(pattern: &str) -> Result<Extractor> {
        let invalid = |reason: String| Error::Setting(format!("cannot extract `{pattern}`: {reason}"));
        let extractor = Extractor {
            regex: Arc::new(super::user::compile(pattern).map_err(|error| invalid(error.to_string()))?),
            has_matched: Arc::default(),
        };
        if let Some(name) = extractor.names().find(|name| embedded::is_reserved(name)) {
            return Err(invalid(format!(
                "the name `{name}` is reserved: rename the group, or define a whole format"
            )));
        }
        Ok(extractor)
    }

    /// Returns the pattern.
    pub fn as_str(&self) -> &str {
        self.regex.as_str()
    }

    /// Returns the names of the fields.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.regex.capture_names().flatten()
    }

    fn captures<'a>(&self, text: &'a str) -> Option<impl Iterator<Item = Field<'a>>> {
        let groups = self.regex.captures(text)?;
        if !self.has_matched.load(Relaxed) {
            self.has_matched.store(true, Relaxed);
        }
        Some(self.names().filter_map(move |name| {
            groups.name(name).map(|group| Field {
                name: Cow::Owned(name.to_owned()),
                value: typed_with_units(group.as_str()),
                span: Some(group.range()),
            })
        }))
    }
}

/// Returns whether an extractor has matched any line that was parsed so far.
pub fn has_matched(extractor: &Extractor) -> bool {
    extractor.has_matched.load(Relaxed)
}

impl Format {
    #[inline]
    pub(super) fn is_extracted(&self, name: &str) -> bool {
        self.0.extractors.iter().any(|it| it.names().any(|other| other == name))
    }

    /// Adds the first match of each extractor in the line or in its message.
    pub(super) fn extract<'a>(&self, line: &'a str, parsed: &mut Parsed<'a>) {
        for extractor in &self.0.extractors {
            let in_line = || extractor.captures(line).map(Vec::from_iter);
            let in_message = || match &parsed.unescaped {
                Some(text) => Some(extractor.captures(text)?.map(|field| field.detach(text)).collect()),
                None => {
                    let fields = extractor.captures(line.get(parsed.body.clone())?)?;
                    Some(fields.map(|field| field.shifted(parsed.body.start)).collect())
                }
            };
            let found = match self.0.family {
                // In the line, `\S+` would run on into the quote after the message.
                Family::Json(_) | Family::Docker | Family::Journald | Family::Logfmt | Family::Csv(_) => {
                    in_message().or_else(in_line)
                }
                _ => in_line().or_else(in_message),
            };
            for field in found.into_iter().flatten() {
                parsed.fields.retain(|other| other.name != field.name);
                parsed.fields.push(field);
            }
        }
    }

    /// Adds the fields that an entry's first line lacks from its further lines.
    pub(crate) fn extract_further(&self, lines: &str, parsed: &mut Parsed<'_>) {
        for extractor in &self.0.extractors {
            let found = lines.lines().filter(|line| !line.is_empty()).find_map(|line| {
                let text = self.payload(line.as_bytes());
                let text = crate::decode::text(&text);
                Some(Vec::from_iter(
                    extractor.captures(&text)?.map(|field| field.detach(&text)),
                ))
            });
            for field in found.into_iter().flatten() {
                if parsed.get(&field.name).is_none() {
                    parsed.fields.push(field);
                }
            }
        }
    }
}

impl Profile {
    /// Returns this profile with these extractors in each of its formats.
    pub fn with_extractors(mut self, extractors: &[Extractor]) -> Profile {
        for format in &mut self.formats {
            format.0 = Arc::new(Definition {
                extractors: extractors.to_vec(),
                ..Definition::clone(&format.0)
            });
        }
        self
    }
}
