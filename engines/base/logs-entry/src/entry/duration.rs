//! Finds how long an entry's request or statement took, whatever its log calls that.
//!
//! The order is: a field for the total, a phrase in the text, a total in an unknown unit, and a part of the total.

use std::time::Duration;

use qd_core::{Quantity, TypedValue, Unit, ValueRef};
use smallvec::SmallVec;

use super::{Entry, units};
use crate::format::content::{self, DurationHint};
use crate::format::{FieldValue, Lookup, phrase};
use crate::stamp;

/// A longer time is a timestamp, as `time_ms` often is.
const MAX_DURATION: Duration = Duration::from_secs(365 * 86_400);

#[inline]
fn known(value: TypedValue<'_>) -> Option<Duration> {
    match value.quantity()? {
        Quantity::Duration(duration) if duration < MAX_DURATION => Some(duration),
        _ => None,
    }
}

fn typed(duration: Duration) -> TypedValue<'static> {
    TypedValue::inferred(ValueRef::Duration(duration))
}

impl Entry<'_> {
    /// Returns the time that the entry's request or statement took, if it has one in a known unit.
    #[inline]
    pub fn duration(&self) -> Option<Duration> {
        match self.duration_value()?.value() {
            ValueRef::Duration(duration) => Some(duration),
            _ => None,
        }
    }

    /// As [`Entry::duration`], or else a number with [`Unit::UnknownTime`], about which a comparison can warn.
    #[inline]
    pub(super) fn duration_value(&self) -> Option<TypedValue<'_>> {
        let format = self.format.filter(|_| self.record.is_none());
        match format.map_or(DurationHint::Search, |format| format.duration_hint(self.head)) {
            DurationHint::Exact(duration) => duration.map(typed),
            DurationHint::Json(keys) => match keys
                .duration()
                .and_then(|key| self.json_duration(key, keys.duration_unit()))
            {
                Some(duration) => Some(typed(duration)),
                None => keys.may_have_duration(self.head).then(|| self.search_duration())?,
            },
            DurationHint::Search => self.search_duration(),
        }
    }

    /// Reads one key from the line itself, even after a parse, which stops earlier in a damaged record.
    #[inline]
    fn json_duration(&self, key: &str, stated_unit: Option<Unit>) -> Option<Duration> {
        let unit = || stated_unit.or_else(|| self.unit(key));
        match self.format?.field(self.head, key) {
            Lookup::Found(value, _) => known(TypedValue::inferred(value.as_ref()).with_unit(unit())),
            Lookup::Absent | Lookup::NeedsParse => None,
        }
    }

    fn search_duration(&self) -> Option<TypedValue<'_>> {
        let parsed = self.parsed();
        if parsed.get("request_processing_time").is_some() && parsed.get("response_processing_time").is_some() {
            return self.load_balancer_total().map(typed);
        }
        // The rest of Postfix's line is the reply of another server.
        if parsed.get("delays").is_some() && parsed.get("dsn").is_some() && !self.is_json() {
            return self.field_duration("delay").map(typed);
        }
        let measures = parsed.fields.iter().filter(|field| match &field.value {
            FieldValue::Str(text) => phrase::may_be_quantity(text.as_bytes()),
            _ => true,
        });
        let mut names: SmallVec<_, 8> = measures
            .filter_map(|field| Some((units::rank(&field.name)?, &*field.name)))
            .collect();
        names.sort_by_key(|(rank, _)| *rank);
        let (totals, parts) = names.split_at(names.partition_point(|(rank, _)| !rank.is_partial));
        let first_known = |names: &[(units::Rank, &str)]| names.iter().find_map(|(_, name)| self.field_duration(name));
        let total = first_known(totals)
            .or_else(|| self.time_between_stamps())
            .or_else(|| content::duration(&self.prose()?, &self.content().later_lines()));
        let mut values = totals.iter().filter_map(|(_, name)| self.own_field(name));
        (total.map(typed))
            .or_else(|| values.find(|value| value.unit() == Some(Unit::UnknownTime) && value.number().is_some()))
            .or_else(|| first_known(parts).map(typed))
    }

    /// Reads a field. Protocol buffers and serde split a duration into seconds and nanoseconds.
    fn field_duration(&self, name: &str) -> Option<Duration> {
        let read = |name: &str| known(self.own_field(name)?);
        match name.rsplit_once('.') {
            Some((parent, "secs" | "seconds" | "nanos")) => ["secs", "seconds", "nanos"]
                .into_iter()
                .filter_map(|part| read(&format!("{parent}.{part}")))
                .reduce(Duration::saturating_add),
            _ => read(name),
        }
    }

    /// Adds the three phases that AWS logs. One that did not finish is -1, and leaves the total unknown.
    fn load_balancer_total(&self) -> Option<Duration> {
        let read = |name| self.field_duration(name);
        let target = read("target_processing_time").or_else(|| read("backend_processing_time"))?;
        Some(read("request_processing_time")? + target + read("response_processing_time")?)
    }

    /// Subtracts the timestamps of Cloudflare's requests and of Kubernetes' audit events, unless they are whole seconds.
    fn time_between_stamps(&self) -> Option<Duration> {
        let read = |name| {
            let (stamp, _) = stamp::parse(self.own_field(name)?.text().as_bytes())?;
            Some(Duration::new(stamp.secs.try_into().ok()?, stamp.nanos))
        };
        let (start, end) = match self.own_field("stage").map(TypedValue::value) {
            Some(ValueRef::Str("ResponseComplete")) => (read("requestReceivedTimestamp")?, read("stageTimestamp")?),
            _ => (read("EdgeStartTimestamp")?, read("EdgeEndTimestamp")?),
        };
        end.checked_sub(start)
            .filter(|_| start.subsec_nanos() + end.subsec_nanos() > 0)
    }
}
