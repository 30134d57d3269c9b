//! Parses the traces of Java, .NET, Node, Ruby and PHP, in which each exception precedes its frames.

use crate::{
    Frame, LibraryTest, Throwable, UNTYPED, frame,
    header::{self, Confidence},
    push_bounded,
    text::Line,
};

/// The words that introduce the cause of the exception before them.
const CAUSES: [&str; 9] = [
    "Caused by:",
    "Caused:",
    "caused by:",
    "Caused By:",
    "[cause]:",
    "cause:",
    "--->",
    "[previous exception]",
    "Causes:",
];
/// The words that introduce an exception which wraps the one before them, in PHP and Logback.
const WRAPPERS: [&str; 2] = ["Next ", "Wrapped by: "];

fn strip_any<'a>(text: &'a str, starts: &[&str]) -> Option<&'a str> {
    starts.iter().find_map(|start| text.strip_prefix(start)).map(str::trim)
}

fn is_frame(text: &str) -> bool {
    frame::parse(text).is_some() || frame::parse_php(text).is_some()
}

/// Parses an exception whose line may have its first frame too.
fn parse_located(text: &str) -> Option<(Throwable, Option<Frame>)> {
    header::parse_ruby(text).or_else(|| header::parse_php(text))
}

/// Finds the first exception among the lines before its frames. Returns its position too.
fn first_exception(lines: &[Line<'_>], has_frames: bool) -> Option<(usize, Throwable, Option<Frame>)> {
    let numbered = || lines.iter().map(|line| line.text).enumerate();
    let located = numbered().find_map(|(at, text)| parse_located(text).map(|(link, frame)| (at, link, frame)));
    if located.is_some() {
        return located;
    }
    let at_start = |least: Confidence| {
        move |(at, text): (usize, &str)| {
            let (link, _) = header::parse(text).filter(|(_, confidence)| *confidence >= least)?;
            // .NET's console logger prints its category on a line of its own.
            (least == Confidence::Certain || !link.message.is_empty() || at + 1 == lines.len()).then_some((at, link))
        }
    };
    let within = |(at, text): (usize, &str)| Some((at, header::find(text)?));
    // Without frames, a further line that starts with `Error:` is only prose.
    let is_specific = |(_, link): &(usize, Throwable)| has_frames || link.kind != "Error";
    // The first line is usually the logger's message, which may quote the exception, but not with its namespace.
    let is_qualified = |(_, link): &(usize, Throwable)| has_frames && link.class() != link.kind;
    let first_line = numbered()
        .take(1)
        .find_map(at_start(Confidence::Certain))
        .filter(is_qualified);
    let own_line = first_line.or_else(|| {
        numbered()
            .skip(1)
            .filter_map(at_start(Confidence::Certain))
            .find(is_specific)
    });
    let (at, link) = own_line.or_else(|| {
        has_frames.then_some(())?;
        (numbered().skip(1).find_map(at_start(Confidence::Qualified)))
            .or_else(|| {
                numbered()
                    .take(1)
                    .filter(|(_, text)| header::parse(text).is_some())
                    .find_map(within)
            })
            .or_else(|| numbered().take(1).find_map(at_start(Confidence::Qualified)))
            .or_else(|| numbered().rev().find_map(within))
            .or_else(|| numbered().find_map(|(at, text)| Some((at, header::parse_trailing_type(text)?))))
            .or_else(|| numbered().next_back().and_then(at_start(Confidence::Name)))
            .or_else(|| Some((0, Throwable::new(UNTYPED, lines.first().map_or("", |line| line.text)))))
    })?;
    Some((at, link, None))
}

/// The exceptions so far, from the outermost to the root.
struct ChainBuilder<'a> {
    is_library: LibraryTest<'a>,
    links: Vec<Throwable>,
    /// The index of the exception to which frames belong.
    current: usize,
    /// The last position of PHP. Its function is named by the next frame.
    unnamed: Option<Frame>,
}

impl ChainBuilder<'_> {
    fn push_frame(&mut self, frame: Frame) {
        if let Some(link) = self.links.get_mut(self.current) {
            link.push_caller(frame, self.is_library);
        }
    }

    fn flush(&mut self) {
        if let Some(frame) = self.unnamed.take() {
            self.push_frame(frame);
        }
    }

    fn push_php_frame(&mut self, mut frame: Frame) {
        let function = std::mem::take(&mut frame.function);
        if let Some(unnamed) = &mut self.unnamed {
            unnamed.function = function;
        }
        self.flush();
        self.unnamed = Some(frame);
    }

    fn push_link(&mut self, line: Option<&Line<'_>>, mut link: Throwable, frame: Option<Frame>, is_cause: bool) {
        self.flush();
        link.line_index = line.map(|line| line.index);
        if is_cause {
            push_bounded(&mut self.links, link);
            self.current = self.links.len() - 1;
        } else {
            self.links.reverse();
            push_bounded(&mut self.links, link);
            self.links.reverse();
            self.current = 0;
        }
        self.unnamed = frame;
    }

    fn push_described(&mut self, line: &Line<'_>, text: &str, is_cause: bool) {
        let (link, frame) = parse_located(text).unwrap_or_else(|| (header::parse_known(text), None));
        self.push_link(Some(line), link, frame, is_cause);
    }

    /// Completes an exception whose message has several lines.
    fn continue_message(&mut self, text: &str) {
        let Some(link) = self.links.get_mut(self.current) else {
            return;
        };
        if link.innermost_frame.is_some() || self.unnamed.is_some() {
            return;
        }
        self.unnamed = header::php_position(text);
        if link.message.is_empty() && self.unnamed.is_none() && !text.starts_with("...") {
            link.message = crate::bounded(text).to_owned();
        }
    }

    fn read(&mut self, lines: &[Line<'_>]) {
        let (mut suppressed_indent, mut expects_cause) = (None, false);
        for line in lines {
            let text = line.text;
            // A suppressed exception of Java is indented, with its own causes.
            suppressed_indent = suppressed_indent.filter(|indent| line.indent >= *indent);
            if suppressed_indent.is_some() {
                continue;
            }
            if text.starts_with("Suppressed: ") {
                suppressed_indent = Some(line.indent.max(1));
            } else if let Some(frame) = frame::parse_php(text) {
                self.push_php_frame(frame);
            } else if let Some(frame) = frame::parse(text) {
                self.flush();
                self.push_frame(frame);
            } else if text.starts_with("--- End of inner exception") {
                self.current = self.current.saturating_sub(1);
            } else if text.starts_with("---> (Inner Exception #") {
                // .NET repeats the members of an `AggregateException`, of which the first is its cause.
                break;
            } else if let Some(cause) = strip_any(text, &CAUSES).or((text == "[errors]: [").then_some("")) {
                expects_cause = cause.is_empty();
                // Node also prints `cause: undefined`.
                if cause.contains(' ') || header::parse(cause).is_some() {
                    self.push_described(line, cause, true);
                }
            } else if std::mem::take(&mut expects_cause) || header::parse_ruby(text).is_some() {
                self.push_described(line, text, true);
            } else if let Some(wrapper) = strip_any(text, &WRAPPERS).filter(|text| is_exception(text)) {
                self.push_described(line, wrapper, false);
            } else {
                self.continue_message(text);
            }
        }
        self.flush();
    }
}

fn is_exception(text: &str) -> bool {
    header::parse(text).is_some() || header::parse_php(text).is_some()
}

/// Returns the chain from the outermost exception to the root.
pub(crate) fn parse(lines: &[Line<'_>], is_library: LibraryTest<'_>) -> Option<Vec<Throwable>> {
    let is_cause = |text: &str| strip_any(text, &CAUSES).is_some();
    let end = lines.iter().position(|line| is_frame(line.text) || is_cause(line.text));
    let names_cause = |line: &Line<'_>| strip_any(line.text, &CAUSES).is_some_and(is_exception);
    let has_frames = lines.iter().any(|line| is_frame(line.text) || names_cause(line));
    let before = &lines[..end.unwrap_or(lines.len())];
    let (at, link, frame) = first_exception(before, has_frames)?;
    let mut builder = ChainBuilder {
        is_library,
        links: Vec::new(),
        current: 0,
        unnamed: None,
    };
    // A part of a trace may start with its frames or a cause.
    builder.push_link(before.get(at), link, frame, true);
    builder.read(&lines[before.len().min(at + 1)..]);
    let mut links = builder.links;
    let is_placeholder = |link: &Throwable| *link == Throwable::new(UNTYPED, "");
    if links.len() > 1 && links.first().is_some_and(is_placeholder) {
        links.remove(0);
    }
    Some(links)
}
