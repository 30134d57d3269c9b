//! Separates a line's message from what `dmesg`, syslog, the journal or a console put before it.

use std::time::Duration;

use jiff::civil::{Date, DateTime, Time};
use qd_core::{TimeContext, Timestamp};
use qd_logs_source::journal::field_text;
use serde_json::Value;

use crate::{KmsgRecord, Line};

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
const LEVELS: [&str; 8] = ["emerg", "alert", "crit", "err", "warn", "notice", "info", "debug"];
/// The longest line that continuation records are joined into.
const MAX_JOINED_BYTES: usize = 8192;
/// The number of colons and dashes in what `grep` puts before a line.
const MAX_LABEL_PARTS: usize = 8;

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
        if let Some(mut line) = parse_json(raw) {
            if line.uptime.is_none() && line.is_from_kernel {
                let whole = std::mem::take(&mut line.text);
                line.text = self.strip_prefix(&whole, &mut line).to_owned();
                whole[..whole.len() - line.text.len()].clone_into(&mut line.prefix);
            }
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
        let rest = self.strip_standard_prefix(raw, line);
        if line.host.is_some() || line.uptime.is_some() || !line.is_from_kernel {
            return rest;
        }
        let (prefix, _) = raw.split_at(raw.len() - rest.len());
        if let Some(inner) = rest.strip_prefix("stdout F ").or(rest.strip_prefix("stderr F ")) {
            return self.strip_standard_prefix(inner, line);
        }
        if prefix.is_empty()
            && let Some(message) = self.strip_label(raw, line)
        {
            return message;
        }
        // In any other layout of syslog, a clock and the tag `kernel` precede the message.
        let is_dmesg = prefix.contains([']', ',']);
        let tagged = raw.split_once(" kernel: ").filter(|(header, _)| {
            let has_clock = header
                .as_bytes()
                .windows(4)
                .any(|w| matches!(w, [b':', b'0'..=b'5', b'0'..=b'9', b':']));
            !is_dmesg && has_clock && !header.contains(": ") && !header.ends_with(':')
        });
        tagged.map_or(rest, |(_, message)| {
            line.host = Some(String::new());
            self.strip_stamps(message, line)
        })
    }

    /// Strips the name that pdsh, talosctl, kubectl, Compose or `grep` put before a standard prefix, and that prefix.
    fn strip_label<'a>(&self, raw: &'a str, line: &mut Line) -> Option<&'a str> {
        let (word, after) = raw.split_once(' ')?;
        let is_name = word.ends_with([':', ']']) && !matches!(word, "login:" | "Password:");
        let named = after.trim_start().strip_prefix("| ").or(is_name.then_some(after));
        let named = named.map(|rest| (Some(word.trim_matches(['[', ']', ':'])), rest));
        let found = word
            .match_indices([':', '-'])
            .take(MAX_LABEL_PARTS)
            .map(|(index, _)| (None, &raw[index + 1..]));
        named.into_iter().chain(found).find_map(|(host, rest)| {
            let mut inner = Line::from_text("");
            let message = self.strip_standard_prefix(rest, &mut inner);
            let has_stamp = rest.starts_with('[') && message.len() < rest.len();
            (has_stamp || inner.level.is_some() || inner.time.is_some()).then(|| {
                inner.host = inner.host.take().or(host.map(str::to_owned));
                *line = inner;
                message
            })
        })
    }

    /// Strips the header of RFC 5424 after its priority: `1 TIME HOST PROGRAM PID ID DATA `.
    fn strip_rfc_5424<'a>(&self, text: &'a str, line: &mut Line) -> Option<&'a str> {
        let text = text.strip_prefix("1 ")?;
        let (time, rest) = self
            .parse_time(text)
            .or_else(|| Some((None, text.strip_prefix("- ")?)))?;
        let (host, rest) = split_word(rest)?;
        let (program, ids) = split_word(rest)?;
        let data = ids.splitn(3, ' ').nth(2)?;
        let (_, message) = if data.starts_with('[') {
            data.split_once("] ")?
        } else {
            split_word(data)?
        };
        (line.time, line.host) = (time, Some(host.to_owned()));
        line.is_from_kernel &= matches!(program, "kernel" | "kernel:" | "-");
        if !line.is_from_kernel {
            return Some(rest);
        }
        // rsyslog keeps the space after the tag of a message that it received in the older format.
        let message = message.trim_start_matches('\u{feff}');
        let stamped = message.strip_prefix(' ').filter(|text| starts_with_uptime(text));
        Some(self.strip_stamps(stamped.unwrap_or(message), line))
    }

    /// Strips a prefix of `dmesg`, syslog or the journal.
    fn strip_standard_prefix<'a>(&self, raw: &'a str, line: &mut Line) -> &'a str {
        let mut rest = strip_priority(raw, line).unwrap_or(raw);
        if let Some(message) = self.strip_rfc_5424(rest, line) {
            return message;
        }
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
        self.strip_stamps(strip_undated_origin(rest, line), line)
    }

    /// Strips the time and the caller in brackets.
    fn strip_stamps<'a>(&self, mut rest: &'a str, line: &mut Line) -> &'a str {
        if let Some((_, after)) = split_bracket(rest).filter(|(stamp, _)| self.read_stamp(stamp, line)) {
            // talosctl puts a colon after the time.
            let after = after.strip_prefix(": ").or(after.strip_prefix(':')).unwrap_or(after);
            // `journalctl -o short-monotonic` names the machine after the time since boot.
            rest = strip_undated_origin(after, line);
            // A console server puts its own time before the kernel's.
            if starts_with_uptime(rest)
                && let Some((uptime, after)) = split_bracket(rest)
            {
                (line.uptime, rest) = (parse_seconds(uptime), after);
            }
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
            [month, day, time] if time.len() == 5 => {
                month.starts_with(char::is_alphabetic)
                    && day.parse::<u8>().is_ok()
                    && time.contains(':')
                    && time.parse::<Time>().is_ok()
            }
            [day, time] if time.len() == 5 => {
                let has_day = day.ends_with(|c: char| c.is_ascii_digit()) && day.starts_with(char::is_alphabetic);
                has_day && time.contains(':') && time.parse::<Time>().is_ok()
            }
            _ => {
                let time = self
                    .parse_time(stamp)
                    .filter(|(_, rest)| rest.is_empty())
                    .and_then(|(time, _)| time);
                line.time = time.or(line.time);
                time.is_some()
            }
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

/// Strips `<6>`, or `kern  :info  : ` as `dmesg -x` and talosctl print it.
fn strip_priority<'a>(text: &'a str, line: &mut Line) -> Option<&'a str> {
    if let Some(rest) = text.strip_prefix('<') {
        let (priority, rest) = rest.split_once('>')?;
        let priority: u8 = priority.parse().ok()?;
        (line.level, line.is_from_kernel) = (Some(priority & 7), priority < 8);
        return Some(rest);
    }
    let (facility, rest) = text
        .split_once(':')
        .filter(|(facility, _)| (3..=8).contains(&facility.len()))?;
    let (level, rest) = rest.split_once(':').filter(|(level, _)| matches!(level.len(), 6 | 8))?;
    let (level, _) = (0..)
        .zip(LEVELS)
        .find(|(_, name)| *name == level.trim().trim_end_matches("ing"))?;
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
    if matches!(tag, "kernel:" | "kernel[0]:" | "kernel[-]:" | "kernel[]:") {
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

/// Parses a line of `journalctl -o json`, or the record of Docker or a log shipper.
fn parse_json(raw: &str) -> Option<Line> {
    let object: Value = serde_json::from_str(Some(raw).filter(|raw| raw.starts_with('{'))?).ok()?;
    let message = ["MESSAGE", "message", "msg", "log"]
        .into_iter()
        .find_map(|key| object.get(key));
    let text = field_text(message.filter(|value| value.is_string() || value.is_array())?)?.into_owned();
    let number = |key: &str| object[key].as_str()?.parse::<u64>().ok();
    let uptime = number("_SOURCE_MONOTONIC_TIMESTAMP").or_else(|| number("__MONOTONIC_TIMESTAMP"));
    let uptime = uptime.map(Duration::from_micros);
    Some(Line {
        prefix: uptime.map(uptime_prefix).unwrap_or_default(),
        level: number("PRIORITY").map(|level| (level & 7) as u8),
        uptime,
        time: number("__REALTIME_TIMESTAMP").map(|micros| Timestamp(0).after(Duration::from_micros(micros))),
        is_from_kernel: ["_TRANSPORT", "appname", "ident", "program"]
            .into_iter()
            .find_map(|key| object[key].as_str())
            .is_none_or(|transport| transport == "kernel"),
        ..Line::from_text(text)
    })
}
