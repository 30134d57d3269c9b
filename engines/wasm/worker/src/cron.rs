//! Cron expressions in Cloudflare's dialect, which is close to Quartz's: Sunday is 1, and `L`, `W` and `#` select days.

use jiff::civil::{Date, DateTime, Weekday};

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
const WEEKDAY: Field = field("day of the week", 1, 7, "sun mon tue wed thu fri sat");

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CronError {
    #[error("expected 5 fields (minute, hour, day of the month, month, day of the week), found {0}")]
    FieldCount(usize),
    #[error("invalid {name} `{text}`: expected {first}-{last}")]
    Field {
        name: &'static str,
        text: String,
        first: i8,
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
    OfWeek(Values),
    /// `6L`: the month's last Friday.
    LastWeekday(i8),
    /// `6#3`: the month's third Friday.
    NthWeekday(i8, i8),
}

#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    minutes: Values,
    hours: Values,
    months: Values,
    /// If both fields restrict the days, either may match.
    days: Vec<Days>,
}

fn number(text: &str, first: i8, last: i8) -> Option<i8> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse()
        .ok()
        .filter(|value| is_digits && (first..=last).contains(value))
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

    fn value(&self, text: &str) -> Option<i8> {
        let mut names = self.names.split_whitespace().zip(self.first..);
        let named = names.find_map(|(name, value)| name.eq_ignore_ascii_case(text).then_some(value));
        named.or_else(|| number(text, self.first, self.last))
    }

    /// Parses a list of values, ranges and steps. A range such as `fri-mon` wraps around.
    fn values(&self, text: &str) -> Option<Values> {
        let mut bits = 0;
        for part in text.split(',') {
            let (range, step) = part.split_once('/').unwrap_or((part, "1"));
            let (start, end) = match range.split_once('-') {
                Some((start, end)) => (self.value(start)?, self.value(end)?),
                None if range == "*" => (self.first, self.last),
                None if part.contains('/') => (self.value(range)?, self.last),
                None => (self.value(range)?, self.value(range)?),
            };
            let step = number(step, 1, self.last - self.first)?;
            let size = self.last - self.first + 1;
            let offsets = (0..=(end - start).rem_euclid(size)).step_by(step.unsigned_abs().into());
            for offset in offsets {
                bits |= 1 << (self.first + (start - self.first + offset) % size);
            }
        }
        Some(Values(bits))
    }

    fn parse(&self, text: &str) -> Result<Values, CronError> {
        self.values(text).ok_or_else(|| self.invalid(text))
    }
}

impl Days {
    fn from_day_of_month(text: &str) -> Option<Days> {
        let (day, is_workday) = text.strip_suffix('W').map_or((text, false), |day| (day, true));
        let before_last = match day.strip_prefix("L-") {
            Some(offset) => Some(number(offset, 1, DAY.last - 1)?),
            None => (day == "L").then_some(0),
        };
        match (before_last, is_workday) {
            (Some(offset), true) => Some(Days::WorkdayBeforeLast(offset)),
            (Some(offset), false) => Some(Days::BeforeLast(offset)),
            (None, true) => DAY.value(day).map(Days::WorkdayNear),
            (None, false) => DAY.values(day).map(Days::OfMonth),
        }
    }

    fn from_day_of_week(text: &str) -> Option<Days> {
        if let Some((day, nth)) = text.split_once('#') {
            return Some(Days::NthWeekday(WEEKDAY.value(day)?, number(nth, 1, 5)?));
        }
        match text.strip_suffix('L') {
            Some("") => WEEKDAY.values("sat").map(Days::OfWeek),
            Some(day) => WEEKDAY.value(day).map(Days::LastWeekday),
            None => WEEKDAY.values(text).map(Days::OfWeek),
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
    pub(crate) fn parse(text: &str) -> Result<Schedule, CronError> {
        let fields = Vec::from_iter(text.split_whitespace());
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(CronError::FieldCount(fields.len()));
        };
        let mut days = Vec::new();
        if day != "*" {
            days.push(Days::from_day_of_month(day).ok_or_else(|| DAY.invalid(day))?);
        }
        if weekday != "*" {
            days.push(Days::from_day_of_week(weekday).ok_or_else(|| WEEKDAY.invalid(weekday))?);
        }
        Ok(Schedule {
            minutes: MINUTE.parse(minute)?,
            hours: HOUR.parse(hour)?,
            months: MONTH.parse(month)?,
            days,
        })
    }

    /// Returns whether a run is due in the minute of `time`.
    pub(crate) fn contains(&self, time: DateTime) -> bool {
        let is_day = self.days.is_empty() || self.days.iter().any(|days| days.contains(time.date()));
        let is_time = self.hours.contains(time.hour()) && self.minutes.contains(time.minute());
        is_day && is_time && self.months.contains(time.month())
    }
}
