//! Named values from a server.

use std::{collections::BTreeMap, time::Duration};

use qd_core::{Bytes, HumanDuration};

const MAX_NAME_CHARS: usize = 64;

/// A result row or a list of statistics. Names are in lower case, and NULL is absent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Row(pub(super) BTreeMap<String, String>);

impl<K: AsRef<str>, V: Into<String>> FromIterator<(K, V)> for Row {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(pairs: T) -> Self {
        // A name is copied into every row, so a long one would multiply the size of a reply.
        let pairs = pairs
            .into_iter()
            .filter(|(name, _)| name.as_ref().len() <= MAX_NAME_CHARS);
        Self(
            pairs
                .map(|(name, value)| (name.as_ref().to_ascii_lowercase(), value.into()))
                .collect(),
        )
    }
}

impl Row {
    /// Parses `name=value` pairs.
    #[cfg(test)]
    pub(super) fn parse(text: &str, separator: char) -> Self {
        text.split(separator).filter_map(|it| it.split_once('=')).collect()
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Returns a short, redacted value for display.
    pub(super) fn quoted(&self, name: &str) -> String {
        quoted(self.text(name))
    }

    /// Returns NaN for a missing value, so that it passes no threshold in either direction.
    pub(super) fn number(&self, name: &str) -> f64 {
        self.text(name).parse().unwrap_or(f64::NAN)
    }

    pub(super) fn bytes(&self, name: &str) -> Bytes {
        Bytes(self.number(name) as u64)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        matches!(self.text(name), "1" | "t" | "true" | "on" | "ON" | "Yes")
    }
}

/// Statistics at the start and the end of an observation.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) before: Row,
    pub(super) after: Row,
    pub(super) seconds: f64,
}

impl Counters {
    pub(super) fn delta(&self, name: &str) -> f64 {
        self.after.number(name) - self.before.number(name)
    }

    pub(super) fn rate(&self, name: &str) -> f64 {
        self.delta(name) / self.seconds
    }

    /// Returns statistics that are three seconds apart. `changes` replaces some of the values.
    #[cfg(test)]
    pub(super) fn recorded(before: &str, changes: &str) -> Self {
        Self {
            before: Row::parse(before, '|'),
            after: Row::parse(&format!("{before}|{changes}"), '|'),
            seconds: 3.0,
        }
    }
}

pub(super) fn quoted(name: &str) -> String {
    qd_watch_rules::quote(name, MAX_NAME_CHARS)
}

pub(super) fn duration(seconds: f64) -> HumanDuration {
    let rounded = if seconds < 3.0 { seconds } else { seconds.round() };
    HumanDuration(Duration::try_from_secs_f64(rounded).unwrap_or_default())
}
