//! Finds the frames of stack traces, and the names of exceptions, anywhere in a line.

use std::sync::LazyLock;

use memchr::{memchr, memmem};
use regex::bytes::{Regex, RegexBuilder};

use super::LOOKAHEAD;
use super::text::contains;

/// After a row of this length, too few others fit into [`LOOKAHEAD`] to show whether it starts a trace.
pub(super) const LONG_ROW_BYTES: usize = LOOKAHEAD / 4;

/// A pattern of the given alternatives, which is compiled on first use.
struct Pattern(Option<Regex>);

impl Pattern {
    fn new(alternatives: &[&str], end: &str) -> Pattern {
        let pattern = format!("(?:{}){end}", alternatives.join("|"));
        Pattern(RegexBuilder::new(&pattern).unicode(false).build().ok())
    }

    fn find(&self, text: &[u8]) -> Option<usize> {
        Some(self.0.as_ref()?.find(text)?.start())
    }
}

/// The frames, and the headings that only frames follow. Each ends its line, apart from what a wrapper
/// appends: a closing quote, or notes such as `, referer: URL`.
static FRAME: LazyLock<Pattern> = LazyLock::new(|| {
    let alternatives = [
        // at shop.Cart.sum(Cart.java:40) ~[app.jar:1.0]
        // at Shop.Cart.Sum(Int32 id) in /src/Cart.cs:line 40
        r"\bat [A-Za-z_$<][^\s(]*[._][^\s(]*\([^()]*\)(?: ~?\[.*\]| in .+:\S* ?\d+)?",
        // at Shop.Cart.Sum (System.Int32 id) [0x00012] in <a1b2>:0
        r"\bat \S+ \(.*\) [\[<]0x.*",
        // at async Cart.sum [as total] (/srv/cart.js:40:7)
        r"\bat (?:async |new )?\S+ (?:\[as \S+ )?\((?:.*[A-Za-z>\]]\d*:\d+:\d+|<anonymous>|native|index \d+)\)(?: \{|,)?",
        // at shop.Cart.sum (Cart.java:40)
        r"\bat \S+ \(\w+\.(?:java|kt|scala|groovy|go):\d+\)",
        // at /srv/cart.js:40:7
        r"\bat (?:async )?\S*[A-Za-z>]:\d+:\d+(?: \{|,)?",
        // File "/srv/shop.py", line 9, in charge
        r#"\bFile "[^"]+", line \d+(?:, .*)?"#,
        // goroutine 1 [running]:
        r"\bgoroutine \d+ [^:]*\]:",
        // /srv/cart.go:40 +0x1d
        r#"(?:\b[A-Z]:)?[^\s\]|":]+\.(?:go|s):\d+ (?:\+0x.*|\(0x\w+\))"#,
        r"\t\S+\.go:\d+",
        // rack (3.0.8) lib/rack.rb:40:in `call'
        r#"(?:\bfrom |[\w-]+ \(\d[\w.]*\) )?(?:\b[A-Z]:|<internal:)?[^\s\]|":]+:\d+:in [`'][^']*'"#,
        // #0 /srv/cart.php(40): Db->query()
        r"#\d+ (?:\S+\(\d+\): .*|\[internal function\]: .*|\{main\})",
        r"(?:PHP )?Stack trace:|\[stacktrace\]|\b[Ss]tack backtrace:|note: run with `RUST_BACKTRACE.*",
    ];
    Pattern::new(&alternatives, r#"(?:, [a-z]+: \S+)*"?$"#)
});

/// The lines that are frames within a trace, but too ordinary to be looked for elsewhere.
static WEAK_FRAME: LazyLock<Pattern> = LazyLock::new(|| {
    let alternatives = [
        r"^\s*\S+\.(?:go|s|rb|erb|haml|slim):\d+",
        r"^\s*at \S*[._/<(].*[)\d]",
        r"^\s*from \S+:\d+",
    ];
    Pattern::new(&alternatives, "$")
});

/// The first lines that need no frame to be recognised.
static OPENING: LazyLock<Pattern> = LazyLock::new(|| {
    let alternatives = [
        r"(?:  \+ Exception Group )?Traceback \(most recent call last\):",
        r"\bthread '[^']*' (?:\(\d+\) )?panicked at ",
    ];
    Pattern::new(&alternatives, "")
});

/// The words with which runtimes name a failure.
static EXCEPTION: LazyLock<Pattern> = LazyLock::new(|| {
    let alternatives = [
        r"(?:Error|Exception|Throwable|Fault|Rejection)(?:: | ?[\[(]|$)",
        r"\w::[A-Z]\w+(?:: | \()|:in [`'][^']*': ",
        r"\bpanic(?:: | serving | recovered|ked at )|[Ff]atal error: |Traceback \(most ",
    ];
    Pattern::new(&alternatives, "")
});

/// The parts of [`FRAME`] and [`OPENING`] that colours and escapes leave intact. Each starts with a literal of three
/// bytes or more, so that the search is vectorised.
const HINTS: [&str; 5] = [
    r"at [A-Za-z_$<\\][^\s(]*\(",
    r"at (?:async |new )?\S+ (?:\[as \S+ )?\S*\(",
    r"at (?:async )?\S*[A-Za-z>]:\d+:\d",
    r#"File "|File \\|Traceback \(|goroutine \d|:in [`'\\]|php\(\d|panicked at "#,
    r"Stack trace:|\[stacktrace\]|tack backtrace:|#0 \{main",
];
/// The text before the line number in a frame of Go.
const GO_EXTENSION: &str = ".go:";

static FRAME_HINT: LazyLock<Pattern> = LazyLock::new(|| Pattern::new(&HINTS, ""));

/// Finds where [`FRAME_HINT`] or [`go_positions`] may first match. Most texts need only this one pass.
static FIRST_HINT: LazyLock<Pattern> =
    LazyLock::new(|| Pattern::new(&[&HINTS.join("|"), &regex::escape(GO_EXTENSION)], ""));

/// Returns the positions of possible frames of Go. They are not among the [`HINTS`], because many loggers print
/// `server.go:12` in every line, and a pattern is slow to reject a candidate.
fn go_positions(text: &[u8]) -> impl Iterator<Item = usize> {
    static FINDER: LazyLock<memmem::Finder<'static>> = LazyLock::new(|| memmem::Finder::new(GO_EXTENSION));
    let mut from = 0;
    std::iter::from_fn(move || {
        loop {
            let at = from + FINDER.find(&text[from..])?;
            from = at + GO_EXTENSION.len();
            let digits = text[from..].iter().take_while(|c| c.is_ascii_digit()).count();
            let end = &text[from + digits..];
            let has_offset = matches!(end, [b' ', b'+' | b'(', b'0', b'x', ..]);
            let ends_line = matches!(end, [b'\n', ..] | [b'\r', b'\n', ..] | [b'\\', b'n', ..]);
            if digits > 0 && (has_offset || ends_line) {
                return Some(at);
            }
        }
    })
}

/// One of these is in the first line of most traces.
static HEAD_HINT: LazyLock<Pattern> =
    LazyLock::new(|| Pattern::new(&["Error: ", r"Error \(", "Exception", "panic: ", "fatal error: "], ""));

/// The kinds of frames that the lines around them depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// A line of source code may follow it, and the exception follows the last one.
    Python,
    /// The line before it names the function.
    GoPosition,
    Goroutine,
    Other,
}

impl FrameKind {
    fn from_frame(frame: &[u8]) -> FrameKind {
        let is_go = || contains(frame, ".go:") || contains(frame, ".s:");
        match frame {
            _ if frame.starts_with(b"File \"") => FrameKind::Python,
            _ if frame.starts_with(b"goroutine ") => FrameKind::Goroutine,
            _ if !frame.starts_with(b"at ") && is_go() => FrameKind::GoPosition,
            _ => FrameKind::Other,
        }
    }
}

/// A frame in a line.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame {
    /// The index of its first byte, after any indentation.
    pub start: usize,
    pub kind: FrameKind,
}

/// Returns the frame with which the first line of a text ends.
pub(super) fn find(text: &[u8]) -> Option<Frame> {
    let line = text[..memchr(b'\n', text).unwrap_or(text.len())].trim_ascii_end();
    let frame = line[FRAME.find(line)?..].trim_ascii_start();
    Some(Frame {
        start: line.len() - frame.len(),
        kind: FrameKind::from_frame(frame),
    })
}

/// Whether a text is a frame that only indentation precedes.
pub(super) fn is_bare(text: &[u8]) -> bool {
    find(text).is_some_and(|frame| text[..frame.start].trim_ascii().is_empty())
}

/// Returns the kind of frame that a line within a trace is.
pub(super) fn kind(text: &[u8]) -> Option<FrameKind> {
    (is_bare(text) || WEAK_FRAME.find(text).is_some()).then(|| FrameKind::from_frame(text.trim_ascii_start()))
}

/// Returns the index at which a Python traceback or a Rust panic starts.
pub(super) fn opening(text: &[u8]) -> Option<usize> {
    OPENING.find(text)
}

pub(super) fn names_exception(text: &[u8]) -> bool {
    EXCEPTION.find(text).is_some()
}

/// Whether a line may have a frame or an exception.
pub(super) fn has_hint(line: &[u8]) -> bool {
    FRAME_HINT.find(line).or_else(|| HEAD_HINT.find(line)).is_some() || go_positions(line).next().is_some()
}

/// The positions in a text at which a stack trace may be behind a prefix. They spare all other lines the search for one.
#[derive(Debug)]
pub struct TraceHints<'a> {
    text: &'a [u8],
    /// The positions of possible frames, the last one first.
    frames: Vec<usize>,
}

impl<'a> TraceHints<'a> {
    /// Searches a text of whole lines.
    pub fn new(text: &'a [u8]) -> Self {
        let line_end = |at: usize| memchr(b'\n', &text[at..]).map_or(text.len(), |end| at + end);
        let Some(mut from) = FIRST_HINT.find(text) else {
            return TraceHints {
                text,
                frames: Vec::new(),
            };
        };
        let mut frames = Vec::from_iter(go_positions(text));
        while let Some(at) = FRAME_HINT.find(&text[from..]).map(|found| from + found) {
            let before = text[..at].iter().rfind(|c| !matches!(c, b' ' | b'\t'));
            if before.is_some_and(|c| *c != b'\n') {
                frames.push(at);
            }
            from = line_end(at);
            // Most frames have no prefix, and follow one another.
            while let Some(frame) = text[from..].trim_ascii_start().strip_prefix(b"at ") {
                from = line_end(text.len() - frame.len());
            }
        }
        frames.sort_by_key(|at| std::cmp::Reverse(*at));
        TraceHints { text, frames }
    }

    /// Returns whether the text may have a frame behind a prefix.
    pub fn has_frames(&self) -> bool {
        !self.frames.is_empty()
    }

    /// Returns whether the line at these indices may start a trace. Call it for the lines in their order.
    #[inline]
    pub fn is_near(&mut self, line: std::ops::Range<usize>) -> bool {
        while self.frames.pop_if(|at| *at < line.start).is_some() {}
        self.frames.last().is_some_and(|at| *at < line.end + LOOKAHEAD)
            || line.len() > LONG_ROW_BYTES && self.text.get(line).and_then(|text| HEAD_HINT.find(text)).is_some()
    }
}
