//! A column's names, format and value.

use std::time::Duration;

use qd_core::{Bytes, HumanDuration, TimeContext, Timestamp, Value, filter::FieldType};
use qd_host_model::Interval;

use crate::{Item, services::ListedService};

/// A time that is further than this from the sample is shown with its date.
const MAX_TIME_OF_DAY_AGE: Duration = Duration::from_secs(20 * 3600);

/// The meaning of a column's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A name, which a filter compares as a whole.
    Name,
    /// Text, in which a filter finds any part.
    Text,
    /// A number that identifies something, such as a pid.
    Id,
    /// A count, or a count per second.
    Number,
    /// A share in percent.
    Percent,
    /// Bytes, or bytes per second.
    Bytes,
    /// A duration.
    Duration,
    /// A timestamp.
    Time,
    /// Yes or no.
    Bool,
    /// The name of a severity.
    Severity,
}

impl Format {
    /// Returns the type for filters.
    #[must_use]
    pub fn field_type(self) -> FieldType {
        match self {
            Self::Name => FieldType::Keyword,
            Self::Text => FieldType::Text,
            Self::Id | Self::Number | Self::Percent => FieldType::Number,
            Self::Bytes => FieldType::Bytes,
            Self::Duration => FieldType::Duration,
            Self::Time => FieldType::Time,
            Self::Bool => FieldType::Bool,
            Self::Severity => FieldType::Severity,
        }
    }

    /// Returns whether the values are amounts, which sort with the largest first.
    #[must_use]
    pub fn is_amount(self) -> bool {
        matches!(self, Self::Number | Self::Percent | Self::Bytes | Self::Duration)
    }

    /// Formats a value, or a dash if it is unknown. A time near `now` has no date.
    #[must_use]
    pub fn text(self, value: &Value, now: Timestamp) -> String {
        match value {
            Value::Null => "-".to_owned(),
            Value::Bool(value) => if *value { "yes" } else { "no" }.to_owned(),
            Value::Float(n) => {
                let digits = usize::from((0.05..9.95).contains(n));
                format!("{n:.digits$}{}", if self == Self::Percent { "%" } else { "" })
            }
            Value::Duration(duration) => HumanDuration(*duration).to_string(),
            Value::Time(at) if now.since(*at).max(at.since(now)) < MAX_TIME_OF_DAY_AGE => {
                at.time_of_day(&TimeContext::local(now).zone)
            }
            Value::Time(at) => format!("{:.16}", at.date_time(&TimeContext::local(now).zone)),
            other => other.to_string(),
        }
    }
}

/// Where a column appears. Filters and sorting accept every column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// In every table.
    Always,
    /// In tables with room for it.
    Wide,
    /// Only in details and JSON.
    Detail,
}

pub(crate) type Getter<T> = fn(&Item, &Interval<'_>) -> T;
pub(crate) type ServiceGetter<T> = fn(&ListedService<'_>) -> T;

/// A column of a table.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    /// The header.
    pub label: &'static str,
    /// The stable name in JSON. It is empty for a column that only combines others.
    pub key: &'static str,
    /// The meaning of its values.
    pub format: Format,
    /// The width that it needs, without a separator. Text may use more.
    pub width: u16,
    /// Where it appears.
    pub visibility: Visibility,
    /// A short description.
    pub doc: &'static str,
    pub(crate) value: Getter<Value>,
    /// Replaces the formatted value when it returns a text.
    pub(crate) text: Option<Getter<Option<String>>>,
    /// These replace `value` and `text` in a column that describes a row's service.
    pub(crate) service_value: Option<ServiceGetter<Value>>,
    pub(crate) service_text: Option<ServiceGetter<Option<String>>>,
}

impl Column {
    pub(crate) const fn new(
        label: &'static str,
        key: &'static str,
        format: Format,
        doc: &'static str,
        value: Getter<Value>,
    ) -> Self {
        let content = match format {
            Format::Name | Format::Text => 10,
            Format::Id | Format::Bytes => 7,
            Format::Number | Format::Percent | Format::Severity => 5,
            Format::Duration => 6,
            Format::Time => 8,
            Format::Bool => 3,
        };
        let header = label.len() as u16;
        Self {
            label,
            key,
            format,
            width: if header > content { header } else { content },
            visibility: Visibility::Always,
            doc,
            value,
            text: None,
            service_value: None,
            service_text: None,
        }
    }

    pub(crate) const fn for_service(
        label: &'static str,
        key: &'static str,
        format: Format,
        doc: &'static str,
        value: ServiceGetter<Value>,
    ) -> Self {
        let mut column = Self::new(label, key, format, doc, |_, _| Value::Null);
        column.service_value = Some(value);
        column
    }

    pub(crate) const fn service_shown_as(mut self, text: ServiceGetter<Option<String>>) -> Self {
        self.service_text = Some(text);
        self
    }

    pub(crate) const fn width(mut self, width: u16) -> Self {
        self.width = width;
        self
    }

    pub(crate) const fn wide(mut self) -> Self {
        self.visibility = Visibility::Wide;
        self
    }

    pub(crate) const fn detail(mut self) -> Self {
        self.visibility = Visibility::Detail;
        self
    }

    pub(crate) const fn shown_as(mut self, text: Getter<Option<String>>) -> Self {
        self.text = Some(text);
        self
    }

    /// Returns the name in filters: the label without `/s`. The JSON name also works there.
    #[must_use]
    pub fn field(&self) -> &'static str {
        self.label.trim_end_matches("/s")
    }
}

/// Converts a rate in bytes per second.
pub(crate) fn byte_rate(rate: Option<f64>) -> Option<Bytes> {
    rate.map(|rate| Bytes(rate.round() as u64))
}

/// Converts to JSON in base units: bytes, seconds, and RFC 3339 for times.
pub(crate) fn to_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(value) => (*value).into(),
        Value::Int(n) => (*n).into(),
        Value::Uint(n) | Value::Bytes(Bytes(n)) => (*n).into(),
        Value::Float(n) => ((n * 1e3).round() / 1e3).into(),
        Value::Duration(duration) => duration.as_secs_f64().into(),
        Value::Str(_) | Value::Time(_) | Value::Blob(_) => value.to_string().into(),
    }
}
