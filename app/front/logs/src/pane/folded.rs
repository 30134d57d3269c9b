//! The rows of a very low pane while it follows: the newest distinct entries, each with its number of repeats.

use std::collections::HashMap;

use qd_core::Severity;

use super::row_cache::VisibleLine;

/// The number of last lines in which repeats are counted.
pub(super) const FOLDED_LINES: usize = 200;
/// An error among this many last entries keeps a row, so that it does not flicker in a crash loop.
const RECENT_ENTRIES: usize = 10;
const MAX_KEY_CHARS: usize = 1000;

/// The entries with one message.
#[derive(Clone, Copy)]
pub(super) struct RepeatGroup {
    /// The index of the line that stands for the newest entry.
    pub(super) line: usize,
    pub(super) count: usize,
    /// Whether it occurs early in the lines, so that it probably does before them too.
    pub(super) is_early: bool,
    is_recent_error: bool,
}

/// Returns a message without the IDs of processes and connections, as in `sshd[812]`, `pid=812` or nginx's `*41`,
/// and without numbers that are too long for a port, such as that of an order.
fn without_ids(message: &str) -> String {
    const BEFORE_IDS: [&str; 6] = ["[", "*", "pid=", "tid=", "cid=", "connection="];
    const MAX_PORT_DIGITS: usize = 5;
    let chars = Vec::from_iter(message.chars().take(MAX_KEY_CHARS));
    let mut key = String::new();
    for run in chars.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        let is_id = run.len() > MAX_PORT_DIGITS || BEFORE_IDS.iter().any(|text| key.ends_with(text));
        if !(run[0].is_ascii_digit() && is_id) {
            key.extend(run);
        }
    }
    key
}

/// Returns at most `height` groups, in the order of their newest entries.
pub(super) fn fold(lines: &[VisibleLine], height: usize) -> Vec<RepeatGroup> {
    let (mut groups, mut known, mut end) = (Vec::<RepeatGroup>::new(), HashMap::new(), lines.len());
    let starts = (0..lines.len())
        .rev()
        .filter(|index| *index == 0 || !lines[*index].row.continues);
    for (age, start) in starts.enumerate() {
        let (first, last) = (&lines[start], std::mem::replace(&mut end, start) - 1);
        // Python prints the exception last.
        let line = if first.content.text.as_str().starts_with("Traceback") {
            last
        } else {
            start
        };
        let key = (
            first.row.pos.source,
            first.row.level,
            without_ids(lines[line].content.text.as_str()),
        );
        if key.2.trim().is_empty() {
            continue;
        }
        let index = *known.entry(key).or_insert(groups.len());
        if index == groups.len() {
            let is_recent_error = age < RECENT_ENTRIES && first.row.level >= Some(Severity::Error);
            groups.push(RepeatGroup {
                line,
                count: 0,
                is_early: false,
                is_recent_error,
            });
        }
        groups[index].count += 1;
        groups[index].is_early = start < lines.len() / 2;
    }
    if let Some(error) = groups
        .iter()
        .position(|group| group.is_recent_error)
        .filter(|at| *at >= height)
    {
        groups.swap(height.saturating_sub(1), error);
    }
    groups.truncate(height);
    groups.reverse();
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_are_ignored() {
        assert_eq!(without_ids("*41 sshd[812]: port 22 pid=7"), "* sshd[]: port 22 pid=");
        assert_eq!(without_ids("cart 683212 at :45569"), "cart  at :45569");
    }
}
