//! Named values from a server.

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc, time::Duration};

use qd_core::{Bytes, HumanDuration};

const MAX_NAME_CHARS: usize = 64;
/// No column that qd reads has a longer name. Each row whose columns are renamed gets a copy of them all.
const MAX_COLUMN_BYTES: usize = 64;

/// The names of a reply's columns in lower case, which all of its rows share.
#[derive(Debug, Clone, Default)]
pub(crate) struct Columns(Arc<[String]>);

impl<K: AsRef<str>> FromIterator<K> for Columns {
    fn from_iter<T: IntoIterator<Item = K>>(names: T) -> Self {
        Self(
            names
                .into_iter()
                .map(|name| match name.as_ref() {
                    name if name.len() > MAX_COLUMN_BYTES => String::new(),
                    name => name.to_ascii_lowercase(),
                })
                .collect(),
        )
    }
}

/// A result row or a list of statistics. Names are in lower case, and NULL is absent. Of equal names, the last counts.
#[derive(Clone, Default)]
pub struct Row {
    columns: Columns,
    /// All values, one after the other. A sample has thousands of rows, so a value gets no allocation of its own.
    text: String,
    /// The position of each column's value in `text`.
    spans: Vec<Option<Range<usize>>>,
}

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for Row {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(pairs: T) -> Self {
        let (names, values): (Vec<K>, Vec<V>) = pairs.into_iter().unzip();
        Self::new(
            &Columns::from_iter(names),
            &Vec::from_iter(values.into_iter().map(Some)),
        )
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        BTreeMap::from_iter(self.iter()) == BTreeMap::from_iter(other.iter())
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

impl Row {
    /// Creates a row from one value for each column.
    pub(crate) fn new(columns: &Columns, values: &[Option<impl AsRef<str>>]) -> Self {
        let mut text = String::with_capacity(values.iter().flatten().map(|value| value.as_ref().len()).sum());
        let mut spans = Vec::with_capacity(values.len());
        for value in values {
            let start = text.len();
            text.extend(value.as_ref().map(AsRef::as_ref));
            spans.push(value.is_some().then_some(start..text.len()));
        }
        Self {
            columns: columns.clone(),
            text,
            spans,
        }
    }

    /// Returns the names and values, without those that are NULL.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let cells = self.columns.0.iter().zip(&self.spans);
        cells.filter_map(|(name, span)| Some((name.as_str(), &self.text[span.clone()?])))
    }

    /// Parses `name=value` pairs.
    pub fn parse(text: &str, separator: char) -> Self {
        text.split(separator).filter_map(|pair| pair.split_once('=')).collect()
    }

    /// Returns a value, or `None` for NULL and for a missing column.
    pub fn get(&self, name: &str) -> Option<&str> {
        let index = self.columns.0.iter().rposition(|column| column == name)?;
        Some(&self.text[self.spans.get(index)?.clone()?])
    }

    /// Returns a value, or an empty string for a missing one.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Returns a short, redacted value for display.
    pub fn quoted(&self, name: &str) -> String {
        quoted(self.text(name))
    }

    /// Returns NaN for a missing value, so that it passes no threshold in either direction.
    pub fn number(&self, name: &str) -> f64 {
        self.text(name).parse().unwrap_or(f64::NAN)
    }

    /// Returns a size in bytes. A missing one is 0.
    pub fn bytes(&self, name: &str) -> Bytes {
        Bytes(self.number(name) as u64)
    }

    /// Returns whether a value is neither missing nor empty.
    pub fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    /// Returns whether a value is true, in any of the servers' spellings.
    pub fn is_on(&self, name: &str) -> bool {
        matches!(self.text(name), "1" | "t" | "true" | "on" | "ON" | "Yes")
    }
}

/// Statistics at the start and the end of an observation.
#[derive(Debug, Clone, Default)]
pub struct Counters {
    /// The values at the start.
    pub before: Row,
    /// The values at the end.
    pub after: Row,
    /// The time between them.
    pub seconds: f64,
}

impl Counters {
    /// Returns the growth of a counter, or NaN if either value is missing.
    pub fn delta(&self, name: &str) -> f64 {
        self.after.number(name) - self.before.number(name)
    }

    /// Returns the growth of a counter per second.
    pub fn rate(&self, name: &str) -> f64 {
        self.delta(name) / self.seconds
    }

    /// Parses recorded statistics that are three seconds apart. `changes` replaces some of the values.
    #[cfg(test)]
    pub(crate) fn recorded(before: &str, changes: &str) -> Self {
        Self {
            before: Row::parse(before, '|'),
            after: Row::parse(&format!("{before}|{changes}"), '|'),
            seconds: 3.0,
        }
    }
}

/// Returns a name from a server, shortened and redacted for display.
pub fn quoted(name: &str) -> String {
    qd_services::quotes::quote(name, MAX_NAME_CHARS)
}

/// Returns a duration for display. From three seconds on, it is rounded to whole seconds.
pub fn duration(seconds: f64) -> HumanDuration {
    let rounded = if seconds < 3.0 { seconds } else { seconds.round() };
    HumanDuration(Duration::try_from_secs_f64(rounded).unwrap_or_default())
}
