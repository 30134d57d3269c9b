//! Recognises what runtimes, the C library and shells print when a program fails, and where that text ends.

use super::frames::{self, FrameKind};
use super::header::{self, LevelRule};
use super::level::{ERROR, UNKNOWN};
use super::text::{contains, starts_with_any};
use super::trace::{is_rails_exception, is_trace, starts_with_type};
use super::writer_id;

/// The kind of a crash's first line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Headline {
    /// The start of a Python traceback. Loggers print these too.
    Traceback,
    /// An exception's class and message. Loggers print these too.
    Exception,
    /// The `File "…", line N` of a Python syntax error.
    SyntaxLocation,
    /// Node's `file:line`, which the source line and a caret follow.
    SourceLocation,
    /// The start of free text that ends with one of [`REPORT_ENDS`].
    Report,
    /// Any other line. A stack trace may follow.
    Failure,
}

/// The part of a crash that the next line is expected to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    /// A line of source code.
    Source,
    /// The text that a colon announced.
    Message,
    /// Indented lines, and then the error.
    BeforeError,
    /// The source code of a Python frame, if it is printed. It may have lost its indentation.
    Code,
    /// Free text.
    Report,
    /// Only the lines of a stack trace.
    Frames,
    /// As [`Section::Frames`], or the cause of an exception of Ruby.
    Backtrace(RubyOrigin),
}

/// The place at which an exception of Ruby was raised. Ruby prints its cause exactly as it would another crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RubyOrigin {
    /// A hash of the position of the crash's first line, which tells a repeated crash from a cause.
    first: u32,
    /// A hash of the name of the method that raised the latest exception.
    method: u32,
    /// Whether the latest exception has a frame `rescue in …`, which Ruby prints before 3.4.
    is_in_rescue: bool,
}

/// Returns the names of the methods in Ruby's frames, each with whether an exception follows it.
fn ruby_methods(text: &[u8]) -> impl Iterator<Item = (&[u8], bool)> {
    memchr::memmem::find_iter(text, b":in ").filter_map(|at| {
        let rest = text.get(at + ":in '".len()..)?;
        let (method, after) = rest.split_at(memchr::memchr(b'\'', rest)?);
        Some((method, after.starts_with(b"': ")))
    })
}

impl RubyOrigin {
    fn from_headline(line: &[u8]) -> Option<RubyOrigin> {
        let (method, _) = ruby_methods(line).next().filter(|(_, is_exception)| *is_exception)?;
        Some(RubyOrigin {
            first: writer_id(&line[..memchr::memmem::find(line, b":in ")?]),
            method: writer_id(method),
            is_in_rescue: method.starts_with(b"rescue in "),
        })
    }

    /// Returns the origin of the exception in `line`, if that is the cause: it was rescued where this one was raised.
    fn cause(self, line: &[u8], following: &[u8]) -> Option<RubyOrigin> {
        let cause = RubyOrigin::from_headline(line).filter(|cause| cause.first != self.first)?;
        let mut callers = ruby_methods(following).take_while(|(_, is_exception)| !is_exception);
        let is_rescued = cause.method == self.method || callers.any(|(method, _)| writer_id(method) == self.method);
        (self.is_in_rescue || is_rescued).then_some(RubyOrigin {
            first: self.first,
            ..cause
        })
    }
}

const HEADLINES: &[(&str, Headline)] = {
    use Headline::{Failure, Report, Traceback};
    &[
        // Python
        ("Traceback (most recent call last)", Traceback),
        ("Fatal Python error: ", Failure),
        ("Exception ignored ", Failure),
        // Java, and Python's threads
        ("Exception in thread ", Failure),
        ("Error occurred during initialization of ", Failure),
        ("Terminating due to java.", Failure),
        ("# A fatal error has been detected", Failure),
        ("# There is insufficient memory", Failure),
        // Go
        ("panic: ", Failure),
        ("fatal error: ", Failure),
        ("http: panic serving ", Failure),
        ("SIGSEGV: ", Failure),
        ("SIGABRT: ", Failure),
        ("SIGQUIT: ", Failure),
        ("SIGBUS: ", Failure),
        ("SIGILL: ", Failure),
        ("SIGFPE: ", Failure),
        ("runtime: goroutine stack exceeds", Report),
        ("runtime: out of memory", Report),
        ("unexpected fault address ", Report),
        ("WARNING: DATA RACE", Failure),
        // Rust
        ("fatal runtime error: ", Failure),
        // Node and Deno
        ("<--- Last few GCs", Report),
        ("FATAL ERROR: ", Failure),
        ("# Fatal ", Failure),
        ("Uncaught ", Failure),
        ("error: Uncaught ", Failure),
        // PHP
        ("PHP Fatal error: ", Failure),
        ("PHP Parse error: ", Failure),
        ("Fatal error: ", Failure),
        ("Parse error: ", Failure),
        // .NET
        ("Unhandled exception", Failure),
        ("Unhandled Exception", Failure),
        ("Fatal error. ", Failure),
        ("Process terminated. ", Failure),
        ("Stack overflow.", Failure),
        ("Out of memory.", Failure),
        // Erlang
        ("Kernel pid terminated", Failure),
        ("=CRASH REPORT=", Failure),
        // C and C++
        ("terminate called ", Failure),
        ("libc++abi: terminating", Failure),
        ("pure virtual method called", Failure),
        ("Assertion failed: ", Failure),
        ("Fatal glibc error: ", Failure),
        ("*** stack smashing detected", Failure),
        ("*** buffer overflow detected", Failure),
        ("*** glibc detected", Failure),
        ("*** Error in `", Failure),
        ("double free or corruption", Failure),
        ("corrupted size vs. ", Failure),
        ("corrupted double-linked list", Failure),
        ("free(): ", Failure),
        ("malloc(): ", Failure),
        ("realloc(): ", Failure),
        ("munmap_chunk(): ", Failure),
        ("malloc_consolidate(): ", Failure),
        ("Error loading shared library ", Failure),
        ("Error relocating ", Failure),
        ("WARNING: ThreadSanitizer: ", Report),
    ]
};
/// The names that shells print for fatal signals.
const SIGNALS: &str = "Segmentation fault|Aborted|Killed|Bus error|Illegal instruction|Floating point exception|Bad system call|\
    Trace/breakpoint trap";
const REPORT_ENDS: &str = "SUMMARY: |FATAL ERROR: |fatal error: |fatal runtime error: ";
/// The lines that link the parts of a stack trace, whatever their indentation.
const LINKS: &str = "--- End of |thrown in |During handling of the above|The above exception was|[signal |\
    note: Some details are omitted";
/// The links that name a further exception, which has frames of its own.
const CAUSES: &str = "Caused by:|Caused: |Suppressed: |---> |[cause]: |Wrapped by: |[previous exception]";
/// Unindented lines that continue a crash, but no other entry.
const TRAILERS: &str = "note: |stack backtrace:|Stack backtrace:|Node.js v|Require stack:|- /|Emitted '|(Use `node |\
    ----- Native stack|exit status |runtime stack:|panic(|PC=0x|signal arrived |...|#|Shadow byte|=>0x|SUMMARY: |\
    Current thread 0x|Thread 0x|Extension modules: |Python runtime state: |DETAIL:  |HINT:  |LINE |[SQL: |\
    [parameters: |(Background on this error|Did you mean?|PHP  |Repeat |BEGIN failed--|Compilation failed in ";

/// A filter on the first four bytes of [`HEADLINES`], as one bit per hash.
static HEADLINE_FILTER: [u64; 64] = {
    let (mut bits, mut n) = ([0; 64], 0);
    while n < HEADLINES.len() {
        let b = HEADLINES[n].0.as_bytes();
        let hash = filter_hash([b[0], b[1], b[2], b[3]]);
        bits[hash / 64] |= 1 << (hash % 64);
        n += 1;
    }
    bits
};

const fn filter_hash(start: [u8; 4]) -> usize {
    (u32::from_le_bytes(start).wrapping_mul(0x9e37_79b1) >> 20) as usize
}

/// Returns the text after a leading number.
fn after_number(text: &[u8]) -> Option<&[u8]> {
    let digits = text.iter().take_while(|c| c.is_ascii_digit()).count();
    (digits > 0).then(|| &text[digits..])
}

fn ends_with_any(text: &[u8], ends: &[&str]) -> bool {
    ends.iter().any(|end| text.ends_with(end.as_bytes()))
}

/// Returns the kind of crash that a line may start. This runs for every line that has no timestamp.
pub(super) fn headline(line: &[u8]) -> Option<Headline> {
    let start = line.first_chunk::<4>()?;
    let hash = filter_hash(*start);
    if HEADLINE_FILTER[hash / 64] >> (hash % 64) & 1 == 1
        && let Some((_, kind)) = HEADLINES.iter().find(|(text, _)| line.starts_with(text.as_bytes()))
    {
        return Some(*kind);
    }
    if line.ends_with(b" panic recovered:") {
        return Some(Headline::Report);
    }
    let is_failure = match start {
        [b' ' | b'\t', ..] => return indented_headline(line),
        [b'=', b'=', b'0'..=b'9', _] if contains(line, "Sanitizer: ") => return Some(Headline::Report),
        b"thre" if line.ends_with(b" has overflowed its stack") => return Some(Headline::Report),
        b"thre" => line.starts_with(b"thread '") && contains(line, " panicked at "),
        b"memo" => line.starts_with(b"memory allocation of ") && line.ends_with(b" failed"),
        b"exec" => line.starts_with(b"exec /") && ends_with_any(line, &["format error", "or directory", " denied"]),
        b"exce" => line.starts_with(b"exception '") && contains(line, "' with message '"),
        b"#<Th" => contains(line, " terminated with exception"),
        b"Can'" | b"Died" => line.ends_with(b".") && contains(line, " at ") && contains(line, " line "),
        b"Segm" | b"Abor" | b"Kill" | b"Bus " | b"Ille" | b"Floa" | b"Bad " | b"Trac" => {
            let name = line.strip_suffix(b"(core dumped)").unwrap_or(line).trim_ascii_end();
            SIGNALS.split('|').any(|signal| signal.as_bytes() == name)
        }
        _ => false,
    };
    if is_rails_exception(line) {
        return Some(Headline::Exception);
    }
    if is_failure {
        return Some(Headline::Failure);
    }
    let (name, rest) = line.split_at(line.iter().position(|c| matches!(c, b' ' | b':')).unwrap_or(line.len()));
    match rest {
        [] | [b':', b' ', ..] | [b' ', b'[' | b'(', ..] if is_exception(name, rest) => Some(Headline::Exception),
        [b':', b' ', message @ ..] => is_program_failure(name, message).then_some(Headline::Failure),
        [b':', after @ ..] => located_headline(name, after),
        _ => None,
    }
}

fn indented_headline(line: &[u8]) -> Option<Headline> {
    if line.starts_with(b"  + Exception Group Traceback") {
        return Some(Headline::Traceback);
    }
    let is_location = line.starts_with(b"  File \"") && line.last()?.is_ascii_digit() && !contains(line, " in ");
    is_location.then_some(Headline::SyntaxLocation)
}

/// Matches `TypeError: …`, `Error [CODE]: …` and `java.io.IOException`.
fn is_exception(name: &[u8], rest: &[u8]) -> bool {
    (name.ends_with(b"Error") || name.ends_with(b"Exception"))
        && name.iter().all(|c| c.is_ascii_alphanumeric() || b"._$\\".contains(c))
        && name
            .rsplit(|c| *c == b'.')
            .next()
            .is_some_and(|class| matches!(class, [b'A'..=b'Z', ..]))
        && (!rest.starts_with(b" ") || contains(rest, "]: ") || contains(rest, "): "))
}

/// Matches the `PROGRAM: MESSAGE` of a shell, the dynamic loader or `assert`.
fn is_program_failure(program: &[u8], message: &[u8]) -> bool {
    let is_script = || program.ends_with(b"sh") || program.contains(&b'/');
    let is_numbered = |text: &[u8]| after_number(text).is_some_and(|rest| rest.starts_with(b": "));
    if is_numbered(message.strip_prefix(b"line ").unwrap_or(message)) && is_script() {
        return !contains(message, ": warning: ") && !contains(message, " Terminated ");
    }
    message.starts_with(b"error while loading shared libraries")
        || message.starts_with(b"symbol lookup error")
        || message.starts_with(b"can't open file '")
        || message.starts_with(b"No module named ")
        || message.starts_with(b"-c: line ")
        || message.ends_with(b": command not found")
        || message.ends_with(b"' failed.") && contains(message, "Assertion ")
        || message.starts_with(b"/") && contains(message, "' not found (required by ")
        || program.ends_with(b"sh")
            && ends_with_any(
                message,
                &[": not found", ": Permission denied", ": No such file or directory"],
            )
}

/// Classifies a line that starts with `FILE:`, given the text after the colon.
fn located_headline(file: &[u8], after: &[u8]) -> Option<Headline> {
    let is_ruby = || after.ends_with(b")") && contains(after, ":in ") && contains(after, "': ");
    let Some(rest) = after_number(after) else {
        return match file {
            b"node" | b"file" if after.contains(&b':') && after.last()?.is_ascii_digit() => {
                Some(Headline::SourceLocation)
            }
            b"<internal" if is_ruby() => Some(Headline::Failure),
            _ => None,
        };
    };
    if rest.is_empty() {
        let is_script = file.starts_with(b"/") || ends_with_any(file, &["js", ".ts", "[eval]", "[stdin]", "script>"]);
        return is_script.then_some(Headline::SourceLocation);
    }
    let after_column = after_number(&rest[1..]).unwrap_or(rest);
    let is_failure = rest.starts_with(b":in ") && contains(rest, "': ")
        || starts_with_any(
            after_column,
            ": runtime error: |: [BUG] |: syntax error|: command not found",
        );
    is_failure.then_some(Headline::Failure)
}

/// Whether a line that has the shape `WORD WORD: …`, like a host and a program in syslog, is a part of a crash.
pub(super) fn is_part(line: &[u8]) -> bool {
    line.starts_with(b"Caused by:")
        || line.starts_with(b"Next ") && contains(line, ".php:")
        || matches!(
            line,
            b"stack backtrace:" | b"Stack trace:" | b"Require stack:" | b"runtime stack:"
        )
        || headline(line).is_some()
}

/// Whether a line is a frame of Java, Node or .NET.
pub(super) fn is_frame(line: &[u8]) -> bool {
    let text = line.strip_prefix(b"#011").unwrap_or(line).trim_ascii_start();
    text.starts_with(b"at ")
        && text
            .last()
            .is_some_and(|c| matches!(c, b')' | b']' | b'{' | b'0'..=b'9'))
        && memchr::memchr2(b'(', b'/', text).is_some()
}

/// Whether a line is one of the [`LINKS`], a cause, or Java's `... 3 more`.
pub(super) fn is_link(line: &[u8]) -> bool {
    let text = line.trim_ascii_start();
    starts_with_any(text, LINKS) || is_cause(text) || text.strip_prefix(b"... ").and_then(after_number).is_some()
}

/// Whether a line is one of the [`CAUSES`], or PHP's next exception.
pub(super) fn is_cause(line: &[u8]) -> bool {
    let text = line.trim_ascii_start();
    starts_with_any(text, CAUSES) || text.starts_with(b"Next ") && contains(text, ".php:")
}

/// Whether a line is a function in a Rust backtrace, such as `3: shop::main`.
pub(super) fn is_symbol(line: &[u8]) -> bool {
    let symbol = after_number(line).and_then(|rest| rest.strip_prefix(b": "));
    symbol.is_some_and(|symbol| contains(symbol, "::") || !symbol.contains(&b' '))
}

/// Whether a line after a Python frame is the exception, and not source code without its indentation.
fn is_python_error(line: &[u8]) -> bool {
    let name = line.split(|c| *c == b':').next().unwrap_or(line);
    let is_name = name
        .iter()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_'));
    let is_class = name.contains(&b'.') || name.first().is_some_and(u8::is_ascii_uppercase);
    is_name && (is_class && name.len() < line.len() || starts_with_type(line) || line == b"StopIteration")
}

/// Whether the first frame of a Python traceback is the program's top level, so that no function caught the exception.
pub(super) fn is_top_level(frame: &[u8]) -> bool {
    ends_with_any(frame, &["in <module>", "in _run_module_as_main"])
}

impl Headline {
    /// Returns the section that follows this first line.
    pub(super) fn section(self, line: &[u8]) -> Section {
        match self {
            // All lines of an exception group are indented.
            Headline::Traceback if line.starts_with(b" ") => Section::Frames,
            Headline::Traceback | Headline::SyntaxLocation => Section::BeforeError,
            Headline::SourceLocation => Section::Source,
            Headline::Report => Section::Report,
            Headline::Failure if line.ends_with(b":") || starts_with_any(line, "Exception ignored|Error occurred") => {
                Section::Message
            }
            Headline::Failure => RubyOrigin::from_headline(line).map_or(Section::Frames, Section::Backtrace),
            Headline::Exception => Section::Frames,
        }
    }
}

impl Section {
    /// Returns the section after `line`, or `None` if the line is not a part of the crash. `following` is the raw
    /// text after the line, and `next` its first line without any wrapper.
    pub(super) fn advance(self, line: &[u8], next: &[u8], following: &[u8]) -> Option<Section> {
        let kind = headline(line);
        let is_indented = |line: &[u8]| matches!(line, [b' ' | b'\t', ..]);
        let level = || header::level(line, LevelRule::Lenient);
        let precedes = |kind: FrameKind| frames::kind(next) == Some(kind);
        let is_traceback = matches!(self, Section::BeforeError | Section::Code);
        if self != Section::Source
            && let Some(frame) = frames::kind(line)
            && (kind.is_none() || is_traceback || frame == FrameKind::GoPosition)
        {
            return Some(self.after_frame(frame, line));
        }
        match (self, kind) {
            (Section::Source, _) => Some(Section::BeforeError),
            _ if line.is_empty() => Some(self),
            (Section::Backtrace(origin), Some(_)) => origin.cause(line, following).map(Section::Backtrace),
            (Section::Code, Some(Headline::Traceback)) => None,
            (Section::Code, _) if is_python_error(line) => Some(Section::Frames),
            (Section::Code, _) => (is_indented(line) || level() >= ERROR).then_some(Section::BeforeError),
            (Section::BeforeError, None) if line.starts_with(b"~") || precedes(FrameKind::Python) => Some(self),
            (Section::Report, _) if precedes(FrameKind::GoPosition) => Some(self),
            (Section::Message, Some(kind)) => Some(kind.section(line)),
            (Section::BeforeError, Some(Headline::Traceback | Headline::SourceLocation)) => None,
            (Section::BeforeError, _) if is_indented(line) || line.starts_with(b"^") => Some(self),
            (Section::Message | Section::BeforeError, _) => (level() >= ERROR).then_some(Section::Frames),
            (Section::Report, _) if starts_with_any(line, REPORT_ENDS) => Some(Section::Frames),
            (Section::Report | Section::Frames, Some(_)) => None,
            (Section::Report, None) => (level() == UNKNOWN).then_some(self),
            _ if starts_with_any(line, "During handling of the above|The above exception was") => {
                Some(Section::Message)
            }
            _ if starts_with_type(line) && is_frame(next) => None,
            _ => {
                let mut words = line.split(|c| *c == b' ').filter(|word| !word.is_empty());
                // Registers and numbered native frames.
                let has_address = words.nth(1).is_some_and(|word| word.starts_with(b"0x"));
                let is_heading =
                    || (is_indented(next) || is_frame(next)) && headline(next).is_none() && level() == UNKNOWN;
                let is_trailer = starts_with_any(line, TRAILERS) || line.ends_with(b"==ABORTING");
                let is_function = || is_symbol(line) || precedes(FrameKind::GoPosition);
                let is_part = is_trace(line) || is_link(line) || is_trailer || has_address;
                (is_part || is_heading() || is_function()).then_some(self)
            }
        }
    }

    fn after_frame(self, frame: FrameKind, line: &[u8]) -> Section {
        match (self, frame) {
            (_, FrameKind::Python) => Section::Code,
            (Section::Backtrace(origin), _) => Section::Backtrace(RubyOrigin {
                is_in_rescue: origin.is_in_rescue || contains(line, "rescue in "),
                ..origin
            }),
            // A sanitizer's report continues after the frames in it.
            (Section::Report, FrameKind::Other) => self,
            _ => Section::Frames,
        }
    }
}
