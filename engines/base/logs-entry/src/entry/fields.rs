//! The typed fields of an entry. Filters, grouping, statistics, SQL and exports all read them here.

use std::borrow::Cow;

use qd_core::{Fields, Timestamp, TypedValue, Unit, ValueRef};

use super::Entry;
use crate::format::level::{UNKNOWN, severity};
use crate::format::{Field, FieldValue, Format, Lookup};

/// Returns whether a field of this name may be the entry's time or level.
pub fn is_time_or_level(name: &str) -> bool {
    matches!(name, "time" | "level" | "severity")
}

impl Entry<'_> {
    /// Calls `each` for every field of the line, and for `duration` if the log has another name for that. Of fields
    /// with the same name, the last counts.
    pub fn each_field<'s>(&'s self, each: &mut dyn FnMut(&'s str, TypedValue<'s>)) {
        let parsed = self.parsed();
        parsed
            .fields
            .iter()
            .for_each(|field| each(&field.name, self.typed(field)));
        if parsed.get("duration").is_none()
            && let Some(duration) = self.derived_field("duration")
        {
            each("duration", duration);
        }
    }

    /// Returns a field of the line. Unless the line has such fields, `duration` and `duration_ms` are
    /// [`Entry::duration`], and `request_id`, `trace_id`, `client` and `route` come from their usual spellings.
    #[inline]
    pub fn value(&self, name: &str) -> Option<TypedValue<'_>> {
        self.own_field(name).or_else(|| self.derived_field(name))
    }

    /// Returns the value by which to group: [`Entry::value`], or else `source`, `format`, `time` or the first line's
    /// `body`. `level` is always the entry's own.
    #[inline]
    pub fn group_value(&self, name: &str) -> Option<TypedValue<'_>> {
        if name == "level" {
            return self
                .level()
                .map(|level| TypedValue::declared(ValueRef::Str(level.name())));
        }
        self.value(name).or_else(|| {
            Some(TypedValue::declared(match name {
                "body" | "message" => ValueRef::Str(self.body()),
                "source" => ValueRef::Str(self.source),
                "format" => ValueRef::Str(self.format()),
                "time" => ValueRef::Time(self.time?),
                "line" => ValueRef::Uint(self.number?),
                _ => return None,
            }))
        })
    }

    fn derived_field(&self, name: &str) -> Option<TypedValue<'_>> {
        match name {
            "duration" => self.duration_value(),
            "statement" => Some(TypedValue::declared(self.parsed().get(name)?.as_ref())),
            "duration_ms" => {
                let millis = self.duration()?.as_nanos() as f64 / 1e6;
                Some(TypedValue::inferred(ValueRef::Float(millis)).with_unit(Some(Unit::MILLIS)))
            }
            _ => self.request_field(name),
        }
    }

    /// Returns a field that the format has parsed. Where the format allows it, only that field is read.
    pub(crate) fn own_field(&self, name: &str) -> Option<TypedValue<'_>> {
        let format = self
            .format
            .filter(|_| self.record.is_none() && self.parsed.get().is_none());
        let (value, text) = match format.map_or(Lookup::NeedsParse, |format| format.field(self.head, name)) {
            Lookup::Absent if !format.is_some_and(Format::has_text_fields) => return None,
            Lookup::Found(FieldValue::Null, text) => (ValueRef::Null, text),
            Lookup::Found(FieldValue::Bool(value), text) => (ValueRef::Bool(value), text),
            Lookup::Found(FieldValue::Int(value), text) => (ValueRef::Int(value), text),
            Lookup::Found(FieldValue::Float(value), text) => (ValueRef::Float(value), text),
            Lookup::Found(FieldValue::Str(Cow::Borrowed(text)), _) => (ValueRef::Str(text), text),
            Lookup::Found(..) | Lookup::Absent | Lookup::NeedsParse => {
                let field = self.parsed().fields.iter().rfind(|field| field.name == name);
                return field.map(|field| self.typed(field));
            }
        };
        Some(self.with_unit(name, value).with_text(Some(text)))
    }

    pub(super) fn typed<'s>(&'s self, field: &'s Field<'_>) -> TypedValue<'s> {
        let text = field.span.clone().and_then(|span| self.whole.get(span));
        self.with_unit(&field.name, field.value.as_ref()).with_text(text)
    }

    #[inline]
    fn with_unit<'s>(&self, name: &str, value: ValueRef<'s>) -> TypedValue<'s> {
        let may_have_unit = match value {
            ValueRef::Str(text) => matches!(text.as_bytes(), [b'0'..=b'9' | b'-' | b'[' | b'v', ..]),
            _ => true,
        };
        TypedValue::inferred(value).with_unit(may_have_unit.then(|| self.unit(name)).flatten())
    }
}

impl Fields for Entry<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        self.typed_field(name).map(TypedValue::value)
    }

    fn typed_field(&self, name: &str) -> Option<TypedValue<'_>> {
        let value = match name {
            "time" => ValueRef::Time(self.time?),
            "level" | "severity" if self.level != UNKNOWN => ValueRef::Severity(severity(self.level)?),
            "line" => ValueRef::Str(self.text()),
            _ => match (self.value(name), name) {
                (None, "body" | "message") => ValueRef::Str(self.message()),
                (None, "source") => ValueRef::Str(self.source),
                (None, "format") => ValueRef::Str(self.format()),
                (value, _) => return value,
            },
        };
        Some(TypedValue::declared(value))
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        found(self.text())
            || self.joined.is_some_and(&mut *found)
            || self.search_decoded(found)
            || self.record.is_some_and(|record| record.search(found))
    }

    fn time(&self) -> Option<Timestamp> {
        self.time
    }
}
