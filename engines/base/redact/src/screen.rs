//! Masks the screen of an engine's pane, where text wraps inside boxes and columns rather than at the terminal's edge.

use std::collections::{BTreeMap, HashSet};

use unicode_width::UnicodeWidthChar as _;

use crate::{
    Redactor, Span,
    escapes::{Class, Scanner},
    line_editor::char_at,
    scan::{Text, is_blank},
    terminal::View,
};

/// Text that ends within this many cells of its box's edge may continue in the next row.
const MAX_PADDING: usize = 2;
/// Bytes of a known secret that are recognised before an ellipsis, and that are recognised anywhere.
const MIN_CUT_SECRET: usize = 3;
const MIN_DISTINCT_SECRET: usize = 8;
/// Maximum number of fragments of known secrets that are looked for.
const MAX_FRAGMENTS: usize = 32 << 10;

/// The text of the boxes that start in one screen column.
#[derive(Default)]
struct Column {
    view: View,
    is_wrapped: bool,
}

impl Column {
    /// Adds a row, given as characters with their offsets. `unused` cells lie between it and the edge of the box.
    fn push_row(&mut self, row: &[(char, usize)], unused: usize) {
        let end = row.iter().rposition(|(c, _)| *c != ' ').map_or(0, |last| last + 1);
        let is_margin = |(c, _): &&(char, usize)| self.is_wrapped && matches!(c, ' ' | '↪' | '↳');
        for (character, at) in row[..end].iter().skip_while(is_margin) {
            self.view.push_char(*character, Some(*at));
        }
        self.is_wrapped = end > 0 && row[end - 1].0.is_ascii() && row.len() - end + unused <= MAX_PADDING;
        if !self.is_wrapped {
            self.view.push(b'\n', None);
        }
    }
}

impl Redactor {
    /// Masks a screen whose rows each start with a cursor movement. Returns the number of secrets.
    ///
    /// `known` are texts that the pane knows to be secret. They are masked also where only a part is visible.
    pub fn mask_rows(&self, screen: &mut [u8], cols: u16, known: &[String]) -> u64 {
        let mut columns: BTreeMap<usize, Column> = BTreeMap::new();
        let (mut scanner, mut row, mut left, mut x) = (Scanner::default(), Vec::new(), 0, 0);
        for (at, &byte) in screen.iter().chain(b"\n").enumerate() {
            match (scanner.step(byte), char_at(screen, at)) {
                (Class::Break, _) if matches!(byte, b'H' | b'\n') => {
                    columns
                        .entry(left)
                        .or_default()
                        .push_row(&row, usize::from(cols).saturating_sub(x));
                    row.clear();
                    (left, x) = (0, 0);
                }
                (Class::Text, Some('│' | '┃' | '║' | '█'..='▐')) => {
                    columns.entry(left).or_default().push_row(&row, 0);
                    row.clear();
                    x += 1;
                    left = x;
                }
                (Class::Text, Some(character)) => {
                    row.push((character, at));
                    x += character.width().unwrap_or(0);
                }
                _ => {}
            }
        }
        let known = KnownSecrets::new(known);
        let mut count = self.mask_lines(screen);
        for Column { view, .. } in columns.values() {
            let spans = [self.find(&view.text), known.find(&view.text)].concat();
            count += view.mask_spans(crate::merge(spans), screen);
        }
        count
    }
}

/// Texts that are known to be secret, prepared for a search.
pub(crate) struct KnownSecrets<'a> {
    texts: &'a [String],
    fragments: HashSet<&'a [u8]>,
}

impl<'a> KnownSecrets<'a> {
    pub(crate) fn new(texts: &'a [String]) -> Self {
        let fragments = texts
            .iter()
            .flat_map(|secret| secret.trim().as_bytes().windows(MIN_DISTINCT_SECRET))
            .filter(|bytes| bytes.is_ascii())
            .take(MAX_FRAGMENTS)
            .collect();
        Self { texts, fragments }
    }

    /// Returns the sorted, disjoint spans that show one of the texts, or a part of it.
    pub(crate) fn find(&self, text: &[u8]) -> Vec<Span> {
        let mut spans = Vec::from_iter(
            self.texts
                .iter()
                .flat_map(|secret| occurrences(Text(text), secret.trim())),
        );
        let windows = text.windows(MIN_DISTINCT_SECRET).enumerate();
        spans.extend(
            windows
                .filter(|(_, bytes)| self.fragments.contains(bytes))
                .map(|(at, bytes)| at..at + bytes.len()),
        );
        crate::merge(spans)
    }
}

/// Returns where a text appears as a whole word, at the start of a row, or cut by an ellipsis or the end of its row.
fn occurrences(text: Text<'_>, secret: &str) -> impl Iterator<Item = Span> {
    let head = &secret.as_bytes()[..secret.len().min(MIN_CUT_SECRET)];
    memchr::memmem::find_iter(text.0, head).filter_map(move |start| {
        let common = text
            .rest(start)
            .iter()
            .zip(secret.bytes())
            .take_while(|(a, b)| *a == b)
            .count();
        let end = start + secret.floor_char_boundary(common);
        let is_word = common == secret.len()
            && !text.before(start).is_ascii_alphanumeric()
            && !text.at(end).is_ascii_alphanumeric();
        let is_cut = text.has(end, "…") || text.at(end) == b'\n' || text.has(end, "›") || common >= MIN_DISTINCT_SECRET;
        // A shell may have drawn it over other text.
        let starts_row = common == secret.len() && common > 1 && text.before(text.skip_back(start, is_blank)) == b'\n';
        (is_word || is_cut || starts_row).then_some(start..end)
    })
}
