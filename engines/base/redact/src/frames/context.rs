//! The source lines and local variables that some runtimes print below a frame.

use memchr::memmem;

use super::{FrameScope, MAX_HEAD, strings};
use crate::{
    Span,
    scan::{Text, is_blank, is_newline, looks_like_password},
    values,
};

pub(super) fn find(text: Text<'_>, scope: FrameScope, found: &mut Vec<Span>) {
    let mut resume = 0;
    for quote in memchr::memchr_iter(b'"', text.0) {
        if quote < resume {
            continue;
        }
        if is_local_string(text, quote) {
            let string = values::quoted(text, quote);
            resume = string.end + 1;
            found.push(string);
        } else if let Some(context) = python_context(text, quote) {
            resume = context.end;
            // The key in `environ["HOME"]` is a name.
            let values = strings(text, context).filter(|string| text.before(string.start - 1) != b'[');
            found.extend(values.filter(|string| scope == FrameScope::All || looks_like_password(text.get(string))));
        }
    }
    find_elixir_arguments(text, found);
}

/// Recognises gdb's `a = 0x4006f4 "text"`, and `a = string: "text"` from Lua's StackTracePlus.
fn is_local_string(text: Text<'_>, quote: usize) -> bool {
    if text.before(quote) != b' ' {
        return false;
    }
    let before = text.until(quote - 1).0;
    let before_address = &before[..text.skip_back(before.len(), |byte| byte.is_ascii_hexdigit())];
    before_address.ends_with(b"=0x") || before_address.ends_with(b"= 0x") || before.ends_with(b" = string:")
}

/// Returns the source and the locals of the frame `File "a.py", line 4, in f`, given the quote after its file.
fn python_context(text: Text<'_>, quote: usize) -> Option<Span> {
    // An escaped trace is read once it is decoded.
    if !text.has(quote, "\", line ") || text.before(quote) == b'\\' {
        return None;
    }
    let line_number_end = text.skip(quote + "\", line ".len(), |byte| byte.is_ascii_digit());
    if !text.has(line_number_end, ", in ") {
        return None;
    }
    let start = text.skip(line_number_end + ", in ".len(), |byte| byte > b' ' && byte != b'\\');
    if !is_newline(text.at(start)) {
        // The logger has joined the lines.
        let ends = ["File \"", "Error: ", "Exception: ", "\\n"];
        let is_end = |at: &usize| is_newline(text.at(*at)) || ends.iter().any(|end| text.has(*at, end));
        return Some(start..(start..).find(is_end)?);
    }
    let head = text.get(&(quote.saturating_sub(MAX_HEAD)..quote));
    let column = memmem::rfind(head.rsplit(|byte| *byte == b'\n').next()?, b"File \"")?;
    // The lines are indented further than their frame, after whatever prefix all of them have.
    let is_indented = |line: &Span| Text(text.get(line)).has(column, "  ");
    let last = text.lines(start).skip(1).take_while(is_indented).last()?;
    Some(start..last.end)
}

/// Adds the arguments that Elixir lists for a `FunctionClauseError`. Each follows its number, such as `# 1`.
fn find_elixir_arguments(text: Text<'_>, found: &mut Vec<Span>) {
    let mut resume = 0;
    for heading in memmem::find_iter(text.0, b"The following arguments were given to ") {
        if heading < resume {
            continue;
        }
        let mut is_argument = false;
        for line in text.lines(heading) {
            resume = line.end;
            let content = text.trim(&line);
            if content.is_empty() || line.start == heading {
                is_argument = false;
            } else if text.has(content.start, "# ") {
                is_argument = true;
            } else if is_argument && is_blank(text.at(line.start)) {
                found.push(content);
            } else {
                break;
            }
        }
    }
}
