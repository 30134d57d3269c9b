//! Separates a line's message from what `dmesg`, syslog, the journal or a console put before it.

use std::time::Duration;

use jiff::civil::{Date, DateTime, Time};
use qd_core::{TimeContext, Timestamp};
use serde_json::Value;

use crate::{KmsgRecord, Line};

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
const LEVELS: [&str; 8] = ["emerg", "alert", "crit", "err", "warn", "notice", "info", "debug"];
/// The longest line that continuation records are joined into.
const MAX_JOINED_BYTES: usize = 8192;

/// A parser for the lines of a kernel log. Each line's form is detected on its own, so forms may be mixed.
#[derive(Debug)]
pub struct LineParser {
    now: TimeContext,
    /// The previous line without its text, for the further lines of a multi-line message.
    previous: Line,
    /// The last `/dev/kmsg` record, which continuation and dictionary lines may still extend.
    record: Option<KmsgRecord>,
}

impl LineParser {
    /// Creates a parser. Times without a zone are in that of `now`, and dates without a year are in its past.
    pub fn new(now: TimeContext) -> LineParser {
        LineParser {
            now,
            previous: Line::default(),
            record: None,
        }
    }

    pub(super) fn set_now(&mut self, at: Timestamp) {
        self.now.at = at;
    }

    /// Parses a line without its terminator, and calls `emit` for each line that is then complete.
    pub fn push(&mut self, raw: &str, emit: &mut dyn FnMut(Line)) {
        if let Some(record) = KmsgRecord::parse(raw) {
            return self.push_record(record, emit);
        }
        let property = raw.strip_prefix(' ').and_then(|rest| rest.split_once('='));
        if let Some((record, (key, value))) = self.record.as_mut().zip(property)
            && record.properties.len() < 8
        {
            return record.properties.push((key.to_owned(), value.to_owned()));
        }
        self.flush(emit);
        if let Some(line) = parse_journal_json(raw) {
            return emit_each(line, emit);
        }
        let mut line = Line::from_text("");
        // Pasted lines are often indented, or quoted as in a mail.
        let unquoted = raw.trim_start_matches([' ', '\t', '>', '|']);
        let mut text = self.strip_prefix(unquoted, &mut line);
        if text.len() == unquoted.len() {
            text = raw
                .trim_start_matches('>')
                .strip_prefix(' ')
                .filter(|_| raw.starts_with('>'))
                .unwrap_or(raw);
            let stamp = raw
                .match_indices('[')
                .find(|(index, _)| starts_with_uptime(&raw[*index..]));
            if let Some((index, _)) = stamp {
                // On a console a message can follow a prompt on its line.
                text = self.strip_prefix(&raw[index..], &mut line);
                if raw[..index].contains(|c: char| !c.is_whitespace() && !">|\"".contains(c)) {
                    let mut prompt = Line::from_text(raw[..index].trim_end());
                    prompt.is_from_kernel = false;
                    emit(prompt);
                    return self.push(&raw[index..], emit);
                }
            } else if raw.starts_with([' ', '\t']) && !self.previous.prefix.is_empty() {
                // dmesg and journalctl indent the further lines of a message to the width of the prefix.
                let indent = raw.len() - raw.trim_start_matches(' ').len();
                line = self.previous.clone();
                text = &raw[if indent >= line.prefix.len() {
                    line.prefix.len()
                } else {
                    0
                }..];
            }
        }
        let is_continued = raw.starts_with(' ') && !line.prefix.is_empty();
        raw[..raw.len() - text.len()].clone_into(&mut line.prefix);
        if !is_continued {
            self.previous = line.clone();
        }
        line.text = text.trim_end().to_owned();
        if line.host.is_some() {
            // rsyslog writes control characters in octal.
            line.text = line.text.replace("#011", "\t").replace("#012", "\n");
        }
        emit_each(line, emit);
    }

    /// Takes a record of `/dev/kmsg`. It is emitted with the next one, or by [`LineParser::flush`].
    pub fn push_record(&mut self, record: KmsgRecord, emit: &mut dyn FnMut(Line)) {
        match &mut self.record {
            Some(start) if record.is_continuation && start.text.len() < MAX_JOINED_BYTES => start.text += &record.text,
            _ => {
                self.flush(emit);
                self.record = Some(record);
            }
        }
    }

    /// Emits a record that was held back.
    pub fn flush(&mut self, emit: &mut dyn FnMut(Line)) {
        let Some(record) = self.record.take() else { return };
        let line = Line {
            prefix: uptime_prefix(record.uptime),
            level: Some(record.level),
            uptime: Some(record.uptime),
            time: Some(record.time).filter(|time| time.0 != 0),
            is_from_kernel: record.is_from_kernel(),
            caller: record.caller,
            host: None,
            properties: record.properties,
            text: record.text,
        };
        emit_each(line, emit);
    }

    /// Fills in what the prefix gives, and returns the message.
    fn strip_prefix<'a>(&self, raw: &'a str, line: &mut Line) -> &'a str {
        let mut rest = strip_priority(raw, line).unwrap_or(raw);
        // `grep` puts the file's name first.
        let after_file = rest.split_once(':').filter(|(file, _)| !file.contains(' '));
        let dated = after_file
            .and_then(|(_, after)| self.parse_time(after))
            .filter(|(time, _)| time.is_some());
        if let Some((time, after)) = dated.or_else(|| self.parse_time(rest)) {
            line.time = time;
            // `dmesg --time-format iso` has a comma before the fraction, and names no machine.
            let is_dmesg = rest.get(19..20) == Some(",");
            rest = if is_dmesg {
                after
            } else {
                strip_origin(after, line).unwrap_or(after)
            };
        }
        if !line.is_from_kernel && line.host.is_some() {
            return rest;
        }
        rest = strip_undated_origin(rest, line);
        if let Some((_, after)) = split_bracket(rest).filter(|(stamp, _)| self.read_stamp(stamp, line)) {
            // `journalctl -o short-monotonic` names the machine after the time since boot.
            rest = strip_undated_origin(after, line);
        }
        let is_caller = |id: &str| {
            id.strip_prefix(['T', 'C'])
                .is_some_and(|number| number.parse::<u32>().is_ok())
        };
        if let Some((caller, after)) = split_bracket(rest).filter(|(id, _)| is_caller(id)) {
            line.caller = Some(caller.to_owned());
            rest = after;
        }
        rest
    }

    /// Reads the text in `dmesg`'s brackets: `12.345678`, `Sat Dec 26 11:01:18 2026`, `Dec26 11:01` or `+0.000123`.
    fn read_stamp(&self, stamp: &str, line: &mut Line) -> bool {
        let words = Vec::from_iter(stamp.split_whitespace());
        match words[..] {
            [delta] if delta.strip_prefix('+').and_then(parse_seconds).is_some() => true,
            [seconds, ..] if parse_seconds(seconds).is_some() && (words.len() == 1 || stamp.ends_with('>')) => {
                line.uptime = parse_seconds(seconds);
                true
            }
            // The names of days and months depend on the locale. Only English ones give a time.
            [_, month, day, time, year, ..] if time.len() == 8 && time.parse::<Time>().is_ok() => {
                line.time = year
                    .parse()
                    .ok()
                    .and_then(|year| self.local_time(year, month, day, time));
                true
            }
            [day, time] => {
                let has_day = day.ends_with(|c: char| c.is_ascii_digit()) && day.starts_with(char::is_alphabetic);
                has_day && time.len() == 5 && time.contains(':') && time.parse::<Time>().is_ok()
            }
            _ => false,
        }
    }

    /// Parses a leading date and time in the forms of syslog, `journalctl` and `dmesg --time-format iso`.
    fn parse_time<'a>(&self, text: &'a str) -> Option<(Option<Timestamp>, &'a str)> {
        let (first, rest) = split_word(text).filter(|_| !text.starts_with([' ', '[']))?;
        if first.len() >= 19 && first.as_bytes()[10] == b'T' {
            let zoned = first.parse::<jiff::Timestamp>().ok().and_then(to_timestamp);
            return Some((Some(zoned.or_else(|| self.in_zone(first.parse().ok()?))?), rest));
        }
        if let Some(seconds) = parse_seconds(first).filter(|seconds| seconds.as_secs() > 1_000_000_000) {
            return Some((Some(Timestamp(0).after(seconds)), rest));
        }
        let (second, rest) = split_word(rest)?;
        if second.get(2..3) == Some(":") {
            return Some((
                self.in_zone(first.parse::<Date>().ok()?.to_datetime(second.parse().ok()?)),
                rest,
            ));
        }
        let (time, rest) = split_word(rest).filter(|(time, _)| time.get(2..3) == Some(":"))?;
        let clock: Time = time.parse().ok()?;
        if let Ok(date) = second.parse::<Date>() {
            // `Sat 2026-12-26 11:01:18 UTC`. Other abbreviations of zones are ambiguous, and taken as the local one.
            let (zone, rest) = split_word(rest)?;
            let zone = if zone == "UTC" {
                &jiff::tz::TimeZone::UTC
            } else {
                &self.now.zone
            };
            return Some((
                zone.to_timestamp(date.to_datetime(clock)).ok().and_then(to_timestamp),
                rest,
            ));
        }
        second.parse::<u8>().ok()?;
        let latest = self.now.at.after(Duration::from_hours(24));
        let year = self
            .now
            .zone
            .to_datetime(jiff::Timestamp::from_nanosecond(latest.0.into()).ok()?)
            .year();
        // Four years back there is a 29 February.
        let mut times = (year - 4..=year)
            .rev()
            .filter_map(|year| self.local_time(year, first, second, time));
        Some((times.find(|time| *time <= latest), rest))
    }

    fn local_time(&self, year: i16, month: &str, day: &str, time: &str) -> Option<Timestamp> {
        let (month, _) = (1..).zip(MONTHS).find(|(_, name)| *name == month)?;
        self.in_zone(
            Date::new(year, month, day.parse().ok()?)
                .ok()?
                .to_datetime(time.parse().ok()?),
        )
    }

    fn in_zone(&self, time: DateTime) -> Option<Timestamp> {
        to_timestamp(self.now.zone.to_timestamp(time).ok()?)
    }
}

/// Emits one line for each line of a message.
fn emit_each(mut line: Line, emit: &mut dyn FnMut(Line)) {
    if !line.text.contains('\n') {
        return emit(line);
    }
    for part in std::mem::take(&mut line.text).trim_end().split('\n') {
        emit(Line {
            text: part.to_owned(),
            ..line.clone()
        });
    }
}

fn to_timestamp(time: jiff::Timestamp) -> Option<Timestamp> {
    time.as_nanosecond().try_into().ok().map(Timestamp)
}

fn uptime_prefix(uptime: Duration) -> String {
    format!("[{:5}.{:06}] ", uptime.as_secs(), uptime.subsec_micros())
}

/// Splits off the first word and one space, so that the indentation of a message survives.
fn split_word(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches(' ');
    (!text.is_empty()).then(|| text.split_once(' ').unwrap_or((text, "")))
}

fn split_bracket(text: &str) -> Option<(&str, &str)> {
    let (inside, rest) = text.strip_prefix('[')?.split_once(']')?;
    Some((inside.trim(), rest.strip_prefix(' ').unwrap_or(rest)))
}

fn parse_seconds(text: &str) -> Option<Duration> {
    let (whole, fraction) = text.split_once('.')?;
    let scale = 10_u32.pow(9_u32.checked_sub(fraction.len().try_into().ok()?)?);
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    is_digits.then_some(Duration::new(
        whole.parse().ok()?,
        fraction.parse::<u32>().ok()? * scale,
    ))
}

fn starts_with_uptime(text: &str) -> bool {
    // No stamp is longer, and the limit keeps a line of brackets from taking quadratic time.
    let head = &text[..text.floor_char_boundary(24)];
    split_bracket(head).is_some_and(|(stamp, _)| {
        parse_seconds(stamp).is_some() && stamp.split_once('.').is_some_and(|(_, fraction)| fraction.len() == 6)
    })
}

/// Strips `<6>`, or `kern  :info  : ` as `dmesg -x` prints it.
fn strip_priority<'a>(text: &'a str, line: &mut Line) -> Option<&'a str> {
    if let Some(rest) = text.strip_prefix('<') {
        let (priority, rest) = rest.split_once('>')?;
        let priority: u8 = priority.parse().ok()?;
        (line.level, line.is_from_kernel) = (Some(priority & 7), priority < 8);
        return Some(rest);
    }
    let (facility, rest) = text
        .split_once(':')
        .filter(|(facility, _)| (6..=8).contains(&facility.len()))?;
    let (level, rest) = rest.split_once(':').filter(|(level, _)| level.len() == 6)?;
    let (level, _) = (0..).zip(LEVELS).find(|(_, name)| *name == level.trim_end())?;
    (line.level, line.is_from_kernel) = (Some(level), facility.trim_end() == "kern");
    Some(rest.strip_prefix(' ').unwrap_or(rest))
}

/// Strips `HOST kernel: `. Another program's line keeps its name: `sshd[12]: …`.
fn strip_origin<'a>(text: &'a str, line: &mut Line) -> Option<&'a str> {
    let (host, rest) = split_word(text).filter(|_| !text.starts_with([' ', '[']))?;
    if host == "kernel:" {
        line.host = Some(String::new());
        return Some(rest);
    }
    let (mut tag, mut message) = split_word(rest)?;
    // BusyBox puts `kern.warn` before the program's name.
    if let Some(level) = tag.strip_prefix("kern.") {
        line.level = (0..)
            .zip(LEVELS)
            .find(|(_, name)| *name == level)
            .map(|(level, _)| level);
        (tag, message) = split_word(message)?;
    }
    if tag == "kernel:" {
        line.host = Some(host.to_owned());
        return Some(message);
    }
    if tag.ends_with(':') && !host.ends_with(':') {
        (line.host, line.is_from_kernel) = (Some(host.to_owned()), false);
        return Some(rest);
    }
    None
}

/// Strips `kernel: ` or `HOST kernel: `, unless the line's origin is already known.
fn strip_undated_origin<'a>(text: &'a str, line: &mut Line) -> &'a str {
    if line.host.is_some() || !text.split(' ').take(2).any(|word| word == "kernel:") {
        return text;
    }
    strip_origin(text, line).unwrap_or(text)
}

/// Parses a line of `journalctl -o json`.
fn parse_journal_json(raw: &str) -> Option<Line> {
    let object: Value = serde_json::from_str(Some(raw).filter(|raw| raw.starts_with('{'))?).ok()?;
    let text = match object.get("MESSAGE")? {
        Value::Array(bytes) => {
            let bytes = Vec::from_iter(bytes.iter().filter_map(|byte| u8::try_from(byte.as_u64()?).ok()));
            String::from_utf8_lossy(&bytes).into_owned()
        }
        other => other.as_str()?.to_owned(),
    };
    let number = |key: &str| object[key].as_str()?.parse::<u64>().ok();
    let uptime = number("_SOURCE_MONOTONIC_TIMESTAMP").or_else(|| number("__MONOTONIC_TIMESTAMP"));
    let uptime = uptime.map(Duration::from_micros);
    Some(Line {
        prefix: uptime.map(uptime_prefix).unwrap_or_default(),
        level: number("PRIORITY").map(|level| (level & 7) as u8),
        uptime,
        time: number("__REALTIME_TIMESTAMP").map(|micros| Timestamp(0).after(Duration::from_micros(micros))),
        is_from_kernel: object["_TRANSPORT"]
            .as_str()
            .is_none_or(|transport| transport == "kernel"),
        ..Line::from_text(text)
    })
}
