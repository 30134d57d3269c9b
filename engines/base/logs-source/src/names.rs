//! The names that rotation gives to the files of a log, and their order.

use std::{cmp::Reverse, sync::LazyLock};

use regex::Regex;

const ARCHIVE_SUFFIXES: [&str; 4] = [".gz", ".zst", ".xz", ".bz2"];

/// Matches a date with any time and counter after it, a counter, or `.old`: last in a name, or before its extension.
static SUFFIX: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let date = "[-._](?<date>[0-9]{4}[-._]?[0-9]{2}(?:[-._:T]?[0-9]+)*)Z?";
    let counter = r"\.(?<counter>[0-9]{1,5}|old)";
    Regex::new(&format!(r"(?:{date}|{counter})(?<extension>\.[A-Za-z]+)?$")).ok()
});

/// Returns a name without the suffix of a compression.
#[must_use]
pub fn without_compression(name: &str) -> &str {
    let bare = ARCHIVE_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
    bare.unwrap_or(name)
}

/// Returns whether a name is that of an archive.
#[must_use]
pub fn is_compressed(name: &str) -> bool {
    without_compression(name) != name
}

/// A file's position among those of its log. Older files compare as less.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Age {
    /// With a counter, or `.old`.
    Numbered(Reverse<u64>),
    /// With the numbers in the date.
    Dated(Vec<u64>),
    /// Compressed under the log's own name.
    Compressed,
    /// Copied while a reader had the log open. No name implies it.
    Copy {
        /// The reader's ID of the log.
        original: u32,
        /// The number of earlier truncations.
        generation: u32,
    },
    /// Not rotated.
    #[default]
    Current,
}

/// The parts of a name such as `app.log.2.gz` or `app-2026-05-01.log`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RotatedName {
    /// The name before the last rotation.
    pub log: String,
    /// The position that the name implies.
    pub age: Age,
}

impl RotatedName {
    /// Parses a name or path. The number of an instance (`app-2.log`) is part of the log's name.
    #[must_use]
    pub fn parse(name: &str) -> Self {
        let bare = without_compression(name);
        Self::parse_suffix(bare).unwrap_or_else(|| Self {
            log: bare.to_owned(),
            age: if bare == name { Age::Current } else { Age::Compressed },
        })
    }

    fn parse_suffix(name: &str) -> Option<Self> {
        let parts = SUFFIX.as_ref()?.captures(name)?;
        let part = |group: &str| parts.name(group).map_or("", |found| found.as_str());
        let age = match part("date") {
            "" => Age::Numbered(Reverse(part("counter").parse().unwrap_or(0))),
            date => {
                let numbers = date.split(|character: char| !character.is_ascii_digit());
                Age::Dated(numbers.filter_map(|digits| digits.parse().ok()).collect())
            }
        };
        let stem = &name[..parts.get(0)?.start()];
        Some(Self {
            log: [stem, part("extension")].concat(),
            age,
        })
    }
}

/// Returns whether the first number of a date is neither a Unix time nor starts with a year, as a process ID does.
fn is_instance_number(age: &Age) -> bool {
    let Age::Dated(numbers) = age else { return false };
    let first = numbers.first().map(u64::to_string).unwrap_or_default();
    first.len() < "1700000000".len() && !first.starts_with("20")
}

/// Returns a path without the number, date or suffix of a rotation. The number of an instance (`app-2.log`) stays.
#[must_use]
pub fn unrotated(path: &str) -> String {
    let name = RotatedName::parse(path);
    // logrotate appends its suffix also to a name that its writer has dated: `app-2026-05-01.log.1`.
    let path = if path.starts_with(&name.log) {
        &name.log
    } else {
        without_compression(path)
    };
    let name = RotatedName::parse(path);
    if is_instance_number(&name.age) {
        path.to_owned()
    } else {
        name.log
    }
}

/// Returns a path without the extension of its file, which is the part that all its rotations start with.
pub(crate) fn stem(path: &str) -> &str {
    let parts = path.rsplit_once('.').filter(|(_, extension)| !extension.contains('/'));
    parts.map_or(path, |(stem, _)| stem)
}

/// Returns whether `path` is `log` with any number, a date or `.old` added: `app.log.1`, `app-2026-05-01.log.gz`.
///
/// This includes `app-2.log`, which may be another log. Only the contents can decide that.
#[must_use]
pub fn is_rotation_of(path: &str, log: &str) -> bool {
    let is_stamp = |character: char| character.is_ascii_digit() || ".-_:TZ".contains(character);
    let letters = |text: &str| text.replace(is_stamp, "");
    let bare = without_compression(path);
    let has_stem = bare
        .strip_prefix(stem(log))
        .is_some_and(|rest| !rest.starts_with(|character: char| character.is_ascii_digit()));
    path.len() > log.len() && has_stem && letters(bare.strip_suffix(".old").unwrap_or(bare)) == letters(log)
}
