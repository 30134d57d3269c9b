//! Converts a plugin's output to plain ANSI, and defines the colours that plugins see.
//!
//! A component is `ESC P z NAME ; [X/Y/WIDTH/HEIGHT ;] ITEM ; … ESC \`. An item is one `|` for each level of nesting,
//! flags, lists of character positions that each end with `$`, and the text as comma-separated UTF-8 bytes.
//!
//! Plugins receive ANSI colours as their theme, and the pane maps those to its own. So one picture serves clients
//! with different colour depths, and a change of theme needs no render.

use std::fmt::Write;

use qd_plugin_protocol::{Color, Message, single_field};
use qd_tty::Size;
use unicode_width::UnicodeWidthChar;

/// The colour index that stands for the theme's background.
pub const BACKGROUND: u8 = 0;
/// The colour index that stands for the theme's text.
pub const FOREGROUND: u8 = 15;
/// The colour index that stands for the background of a selected row.
pub const SELECTION: u8 = 8;
/// The colour index that stands for the theme's orange.
pub const ORANGE: u8 = 208;
const RED: u8 = 1;
const GREEN: u8 = 2;
const YELLOW: u8 = 3;
const BLUE: u8 = 4;
const MAGENTA: u8 = 5;
const CYAN: u8 = 6;
const SILVER: u8 = 7;

/// The text, the background and four levels of emphasis.
type Colors = [u8; 6];

const TEXT: Colors = [FOREGROUND, BACKGROUND, ORANGE, CYAN, GREEN, MAGENTA];
const SELECTED: Colors = [FOREGROUND, SELECTION, ORANGE, CYAN, GREEN, MAGENTA];
const TITLE: Colors = [GREEN, BACKGROUND, ORANGE, CYAN, GREEN, MAGENTA];
const FAILURE: Colors = [RED, BACKGROUND, YELLOW, ORANGE, SILVER, MAGENTA];
const RIBBON: Colors = [BACKGROUND, SILVER, RED, FOREGROUND, BLUE, MAGENTA];
const SELECTED_RIBBON: Colors = [BACKGROUND, GREEN, RED, ORANGE, MAGENTA, BLUE];

const ARROW: &str = "\u{e0b0}";
const RESET: &str = "\x1b[m";

/// Components beyond these limits are not drawn.
const MAX_EXPANDED_BYTES: usize = 16 << 20;
const MAX_ITEMS: usize = 100_000;

/// Returns the encoded theme. Its fields are lists of colours, with the tags 1 to 15.
pub(crate) fn styling() -> Vec<u8> {
    let clients = [MAGENTA, BLUE, MAGENTA, YELLOW, CYAN, ORANGE, RED, SILVER, GREEN, YELLOW];
    #[rustfmt::skip]
    let fields: [&[u8]; 15] = [
        &TEXT, &SELECTED, &RIBBON, &SELECTED_RIBBON, &TITLE, &TEXT, &SELECTED, &TEXT, &SELECTED, &TEXT, &TITLE, &TITLE,
        &TITLE, &FAILURE, &clients,
    ];
    let encode = |tag, index: &u8| {
        let (is_indexed, index) = (true, Some((*index).into()));
        single_field(tag, Color { is_indexed, index }.encode_to_vec())
    };
    let fields = (1..).zip(fields);
    fields
        .flat_map(|(tag, colors)| colors.iter().flat_map(move |index| encode(tag, index)))
        .collect()
}

#[derive(Default)]
struct Item {
    level: usize,
    is_selected: bool,
    is_opaque: bool,
    is_disabled: bool,
    /// Each character with a bit for each list that names it: four for emphasis, then dim, not bold, error, success.
    characters: Vec<(char, u8)>,
}

impl Item {
    fn parse(source: &str) -> Self {
        let unnested = source.trim_start_matches('|');
        let rest = unnested.trim_start_matches(['x', 'z', 'd']);
        let flags = &unnested[..unnested.len() - rest.len()];
        let (lists, text) = rest.rsplit_once('$').unwrap_or(("", rest));
        let bytes = Vec::from_iter(text.split(',').filter_map(|byte| byte.parse::<u8>().ok()));
        let mut characters = Vec::from_iter(String::from_utf8_lossy(&bytes).chars().map(|character| (character, 0)));
        let is_disabled = flags.contains('d');
        for (bit, list) in (0..8).zip(lists.split('$')).filter(|_| !is_disabled) {
            for index in list.split(',').filter_map(|index| index.parse::<usize>().ok()) {
                characters
                    .get_mut(index)
                    .into_iter()
                    .for_each(|(_, marks)| *marks |= 1 << bit);
            }
        }
        Self {
            level: source.len() - unnested.len(),
            is_selected: flags.contains('x') && !is_disabled,
            is_opaque: flags.contains(['x', 'z']) && !is_disabled,
            is_disabled,
            characters,
        }
    }

    fn width(&self) -> usize {
        self.characters
            .iter()
            .filter_map(|(character, _)| character.width())
            .sum()
    }

    fn colors(&self) -> Colors {
        if self.is_selected { SELECTED } else { TEXT }
    }

    fn set_style(&self, out: &mut String, colors: Colors, marks: u8) {
        let color = match marks {
            _ if marks & 64 != 0 => RED,
            _ if marks & 128 != 0 => GREEN,
            _ => (marks & 15)
                .checked_ilog2()
                .map_or(colors[0], |level| colors[2 + level as usize]),
        };
        let weight = match marks {
            _ if self.is_disabled => "3;",
            _ if marks & 32 != 0 => "",
            _ if marks & 16 != 0 => "2;",
            _ => "1;",
        };
        let _infallible = write!(out, "\x1b[0;{weight}38;5;{color}m");
        if self.is_opaque {
            let _infallible = write!(out, "\x1b[48;5;{}m", colors[1]);
        }
    }

    /// Writes `prefix`, the text cut at `limit` columns, and spaces up to `fill` columns.
    fn write(&self, out: &mut String, colors: Colors, prefix: &str, limit: usize, fill: usize) {
        self.set_style(out, colors, 0);
        out.push_str(prefix);
        let (mut used, mut style) = (0, 0);
        for &(character, marks) in &self.characters {
            let width = character.width().unwrap_or(0);
            if used + width > limit {
                break;
            }
            if std::mem::replace(&mut style, marks) != marks {
                self.set_style(out, colors, marks);
            }
            used += width;
            out.push(character);
        }
        self.set_style(out, colors, 0);
        out.extend(std::iter::repeat_n(' ', fill.saturating_sub(used)));
    }
}

/// Draws one component. Invalid ones draw nothing.
fn component(out: &mut String, source: &str, size: Size, has_arrows: bool) -> Option<()> {
    let mut parts = source.split(';').peekable();
    let name = parts.next()?;
    let area = parts.next_if(|part| part.contains('/'));
    let [x, y, width, height] = std::array::from_fn(|index| area?.split('/').nth(index)?.parse::<usize>().ok());
    let columns = usize::from(size.cols);
    // The cursor cannot leave the pane, so rows below it would overwrite the last one.
    let visible = y.map_or(usize::MAX, |y| usize::from(size.rows).saturating_sub(y));
    let (height, limit) = (height.unwrap_or(usize::MAX).min(visible), width.unwrap_or(usize::MAX));
    let start_row = |out: &mut String, row: usize| match x.zip(y) {
        Some((x, y)) => write!(out, "\x1b[{};{}H", y + row + 1, x.min(columns) + 1).unwrap_or_default(),
        None => out.push_str(if row > 0 { "\r\n" } else { "" }),
    };
    let cells_per_row = if name == "table" {
        parts.next()?.parse().ok().filter(|count| *count > 0)?
    } else {
        1
    };
    let mut items = Vec::from_iter(parts.skip((name == "table").into()).take(MAX_ITEMS).map(Item::parse));
    match name {
        _ if visible == 0 => {}
        "text" => {
            let item = items.first()?;
            let fill = width.filter(|_| item.is_opaque).unwrap_or(0).min(columns);
            start_row(out, 0);
            item.write(out, item.colors(), "", limit, fill);
        }
        "ribbon" => {
            let item = items.first_mut()?;
            let colors = if item.is_selected { SELECTED_RIBBON } else { RIBBON };
            let arrow = if has_arrows { ARROW } else { "" };
            let limit = width.map(|width| width.saturating_sub(if has_arrows { 4 } else { 2 }));
            item.is_opaque = true;
            start_row(out, 0);
            write!(out, "\x1b[0;38;5;{BACKGROUND};48;5;{}m{arrow}", colors[1]).ok()?;
            item.write(
                out,
                colors,
                " ",
                limit.unwrap_or(usize::MAX),
                limit.unwrap_or(0).min(columns),
            );
            write!(out, " \x1b[0;38;5;{};48;5;{BACKGROUND}m{arrow}{RESET}", colors[1]).ok()?;
        }
        "nested_list" => {
            let indent = |item: &Item| (item.level * 2 + 3).min(columns.max(3));
            let widest = items.iter().map(|item| indent(item) + item.width()).max()?;
            for (row, item) in items
                .iter()
                .enumerate()
                .take(height.min(MAX_EXPANDED_BYTES / 16 / columns))
            {
                let (indent, bullet) = (indent(item), ["> ", "- "][item.level % 2]);
                let fill = width.unwrap_or(widest).min(columns).saturating_sub(indent);
                start_row(out, row);
                item.write(
                    out,
                    item.colors(),
                    &format!("{bullet:>indent$}"),
                    limit.saturating_sub(indent),
                    fill,
                );
                out.push_str(RESET);
            }
        }
        "table" => {
            let (mut widths, mut used) = (vec![0; cells_per_row.min(items.len()).min(columns)], 0);
            for row in items.chunks(cells_per_row) {
                (widths.iter_mut().zip(row)).for_each(|(width, item)| *width = item.width().max(*width).min(columns));
            }
            widths.retain(|width| {
                used += width + 1;
                used <= limit
            });
            for (row, cells) in items.chunks(cells_per_row).enumerate().take(height) {
                start_row(out, row);
                for (column, (item, width)) in cells.iter().zip(&widths).enumerate() {
                    let colors = if row == 0 { TITLE } else { item.colors() };
                    item.write(out, colors, "", *width, width + usize::from(column + 1 < widths.len()));
                    (out.len() < MAX_EXPANDED_BYTES).then(|| out.push_str(RESET))?;
                }
            }
            start_row(out, items.chunks(cells_per_row).count().min(height));
        }
        _ => {}
    }
    Some(())
}

/// Replaces the components by ANSI text, and makes each line feed start a new line. `size` must not be empty.
pub(crate) fn expand(output: &[u8], size: Size, has_arrows: bool) -> Vec<u8> {
    let output = String::from_utf8_lossy(output);
    let mut out = String::with_capacity(output.len());
    // A final line feed would scroll a full pane, and empty a one-row bar.
    for (index, part) in output.trim_end_matches(['\r', '\n']).split("\x1bPz").enumerate() {
        let text = match part.split_once("\x1b\\") {
            _ if index == 0 => part,
            Some((source, text)) if out.len() < MAX_EXPANDED_BYTES => {
                component(&mut out, source, size, has_arrows);
                text
            }
            _ => "",
        };
        out.push_str(&text.replace('\n', "\r\n"));
    }
    out.into_bytes()
}
