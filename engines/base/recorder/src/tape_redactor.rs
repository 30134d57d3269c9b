//! Masks the secrets of one tape, when it is recorded and again when it is exported.

use qd_core::Timestamp;
use qd_redact::{Redactor, TerminalStream};

use crate::{Reader, RecorderError, TapeEntry, Track, parse_keyframe};

/// Bytes of a tape that an export masks at a time.
const EXPORT_CHUNK: usize = 1 << 20;
/// The start of a keyframe of an engine's pane, which is drawn row by row.
const ENGINE_KEYFRAME: &[u8] = b"\x1b[1H\x1b[2K";

#[derive(Default)]
pub(crate) struct TapeRedactor {
    pub(crate) stream: TerminalStream,
    /// A replacement for the end of the output that preceded the entries.
    pub(crate) revised_tail: Vec<u8>,
    /// The number of secrets masked at each time.
    pub(crate) counts: Vec<(Timestamp, u64)>,
}

/// Overwrites the end of the output in `entries` with `tail`, and returns the start of `tail` that did not fit.
pub(crate) fn overwrite_end<'t>(entries: &mut [(Timestamp, TapeEntry)], mut tail: &'t [u8]) -> &'t [u8] {
    for (_, entry) in entries.iter_mut().rev() {
        if tail.is_empty() {
            break;
        }
        if let TapeEntry::Output(bytes) = entry {
            let (rest, end) = tail.split_at(tail.len().saturating_sub(bytes.len()));
            bytes.truncate(bytes.len() - end.len());
            bytes.extend_from_slice(end);
            tail = rest;
        }
    }
    tail
}

impl TapeRedactor {
    /// Masks the entries from index `next` on. Earlier ones change if a secret turns out to have started in them.
    pub(crate) fn mask(&mut self, redactor: &Redactor, entries: &mut [(Timestamp, TapeEntry)], mut next: usize) {
        while let Some((at, entry)) = entries.get_mut(next) {
            let at = *at;
            next += 1;
            let count = match entry {
                TapeEntry::Size { cols, .. } => {
                    self.stream.resize(*cols);
                    0
                }
                TapeEntry::Picture(picture) => {
                    let (cols, _, drawing) = parse_keyframe(picture).unwrap_or_default();
                    self.stream.resize(cols);
                    if drawing.starts_with(ENGINE_KEYFRAME) {
                        redactor.mask_rows(picture, cols, &[])
                    } else {
                        self.stream.screen(redactor, picture)
                    }
                }
                TapeEntry::Output(first) => {
                    // One scan for all consecutive output, because each scan repeats the history.
                    let mut run = first.clone();
                    while let Some((_, TapeEntry::Output(more))) = entries.get(next) {
                        run.extend_from_slice(more);
                        next += 1;
                    }
                    let masked = self.stream.output(redactor, &mut run);
                    let tail = [masked.revised_tail, run].concat();
                    let earlier = overwrite_end(&mut entries[..next], &tail);
                    self.revised_tail
                        .truncate(self.revised_tail.len().saturating_sub(earlier.len()));
                    self.revised_tail.extend_from_slice(earlier);
                    masked.count
                }
            };
            self.counts.extend((count > 0).then_some((at, count)));
        }
    }
}

impl Reader {
    /// Like [`Reader::tape`], with the current rules applied. Returns the number of secrets masked, now or when
    /// recorded.
    pub(crate) fn redacted_tape(
        &self,
        redactor: &Redactor,
        track: Track,
        from: Timestamp,
        to: Timestamp,
        mut each: impl FnMut(Timestamp, TapeEntry),
    ) -> Result<Vec<(Timestamp, u64)>, RecorderError> {
        let (mut tape, mut pending) = (TapeRedactor::default(), Vec::new());
        let (mut masked, mut bytes, mut first) = (0, 0, to);
        self.tape(track, from, to, |at, entry| {
            first = first.min(at);
            bytes += match &entry {
                TapeEntry::Output(data) | TapeEntry::Picture(data) => data.len(),
                TapeEntry::Size { .. } => 0,
            } + size_of::<TapeEntry>();
            pending.push((at, entry));
            if bytes >= EXPORT_CHUNK {
                tape.mask(redactor, &mut pending, masked);
                // The newest chunk is held back, since the next one may revise it.
                pending.drain(..masked).for_each(|(at, entry)| each(at, entry));
                (masked, bytes) = (pending.len(), 0);
            }
        })?;
        tape.mask(redactor, &mut pending, masked);
        pending.into_iter().for_each(|(at, entry)| each(at, entry));
        let recorded: Vec<_> = self.recovering(|| {
            self.db()
                .prepare("SELECT at, count FROM redaction WHERE at BETWEEN ? AND ? AND track = ?")?
                .query_map([first.0, to.0, track.0], |r| {
                    Ok((Timestamp(r.get(0)?), u64::from(r.get::<_, u32>(1)?)))
                })?
                .collect()
        })?;
        Ok([recorded, tape.counts].concat())
    }
}
