//! Parses Rust's panics and backtraces.

use crate::{Frame, Language, LibraryTest, Throwable, UNTYPED, frame::split_position, text::Line};

/// Parses `3: shop::cart::sum` or `3: 0x55d0 - shop::cart::sum::h0123456789abcdef`.
fn parse_symbol(text: &str) -> Option<&str> {
    let (number, rest) = text.split_once(": ")?;
    number.parse::<u32>().ok()?;
    let symbol = rest.split_once(" - ").map_or(rest, |(_, symbol)| symbol).trim();
    let is_hash = |hash: &str| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    let hashed = symbol.rsplit_once("::h").filter(|(_, hash)| is_hash(hash));
    Some(
        hashed
            .map_or(symbol, |(name, _)| name)
            .trim_end_matches("::{{closure}}"),
    )
}

fn frame(function: &str, position: Option<(&str, u32)>) -> Frame {
    let file = position.map_or("", |(file, _)| file);
    Frame::new(Language::Rust, function, file, position.map(|(_, line)| line))
}

fn backtrace<'a>(lines: &'a [Line<'a>]) -> impl Iterator<Item = Frame> {
    lines.iter().enumerate().filter_map(|(at, line)| {
        let symbol = parse_symbol(line.text)?;
        let position = lines.get(at + 1).and_then(|next| next.text.strip_prefix("at "));
        Some(frame(symbol, position.and_then(split_position)))
    })
}

/// Parses the text after `panicked at`: `src/a.rs:1:2:` with the message below, or `'message', src/a.rs:1:2` before 1.73.
fn parse_panic(described: &str, later: &[Line<'_>]) -> (Throwable, Option<Frame>) {
    let (message, position) = if let Some(quoted) = described.strip_prefix('\'') {
        let mut texts = std::iter::once(quoted).chain(later.iter().map(|line| line.text));
        let position = texts.find_map(|text| split_position(text.rsplit_once("', ")?.1));
        (
            quoted.rsplit_once("', ").map_or(quoted, |(message, _)| message),
            position,
        )
    } else {
        let below = later.first().map_or("", |line| line.text);
        let (position, message) = described.split_once(": ").unwrap_or((described, below));
        (message, split_position(position.trim_end_matches(':')))
    };
    (
        Throwable::new("panic", message),
        position.map(|position| frame("", Some(position))),
    )
}

/// Parses a panic, or an error with a backtrace as anyhow prints it.
pub(crate) fn parse(lines: &[Line<'_>], is_library: LibraryTest<'_>) -> Option<Throwable> {
    let start = lines
        .iter()
        .position(|line| line.text.eq_ignore_ascii_case("stack backtrace:"));
    let panic = lines.iter().enumerate().find_map(|(at, line)| {
        let (_, described) = line.text.split_once("panicked at ")?;
        let (mut link, location) = parse_panic(described, &lines[at + 1..]);
        link.line_index = Some(line.index);
        location.map(|location| (link, Some(location)))
    });
    let (mut link, location) = match panic {
        Some(panic) => panic,
        None => (Throwable::new(UNTYPED, lines[..start?].first()?.text), None),
    };
    let frames = || backtrace(&lines[start.unwrap_or(lines.len())..]);
    if let Some(mut location) = location {
        let is_same = |frame: &Frame| frame.line == location.line && frame.file.ends_with(&location.file);
        location.function = frames().find(is_same).map(|frame| frame.function).unwrap_or_default();
        link.push_caller(location, is_library);
    }
    frames().for_each(|frame| link.push_caller(frame, is_library));
    Some(link)
}
