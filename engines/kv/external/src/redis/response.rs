//! Access to the parts of responses.

use std::borrow::Cow;

use qd_redis_rules::Fields;
use redis::Value;

use crate::redis::error::{Error, Result};

pub(crate) trait Response {
    /// Returns a string's bytes, or none for another type.
    fn bytes(&self) -> &[u8];
    fn text(&self) -> Cow<'_, str>;
    /// Returns a number unless it is negative, which Redis uses for "none".
    fn number(&self) -> Option<u64>;
    fn items(&self) -> Result<&[Value]>;
    /// Converts an array of alternating names and values.
    fn fields(&self) -> Result<Fields>;
}

impl Response for Value {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::BulkString(bytes) => bytes,
            Self::SimpleString(text) => text.as_bytes(),
            _ => &[],
        }
    }

    fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Int(number) => number.to_string().into(),
            _ => String::from_utf8_lossy(self.bytes()),
        }
    }

    fn number(&self) -> Option<u64> {
        match self {
            Self::Int(number) => u64::try_from(*number).ok(),
            _ => self.text().parse().ok(),
        }
    }

    fn items(&self) -> Result<&[Value]> {
        match self {
            Self::Array(items) => Ok(items),
            _ => Err(Error::Protocol),
        }
    }

    fn fields(&self) -> Result<Fields> {
        let pairs = self.items()?.as_chunks().0.iter();
        Ok(pairs.map(|[name, value]| (name.text(), value.text())).collect())
    }
}

/// Adds numbers from a server, which may be arbitrarily large.
pub(crate) fn total(numbers: impl IntoIterator<Item = u64>) -> u64 {
    numbers.into_iter().fold(0, u64::saturating_add)
}
