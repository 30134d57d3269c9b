//! Formats that users define with a regular expression, or with a web server's own directive.

use regex::{Regex, RegexBuilder};

use super::directive::Server;
use super::level::{self, Level, UNKNOWN};
use super::{Family, Format, Quick};
use crate::error::{Error, Result};
use crate::stamp;

/// The size limit of a compiled pattern in bytes.
const MAX_PATTERN_SIZE: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum PatternError {
    /// The last line of the library's message, whose other lines repeat the pattern.
    #[error("invalid regular expression: {}", .0.to_string().lines().last().unwrap_or_default().trim_start_matches("error: "))]
    Invalid(regex::Error),
    #[error("the pattern has no named groups, such as (?<user>\\w+)")]
    NoGroups,
}

/// Compiles a pattern that must have named groups.
pub(super) fn compile(pattern: &str) -> std::result::Result<Regex, PatternError> {
    let regex = RegexBuilder::new(pattern).size_limit(MAX_PATTERN_SIZE).build();
    let regex = regex.map_err(PatternError::Invalid)?;
    let has_groups = regex.capture_names().flatten().next().is_some();
    has_groups.then_some(regex).ok_or(PatternError::NoGroups)
}

fn has_named_group(pattern: &str) -> bool {
    pattern.contains("?<") || pattern.contains("?P<")
}

/// Reads a level whose scale is unknown. Small numbers are syslog's.
pub(super) fn level(text: &[u8]) -> Level {
    level::value(text, |number| {
        if number < 8 {
            level::syslog(number)
        } else {
            level::number(number)
        }
    })
}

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
        let level = groups
            .name("level")
            .map_or(UNKNOWN, |group| level(group.as_str().as_bytes()));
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

/// Compiles a format that is given in place of a name. Returns `None` for a name.
pub fn inline_format(text: &str) -> Result<Option<Format>> {
    let name = match Server::detect(text) {
        Some(server) if !has_named_group(text) => server.as_str(),
        _ if has_named_group(text) || text.contains('\\') => "regex",
        _ => return Ok(None),
    };
    Format::user(name, text).map(Some)
}

/// Returns the format that takes its columns from a source's first row.
pub fn table_format(name: &str) -> Format {
    Format::new(name, Family::Csv(Default::default()), true)
}

impl Format {
    /// Creates a format from a regular expression with the named groups `time`, `level` and `body`, each optional. Other named
    /// groups become fields. Matching takes linear time. The pattern may also be nginx's `log_format` or Apache's
    /// `LogFormat`, bare or as a whole directive.
    pub fn user(name: &str, pattern: &str) -> Result<Format> {
        Format::user_with_time(name, pattern, None)
    }

    /// As [`Format::user`], with a strptime format for a time that is not recognised by its shape.
    pub fn user_with_time(name: &str, pattern: &str, time_format: Option<&str>) -> Result<Format> {
        let invalid = |reason: String| Error::Format {
            name: name.to_owned(),
            reason,
        };
        if let Some(server) = Server::detect(pattern).filter(|_| !has_named_group(pattern)) {
            let template = server.compile(pattern).map_err(|error| invalid(error.to_string()))?;
            return Ok(Format::new(name, Family::Template(template), true));
        }
        let regex = compile(pattern).map_err(|error| invalid(error.to_string()))?;
        let time_format = time_format.map(str::to_owned);
        Ok(Format::new(
            name,
            Family::User(UserPattern { regex, time_format }),
            true,
        ))
    }
}
