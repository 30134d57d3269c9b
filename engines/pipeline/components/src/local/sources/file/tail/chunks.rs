//! Builds batches from the read buffer or from decoded or joined text, each with the file range that it covers.

use std::time::Instant;

use bytes::Bytes;
use encoding_rs::Encoding;
use qd_pipeline_model::{Line, MAX_BATCH_BYTES, MAX_BATCH_EVENTS};

use super::{
    super::mark::{Mark, last},
    LineChunk, MAX_MARKS, ReadContext, Tail,
};

impl Tail {
    fn mark(&mut self, end: u64, tail: Mark) {
        if self.known.marks.len() == MAX_MARKS {
            self.known.marks.pop_front();
        }
        self.known.marks.push_back((end, tail));
    }

    /// Marks skipped input as delivered when a read produced no lines.
    pub(super) fn pass(&mut self, data: &[u8], at: u64) {
        let end = self.begin;
        if end > self.known.sent && self.group.is_none() {
            let tail = tail_at(data, at, end);
            self.known.progress.delivered(self.known.sent, end, tail);
            self.mark(end, tail);
            self.known.sent = end;
        }
    }

    /// Builds batches that share the read buffer.
    pub(super) fn share(
        &mut self,
        cx: &ReadContext,
        block: Vec<u8>,
        n: usize,
        at: u64,
        lines: Vec<Line>,
        out: &mut Vec<LineChunk>,
    ) {
        let all = self.begin;
        let mut cuts: Vec<(usize, u64, Mark)> = Vec::new();
        {
            let data = block.get(..n).unwrap_or_default();
            let mut from = 0;
            while from < lines.len() {
                let mut to = chunk_end(&lines, from);
                if let Some(extension) = &cx.extension {
                    let text = |line: &Line| data.get(line.start as usize..line.end as usize).unwrap_or_default();
                    let chunk = lines.get(from..to).unwrap_or_default();
                    let last_complete = chunk.iter().rposition(|line| !extension.is_partial(text(line)));
                    to = last_complete.map_or(to, |index| from + index + 1);
                }
                let end = lines.get(to).map_or(all, |l| l.offset);
                cuts.push((to, end, tail_at(data, at, end)));
                from = to;
            }
        }
        let block = cx.pool.share(block, n);
        let mut lines = lines.into_iter();
        let mut from = 0;
        for (to, end, tail) in cuts {
            let lines: Vec<Line> = lines.by_ref().take(to - from).collect();
            from = to;
            out.push(self.chunk(block.clone(), lines, end, tail));
        }
    }

    fn chunk(&mut self, block: Bytes, lines: Vec<Line>, end: u64, tail: Mark) -> LineChunk {
        let range = self.known.sent..end;
        self.mark(end, tail);
        self.known.sent = end;
        LineChunk {
            block,
            bytes: lines.iter().map(|l| u64::from(l.end - l.start)).sum(),
            lines,
            range,
            tail,
        }
    }

    /// Builds batches of decoded or joined text. Returns `None` if the read buffer can be used as it is.
    pub(super) fn chunks(&mut self, cx: &ReadContext, data: &[u8], at: u64, lines: &[Line]) -> Option<Vec<LineChunk>> {
        if cx.charset.is_none() && cx.rules.is_none() {
            return None;
        }
        let now = Instant::now();
        let mut converted = ConvertedLines::default();
        let mut group = self.group.take();
        for line in lines {
            let raw = data.get(line.start as usize..line.end as usize).unwrap_or_default();
            converted.raw += raw.len() as u64;
            let decoded = cx.charset.map(|c| decode(c, raw));
            let text = decoded.as_deref().map_or(raw, str::as_bytes);
            match &cx.rules {
                Some(rules) => {
                    let describe = || (line.offset, tail_at(data, at, line.offset));
                    rules.feed(&mut group, text, describe, now, |text, first| {
                        converted.push(text, first.map_or(line.offset, |(offset, _)| offset));
                    });
                }
                None => converted.push(text, line.offset),
            }
        }
        self.group = group;
        let (end, tail) = match &self.group {
            Some(g) => g.first,
            None => (self.begin, tail_at(data, at, self.begin)),
        };
        Some(self.converted(converted, data, at, end, tail))
    }

    /// Splits converted text into batches up to offset `all`. Each ends where the next one's first line starts.
    fn converted(&mut self, converted: ConvertedLines, data: &[u8], at: u64, all: u64, tail: Mark) -> Vec<LineChunk> {
        if converted.lines.is_empty() {
            if all > self.known.sent && self.group.is_none() {
                self.known.progress.delivered(self.known.sent, all, tail);
                self.mark(all, tail);
                self.known.sent = all;
            }
            return Vec::new();
        }
        let block = Bytes::from(converted.text);
        let mut out = Vec::new();
        let mut from = 0;
        while from < converted.lines.len() {
            let to = chunk_end(&converted.lines, from);
            let lines = converted.lines.get(from..to).unwrap_or_default().to_vec();
            let (end, tail) = match converted.lines.get(to) {
                Some(next) => (next.offset, tail_at(data, at, next.offset)),
                None => (all, tail),
            };
            out.push(self.chunk(block.clone(), lines, end, tail));
            from = to;
        }
        if let Some(p) = out.first_mut() {
            p.bytes = converted.raw;
        }
        for p in out.iter_mut().skip(1) {
            p.bytes = 0;
        }
        out
    }

    pub(crate) fn flush_group(&mut self) -> Vec<LineChunk> {
        let Some(group) = self.group.take() else {
            return Vec::new();
        };
        let mut converted = ConvertedLines::default();
        converted.push(&group.text, group.first.0);
        let tail = Mark::of(&self.before);
        self.converted(converted, &[], self.begin, self.begin, tail)
    }

    /// Flushes everything at the end of input, including an unterminated last line.
    pub(crate) fn flush(&mut self, cx: &ReadContext) -> Vec<LineChunk> {
        let mut out = Vec::new();
        if self.has_partial() {
            let data = [self.before.as_slice(), &self.partial].concat();
            let at = self.begin - self.before.len() as u64;
            let start = u32::try_from(self.before.len()).unwrap_or(u32::MAX);
            let line = Line {
                start,
                end: u32::try_from(data.len()).unwrap_or(u32::MAX),
                offset: self.begin,
            };
            self.begin += self.partial.len() as u64;
            self.partial.clear();
            self.before = last(&data).to_vec();
            match self.chunks(cx, &data, at, &[line]) {
                Some(chunks) => out = chunks,
                None => {
                    let tail = Mark::of(&self.before);
                    out.push(self.chunk(Bytes::from(data), vec![line], self.begin, tail));
                }
            }
        }
        out.extend(self.flush_group());
        out
    }
}

/// Decoded or joined lines.
#[derive(Default)]
struct ConvertedLines {
    text: Vec<u8>,
    lines: Vec<Line>,
    raw: u64,
}

impl ConvertedLines {
    fn push(&mut self, text: &[u8], offset: u64) {
        let start = u32::try_from(self.text.len()).unwrap_or(u32::MAX);
        self.text.extend_from_slice(text);
        let end = u32::try_from(self.text.len()).unwrap_or(u32::MAX);
        self.lines.push(Line { start, end, offset });
    }
}

/// The end of the batch that begins at line `from`.
fn chunk_end(lines: &[Line], from: usize) -> usize {
    let most = (from + MAX_BATCH_EVENTS).min(lines.len());
    let Some(chunk) = lines.get(from..most) else {
        return lines.len();
    };
    let begin = chunk.first().map_or(0, |l| l.start);
    let fits = chunk.partition_point(|l| (l.end - begin) as usize <= MAX_BATCH_BYTES);
    from + fits.max(1)
}

/// The mark of the bytes before `end`; `data` begins at `at`.
fn tail_at(data: &[u8], at: u64, end: u64) -> Mark {
    let i = usize::try_from(end.saturating_sub(at)).unwrap_or(usize::MAX);
    Mark::of(last(data.get(..i.min(data.len())).unwrap_or_default()))
}

/// Decodes a line to UTF-8, replacing invalid sequences with U+FFFD and stripping a byte order mark.
fn decode(charset: &'static Encoding, raw: &[u8]) -> String {
    let (text, _) = charset.decode_without_bom_handling(raw);
    match text.strip_prefix('\u{feff}') {
        Some(rest) => rest.to_owned(),
        None => text.into_owned(),
    }
}
