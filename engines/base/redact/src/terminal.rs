//! Masks secrets in terminal output. Each character becomes `*` and escape sequences stay, so the screen keeps its shape.

use memchr::memmem;

use crate::{
    Redactor, WrappedSecrets,
    escapes::{Class, Scanner},
    line_editor::{self, Source, wrapped_lines},
    scan::{Text, is_newline},
    screen::KnownSecrets,
};

/// Bytes of earlier output that are scanned again with new output.
const HISTORY: usize = 32 << 10;
/// Bytes at the top of a screen by which it is located in the history.
const ANCHOR: usize = 160;
/// Bytes at the end of a row by which it is located in the history.
const ROW_ANCHOR: usize = 16;

/// Plain text taken from terminal output.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) text: Vec<u8>,
    /// For each byte of the text its offset in the output, or `u32::MAX`.
    sources: Vec<u32>,
    /// Offsets of a character and of the same character that it overwrote, in the order of the output.
    pub(crate) repeats: Vec<(usize, usize)>,
    /// The offsets in the text at which a shell has started a row, in ascending order.
    pub(crate) row_starts: Vec<usize>,
}

impl View {
    pub(crate) fn push(&mut self, byte: u8, source: Option<usize>) {
        self.text.push(byte);
        self.sources
            .push(source.and_then(|at| u32::try_from(at).ok()).unwrap_or(u32::MAX));
    }

    pub(crate) fn push_char(&mut self, character: char, source: Option<usize>) {
        for (n, byte) in character.encode_utf8(&mut [0; 4]).bytes().enumerate() {
            self.push(byte, source.map(|at| at + n));
        }
    }

    /// Returns the text in the order in which it was printed, and separately the titles, links and other payloads.
    fn in_print_order(output: &[u8]) -> [Self; 2] {
        let (mut text, mut payloads, mut scanner) = (Self::default(), Self::default(), Scanner::default());
        for (at, &byte) in output.iter().enumerate() {
            let was_payload = scanner == Scanner::String;
            match scanner.step(byte) {
                Class::Text => text.push(byte, Some(at)),
                Class::Payload => payloads.push(byte, Some(at)),
                Class::Break if was_payload || scanner == Scanner::String => payloads.push(b'\n', None),
                Class::Break if byte == b'\r' && output.get(at + 1).is_some_and(|b| is_newline(*b)) => {}
                Class::Break => text.push(b'\n', None),
                Class::Skip => {}
            }
        }
        [text, payloads]
    }

    /// Masks the secrets of this view in `output`, and returns how many were not masked before.
    pub(crate) fn mask(&self, redactor: &Redactor, output: &mut [u8]) -> u64 {
        self.mask_spans(redactor.find(&self.text), output)
    }

    pub(crate) fn mask_spans(&self, spans: Vec<crate::Span>, output: &mut [u8]) -> u64 {
        let mut count = 0;
        for span in spans {
            if self.text[span.clone()] == *crate::MARKER.as_bytes() {
                continue;
            }
            let (mut is_known, mut is_changed) = (false, false);
            for at in span {
                // A tab must keep moving the cursor.
                if let Some(byte) = output.get_mut(self.sources[at] as usize).filter(|byte| **byte != b'\t') {
                    is_known |= *byte != self.text[at];
                    is_changed |= *byte != b'*';
                    *byte = masked(*byte);
                }
            }
            count += u64::from(is_changed && !is_known);
        }
        for &(later, earlier) in self.repeats.iter().rev() {
            if output[later] == b'*' {
                let len = line_editor::char_at(output, earlier).map_or(1, char::len_utf8);
                output[earlier..earlier + len]
                    .iter_mut()
                    .for_each(|byte| *byte = masked(*byte));
            }
        }
        count
    }
}

/// Returns `*`, or NUL for the further bytes of a character. Terminals ignore NUL.
fn masked(byte: u8) -> u8 {
    if byte & 0xc0 == 0x80 || byte == 0 { 0 } else { b'*' }
}

impl Redactor {
    /// Masks styled lines without cursor movements, such as scrollback. Returns the number of secrets.
    pub fn mask_lines(&self, output: &mut [u8]) -> u64 {
        let (wrapped, [text, payloads]) = (wrapped_lines(output, Source::Rows, 0), View::in_print_order(output));
        [wrapped, text, payloads]
            .iter()
            .map(|view| view.mask(self, output))
            .sum()
    }

    /// Masks in `output`, a partly masked copy of `original`, the secrets of the latter.
    fn mask_output(&self, original: &[u8], output: &mut [u8], cols: u16) -> u64 {
        let [text, payloads] = View::in_print_order(original);
        let edited = line_editor::replay(original, cols);
        let differs = !edited.repeats.is_empty() || edited.text.trim_ascii_end() != text.text.trim_ascii_end();
        let views = differs.then_some(&edited).into_iter().chain([&text, &payloads]);
        views.map(|view| view.mask(self, output)).sum()
    }
}

/// The result of masking a chunk of output.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Masked {
    /// The number of new secrets.
    pub count: u64,
    /// A replacement for the last bytes of the earlier output, if this chunk revealed a secret in them.
    pub revised_tail: Vec<u8>,
}

/// The recent output of one terminal: at most 32 KiB, as printed and as masked.
#[derive(Debug, Default)]
pub struct TerminalStream {
    original: Vec<u8>,
    masked: Vec<u8>,
    /// Bytes returned to the caller since output was last skipped.
    revisable: usize,
    cols: u16,
    wrapped: WrappedSecrets,
}

impl TerminalStream {
    /// Sets the width at which lines wrap.
    pub fn resize(&mut self, cols: u16) {
        self.cols = cols;
    }

    /// Masks the next chunk of output in place.
    pub fn output(&mut self, redactor: &Redactor, chunk: &mut [u8]) -> Masked {
        let known = self.original.len();
        self.original.extend_from_slice(chunk);
        let mut masked = [&self.masked, &*chunk].concat();
        let wrapped = wrapped_lines(&self.original, Source::Echo, self.cols);
        let secrets = redactor.find(&wrapped.text);
        self.wrapped.remember(&wrapped, &secrets);
        let count =
            wrapped.mask_spans(secrets, &mut masked) + redactor.mask_output(&self.original, &mut masked, self.cols);
        chunk.copy_from_slice(&masked[known..]);
        // The oldest part of the history has lost its own context, so what is found there is not reliable.
        let oldest = known.saturating_sub(self.revisable.min(HISTORY / 2));
        let revised = (oldest..known)
            .find(|at| masked[*at] != self.masked[*at])
            .unwrap_or(known);
        let revised_tail = masked[revised..known].to_vec();
        let is_changed = revised < known || *chunk != self.original[known..];
        self.revisable = self.revisable.saturating_add(chunk.len());
        let start = history_start(&self.original);
        (self.original, self.masked) = (self.original[start..].to_vec(), masked[start..].to_vec());
        Masked {
            count: if is_changed { count } else { 0 },
            revised_tail,
        }
    }

    /// Takes output that is not stored, as context for what follows.
    pub fn skip(&mut self, redactor: &Redactor, mut output: Vec<u8>) {
        self.output(redactor, &mut output);
        self.mark_gap();
    }

    /// Notes that earlier output was lost, so it can no longer be revised.
    pub fn mark_gap(&mut self) {
        self.revisable = 0;
    }

    /// Masks a redraw of the whole screen in place, and returns the number of secrets.
    ///
    /// The name of a secret may have scrolled away, so the output that preceded the top row is scanned with it.
    pub fn screen(&self, redactor: &Redactor, screen: &mut [u8]) -> u64 {
        let original = screen.to_vec();
        let mut count = redactor.mask_output(&original, screen, self.cols);
        let ([visible, _], [history, _]) = (View::in_print_order(&original), View::in_print_order(&self.original));
        count += visible.mask_spans(KnownSecrets::new(self.wrapped.parts()).find(&visible.text), screen);
        // A line break from before the history can only be guessed.
        let guessed = wrapped_lines(&original, Source::Rows, self.cols);
        let is_unknown_break = |start: &usize| {
            let row_end = &guessed.text[start.saturating_sub(ROW_ANCHOR)..*start];
            Text(row_end).before(row_end.len()) != b'\n' && memmem::find(&history.text, row_end).is_none()
        };
        if guessed.row_starts.iter().any(is_unknown_break) {
            count += guessed.mask(redactor, screen);
        }
        let top = &visible.text[..visible.text.len().min(ANCHOR)];
        let first_line = &top[..Text(top).skip(0, |b| b != b'\n')];
        let anchors = [top, first_line].map(<[u8]>::trim_ascii_end);
        let mut anchors = anchors.into_iter().filter(|anchor| !anchor.is_empty());
        let Some(start) = anchors.find_map(|anchor| memmem::rfind(&history.text, anchor)) else {
            return count;
        };
        let context = &history.text[start.saturating_sub(HISTORY / 2)..start];
        let extended = View {
            text: [context, &visible.text].concat(),
            sources: [vec![u32::MAX; context.len()], visible.sources].concat(),
            ..View::default()
        };
        count + extended.mask(redactor, screen)
    }
}

/// Returns where to cut the history: at the start of a line, else of an escape sequence.
fn history_start(output: &[u8]) -> usize {
    let Some(start) = output.len().checked_sub(HISTORY) else {
        return 0;
    };
    let window = &output[start..start + HISTORY / 4];
    start
        + memchr::memchr(b'\n', window)
            .or_else(|| memchr::memchr(0x1b, window))
            .unwrap_or(0)
}
