//! Regular expressions whose named groups add fields to entries of any format.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use regex::Regex;

use super::fields::{Field, Parsed, typed_with_units};
use super::{Definition, Family, Format, Profile, embedded};
use crate::error::{Error, Result};
use crate::view::View;

/// The number of blocks that are searched before an extractor counts as unmatched.
const MAX_SAMPLE_BLOCKS: u64 = 16;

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
    pub(crate) fn with_extractors(mut self, extractors: &[Extractor]) -> Profile {
        for format in &mut self.formats {
            format.0 = Arc::new(Definition {
                extractors: extractors.to_vec(),
                ..Definition::clone(&format.0)
            });
        }
        self
    }
}

impl View {
    /// Returns the extractors in the order in which they are applied.
    pub fn extractors(&self) -> Vec<Extractor> {
        self.shared().extractors.lock().clone()
    }

    /// Replaces the extractors of all files and streams, including later ones. Filters are evaluated again.
    pub fn set_extractors(&self, extractors: Vec<Extractor>) {
        let shared = self.shared();
        let sources = {
            let _edit = shared.edit.lock();
            shared.extractors.lock().clone_from(&extractors);
            shared.sources()
        };
        // A source stays locked while its file hangs, and changes of the filters must not wait for that.
        for source in sources.iter() {
            if source.set_extractors(&extractors) {
                shared.refilter(source.id);
            }
        }
        shared.wake_workers();
        shared.changed();
    }

    /// Returns a warning for each extractor that matches neither an entry that was parsed so far, nor a sample of 1 MiB.
    pub fn extractor_warnings(&self) -> Vec<String> {
        let (extractors, sources) = (self.extractors(), self.shared().sources());
        let unmatched = || extractors.iter().filter(|it| !it.has_matched.load(Relaxed));
        let total: u64 = sources.iter().map(|source| source.index().blocks).sum();
        let blocks = sources.iter().flat_map(|source| {
            let index = source.index();
            (index.first_block..index.blocks)
                .rev()
                .map(move |block| (source, block))
        });
        let sample = blocks.step_by(total.div_ceil(MAX_SAMPLE_BLOCKS).max(1) as usize);
        for (source, block) in sample.take_while(|_| unmatched().next().is_some()) {
            // Queries and the index report what cannot be read.
            let Ok(lines) = self.shared().load(source, &source.index(), block) else {
                continue;
            };
            let formats = &lines.profile.formats;
            for line in &lines.list {
                if let Some(format) = formats.get(usize::from(line.format)).or(formats.last()) {
                    format.parse(&crate::decode::text(lines.bytes(line)));
                }
            }
        }
        let scope = if total > MAX_SAMPLE_BLOCKS {
            " that was checked"
        } else {
            ""
        };
        let warning = |it: &Extractor| format!("nothing was extracted: `{}` matches no line{scope}", it.as_str());
        unmatched().filter(|_| total > 0).map(warning).collect()
    }
}
