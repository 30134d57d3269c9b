//! Parses Python's tracebacks, in which the frames precede the exception, and the root cause comes first.

use crate::{
    Frame, Language, LibraryTest, Throwable,
    header::{self, Confidence},
    push_bounded,
    text::Line,
};

/// The type of a traceback that is cut off before its exception.
pub(crate) const INCOMPLETE: &str = "Traceback";

/// Parses `File "/srv/shop.py", line 9, in charge`.
fn parse_frame(text: &str) -> Option<Frame> {
    let (file, rest) = text.trim_start_matches("> ").strip_prefix("File \"")?.split_once('"')?;
    let (position, function) = rest.split_once(" in ").unwrap_or((rest, ""));
    let line = position.trim_matches(',').trim().strip_prefix("line ");
    Some(Frame::new(
        Language::Python,
        function,
        file,
        line.and_then(|line| line.parse().ok()),
    ))
}

/// Parses the exception after the frames. It may have any name, unless the indentation was lost.
fn parse_exception(line: &Line<'_>, frame_indent: usize) -> Option<Throwable> {
    let (name, rest) = header::split_name(line.text);
    let message = if rest.is_empty() { rest } else { rest.strip_prefix(':')? };
    let has_usual_name = || header::parse(line.text).is_some_and(|(_, confidence)| confidence > Confidence::Name);
    let is_class = name.contains('.') || name.starts_with(char::is_uppercase);
    let is_unlike_code = || is_class && rest.starts_with(": ") || has_usual_name();
    let is_exception = line.indent < frame_indent || line.indent == frame_indent && is_unlike_code();
    (is_exception && !name.is_empty()).then(|| Throwable::new(name, message))
}

fn starts_traceback(text: &str) -> bool {
    text.ends_with("Traceback (most recent call last):")
}

/// Returns the chain from the outermost exception to the root.
pub(crate) fn parse(lines: &[Line<'_>], is_library: LibraryTest<'_>) -> Option<Vec<Throwable>> {
    lines.iter().find(|line| parse_frame(line.text).is_some())?;
    let (mut chain, mut frames) = (Vec::<Throwable>::new(), Throwable::new(INCOMPLETE, ""));
    // The indentation of the frames, while their exception is still to come.
    let mut frame_indent = None;
    let mut has_member = false;
    for line in lines {
        if starts_traceback(line.text) {
            frame_indent = Some(line.indent + 1);
        } else if let Some(frame) = parse_frame(line.text) {
            if !frame.is_library(is_library) {
                frames.own_frame = Some(frame.clone());
            }
            frames.innermost_frame = Some(frame);
            frame_indent = Some(line.indent);
        } else if let Some(mut link) = frame_indent.and_then(|indent| parse_exception(line, indent)) {
            frame_indent = None;
            link.line_index = Some(line.index);
            link.own_frame = frames.own_frame.take();
            link.innermost_frame = frames.innermost_frame.take();
            let is_member = line.is_quoted && chain.last().is_some_and(|last| last.kind.ends_with("ExceptionGroup"));
            if !is_member {
                push_bounded(&mut chain, link);
            } else if !has_member && !link.kind.ends_with("ExceptionGroup") {
                // The first member of a group stands for its cause.
                has_member = true;
                chain.insert(0, link);
            }
        }
    }
    if chain.is_empty() {
        // Some runtimes print the exception above its traceback.
        let above = lines.windows(2).find(|pair| starts_traceback(pair[1].text));
        if let Some(named) = above
            .and_then(|pair| header::find(pair[0].text))
            .filter(|link| !link.message.is_empty())
        {
            (frames.kind, frames.message) = (named.kind, named.message);
        }
        chain.push(frames);
    }
    chain.reverse();
    Some(chain)
}
