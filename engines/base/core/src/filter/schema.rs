//! Field names and types, for checking and completing filters.
//!
//! Matching uses the actual values, so an undeclared field works unless [`super::Filter::checked`] refuses it.

use std::borrow::Cow;

use super::DIRECTIVES;

/// The type of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FieldType {
    /// A name, an address, a path: `field:value` compares the whole value.
    Keyword,
    /// Prose: `field:value` finds the value anywhere in it.
    Text,
    /// A number.
    Number,
    /// True or false.
    Bool,
    /// A duration, written with a unit.
    Duration,
    /// A size, written with a unit or in bytes.
    Bytes,
    /// A timestamp.
    Time,
    /// A log severity.
    Severity,
    /// Untyped: each value is compared by its own type.
    Any,
}

impl FieldType {
    /// Returns the label shown in hints.
    pub fn as_str(self) -> &'static str {
        match self {
            FieldType::Keyword => "word",
            FieldType::Text => "text",
            FieldType::Number => "number",
            FieldType::Bool => "yes/no",
            FieldType::Duration => "duration",
            FieldType::Bytes => "size",
            FieldType::Time => "time",
            FieldType::Severity => "severity",
            FieldType::Any => "any",
        }
    }
}

/// One declared field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// The dotted name.
    pub name: Cow<'static, str>,
    /// The type of its values.
    pub kind: FieldType,
    /// One line for completion.
    pub doc: Cow<'static, str>,
}

/// Whether fields that are not declared are to be expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Openness {
    /// An undeclared field is probably a typo and produces a warning.
    #[default]
    Closed,
    /// Records have arbitrary fields (parsed logs). Only a near miss of a declared name produces a warning.
    Open,
}

/// The treatment of `name=value` as literal text by [`super::Filter::checked`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum TextSearch {
    /// It always compares a field. This suits tables of names and numbers.
    #[default]
    Never,
    /// It is text if no field has that name. This suits tables with command lines or messages.
    UnknownNames,
    /// It matches both the field and the text. This suits logs.
    Always,
}

/// The declared fields, in the order in which completion offers them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Schema {
    fields: Vec<Field>,
    openness: Openness,
    text_search: TextSearch,
    /// The fields that have a closed set of values, with those values.
    values: Vec<(Cow<'static, str>, Vec<String>)>,
    /// The prefixes of fields whose names come from the data, such as `label.`.
    prefixes: Vec<&'static str>,
    /// The fields that have the name of a process.
    process_names: Vec<&'static str>,
    has_strict_syntax: bool,
}

impl Schema {
    /// Creates a schema without fields.
    pub fn empty() -> Schema {
        Schema::default()
    }

    /// Returns the fields that every [`crate::Record`] has: `time`, `level`, `source`, `body`.
    pub fn records() -> Schema {
        Schema::empty()
            .with("time", FieldType::Time, "event time")
            .with("level", FieldType::Severity, "severity: trace to fatal")
            .with("source", FieldType::Keyword, "source pane or engine")
            .with("body", FieldType::Text, "message text")
    }

    /// Adds or replaces a field. A field may be named like a directive (`since`, `sort`, …), but in a filter that name
    /// always means the directive.
    #[must_use]
    pub fn with(
        mut self,
        name: impl Into<Cow<'static, str>>,
        kind: FieldType,
        doc: impl Into<Cow<'static, str>>,
    ) -> Schema {
        let field = Field {
            name: name.into(),
            kind,
            doc: doc.into(),
        };
        match self.fields.iter_mut().find(|known| known.name == field.name) {
            Some(known) => *known = field,
            None => self.fields.push(field),
        }
        self
    }

    /// Declares all values that a field can have. An empty list declares nothing.
    #[must_use]
    pub fn with_values<V: Into<String>>(
        mut self,
        name: impl Into<Cow<'static, str>>,
        values: impl IntoIterator<Item = V>,
    ) -> Schema {
        let (name, mut unique) = (name.into(), Vec::new());
        for value in values.into_iter().map(Into::into) {
            if !unique.contains(&value) {
                unique.push(value);
            }
        }
        self.values.retain(|(known, _)| *known != name);
        self.values.extend((!unique.is_empty()).then_some((name, unique)));
        self
    }

    /// Allows every field whose name starts with `prefix`, such as `label.`. Those names may contain slashes.
    #[must_use]
    pub fn with_prefix(mut self, prefix: &'static str) -> Schema {
        self.prefixes.push(prefix);
        self
    }

    /// Declares that a field has the name of a process, of which the kernel keeps 15 bytes. A filter may then use either
    /// the whole or the truncated name.
    #[must_use]
    pub fn with_process_name(mut self, name: &'static str) -> Schema {
        self.process_names.push(name);
        self
    }

    pub(super) fn process_names(&self) -> &[&'static str] {
        &self.process_names
    }

    /// Sets when `name=value` is searched for as text.
    #[must_use]
    pub fn with_text_search(mut self, text_search: TextSearch) -> Schema {
        self.text_search = text_search;
        self
    }

    /// Turns off lists of values and comparisons with spaces. This suits a filter that selects what to delete.
    #[must_use]
    pub fn with_strict_syntax(mut self) -> Schema {
        self.has_strict_syntax = true;
        self
    }

    pub(super) fn has_strict_syntax(&self) -> bool {
        self.has_strict_syntax
    }

    /// Allows undeclared fields, and sets [`TextSearch::Always`].
    #[must_use]
    pub fn open(mut self) -> Schema {
        self.openness = Openness::Open;
        self.with_text_search(TextSearch::Always)
    }

    /// Returns all values that a field can have, if they were declared.
    pub fn values(&self, name: &str) -> Option<&[String]> {
        let (_, values) = self.values.iter().find(|(known, _)| known == name)?;
        Some(values)
    }

    pub(super) fn text_search(&self) -> TextSearch {
        self.text_search
    }

    pub(super) fn is_closed(&self) -> bool {
        self.openness == Openness::Closed
    }

    /// Returns whether `name` belongs to a family of [`Schema::with_prefix`].
    pub(super) fn has_prefix_of(&self, name: &str) -> bool {
        self.prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    pub(super) fn declares(&self, name: &str) -> bool {
        self.get(name).is_some() || self.has_prefix_of(name)
    }

    /// Returns whether an item can have a field of this name.
    pub(super) fn allows(&self, name: &str) -> bool {
        !self.is_closed() || self.declares(name)
    }

    /// Returns the declared name of which `name` is very probably a misspelling. Short names such as `pid` and `uid`
    /// are too alike for that.
    pub fn misspelt(&self, name: &str) -> Option<&str> {
        let lower = name.to_lowercase();
        let is_close = |known: &&str| {
            let limit = if known.len().min(lower.len()) >= 8 { 2 } else { 1 };
            known.len() >= 4
                && known.chars().next() == lower.chars().next()
                && strsim::damerau_levenshtein(&known.to_lowercase(), &lower) <= limit
        };
        let mut names = self.fields.iter().map(|field| &*field.name);
        names.find(is_close).filter(|_| !self.declares(name))
    }

    /// Returns the message for an undeclared field, with the similar and the valid names.
    pub fn unknown_field(&self, name: &str) -> String {
        let mut similar = self.closest(name, 3);
        if let Some(known) = self.misspelt(name) {
            similar = vec![known.to_owned()];
        }
        let hint = match similar.as_slice() {
            [] => String::new(),
            names => format!(" (did you mean {}?)", names.join(", ")),
        };
        let families = self.prefixes.iter().map(|prefix| format!("{prefix}NAME"));
        let names = Vec::from_iter(self.fields.iter().map(|field| field.name.to_string()).chain(families));
        format!("unknown field `{name}`{hint}; the fields are {}", names.join(", "))
    }

    /// Whether undeclared fields are to be expected.
    pub fn openness(&self) -> Openness {
        self.openness
    }

    /// Returns the declared fields.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Returns the declared field of this name; `severity` and `message` also find `level` and `body`.
    pub fn get(&self, name: &str) -> Option<&Field> {
        let find = |name: &str| self.fields.iter().find(|field| field.name == name);
        find(name).or_else(|| match name {
            "severity" => find("level"),
            "message" => find("body"),
            _ => None,
        })
    }

    /// Up to `max` declared names that look like `name`, the closest first.
    pub fn closest(&self, name: &str, max: usize) -> Vec<String> {
        let lower = name.to_lowercase();
        let score = |known: &str| {
            let known = known.to_lowercase();
            let last = known.rsplit('.').next().unwrap_or(&known);
            let by_part = if last == lower || (lower.len() > 1 && known.starts_with(&lower)) {
                0.95
            } else {
                0.0
            };
            strsim::jaro_winkler(&lower, &known).max(by_part)
        };
        let names = self.fields.iter().map(|field| field.name.as_ref()).chain(DIRECTIVES);
        let mut scored: Vec<(f64, &str)> = names
            .map(|known| (score(known), known))
            .filter(|s| s.0 >= 0.75)
            .collect();
        scored.sort_by(|a, b| b.0.total_cmp(&a.0));
        scored.into_iter().take(max).map(|(_, name)| name.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_names_are_found() {
        let schema =
            Schema::records()
                .with("http.status", FieldType::Number, "")
                .with("duration", FieldType::Duration, "");
        assert_eq!(schema.closest("durration", 3)[0], "duration");
        assert_eq!(schema.closest("status", 3)[0], "http.status");
        assert_eq!(schema.closest("http", 3)[0], "http.status");
        assert_eq!(schema.closest("limt", 3)[0], "limit");
        assert!(schema.closest("zzzz", 3).is_empty());
    }

    #[test]
    fn a_field_is_declared_once() {
        let schema = Schema::records().with("body", FieldType::Keyword, "again");
        assert_eq!(schema.fields().len(), 4);
        assert_eq!(schema.get("message").map(|f| f.kind), Some(FieldType::Keyword));
    }
}
