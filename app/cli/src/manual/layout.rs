//! Lays out the blocks of a page for a terminal's width.

use std::ops::Range;

use clap::builder::styling::{AnsiColor, Style};

use super::document::{Block, Emphasis, FIXED_SPACE, Text};

const CODE_INDENT: &str = "    ";
const COLUMN_GAP: usize = 2;
/// A table whose columns would have to wrap at less than this is shown as a list.
const MIN_WRAPPED_COLUMN: usize = 18;

#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) width: usize,
    /// Whether the output has escape sequences. Without them, headings are underlined with a row of characters.
    pub(super) has_styles: bool,
}

/// A row of text, and the columns that it takes.
struct Row {
    text: String,
    width: usize,
}

impl Layout {
    /// Returns the lines of the blocks, with an empty line between two blocks. Only code is wider than the layout.
    pub(super) fn lines(self, blocks: &[Block]) -> Vec<String> {
        Vec::from_iter(blocks.iter().map(|block| self.block(block))).join(&String::new())
    }

    fn block(self, block: &Block) -> Vec<String> {
        match block {
            Block::Heading { level, text } => self.heading(*level, text),
            Block::Paragraph(text) => self.paragraph(text, Style::new()),
            Block::Code(code) => code.lines().map(|line| indented(CODE_INDENT, line)).collect(),
            Block::List(items) => items
                .iter()
                .flat_map(|(marker, blocks)| self.item(marker, blocks))
                .collect(),
            Block::Table(rows) => self.table(rows),
        }
    }

    fn narrowed(self, by: usize) -> Self {
        let width = self.width.saturating_sub(by);
        Self { width, ..self }
    }

    fn heading(self, level: usize, text: &Text) -> Vec<String> {
        let mut lines = self.paragraph(text, Style::new().bold());
        let rule = match level {
            1 => "=",
            2 => "-",
            _ if self.has_styles => return lines,
            _ => ".",
        };
        lines.push(rule.repeat(qd_ui::width(&text.plain).min(self.width)));
        lines
    }

    fn paragraph(self, text: &Text, base: Style) -> Vec<String> {
        self.wrap(text, self.width, base)
            .into_iter()
            .map(|row| row.text)
            .collect()
    }

    fn item(self, marker: &str, blocks: &[Block]) -> Vec<String> {
        let margin = " ".repeat(marker.len());
        let prefixes = std::iter::once(marker).chain(std::iter::repeat(margin.as_str()));
        let lines = self.narrowed(marker.len()).lines(blocks);
        prefixes
            .zip(lines)
            .map(|(prefix, line)| indented(prefix, &line))
            .collect()
    }

    fn table(self, rows: &[Vec<Text>]) -> Vec<String> {
        let Some((header, body)) = rows.split_first() else {
            return Vec::new();
        };
        let Some(widths) = column_widths(rows, self.width) else {
            return Vec::from_iter(body.iter().map(|cells| self.record(header, cells))).join(&String::new());
        };
        let body = Vec::from_iter(body.iter().map(|cells| self.table_row(cells, &widths, Style::new())));
        let rule = Vec::from_iter(widths.iter().map(|width| "-".repeat(*width))).join(&" ".repeat(COLUMN_GAP));
        // If cells wrap, only an empty line shows where a row ends.
        let has_wrapped_cells = body.iter().any(|lines| lines.len() > 1);
        let body = if has_wrapped_cells {
            body.join(&String::new())
        } else {
            body.concat()
        };
        [self.table_row(header, &widths, Style::new().bold()), vec![rule], body].concat()
    }

    fn table_row(self, cells: &[Text], widths: &[usize], base: Style) -> Vec<String> {
        let columns = Vec::from_iter(
            cells
                .iter()
                .zip(widths)
                .map(|(cell, width)| self.wrap(cell, *width, base)),
        );
        let line = |index: usize| {
            let padded = columns.iter().zip(widths).map(|(rows, width)| {
                let (text, used) = rows.get(index).map_or(("", 0), |row| (row.text.as_str(), row.width));
                format!("{text}{}", " ".repeat(width.saturating_sub(used) + COLUMN_GAP))
            });
            String::from_iter(padded).trim_end().to_owned()
        };
        (0..columns.iter().map(Vec::len).max().unwrap_or(0)).map(line).collect()
    }

    /// Lays out a table's row as its first cell, and below that each other cell after the title of its column.
    fn record(self, header: &[Text], cells: &[Text]) -> Vec<String> {
        let mut lines = cells
            .first()
            .map_or_else(Vec::new, |cell| self.paragraph(cell, Style::new().bold()));
        for (title, cell) in header
            .iter()
            .zip(cells)
            .skip(1)
            .filter(|(_, cell)| !cell.plain.is_empty())
        {
            let label = if title.plain.is_empty() {
                String::new()
            } else {
                format!("{}: ", title.plain)
            };
            let shifted = |(range, emphasis): &(Range<usize>, Emphasis)| {
                (range.start + label.len()..range.end + label.len(), *emphasis)
            };
            let labelled = Text {
                plain: format!("{label}{}", cell.plain),
                emphases: cell.emphases.iter().map(shifted).collect(),
            };
            lines.extend(self.item("  - ", &[Block::Paragraph(labelled)]));
        }
        lines
    }

    fn wrap(self, text: &Text, width: usize, base: Style) -> Vec<Row> {
        let row = |range: Range<usize>| {
            let plain = text.plain[range.clone()].trim_end();
            let range = range.start..range.start + plain.len();
            let shown = if self.has_styles {
                styled(text, range, base)
            } else {
                plain.to_owned()
            };
            Row {
                text: shown.replace(FIXED_SPACE, " "),
                width: qd_ui::width(plain),
            }
        };
        qd_ui::wrap(&text.plain, width).into_iter().map(row).collect()
    }
}

fn indented(prefix: &str, line: &str) -> String {
    format!("{prefix}{line}").trim_end().to_owned()
}

/// Returns a range of the text with escape sequences. Every style ends within it, so that a pager can start at any row.
fn styled(text: &Text, range: Range<usize>, base: Style) -> String {
    let mut edges = vec![range.start, range.end];
    let all_edges = text.emphases.iter().flat_map(|(span, _)| [span.start, span.end]);
    edges.extend(all_edges.filter(|edge| range.contains(edge)));
    edges.sort_unstable();
    edges.dedup();
    let run = |(&start, &end): (&usize, &usize)| {
        let emphases = text.emphases.iter().filter(|(span, _)| span.contains(&start));
        let style = emphases.fold(base, |style, (_, emphasis)| match emphasis {
            Emphasis::Code => style.fg_color(Some(AnsiColor::Cyan.into())),
            Emphasis::Strong => style.bold(),
            Emphasis::Italic => style.italic(),
            Emphasis::Reference => style.dimmed(),
        });
        format!("{style}{}{style:#}", &text.plain[start..end])
    };
    edges.iter().zip(edges.iter().skip(1)).map(run).collect()
}

/// Returns the widths at which a table fits, by narrowing its widest columns. No word is broken.
fn column_widths(rows: &[Vec<Text>], available: usize) -> Option<Vec<usize>> {
    let count = rows.first()?.len();
    let limits = Vec::from_iter((0..count).map(|column| {
        let cells = || {
            rows.iter()
                .filter_map(|cells| cells.get(column))
                .map(|cell| cell.plain.as_str())
        };
        let longest_word = cells()
            .flat_map(|cell| cell.split(' '))
            .map(qd_ui::width)
            .max()
            .unwrap_or(0);
        let longest_cell = cells().map(qd_ui::width).max().unwrap_or(0);
        (longest_word, longest_cell)
    }));
    let widths_up_to = |cap: usize| Vec::from_iter(limits.iter().map(|(word, cell)| cap.clamp(*word, *cell)));
    let gaps = COLUMN_GAP * count.saturating_sub(1);
    let mut candidates = (MIN_WRAPPED_COLUMN..=available).rev().map(widths_up_to);
    candidates.find(|widths| widths.iter().sum::<usize>() + gaps <= available)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::{document::parse, pages::PAGES};

    fn plain(markdown: &str, width: usize) -> Vec<String> {
        let has_styles = false;
        Layout { width, has_styles }.lines(&parse("why", markdown))
    }

    #[test]
    fn a_link_shows_the_command_that_opens_it() {
        let markdown = "[a](root.md), [b](server.md#secrets), [c](#limits), [d](../../TERMS.md#x), \
                        [TERMS.md](../../TERMS.md), [e](README.md), ![f](../gallery/f.png)";
        let expected = "a (qd manual root), b (qd manual server secrets), c (qd manual why limits), d (TERMS.md), \
                        TERMS.md, e (qd manual), [Picture: f]";
        assert_eq!(plain(markdown, 200), [expected]);
    }

    #[test]
    fn prose_is_wrapped_and_code_is_not() {
        let markdown = "## Go\n\n3. one **two**\n   `three` four\n   - five\n\n```sh\nqd why --since 12h\n```";
        let expected = [
            "Go",
            "--",
            "",
            "3. one two",
            "   `three` four",
            "",
            "   - five",
            "",
            "    qd why --since 12h",
        ];
        assert_eq!(plain(markdown, 15), expected);
    }

    #[test]
    fn a_table_wraps_its_widest_column_or_becomes_a_list() {
        let markdown = "| Key | Effect |\n| - | - |\n| `q` | leaves the view and returns to the shell |\n| ✓ | ok |";
        let wrapped = [
            "Key  Effect",
            "---  -------------------------",
            "`q`  leaves the view and",
            "     returns to the shell",
            "",
            "✓    ok",
        ];
        assert_eq!(plain(markdown, 30), wrapped);
        let listed = [
            "`q`",
            "  - Effect: leaves the",
            "    view and returns",
            "    to the shell",
            "",
            "✓",
            "  - Effect: ok",
        ];
        assert_eq!(plain(markdown, 22), listed);
    }

    #[test]
    fn a_style_ends_on_each_row() {
        let layout = Layout {
            width: 6,
            has_styles: true,
        };
        let lines = layout.lines(&parse("why", "a **bold text**"));
        assert_eq!(lines, ["a \x1b[1mbold\x1b[0m", "\x1b[1mtext\x1b[0m"]);
    }

    #[test]
    fn no_page_loses_a_word_or_overflows_outside_its_code() {
        for page in PAGES {
            let blocks = parse(page.name, page.markdown);
            let text = plain(page.markdown, 200).join(" ");
            let prose = page
                .markdown
                .lines()
                .filter(|line| !line.trim_start().starts_with("```"));
            let words = prose.flat_map(|line| line.split(' '));
            let mut simple_words = words.filter(|word| word.chars().all(char::is_alphabetic));
            assert_eq!(simple_words.find(|word| !text.contains(word)), None, "{}", page.name);
            let layout = Layout {
                width: 80,
                has_styles: false,
            };
            for line in blocks.iter().flat_map(|block| layout.block(block)) {
                let is_code = line.starts_with(CODE_INDENT) && page.markdown.contains(line.trim_start());
                assert!(is_code || qd_ui::width(&line) <= 80, "{}: {line}", page.name);
            }
        }
    }
}
