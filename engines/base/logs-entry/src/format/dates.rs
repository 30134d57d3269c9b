//! Infers from a sample what a source's timestamps leave ambiguous, and warns about the rest.

use super::{Family, Profile, Quick, SampleLine, record};
use crate::resolve::Resolver;
use crate::settings::SourceSettings;
use crate::stamp::{self, DAY, DateOrder, Missing, SECOND, Stamp, Zone, civil};

/// A last entry within this many seconds of the file's last change confirms an order.
const MAX_CHANGE_DELAY: i64 = 2 * DAY;
/// The number of characters of a line that a warning quotes.
const MAX_QUOTE_CHARS: usize = 32;

/// The order of a source's entries by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryOrder {
    /// No entry is older than the one before it.
    OldestFirst,
    /// Nearly every change of the time is a step back.
    NewestFirst,
    /// Some are.
    Mixed,
}

fn entry_order(times: &[i64]) -> EntryOrder {
    let backward = times.windows(2).filter(|pair| pair[1] < pair[0]).count();
    let forward = times.windows(2).filter(|pair| pair[1] > pair[0]).count();
    match backward {
        0 => EntryOrder::OldestFirst,
        // One late line does not reverse a log. An export of several streams steps forward once for each.
        2.. if forward * 4 <= backward => EntryOrder::NewestFirst,
        _ => EntryOrder::Mixed,
    }
}

pub(super) fn quote(text: &[u8]) -> String {
    let text = crate::decode::text(text);
    let start: String = text.chars().take(MAX_QUOTE_CHARS).collect();
    format!("`{start}{}`", if start.len() < text.len() { "…" } else { "" })
}

/// Quotes a line from its numeric date on, which may be in any column.
fn quote_date(stamp: &Stamp, line: &[u8]) -> String {
    let is_date =
        |start: &usize| stamp::parse(&line[*start..]).is_some_and(|(found, _)| found.numeric == stamp.numeric);
    quote(&line[(0..line.len()).find(is_date).unwrap_or(0)..])
}

/// Returns the order of numeric dates, and a warning if they do not determine it.
fn date_order(
    dates: &[(Stamp, &[u8])],
    given: Option<DateOrder>,
    reading: &SourceSettings,
    modified: i64,
) -> (DateOrder, Option<String>) {
    let invalid = |order| {
        dates
            .iter()
            .filter(move |(stamp, _)| stamp.numeric.is_some_and(|date| date.days(order).is_none()))
    };
    let mut orders: Vec<DateOrder> = DateOrder::ALL
        .into_iter()
        .filter(|order| given.is_none_or(|given| given == *order))
        .collect();
    orders.sort_by_key(|order| invalid(*order).count());
    if let Some((stamp, line)) = invalid(orders[0]).next() {
        let order = orders[0].as_str();
        return (
            orders[0],
            Some(format!(
                "dates are read in the order {order}, but the date in {} is not in that order",
                quote_date(stamp, line)
            )),
        );
    }
    orders.retain(|order| invalid(*order).next().is_none());
    let seconds = |order| {
        let mut resolver = Resolver::new(reading.zone.clone(), order, modified);
        dates
            .iter()
            .map(|(stamp, _)| resolver.resolve(stamp) / SECOND)
            .collect::<Vec<i64>>()
    };
    let mut readings: Vec<(DateOrder, Vec<i64>)> = orders.into_iter().map(|order| (order, seconds(order))).collect();
    readings.dedup_by(|a, b| a.1 == b.1);
    let age = |times: &[i64]| modified / SECOND - times.last().copied().unwrap_or(0);
    let is_dotted = dates
        .iter()
        .all(|(stamp, _)| stamp.numeric.is_some_and(|date| date.is_dotted));
    let mut confirmed = readings
        .iter()
        .filter(|(_, times)| age(times).abs() <= MAX_CHANGE_DELAY);
    match (&readings[..], confirmed.next(), confirmed.next()) {
        ([(order, _)], ..) | (_, Some((order, _)), None) => return (*order, None),
        _ if is_dotted && readings.iter().any(|(order, _)| *order == DateOrder::DayFirst) => {
            return (DateOrder::DayFirst, None);
        }
        _ => {}
    }
    // The guess is the reading that is not in the future, has the shortest jumps between lines, and is the most recent.
    let jumps = |times: &[i64]| {
        times
            .windows(2)
            .map(|pair| (pair[1] - pair[0]).abs() / DAY)
            .sum::<i64>()
    };
    readings.sort_by_key(|(_, times)| {
        (
            age(times) < -MAX_CHANGE_DELAY,
            jumps(times),
            age(times).abs() / (366 * DAY),
        )
    });
    let order = readings[0].0;
    let warning = dates.first().map(|(stamp, line)| {
        let (year, month, day) = civil(stamp.seconds(order).div_euclid(DAY));
        let year = if stamp.missing == Missing::Year { String::new() } else { format!("{year}-") };
        format!(
            "the date in {} is ambiguous and is read as {year}{month:02}-{day:02}: set the date order (--date-order dmy, mdy or ymd)",
            quote_date(stamp, line)
        )
    });
    (order, warning)
}

/// Sets the profile's date order and what its timestamps leave out, and adds warnings. Each line comes with the
/// result of [`Profile::find`].
pub(super) fn settle<'a>(
    profile: &mut Profile,
    lines: impl Iterator<Item = (&'a SampleLine<'a>, Option<(u8, Quick)>)>,
    reading: &SourceSettings,
    modified: i64,
) {
    let mut stamps: Vec<(Stamp, &[u8])> = Vec::new();
    let mut unreadable = None;
    for (line, found) in lines {
        let last_resort = || {
            Some((
                profile.tried as u8,
                profile.formats[profile.tried].quick(line.text, line.following)?,
            ))
        };
        let Some((number, quick)) = found.or_else(last_resort) else {
            continue;
        };
        match (quick.stamp, &profile.formats[usize::from(number)].0.family) {
            (Some(stamp), _) => stamps.push((stamp, line.text)),
            _ if unreadable.is_some() => {}
            (None, Family::Json(keys)) => unreadable = record::time_text(line.text, keys).map(quote),
            (None, Family::User(pattern)) => {
                unreadable = pattern.time_text(line.text).map(|text| quote(text.as_bytes()))
            }
            (None, _) => {}
        }
    }
    profile
        .warnings
        .extend(unreadable.map(|text| format!("cannot read the time {text}: define a format with a time_format")));
    profile.missing = stamps.iter().map(|(stamp, _)| stamp.missing).max();

    let mut resolver = Resolver::new(reading.zone.clone(), DateOrder::default(), modified);
    let zone_warning = stamps.iter().find_map(|(stamp, line)| match stamp.zone {
        Zone::Abbreviated(name) if name.is_ambiguous() && !resolver.is_local(name, stamp.secs) => {
            let offset = jiff::tz::Offset::from_seconds(name.offset()).ok()?;
            Some(format!(
                "the zone {} is ambiguous and is read as UTC{offset}: set the time zone (--timezone)",
                name.as_str()
            ))
        }
        Zone::Unknown if !reading.has_explicit_zone => Some(format!(
            "the zone in {} is unknown and is read as local time: set the time zone (--timezone)",
            quote(line)
        )),
        _ => None,
    });
    profile.warnings.extend(zone_warning);

    let zoned = stamps.iter().filter(|(stamp, _)| stamp.zone != Zone::Unstated).count();
    profile.has_zone = (!stamps.is_empty()).then_some(zoned * 2 > stamps.len());

    let mut numeric = stamps.clone();
    numeric.retain(|(stamp, _)| stamp.numeric.is_some());
    let fixed = match profile.names[0].as_str() {
        "spark" => Some(DateOrder::YearFirst),
        "logcat" => Some(DateOrder::MonthFirst),
        _ => None,
    };
    let (order, warning) = date_order(&numeric, reading.date_order.or(fixed), reading, modified);
    profile.date_order = order;
    profile.warnings.extend(warning);

    let mut resolver = Resolver::new(reading.zone.clone(), order, modified);
    profile.order = entry_order(&Vec::from_iter(stamps.iter().map(|(stamp, _)| resolver.resolve(stamp))));
}
