//! Draws the results and their summary.

use std::{os::unix::ffi::OsStrExt, path::Path, time::Duration};

use qd_core::Bytes;
use qd_kit::{
    Canvas, Line,
    format::{duration, grouped, plural},
    indent, line, row_at,
};
use qd_pane::{Focus, Refused};
use qd_preview::{expand_tabs, mark};
use qd_search_live::{
    IndexUnavailable, Kind,
    engine::{Command, State},
    paging::Row,
};
use qd_tty::{LinkId, Rect};
use qd_ui::Role;

use super::{SearchView, Snapshot, skipped, source};

/// The rows of the pattern and its switches.
pub(super) const QUERY_ROWS: u16 = 2;
/// From this width, the preview is beside the results instead of below them.
const SIDE_BY_SIDE_WIDTH: u16 = 100;
/// The most hyperlinks that a pane creates, since the table of links is bounded.
const MAX_LINKS: usize = 2000;
/// From this duration, the summary explains why no index was used.
const SLOW_SEARCH: Duration = Duration::from_millis(300);
fn file_uri(path: &Path) -> Option<String> {
    let encode = |byte: &u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'/' | b'-' | b'_' | b'.' | b'~' => char::from(*byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let encoded = path.as_os_str().as_bytes().iter().map(encode);
    path.is_absolute()
        .then(|| format!("file://{}", String::from_iter(encoded)))
}

/// Returns an area without its first rows.
fn below(area: Rect, rows: u16) -> Rect {
    let rows = rows.min(area.h);
    Rect::new(area.x, area.y + rows, area.w, area.h - rows)
}

impl SearchView {
    /// Draws the review of a replacement, or else the results and the preview.
    pub(super) fn draw_below_query(
        &mut self,
        canvas: &mut Canvas<'_>,
        pane: Rect,
        focus: Focus,
        snapshot: &Snapshot,
    ) -> Result<(), Refused> {
        let mut area = below(pane, QUERY_ROWS);
        self.list.drawn.clear();
        if let Some(review) = &mut self.replacement.review {
            review.draw(canvas, area, focus);
            return Ok(());
        }
        if self.shows_start_page() {
            self.draw_start_page(canvas, area);
            return Ok(());
        }
        if self.opens_preview && area.w >= SIDE_BY_SIDE_WIDTH {
            self.toggle_preview()?;
        }
        if let Some(preview) = &mut self.preview {
            let (marks, whole) = (canvas.theme.marks(), area);
            let mut preview_area = Rect::default();
            if area.w >= SIDE_BY_SIDE_WIDTH && area.h >= 4 {
                area.w -= area.w / 2;
                for row in 0..area.h.into() {
                    canvas.text(row_at(indent(whole, area.w), row), marks.vertical, Role::PaneFrame);
                }
                preview_area = indent(whole, area.w + 2);
            } else if area.h >= 10 {
                area.h -= area.h / 2;
                let border = marks.horizontal.repeat(area.w.into());
                canvas.text(below(whole, area.h), &border, Role::PaneFrame);
                preview_area = below(whole, area.h + 1);
            }
            if let Some(selected) = self.list.selected.filter(|_| !preview_area.is_empty()) {
                preview.draw(canvas, preview_area, snapshot, selected);
            }
        }
        self.list.height = area.h;
        match self.placeholder(snapshot) {
            Some(text) => {
                let role = if snapshot.fault_count > 0 {
                    Role::TextWarn
                } else {
                    Role::TextDim
                };
                let rows = text.lines().flat_map(|line| {
                    qd_ui::wrap(line, area.w.max(1).into())
                        .into_iter()
                        .map(|range| &line[range])
                });
                for (index, row) in rows.take(area.h.into()).enumerate() {
                    canvas.text(row_at(area, index), row, role);
                }
            }
            None => self.draw_results(canvas, area, focus, snapshot),
        }
        self.list
            .page_request()
            .map_or(Ok(()), |request| self.send(Command::Look(request)))
    }

    /// Returns the text that replaces an empty list.
    fn placeholder(&self, snapshot: &Snapshot) -> Option<String> {
        Some(match (snapshot.query.text.is_empty(), snapshot.state) {
            (true, _) if self.is_picker => "Type to search files, scrollback, open logs and shell history.".to_owned(),
            (true, _) => String::new(),
            _ if snapshot.totals.lines > 0 => return None,
            (_, State::Running) => format!("searching, {:.1} s", snapshot.elapsed.as_secs_f64()),
            (_, State::Cancelled) => "stopped before the first match \u{b7} r searches again".to_owned(),
            _ => skipped::no_match_lines(snapshot, self.is_typing()).join("\n"),
        })
    }

    fn draw_results(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, snapshot: &Snapshot) {
        let Some(page) = &snapshot.page else { return };
        // The page may be for an earlier request, but it usually has the wanted rows.
        let index_of = |position| page.rows.iter().position(|row| row.place() == position);
        let (top, height) = (index_of(self.list.top).unwrap_or(0), usize::from(area.h));
        // Context lines can push the selection below the last row.
        let top = top.max(index_of(self.list.selected).map_or(0, |index| (index + 1).saturating_sub(height)));
        let rows = page.rows.get(top..).unwrap_or_default();
        let line_number = |row: &Row| match row {
            Row::Line { entry, .. } | Row::Gone { entry, .. } => entry.line,
            Row::Context { line, .. } => *line,
            Row::Heading { .. } | Row::Gap => 0,
        };
        let digits = rows.iter().map(line_number).max().unwrap_or(0).to_string().len().max(3);
        for (offset, row) in (0..area.h).zip(rows) {
            let area = row_at(area, offset.into());
            let number = format!("{:>digits$} ", line_number(row));
            self.draw_row(canvas, indent(area, 2), row, &number, snapshot);
            let Some(position) = row.place() else { continue };
            self.list.drawn.push((QUERY_ROWS + offset, position));
            if self.list.marked.contains_key(&position) {
                canvas.text(indent(area, 1), canvas.theme.marks().marked, Role::ListMarked);
            }
            if self.list.selected == Some(position) {
                canvas.select(area, focus);
            }
        }
    }

    fn draw_row(&mut self, canvas: &mut Canvas<'_>, mut area: Rect, row: &Row, number: &str, snapshot: &Snapshot) {
        match row {
            Row::Heading { group, title, folded } => {
                let (source, key) = (source(snapshot, group.source), (snapshot.number, group.id));
                let mut style = canvas.theme.on(Role::TextInfo, Role::Background);
                if let Some(uri) = source.and_then(|source| file_uri(&source.path(&group.name)?))
                    && (self.links.len() < MAX_LINKS || self.links.contains(&key))
                {
                    style.link = LinkId::from_uri(&uri);
                    self.links.insert(key);
                }
                if let Some(kind) = source.map(|source| source.kind()).filter(|kind| *kind != Kind::Files) {
                    area = canvas.text(area, &format!("{}: ", kind.as_str()), Role::TextDim);
                }
                area = canvas.styled(area, title, style);
                let count = format!("  {}{}", grouped(group.matches), if *folded { " +" } else { "" });
                canvas.text(area, &count, Role::TextDim)
            }
            Row::Line { text, cut, marks, .. } => {
                area = canvas.text(area, number, Role::TextOk);
                let cut_mark = if *cut { canvas.theme.marks().more_left } else { "" };
                area = canvas.text(area, cut_mark, Role::TextDim);
                area = canvas.line(area, &mark(&line(text, Role::Text), marks));
                let note = marks.is_empty().then_some("  (changed since the search)");
                canvas.text(area, note.unwrap_or_default(), Role::TextWarn)
            }
            Row::Context { text, .. } => canvas.text(area, &format!("{number}{}", expand_tabs(text)), Role::TextDim),
            Row::Gap => canvas.text(area, &format!("{}\u{22ef}", " ".repeat(number.len())), Role::TextDim),
            Row::Gone { why, .. } => canvas.line(
                area,
                &[(number.to_owned(), Role::TextDim), (why.clone(), Role::TextError)],
            ),
        };
    }

    pub(super) fn search_summary(&self, snapshot: &Snapshot) -> Line {
        if snapshot.query.text.is_empty() {
            return Line::new();
        }
        let (totals, seconds) = (snapshot.totals, snapshot.elapsed.as_secs_f64());
        let mut figures = format!(
            "{} {} in {} of {}",
            grouped(totals.matches),
            if totals.matches == 1 { "match" } else { "matches" },
            grouped(totals.groups),
            plural(skipped::searched_files(snapshot), "file"),
        );
        // The reasons for skipped files need the space.
        if snapshot.fault_count == 0 {
            figures += &format!(", {}, {}", Bytes(snapshot.bytes), duration(snapshot.elapsed));
            if seconds > 0.05 && snapshot.bytes > 0 {
                figures += &format!(", {}/s", Bytes((snapshot.bytes as f64 / seconds) as u64));
            }
        }
        let index = match &snapshot.index {
            Some(Ok(_)) => "  indexed".to_owned(),
            Some(Err(IndexUnavailable::Missing)) if snapshot.elapsed >= SLOW_SEARCH => "  no index (l)".to_owned(),
            Some(Err(reason)) if snapshot.elapsed >= SLOW_SEARCH => format!("  index not used (l): {reason}"),
            _ => String::new(),
        };
        let mut parts = Line::new();
        // The typed query is invalid, or has no results yet.
        if snapshot.query != self.query {
            parts.push(("previous query: ".to_owned(), Role::TextWarn));
        }
        parts.push((figures, Role::TextDim));
        if totals.unlisted > 0 {
            let unlisted = plural(totals.unlisted, "line");
            parts.push((format!("  {unlisted} not listed"), Role::TextWarn));
        }
        if snapshot.fault_count > 0 {
            parts.push((
                format!("  {} (l)", skipped::reasons(snapshot).join("; ")),
                Role::TextWarn,
            ));
        }
        if snapshot.state == State::Running {
            parts.push(("  Esc stops".to_owned(), Role::TextInfo));
        }
        parts.push((index, Role::TextDim));
        let binary = skipped::binary(snapshot).filter(|_| snapshot.fault_count == 0);
        parts.extend(binary.map(|text| (format!("  {text}"), Role::TextDim)));
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_written_as_uris() {
        assert_eq!(file_uri(Path::new("/a b/\u{e4}")).unwrap(), "file:///a%20b/%C3%A4");
        assert_eq!(file_uri(Path::new("a")), None);
    }
}
