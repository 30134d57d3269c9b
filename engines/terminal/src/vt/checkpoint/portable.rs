//! The portable checkpoint format: the escape sequences that redraw the terminal. Every build reads it, so it is used
//! to upgrade to a build with another checkpoint version. It covers text with styles and links, shell marks, the
//! cursor, modes, title, colours and an unfinished sequence or character. It omits tab stops and the saved cursor.

use std::ops::Range;

use alacritty_terminal::term::TermMode;
use qd_tty::{Attrs, Cell, Color, LinkId, Size, link_uri};

use super::state::PRIVATE;
use crate::{
    ModifyOtherKeys, RestoreError, ScrollbackLimits, Vt,
    vt::core::{Core, MarkKind},
};

/// Distinguishes this format from a regular checkpoint.
pub(super) const MAGIC: [u8; 4] = *b"qdtx";
/// The magic, columns and rows.
const HEAD: usize = 8;

impl Vt {
    /// Appends the state, including scrollback, in the portable format that [`Vt::restore`] reads in every build.
    pub fn portable(&mut self, out: &mut Vec<u8>) {
        let size = self.core.reported_size;
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&size.cols.to_le_bytes());
        out.extend_from_slice(&size.rows.to_le_bytes());
        self.redraw(u64::MAX, out);
    }

    /// Appends the output that draws the screen on an empty terminal of its size, with at most `history` lines of the scrollback
    /// before it, and leaves that terminal in the same modes.
    pub fn redraw(&mut self, history: u64, out: &mut Vec<u8>) {
        let wanted = history.saturating_add(self.core.reported_size.rows.into());
        let core = &mut self.core;
        let alt = core.alt();
        core.with_main(|c| {
            write_lines(
                c,
                c.first_line().max(c.end_line().saturating_sub(wanted))..c.end_line(),
                out,
            );
            write_keyboard(&c.kitty[0], out);
            write_cursor(c, out);
        });
        if alt {
            out.extend_from_slice(b"\x1b[?1049h\x1b[m\x1b[2J\x1b[H");
            write_lines(core, core.first_line()..core.end_line(), out);
            write_keyboard(&core.kitty[1], out);
        }
        write_modes(core, out);
        write_cursor(core, out);
        super::parser::write_unfinished(&self.parser, out);
    }

    /// Returns whether the output so far ends inside an escape sequence, which [`Vt::redraw`] does not reproduce.
    #[must_use]
    pub fn is_within_sequence(&self) -> bool {
        self.parser.state != crate::vt::parser::State::Ground
    }

    /// Appends the output that draws `cells` on row `y` (0-based).
    pub fn draw_row(y: u16, cells: &[Cell], out: &mut Vec<u8>) {
        put(out, format!("\x1b[{}H\x1b[2K", u32::from(y) + 1));
        let used = cells.iter().rposition(|c| *c != Cell::BLANK).map_or(0, |x| x + 1);
        let mut now = Cell::BLANK;
        for cell in cells[..used].iter().filter(|c| !c.attrs.contains(Attrs::WIDE_TAIL)) {
            write_style(&now, cell, out);
            now = *cell;
            cell.sym.push_bytes(out);
        }
        write_style(&now, &Cell::BLANK, out);
    }

    /// Returns the output that prints these lines, with their styles, on an empty terminal.
    #[must_use]
    pub fn styled_lines(&self, lines: Range<u64>) -> Vec<u8> {
        let mut out = Vec::new();
        let lines = lines.start.max(self.core.first_line())..lines.end.min(self.core.end_line());
        write_lines(&self.core, lines, &mut out);
        out
    }

    /// Reads what [`Vt::portable`] wrote.
    pub(super) fn from_portable(state: &[u8], limits: ScrollbackLimits) -> Result<Self, RestoreError> {
        let torn = RestoreError::Torn {
            have: state.len(),
            want: HEAD,
        };
        let [_, _, _, _, c0, c1, r0, r1] = *state.first_chunk::<HEAD>().ok_or(torn)?;
        let size = Size::new(u16::from_le_bytes([c0, c1]), u16::from_le_bytes([r0, r1]));
        let mut vt = Self::new(size, limits);
        vt.feed(state.get(HEAD..).unwrap_or_default());
        // These events and replies were already handled.
        vt.take_events();
        vt.core.replies.clear();
        Ok(vt)
    }
}

fn put(out: &mut Vec<u8>, text: impl AsRef<str>) {
    out.extend_from_slice(text.as_ref().as_bytes());
}

/// Prints lines. Wrapped ones fill their row, and the last has no line ending.
fn write_lines(core: &Core, lines: Range<u64>, out: &mut Vec<u8>) {
    let mut row = vec![Cell::BLANK; core.dims.cols];
    let mut marks = core
        .marks
        .iter()
        .filter(|m| !core.alt() && lines.contains(&m.at.line))
        .peekable();
    let mut now = Cell::BLANK;
    for n in lines.clone() {
        while marks.next_if(|m| m.at.line < n).is_some() {}
        let Some(line) = core.line(n) else { continue };
        line.fill(&mut row);
        let wrapped = core.wrapped(n);
        let used = row.iter().rposition(|c| *c != Cell::BLANK).map_or(0, |i| i + 1);
        let mut used = if wrapped { row.len() } else { used };
        for (x, cell) in row.iter().enumerate() {
            while let Some(m) = marks.next_if(|m| m.at.line == n && usize::from(m.at.col) <= x) {
                put(
                    out,
                    if m.begins == MarkKind::Prompt {
                        "\x1b]133;A\x07"
                    } else {
                        "\x1b]133;C\x07"
                    },
                );
                used = used.max(usize::from(m.at.col));
            }
            if x >= used {
                break;
            }
            if cell.attrs.contains(Attrs::WIDE_TAIL) {
                continue;
            }
            write_style(&now, cell, out);
            now = *cell;
            cell.sym.push_bytes(out);
        }
        if n + 1 < lines.end && !wrapped {
            // Reset the style so that the next line does not inherit this background.
            write_style(&now, &Cell::BLANK, out);
            now = Cell::BLANK;
            put(out, "\r\n");
        }
    }
    write_style(&now, &Cell::BLANK, out);
}

fn write_style(old: &Cell, new: &Cell, out: &mut Vec<u8>) {
    if old.link != new.link {
        let uri = Some(new.link).filter(|l| *l != LinkId::NONE).and_then(link_uri);
        put(out, format!("\x1b]8;;{}\x1b\\", uri.unwrap_or_default()));
    }
    let style = |c: &Cell| (c.fg, c.bg, c.ul, c.attrs & Attrs::STYLE);
    if style(old) == style(new) {
        return;
    }
    put(out, "\x1b[0");
    for (attr, n) in [
        (Attrs::BOLD, 1),
        (Attrs::DIM, 2),
        (Attrs::ITALIC, 3),
        (Attrs::BLINK, 5),
        (Attrs::REVERSE, 7),
        (Attrs::HIDDEN, 8),
        (Attrs::STRIKE, 9),
        (Attrs::OVERLINE, 53),
    ] {
        if new.attrs.contains(attr) {
            put(out, format!(";{n}"));
        }
    }
    let underline = new.attrs.underline() as u8;
    if underline > 0 {
        put(out, format!(";4:{underline}"));
    }
    for (color, n) in [(new.fg, 38), (new.bg, 48), (new.ul, 58)] {
        put(out, color_words(color, n));
    }
    put(out, "m");
}

fn color_words(color: Color, n: u8) -> String {
    match (color.as_indexed(), color.as_rgb()) {
        (Some(i), _) => format!(";{n}:5:{i}"),
        (_, Some((r, g, b))) => format!(";{n}:2::{r}:{g}:{b}"),
        _ => String::new(),
    }
}

fn write_keyboard(stack: &[u8], out: &mut Vec<u8>) {
    for flags in stack {
        put(out, format!("\x1b[>{flags}u"));
    }
}

fn write_modes(core: &Core, out: &mut Vec<u8>) {
    let mode = *core.term.mode();
    let m = &core.more;
    put(out, format!("\x1b[{};{}r", core.region.start + 1, core.region.end));
    for (flag, number) in PRIVATE {
        if number != 66 {
            let end = if mode.contains(flag) { 'h' } else { 'l' };
            put(out, format!("\x1b[?{number}{end}"));
        }
    }
    let more = [
        (mode.contains(TermMode::APP_KEYPAD), "\x1b="),
        (mode.contains(TermMode::INSERT), "\x1b[4h"),
        (mode.contains(TermMode::LINE_FEED_NEW_LINE), "\x1b[20h"),
        (m.mouse_x10, "\x1b[?9h"),
        (m.urxvt_mouse, "\x1b[?1015h"),
        (m.backarrow, "\x1b[?67h"),
        (m.reverse_screen, "\x1b[?5h"),
        (m.scheme_events, "\x1b[?2031h"),
        (m.modify_other == ModifyOtherKeys::Some, "\x1b[>4;1m"),
        (m.modify_other == ModifyOtherKeys::All, "\x1b[>4;2m"),
    ];
    more.iter().filter(|(on, _)| *on).for_each(|(_, text)| put(out, text));
    put(out, format!("\x1b[{} q", core.cursor_shape.decscusr()));
    put(out, format!("\x1b]2;{}\x1b\\", core.title));
    for (i, c) in &core.colors {
        let what = if *i < 256 {
            format!("4;{i}")
        } else {
            (i - 246).to_string()
        };
        put(out, format!("\x1b]{what};#{:02x}{:02x}{:02x}\x1b\\", c.r, c.g, c.b));
    }
}

/// Writes the cursor position and the current style.
fn write_cursor(core: &Core, out: &mut Vec<u8>) {
    let at = core.term.grid().cursor.point;
    let origin = core.term.mode().contains(TermMode::ORIGIN);
    let top = if origin { core.region.start } else { 0 };
    let row = usize::try_from(at.line.0).unwrap_or(0).saturating_sub(top);
    let look = core.sgr_report();
    put(out, format!("\x1b[{};{}H", row + 1, at.column.0 + 1));
    let number = core.end_line() - core.dims.rows as u64 + u64::try_from(at.line.0).unwrap_or(0);
    if let Some(line) = core.line(number).filter(|_| core.term.grid().cursor.input_needs_wrap) {
        // No sequence sets a pending wrap: only printing the row's last character again does.
        let mut cells = vec![Cell::BLANK; core.dims.cols];
        line.fill(&mut cells);
        if let Some((x, last)) = cells
            .iter()
            .enumerate()
            .rfind(|(_, c)| !c.attrs.contains(Attrs::WIDE_TAIL))
        {
            put(out, format!("\x1b[{};{}H\x1b[m", row + 1, x + 1));
            write_style(&Cell::BLANK, last, out);
            last.sym.push_bytes(out);
            write_style(last, &Cell::BLANK, out);
        }
    }
    put(out, format!("\x1b[{look}m"));
}
