//! The values in stack traces: the arguments of frames, and the source lines and locals that are printed below them.
//!
//! A frame has a password by its position, without a name. `samples/frames.txt` has an example of each format.

mod context;

use memchr::memmem;

use crate::{
    Span,
    scan::{Text, is_blank, is_newline, is_quote, is_word, looks_random},
    values,
};

/// Maximum length of a list of arguments whose brackets are matched, in bytes.
const MAX_ARGUMENTS: usize = 4096;
/// Maximum distance from the start of a frame to its arguments, in bytes.
const MAX_HEAD: usize = 512;

/// The parts of stack traces that are redacted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum FrameScope {
    /// Arguments that include a string, in frames that cannot be mistaken for source code.
    #[default]
    Strings,
    /// All arguments, also in a frame that has lost its surroundings.
    All,
}

/// Adds the values of all stack frames.
pub(crate) fn find(text: Text<'_>, scope: FrameScope, found: &mut Vec<Span>) {
    let mut frames = Frames {
        text,
        scope,
        examined_until: 0,
    };
    let mut resume = 0;
    for open in memchr::memchr2_iter(b'(', b'{', text.0) {
        if open >= resume
            && let Some(frame) = frames.frame(open)
        {
            resume = frame.arguments.end;
            if scope == FrameScope::All || frame.has_bare_strings || has_string(text.get(&frame.arguments)) {
                found.push(frame.arguments);
            }
        }
    }
    context::find(text, scope, found);
    if scope == FrameScope::All {
        find_random_arguments(text, found);
    }
}

struct Frame {
    arguments: Span,
    /// Whether the runtime prints some strings without quotes.
    has_bare_strings: bool,
}

impl Frame {
    fn new(arguments: Span) -> Self {
        Self {
            arguments,
            has_bare_strings: false,
        }
    }

    fn with_bare_strings(arguments: Span) -> Self {
        Self {
            arguments,
            has_bare_strings: true,
        }
    }
}

/// A name followed by an opening parenthesis.
struct Call<'a> {
    /// The text before the name, at most [`MAX_HEAD`] bytes.
    head: &'a [u8],
    name: &'a [u8],
    open: usize,
}

struct Frames<'a> {
    text: Text<'a>,
    scope: FrameScope,
    /// The end of the last list that was read before it was known to be a frame's. Reading none twice keeps the time
    /// linear.
    examined_until: usize,
}

impl Frames<'_> {
    /// Returns the frame whose arguments start at a bracket.
    fn frame(&mut self, open: usize) -> Option<Frame> {
        let text = self.text;
        if text.at(open) == b'{' {
            return self.erlang_tuple(open);
        }
        if text.at(open + 1) == b')' {
            return None;
        }
        let start = text.skip_back(open, |byte| byte > b' ' && byte != b'(' && byte != b'"');
        let call = Call {
            head: text.get(&(start.saturating_sub(MAX_HEAD)..start)),
            name: text.get(&(start..open)),
            open,
        };
        if is_php_frame(&call) || self.is_xdebug_frame(&call) {
            Some(Frame::new(php_arguments(text, open)))
        } else if is_beam_frame(&call) {
            Some(Frame::new(bracketed(text, open)))
        } else if open < self.examined_until {
            None
        } else if call.name.is_empty() {
            self.debugger_frame(&call)
        } else if before_number(call.head.trim_ascii_end()).is_some_and(|head| head.ends_with(b"#")) {
            self.php_backtrace_frame(&call)
        } else if is_qualified(call.name) {
            self.qualified_frame(&call)
        } else {
            self.go_frame(&call)
        }
    }

    fn examine(&mut self, open: usize) -> Span {
        let arguments = bracketed(self.text, open);
        self.examined_until = arguments.end;
        arguments
    }

    /// Recognises `PHP   2. f('a')` in a log, `2. f($a = 'a')` on a terminal, and the latter's call on a page.
    fn is_xdebug_frame(&self, call: &Call<'_>) -> bool {
        let text = self.text;
        let before_index = call.head.strip_suffix(b". ").and_then(before_number);
        let variable = text.skip(call.open + 1, is_blank);
        let has_named_argument = text.at(variable) == b'$' && text.has(text.skip(variable + 1, is_word), " = ");
        before_index.is_some_and(|head| head.trim_ascii_end().ends_with(b"PHP"))
            || has_named_argument && (before_index.is_some() || self.scope == FrameScope::All)
    }

    /// Recognises `#0  f(a, b) called at [a.php:4]`, from `debug_print_backtrace` before PHP 8.1.
    fn php_backtrace_frame(&mut self, call: &Call<'_>) -> Option<Frame> {
        let end = php_frame_end(self.text, call.open);
        self.examined_until = end;
        let place = memmem::rfind(self.text.get(&(call.open..end)), b") called at ");
        let arguments = match place {
            Some(offset) => call.open + 1..call.open + offset,
            None if is_qualified(call.name) => php_arguments(self.text, call.open),
            None => return None,
        };
        Some(Frame::with_bare_strings(arguments))
    }

    /// Recognises gdb's `#0  f (a=1) at a.c:4`.
    fn debugger_frame(&mut self, call: &Call<'_>) -> Option<Frame> {
        let text = self.text;
        let name_end = text.skip(call.open + 1, |byte| is_word(byte) || byte == b'@');
        if text.at(name_end) != b'=' {
            return None;
        }
        let line = Text(&call.head[memchr::memrchr(b'\n', call.head).map_or(0, |end| end + 1)..]);
        let index = memchr::memrchr(b'#', line.0)? + 1;
        let index_end = Some(line.skip(index, |byte| byte.is_ascii_digit())).filter(|end| *end > index)?;
        let arguments = self.examine(call.open);
        let is_frame = line.has(index_end, "  ") || line.has(index_end, " 0x") || text.has(arguments.end, ") at ");
        is_frame.then(|| Frame::new(arguments))
    }

    /// Recognises the frames of Perl's Carp, of Erlang and of Drupal, which are followed by their place.
    fn qualified_frame(&mut self, call: &Call<'_>) -> Option<Frame> {
        let (text, arguments) = (self.text, self.examine(call.open));
        if text.has(arguments.end, ") called at ") {
            // Carp quotes no string that looks like a number.
            return Some(Frame::with_bare_strings(arguments));
        }
        let place = arguments.end + ") (".len();
        let place = text.get(&(place..text.until(place + MAX_HEAD).skip(place, |byte| byte > b' ')));
        let has_place = text.has(arguments.end, ") (") && (place.ends_with(b".erl,") || place == b"Line:");
        let is_fragment = self.scope == FrameScope::All && has_string(text.get(&arguments));
        (has_place || is_fragment).then(|| Frame::new(arguments))
    }

    /// Recognises `main.f(0xc000012345, {0x4b1f20?, 0x5})`. A string is only its address there.
    fn go_frame(&mut self, call: &Call<'_>) -> Option<Frame> {
        if self.scope != FrameScope::All || !call.name.contains(&b'.') && call.name != b"panic" {
            return None;
        }
        let (text, start) = (self.text, call.open + 1);
        let end = text.skip(start, |byte| byte.is_ascii_hexdigit() || b"x{}, .?_".contains(&byte));
        let is_frame = text.has(text.skip(start, |byte| byte == b'{'), "0x") && b")\r\n".contains(&text.at(end));
        is_frame.then(|| Frame::new(start..end))
    }

    /// Recognises `{module,function,["a"],[{file,"a.erl"},{line,4}]}`.
    fn erlang_tuple(&mut self, open: usize) -> Option<Frame> {
        let text = self.text;
        let after_comma = |at| (text.at(at) == b',').then(|| text.skip(at + 1, |byte| byte.is_ascii_whitespace()));
        let after_atom = |at| {
            let is_atom = text.at(at).is_ascii_lowercase() || text.at(at) == b'\'';
            is_atom.then(|| after_comma(text.skip(at, |byte| is_word(byte) || b"'/".contains(&byte))))?
        };
        let list = after_atom(after_atom(open + 1)?)?;
        if text.at(list) != b'[' || open < self.examined_until {
            return None;
        }
        let arguments = self.examine(list);
        let has_place = after_comma(arguments.end + 1).is_some_and(|place| {
            ["[{file,", "[{error_info,", "[]}"]
                .iter()
                .any(|start| text.has(place, start))
        });
        let is_fragment = self.scope == FrameScope::All && has_string(text.get(&arguments));
        (has_place || is_fragment).then(|| Frame::new(arguments))
    }
}

/// Returns the text before the digits at its end, if there are any.
fn before_number(text: &[u8]) -> Option<&[u8]> {
    let start = Text(text).skip_back(text.len(), |byte| byte.is_ascii_digit());
    (start < text.len()).then(|| &text[..start])
}

fn contains(text: &[u8], part: &str) -> bool {
    text.windows(part.len()).any(|window| window == part.as_bytes())
}

fn has_string(arguments: &[u8]) -> bool {
    // Error pages escape the quotes.
    arguments.iter().any(|byte| is_quote(*byte)) || contains(arguments, "&#")
}

/// Recognises `db.php(4): f('a')` and `[internal function]: f('a')`.
fn is_php_frame(call: &Call<'_>) -> bool {
    // PHP 8.4 names a closure `{closure:Shop::run():12}`.
    let is_closure = call.name.starts_with(b"):") && call.name.ends_with(b"}");
    let before_line = call.head.strip_suffix(b"): ").and_then(before_number);
    let has_file = before_line
        .and_then(|head| head.strip_suffix(b"("))
        .is_some_and(|head| {
            let file = head.rsplit(|byte| is_blank(*byte)).next().unwrap_or_default();
            file.contains(&b'.') || file.contains(&b'/') || file == b"code"
        });
    let is_internal = call.head.ends_with(b"[internal function]: ");
    is_closure || !call.name.is_empty() && (has_file || is_internal)
}

/// Recognises Elixir's `lib/a.ex:4: A.f("a")` and `exited in: A.f("a")`, and Erlang's `called as a:f("a")`.
fn is_beam_frame(call: &Call<'_>) -> bool {
    let head = call.head.strip_suffix(b"anonymous ").unwrap_or(call.head);
    let file = head.strip_suffix(b": ").and_then(before_number).unwrap_or_default();
    let is_introduced = [".ex:", ".exs:", ".erl:"]
        .iter()
        .any(|end| file.ends_with(end.as_bytes()))
        || head.ends_with(b"exited in: ")
        || head.ends_with(b"called as ");
    is_introduced && (call.name == b"fn" || call.name.iter().any(|byte| b".:".contains(byte)))
}

/// Returns whether a name is a function with its class or module: `A->f`, `A::f`, `a:f` or `:a.f`.
///
/// The arguments of an error's constructor are its message, so `Error::Io` and `std::runtime_error` do not count.
fn is_qualified(name: &[u8]) -> bool {
    let (owner, function) = name.split_at(Text(name).skip_back(name.len(), |byte| is_word(byte) && byte != b'.'));
    let is_atom = |atom: &[u8]| {
        let is_plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'_';
        !atom.is_empty() && atom.iter().all(is_plain)
    };
    let is_error = function.ends_with(b"error") || function.ends_with(b"exception");
    let has_owner = match owner {
        [.., b':', b':'] | [.., b'-', b'>'] => true,
        [b':', module @ .., b'.'] | [module @ .., b':'] => is_atom(module) && is_atom(function),
        _ => owner.ends_with(b"-&gt;"),
    };
    has_owner && !is_error && (contains(owner, "main::") || !function.first().is_some_and(u8::is_ascii_uppercase))
}

/// Returns where the PHP frame that has a bracket at `open` ends at the latest. A log may have a whole trace in a line.
fn php_frame_end(text: Text<'_>, open: usize) -> usize {
    let starts_frame = |at: usize| {
        let index_end = text.skip(at + 1, |byte| byte.is_ascii_digit());
        let place = text.skip(index_end, is_blank);
        let place_end = text.until(place + MAX_HEAD).skip(place, |byte| byte > b' ');
        let has_place = b"/[{".contains(&text.at(place)) || text.get(&(place..place_end)).ends_with(b"):");
        index_end > at + 1 && place > index_end && has_place
    };
    let is_end = |at: &usize| match text.at(*at) {
        b'\r' | b'\n' => true,
        b'#' => starts_frame(*at),
        // The end of a JSON string.
        b'"' => text.before(*at) != b'\\' && (text.has(*at, "\",\"") || text.has(*at, "\"}")),
        b'P' => text.has(*at, "PHP message: "),
        0xe2 => values::is_border(text, *at),
        _ => false,
    };
    (open..).find(is_end).unwrap_or(open)
}

/// Returns the arguments of a PHP frame, or all the rest of one that was cut off.
///
/// PHP does not escape the quotes in a string, so brackets cannot be matched.
fn php_arguments(text: Text<'_>, open: usize) -> Span {
    let rest = text.trim(&(open + 1..php_frame_end(text, open)));
    let closed = memchr::memrchr(b')', text.get(&rest)).filter(|offset| {
        let (inside, next) = (&text.get(&rest)[..*offset], text.at(rest.start + offset + 1));
        let is_outside_string = inside.ends_with(b"'") || memchr::memchr_iter(b'\'', inside).count().is_multiple_of(2);
        // A comma follows the bracket of `Object(Request)`.
        is_outside_string && next != b',' && !next.is_ascii_alphanumeric()
    });
    closed.map_or(rest.clone(), |offset| rest.start..rest.start + offset)
}

/// Returns whether a string starts at an offset, unlike at the apostrophe in `can't`.
fn opens_string(text: Text<'_>, at: usize) -> bool {
    let follows_word = text.before(at).is_ascii_alphabetic() && text.before(at.wrapping_sub(1)).is_ascii_alphabetic();
    text.at(at) == b'"' || text.at(at) == b'\'' && !follows_word
}

/// Returns the text between the bracket at `open` and its match. It continues in indented lines, and may be cut off.
fn bracketed(text: Text<'_>, open: usize) -> Span {
    let end = text.0.len().min(open + MAX_ARGUMENTS);
    let (text, mut at, mut depth) = (text.until(end), open + 1, 0_usize);
    while at < end {
        match text.at(at) {
            b'\\' if is_quote(text.at(at + 1)) => at += 1,
            b'"' | b'\'' if opens_string(text, at) => {
                at = values::quoted(text, at).end;
                if is_newline(text.at(at)) {
                    break;
                }
            }
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' if depth == 0 => break,
            b')' | b']' | b'}' => depth -= 1,
            b'\n' if !is_blank(text.at(at + 1)) => break,
            _ => {}
        }
        at += 1;
    }
    // The limit may lie within a character.
    let at = at.min(end);
    let is_cut = at == open + MAX_ARGUMENTS;
    open + 1..if is_cut {
        text.skip_back(at, |byte| !byte.is_ascii())
    } else {
        at
    }
}

/// Returns the insides of the strings within a span.
fn strings(text: Text<'_>, within: Span) -> impl Iterator<Item = Span> {
    let (text, mut at) = (text.until(within.end), within.start);
    std::iter::from_fn(move || {
        let open = (at..within.end).find(|at| opens_string(text, *at))?;
        let string = values::quoted(text, open);
        at = text.skip(string.end, |byte| byte == text.at(open)).max(string.end + 1);
        Some(string)
    })
}

/// Adds the random strings among the arguments of any call. A source line may be logged apart from its frame.
fn find_random_arguments(text: Text<'_>, found: &mut Vec<Span>) {
    let mut resume = 0;
    for open in memchr::memchr_iter(b'(', text.0) {
        if open >= resume && is_word(text.before(open)) {
            let arguments = bracketed(text, open);
            resume = arguments.end;
            found.extend(strings(text, arguments).filter(|string| looks_random(text.get(string))));
        }
    }
}
