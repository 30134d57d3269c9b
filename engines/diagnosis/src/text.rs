//! Sentences that are not rendered yet.

use std::{borrow::Cow, net::SocketAddr, time::Duration};

use qd_core::{Bytes, HumanDuration, TimeContext, Timestamp};
use serde::{Deserialize, Serialize};

/// An older time is shown with its date.
const MAX_AGE_WITHOUT_DATE: Duration = Duration::from_secs(20 * 3600);
const MAX_LISTED: usize = 4;

/// Builds a [`Text`]: `text!("{subject} is {} % full", share)`.
#[macro_export]
macro_rules! text {
    ($template:literal $(, $value:expr)* $(,)?) => {
        $crate::Text::new($template, vec![$($crate::Value::from($value)),*])
    };
}

/// A template and its typed values. It is stored whole, so a build can render the sentences of rules that it lacks.
///
/// Each `{}` stands for the next value, and `{subject}` for the entity. Another program's text is always a value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Text {
    pub(crate) template: Cow<'static, str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) values: Vec<Value>,
}

/// A value in a [`Text`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Value {
    /// A name, a code or a quotation.
    Words(String),
    /// A measurement, rounded to a whole number.
    Number(i64),
    /// A size.
    Bytes(u64),
    /// A duration.
    Milliseconds(u64),
    /// A time, which is shown in the reader's zone.
    Time(Timestamp),
    /// A part of the sentence.
    Text(Text),
    /// A value of a later version.
    #[serde(untagged)]
    Unknown(serde_json::Value),
}

macro_rules! value_from {
    ($($($type:ty),+ => |$it:ident| $value:expr;)+) => {$($(
        impl From<$type> for Value {
            fn from($it: $type) -> Self {
                $value
            }
        }
    )+)+};
}

value_from! {
    String => |it| Self::Words(it);
    &str, &String, SocketAddr, &crate::Endpoint, &crate::Entity => |it| Self::Words(it.to_string());
    u64, usize => |it| Self::Number(it.try_into().unwrap_or(i64::MAX));
    u32 => |it| Self::Number(it.into());
    f64 => |it| Self::Number(it.round() as i64);
    Bytes => |it| Self::Bytes(it.0);
    HumanDuration => |it| Self::Milliseconds(it.0.as_millis().try_into().unwrap_or(u64::MAX));
    Timestamp => |it| Self::Time(it);
    Text => |it| Self::Text(it);
}

impl Value {
    pub(crate) fn render(&self, subject: &str, clock: &TimeContext) -> String {
        match self {
            Self::Words(words) => words.clone(),
            Self::Number(number) => number.to_string(),
            Self::Bytes(size) => Bytes(*size).to_string(),
            Self::Milliseconds(count) => HumanDuration(Duration::from_millis(*count)).to_string(),
            Self::Time(time) if clock.at.since(*time) <= MAX_AGE_WITHOUT_DATE => time.time_of_day(&clock.zone),
            Self::Time(time) => format!("{:.19}", time.date_time(&clock.zone)),
            Self::Text(text) => text.render(subject, clock),
            Self::Unknown(value) => value.to_string(),
        }
    }
}

impl From<String> for Text {
    fn from(words: String) -> Self {
        text!("{}", words)
    }
}

impl Text {
    /// Creates a text. [`text!`] also converts the values.
    #[must_use]
    pub fn new(template: &'static str, values: Vec<Value>) -> Self {
        debug_assert_eq!(template.matches("{}").count(), values.len(), "{template}");
        Self {
            template: template.into(),
            values,
        }
    }

    /// Returns the sentence. Control characters are not escaped.
    #[must_use]
    pub fn render(&self, subject: &str, clock: &TimeContext) -> String {
        let mut values = self.values.iter();
        let mut sentence = String::new();
        for words in self.template.split("{}") {
            sentence += &words.replacen("{subject}", subject, 1);
            sentence.extend(values.next().map(|value| value.render(subject, clock)));
        }
        sentence
    }
}

/// Lists the first few items, and counts the rest.
pub fn list(items: impl IntoIterator<Item = String>) -> String {
    let mut items = items.into_iter();
    let listed = Vec::from_iter(items.by_ref().take(MAX_LISTED)).join(", ");
    match items.count() {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}
