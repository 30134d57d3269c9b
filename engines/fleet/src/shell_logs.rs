//! Queries the logs of a host without a collector. Shell tools copy their ends, and the collector's code runs here.

use std::{collections::HashMap, time::Duration};

use jiff::tz::{Offset, TimeZone};
use qd_core::{Bytes, Timestamp};
use qd_fleet_collector::{
    logs::{
        self, DEFAULT_FILES, Filters, JOURNAL, JOURNAL_COPIES, JOURNAL_FILES, JOURNAL_PERIOD, JOURNAL_WARNING,
        is_compressed,
    },
    protocol::{LogQuery, LogSummary, Message},
};
use qd_os::text::shell_quote;
use tokio::sync::mpsc::Sender;

use crate::{
    Host, HostError,
    link::{Budget, Channel, ClockEstimate, Result, SETUP_TIMEOUT},
    poll::read_clock,
};

/// What is copied from a host's files for one query, and from each journal.
const MAX_FILE_BYTES: u64 = 32 << 20;
const MAX_JOURNAL_BYTES: usize = 8 << 20;
const MAX_FILES: usize = 64;
const MAX_LISTING_BYTES: usize = 1 << 20;
const OVERLAP_BYTES: usize = 128;
const FOLLOW_INTERVAL: Duration = Duration::from_secs(3);

struct File {
    path: String,
    inode: u64,
    size: u64,
    /// Whether it was named or matched itself, and not found in a directory.
    is_named: bool,
}

/// How far a file has been read.
#[derive(Default)]
struct Position {
    path: String,
    offset: u64,
    /// The bytes before the offset. If they change, the file was truncated and has grown again.
    overlap: Vec<u8>,
    /// Whether new bytes cannot be read apart from the earlier ones, or are not a log.
    is_static: bool,
}

/// The logs of one query, and how far they have been read.
struct Reader {
    channel: Channel,
    /// The patterns of files, quoted for the shell.
    patterns: String,
    is_default: bool,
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

impl Reader {
    async fn list(&mut self, patterns: &str, summary: &mut LogSummary) -> Result<Vec<File>> {
        let script = format!(
            r#"show() {{ if [ -r "$1" ]; then printf '%s\n' "$2 $(ls -dinL -- "$1" | head -n 1)"; else echo denied; fi; printf '%s\n' "$1"; }}
            for p in {patterns}; do
              if [ -d "$p" ] && [ -r "$p" ]; then
                state=absent
                for f in "$p"/* "$p"/*/*; do if [ -f "$f" ] || {{ [ -d "$f" ] && ! [ -r "$f" ]; }}; then state=; show "$f" 0; fi; done
                [ -z "$state" ] || printf 'absent\n%s\n' "$p/*"
              elif [ -f "$p" ] || [ -d "$p" ]; then show "$p" 1; else printf 'absent\n%s\n' "$p"; fi
            done"#
        );
        let output = self.channel.run(&script, MAX_LISTING_BYTES, SETUP_TIMEOUT).await?;
        let text = String::from_utf8_lossy(&output);
        let (lines, mut files) = (Vec::from_iter(text.lines()), Vec::<File>::new());
        for [info, path] in lines.as_chunks().0 {
            let number = |index| info.split_whitespace().nth(index)?.parse::<u64>().ok();
            let is_copy = path
                .strip_prefix("/var/log/")
                .is_some_and(|name| JOURNAL_COPIES.contains(&name));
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
                _ if self.is_default => summary
                    .warnings
                    .push("some logs need sudo, and were not read".to_owned()),
                _ => summary.omissions.push(format!("cannot read {path}: permission denied")),
            }
        }
        summary.warnings.dedup();
        if let count @ 1.. = files.len().saturating_sub(MAX_FILES) {
            summary.omissions.push(format!(
                "{count} files were left out: without the collector, the limit is {MAX_FILES}"
            ));
        }
        files.truncate(MAX_FILES);
        Ok(files)
    }

    /// Lists the files, with those that were renamed since the last read and have more lines.
    async fn list_with_rotated(&mut self, summary: &mut LogSummary) -> Result<Vec<File>> {
        let mut files = self.list(&self.patterns.clone(), summary).await?;
        // An archive that appears later has lines that were read before.
        files.retain(|file| self.is_first || !is_compressed(&file.path));
        let gone = self
            .positions
            .iter()
            .filter(|(inode, _)| files.iter().all(|file| file.inode != **inode));
        let search = |(inode, known): (&u64, &Position)| {
            let directory = format!("{}/", known.path.rsplit_once('/').unwrap_or_default().0);
            format!(
                "\"$(find {} -maxdepth 1 -inum {inode} | head -n 1)\" ",
                shell_quote(&directory)
            )
        };
        let searches = String::from_iter(gone.map(search));
        if !searches.is_empty() {
            let mut rotated = self.list(&searches, &mut LogSummary::default()).await?;
            rotated.retain(|file| {
                self.positions
                    .get(&file.inode)
                    .is_some_and(|known| known.offset < file.size)
            });
            files.splice(..0, rotated);
        }
        Ok(files)
    }

    /// Returns the text that each log has gained.
    async fn read(&mut self, follows: bool, summary: &mut LogSummary) -> Result<Vec<(String, Vec<u8>)>> {
        let (files, mut texts) = (self.list_with_rotated(summary).await?, Vec::new());
        let mut known = std::mem::take(&mut self.positions);
        let with_position = |file: File| {
            let position = known.remove(&file.inode).filter(|known| known.offset <= file.size);
            (position.unwrap_or_default(), file)
        };
        let files = Vec::from_iter(files.into_iter().map(with_position));
        let limit = fair_share(
            files.iter().map(|(position, file)| file.size - position.offset),
            MAX_FILE_BYTES,
        );
        for (mut position, file) in files {
            if !position.is_static && position.offset < file.size {
                let text = self.read_file(&file, &mut position, limit, follows, summary).await?;
                texts.extend((!text.is_empty()).then(|| (file.path.clone(), text)));
            }
            position.path = file.path;
            self.positions.insert(file.inode, position);
        }
        texts.extend(self.read_journals(summary).await?);
        self.is_first = false;
        Ok(texts)
    }

    /// Returns what follows the position, but at most the last `limit` bytes, and advances it.
    async fn read_file(
        &mut self,
        file: &File,
        position: &mut Position,
        limit: u64,
        follows: bool,
        summary: &mut LogSummary,
    ) -> Result<Vec<u8>> {
        let (is_archive, is_cut) = (is_compressed(&file.path), file.size - position.offset > limit);
        if is_cut {
            let part = if is_archive {
                "nothing".to_owned()
            } else {
                format!("only the last {}", Bytes(limit))
            };
            summary
                .omissions
                .push(format!("{}: {part} was read without the collector", file.path));
            (position.offset, position.overlap, position.is_static) = (file.size - limit, Vec::new(), is_archive);
            if is_archive {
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
        let mut text = self
            .channel
            .run(&script, (file.size - from) as usize, Duration::MAX)
            .await?;
        if !text.starts_with(&position.overlap) {
            *position = Position::default();
            return Ok(Vec::new());
        }
        if from == 0 {
            let is_log = is_archive || file.is_named || logs::is_text(&text);
            position.is_static = is_archive || logs::is_utf16(&text) || !is_log;
            summary.omissions.extend(
                (follows && logs::is_utf16(&text)).then(|| format!("cannot follow {}: it is UTF-16", file.path)),
            );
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

    async fn read_journals(&mut self, summary: &mut LogSummary) -> Result<Vec<(String, Vec<u8>)>> {
        let (mut texts, mut end) = (Vec::new(), None);
        for unit in &self.units {
            let until = end.map_or_else(|| "$(date +%s)".to_owned(), |second: i64| second.to_string());
            let option = if unit.is_empty() {
                String::new()
            } else {
                shell_quote(&format!("--unit={unit}")).into_owned()
            };
            let journalctl = format!(
                "journalctl -q --all --output=json --since=@{} --until=@$end {option}",
                self.journal_start
            );
            let script =
                format!("end={until}; journalctl -qn0 && echo $end && {journalctl} | tail -c {MAX_JOURNAL_BYTES}");
            let mut text = self
                .channel
                .run(&script, MAX_JOURNAL_BYTES + 100, Duration::MAX)
                .await?;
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
            texts.extend((!text.is_empty()).then(|| (format!("{JOURNAL}{unit}"), text)));
        }
        self.journal_start = end.unwrap_or(self.journal_start);
        Ok(texts)
    }
}

async fn start_reader(mut channel: Channel, query: &LogQuery, summary: &mut LogSummary) -> Result<Reader> {
    let (journals, paths): (Vec<_>, Vec<_>) = query.paths.iter().partition(|path| path.starts_with(JOURNAL));
    let mut units = Vec::from_iter(journals.into_iter().map(|path| path[JOURNAL.len()..].to_owned()));
    let (mut patterns, is_default) = (
        Vec::from_iter(paths.into_iter().map(|path| qd_ssh::quote_glob(path))),
        query.paths.is_empty(),
    );
    if is_default {
        patterns.extend(DEFAULT_FILES.map(str::to_owned));
        let files = JOURNAL_FILES.join(" ");
        let script = format!(r#"[ -d /run/systemd/journal ] && for f in {files}; do [ -r "$f" ] && echo y; done"#);
        let readable = channel.run(&script, MAX_LISTING_BYTES, SETUP_TIMEOUT).await?;
        units.extend((!readable.is_empty()).then(String::new));
    }
    let since = Filters::new(query)
        .map_err(|error| HostError::Request(error.to_string()))?
        .since;
    summary
        .warnings
        .extend((since.is_none() && !units.is_empty()).then(|| JOURNAL_WARNING.to_owned()));
    let Timestamp(start) = since.unwrap_or(query.now.before(JOURNAL_PERIOD));
    Ok(Reader {
        channel,
        patterns: patterns.join(" "),
        is_default,
        units,
        positions: HashMap::new(),
        journal_start: start.saturating_add(query.clock_offset).max(0) / 1_000_000_000,
        is_first: true,
    })
}

impl Host {
    pub(crate) async fn query_with_shell(
        &self,
        mut channel: Channel,
        mut query: LogQuery,
        reason: &str,
        results: &Sender<Message>,
    ) -> Result<()> {
        let (mut clock, mut zone, mut summary) = (ClockEstimate::default(), 0, LogSummary::default());
        for _ in 0..3 {
            zone = read_clock(&mut channel, &mut clock).await?;
        }
        query.clock_offset = clock.offset();
        summary.warnings.push(format!("read with shell tools: {reason}"));
        summary.warnings.extend(crate::logs::correction(query.clock_offset));
        let zone = TimeZone::fixed(Offset::from_seconds(zone).unwrap_or(Offset::UTC));
        let mut reader = start_reader(channel, &query, &mut summary).await?;
        loop {
            // Only the first read is large.
            let is_first = reader.is_first;
            let permit = if is_first {
                self.shared.shell_queries.acquire().await.ok()
            } else {
                None
            };
            let mut budget = Budget::new(self.shared.settings.timeout);
            let texts = budget.spend(reader.read(query.follows, &mut summary)).await?;
            let (summary, mut messages) = (std::mem::take(&mut summary), Vec::new());
            if is_first || !texts.is_empty() {
                let (query, zone) = (query.clone(), zone.clone());
                let run = move || logs::run_on_texts(&query, texts, zone, summary, &mut messages).map(|()| messages);
                let result = tokio::task::spawn_blocking(run)
                    .await
                    .map_err(|error| error.to_string());
                messages = result
                    .and_then(|result| result.map_err(|error| error.to_string()))
                    .map_err(HostError::Request)?;
            }
            // The reader of the results may wait for another host, which waits for this permit.
            drop(permit);
            let entries = messages.len().saturating_sub(1) as u64;
            for mut message in messages {
                crate::logs::bound(&mut message);
                let message = match message {
                    Message::Summary(summary) if !is_first => {
                        let lost = summary
                            .omissions
                            .iter()
                            .filter(|text| text.ends_with("without the collector"));
                        let lines @ 1.. = summary.matched.saturating_sub(entries) + lost.count() as u64 else {
                            continue;
                        };
                        Message::Skipped { lines }
                    }
                    other => other,
                };
                if results.send(message).await.is_err() {
                    return Ok(());
                }
            }
            if !query.follows {
                return Ok(());
            }
            query.limit = None;
            query.tail = query.max_rate.map(|rate| rate * FOLLOW_INTERVAL.as_secs() as usize);
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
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
