//! The date of a timestamp.

use std::str::FromStr;

use super::{Missing, NO_YEAR, at, digits, small};
use crate::error::Error;

/// The order of the numbers in a date such as `03/04/26`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DateOrder {
    /// Month, day, year.
    #[default]
    MonthFirst,
    /// Day, month, year.
    DayFirst,
    /// Year, month, day.
    YearFirst,
}

impl DateOrder {
    pub(crate) const ALL: [DateOrder; 3] = [DateOrder::MonthFirst, DateOrder::DayFirst, DateOrder::YearFirst];

    /// Returns `mdy`, `dmy` or `ymd`.
    pub fn as_str(self) -> &'static str {
        match self {
            DateOrder::MonthFirst => "mdy",
            DateOrder::DayFirst => "dmy",
            DateOrder::YearFirst => "ymd",
        }
    }
}

impl FromStr for DateOrder {
    type Err = Error;

    fn from_str(text: &str) -> Result<DateOrder, Error> {
        let found = DateOrder::ALL
            .into_iter()
            .find(|order| order.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| Error::Setting(format!("invalid date order `{text}`: expected dmy, mdy or ymd")))
    }
}

/// Two or three numbers that start with neither a four-digit year nor a month's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NumericDate {
    first: u8,
    second: u8,
    third: Option<u16>,
    /// Whether it has a year and dots. Where dates are written with dots, the day comes first.
    pub is_dotted: bool,
}

impl NumericDate {
    /// Returns the days since 1970 when read in `order`, if that gives a valid date.
    pub(crate) fn days(self, order: DateOrder) -> Option<i64> {
        let (first, second) = (i64::from(self.first), i64::from(self.second));
        let third = self.third.map(i64::from);
        let year = third.map_or(NO_YEAR, full_year);
        match order {
            DateOrder::MonthFirst => valid_days(year, first, second),
            DateOrder::DayFirst => valid_days(year, second, first),
            DateOrder::YearFirst => valid_days(full_year(first), second, third?),
        }
    }
}

pub(super) struct Date {
    pub days: i64,
    pub missing: Missing,
    pub numeric: Option<NumericDate>,
    /// Whether it has no separators, in which case the clock may have none either.
    pub is_compact: bool,
    /// Whether it is recognisable without a clock.
    pub can_stand_alone: bool,
}

impl Date {
    fn new(year: Option<i64>, month: i64, day: i64) -> Option<Date> {
        Some(Date {
            days: valid_days(year.unwrap_or(NO_YEAR), month, day)?,
            missing: if year.is_some() {
                Missing::Nothing
            } else {
                Missing::Year
            },
            numeric: None,
            is_compact: false,
            can_stand_alone: year.is_some(),
        })
    }
}

/// Month names in English, German, French, Spanish, Italian, Portuguese and Dutch. A prefix of three letters or more counts.
#[rustfmt::skip]
const MONTHS: [&[&str]; 12] = [
    &["january", "januar", "janvier", "enero", "gennaio", "janeiro", "januari", "jänner"],
    &["february", "februar", "février", "febrero", "febbraio", "fevereiro", "februari"],
    &["march", "märz", "mrz", "mars", "marzo", "março", "maart", "mrt"],
    &["april", "avril", "abril", "aprile"],
    &["may", "mai", "mayo", "maggio", "maio", "mei"],
    &["june", "juni", "juin", "junio", "giugno", "junho"],
    &["july", "juli", "juillet", "julio", "luglio", "julho"],
    &["august", "août", "agosto", "augustus"],
    &["september", "septembre", "septiembre", "settembre", "setembro"],
    &["october", "oktober", "octobre", "octubre", "ottobre", "outubro"],
    &["november", "novembre", "noviembre", "novembro"],
    &["december", "dezember", "décembre", "diciembre", "dicembre", "dezembro"],
];
const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];

/// Days since 1970-01-01 of a civil date (proleptic Gregorian).
pub(crate) fn days(year: i64, month: i64, day: i64) -> i64 {
    let y = if month <= 2 { year - 1 } else { year };
    let era = y.div_euclid(400);
    let yoe = y.rem_euclid(400);
    let mp = (month + 9) % 12;
    let doy = (153 * mp + 2) / 5 + day - 1;
    era * 146_097 + yoe * 365 + yoe / 4 - yoe / 100 + doy - 719_468
}

/// The year of a day since 1970-01-01, its month and its day.
pub(crate) fn civil(day: i64) -> (i64, i64, i64) {
    let z = day + 719_468;
    let era = z.div_euclid(146_097);
    let doe = z.rem_euclid(146_097);
    let yoe = (doe - doe / 1460 + doe / 36_524 - doe / 146_096) / 365;
    let doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    let mp = (5 * doy + 2) / 153;
    let month = if mp < 10 { mp + 3 } else { mp - 9 };
    (
        yoe + era * 400 + i64::from(month <= 2),
        month,
        doy - (153 * mp + 2) / 5 + 1,
    )
}

/// As [`days`], for a date that exists.
#[inline]
pub(crate) fn valid_days(year: i64, month: i64, day: i64) -> Option<i64> {
    let length = match month {
        2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => return None,
    };
    (1..=length).contains(&day).then(|| days(year, month, day))
}

fn full_year(year: i64) -> i64 {
    match year {
        0..70 => year + 2000,
        70..100 => year + 1900,
        _ => year,
    }
}

fn is_year(value: i64) -> bool {
    (1900..2200).contains(&value)
}

/// Returns the letters at `i`, and where they end after an optional dot.
#[inline]
fn word(b: &[u8], i: usize) -> (&[u8], usize) {
    let rest = b.get(i..).unwrap_or_default();
    let count = rest
        .iter()
        .take(12)
        .take_while(|c| c.is_ascii_alphabetic() || !c.is_ascii())
        .count();
    (
        &rest[..count],
        i + count + usize::from(at(rest, count) == b'.' && !at(rest, count + 1).is_ascii_digit()),
    )
}

fn is_prefix_of_any(word: &[u8], names: &[&str]) -> bool {
    let starts = |name: &[u8]| {
        name[0] == word[0] | 0x20
            && name
                .get(..word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    word.len() >= 3 && names.iter().any(|name| starts(name.as_bytes()))
}

/// Parses a month's name that is followed by a separator and a number. Returns the month and where the number starts.
#[inline]
fn month_name(b: &[u8], i: usize) -> Option<(i64, usize)> {
    // The initials of all names in MONTHS.
    if !matches!(
        at(b, i) | 0x20,
        b'a' | b'd' | b'e' | b'f' | b'g' | b'j' | b'l' | b'm' | b'n' | b'o' | b's'
    ) {
        return None;
    }
    let (name, end) = word(b, i);
    let next = match (at(b, end), at(b, end + 1)) {
        (b' ' | b',', b' ') => end + 2,
        (b' ' | b'-' | b'/' | b'.', _) => end + 1,
        _ => return None,
    };
    if !at(b, next).is_ascii_digit() {
        return None;
    }
    let other = || {
        MONTHS
            .iter()
            .position(|names| is_prefix_of_any(name, names))
            .map(|index| index as i64 + 1)
    };
    Some((english_month(name).or_else(other)?, next))
}

/// Returns the month, from 1, that an English abbreviation names.
#[inline(always)]
pub(super) fn english_month(name: &[u8]) -> Option<i64> {
    let [a, b, c] = name else { return None };
    Some(match &[a | 0x20, b | 0x20, c | 0x20] {
        b"jan" => 1,
        b"feb" => 2,
        b"mar" => 3,
        b"apr" => 4,
        b"may" => 5,
        b"jun" => 6,
        b"jul" => 7,
        b"aug" => 8,
        b"sep" => 9,
        b"oct" => 10,
        b"nov" => 11,
        b"dec" => 12,
        _ => return None,
    })
}

/// Parses a day of the month, with a suffix as in `4th`.
#[inline]
fn day_of_month(b: &[u8], i: usize) -> Option<(i64, usize)> {
    let (day, end) = small(b, i)?;
    let has_suffix = matches!(&[at(b, end), at(b, end + 1)], b"st" | b"nd" | b"rd" | b"th");
    Some((day, if has_suffix { end + 2 } else { end }))
}

fn year_first(b: &[u8], year: i64) -> Option<(Date, usize)> {
    let separator = at(b, 4);
    let (month, i) = match (separator, small(b, 5)) {
        (b'-' | b'/' | b'.' | b'_', Some((month, end))) if at(b, end) == separator => (month, end + 1),
        (b'-', None) if matches!(digits(b, 5), (1..=366, 3)) => {
            let mut date = Date::new(Some(year), 1, 1)?;
            date.days += digits(b, 5).0 - 1;
            date.can_stand_alone = false;
            return Some((date, 8));
        }
        (b'-' | b'/' | b' ', None) => month_name(b, 5)?,
        _ => {
            let after = |i: usize, unit: &str| b.get(i..)?.starts_with(unit.as_bytes()).then_some(i + unit.len());
            let (month, end) = small(b, after(4, "年")?)?;
            let (day, end) = small(b, after(end, "月")?)?;
            return Some((Date::new(Some(year), month, day)?, after(end, "日")?));
        }
    };
    let (day, end) = small(b, i)?;
    Some((Date::new(Some(year), month, day)?, end))
}

/// Parses a date that starts with one or two digits.
fn short_first(b: &[u8]) -> Option<(Date, usize)> {
    let (first, i) = day_of_month(b, 0)?;
    let separator = at(b, i);
    if !matches!(separator, b'/' | b'-' | b'.' | b' ') {
        return None;
    }
    let Some((second, end)) = small(b, i + 1) else {
        let (month, next) = month_name(b, i + 1 + usize::from(at(b, i + 1) == b' '))?;
        return match digits(b, next) {
            (year, 4) if is_year(year) => Some((Date::new(Some(year), month, first)?, next + 4)),
            (year, 2) if separator != b' ' || at(b, next + 2) != b':' => {
                let mut date = Date::new(Some(full_year(year)), month, first)?;
                date.can_stand_alone = false;
                Some((date, next + 2))
            }
            _ => Some((Date::new(None, month, first)?, next - 1)),
        };
    };
    let (third, end) = match digits(b, end + 1) {
        _ if separator == b' ' => return None,
        (year, 4) if at(b, end) == separator && is_year(year) => (Some(year as u16), end + 5),
        (year, 2) if at(b, end) == separator => (Some(year as u16), end + 3),
        _ if at(b, end) == b' ' => (None, end),
        _ => return None,
    };
    let numeric = NumericDate {
        first: first as u8,
        second: second as u8,
        third,
        is_dotted: separator == b'.' && third.is_some(),
    };
    let date = Date {
        days: DateOrder::ALL.into_iter().find_map(|order| numeric.days(order))?,
        missing: if third.is_some() {
            Missing::Nothing
        } else {
            Missing::Year
        },
        numeric: Some(numeric),
        is_compact: false,
        can_stand_alone: third.is_some_and(|year| year > 99),
    };
    Some((date, end))
}

fn month_first(b: &[u8]) -> Option<(Date, usize)> {
    let (month, i) = month_name(b, 0)?;
    let (day, end) = day_of_month(b, i)?;
    let next = end + 1 + usize::from(at(b, end) == b',' && at(b, end + 1) == b' ');
    match digits(b, next) {
        (year, 4) if is_year(year) => Some((Date::new(Some(year), month, day)?, next + 4)),
        _ => Some((Date::new(None, month, day)?, end)),
    }
}

fn without_weekday(b: &[u8]) -> Option<(Date, usize)> {
    let compact = |year, value: i64, end| {
        let mut date = Date::new(Some(year), value / 100 % 100, value % 100)?;
        (date.is_compact, date.can_stand_alone) = (true, false);
        Some((date, end))
    };
    match digits(b, 0) {
        (_, 0) => month_first(b),
        (_, 1 | 2) => short_first(b),
        (year, 4) if is_year(year) => year_first(b, year),
        (value, 6) => compact(full_year(value / 10_000), value, 6),
        (value, 8) if (1970..2100).contains(&(value / 10_000)) => compact(value / 10_000, value, 8),
        _ => None,
    }
}

/// Parses the date at the start of `b`. Returns it and its length.
#[inline]
pub(super) fn parse(b: &[u8]) -> Option<(Date, usize)> {
    let start = [at(b, 0) | 0x20, at(b, 1) | 0x20, at(b, 2) | 0x20];
    if matches!(&start, b"mon" | b"tue" | b"wed" | b"thu" | b"fri" | b"sat" | b"sun")
        && let (name, end) = word(b, 0)
        && is_prefix_of_any(name, &WEEKDAYS)
    {
        let start = end + b[end..].iter().take(3).take_while(|c| matches!(c, b' ' | b',')).count();
        return without_weekday(&b[start..]).map(|(date, end)| (date, start + end));
    }
    without_weekday(b)
}
