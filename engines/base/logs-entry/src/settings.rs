//! Settings for a source whose format, zone, date order or encoding cannot be detected.

use encoding_rs::Encoding;
use jiff::tz::TimeZone;

use crate::format::Format;
use crate::stamp::DateOrder;

/// One source's settings, after all rules are applied.
#[derive(Debug, Clone)]
pub struct SourceSettings {
    /// The zone of times that name none.
    pub zone: TimeZone,
    /// Whether the user chose `zone`.
    pub has_explicit_zone: bool,
    /// The order of numeric dates, if one was chosen.
    pub date_order: Option<DateOrder>,
    /// The encoding, if one was chosen.
    pub encoding: Option<&'static Encoding>,
    /// The only format, if one was chosen.
    pub format: Option<Format>,
    /// The user's formats.
    pub formats: Vec<Format>,
}

impl Default for SourceSettings {
    /// The system's zone, and nothing chosen.
    fn default() -> Self {
        SourceSettings {
            zone: TimeZone::system(),
            has_explicit_zone: false,
            date_order: None,
            encoding: None,
            format: None,
            formats: Vec::new(),
        }
    }
}
