//! Converts a cell's symbol to output bytes and bounds its width. Never lets a control character through.

use qd_tty::{Attrs, Cell};
use unicode_segmentation::UnicodeSegmentation;
use unicode_width::UnicodeWidthChar;

/// How a symbol has to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Glyph {
    /// One printable ASCII character.
    Ascii(u8),
    /// Not printable; drawn as blanks.
    Blank,
    /// Text in the scratch string, whose width is the same on all terminals.
    Sure,
    /// Text in the scratch string that may take up to `most` columns; `first` is the byte length of its first
    /// character, which takes `first_columns`.
    Unsure {
        /// The most columns any terminal gives it.
        most: usize,
        /// Bytes of the first character.
        first: usize,
        /// Columns of the first character.
        first_columns: usize,
    },
}

/// Regional indicators (flags), which take one or two columns depending on the terminal.
const FLAG_A: char = '\u{1f1e6}';
const FLAG_Z: char = '\u{1f1ff}';

/// Whether `c` changes the width of the preceding character on some terminals only.
const fn joins(c: char) -> bool {
    matches!(c,
        '\u{200d}' | '\u{fe0e}' | '\u{fe0f}' | '\u{1f3fb}'..='\u{1f3ff}' | '\u{e0020}'..='\u{e007f}' | FLAG_A..=FLAG_Z)
}

/// Whether all terminals give `c` the same width: it is old in Unicode, is not an emoji and needs no shaping. For other
/// characters, width tables vary with their version, and some terminals drop unknown ones.
const fn has_stable_width(c: char) -> bool {
    matches!(c,
        ' '..='~'
        | '\u{a1}'..='\u{ac}' | '\u{ae}'..='\u{377}' | '\u{384}'..='\u{38a}' | '\u{38e}'..='\u{3a1}' | '\u{3a3}'..='\u{482}'
        | '\u{48a}'..='\u{527}' | '\u{1e00}'..='\u{1eff}'
        | '\u{2010}'..='\u{2027}' | '\u{2030}'..='\u{205e}' | '\u{20a0}'..='\u{20b5}' | '\u{2100}'..='\u{214e}'
        // Arrows, mathematics, technical signs, frames, blocks and shapes, without those that became emoji.
        | '\u{2190}'..='\u{2319}' | '\u{2320}'..='\u{2328}' | '\u{232b}'..='\u{23db}' | '\u{2460}'..='\u{25fc}'
        | '\u{2713}' | '\u{2717}' | '\u{2800}'..='\u{28ff}'
        // Powerline symbols.
        | '\u{e0a0}'..='\u{e0a2}' | '\u{e0b0}'..='\u{e0b3}'
        // Two columns each.
        | '\u{3041}'..='\u{3096}' | '\u{309d}'..='\u{30ff}' | '\u{3001}'..='\u{3029}' | '\u{4e00}'..='\u{9fa5}'
        | '\u{ac00}'..='\u{d7a3}' | '\u{ff01}'..='\u{ff5e}'
        | '\u{fffd}')
}

fn columns(c: char) -> usize {
    c.width().unwrap_or(0)
}

/// Whether terminals may give the cluster another width than `width`.
pub(crate) fn has_ambiguous_width(cluster: &str, width: u16) -> bool {
    cluster.chars().any(joins) || cluster.chars().map(columns).sum::<usize>() != usize::from(width)
}

/// Whether a cell may continue the grapheme cluster of the cell before it.
#[inline]
fn may_continue(cell: &Cell) -> bool {
    cell.sym
        .as_char()
        .is_none_or(|c| c >= '\u{900}' && !has_stable_width(c))
}

/// Whether a row has a grapheme cluster of several cells.
pub(crate) fn has_long_cluster(row: &[Cell]) -> bool {
    let mut text = String::new();
    (1..row.len()).any(|x| {
        may_continue(&row[x]) && {
            let before = x - 1 - usize::from(x > 1 && row[x - 1].attrs.contains(Attrs::WIDE_TAIL));
            long_cluster(&row[before..], &mut text).is_some()
        }
    })
}

/// If `cells` begin with a grapheme cluster of several cells (a flag, a joined emoji), returns its columns and leaves
/// its text in `text`. Programs count each part's width, but a terminal joins the parts only if they arrive together.
pub(crate) fn long_cluster(cells: &[Cell], text: &mut String) -> Option<usize> {
    let width = |cell: &Cell| 1 + usize::from(cell.attrs.contains(Attrs::WIDE));
    let look = |cell: &Cell| (cell.fg, cell.bg, cell.ul, cell.attrs & Attrs::STYLE, cell.link);
    let head = cells.first()?;
    let mut end = width(head);
    if !cells.get(end).is_some_and(may_continue) || !matches!(resolve(head, text), Glyph::Unsure { .. }) {
        return None;
    }
    while let Some(next) = cells
        .get(end)
        .filter(|next| may_continue(next) && look(next) == look(head))
    {
        let length = text.len();
        next.sym.push_to(text);
        let added = &text[length..];
        let is_visible = added.starts_with(|c| columns(c) > 0) && !added.contains(char::is_control);
        if !is_visible || text.graphemes(true).nth(1).is_some() {
            text.truncate(length);
            break;
        }
        end += width(next);
    }
    (end > width(head) && end <= cells.len() && text.chars().map(columns).sum::<usize>() == end).then_some(end)
}

/// Resolves a cell's symbol; text is left in `text`.
pub(crate) fn resolve(cell: &Cell, text: &mut String) -> Glyph {
    let wide = cell.attrs.contains(Attrs::WIDE);
    let flagged = cell.attrs.contains(Attrs::UNSURE_WIDTH);
    text.clear();
    match cell.sym.as_char() {
        Some(' ') => return Glyph::Blank,
        Some(c @ '!'..='~') if !wide => return Glyph::Ascii(c as u8),
        Some(c) if c.is_control() => return Glyph::Blank,
        Some(c) => text.push(c),
        None => {
            cell.sym.push_to(text);
            if text.chars().any(char::is_control) {
                return Glyph::Blank;
            }
            let lead = text.find(|c| columns(c) > 0).unwrap_or(text.len());
            text.drain(..lead);
        }
    }
    let Some(head) = text.chars().next() else {
        return Glyph::Blank;
    };
    let first_columns = columns(head);
    if first_columns == 0 {
        return Glyph::Blank;
    }
    let natural: usize = text.chars().map(columns).sum();
    if !flagged && natural == 1 + usize::from(wide) && text.chars().all(has_stable_width) {
        return Glyph::Sure;
    }
    Glyph::Unsure {
        most: natural.max(2),
        first: head.len_utf8(),
        first_columns,
    }
}

#[cfg(test)]
mod tests {
    use qd_tty::Sym;

    use super::*;

    fn of(s: &str, attrs: Attrs) -> (Glyph, String) {
        let mut t = String::new();
        let g = resolve(
            &Cell {
                sym: Sym::from_cluster(s),
                attrs,
                ..Cell::BLANK
            },
            &mut t,
        );
        (g, t)
    }

    #[test]
    fn nothing_dangerous_comes_out() {
        for s in [
            "\x1b",
            "\n",
            "\u{7f}",
            "\u{9b}",
            "\u{301}",
            "a\x1b[",
            "\u{200d}\u{301}",
            " ",
        ] {
            assert_eq!(of(s, Attrs::empty()).0, Glyph::Blank, "{s:?}");
        }
        assert_eq!(of("x", Attrs::empty()).0, Glyph::Ascii(b'x'));
        assert_eq!(of("é", Attrs::empty()), (Glyph::Sure, "é".into()));
        assert_eq!(of("e\u{301}", Attrs::empty()), (Glyph::Sure, "e\u{301}".into()));
        assert_eq!(of("漢", Attrs::WIDE), (Glyph::Sure, "漢".into()));
        assert!(matches!(
            of("漢", Attrs::empty()).0,
            Glyph::Unsure {
                most: 2,
                first: 3,
                first_columns: 2
            }
        ));
        assert!(matches!(
            of("❤\u{fe0f}", Attrs::WIDE).0,
            Glyph::Unsure {
                most: 2,
                first_columns: 1,
                ..
            }
        ));
        assert!(matches!(
            of("👩\u{200d}👩\u{200d}👧", Attrs::WIDE).0,
            Glyph::Unsure { most: 6, .. }
        ));
        assert!(matches!(of("x", Attrs::WIDE).0, Glyph::Unsure { .. }));
    }

    #[test]
    fn what_tables_differ_about_is_not_relied_on() {
        for (s, attrs) in [
            ("\u{378}", Attrs::empty()),
            ("\u{ad}", Attrs::empty()),
            ("\u{1fae8}", Attrs::WIDE),
            ("\u{5e1}\u{5b0}", Attrs::empty()),
        ] {
            let (glyph, _) = of(s, attrs);
            assert!(!matches!(glyph, Glyph::Sure | Glyph::Ascii(_)), "{s:?}: {glyph:?}");
        }
        for s in [
            "\u{2502}", "\u{256d}", "\u{25cf}", "\u{2588}", "\u{44f}", "\u{fffd}", "n\u{303}", "\u{2192}",
        ] {
            assert_eq!(of(s, Attrs::empty()).0, Glyph::Sure, "{s:?}");
        }
    }
}
