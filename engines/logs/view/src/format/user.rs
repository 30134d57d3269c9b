//! Formats that users define with a regular expression.

use regex::{Regex, RegexBuilder};

use super::level::{self, UNKNOWN};
use super::{Family, Format, Quick};
use crate::error::{Error, Result};
use crate::stamp;

/// The size limit of a compiled pattern in bytes.
const MAX_PATTERN_SIZE: usize = 4 << 20;

#[derive(Debug, Clone)]
pub(super) struct UserPattern {
    pub regex: Regex,
    /// A strptime format for the group `time`.
    time_format: Option<String>,
}

impl UserPattern {
    pub(super) fn quick(&self, line: &[u8]) -> Option<Quick> {
        let text = crate::decode::text(line);
        let groups = self.regex.captures(&text)?;
        let stamp = groups.name("time").and_then(|time| match &self.time_format {
            Some(format) => stamp::parse_with_format(time.as_str(), format),
            None => stamp::parse(time.as_str().as_bytes()).map(|(stamp, _)| stamp),
        });
        let numbers = |number| {
            if number < 8 {
                level::syslog(number)
            } else {
                level::number(number)
            }
        };
        let level = groups
            .name("level")
            .map_or(UNKNOWN, |level| level::value(level.as_str().as_bytes(), numbers));
        Some(Quick::new(stamp, level))
    }

    pub(super) fn time_text(&self, line: &[u8]) -> Option<String> {
        Some(
            self.regex
                .captures(&crate::decode::text(line))?
                .name("time")?
                .as_str()
                .to_owned(),
        )
    }
}

impl Format {
    /// Creates a format from a regular expression with the named groups `time`, `level` and `body`, each optional. Other named
    /// groups become fields. Matching takes linear time.
    pub fn user(name: &str, pattern: &str) -> Result<Format> {
        Format::user_with_time(name, pattern, None)
    }

    /// As [`Format::user`], with a strptime format for a time that is not recognised by its shape.
    pub fn user_with_time(name: &str, pattern: &str, time_format: Option<&str>) -> Result<Format> {
        let invalid = |reason: String| Error::Format {
            name: name.to_owned(),
            reason,
        };
        let regex = RegexBuilder::new(pattern).size_limit(MAX_PATTERN_SIZE).build();
        let regex = regex.map_err(|error| invalid(error.to_string()))?;
        if regex.capture_names().flatten().next().is_none() {
            return Err(invalid(
                "the pattern has no named groups, such as (?<time>…) or (?<body>…)".to_owned(),
            ));
        }
        let time_format = time_format.map(str::to_owned);
        Ok(Format::new(
            name,
            Family::User(UserPattern { regex, time_format }),
            true,
        ))
    }
}
