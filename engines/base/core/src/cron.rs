//! Cron expressions of five fields, in the dialects of Kubernetes and Cloudflare.

use jiff::civil::{Date, DateTime, Weekday};

/// The program whose reading of an expression applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// CronJobs. Sunday is 0, `?` is the same as `*`, and there are macros such as `@daily`.
    Kubernetes,
    /// The triggers of Workers, close to Quartz. Sunday is 1, ranges wrap around, and `L`, `W` and `#` select days.
    Cloudflare,
}

/// The name and the values of one field.
struct Field {
    name: &'static str,
    first: i8,
    last: i8,
    /// The names of the values, from `first`.
    names: &'static str,
}

const fn field(name: &'static str, first: i8, last: i8, names: &'static str) -> Field {
    Field {
        name,
        first,
        last,
        names,
    }
}

const MINUTE: Field = field("minute", 0, 59, "");
const HOUR: Field = field("hour", 0, 23, "");
const DAY: Field = field("day of the month", 1, 31, "");
const MONTH: Field = field("month", 1, 12, "jan feb mar apr may jun jul aug sep oct nov dec");
const WEEKDAY_NAMES: &str = "sun mon tue wed thu fri sat";
const KUBERNETES_WEEKDAY: Field = field("day of the week", 0, 6, WEEKDAY_NAMES);
const CLOUDFLARE_WEEKDAY: Field = field("day of the week", 1, 7, WEEKDAY_NAMES);

/// An invalid cron expression.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// The expression has this number of fields instead of five.
    #[error("expected 5 fields (minute, hour, day of the month, month, day of the week), found {0}")]
    FieldCount(usize),
    /// A field is invalid.
    #[error("invalid {name} `{text}`: expected {first}-{last}")]
    Field {
        /// The field's name, such as `minute`.
        name: &'static str,
        /// The field as it was written.
        text: String,
        /// Its smallest value.
        first: i8,
        /// Its largest value.
        last: i8,
    },
}

/// The allowed values of a field, as bits.
#[derive(Debug, Clone, Copy)]
struct Values(u64);

/// A restriction of the days, by either of their two fields.
#[derive(Debug, Clone, Copy)]
enum Days {
    OfMonth(Values),
    /// `L` or `L-N`: N days before the last day of the month.
    BeforeLast(i8),
    /// `15W`.
    WorkdayNear(i8),
    /// `LW` or `L-3W`.
    WorkdayBeforeLast(i8),
    /// Days of the week, of which Sunday is 1 in every dialect.
    OfWeek(Values),
    /// `6L`: the month's last Friday.
    LastWeekday(i8),
    /// `6#3`: the month's third Friday.
    NthWeekday(i8, i8),
}

/// A parsed cron expression.
#[derive(Debug, Clone)]
pub struct Schedule {
    minutes: Values,
    hours: Values,
    months: Values,
    /// If both fields restrict the days, either may match.
    days: Vec<Days>,
    is_hourly: bool,
}

fn number(text: &str, first: i8, last: i8) -> Option<i8> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse()
        .ok()
        .filter(|value| is_digits && (first..=last).contains(value))
}

impl Dialect {
    fn expand_macro(self, text: &str) -> &str {
        match (self, text) {
            (Dialect::Kubernetes, "@hourly") => "0 * * * *",
            (Dialect::Kubernetes, "@daily" | "@midnight") => "0 0 * * *",
            (Dialect::Kubernetes, "@weekly") => "0 0 * * 0",
            (Dialect::Kubernetes, "@monthly") => "0 0 1 * *",
            _ => text,
        }
    }

    /// Returns whether a field is no restriction. A list of all values still is one.
    fn is_wildcard(self, text: &str) -> bool {
        text == "*" || self == Dialect::Kubernetes && matches!(text, "?" | "*/1")
    }
}

impl Values {
    fn contains(self, value: i8) -> bool {
        self.0 >> value & 1 == 1
    }
}

impl Field {
    fn invalid(&self, text: &str) -> CronError {
        CronError::Field {
            name: self.name,
            text: text.to_owned(),
            first: self.first,
            last: self.last,
        }
    }

    fn value(&self, text: &str, dialect: Dialect) -> Option<i8> {
        let mut names = self.names.split_whitespace().zip(self.first..);
        let named = names.find_map(|(name, value)| name.eq_ignore_ascii_case(text).then_some(value));
        let digits = match dialect {
            Dialect::Kubernetes => text.strip_prefix('+').unwrap_or(text),
            Dialect::Cloudflare => text,
        };
        named.or_else(|| number(digits, self.first, self.last))
    }

    fn step(&self, text: &str, dialect: Dialect) -> Option<usize> {
        match dialect {
            Dialect::Kubernetes => text.parse().ok().filter(|step| *step > 0),
            Dialect::Cloudflare => number(text, 1, self.last - self.first).map(|step| step.unsigned_abs().into()),
        }
    }

    /// Parses a list of values, ranges and steps.
    fn values(&self, text: &str, dialect: Dialect) -> Option<Values> {
        let value = |text: &str| self.value(text, dialect);
        let size = self.last - self.first + 1;
        let mut bits = 0;
        for part in text.split(',') {
            let (range, step) = part.split_once('/').unwrap_or((part, "1"));
            let (start, end) = match range.split_once('-') {
                Some((start, end)) => (value(start)?, value(end)?),
                None if dialect.is_wildcard(range) => (self.first, self.last),
                None if part.contains('/') => (value(range)?, self.last),
                None => (value(range)?, value(range)?),
            };
            // A range such as `fri-mon` is empty, or wraps around.
            let last_offset = match dialect {
                Dialect::Kubernetes => end - start,
                Dialect::Cloudflare => (end - start).rem_euclid(size),
            };
            for offset in (0..=last_offset).step_by(self.step(step, dialect)?) {
                bits |= 1 << (self.first + (start - self.first + offset) % size);
            }
        }
        Some(Values(bits))
    }

    fn parse(&self, text: &str, dialect: Dialect) -> Result<Values, CronError> {
        self.values(text, dialect).ok_or_else(|| self.invalid(text))
    }
}

impl Days {
    fn from_day_of_month(text: &str, dialect: Dialect) -> Result<Days, CronError> {
        match dialect {
            Dialect::Kubernetes => DAY.parse(text, dialect).map(Days::OfMonth),
            Dialect::Cloudflare => Days::from_cloudflare_day(text).ok_or_else(|| DAY.invalid(text)),
        }
    }

    fn from_day_of_week(text: &str, dialect: Dialect) -> Result<Days, CronError> {
        match dialect {
            Dialect::Kubernetes => {
                let Values(from_zero) = KUBERNETES_WEEKDAY.parse(text, dialect)?;
                Ok(Days::OfWeek(Values(from_zero << 1)))
            }
            Dialect::Cloudflare => Days::from_cloudflare_weekday(text).ok_or_else(|| CLOUDFLARE_WEEKDAY.invalid(text)),
        }
    }

    fn from_cloudflare_day(text: &str) -> Option<Days> {
        let (day, is_workday) = text.strip_suffix('W').map_or((text, false), |day| (day, true));
        let before_last = match day.strip_prefix("L-") {
            Some(offset) => Some(number(offset, 1, DAY.last - 1)?),
            None => (day == "L").then_some(0),
        };
        match (before_last, is_workday) {
            (Some(offset), true) => Some(Days::WorkdayBeforeLast(offset)),
            (Some(offset), false) => Some(Days::BeforeLast(offset)),
            (None, true) => DAY.value(day, Dialect::Cloudflare).map(Days::WorkdayNear),
            (None, false) => DAY.values(day, Dialect::Cloudflare).map(Days::OfMonth),
        }
    }

    fn from_cloudflare_weekday(text: &str) -> Option<Days> {
        if let Some((day, nth)) = text.split_once('#') {
            return Some(Days::NthWeekday(
                CLOUDFLARE_WEEKDAY.value(day, Dialect::Cloudflare)?,
                number(nth, 1, 5)?,
            ));
        }
        match text.strip_suffix('L') {
            Some("") => CLOUDFLARE_WEEKDAY.values("sat", Dialect::Cloudflare).map(Days::OfWeek),
            Some(day) => CLOUDFLARE_WEEKDAY
                .value(day, Dialect::Cloudflare)
                .map(Days::LastWeekday),
            None => CLOUDFLARE_WEEKDAY.values(text, Dialect::Cloudflare).map(Days::OfWeek),
        }
    }

    fn contains(self, date: Date) -> bool {
        let (day, last) = (date.day(), date.days_in_month());
        let weekday = date.weekday().to_sunday_one_offset();
        match self {
            Days::OfMonth(values) => values.contains(day),
            Days::BeforeLast(offset) => day == last - offset,
            Days::WorkdayNear(target) => nearest_workday(date, target) == Some(day),
            Days::WorkdayBeforeLast(offset) => nearest_workday(date, last - offset) == Some(day),
            Days::OfWeek(values) => values.contains(weekday),
            Days::LastWeekday(wanted) => weekday == wanted && day + 7 > last,
            Days::NthWeekday(wanted, nth) => weekday == wanted && (day - 1) / 7 + 1 == nth,
        }
    }
}

/// Returns the day from Monday to Friday that is nearest to `day` within the month of `date`, if that has such a day.
fn nearest_workday(date: Date, day: i8) -> Option<i8> {
    Some(match Date::new(date.year(), date.month(), day).ok()?.weekday() {
        Weekday::Saturday if day == 1 => day + 2,
        Weekday::Saturday => day - 1,
        Weekday::Sunday if day == date.days_in_month() => day - 2,
        Weekday::Sunday => day + 1,
        _ => day,
    })
}

impl Schedule {
    /// Parses five fields, or a macro of the dialect.
    pub fn parse(text: &str, dialect: Dialect) -> Result<Schedule, CronError> {
        let fields = Vec::from_iter(dialect.expand_macro(text).split_whitespace());
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(CronError::FieldCount(fields.len()));
        };
        let mut days = Vec::new();
        if !dialect.is_wildcard(day) {
            days.push(Days::from_day_of_month(day, dialect)?);
        }
        if !dialect.is_wildcard(weekday) {
            days.push(Days::from_day_of_week(weekday, dialect)?);
        }
        Ok(Schedule {
            minutes: MINUTE.parse(minute, dialect)?,
            hours: HOUR.parse(hour, dialect)?,
            months: MONTH.parse(month, dialect)?,
            days,
            is_hourly: [hour, day, month, weekday].iter().all(|text| dialect.is_wildcard(text)),
        })
    }

    /// Returns whether only the minutes are restricted.
    #[must_use]
    pub fn is_hourly(&self) -> bool {
        self.is_hourly
    }

    /// Returns whether `time` matches all fields but the minute.
    #[must_use]
    pub fn contains_hour(&self, time: DateTime) -> bool {
        let is_day = self.days.is_empty() || self.days.iter().any(|days| days.contains(time.date()));
        is_day && self.months.contains(time.month()) && self.hours.contains(time.hour())
    }

    /// Returns whether a run is due in the minute of `time`.
    #[must_use]
    pub fn contains(&self, time: DateTime) -> bool {
        self.minutes.contains(time.minute()) && self.contains_hour(time)
    }
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn dialects_number_the_weekdays_differently() {
        let sunday = date(2026, 1, 4).at(0, 0, 0, 0);
        let is_due = |text, dialect| {
            Schedule::parse(text, dialect)
                .ok()
                .map(|schedule| schedule.contains(sunday))
        };
        assert_eq!(is_due("0 0 * * 0", Dialect::Kubernetes), Some(true));
        assert_eq!(is_due("0 0 * * 1", Dialect::Kubernetes), Some(false));
        assert_eq!(is_due("0 0 * * 0", Dialect::Cloudflare), None);
        assert_eq!(is_due("0 0 * * 1", Dialect::Cloudflare), Some(true));
    }

    #[test]
    fn extensions_belong_to_one_dialect() {
        let accepted =
            |text| [Dialect::Kubernetes, Dialect::Cloudflare].map(|dialect| Schedule::parse(text, dialect).is_ok());
        for text in ["@daily", "0 0 ? * *", "*/90 * * * *"] {
            assert_eq!(accepted(text), [true, false], "{text}");
        }
        for text in ["0 0 L * *", "0 0 15W * *", "0 0 * * 6#3", "0 0 * * 7"] {
            assert_eq!(accepted(text), [false, true], "{text}");
        }
    }
}
