//! Native functions of the `Intl` sources: time zones and grapheme clusters.

use jiff::{Timestamp, tz::TimeZone};
use rquickjs::{Object, Result, convert::List, function::Func};
use unicode_segmentation::UnicodeSegmentation;

use crate::runtime::Text;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("zoneAt", Func::from(zone_at))?;
    native.set("graphemeLengths", Func::from(grapheme_lengths))
}

/// Returns a time zone's name as the database spells it, and its offset in seconds and abbreviation at a Unix time.
fn zone_at(Text(name): Text, seconds: f64) -> Option<List<(String, i32, String)>> {
    let zone = TimeZone::get(&name).ok()?;
    let info = zone.to_offset_info(Timestamp::from_second(seconds as i64).ok()?);
    let name = zone.iana_name()?.to_owned();
    Some(List((name, info.offset().seconds(), info.abbreviation().to_owned())))
}

/// Returns the length of each grapheme cluster in UTF-16 code units.
fn grapheme_lengths(Text(text): Text) -> Vec<usize> {
    Vec::from_iter(text.graphemes(true).map(|cluster| cluster.encode_utf16().count()))
}
