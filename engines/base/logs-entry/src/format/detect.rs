//! Detects a source's formats from a sample.
//!
//! The result decides which formats are tried first, and how leniently. Most other formats are still tried on lines
//! that those reject, so a log may change format anywhere.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::{Arc, LazyLock};

use super::builtin::BUILTIN;
use super::csv_header::{self, Choice};
use super::frames::TraceHints;
use super::header::{self, LevelRule};
use super::level::UNKNOWN;
use super::reader::normalise;
use super::timed::{self, Layout};
use super::trace::is_trace;
use super::{Family, Format, dates, frames, postgres, prefix, record, trace_start, w3c};
use crate::settings::SourceSettings;
use crate::stamp::{DateOrder, Missing};

/// The percentage of entries that makes a format a main one.
const MAIN_PERCENT: usize = 30;
/// The number of lines that are matched against the patterns of well-known formats.
const MAX_PATTERN_LINES: usize = 64;

/// A line from which formats are detected.
pub struct SampleLine<'a> {
    /// The line, without its end.
    pub text: &'a [u8],
    /// The start of the next lines.
    pub following: &'a [u8],
}

/// How the lines of a source are read.
#[derive(Debug, Clone)]
pub struct Profile {
    /// The formats in the order in which they are tried. The last is the plain one.
    pub formats: Vec<Format>,
    /// The number of formats that are tried before a line may continue an entry.
    pub(super) tried: usize,
    /// The names of the formats in the sample, the most frequent first.
    pub names: Vec<String>,
    /// Whether entries in known formats outnumber other lines.
    pub(super) is_structured: bool,
    /// Whether the source has a header, and lines that start with `#` are not entries.
    pub(crate) has_comments: bool,
    /// Whether lines are searched for an HTTP status, in formats that have no column for it.
    pub(crate) has_requests: bool,
    /// Whether the sample has PostgreSQL's messages. If not, only warnings and errors are checked for being one.
    pub(super) has_postgres: bool,
    /// The order of day, month and year in numeric dates.
    pub date_order: DateOrder,
    /// The part that the timestamps omit; `None` if there are no timestamps.
    pub missing: Option<Missing>,
    /// Whether most timestamps have a zone; `None` if there are no timestamps.
    pub has_zone: Option<bool>,
    /// The order of the sample's entries.
    pub order: dates::EntryOrder,
    /// Warnings about possible misreadings, each with its fix.
    pub warnings: Vec<String>,
}

impl Profile {
    /// Returns the profile in which every line is a plain entry.
    pub fn plain() -> Arc<Profile> {
        static PLAIN: LazyLock<Arc<Profile>> = LazyLock::new(|| Arc::new(Profile::only(Vec::new())));
        Arc::clone(&PLAIN)
    }

    fn only(mut formats: Vec<Format>) -> Profile {
        let tried = formats.len();
        formats.push(Format::plain());
        Profile {
            names: vec![formats[0].name().to_owned()],
            has_comments: matches!(formats[0].0.family, Family::W3c(_) | Family::Csv(_)),
            formats,
            tried,
            is_structured: true,
            has_requests: false,
            has_postgres: false,
            date_order: DateOrder::default(),
            missing: None,
            has_zone: None,
            order: dates::EntryOrder::OldestFirst,
            warnings: Vec::new(),
        }
    }

    /// Whether both give the same result for every line.
    pub fn reads_like(&self, other: &Profile) -> bool {
        let describe = |profile: &Profile| {
            let formats: Vec<_> = profile
                .formats
                .iter()
                .map(|format| (format.name(), &format.0.family, format.0.is_main))
                .collect();
            format!(
                "{formats:?} {:?}",
                (
                    profile.is_structured,
                    profile.has_requests,
                    profile.has_postgres,
                    profile.order == dates::EntryOrder::NewestFirst,
                    profile.date_order,
                    profile.missing
                )
            )
        };
        describe(self) == describe(other)
    }
}

/// The formats that are recognised by a line alone, the more particular first.
pub(super) fn particular_formats() -> [(&'static str, Family); 15] {
    [
        ("docker", Family::Docker),
        ("journald", Family::Journald),
        ("json", Family::Json(record::Keys::default())),
        ("cef", Family::Cef),
        ("klog", Family::Klog),
        ("cri", Family::Cri),
        ("compose", Family::Compose),
        ("redis", Family::Redis),
        ("java_util_logging", Family::JavaUtilLogging),
        ("syslog", Family::Syslog),
        ("prefixed", Family::Prefixed(0)),
        ("elb", Family::Elb),
        ("access", Family::Access),
        ("haproxy", Family::Haproxy),
        ("logfmt", Family::Logfmt),
    ]
}

/// Returns the format of a source whose other lines are all headers or parts of entries.
fn exclusive_format(lines: &[SampleLine<'_>], warnings: &mut Vec<String>) -> Option<Format> {
    let comments = || {
        lines
            .iter()
            .filter(|line| line.text.starts_with(b"#"))
            .filter_map(|line| std::str::from_utf8(line.text).ok())
    };
    let w3c = w3c::Header::find(comments()).map(|header| ("w3c", Family::W3c(header)));
    let others = [
        ("journal_export", Family::JournalExport),
        ("mysql_slow", Family::MysqlSlow),
    ];
    let mut formats = w3c
        .into_iter()
        .chain(others)
        .map(|(name, family)| Format::new(name, family, true));
    let head = || lines.iter().filter(|line| !line.text.is_empty()).take(10);
    let found = formats.find(|format| head().any(|line| format.quick(line.text, line.following).is_some()))?;
    let mut headers = comments().filter(|line| line.starts_with("#Fields:"));
    if headers.next().is_some_and(|first| headers.any(|other| other != first)) {
        warnings.push("found different #Fields headers, but only one is used for all lines: split the file".to_owned());
    }
    Some(found)
}

/// Returns the format of timestamped lines, named after the well-known pattern that most of them match.
fn timed_format(lines: &[&[u8]], mut layout: Layout, is_main: bool) -> Format {
    let after: Vec<&[u8]> = lines
        .iter()
        .filter_map(|line| Some(&line[layout.find(line)?.end..]))
        .collect();
    layout.level = header::learn(&after);
    if layout.level == LevelRule::Strict && layout.words > 0 {
        let has_level = |line: &&&[u8]| layout.quick(line, true).is_some_and(|quick| quick.level != UNKNOWN);
        if lines.iter().filter(has_level).count() * 2 > lines.len() {
            layout.level = LevelRule::Lenient;
        }
    }
    let mut open: Vec<Cow<'_, str>> = lines
        .iter()
        .step_by(lines.len() / MAX_PATTERN_LINES + 1)
        .map(|line| crate::decode::text(line))
        .collect();
    let (total, mut name, mut best) = (open.len(), "generic", 0);
    for builtin in &BUILTIN {
        if open.is_empty() {
            break;
        }
        let Some(pattern) = builtin.regex() else { continue };
        let before = open.len();
        // A clone has its own search cache. The static pattern would keep one for each thread that has ever tried it.
        let trial = pattern.clone();
        open.retain(|line| !trial.is_match(line));
        let count = before - open.len();
        if count * 20 >= total {
            layout.patterns.push(pattern);
        }
        if count > best && count * 100 >= total * MAIN_PERCENT {
            (name, best) = (builtin.name, count);
        }
    }
    Format::new(name, Family::Timed(layout), is_main)
}

impl Format {
    /// Whether [`Format::quick`] reads a line.
    fn takes(&self, line: &SampleLine<'_>) -> bool {
        match &self.0.family {
            // The level decides only for other formats.
            Family::Timed(layout) if self.0.is_main => layout.find(line.text).is_some(),
            _ => self.quick(line.text, line.following).is_some(),
        }
    }
}

/// The lines of a sample that no format has taken yet, and the formats that have taken the others.
struct Detection<'a> {
    open: Vec<&'a SampleLine<'a>>,
    /// The number of lines that could start an entry.
    total: usize,
    found: Vec<(Format, usize)>,
}

impl<'a> Detection<'a> {
    fn is_main(&self, count: usize) -> bool {
        count * 100 >= self.total * MAIN_PERCENT
    }

    /// Removes the lines that a format takes, and returns their number.
    fn take(&mut self, format: &Format) -> usize {
        let before = self.open.len();
        let is_indented = |line: &SampleLine<'_>| line.text.first().is_none_or(u8::is_ascii_whitespace);
        self.open
            .retain(|line| is_indented(line) && !format.0.is_main || !format.takes(line));
        before - self.open.len()
    }

    /// Records a format if it takes any lines.
    fn add(&mut self, format: Format) -> bool {
        let count = self.take(&format);
        self.found.extend((count > 0).then_some((format, count)));
        count > 0
    }

    fn taken_by(&self, format: &Format) -> Vec<&'a [u8]> {
        let taken = self.open.iter().filter(|line| format.takes(line));
        taken.map(|line| line.text).collect()
    }

    /// Returns the number of names that the lines start with, or 0.
    fn usual_names(&self) -> usize {
        let mut counts = Vec::from_iter(self.open.iter().filter_map(|line| prefix::count_names(line.text)));
        counts.sort_unstable();
        let usual = counts.chunk_by(|a, b| a == b).max_by_key(|run| run.len());
        usual.filter(|run| self.is_main(run.len())).map_or(0, |run| run[0])
    }

    fn add_timed(&mut self, modified: i64) {
        let leading = self.taken_by(&Format::new("", Family::Timed(Layout::LEADING), true));
        if !leading.is_empty() {
            self.add(timed_format(&leading, Layout::LEADING, self.is_main(leading.len())));
        }
        let is_all_indented = self.found.is_empty() && self.open.iter().all(|line| is_trace(line.text));
        let candidates = self.open.iter().filter(|line| is_all_indented || !is_trace(line.text));
        let mut lines = Vec::from_iter(candidates.map(|line| line.text));
        if let Some((layout, _)) = Layout::learn(&lines, modified).filter(|(_, count)| self.is_main(*count)) {
            lines.retain(|line| layout.find(line).is_some());
            self.add(timed_format(&lines, layout, true));
        }
    }
}

/// Whether a line is not evidently a part of a stack trace, bare or behind a prefix.
fn may_start_entry(line: &SampleLine<'_>) -> bool {
    let is_frame = || TraceHints::new(line.text).has_frames() && frames::find(line.text).is_some();
    !is_trace(line.text) && !is_frame()
}

fn detect_formats(lines: &[SampleLine<'_>], user: &[Format], modified: i64) -> Profile {
    // Text before the first entry is a preamble, and is not representative of the rest.
    let is_plain = |line: &&SampleLine<'_>| !line.text.starts_with(b"{") && timed::search(line.text).is_none();
    let preamble = Some(lines.iter().take_while(is_plain).count())
        .filter(|count| (lines.len() - count) * 100 >= lines.len() * MAIN_PERCENT);
    let counted = &lines[preamble.unwrap_or(0)..];
    let mut detection = Detection {
        open: counted
            .iter()
            .filter(|line| !line.text.trim_ascii().is_empty())
            .collect(),
        total: counted.iter().filter(|line| may_start_entry(line)).count(),
        found: Vec::new(),
    };
    let mut others = Vec::new();
    for format in user {
        let is_in_sample = lines.iter().any(|line| format.takes(line));
        if !(is_in_sample && detection.add(format.clone())) {
            others.push(format.clone());
        }
    }
    for (mut name, mut family) in particular_formats() {
        if let Family::Prefixed(names) = &mut family {
            *names = detection.usual_names();
        }
        let taken = detection.taken_by(&Format::new(name, family.clone(), true));
        if let Family::Json(keys) = &mut family {
            (name, *keys) = record::learn(&taken);
        }
        let is_main = !taken.is_empty() && detection.is_main(taken.len());
        // These are too easily found in other text, or too slow to try on it.
        let is_skipped = matches!(family, Family::Compose) && !is_main
            || matches!(family, Family::Cef | Family::Elb | Family::Journald) && taken.is_empty();
        let format = Format::new(name, family, is_main);
        // A format that takes no line as a main one takes none otherwise.
        if !is_skipped && (taken.is_empty() || !detection.add(format.clone())) {
            others.push(format);
        }
    }
    detection.add_timed(modified);
    let is_leading =
        |(format, _): &(Format, usize)| matches!(&format.0.family, Family::Timed(layout) if layout.words == 0);
    if !detection.found.iter().any(is_leading) {
        others.push(Format::new("generic", Family::Timed(Layout::LEADING), false));
    }
    let mut last = vec![Format::new("level_first", Family::LevelFirst, false), Format::plain()];
    // Such lines are a format only where they are the majority. Elsewhere `Error: text` is a part of a stack trace.
    let with_level = Some(detection.take(&last[0])).filter(|count| count * 2 > detection.total);
    others.extend(with_level.map(|_| last[0].clone()));
    let mut formats: Vec<Format> = detection
        .found
        .iter()
        .map(|(format, _)| format.clone())
        .chain(others)
        .collect();
    formats.truncate(usize::from(super::CONTINUES) - last.len());
    let tried = formats.len();
    formats.append(&mut last);

    let mut counts: Vec<(&str, usize)> = detection
        .found
        .iter()
        .map(|(format, count)| (format.name(), *count))
        .collect();
    counts.extend(with_level.map(|count| ("level_first", count)));
    let unknown = detection.open.iter().filter(|line| may_start_entry(line)).count();
    let known: usize = counts.iter().map(|(_, count)| count).sum();
    let is_structured = known > 0 && known >= unknown;
    counts.extend((!is_structured).then_some(("plain", unknown)));
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let mut names: Vec<String> = counts.into_iter().map(|(name, _)| name.to_owned()).collect();
    names.dedup();
    Profile {
        formats,
        tried,
        names,
        is_structured,
        ..Profile::only(Vec::new())
    }
}

/// Whether the lines start with a JSON array, or with an object that is spread over lines.
fn is_json_document(lines: &[SampleLine<'_>]) -> bool {
    let mut texts = lines.iter().map(|line| line.text.trim_ascii());
    matches!(
        (texts.next(), texts.next()),
        (Some([b'[', b'{', ..]), _) | (Some(b"[" | b"{"), Some([b'{' | b'"', ..]))
    )
}

/// Returns the format of CSV or TSV, unless one of the user's formats reads its lines.
fn table_format(lines: &[SampleLine<'_>], user: &[Format], warnings: &mut Vec<String>) -> Option<Format> {
    let is_defined = user.iter().any(|format| lines.iter().any(|line| format.takes(line)));
    (!is_defined)
        .then(|| super::postgres_csv::detect(lines).or_else(|| csv_header::detect(lines, Choice::Detected, warnings)))?
}

/// Returns a warning if a chosen format takes no line, or if that of an access log leaves some out.
fn mismatch_warning(format: &Format, lines: &[SampleLine<'_>]) -> Option<String> {
    let is_missed = |line: &&SampleLine<'_>| !line.text.is_empty() && !format.takes(line);
    let (name, example) = (format.name(), dates::quote(lines.iter().find(is_missed)?.text));
    if !lines.iter().any(|line| format.takes(line)) {
        return Some(format!(
            "the format `{name}` does not match its lines, such as {example}"
        ));
    }
    matches!(format.0.family, Family::Template(_))
        .then(|| format!("the format `{name}` does not match some lines, such as {example}, so they lack its fields"))
}

/// Whether the rows of an export show that it is newest first. The rows of one trace have too few times to show it.
fn has_reversed_traces(format: &Format, lines: &[SampleLine<'_>]) -> bool {
    let texts = || lines.iter().map(|line| line.text);
    let has_frames = format.is_record() && texts().any(|text| TraceHints::new(text).has_frames());
    has_frames && trace_start::is_reversed(&Vec::from_iter(format.carried(texts())))
}

/// Returns the profile of a source. `modified` is when it was last changed, in nanoseconds since 1970.
pub fn detect(sample: &[SampleLine<'_>], reading: &SourceSettings, modified: i64) -> Profile {
    let texts: Vec<Cow<'_, [u8]>> = sample.iter().map(|line| normalise(line.text, true)).collect();
    let lines: Vec<SampleLine<'_>> = sample
        .iter()
        .zip(&texts)
        .map(|(line, text)| SampleLine { text, ..*line })
        .collect();
    let mut warnings = Vec::new();
    let mut profile = match &reading.format {
        Some(format) if matches!(format.0.family, Family::Plain) => Profile::only(Vec::new()),
        Some(format) if matches!(format.0.family, Family::Csv(_)) => {
            let table = csv_header::detect(&lines, Choice::Explicit, &mut warnings);
            if table.is_none() && !lines.is_empty() {
                warnings.push("found no header with commas, semicolons or tabs".to_owned());
            }
            Profile::only(Vec::from_iter(table))
        }
        Some(format) => {
            warnings.extend(mismatch_warning(format, &lines));
            Profile::only(vec![format.clone()])
        }
        None => match exclusive_format(&lines, &mut warnings)
            .or_else(|| table_format(&lines, &reading.formats, &mut warnings))
        {
            Some(format) => Profile::only(vec![format]),
            None => detect_formats(&lines, &reading.formats, modified),
        },
    };
    if is_json_document(&lines) && reading.format.is_none() && profile.names[0] == "plain" {
        warnings.push(
            "JSON input is not one record per line, so its fields are not parsed: pipe it through jq -c".to_owned(),
        );
    }
    profile.warnings = warnings;
    let found = Vec::from_iter(lines.iter().map(|line| profile.find(line.text, line.following)));
    if profile.tried > 0 {
        profile.has_postgres = lines.iter().any(|line| postgres::label(line.text).is_some());
        profile.has_requests = lines.iter().zip(&found).any(|(line, found)| {
            let number = found.as_ref().map_or(profile.tried, |(number, _)| usize::from(*number));
            profile.formats[number].http_status(line.text).is_some()
        });
    }
    let mut stamps = found.iter().filter_map(|found| found.as_ref()?.1.stamp);
    let has_one_time = stamps.next().is_some_and(|first| stamps.all(|stamp| stamp == first));
    dates::settle(&mut profile, lines.iter().zip(found), reading, modified);
    if (has_one_time || profile.order == dates::EntryOrder::Mixed) && has_reversed_traces(&profile.formats[0], &lines) {
        profile.order = dates::EntryOrder::NewestFirst;
    }
    profile
}
