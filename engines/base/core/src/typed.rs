//! Values that were read from text, such as the fields of a log line.
//!
//! A [`TypedValue`] keeps its original text and is interpreted on demand: as a number, a duration, a size, an address or
//! a list. Filters, statistics, SQL and exports all use these interpretations, so they agree.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::record::ValueRef;
use crate::units::{Bytes, Number, parse_duration};

/// The length in bytes above which a text is no quantity.
const MAX_QUANTITY_BYTES: usize = 48;

/// The meaning of a field's bare numbers, known from its name or its log's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Multiples of this many nanoseconds.
    Time(u64),
    /// Durations in a unit that is not known.
    UnknownTime,
    /// Sizes in bytes.
    Bytes,
    /// Versions, in which `1.10` follows `1.9`.
    Version,
}

impl Unit {
    /// Nanoseconds.
    pub const NANOS: Unit = Unit::Time(1);
    /// Microseconds.
    pub const MICROS: Unit = Unit::Time(1_000);
    /// Milliseconds.
    pub const MILLIS: Unit = Unit::Time(1_000_000);
    /// Seconds.
    pub const SECONDS: Unit = Unit::Time(1_000_000_000);
}

/// A value that can be measured.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Quantity {
    /// A number without a known unit.
    Number(Number),
    /// A duration.
    Duration(Duration),
    /// A size.
    Size(Bytes),
}

impl Quantity {
    /// Returns the number, the seconds or the bytes.
    #[inline]
    pub fn as_f64(self) -> f64 {
        match self {
            // The conversion from 128 bits is a slow library call.
            Quantity::Number(Number::Int(value)) => i64::try_from(value).map_or_else(|_| value as f64, |n| n as f64),
            Quantity::Number(Number::Float(value)) => value,
            // One division gives the float nearest to the decimal, which `as_secs_f64` does not.
            Quantity::Duration(value) => {
                u64::try_from(value.as_nanos()).map_or_else(|_| value.as_secs_f64(), |nanos| nanos as f64 / 1e9)
            }
            Quantity::Size(value) => value.0 as f64,
        }
    }
}

/// A field's value, with its original text and its unit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TypedValue<'a> {
    value: ValueRef<'a>,
    text: Option<&'a str>,
    unit: Option<Unit>,
    is_inferred: bool,
}

impl<'a> TypedValue<'a> {
    /// Wraps a value whose type is inferred, so that the text `1500ms` equals `1.5s` and a list equals each of its items.
    #[inline]
    pub fn inferred(value: ValueRef<'a>) -> Self {
        Self {
            is_inferred: true,
            ..Self::declared(value)
        }
    }

    /// Wraps a value that its engine has typed. Its text equals only the same text, as names and labels must.
    #[inline]
    pub fn declared(value: ValueRef<'a>) -> Self {
        Self {
            value,
            text: None,
            unit: None,
            is_inferred: false,
        }
    }

    /// Sets the text that the value was parsed from.
    #[must_use]
    #[inline]
    pub fn with_text(self, text: Option<&'a str>) -> Self {
        Self { text, ..self }
    }

    /// Sets the meaning of a bare number.
    #[must_use]
    #[inline]
    pub fn with_unit(self, unit: Option<Unit>) -> Self {
        Self { unit, ..self }
    }

    /// Returns the value as its format typed it. A quoted number is text here.
    #[inline]
    pub fn value(self) -> ValueRef<'a> {
        self.value
    }

    /// Returns the meaning of a bare number.
    #[inline]
    pub fn unit(self) -> Option<Unit> {
        self.unit
    }

    #[inline]
    pub(crate) fn is_inferred(self) -> bool {
        self.is_inferred
    }

    /// Returns the text as it was written, without quotes and escapes.
    #[inline]
    pub fn text(self) -> Cow<'a, str> {
        match (self.value, self.text) {
            (ValueRef::Null, _) => Cow::Borrowed(""),
            (ValueRef::Str(text), _) | (_, Some(text)) => Cow::Borrowed(text),
            (value, None) => value.text(),
        }
    }

    /// Returns the value to export: [`TypedValue::value`], or the text of a version that a number would alter.
    pub fn lossless(self) -> ValueRef<'a> {
        match (self.value, self.text, self.unit) {
            (ValueRef::Float(_), Some(text), Some(Unit::Version)) if text.ends_with('0') && !text.ends_with(".0") => {
                ValueRef::Str(text)
            }
            (value, ..) => value,
        }
    }

    /// Returns whether it stands for no value: null, empty, `-`, or a negative time.
    pub fn is_missing(self) -> bool {
        let is_negative = |number| Quantity::Number(number).as_f64() < 0.0;
        matches!(self.value, ValueRef::Null | ValueRef::Str("" | "-" | "null"))
            || matches!(self.unit, Some(Unit::Time(_))) && self.number().is_some_and(is_negative)
    }

    /// Returns the bare number, quoted or not, without applying the unit. `007` and `1e5` in text are identifiers.
    #[inline]
    pub fn number(self) -> Option<Number> {
        match self.value {
            ValueRef::Int(value) => Some(Number::Int(value.into())),
            ValueRef::Uint(value) => Some(Number::Int(value.into())),
            ValueRef::Float(value) => Some(Number::Float(value)),
            ValueRef::Str(text) => parse_number(text),
            _ => None,
        }
    }

    /// Returns the value with its unit applied. A list has the quantity of its largest item.
    pub fn quantity(self) -> Option<Quantity> {
        self.single_quantity().or_else(|| {
            let all = self.items().into_iter().filter_map(Self::single_quantity);
            all.max_by(|a, b| a.as_f64().total_cmp(&b.as_f64()))
        })
    }

    pub(crate) fn single_quantity(self) -> Option<Quantity> {
        match (self.number(), self.unit, self.value) {
            (_, Some(Unit::Version), _) => None,
            (Some(number), Some(Unit::Time(nanos)), _) => scale(number, nanos).map(Quantity::Duration),
            (Some(number), Some(Unit::Bytes), _) => {
                let bytes = Quantity::Number(number).as_f64();
                (bytes >= 0.0).then_some(Quantity::Size(Bytes(bytes as u64)))
            }
            (Some(number), ..) => Some(Quantity::Number(number)),
            (None, _, ValueRef::Duration(value)) => Some(Quantity::Duration(value)),
            (None, _, ValueRef::Bytes(value)) => Some(Quantity::Size(value)),
            (None, unit, ValueRef::Str(text)) => parse_quantity(text, unit),
            _ => None,
        }
    }

    /// Returns the IP address, without brackets and port. An IPv4-mapped address is returned as IPv4.
    pub fn address(self) -> Option<IpAddr> {
        let ValueRef::Str(text) = self.value else { return None };
        let bare = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        let address = bare.or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip()));
        address.ok().map(|address| address.to_canonical())
    }

    /// Returns the items of a JSON array, or of numbers or addresses that a proxy has joined, as in `502, 200`. Returns
    /// none for other values.
    pub fn items(self) -> Vec<Self> {
        let (ValueRef::Str(text), true) = (self.value, self.is_inferred) else {
            return Vec::new();
        };
        let item = |text: &'a str| Self::inferred(ValueRef::Str(text)).with_unit(self.unit);
        match text.as_bytes() {
            [b'[', b'"' | b' ' | b'-' | b'0'..=b'9', .., b']'] => {
                array_items(&text[1..text.len() - 1]).map(item).collect()
            }
            [b'0'..=b'9' | b'-' | b':' | b'[' | b'f', rest @ ..] if memchr::memchr2(b',', b' ', rest).is_some() => {
                let parts = text.split(',').flat_map(|part| part.split(" : "));
                // `1,500` is one number.
                let is_spaced = text.contains(' ');
                let is_item = |item: &Self| {
                    is_spaced && (item.is_missing() || item.single_quantity().is_some()) || item.address().is_some()
                };
                let items: Option<Vec<_>> = parts.map(|part| Some(item(part.trim())).filter(is_item)).collect();
                items.filter(|items| items.len() > 1).unwrap_or_default()
            }
            _ => Vec::new(),
        }
    }
}

/// Splits the inside of a JSON array at its own commas, and removes the quotes. Escapes stay.
fn array_items(text: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut is_quoted, mut is_escaped) = (0i32, false, false);
    let parts = text.split(move |c| {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            '[' | '{' if !is_quoted => depth += 1,
            ']' | '}' if !is_quoted => depth -= 1,
            _ => {}
        }
        c == ',' && !is_quoted && depth == 0
    });
    parts.map(str::trim).map(|part| {
        part.strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
            .unwrap_or(part)
    })
}

fn parse_number(text: &str) -> Option<Number> {
    match text.strip_prefix('-').unwrap_or(text).as_bytes() {
        [b'0', b'0'..=b'9', ..] | [.., b'.'] => None,
        [b'0'..=b'9', rest @ ..] if rest.len() < MAX_QUANTITY_BYTES => {
            match rest.iter().find(|c| !c.is_ascii_digit()) {
                None => text.parse().ok().map(Number::Int),
                Some(b'.') => text
                    .parse()
                    .ok()
                    .filter(|value: &f64| value.is_finite())
                    .map(Number::Float),
                // No hexadecimal identifier has a negative exponent.
                Some(b'e' | b'E') if rest.get(1) == Some(&b'-') && rest.len() <= 4 => {
                    text.parse().ok().map(Number::Float)
                }
                Some(_) => None,
            }
        }
        _ => None,
    }
}

fn scale(number: Number, nanos: u64) -> Option<Duration> {
    let total = match number {
        Number::Int(value) => u64::try_from(value).ok()?.checked_mul(nanos)?,
        Number::Float(value) => {
            Some(value * nanos as f64 + 0.5).filter(|n| value >= 0.0 && *n < u64::MAX as f64)? as u64
        }
    };
    Some(Duration::from_nanos(total))
}

/// Parses a duration or a size that states its unit. Forms that could be something else, such as the hexadecimal `12d`
/// or the time of day `00:00:01.5`, count only in a field with such a unit.
fn parse_quantity(text: &str, unit: Option<Unit>) -> Option<Quantity> {
    let is_time = matches!(unit, Some(Unit::Time(_) | Unit::UnknownTime));
    match text.as_bytes() {
        bytes if bytes.len() > MAX_QUANTITY_BYTES => None,
        [b'0'..=b'9', .., b'0'..=b'9'] if is_time => parse_clock(text).map(Quantity::Duration),
        [b'P', b'T', ..] => parse_duration(&text[2..].to_ascii_lowercase())
            .ok()
            .map(Quantity::Duration),
        [b'0'..=b'9', ..] if unit == Some(Unit::Bytes) => text.parse().ok().map(Quantity::Size),
        [
            b'0'..=b'9',
            ..,
            b'k' | b'K' | b'm' | b'M' | b'g' | b'G' | b'T' | b'i' | b' ',
            b'b' | b'B',
        ] => text.parse().ok().map(Quantity::Size),
        [b'0'..=b'9', .., b'0'..=b'9'] => None,
        // These may be millicores, metres or megabytes.
        [digits @ .., b'm'] if !is_time && digits.iter().all(u8::is_ascii_digit) => None,
        bytes @ [b'0'..=b'9', ..] if is_time || !bytes.iter().all(u8::is_ascii_hexdigit) => {
            let duration = parse_duration(text).ok().or_else(|| parse_spelled_duration(text));
            duration.map(Quantity::Duration)
        }
        _ => None,
    }
}

/// Parses a number and the name of a unit, as in `1.5 ms` or `2 seconds`.
fn parse_spelled_duration(text: &str) -> Option<Duration> {
    let (number, name) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let name = name.trim_start();
    let symbol = match name.strip_suffix('s').unwrap_or(name) {
        "nsec" | "nano" | "nanosecond" => "ns",
        "usec" | "micro" | "microsecond" => "us",
        "msec" | "milli" | "millisecond" => "ms",
        "second" => "s",
        "minute" => "m",
        "hour" => "h",
        _ => name,
    };
    parse_duration(&format!("{number}{symbol}")).ok()
}

/// Parses `H:MM:SS` with an optional fraction, as .NET and Python print durations.
fn parse_clock(text: &str) -> Option<Duration> {
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':')?;
    parse_duration(&format!("{hours}h{minutes}m{seconds}s")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> TypedValue<'_> {
        TypedValue::inferred(ValueRef::Str(text))
    }

    #[test]
    fn durations_are_read_in_their_usual_spellings() {
        let wanted = Some(Quantity::Duration(Duration::from_millis(1500)));
        for value in [
            "1.5s",
            "1500ms",
            "1500 ms",
            "1.5 seconds",
            "PT1.5S",
            "1s500ms",
            "1ms, 1.5s",
        ] {
            assert_eq!(text(value).quantity(), wanted, "{value}");
        }
        for value in ["1.500", "0.001, 1.5 : -", "00:00:01.5000000", "[1.5,1]"] {
            assert_eq!(text(value).with_unit(Some(Unit::SECONDS)).quantity(), wanted, "{value}");
        }
    }

    #[test]
    fn identifiers_are_not_quantities() {
        for value in [
            "007",
            "1e5",
            "12d",
            "512B",
            "1.2.3",
            "10:00:01",
            "1,500",
            "2026-03-04",
            "1.",
            "-",
            "",
        ] {
            assert_eq!(text(value).quantity(), None, "{value}");
        }
    }

    #[test]
    fn negative_time_is_missing() {
        let value = text("-1").with_unit(Some(Unit::SECONDS));
        assert!(value.is_missing() && value.quantity().is_none());
    }

    #[test]
    fn arrays_are_split_at_their_own_commas() {
        let items = text(r#"["a,\"b", [1,2], 3]"#).items();
        assert_eq!(
            Vec::from_iter(items.iter().map(|item| item.text())),
            [r#"a,\"b"#, "[1,2]", "3"]
        );
        assert!(text("5 apples, 3 pears").items().is_empty());
    }
}
