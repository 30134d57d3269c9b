//! The properties of a log's host that its bytes lack, and the shell commands that return them.
//!
//! `ssh://` and the fleet share this, so that both read a copy as its host reads the original.

use std::sync::OnceLock;

use jiff::tz::{Offset, TimeZone};
use parking_lot::Mutex;
use qd_core::Timestamp;
use qd_os::text::shell_quote;
use qd_ssh::{has_wildcard, quote_glob};

/// The time zone of a host.
#[derive(Debug, Clone)]
pub struct HostZone {
    /// The zone of times that name none.
    pub zone: TimeZone,
    /// Set if the zone's rules are unknown.
    pub warning: Option<String>,
}

impl HostZone {
    /// Prints the time with its offset, the zone's name, and up to 64 KiB of its TZif file.
    pub const SCRIPT: &str = r#"echo "$(date '+%s %z')"; z=${TZ-/etc/localtime}; z=${z#:}; echo "$z"
        case $z in /*) ;; *) z=${TZDIR:-/usr/share/zoneinfo}/$z ;; esac; [ -f "$z" ] && head -c 65536 "$z""#;

    /// Parses the output of [`HostZone::SCRIPT`]. Rules count only if they give the offset that `date` printed.
    pub fn parse(output: &[u8]) -> Self {
        let mut parts = output.splitn(3, |byte| *byte == b'\n');
        let [date, name] = [(); 2].map(|()| String::from_utf8_lossy(parts.next().unwrap_or_default()));
        let current = date.split_once(' ').and_then(|(second, offset)| {
            let offset = i32::from(offset.parse::<i16>().ok()?);
            let offset = Offset::from_seconds(offset / 100 * 3600 + offset % 100 * 60).ok()?;
            Some((jiff::Timestamp::from_second(second.parse().ok()?).ok()?, offset))
        });
        let rules = [
            TimeZone::tzif("host", parts.next().unwrap_or_default()).ok(),
            TimeZone::posix(&name).ok(),
            // The C library uses UTC if it finds no rules.
            current.map(|_| TimeZone::UTC),
        ];
        let agrees = |zone: &TimeZone| current.is_none_or(|(now, offset)| zone.to_offset(now) == offset);
        let (found, offset) = (
            rules.into_iter().flatten().find(agrees),
            current.map_or(Offset::UTC, |it| it.1),
        );
        Self {
            warning: found.is_none().then(|| {
                format!("the host's time zone is unknown, and is read as UTC{offset} all year: set it with --timezone")
            }),
            zone: found.unwrap_or(TimeZone::fixed(offset)),
        }
    }
}

/// Returns the command that prints a file's modification time, with GNU, BusyBox or BSD tools.
pub fn modified_script(path: &str) -> String {
    format!(
        "date -r {0} +%s || stat -L -c %Y {0} || stat -L -f %m {0}",
        shell_quote(path)
    )
}

/// Parses the output of [`modified_script`].
pub fn parse_modified(output: &[u8]) -> Option<Timestamp> {
    let second: u32 = str::from_utf8(output).ok()?.trim().parse().ok()?;
    Some(Timestamp(i64::from(second) * 1_000_000_000))
}

/// Returns the patterns of the directories that a pattern passes through, and whether each must be listed.
pub fn parent_patterns(pattern: &str) -> impl Iterator<Item = (&str, bool)> {
    let parts = pattern
        .match_indices('/')
        .map(|(at, _)| (&pattern[..at], &pattern[at + 1..]));
    let parts = parts.filter(|(parent, rest)| parent.contains('/') && !rest.is_empty());
    parts.map(|(parent, rest)| (parent, rest.split('/').next().is_some_and(has_wildcard)))
}

/// Returns commands that call the shell function `denied` with each directory in which a pattern cannot be expanded.
pub fn denied_directories_script(pattern: &str) -> String {
    String::from_iter(parent_patterns(pattern).map(|(parent, is_listed)| {
        let (parent, list) = (quote_glob(parent), if is_listed { r#" && [ -r "$d" ]"# } else { "" });
        format!(r#"for d in {parent}; do if [ -d "$d" ]; then [ -x "$d" ]{list} || denied "$d"; fi; done; "#)
    }))
}

/// The zone and modification time of a stream that copies a file. Both are set before its first byte arrives.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    pub zone: OnceLock<HostZone>,
    /// Absent once the file grows, and the current time applies.
    pub modified: Mutex<Option<Timestamp>>,
}
