//! The timestamps of fixed layout that most lines have. The general parser gives the same results, more slowly.

use super::clock::{fraction, meridiem};
use super::date::english_month;
use super::{DAY, Missing, NO_YEAR, Stamp, Zone, valid_days, zone};

#[inline]
fn two(tens: u8, ones: u8) -> Option<i64> {
    let (tens, ones) = (tens.wrapping_sub(b'0'), ones.wrapping_sub(b'0'));
    (tens.max(ones) < 10).then(|| i64::from(tens) * 10 + i64::from(ones))
}

#[inline(always)]
fn clock(b: &[u8]) -> Option<i64> {
    let [h1, h2, b':', m1, m2, b':', s1, s2] = *b else {
        return None;
    };
    let (hour, minute, second) = (two(h1, h2)?, two(m1, m2)?, two(s1, s2)?);
    (hour < 24 && minute < 60 && second < 60).then_some(hour * 3600 + minute * 60 + second)
}

/// Parses `04/Mar/2026:15:00:00 +0000` before a `]`.
#[inline]
fn access_log(b: &[u8]) -> Option<(Stamp, usize)> {
    let b: &[u8; 27] = b.first_chunk()?;
    let [b'/', b'/', b':', b' ', sign @ (b'+' | b'-'), b']'] = [b[2], b[6], b[11], b[20], b[21], b[26]] else {
        return None;
    };
    let year = two(b[7], b[8]).filter(|century| (19..22).contains(century))? * 100 + two(b[9], b[10])?;
    let day = valid_days(year, english_month(&b[3..6])?, two(b[0], b[1])?)?;
    let mut stamp = Stamp::utc(day * DAY + clock(&b[12..20])?, 0);
    stamp.zone = offset(sign, [b[22], b[23], b[24], b[25]])?;
    Some((stamp, 26))
}

/// Parses `Mar  4 15:00:00` before a host name that cannot be taken for a zone, a year or AM or PM.
#[inline]
fn syslog(b: &[u8]) -> Option<(Stamp, usize)> {
    let b: &[u8; 18] = b.first_chunk()?;
    if [b[3], b[6], b[15]] != *b"   " || !b[16].is_ascii_lowercase() || matches!(b[17], b'm' | b'M' | b'.') {
        return None;
    }
    let day = valid_days(
        NO_YEAR,
        english_month(&b[..3])?,
        two(if b[4] == b' ' { b'0' } else { b[4] }, b[5])?,
    )?;
    let mut stamp = Stamp::utc(day * DAY + clock(&b[7..15])?, 0);
    (stamp.zone, stamp.missing) = (Zone::Unstated, Missing::Year);
    Some((stamp, 15))
}

/// Parses `+01:00` or `+0100`, after its sign, as seconds east of UTC.
#[inline(always)]
fn offset(sign: u8, [h1, h2, m1, m2]: [u8; 4]) -> Option<Zone> {
    let hours = two(h1, h2).filter(|hours| *hours <= 18)?;
    let minutes = two(m1, m2).filter(|minutes| *minutes < 60)?;
    let seconds = (hours * 3600 + minutes * 60) as i32;
    Some(Zone::Offset(if sign == b'-' { -seconds } else { seconds }))
}

/// Parses `2026-03-04T15:00:00` or `2026-03-04 15:00:00`, with any fraction and zone.
#[inline]
fn iso_8601(b: &[u8]) -> Option<(Stamp, usize)> {
    let (head, rest) = b.split_first_chunk::<19>()?;
    let [b'-', b'-', b'T' | b' '] = [head[4], head[7], head[10]] else {
        return None;
    };
    if matches!(rest, [b'0'..=b'9' | b':', ..]) {
        return None;
    }
    let year = two(head[0], head[1]).filter(|century| (19..22).contains(century))? * 100 + two(head[2], head[3])?;
    let day = valid_days(year, two(head[5], head[6])?, two(head[8], head[9])?)?;
    let (nanos, clock_end) = fraction(b, head.len());
    let mut stamp = Stamp::utc(day * DAY + clock(&head[11..])?, nanos);
    let end;
    (stamp.zone, end) = match b[clock_end..] {
        [b'Z'] | [b'Z', b'"' | b' ', ..] => (Zone::Offset(0), clock_end + 1),
        [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2, b'"', ..] => (offset(sign, [h1, h2, m1, m2])?, clock_end + 6),
        _ if meridiem(b, clock_end).is_some() => return None,
        _ => zone::parse(b, clock_end, stamp.secs),
    };
    Some((stamp, end))
}

#[inline]
pub(super) fn parse(b: &[u8]) -> Option<(Stamp, usize)> {
    iso_8601(b).or_else(|| access_log(b)).or_else(|| syslog(b))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_general_parser_agrees(
            text in r"[0-3][0-9]/(Feb|mar)/[12][019]2[46]:[0-2][0-9]:[0-6]0:[0-6]0 [-+][01][09][06]0\]|(Feb|Mar) [ 0-3][0-9] [0-2][0-9]:00:[0-6]0 [apzU2][m.a] "
        ) {
            if let Some(found) = super::parse(text.as_bytes()) {
                prop_assert_eq!(Some(found), super::super::date_first(text.as_bytes()));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]
        #[test]
        fn the_general_parser_agrees_on_iso_8601(
            text in r"(20|19|11)2[46]-(0[023]|12)-[0-3][019][T ][0-2][04]:00:[056]0([.,:]?[019]{0,11})?( ?(Z|PM|am|CET|INFO|[-+][01][089]:?[036]0))?(\x22| | UTC|\.1|x)?"
        ) {
            if let Some(found) = super::iso_8601(text.as_bytes()) {
                prop_assert_eq!(Some(found), super::super::date_first(text.as_bytes()));
            }
        }
    }
}
