//! Comparison of values with operands and with each other.
//!
//! An operand is parsed once as every type it could be, and the value's type selects which one is used. If the operand
//! is not valid for that type, every comparison is false.

use std::cmp::Ordering;
use std::net::IpAddr;
use std::time::Duration;

use super::needle::ignores_case;
use super::schema::FieldType;
use crate::record::{Severity, ValueRef};
use crate::time::{TimeContext, TimeSpec, Timestamp};
use crate::typed::{Quantity, TypedValue, Unit};
use crate::units::{Bytes, Number, UnitError, parse_duration};

/// An operand, parsed as every type it is valid for.
#[derive(Debug, Clone)]
pub(super) struct Operand {
    text: Box<str>,
    kind: FieldType,
    any_case: bool,
    number: Option<Number>,
    bytes: Option<Bytes>,
    duration: Option<Duration>,
    time: Option<(Timestamp, Timestamp)>,
    flag: Option<bool>,
    severity: Option<Severity>,
    address: Option<IpAddr>,
    version: Option<Box<[u64]>>,
    /// Whether it may be an identifier that only resembles a quantity, such as `007`, `12e4` or `12B`.
    is_identifier: bool,
}

/// Parses numbers joined by dots, with an optional `v`. Trailing zeros are dropped, so that `1.0` equals `1`.
fn version(text: &str) -> Option<Box<[u64]>> {
    let parts = text.strip_prefix('v').unwrap_or(text).split('.');
    let mut parts: Vec<u64> = parts.map(|part| part.parse().ok()).collect::<Option<_>>()?;
    while parts.pop_if(|last| *last == 0).is_some() {}
    Some(parts.into())
}

fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

impl Operand {
    /// Parses an operand. Fails if it is invalid for the field's type.
    pub(super) fn new(text: &str, kind: FieldType, now: &TimeContext) -> Result<Operand, UnitError> {
        let whole = |message: String| UnitError::new(0..text.len(), message);
        let number = text.parse::<Number>();
        let bytes = text.parse::<Bytes>();
        let duration = parse_duration(text);
        // Outside a time field, `15m` is a duration and not a relative time.
        let time = if kind == FieldType::Time || text.contains([':', '-']) {
            Some(TimeSpec::parse(text, now))
        } else {
            None
        };
        let severity = text.parse::<Severity>();
        match kind {
            FieldType::Keyword | FieldType::Text | FieldType::Any => {}
            FieldType::Number => drop(number.clone()?),
            FieldType::Bytes => drop(bytes.clone()?),
            FieldType::Duration => drop(duration.clone()?),
            FieldType::Time => {
                if let Some(Err(error)) = time {
                    return Err(error);
                }
            }
            FieldType::Severity => drop(severity.clone().map_err(|error| whole(error.to_string()))?),
            FieldType::Bool => drop(flag(text).ok_or_else(|| whole("expected true or false".to_owned()))?),
        }
        Ok(Operand {
            text: text.into(),
            kind,
            any_case: ignores_case([text]),
            number: number.ok(),
            bytes: bytes.ok(),
            duration: duration.ok(),
            time: time
                .and_then(Result::ok)
                .map(|when| (when.start(now.at), when.end(now.at))),
            flag: flag(text),
            severity: severity.ok(),
            address: text.parse().ok().map(|address: IpAddr| address.to_canonical()),
            version: version(text),
            is_identifier: text.bytes().all(|c| c.is_ascii_hexdigit())
                && TypedValue::inferred(ValueRef::Str(text)).number().is_none(),
        })
    }

    /// Returns whether the operand is a valid time.
    pub(super) fn is_timed(&self) -> bool {
        self.time.is_some()
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    pub(super) fn is_number(&self) -> bool {
        self.number.is_some()
    }

    pub(super) fn is_duration(&self) -> bool {
        self.duration.is_some()
    }

    fn is_quantity(&self) -> bool {
        self.is_number() || self.is_duration() || self.bytes.is_some()
    }

    /// Returns whether a value equals the operand, or `None` if they cannot be compared.
    pub(super) fn equals(&self, value: TypedValue<'_>) -> Option<bool> {
        let inferred = value.is_inferred().then(|| self.order(value)).flatten();
        inferred.or_else(|| self.compare(value.value())).map(Ordering::is_eq)
    }

    /// Returns whether an inferred value is the operand's quantity or address, as `1500ms` is `1.5s`. Text without a
    /// unit is not: `3.10` may be a version.
    pub(super) fn is_other_spelling(&self, value: TypedValue<'_>) -> bool {
        let is_quantity = || {
            self.is_quantity()
                && !self.is_identifier
                && value.single_quantity().is_some()
                && (value.unit().is_some() || value.number().is_none())
        };
        value.is_inferred() && (self.address.is_some() || is_quantity()) && self.order(value) == Some(Ordering::Equal)
    }

    /// Orders a value against the operand. `Less` means that the value is smaller. In a field without a declared type,
    /// the value's unit or spelling selects the type.
    pub(super) fn order(&self, value: TypedValue<'_>) -> Option<Ordering> {
        if self.kind != FieldType::Any {
            return self.compare(value.value());
        }
        let by_version = || Some(self.version.as_ref()?.cmp(&version(&value.text())?).reverse());
        match (value.number(), value.unit()) {
            (_, Some(Unit::Version)) => return by_version().or_else(|| self.compare(value.value())),
            (Some(_), Some(Unit::Time(_))) if !self.is_number() => {}
            (Some(number), Some(Unit::UnknownTime)) => return number.compare(self.number?),
            (Some(number), _) if self.is_quantity() => return self.number(number),
            _ => {}
        }
        match (value.single_quantity(), value.value()) {
            (Some(Quantity::Duration(value)), _) => Some(value.cmp(&self.duration?)),
            (Some(Quantity::Size(value)), _) => Some(value.cmp(&self.bytes?)),
            (Some(Quantity::Number(_)), _) if value.is_inferred() && !self.is_identifier => by_version(),
            (None, _) if value.number().is_some() => None,
            (_, ValueRef::Str(text)) => {
                let by_address = || Some(self.address?.cmp(&value.address()?).reverse());
                let by_number = || self.is_number().then(|| self.number(text.parse().ok()?))?;
                // As text, `ok` would be greater than 500. A date may be compared with a year.
                let is_date = matches!(text.as_bytes(), [b'1' | b'2', _, _, _, b'-', ..]) && self.text.len() == 4;
                let by_text = || {
                    (!self.is_quantity() || is_date || self.is_identifier && !value.is_missing())
                        .then(|| self.text(text))?
                };
                let by_duration = || Some(self.duration?.cmp(&parse_duration(text).ok()?).reverse());
                by_address()
                    .or_else(by_number)
                    .or_else(by_version)
                    .or_else(by_duration)
                    .or_else(by_text)
            }
            (_, other) => self.compare(other),
        }
    }

    /// Compares a value with the operand by the type that the value or its field is declared to have.
    pub(super) fn compare(&self, value: ValueRef<'_>) -> Option<Ordering> {
        match value {
            ValueRef::Null => None,
            ValueRef::Bool(value) => Some(value.cmp(&self.flag?)),
            ValueRef::Int(value) => self.number(Number::Int(value.into())),
            ValueRef::Uint(value) => self.number(Number::Int(value.into())),
            ValueRef::Float(value) => self.number(Number::Float(value)),
            ValueRef::Duration(value) => Some(value.cmp(&self.duration?)),
            ValueRef::Bytes(value) => Some(value.cmp(&self.bytes?)),
            ValueRef::Time(value) => self.time(value),
            ValueRef::Severity(value) => Some(value.cmp(&self.severity?)),
            ValueRef::Str(text) => self.text(text),
            ValueRef::Blob(_) => self.text(&value.text()),
        }
    }

    fn number(&self, value: Number) -> Option<Ordering> {
        // In a field of sizes `4k` is 4096 even when the engine stores plain numbers; elsewhere it is a count.
        let bytes = self.bytes.map(|bytes| Number::Int(bytes.0.into()));
        let own = if self.kind == FieldType::Bytes {
            bytes.or(self.number)
        } else {
            self.number.or(bytes)
        };
        value.compare(own?)
    }

    fn time(&self, value: Timestamp) -> Option<Ordering> {
        let (start, end) = self.time?;
        Some(match (value < start, value > end) {
            (true, _) => Ordering::Less,
            (_, true) => Ordering::Greater,
            _ => Ordering::Equal,
        })
    }

    /// A text value is read as the kind the field is declared to have, so that parsed logs compare like typed records.
    fn text(&self, text: &str) -> Option<Ordering> {
        match self.kind {
            FieldType::Number => self.number(text.parse().ok()?),
            FieldType::Bytes => Some(text.parse::<Bytes>().ok()?.cmp(&self.bytes?)),
            FieldType::Duration => Some(parse_duration(text).ok()?.cmp(&self.duration?)),
            FieldType::Severity => Some(text.parse::<Severity>().ok()?.cmp(&self.severity?)),
            FieldType::Bool => Some(flag(text)?.cmp(&self.flag?)),
            FieldType::Time => {
                let value = TimeSpec::parse(text, &TimeContext::utc(Timestamp(0))).ok()?;
                self.time(value.start(Timestamp(0)))
            }
            FieldType::Any | FieldType::Keyword | FieldType::Text => {
                let numbers = self.number.and_then(|own| text.parse::<Number>().ok()?.compare(own));
                numbers.or_else(|| {
                    let fold = |c: char| {
                        if self.any_case {
                            c.to_lowercase().next().unwrap_or(c)
                        } else {
                            c
                        }
                    };
                    Some(text.chars().map(fold).cmp(self.text.chars().map(fold)))
                })
            }
        }
    }
}

/// Orders values for sorting: first by type (all numbers count as one), then by value.
pub(super) fn order(a: ValueRef<'_>, b: ValueRef<'_>) -> Ordering {
    fn number(value: ValueRef<'_>) -> Option<Number> {
        match value {
            ValueRef::Int(value) => Some(Number::Int(value.into())),
            ValueRef::Uint(value) => Some(Number::Int(value.into())),
            ValueRef::Float(value) => Some(Number::Float(value)),
            _ => None,
        }
    }
    fn rank(value: ValueRef<'_>) -> u8 {
        match value {
            ValueRef::Null => 0,
            ValueRef::Bool(_) => 1,
            ValueRef::Float(value) if value.is_nan() => 2,
            ValueRef::Int(_) | ValueRef::Uint(_) | ValueRef::Float(_) => 3,
            ValueRef::Bytes(_) => 4,
            ValueRef::Duration(_) => 5,
            ValueRef::Time(_) => 6,
            ValueRef::Severity(_) => 7,
            ValueRef::Str(_) | ValueRef::Blob(_) => 8,
        }
    }
    rank(a).cmp(&rank(b)).then_with(|| match (a, b) {
        (ValueRef::Bool(a), ValueRef::Bool(b)) => a.cmp(&b),
        (ValueRef::Bytes(a), ValueRef::Bytes(b)) => a.cmp(&b),
        (ValueRef::Duration(a), ValueRef::Duration(b)) => a.cmp(&b),
        (ValueRef::Time(a), ValueRef::Time(b)) => a.cmp(&b),
        (ValueRef::Severity(a), ValueRef::Severity(b)) => a.cmp(&b),
        (a, b) => match (number(a), number(b)) {
            (Some(a), Some(b)) => a.compare(b).unwrap_or(Ordering::Equal),
            (None, None) => a.text().cmp(&b.text()),
            _ => Ordering::Equal,
        },
    })
}
