//! The layouts that log stores export, from `exports.json`. A test reads the example of each entry there.

use std::sync::LazyLock;

use serde::Deserialize;

use super::value::Object;
use crate::format::level::{self, Level, UNKNOWN};

/// The catalogue. A test checks that it parses.
pub(crate) static CATALOG: LazyLock<Catalog> =
    LazyLock::new(|| serde_json::from_str(include_str!("exports.json")).unwrap_or_default());

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Catalog {
    pub names: Names,
    pub words: Words,
    pub(super) envelopes: Vec<Envelope>,
    pub(super) records: Vec<RecordLayout>,
    pub tables: Vec<TableLayout>,
    pub(super) lines: Vec<LineLayout>,
}

/// Names of members and columns, in lower case and without punctuation. In each list, the earlier name wins.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Names {
    pub time: Vec<String>,
    pub level: Vec<String>,
    pub message: Vec<String>,
    /// The lists that are a response's result even if they are empty.
    pub(super) lists: Vec<String>,
    /// The members by which a response states that it succeeded.
    pub(super) outcome: Vec<String>,
    /// The lists that summarise a result. They are left out unless they have entries.
    pub(super) summaries: Vec<String>,
    /// The objects whose members are labels of the records beside them.
    pub(super) labels: Vec<String>,
    /// The members that name a column in its description.
    pub(super) column_name: Vec<String>,
    /// The members that name the `value` beside them.
    pub(super) pair_name: Vec<String>,
}

/// Words in the names of members and columns, in lower case. `eventTime` and `event_time` both have the word `time`.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Words {
    pub time: Vec<String>,
    /// Those of a time after the event, which is used only if the record has no other.
    pub later_time: Vec<String>,
    /// Those of a value that looks like a time, but is never the record's.
    pub other_time: Vec<String>,
    pub level: Vec<String>,
    /// The values that are a level under any name.
    pub evident_level: Vec<String>,
    pub message: Vec<String>,
    /// Those of a property of a message, as in `messageId`.
    pub other_message: Vec<String>,
    /// Those of a list of column names, or of an object around one.
    pub(super) header: Vec<String>,
    /// Those of the tag around a cell's value.
    pub(super) cell: Vec<String>,
    /// Those of a member that describes a response, and not its records.
    pub(super) paging: Vec<String>,
}

/// The facts about a store's response that its structure does not show. Records are found without them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Envelope {
    /// The dotted paths that identify it, at any depth of a document. Without any, the entry is only an example.
    pub requires: Vec<String>,
    /// The members that hold neither records nor labels.
    pub ignore: Vec<String>,
    /// The names of a row's values, which the document lacks.
    pub columns: Vec<String>,
    /// The members that are set if the store has left out records.
    pub partial_if: Vec<String>,
}

/// The layout of one record. All names are dotted paths.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordLayout {
    /// The members that identify it.
    pub requires: Vec<String>,
    pub handling: Handling,
    pub encoding: ValueEncoding,
    /// The objects whose members move to the top, in this order.
    pub lift: Vec<String>,
    /// The members that only the store needs.
    pub drop: Vec<String>,
    pub time: Vec<String>,
    /// Whether times without a zone are in UTC.
    pub is_utc: bool,
    pub level: Vec<String>,
    pub level_scale: LevelScale,
    /// The members that make the record an error.
    pub error_if: Vec<String>,
    /// The members that may hold the program's own line or object.
    pub message: Vec<String>,
    /// The members that are shown if there is no message.
    pub summary: Vec<String>,
    /// The values of `summary` that carry no information, so that the next member is shown.
    pub ignored_summaries: Vec<String>,
}

/// The layout of an export as CSV. Its columns are spelled as in [`Names`], and override the detected ones.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TableLayout {
    /// The columns that identify it. `|` separates alternatives.
    pub requires: Vec<String>,
    pub time: Vec<String>,
    pub level: Vec<String>,
    pub level_scale: Option<LevelScale>,
    /// The columns that make a row an error unless they are empty.
    pub error_if: Vec<String>,
    /// The columns of the message. Each row shows the first that is not empty.
    pub message: Vec<String>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Handling {
    /// Converted inside an array or an envelope, or when indented. As JSON lines it is an ordinary log.
    #[default]
    InDocuments,
    /// Also converted as JSON lines.
    Always,
    /// Only put on one line, because a format of its own reads it.
    Verbatim,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ValueEncoding {
    #[default]
    Plain,
    /// Values are arrays, usually of one element.
    Lists,
    /// Objects are lists of names and values.
    Pairs,
    /// OpenTelemetry's `AnyValue` and `KeyValue`.
    Otlp,
}

/// The meaning of a level that is a number.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LevelScale {
    /// Only words are levels.
    #[default]
    Words,
    Syslog,
    Otlp,
    /// From 0 for debug upwards.
    Ascending,
    Windows,
}

impl LevelScale {
    /// Returns the level that a word or a number stands for.
    pub(crate) fn read(self, text: &[u8]) -> Level {
        let numbers = match self {
            LevelScale::Words => |_| UNKNOWN,
            LevelScale::Syslog => level::syslog,
            LevelScale::Otlp => level::open_telemetry,
            LevelScale::Ascending => level::number,
            LevelScale::Windows => level::windows,
        };
        level::value(text, numbers)
    }
}

/// Text with one record a line.
#[derive(Debug, Deserialize)]
pub(super) struct LineLayout {
    /// A regex with the groups `time` and `message`, and perhaps `labels`.
    pub pattern: String,
    /// A regex for the lines that describe the query. The group `labels` applies to all later records.
    pub header: String,
}

/// Returns whether a member's or column's name is `plain` apart from case and punctuation.
pub(crate) fn is_named(name: &str, plain: &str) -> bool {
    let letters = name.bytes().filter(u8::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).eq(plain.bytes())
}

/// Returns whether a name is one of these plain ones.
pub(crate) fn is_listed(name: &str, names: &[String]) -> bool {
    names.iter().any(|plain| is_named(name, plain))
}

/// Returns whether a name has one of these words. Words end at punctuation, and before a capital after a small letter.
pub(crate) fn has_word(name: &str, words: &[String]) -> bool {
    let is_one_word = |left: &u8, right: &u8| {
        let starts_word = left.is_ascii_lowercase() && right.is_ascii_uppercase();
        left.is_ascii_alphabetic() && right.is_ascii_alphabetic() && !starts_word
    };
    let mut parts = name.as_bytes().chunk_by(is_one_word);
    parts.any(|part| words.iter().any(|word| part.eq_ignore_ascii_case(word.as_bytes())))
}

/// Returns whether an object has all these members. `a|b` stands for either of two.
pub(super) fn has_all(object: &Object, paths: &[String]) -> bool {
    let has_any = |paths: &String| paths.split('|').any(|path| object.get(path).is_some());
    paths.iter().all(has_any)
}

impl Catalog {
    pub(super) fn envelope_of(&self, object: &Object) -> Option<&Envelope> {
        let mut identified = self.envelopes.iter().filter(|envelope| !envelope.requires.is_empty());
        identified.find(|envelope| has_all(object, &envelope.requires))
    }

    pub(super) fn layout_of(&self, record: &Object) -> Option<&RecordLayout> {
        self.records.iter().find(|layout| has_all(record, &layout.requires))
    }
}
