//! The lists below the table of nodes: errors, slow commands, the largest prefixes and the busiest commands.

use std::time::Duration;

use qd_core::Bytes;
use qd_kit::{Line, format, line};
use qd_kv_external::redis::{Activity, Client, Coverage, Error, Scan, ScanDetail, Usage};
use qd_tty::Size;
use qd_ui::Role;

use crate::{pane::value::key_text, redis::tables};

/// The batches of 250 keys in a sample. They cost the server a few milliseconds.
const SAMPLE_BATCHES: usize = 4;
const MIN_LIST_WIDTH: usize = 36;
/// In a wider list, the eye loses the way from a name to its figures.
const MAX_LIST_WIDTH: usize = 62;
const COLUMN_GAP: usize = 4;
const MAX_LIST_ROWS: usize = 10;
/// The width of a first column from which a bar fits beside its text.
const MIN_WIDTH_FOR_BAR: usize = 32;
const BAR_WIDTH: usize = 12;

/// The sums by prefix of some of a database's keys.
pub(super) struct KeySample {
    pub(super) usage: Usage,
    coverage: Coverage,
}

impl KeySample {
    /// Reads the first keys of a scan, which come in the random order of the server's hash table.
    pub(super) fn read(client: &Client, db: u32, delimiter: u8) -> Result<Self, Error> {
        let (mut scan, mut usage) = (
            Scan::new(client, db, b"*", ScanDetail::Sizes)?,
            Usage::new(b"", delimiter),
        );
        for _ in 0..SAMPLE_BATCHES {
            scan.next_batch(client)
                .into_iter()
                .flatten()
                .for_each(|key| usage.add(key));
        }
        Ok(Self {
            usage,
            coverage: scan.coverage,
        })
    }
}

struct ListRow {
    label: String,
    /// Its share of the list's total, in percent.
    share: Option<u64>,
    figures: [String; 3],
    role: Role,
}

struct List {
    title: String,
    headers: [String; 3],
    rows: Vec<ListRow>,
    /// The line in place of rows.
    empty_text: String,
}

impl List {
    fn new(title: impl Into<String>, headers: [&str; 3], empty_text: impl Into<String>) -> Self {
        Self {
            title: title.into(),
            headers: headers.map(str::to_owned),
            rows: Vec::new(),
            empty_text: empty_text.into(),
        }
    }

    /// Returns the heading and up to `max_rows` rows, each padded to `width`.
    fn lines(&self, width: usize, max_rows: usize) -> Vec<Line> {
        let pad = |text: &str, width: usize| {
            let text = qd_os::text::escape_line(text);
            let text = qd_ui::fit(&text, width, "\u{2026}");
            format!("{text}{}", " ".repeat(width.saturating_sub(qd_ui::width(&text))))
        };
        if self.rows.is_empty() {
            return vec![
                line(pad(&self.title, width), Role::TextInfo),
                line(pad(&self.empty_text, width), Role::TextDim),
            ];
        }
        let rows = &self.rows[..self.rows.len().min(max_rows)];
        let widths = [0, 1, 2].map(|index| {
            let cells = rows.iter().map(|row| &row.figures[index]).chain([&self.headers[index]]);
            cells.map(|cell| qd_ui::width(cell)).max().unwrap_or(0)
        });
        let figures = |cells: &[String; 3]| {
            let used = cells.iter().zip(widths).filter(|(_, width)| *width > 0);
            String::from_iter(used.map(|(cell, width)| format!("  {cell:>width$}")))
        };
        let headers = figures(&self.headers);
        let label_width = width.saturating_sub(qd_ui::width(&headers));
        let title = match self.rows.len() - rows.len() {
            0 => self.title.clone(),
            more => format!("{} ({more} more)", self.title),
        };
        let mut lines = vec![vec![
            (pad(&title, label_width), Role::TextInfo),
            (headers, Role::TextDim),
        ]];
        for row in rows {
            let bar = row.share.filter(|_| label_width >= MIN_WIDTH_FOR_BAR).map(|share| {
                pad(
                    &"\u{2501}".repeat((share.min(100) as usize * BAR_WIDTH).div_ceil(100)),
                    BAR_WIDTH,
                )
            });
            let text_width = label_width - bar.as_ref().map_or(0, |_| BAR_WIDTH);
            lines.push(vec![
                (pad(&row.label, text_width), row.role),
                (bar.unwrap_or_default(), Role::TextInfo),
                (figures(&row.figures), row.role),
            ]);
        }
        lines
    }
}

fn errors(activity: &Activity) -> List {
    let recent = activity.interval.map_or("NEW".to_owned(), |interval| {
        format!("IN {:.0}s", interval.as_secs_f64())
    });
    let empty_text = match activity.errors {
        None => "unknown: INFO has no errorstats",
        Some(_) if activity.unread_nodes > 0 => "none on the nodes that were read",
        Some(_) => "none since the start",
    };
    let mut list = List::new("ERRORS", [&recent, "TOTAL", ""], empty_text);
    list.rows.extend(activity.errors.iter().flatten().map(|errors| ListRow {
        label: format!("{} {}", errors.code, errors.subject),
        share: None,
        figures: [
            activity.interval.map_or("-".into(), |_| format::count(errors.recent)),
            format::count(errors.total),
            String::new(),
        ],
        role: if errors.recent > 0 {
            Role::TextError
        } else {
            Role::TextDim
        },
    }));
    list
}

fn slow_commands(activity: &Activity) -> List {
    /// The verdict names a command that took `BLOCKING` for as long.
    const RECENT: Duration = Duration::from_secs(300);
    const BLOCKING: Duration = Duration::from_millis(100);
    let empty_text = if activity.slow_commands.is_some() {
        "none in the slow log"
    } else {
        "unknown: SLOWLOG cannot be read"
    };
    let mut list = List::new("SLOW COMMANDS", ["CALLS", "WORST", "AGO"], empty_text);
    list.rows
        .extend(activity.slow_commands.iter().flatten().map(|command| ListRow {
            label: command.name.clone(),
            share: None,
            figures: [
                format::count(command.calls),
                format::duration(command.duration),
                command.age.map_or("-".into(), |age| format::age(age.as_secs())),
            ],
            role: match command.age {
                Some(age) if age > RECENT => Role::TextDim,
                _ if command.duration >= BLOCKING => Role::TextWarn,
                _ => Role::Text,
            },
        }));
    list
}

fn busiest_commands(activity: &Activity) -> List {
    let empty_text = match (&activity.commands, activity.interval) {
        (Some(_), _) => "no client has sent any",
        (None, None) => "measuring",
        (None, Some(_)) => "unknown: no primary reports them",
    };
    let mut list = List::new("BUSIEST COMMANDS", ["CALLS/S", "MEAN", ""], empty_text);
    let commands = activity.commands.as_deref().unwrap_or_default();
    let total = commands
        .iter()
        .map(|command| command.duration.as_secs_f64())
        .sum::<f64>();
    list.rows.extend(commands.iter().map(|command| ListRow {
        label: command.name.clone(),
        share: Some((command.duration.as_secs_f64() * 100.0 / total) as u64),
        figures: [
            format::rate(command.calls as f64 / activity.interval.unwrap_or_default().as_secs_f64()),
            format::duration(command.duration.div_f64(command.calls.max(1) as f64)),
            String::new(),
        ],
        role: Role::Text,
    }));
    list
}

/// Scales the bytes of a prefix among `scanned` keys to `total` keys.
fn extrapolate(bytes: u64, scanned: u64, total: u64) -> Option<u64> {
    let scaled = (u128::from(bytes) * u128::from(total)).checked_div(u128::from(scanned))?;
    u64::try_from(scaled).ok()
}

fn prefixes(sample: Option<&Result<KeySample, Error>>) -> List {
    let list = |empty_text: String| List::new("PREFIXES", ["SHARE", "MEMORY", "NO TTL"], empty_text);
    let KeySample { usage, coverage } = match sample {
        None => return list("sampling".into()),
        Some(Err(error)) => return list(format!("unknown: {error}")),
        Some(Ok(sample)) => sample,
    };
    let mut list = list(
        coverage
            .errors
            .first()
            .map_or("no keys in this database".into(), |error| format!("unknown: {error}")),
    );
    // The keys that were not visited are assumed to be like the others.
    let scale = |bytes: u64| match coverage.total {
        _ if coverage.complete => Some(Bytes(bytes).to_string()),
        total => Some(format!("~{}", Bytes(extrapolate(bytes, coverage.scanned, total?)?))),
    };
    list.rows.extend(tables::prefix_rows(usage).iter().map(|row| {
        let [keys, bytes, share, without_ttl] =
            ["keys", "memory_bytes", "percent", "without_ttl"].map(|name| row[name].as_u64());
        let lasting = without_ttl
            .zip(keys)
            .and_then(|(count, keys)| (count * 100).checked_div(keys));
        let percent = |percent: Option<u64>| percent.map_or("-".into(), |percent| format!("{percent}%"));
        let prefix = tables::get_bytes(row, "prefix").filter(|prefix| !prefix.is_empty());
        ListRow {
            label: prefix.map_or("(other)".into(), |prefix| key_text(&prefix) + "*"),
            share,
            figures: [
                percent(share),
                bytes.and_then(scale).unwrap_or_else(|| "-".into()),
                percent(lasting),
            ],
            role: Role::Text,
        }
    }));
    list
}

/// Returns the largest prefixes, and the other lists as far as whole rows of them fit.
pub(super) fn compact_lines(activity: &Activity, sample: Option<&Result<KeySample, Error>>, size: Size) -> Vec<Line> {
    /// The largest few explain the memory. More would crowd out the errors.
    const MAX_ROWS: usize = 4;
    let width = usize::from(size.cols).min(MAX_LIST_WIDTH);
    let others = [errors(activity), slow_commands(activity), busiest_commands(activity)];
    let others = others.into_iter().filter(|list| !list.rows.is_empty());
    let lists = Vec::from_iter(std::iter::once(prefixes(sample)).chain(others));
    let spaced_height: usize = lists.iter().map(|list| list.rows.len().clamp(1, MAX_ROWS) + 2).sum();
    let mut lines = Vec::new();
    for list in lists {
        if spaced_height <= usize::from(size.rows) {
            lines.push(Line::new());
        }
        match usize::from(size.rows).saturating_sub(lines.len()) {
            0 => break,
            // A single row goes to the largest prefix instead of its heading.
            1 if lines.is_empty() => lines.extend(list.lines(width, 1).into_iter().skip(1)),
            1 => break,
            free => lines.extend(list.lines(width, MAX_ROWS.min(free - 1))),
        }
    }
    lines
}

/// Returns the lists in one or two columns, each with as many rows as fit. The first line is empty.
pub(super) fn lines(activity: &Activity, sample: Option<&Result<KeySample, Error>>, size: Size) -> Vec<Line> {
    let lists = [
        errors(activity),
        prefixes(sample),
        slow_commands(activity),
        busiest_commands(activity),
    ];
    let columns = if usize::from(size.cols) >= 2 * MIN_LIST_WIDTH + COLUMN_GAP {
        2
    } else {
        1
    };
    let width = ((usize::from(size.cols) + COLUMN_GAP) / columns - COLUMN_GAP).min(MAX_LIST_WIDTH);
    let layout = |total_rows: usize| {
        let mut lines = Vec::new();
        for (position, band) in lists.chunks(columns).enumerate() {
            // The errors get the odd row.
            let max_rows = if position == 0 {
                total_rows.div_ceil(2)
            } else {
                total_rows / 2
            };
            let blocks = Vec::from_iter(band.iter().map(|list| list.lines(width, max_rows)));
            lines.push(Line::new());
            for index in 0..blocks.iter().map(Vec::len).max().unwrap_or(0) {
                let part = |block: &Vec<Line>| {
                    block
                        .get(index)
                        .cloned()
                        .unwrap_or_else(|| line(" ".repeat(width), Role::Text))
                };
                lines.push(Vec::from_iter(blocks.iter().map(part)).join(&(" ".repeat(COLUMN_GAP), Role::Text)));
            }
        }
        lines
    };
    let fitting = (3..=2 * MAX_LIST_ROWS)
        .rev()
        .map(layout)
        .find(|lines| lines.len() <= usize::from(size.rows));
    fitting.unwrap_or_else(|| layout(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_prefix_is_not_estimated_as_zero() {
        assert_eq!(extrapolate(400, 1000, 1_000_000), Some(400_000));
    }
}
