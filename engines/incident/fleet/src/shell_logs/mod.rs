//! Queries the logs of a host without a collector. Shell tools copy their ends, and the collector's code runs here.

mod query;

use std::{collections::HashMap, time::Duration};

use qd_core::{Bytes, Timestamp};
use qd_fleet_collector::{
    logs::{
        self, DEFAULT_FILES, Filters, JOURNAL, JOURNAL_COPIES, JOURNAL_FILES, JOURNAL_PERIOD, JOURNAL_WARNING, LogCopy,
        ROTATED_SUFFIX, is_compressed,
    },
    protocol::{LogQuery, LogSummary},
};
use qd_logs_view::remote;
use qd_os::text::shell_quote;

use crate::{
    HostError,
    link::{Channel, Result, SETUP_TIMEOUT},
};

/// What is copied from a host's files for one query, and from each journal.
const MAX_FILE_BYTES: u64 = 32 << 20;
const MAX_JOURNAL_BYTES: usize = 8 << 20;
const MAX_FILES: usize = 64;
const MAX_LISTING_BYTES: usize = 1 << 20;
const MAX_HEADER_BYTES: usize = 8 << 10;
const OVERLAP_BYTES: usize = 128;

struct File {
    path: String,
    inode: u64,
    size: u64,
    /// Whether it was named or matched itself, and not found in a directory.
    is_named: bool,
}

/// How far a file has been read.
#[derive(Clone, Default)]
struct Position {
    path: String,
    offset: u64,
    /// The bytes before the offset. If they change, the file was truncated and has grown again.
    overlap: Vec<u8>,
    /// The first lines, if they may name the fields of the others.
    header: Vec<u8>,
    is_utf16: bool,
    /// Whether new bytes cannot be read apart from the earlier ones, or are not a log.
    is_static: bool,
}

/// The logs of one query, and how far they have been read.
#[derive(Clone)]
pub(crate) struct Reader {
    /// The patterns of files, quoted for the shell.
    patterns: String,
    /// The commands that find the directories which hide matches of those.
    directory_checks: String,
    is_journal_denied: bool,
    /// Whether the connection was lost since the last read.
    is_resuming: bool,
    is_default: bool,
    /// The value of `--encoding`.
    encoding: Option<String>,
    units: Vec<String>,
    /// By inode, so that a renamed file is not read again.
    positions: HashMap<u64, Position>,
    /// The host's second from which journals are read.
    journal_start: i64,
    is_first: bool,
}

/// Shares a number of bytes among files, so that small ones are read whole. Returns the limit for each.
pub(crate) fn fair_share(sizes: impl Iterator<Item = u64>, mut total: u64) -> u64 {
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = total / (sizes.len() - index) as u64;
        if *size > share {
            return share;
        }
        total -= size;
    }
    u64::MAX
}

/// Returns the directives of a W3C log, or the column names of a CSV file.
fn header(text: &[u8]) -> Vec<u8> {
    let is_names = |line: &[u8]| {
        let cells = Vec::from_iter(line.split(|byte| b",;\t|".contains(byte)));
        cells.len() > 1 && !line.iter().any(|byte| b":={".contains(byte))
    };
    let lines = text[..text.len().min(MAX_HEADER_BYTES)]
        .split_inclusive(|byte| *byte == b'\n')
        .enumerate();
    let is_header =
        |index: usize, line: &[u8]| index == 0 && is_names(line) || qd_redact::Table::detect(line).is_some();
    let lines =
        lines.take_while(|(index, line)| line.ends_with(b"\n") && (line.starts_with(b"#") || is_header(*index, line)));
    lines.flat_map(|(_, line)| line).copied().collect()
}

impl Position {
    /// Returns whether a file has the bytes that precede this position.
    async fn is_in(&self, channel: &mut Channel, path: &str) -> Result<bool> {
        let length = self.overlap.len();
        let script = format!(
            "tail -c +{} <{} | head -c {length}",
            self.offset - length as u64 + 1,
            shell_quote(path)
        );
        Ok(channel.run(&script, length, SETUP_TIMEOUT).await? == self.overlap)
    }
}

impl Reader {
    pub(crate) async fn new(channel: &mut Channel, query: &LogQuery, summary: &mut LogSummary) -> Result<Self> {
        let (journals, mut paths): (Vec<_>, Vec<_>) =
            query.paths.iter().cloned().partition(|path| path.starts_with(JOURNAL));
        for service in paths.extract_if(.., |path| path.starts_with(logs::SERVICE)) {
            let name = &service[logs::SERVICE.len()..];
            summary.omissions.push(format!(
                "cannot find the logs of {name} without the collector: add --install, or name their paths"
            ));
        }
        let mut units = Vec::from_iter(journals.into_iter().map(|path| path[JOURNAL.len()..].to_owned()));
        let since = Filters::new(query)
            .map_err(|error| HostError::Request(error.to_string()))?
            .since;
        let (is_default, mut is_journal_denied) = (query.paths.is_empty(), false);
        if is_default {
            paths.extend(DEFAULT_FILES.map(str::to_owned));
            let (files, checks) = (
                JOURNAL_FILES.join(" "),
                JOURNAL_FILES.map(remote::denied_directories_script).concat(),
            );
            let script = format!(
                r#"denied() {{ echo n; }}; if [ -d /run/systemd/journal ]; then {checks}
            for f in {files}; do if [ -r "$f" ]; then echo y; elif [ -e "$f" ]; then denied; fi; done; fi"#
            );
            let found = channel.run(&script, MAX_LISTING_BYTES, SETUP_TIMEOUT).await?;
            units.extend(found.contains(&b'y').then(String::new));
            is_journal_denied = units.is_empty() && !found.is_empty();
            summary
                .warnings
                .push("shell tools do not find the logs outside /var/log; name their paths".to_owned());
        }
        let mut patterns = Vec::from_iter(paths.iter().map(|path| qd_ssh::quote_glob(path)));
        if let Some(since) = since.filter(|_| is_default) {
            // Older copies would use up the limits. The extra day allows for zones.
            let days = query.now.0.saturating_sub(since.0).max(0) / (86_400 * 1_000_000_000) + 2;
            let rotated = DEFAULT_FILES.map(|path| format!("{path}{ROTATED_SUFFIX}")).join(" ");
            let script = format!("find {rotated} -prune -mtime -{days}");
            let found = channel.run(&script, MAX_LISTING_BYTES, SETUP_TIMEOUT).await?;
            patterns.extend(
                String::from_utf8_lossy(&found)
                    .lines()
                    .map(|path| shell_quote(path).into_owned()),
            );
        }
        summary
            .warnings
            .extend((since.is_none() && !units.is_empty()).then(|| JOURNAL_WARNING.to_owned()));
        let Timestamp(start) = since.unwrap_or(query.now.before(JOURNAL_PERIOD));
        let encoding = query.settings.iter().find(|(key, _)| key == "encoding");
        Ok(Self {
            encoding: encoding.map(|(_, label)| label.clone()),
            patterns: patterns.join(" "),
            directory_checks: paths
                .iter()
                .map(|path| remote::denied_directories_script(path))
                .collect(),
            is_journal_denied,
            is_resuming: false,
            is_default,
            units,
            positions: HashMap::new(),
            journal_start: start.saturating_add(query.clock_offset).max(0) / 1_000_000_000,
            is_first: true,
        })
    }

    async fn list(&self, channel: &mut Channel, patterns: &str, summary: &mut LogSummary) -> Result<Vec<File>> {
        let checks = &self.directory_checks;
        let script = format!(
            r#"nl=$(printf '\n.'); nl=${{nl%.}}
            put() {{ case $2 in *"$nl"*) set -- newline "${{2%%"$nl"*}}" ;; esac; printf '%s\n' "$1" "$2"; }}
            denied() {{ put denied "$1"; }}
            is_open() {{ [ -d "$1" ] && [ -r "$1" ] && [ -x "$1" ]; }}
            show() {{
              if [ -f "$1" ] && [ -r "$1" ]; then put "$2 $(ls -dinL -- "$1" | head -n 1)" "$1"
              elif [ -f "$1" ] || [ -d "$1" ]; then denied "$1"
              elif [ "$2" = 1 ] || {{ [ -L "$1" ] && ! [ -e "$1" ]; }}; then put absent "$1"
              else return; fi; is_empty=
            }}
            {checks}
            for p in {patterns}; do
              is_open "$p" || {{ show "$p" 1; continue; }}; is_empty=1
              for f in "${{p%/}}"/*; do
                is_open "$f" || {{ show "$f" 0; continue; }}
                for g in "$f"/*; do if [ -d "$g" ]; then put deep "$g"; else show "$g" 0; fi; done
              done
              [ -z "$is_empty" ] || put absent "$p/*"
            done"#
        );
        let output = channel.run(&script, MAX_LISTING_BYTES, SETUP_TIMEOUT).await?;
        let mut denied = Vec::from_iter(self.is_journal_denied.then(|| JOURNAL.to_owned()));
        let text = String::from_utf8_lossy(&output);
        let (lines, mut files) = (Vec::from_iter(text.lines()), Vec::<File>::new());
        for [info, path] in lines.as_chunks().0 {
            let number = |index| info.split_whitespace().nth(index)?.parse::<u64>().ok();
            let is_copy = path.strip_prefix("/var/log/").is_some_and(|name| {
                let is_rotation = |rest: &str| {
                    rest.is_empty() || rest.starts_with(['.', '-']) && rest[1..].starts_with(char::is_numeric)
                };
                JOURNAL_COPIES
                    .iter()
                    .any(|copy| name.strip_prefix(copy).is_some_and(is_rotation))
            });
            match (number(1).zip(number(6)), *info) {
                _ if self.is_default && (*info == "absent" || is_copy && !self.units.is_empty()) => {}
                // A link, or a file that two patterns match.
                (Some(found), _) if files.iter().any(|file| (file.inode, file.size) == found) => {}
                (Some((inode, size)), _) => files.push(File {
                    path: (*path).to_owned(),
                    inode,
                    size,
                    is_named: number(0) == Some(1) && !self.is_default,
                }),
                (_, "absent") => summary.omissions.push(format!("cannot read {path}: not found")),
                (_, "deep") => summary.omissions.push(format!("{path} was not read: it is too deep")),
                (_, "newline") => summary
                    .omissions
                    .push(format!("cannot read {path}*: its name has a line break")),
                _ if self.is_default => denied.push((*path).to_owned()),
                _ => summary.omissions.push(format!("cannot read {path}: permission denied")),
            }
        }
        logs::report_denied(denied, files.iter().map(|file| file.path.as_str()), summary);
        Ok(files)
    }

    /// Lists the files, with those that were renamed since the last read and have more lines.
    async fn list_with_rotated(&self, channel: &mut Channel, summary: &mut LogSummary) -> Result<Vec<File>> {
        let mut files = self.list(channel, &self.patterns, summary).await?;
        if let count @ 1.. = files.len().saturating_sub(MAX_FILES) {
            summary.omissions.push(format!(
                "{count} files were left out: without the collector, the limit is {MAX_FILES}"
            ));
        }
        files.truncate(MAX_FILES);
        // An archive that appears later has lines that were read before.
        files.retain(|file| self.is_first || !is_compressed(&file.path));
        let gone = self
            .positions
            .iter()
            .filter(|(inode, known)| !known.is_static && files.iter().all(|file| file.inode != **inode));
        let search = |(inode, known): (&u64, &Position)| {
            let directory = format!("{}/", known.path.rsplit_once('/').unwrap_or_default().0);
            format!(
                "\"$(find {} -maxdepth 1 -inum {inode} | head -n 1)\" ",
                shell_quote(&directory)
            )
        };
        let searches = String::from_iter(gone.clone().map(search));
        if !searches.is_empty() {
            let mut rotated = self.list(channel, &searches, &mut LogSummary::default()).await?;
            // Under any other name, a file may have been rotated more than once.
            let is_next = |inode: u64, path: &str| {
                rotated
                    .iter()
                    .any(|file| file.inode == inode && file.path.strip_suffix(".1") == Some(path))
            };
            let lost = gone.filter(|(inode, known)| self.is_resuming && !is_next(**inode, &known.path));
            summary
                .omissions
                .extend(lost.map(|(_, known)| logs::gap_note(&known.path)));
            rotated.retain(|file| {
                self.positions
                    .get(&file.inode)
                    .is_some_and(|known| known.offset < file.size)
            });
            files.splice(..0, rotated);
        }
        Ok(files)
    }

    /// Moves the position of each file that `copytruncate` has rotated to its copy `.1`, and lists that first.
    async fn follow_copies(&mut self, channel: &mut Channel, files: &mut Vec<File>) -> Result<()> {
        let mut copies = Vec::new();
        for file in files.iter() {
            let path = format!("{}.1", file.path);
            if let Some(known) = self.positions.get(&file.inode)
                && !known.overlap.is_empty()
                && (known.offset != file.size || self.is_resuming)
                && !known.is_in(channel, &file.path).await?
                && known.is_in(channel, &path).await?
                && let Some(copy) = self
                    .list(channel, &shell_quote(&path), &mut LogSummary::default())
                    .await?
                    .pop()
            {
                copies.extend(self.positions.remove(&file.inode).map(|known| (copy, known)));
            }
        }
        for (copy, known) in copies {
            self.positions.insert(copy.inode, known);
            files.retain(|file| file.inode != copy.inode);
            files.insert(0, copy);
        }
        Ok(())
    }

    /// Returns the text that each log has gained.
    async fn read(&mut self, channel: &mut Channel, follows: bool, summary: &mut LogSummary) -> Result<Vec<LogCopy>> {
        let (mut files, mut texts) = (self.list_with_rotated(channel, summary).await?, Vec::new());
        self.follow_copies(channel, &mut files).await?;
        let mut known = std::mem::take(&mut self.positions);
        let with_position = |file: File| {
            let mut position = known.remove(&file.inode);
            if position.take_if(|known| known.offset > file.size).is_some() && self.is_resuming {
                summary.omissions.push(logs::gap_note(&file.path));
            }
            (position.unwrap_or_default(), file)
        };
        let files = Vec::from_iter(files.into_iter().map(with_position));
        let limit = fair_share(
            files.iter().map(|(position, file)| file.size - position.offset),
            MAX_FILE_BYTES,
        );
        for (mut position, file) in files {
            if !position.is_static && (position.offset < file.size || self.is_resuming) {
                // The start of a long file is not copied, but only its header shows which columns are secret.
                if position.offset == 0 && file.size > limit && !is_compressed(&file.path) {
                    let script = format!("head -c {MAX_HEADER_BYTES} <{}", shell_quote(&file.path));
                    self.read_head(
                        &channel.run(&script, MAX_HEADER_BYTES, SETUP_TIMEOUT).await?,
                        &mut position,
                    );
                }
                let header = position.header.clone();
                let text = self
                    .read_file(channel, &file, &mut position, limit, follows, summary)
                    .await?;
                if !text.is_empty() {
                    let modified = channel
                        .run(&remote::modified_script(&file.path), MAX_LISTING_BYTES, SETUP_TIMEOUT)
                        .await?;
                    texts.push(
                        LogCopy::new(file.path.clone(), text, remote::parse_modified(&modified)).with_header(&header),
                    );
                }
            }
            position.path = file.path;
            self.positions.insert(file.inode, position);
        }
        texts.extend(self.read_journals(channel, follows, summary).await?);
        (self.is_first, self.is_resuming) = (false, false);
        Ok(texts)
    }

    /// Stores what the start of a file determines about its later parts.
    fn read_head(&self, head: &[u8], position: &mut Position) {
        position.is_utf16 = remote::is_utf16(head, self.encoding.as_deref());
        position.header = if position.is_utf16 { Vec::new() } else { header(head) };
    }

    /// Returns what follows the position, but at most the last `limit` bytes, and advances it.
    async fn read_file(
        &self,
        channel: &mut Channel,
        file: &File,
        position: &mut Position,
        limit: u64,
        follows: bool,
        summary: &mut LogSummary,
    ) -> Result<Vec<u8>> {
        let (is_archive, is_cut) = (is_compressed(&file.path), file.size - position.offset > limit);
        if is_cut {
            // Neither can be split into lines without its start.
            let needs_start = is_archive || position.is_utf16;
            let part = if needs_start {
                "nothing".to_owned()
            } else {
                format!("only the last {}", Bytes(limit))
            };
            summary
                .omissions
                .push(format!("{}: {part} was read without the collector", file.path));
            (position.offset, position.overlap, position.is_static) = (file.size - limit, Vec::new(), needs_start);
            if needs_start {
                return Ok(Vec::new());
            }
        }
        let from = position.offset - position.overlap.len() as u64;
        let script = format!(
            "tail -c +{} <{} | head -c {}",
            from + 1,
            shell_quote(&file.path),
            file.size - from
        );
        let mut text = channel.run(&script, (file.size - from) as usize, Duration::MAX).await?;
        if self.is_first && (text.len() as u64) < file.size - from {
            summary.omissions.push(format!(
                "cannot read all of {}: it was truncated, or tail failed",
                file.path
            ));
        }
        if !text.starts_with(&position.overlap) {
            summary
                .omissions
                .extend(self.is_resuming.then(|| logs::gap_note(&file.path)));
            *position = Position::default();
            return Ok(Vec::new());
        }
        if from == 0 {
            self.read_head(&text, position);
            let is_log = file.is_named || remote::is_log(&file.path, &text) || logs::is_text(&text);
            summary
                .warnings
                .extend((!is_log).then(|| format!("skipped {}: binary file", file.path)));
            position.is_static = is_archive || position.is_utf16 || !is_log;
            (summary.omissions)
                .extend((follows && position.is_utf16).then(|| format!("cannot follow {}: it is UTF-16", file.path)));
            if position.is_static {
                return Ok(if is_log { text } else { Vec::new() });
            }
        }
        let after_newline = |found: Option<usize>| found.map_or(0, |at| at + 1);
        let start = if is_cut {
            after_newline(text.iter().position(|byte| *byte == b'\n'))
        } else {
            position.overlap.len()
        };
        let end = after_newline(text.iter().rposition(|byte| *byte == b'\n')).max(start);
        (position.offset, position.overlap) =
            (from + end as u64, text[end.saturating_sub(OVERLAP_BYTES)..end].to_vec());
        // A last line without its end is shown at first, and again when it is complete.
        text.truncate(if self.is_first { text.len() } else { end });
        text.drain(..start);
        Ok(text)
    }

    async fn read_journals(
        &mut self,
        channel: &mut Channel,
        follows: bool,
        summary: &mut LogSummary,
    ) -> Result<Vec<LogCopy>> {
        let (mut texts, mut end) = (Vec::new(), None);
        for unit in &self.units {
            if self.is_first {
                let hint = channel
                    .run(
                        "journalctl --lines=0 2>&1 >/dev/null | head -n 20",
                        MAX_LISTING_BYTES,
                        SETUP_TIMEOUT,
                    )
                    .await?;
                let omission = remote::journal_omission(&String::from_utf8_lossy(&hint));
                summary
                    .omissions
                    .extend(omission.map(|text| format!("{JOURNAL}{unit}: {text}")));
            }
            let bound = if follows { "--until=@$end" } else { "" };
            let until = end.map_or_else(|| "$(date +%s)".to_owned(), |second: i64| second.to_string());
            let option = if unit.is_empty() {
                String::new()
            } else {
                shell_quote(&format!("--unit={unit}")).into_owned()
            };
            let journalctl = format!(
                "journalctl -q --all --output=json --since=@{} {bound} {option}",
                self.journal_start
            );
            let script =
                format!("end={until}; journalctl -qn0 && echo $end && {journalctl} | tail -c {MAX_JOURNAL_BYTES}");
            let mut text = channel.run(&script, MAX_JOURNAL_BYTES + 100, Duration::MAX).await?;
            let mut take_line =
                || Vec::from_iter(text.drain(..text.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1)));
            let second = String::from_utf8_lossy(&take_line()).trim().parse().ok();
            if second.is_none() {
                summary
                    .omissions
                    .push(format!("cannot read {JOURNAL}{unit}: journalctl is missing or failed"));
            } else if text.len() >= MAX_JOURNAL_BYTES {
                text.drain(..text.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1));
                summary
                    .omissions
                    .push(format!("{JOURNAL}{unit}: only its end was read without the collector"));
            }
            end = second.or(end);
            texts.extend(
                (!text.is_empty()).then(|| LogCopy::new(format!("{JOURNAL}{unit}"), remote::journal_text(&text), None)),
            );
        }
        self.journal_start = end.unwrap_or(self.journal_start);
        Ok(texts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_are_read_whole_and_large_ones_share_the_rest() {
        assert_eq!(fair_share([500, 10, 900, 20].into_iter(), 100), 35);
        assert_eq!(fair_share([50, 50].into_iter(), 100), u64::MAX);
    }
}
