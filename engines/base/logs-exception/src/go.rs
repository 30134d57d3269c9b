//! Parses Go's panics and goroutine dumps, and the stacks that its loggers and routers print.

use crate::{Frame, Language, LibraryTest, Throwable, UNTYPED, frame::split_position, text::Line};

/// Parses `/srv/cart.go:40 +0x1d`.
fn parse_position(text: &str) -> Option<(&str, u32)> {
    let offset = [" +0x", " (0x", " fp=0x"].iter().find_map(|start| text.find(start));
    let position = &text[..offset.unwrap_or(text.len())];
    // A message may end with a position too.
    let is_alone = !position.contains(' ') || offset.is_some() && !position.contains(": ");
    split_position(position).filter(|(file, _)| is_alone && file.ends_with(".go"))
}

/// Returns the function of the position in line `at`. Gin prints it below, and all others above.
fn function<'a>(lines: &[Line<'a>], at: usize) -> &'a str {
    if lines[at].text.contains(" (0x") {
        let below = lines.get(at + 1).and_then(|line| line.text.split_once(": "));
        return below.map_or("", |(function, _)| function);
    }
    let call = lines[..at].last().map_or("", |line| line.text);
    let call = call.trim_start_matches("created by ");
    let call = call.split(" in goroutine ").next().unwrap_or(call);
    let with_arguments = call.strip_suffix(')').and_then(|call| call.rsplit_once('('));
    with_arguments.map_or(call, |(function, _)| function)
}

fn is_goroutine(text: &str) -> bool {
    text.starts_with("goroutine ") && text.ends_with("]:")
}

fn parse_header(text: &str) -> Option<Throwable> {
    if let Some((_, served)) = text.split_once("panic serving ") {
        return Some(Throwable::new("panic", served.split_once(": ")?.1));
    }
    if let Some((_, message)) = text.split_once("panic: ") {
        return Some(Throwable::new("panic", message.split(" [recovered").next()?));
    }
    let (kind, message) = text.split_once(": ")?;
    let is_signal = kind.starts_with("SIG") && !kind.contains(' ');
    (is_signal || kind == "fatal error").then(|| Throwable::new(kind, message))
}

/// Parses the lines before the frames of Gin's recovery. The last one is the panic's value.
fn parse_recovery(before: &[Line<'_>]) -> Option<Throwable> {
    let heading = before.iter().position(|line| line.text.ends_with("panic recovered:"))?;
    let value = before[heading + 1..].iter().rfind(|line| !line.text.is_empty());
    Some(Throwable::new("panic", value.map_or("", |line| line.text)))
}

/// Parses the first goroutine, which is the one that failed.
pub(crate) fn parse(lines: &[Line<'_>], is_library: LibraryTest<'_>) -> Option<Throwable> {
    let first = lines.iter().position(|line| parse_position(line.text).is_some())?;
    let mut goroutines = (0..lines.len()).filter(|at| is_goroutine(lines[*at].text));
    // Goroutine 0 only handles the signal.
    let failed = goroutines.find(|at| !lines[*at].text.starts_with("goroutine 0 "));
    let end = goroutines.next().unwrap_or(lines.len());
    // The frames above the call of `panic` are those that recovered from it.
    let is_panic =
        |at: &usize| parse_position(lines[*at].text).is_some_and(|(file, _)| file.ends_with("runtime/panic.go"));
    let panic = (first..end).rfind(is_panic);
    let before = &lines[..first];
    let mut link = before
        .iter()
        .find_map(|line| parse_header(line.text))
        .or_else(|| parse_recovery(before))
        .unwrap_or_else(|| {
            let runtime_error = before
                .iter()
                .find_map(|line| line.text.get(line.text.find("runtime error: ")?..));
            let logged = before.first().map(|line| line.text).filter(|text| !is_goroutine(text));
            let kind = match (panic, failed) {
                (Some(_), _) => "panic",
                (None, Some(_)) if logged.is_none() => "goroutine dump",
                _ => UNTYPED,
            };
            Throwable::new(kind, runtime_error.or(logged).unwrap_or_default())
        });
    for at in panic.unwrap_or(first)..end {
        if let Some((file, line)) = parse_position(lines[at].text) {
            link.push_caller(
                Frame::new(Language::Go, function(lines, at), file, Some(line)),
                is_library,
            );
        }
    }
    Some(link)
}
