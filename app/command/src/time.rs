//! The `--since` and `--until` flags. They mean the same as `since:` and `until:` in a filter.

use std::ffi::OsStr;

use clap::{Arg, Args, Command, builder::TypedValueParser, error::ErrorKind};
use qd_core::{TimeSpec, Timestamp, UnitError};

use crate::{Failure, filter};

/// A bare number with this many digits is a Unix time, as in `docker logs`. A shorter one lacks its unit.
const MIN_UNIX_TIME_DIGITS: usize = 9;

/// A time that a user gave to a flag.
#[derive(Debug, Clone)]
pub struct TimeArg {
    /// The time in the filter language.
    text: String,
    spec: TimeSpec,
}

impl TimeArg {
    /// Parses a time of the filter language, or one such as journalctl's `2 hours ago`.
    pub fn parse(typed: &str) -> Result<Self, UnitError> {
        let text = to_filter_syntax(typed.trim());
        TimeSpec::parse(&text, &filter::now()).map(|spec| Self { text, spec })
    }

    /// Returns the timestamp. A duration counts back from `now`.
    pub fn resolve(&self, now: Timestamp) -> Timestamp {
        self.spec.start(now)
    }
}

fn to_filter_syntax(text: &str) -> String {
    let amount = text.strip_suffix(" ago").unwrap_or(text);
    let unit = amount.trim_start_matches(|c: char| c.is_ascii_digit() || c == '-');
    let number = &amount[..amount.len() - unit.len()];
    let (factor, unit) = match unit.trim_start() {
        "s" | "sec" | "secs" | "second" | "seconds" => (1, 's'),
        "m" | "min" | "mins" | "minute" | "minutes" => (1, 'm'),
        "h" | "hr" | "hrs" | "hour" | "hours" => (1, 'h'),
        "d" | "day" | "days" => (1, 'd'),
        "w" | "week" | "weeks" => (7, 'd'),
        "" if number.len() >= MIN_UNIX_TIME_DIGITS && !number.contains('-') => return format!("@{number}"),
        // A space between a date and a time would end a filter's term.
        _ => return amount.replacen(' ', "T", 1),
    };
    match number.parse::<i32>() {
        Ok(count) => format!("{}{unit}", i64::from(count).abs() * factor),
        Err(_) => text.to_owned(),
    }
}

/// The parser of every flag that takes a [`TimeArg`].
#[derive(Debug, Clone, Copy)]
pub struct TimeParser;

impl TypedValueParser for TimeParser {
    type Value = TimeArg;

    fn parse_ref(&self, _: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<TimeArg, clap::Error> {
        let text = value.to_string_lossy();
        TimeArg::parse(&text).map_err(|error| {
            let (flag, text) = (
                arg.and_then(Arg::get_long).unwrap_or("time"),
                qd_os::text::escape_line(&text),
            );
            let message = format!("invalid --{flag} `{text}`: {}\n", error.message);
            clap::Error::raw(ErrorKind::ValueValidation, message)
        })
    }
}

/// The flags that limit a time range.
#[derive(Debug, Clone, Default, Args)]
pub struct TimeArgs {
    /// Start at this time, such as 15m (ago), "2 hours ago", yesterday, 12:30 or 2026-11-23T12:30
    #[arg(long, value_name = "TIME", value_parser = TimeParser, allow_hyphen_values = true)]
    pub since: Option<TimeArg>,
    /// End at this time, such as 5m (ago), 12:45 or 2026-11-23T12:45
    #[arg(long, value_name = "TIME", value_parser = TimeParser, allow_hyphen_values = true)]
    pub until: Option<TimeArg>,
}

/// An inclusive range of time. A missing bound is open.
#[derive(Debug, Clone, Copy)]
pub struct TimeRange {
    /// The first timestamp.
    pub since: Option<Timestamp>,
    /// The last timestamp.
    pub until: Option<Timestamp>,
}

impl TimeRange {
    /// Returns whether a timestamp is in the range.
    pub fn contains(self, time: Timestamp) -> bool {
        self.since.is_none_or(|since| since <= time) && self.until.is_none_or(|until| time <= until)
    }
}

impl TimeArgs {
    /// Returns whether either flag is given.
    pub fn is_set(&self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    /// Adds the flags that were given before the subcommand.
    pub fn or(&self, outer: &Self) -> Self {
        Self {
            since: self.since.clone().or_else(|| outer.since.clone()),
            until: self.until.clone().or_else(|| outer.until.clone()),
        }
    }

    /// Returns the bounds. Fails if they are reversed, so that an empty result is not taken for an answer.
    pub fn range(&self, now: Timestamp) -> Result<TimeRange, Failure> {
        let [since, until] = [&self.since, &self.until].map(|time| Some(time.as_ref()?.resolve(now)));
        match (since, until) {
            (Some(since), Some(until)) if since > until => Err(Failure::usage(format!(
                "invalid time range: --since ({since}) is after --until ({until})"
            ))),
            _ => Ok(TimeRange { since, until }),
        }
    }

    /// Returns the flags as the text of a filter, or `None` if there are none.
    pub fn to_filter(&self) -> Result<Option<String>, Failure> {
        self.range(filter::now().at)?;
        let terms = [("since", &self.since), ("until", &self.until)]
            .into_iter()
            .filter_map(|(name, time)| Some(format!("{name}:{}", time.as_ref()?.text)));
        Ok(self.is_set().then(|| Vec::from_iter(terms).join(" ")))
    }
}

/// Converts seconds since the Unix epoch.
pub fn from_unix_seconds(seconds: u64) -> Timestamp {
    Timestamp(0).after(std::time::Duration::from_secs(seconds))
}
