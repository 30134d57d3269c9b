//! Replaces chrono-tz, whose tables hold a pointer for every transition: 1 MB that each process would relocate at its
//! start. This has only what VRL uses, and reads jiff's built-in database.
//!
//! It is no member of the workspace, since VRL depends on it. `qd-pipeline-model` lints and tests it.

use std::{
    collections::BTreeMap,
    fmt,
    str::FromStr,
    sync::{LazyLock, OnceLock},
};

use chrono::{FixedOffset, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime};
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};

/// Coordinated Universal Time.
pub const UTC: Tz = Tz::UTC;

static UTC_RULES: TimeZone = TimeZone::UTC;
/// The names of all zones, and the rules of those that have been used.
static ZONES: LazyLock<BTreeMap<String, OnceLock<Option<TimeZone>>>> = LazyLock::new(|| {
    let database = TimeZoneDatabase::bundled();
    let names = database.available().map(|name| name.as_str().to_owned());
    names.map(|name| (name, OnceLock::new())).collect()
});

/// A named time zone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Tz {
    name: &'static str,
    rules: &'static TimeZone,
}

impl Tz {
    /// Coordinated Universal Time.
    pub const UTC: Self = Self {
        name: "UTC",
        rules: &UTC_RULES,
    };

    /// Returns the name in the tz database.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.name
    }

    fn at(self, time: Timestamp) -> TzOffset {
        TzOffset {
            zone: self,
            time,
            offset: self.rules.to_offset(time),
        }
    }
}

/// The error for a name that is not in the tz database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseError;

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("failed to parse timezone")
    }
}

impl std::error::Error for ParseError {}

impl FromStr for Tz {
    type Err = ParseError;

    /// Finds a zone by its name, in which case matters.
    fn from_str(name: &str) -> Result<Self, ParseError> {
        if name == UTC.name {
            return Ok(UTC);
        }
        let (name, rules) = ZONES.get_key_value(name).ok_or(ParseError)?;
        let rules = rules.get_or_init(|| TimeZoneDatabase::bundled().get(name).ok());
        Ok(Self {
            name,
            rules: rules.as_ref().ok_or(ParseError)?,
        })
    }
}

impl fmt::Display for Tz {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl fmt::Debug for Tz {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A zone's offset at some time. It is displayed as its abbreviation.
#[derive(Clone, Copy)]
pub struct TzOffset {
    zone: Tz,
    time: Timestamp,
    offset: Offset,
}

impl chrono::Offset for TzOffset {
    fn fix(&self) -> FixedOffset {
        // No zone is a whole day from UTC.
        FixedOffset::east_opt(self.offset.seconds()).unwrap_or_else(|| chrono::Utc.fix())
    }
}

impl fmt::Display for TzOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.zone.rules.to_offset_info(self.time).abbreviation())
    }
}

impl fmt::Debug for TzOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Converts a time in UTC. Beyond the years -9999 and 9999, which jiff lacks, it returns the nearest that it has.
fn timestamp(utc: &NaiveDateTime, offset: Offset) -> Timestamp {
    let second = utc.and_utc().timestamp() - i64::from(offset.seconds());
    Timestamp::from_second(second).unwrap_or(if second < 0 { Timestamp::MIN } else { Timestamp::MAX })
}

impl chrono::TimeZone for Tz {
    type Offset = TzOffset;

    fn from_offset(offset: &TzOffset) -> Self {
        offset.zone
    }

    fn offset_from_local_date(&self, local: &NaiveDate) -> MappedLocalTime<TzOffset> {
        // Any offset of the day will do, and no zone changes it at noon.
        self.offset_from_local_datetime(&(local.and_time(NaiveTime::MIN) + chrono::TimeDelta::hours(12)))
    }

    fn offset_from_local_datetime(&self, local: &NaiveDateTime) -> MappedLocalTime<TzOffset> {
        let with = |offset| TzOffset {
            zone: *self,
            time: timestamp(local, offset),
            offset,
        };
        let civil = Offset::UTC.to_datetime(timestamp(local, Offset::UTC));
        match self.rules.to_ambiguous_timestamp(civil).offset() {
            AmbiguousOffset::Unambiguous { offset } => MappedLocalTime::Single(with(offset)),
            AmbiguousOffset::Fold { before, after } => MappedLocalTime::Ambiguous(with(before), with(after)),
            AmbiguousOffset::Gap { .. } => MappedLocalTime::None,
        }
    }

    fn offset_from_utc_date(&self, utc: &NaiveDate) -> TzOffset {
        self.offset_from_utc_datetime(&utc.and_time(NaiveTime::MIN))
    }

    fn offset_from_utc_datetime(&self, utc: &NaiveDateTime) -> TzOffset {
        self.at(timestamp(utc, Offset::UTC))
    }
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, TimeZone as _};

    use super::*;

    fn zone(name: &str) -> Tz {
        name.parse().unwrap()
    }

    #[test]
    fn names_are_exact() {
        assert_eq!(zone("UTC"), UTC);
        assert_eq!(zone("US/Eastern").name(), "US/Eastern");
        assert_ne!(zone("US/Eastern"), zone("America/New_York"));
        for name in ["", "utc", "europe/paris", "Etc/Unknown", "../UTC", "+01:00"] {
            assert_eq!(name.parse::<Tz>(), Err(ParseError), "{name}");
        }
    }

    #[test]
    fn offsets_and_abbreviations_follow_the_database() {
        for (name, second, expected) in [
            ("UTC", 0, "1970-01-01 00:00 +0000 UTC"),
            ("Europe/Paris", 1_711_846_799, "2024-03-31 01:59 +0100 CET"),
            ("Europe/Paris", 1_711_846_800, "2024-03-31 03:00 +0200 CEST"),
            ("Europe/Dublin", 1_720_000_000, "2024-07-03 10:46 +0100 IST"),
            ("Asia/Kathmandu", 1_720_000_000, "2024-07-03 15:31 +0545 +0545"),
            ("America/Sao_Paulo", 1_720_000_000, "2024-07-03 06:46 -0300 -03"),
            ("Asia/Tokyo", 1_000_000_000_000, "+33658-09-27 10:46 +0900 JST"),
        ] {
            let time = DateTime::from_timestamp(second, 0).unwrap().with_timezone(&zone(name));
            assert_eq!(time.format("%Y-%m-%d %H:%M %z %Z").to_string(), expected);
        }
    }

    #[test]
    fn a_local_time_may_occur_twice_or_never() {
        let local = |month, day, hour| {
            let time = zone("America/New_York").with_ymd_and_hms(2024, month, day, hour, 30, 0);
            time.map(|time| format!("{} {}", time.timestamp(), time.offset()))
        };
        assert_eq!(local(3, 10, 2), MappedLocalTime::None);
        assert_eq!(local(3, 10, 3), MappedLocalTime::Single("1710055800 EDT".to_owned()));
        let [first, second] = ["1730611800 EDT", "1730615400 EST"].map(String::from);
        assert_eq!(local(11, 3, 1), MappedLocalTime::Ambiguous(first, second));
    }
}
