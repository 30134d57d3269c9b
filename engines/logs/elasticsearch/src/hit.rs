//! Converts a document to a log line.

use indexmap::IndexMap;
use qd_logs_entry::RecordConverter;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

/// The key from which the viewer reads a line's time.
const TIME_KEY: &str = "@timestamp";
/// The size of the keys and sort values around a document in a response.
const ENVELOPE_BYTES: usize = 80;

/// A document in a search response.
#[derive(Deserialize)]
pub(crate) struct Hit {
    #[serde(rename = "_index")]
    index: String,
    #[serde(rename = "_id")]
    id: String,
    #[serde(rename = "_source")]
    source: Option<Box<RawValue>>,
    /// The time in milliseconds since 1970, and the position in the shard.
    sort: (i64, i64),
}

/// The identity of a document. Keys sort by time.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HitKey {
    millis: i64,
    index_and_id: String,
}

impl HitKey {
    /// Returns the key that precedes all documents of this time.
    pub(crate) fn first_at(millis: i64) -> Self {
        HitKey {
            millis,
            ..HitKey::default()
        }
    }
}

/// Formats milliseconds since 1970 as RFC 3339.
pub(crate) fn format_millis(millis: i64) -> String {
    jiff::Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |time| time.to_string())
}

impl Hit {
    pub(crate) fn millis(&self) -> i64 {
        self.sort.0
    }

    /// Returns the values by which the server has ordered it.
    pub(crate) fn sort_values(&self) -> (i64, i64) {
        self.sort
    }

    /// Returns about the number of bytes that it takes in a response.
    pub(crate) fn size(&self) -> usize {
        ENVELOPE_BYTES + self.index.len() + self.id.len() + self.source.as_ref().map_or(0, |source| source.get().len())
    }

    pub(crate) fn key(&self) -> HitKey {
        HitKey {
            millis: self.millis(),
            index_and_id: format!("{}/{}", self.index, self.id),
        }
    }

    /// Returns the document's members. Its `@timestamp` becomes the time by which the server has selected it, since the
    /// original may be in another field, lack a zone, or have a format that only the mapping explains.
    fn members(&self, time_field: &str) -> serde_json::Result<IndexMap<String, Box<RawValue>>> {
        let source = self.source.as_deref().map_or("{}", RawValue::get);
        let mut members: IndexMap<String, Box<RawValue>> = serde_json::from_str(source)?;
        // A written time that agrees is kept, because it may be finer than a millisecond.
        let agreeing = |name: &str| {
            let written = members.get(name)?;
            let time: jiff::Timestamp = written.get().trim_matches('"').parse().ok()?;
            (time.as_millisecond() == self.millis()).then(|| written.clone())
        };
        let time = match agreeing(time_field) {
            Some(written) => written,
            None => to_raw_value(&format_millis(self.millis()))?,
        };
        let replaced = members.shift_insert(0, TIME_KEY.to_owned(), time);
        if let Some(other) = replaced.filter(|_| time_field != TIME_KEY) {
            members.insert(format!("store.{TIME_KEY}"), other);
        }
        // The original repeats the row's time, so it should not push other fields off the screen.
        if time_field != TIME_KEY
            && let Some((name, original)) = members.shift_remove_entry(time_field)
        {
            members.insert(name, original);
        }
        Ok(members)
    }

    /// Appends the document as one line of JSON, like a hit of a saved response. Fails if its source is not an object.
    pub(crate) fn write_line(
        &self,
        time_field: &str,
        converter: &mut RecordConverter,
        out: &mut Vec<u8>,
    ) -> serde_json::Result<()> {
        let source = self.members(time_field)?;
        let hit = [
            ("_index", to_raw_value(&self.index)?),
            ("_id", to_raw_value(&self.id)?),
            ("_source", to_raw_value(&source)?),
        ];
        if !converter.convert(&serde_json::to_vec(&IndexMap::from(hit))?, out) {
            // The document exceeds the converter's limits. In valid JSON, a line break can only be white space.
            let line = serde_json::to_vec(&source)?;
            out.extend(line.into_iter().filter(|byte| !matches!(byte, b'\n' | b'\r')));
            out.push(b'\n');
        }
        Ok(())
    }
}
