//! Time zones by name.

use std::path::Path;

use vrl::compiler::TimeZone;

/// Parses a name of the tz database or `local`, which is also the default. Returns `None` for an unknown name.
///
/// The local zone follows `TZ`, also on a machine without zone files.
pub fn parse(name: Option<&str>) -> Option<TimeZone> {
    match name.map_or(Some(TimeZone::Local), TimeZone::parse)? {
        TimeZone::Local => Some(built_in_local().unwrap_or(TimeZone::Local)),
        named @ TimeZone::Named(_) => Some(named),
    }
}

/// Returns the zone that `TZ` names if the machine has no file for it. chrono would fall back to UTC then.
fn built_in_local() -> Option<TimeZone> {
    let variable = std::env::var("TZ").ok()?;
    let name = variable.trim_start_matches(':');
    let has_file = Path::new("/usr/share/zoneinfo").join(name).exists();
    TimeZone::parse(name).filter(|_| !has_file)
}
