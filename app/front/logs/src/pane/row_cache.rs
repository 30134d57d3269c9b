//! Arranges the visible lines and their gutter. A line is parsed once while it stays on the screen.

use std::collections::HashMap;

use qd_core::Timestamp;
use qd_kit::now;
use qd_logs_view::{FilterKind, Pattern, Pos, Row, Screen, Snapshot, plain};

use super::{LogView, view_state::TimeDisplay};
use crate::layout::{Content, DateStyle, Gutter, TimeColumn, filter_patterns, source_labels};

pub(super) struct VisibleLine {
    pub(super) row: Row,
    pub(super) content: Content,
    /// The format of its entry's first line.
    format: Option<qd_logs_view::Format>,
}

impl VisibleLine {
    /// Returns false if the line has grown, or is read differently now.
    fn is_current(&self, row: &Row) -> bool {
        let (own, key) = (&self.row, |row: &Row| (row.time, row.level, row.continues));
        key(own) == key(row)
            && own.format() == row.format()
            && (std::ptr::eq::<[u8]>(&**own.bytes(), &**row.bytes()) || own.bytes() == row.bytes())
    }
}

#[derive(Default)]
pub(super) struct RowCache {
    pub(super) lines: Vec<VisibleLine>,
    is_raw: bool,
    pub(super) gutter: Gutter,
    /// The label of each source. All are empty with a single one.
    pub(super) labels: HashMap<u32, String>,
    /// Cache key for the labels: the sources, and the number of containers among them.
    sources: Vec<(u32, String)>,
    containers: usize,
    pub(super) highlights: Vec<Pattern>,
    /// Cache key for the highlights: the filters and the search.
    highlighted: (Vec<String>, Option<String>),
}

impl LogView {
    pub(super) fn arrange_rows(&mut self, screen: &Screen) {
        let snapshot = self.snapshot();
        self.label_sources(&snapshot);
        self.compile_highlights(&snapshot);
        self.arrange_lines(&screen.rows);
        self.arrange_gaps(screen, &snapshot);
        let (cache, is_raw) = (&mut self.row_cache, self.layout.is_raw);
        for line in &cache.lines {
            cache.gutter.fit(&line.content);
            cache
                .gutter
                .fit_label(cache.labels.get(&line.row.pos.source).map_or("", String::as_str));
        }
        cache.gutter.is_compact = is_raw;
        let origin = screen.rows.get(screen.at).and_then(|row| row.time);
        (cache.gutter.time, cache.gutter.date) = match (self.layout.times, origin) {
            (TimeDisplay::Relative, Some(origin)) => (TimeColumn::Relative(origin), DateStyle::Hidden),
            (TimeDisplay::Clock, _) => (TimeColumn::Precise, cache.date_style(&snapshot)),
            (times, _) if is_raw || times == TimeDisplay::Hidden => (TimeColumn::Hidden, DateStyle::Hidden),
            _ => (TimeColumn::Clock, cache.date_style(&snapshot)),
        };
    }

    fn arrange_lines(&mut self, rows: &[Row]) {
        let is_raw = self.layout.is_raw;
        if std::mem::replace(&mut self.row_cache.is_raw, is_raw) != is_raw {
            self.row_cache.lines.clear();
        }
        let mut known: HashMap<Pos, _> = self
            .row_cache
            .lines
            .drain(..)
            .map(|line| (line.row.pos, line))
            .collect();
        for row in rows {
            let line = known
                .remove(&row.pos)
                .filter(|line| line.is_current(row))
                .unwrap_or_else(|| {
                    let format = match self.row_cache.lines.last() {
                        Some(above) if row.continues && above.row.pos.source == row.pos.source => above.format.clone(),
                        _ => self.entry_start(row).and_then(|first| first.line_format().cloned()),
                    };
                    let content = if is_raw {
                        Content::raw(row)
                    } else {
                        Content::readable(row, format.as_ref(), &self.source_name(row.pos.source))
                    };
                    VisibleLine {
                        row: row.clone(),
                        content,
                        format,
                    }
                });
            self.row_cache.lines.push(line);
        }
    }

    fn label_sources(&mut self, snapshot: &Snapshot) {
        let (cache, containers) = (&mut self.row_cache, self.feeds.labels.lock());
        let sources = || snapshot.sources.iter().map(|source| (source.id, source.name.as_str()));
        let known = cache.sources.iter().map(|(id, name)| (*id, name.as_str()));
        if cache.containers == containers.len() && sources().eq(known) {
            return;
        }
        let labels = source_labels(&Vec::from_iter(sources().map(|(_, name)| name)));
        let labels = sources().zip(labels).map(|((id, _), label)| match containers.get(&id) {
            Some(container) if !label.is_empty() => (id, plain(container)),
            _ => (id, label),
        });
        *cache = RowCache {
            labels: labels.collect(),
            sources: sources().map(|(id, name)| (id, name.to_owned())).collect(),
            containers: containers.len(),
            ..RowCache::default()
        };
    }

    fn compile_highlights(&mut self, snapshot: &Snapshot) {
        let filters = snapshot
            .filters
            .iter()
            .filter(|filter| filter.enabled && filter.kind == FilterKind::In);
        let (filters, search) = (
            Vec::from_iter(filters.map(|filter| filter.text.clone())),
            self.search.as_ref(),
        );
        let key = (filters, search.map(|search| search.text.clone()));
        if key != self.row_cache.highlighted {
            let words = key.0.iter().flat_map(|filter| filter_patterns(filter));
            self.row_cache.highlights = words.chain(search.map(|search| search.pattern.clone())).collect();
            self.row_cache.highlighted = key;
        }
    }
}

impl RowCache {
    /// Rows have dates if the logs span days, unless all visible ones are from today.
    fn date_style(&self, snapshot: &Snapshot) -> DateStyle {
        let date = |time: Timestamp| self.gutter.local(time).map(|time| time.date());
        let dates = |times: Vec<Timestamp>| date(*times.iter().min()?).zip(date(*times.iter().max()?));
        let visible = self.lines.iter().filter(|line| line.content.has_date);
        let Some((first, last)) = dates(visible.filter_map(|line| line.content.time).collect()) else {
            return self.gutter.date;
        };
        let spans = snapshot.sources.iter().filter_map(|source| source.span);
        let spans_days = dates(spans.flat_map(<[_; 2]>::from).collect()).is_some_and(|(start, end)| start != end);
        if first.year() != last.year() {
            DateStyle::Full
        } else if first != last || spans_days && Some(first) != date(now().at) {
            DateStyle::MonthDay
        } else {
            DateStyle::Hidden
        }
    }
}
