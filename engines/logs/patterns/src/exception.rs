//! Finds the exception of an entry, in its text or in the fields of a structured record.
//!
//! Fields are written out as a trace in text, so that one parser reads both.

use std::fmt::Write;

use qd_catalog::{Catalog, Exception};
use qd_core::{Severity, ValueRef};
use qd_logs_view::Entry;
use serde_json::Value;

// Names are compared without case, and by their last part: `stack` also matches `err.stack`.
/// The fields that may hold a stack, the most specific first.
#[rustfmt::skip]
const STACK_FIELDS: [&str; 24] = [
    "stack", "stack_trace", "stacktrace", "stacktracestring", "extendedstacktrace", "backtrace", "traceback", "@x",
    "exc_info", "exc_text", "exception", "exceptions", "throwable", "errorverbose", "trace", "frames", "exc",
    "exception_stacktrace", "error_stack", "error_stack_trace", "error", "err", "reason", "panic",
];
/// The fields beside a stack that hold its type and its message.
#[rustfmt::skip]
const TYPE_FIELDS: [&str; 10] = [
    "exception_class", "exception_type", "exc_type", "errortype", "error_class", "classname", "class", "type", "kind",
    "name",
];
#[rustfmt::skip]
const MESSAGE_FIELDS: [&str; 8] = [
    "exception_message", "exc_value", "errormessage", "error_message", "error", "err", "message", "value",
];
/// The objects beside a stack that hold its cause.
const CAUSE_FIELDS: [&str; 3] = ["previous", "cause", "innerexception"];
const MAX_CAUSES: usize = 8;
/// One of these is in every entry of one line that has an exception.
#[rustfmt::skip]
const HINTS: [&str; 10] = [
    "\\n", "#012", "xception", "tack", "race", ".php", ".rb:", "panicked at ", "   at ", "\tat ",
];

/// The fields of an entry that hold text, with their names in lower case.
struct TextFields<'a>(Vec<(String, &'a str)>);

impl<'a> TextFields<'a> {
    fn from_entry(entry: &'a Entry<'_>) -> Self {
        let fields = entry.parsed().fields.iter();
        let texts = fields.filter_map(|field| match field.value.as_ref() {
            ValueRef::Str(text) if !text.is_empty() => Some((field.name.to_ascii_lowercase(), text)),
            _ => None,
        });
        Self(texts.collect())
    }

    /// Returns the first of `names` in an object. `prefix` is empty or ends with a dot.
    fn member(&self, prefix: &str, names: &[&str]) -> Option<&'a str> {
        names.iter().find_map(|wanted| {
            let mut fields = self.0.iter();
            let found = fields.find(|(name, _)| name.strip_prefix(prefix) == Some(*wanted));
            found.map(|(_, text)| *text)
        })
    }

    /// Returns the prefix and the text of each field that may hold a stack. Outer exceptions come before their causes.
    fn stacks(&self) -> Vec<(&str, &'a str)> {
        let ranked = self.0.iter().filter_map(|(name, text)| {
            let (prefix, last) = name.split_at(name.rfind('.').map_or(0, |dot| dot + 1));
            let rank = STACK_FIELDS.iter().position(|known| *known == last)?;
            Some((rank, prefix, *text))
        });
        let mut ranked = Vec::from_iter(ranked);
        ranked.sort_by_key(|(rank, prefix, _)| (*rank, prefix.len()));
        ranked.into_iter().map(|(_, prefix, text)| (prefix, text)).collect()
    }

    /// Returns whether an object describes an exception, and not the logger. The top of a record does only in
    /// Monolog's form, which has a `class` and a `file` such as `/srv/Cart.php:40`.
    fn describes_exception(&self, prefix: &str) -> bool {
        let position = self
            .member(prefix, &["file"])
            .and_then(|file| file.rsplit_once(".php:"));
        let has_php_position = position.is_some_and(|(_, line)| line.parse::<u32>().is_ok());
        !prefix.is_empty() || has_php_position && self.member(prefix, &["class"]).is_some()
    }

    /// Returns the type in an object. At the top of a record, `name` and `type` describe the logger.
    fn kind(&self, prefix: &str) -> Option<&'a str> {
        let is_exception = self.describes_exception(prefix);
        let is_specific = |name: &&str| is_exception || name.starts_with('e');
        self.member(prefix, &Vec::from_iter(TYPE_FIELDS.into_iter().filter(is_specific)))
    }

    /// Writes an exception's type, message and frames.
    fn write_exception(&self, text: &mut String, prefix: &str, stack: &str, logged: &str) {
        let message = self.member(prefix, &MESSAGE_FIELDS).unwrap_or(logged);
        let message = message.lines().next().unwrap_or_default();
        text.extend(self.kind(prefix).into_iter().flat_map(|kind| [kind, ": "]));
        text.extend([message, "\n"]);
        // Monolog has the place at which it was thrown apart from the frames.
        let thrown_at = self
            .member(prefix, &["file"])
            .filter(|_| self.describes_exception(prefix));
        text.extend(thrown_at.into_iter().flat_map(|position| [position, "\n"]));
        write_stack(text, stack);
    }

    fn write_causes(&self, text: &mut String, prefix: &str) {
        let mut prefix = prefix.to_owned();
        for _ in 0..MAX_CAUSES {
            let mut causes = CAUSE_FIELDS.iter().map(|name| format!("{prefix}{name}."));
            let is_present = |cause: &String| self.0.iter().any(|(name, _)| name.starts_with(cause.as_str()));
            let Some(cause) = causes.find(is_present) else { return };
            prefix = cause;
            let stack = self.member(&prefix, &STACK_FIELDS).unwrap_or_default();
            text.push_str("\nCaused by: ");
            if self.kind(&prefix).is_some() || stack.is_empty() {
                self.write_exception(text, &prefix, stack, "");
            } else {
                write_stack(text, stack);
            }
        }
    }

    fn parse(&self, prefix: &str, stack: &str, logged: &str) -> Option<Exception> {
        let mut text = String::new();
        write_stack(&mut text, stack);
        // Go's stacks have no type or message of their own, unless a panic precedes them.
        let names_type = |found: Exception| {
            let outermost = found.outermost();
            outermost.is_typed() && (outermost.line_index.is_some() || !outermost.message.is_empty())
        };
        if !Catalog::current().exception(&text).is_some_and(names_type) {
            text.clear();
            self.write_exception(&mut text, prefix, stack, logged);
        }
        self.write_causes(&mut text, prefix);
        Catalog::current().exception(&text)
    }

    /// Parses a field of any name that has several lines, with frames among them.
    fn parse_any_field(&self, logged: &str) -> Option<Exception> {
        let texts = self.0.iter().filter(|(_, text)| text.trim_end().contains('\n'));
        let mut found = texts.filter_map(|(_, text)| self.parse("", text, logged));
        found.find(|exception| exception.innermost_frame().is_some())
    }

    /// Parses an object that has a type, but no stack, as Monolog writes by default.
    fn parse_without_stack(&self) -> Option<Exception> {
        let prefixes = self.0.iter().filter_map(|(name, _)| name.strip_suffix("class"));
        let mut prefixes = prefixes.filter(|prefix| prefix.ends_with("exception."));
        prefixes.find_map(|prefix| self.parse(prefix, "", ""))
    }
}

/// Writes a stack that is text, or a JSON array of lines, frames or exceptions.
fn write_stack(text: &mut String, stack: &str) {
    let items = stack
        .starts_with('[')
        .then(|| serde_json::from_str::<Vec<Value>>(stack));
    match items {
        Some(Ok(items)) => items.iter().for_each(|item| write_item(text, item)),
        _ => text.push_str(stack),
    }
}

fn write_item(text: &mut String, item: &Value) {
    let member = |names: &[&str]| {
        let value = names.iter().find_map(|name| item.get(name));
        value.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    if let Some(line) = item.as_str() {
        text.extend([line, "\n"]);
    } else if let Some(Value::Array(frames)) = item.get("frames") {
        // structlog has an object for each exception.
        frames.iter().for_each(|frame| write_item(text, frame));
        let [kind, message] = ["exc_type", "exc_value"].map(|name| member(&[name]).unwrap_or_default());
        let _ = writeln!(text, "{kind}: {message}");
    } else if let Some(file) = member(&["file", "filename", "source"]) {
        let function = member(&["method", "function", "func", "name"]).unwrap_or_default();
        let line = member(&["line", "lineno"]).unwrap_or_default();
        let _ = match (file.rsplit('.').next(), member(&["class"])) {
            (Some("py"), _) => writeln!(text, "  File \"{file}\", line {line}, in {function}"),
            (Some("go"), _) => writeln!(text, "{function}\n\t{file}:{line}"),
            (Some("php"), _) => writeln!(text, "#0 {file}({line}): {function}()"),
            (_, Some(class)) => writeln!(text, "\tat {class}.{function}({file}:{line})"),
            _ => writeln!(text, "\tat {function} ({file}:{line})"),
        };
    }
}

fn is_routine(level: Option<Severity>) -> bool {
    level.is_some_and(|level| level < Severity::Warn)
}

/// Returns whether a line without further lines may have an exception. This is much cheaper than parsing it.
pub(crate) fn may_have_exception(line: &str, level: Option<Severity>) -> bool {
    // Most lines are routine, so these are searched only for escaped line breaks.
    let hints = if is_routine(level) { &HINTS[..2] } else { &HINTS[..] };
    level >= Some(Severity::Error) || hints.iter().any(|hint| line.contains(hint))
}

/// Returns the exception in an entry's message, further lines or fields.
pub fn find_exception(entry: &Entry<'_>) -> Option<Exception> {
    if !entry.text().contains('\n') && !may_have_exception(entry.text(), entry.level()) {
        return None;
    }
    let (fields, message) = (TextFields::from_entry(entry), entry.message());
    // Syslog and container formats carry a program's JSON as their body.
    let inner = fields
        .member("", &["message", "msg"])
        .filter(|_| message.starts_with('{'));
    let logged = inner.unwrap_or(message);
    let mut stacks = fields.stacks().into_iter();
    let in_fields = stacks.find_map(|(prefix, stack)| fields.parse(prefix, stack, logged));
    let in_text = || Catalog::current().exception(logged);
    match in_fields {
        // The message may have a whole trace, of which a field repeats a part.
        Some(found) if found.innermost_frame().is_none() => in_text().or(Some(found)),
        Some(found) => Some(found),
        None => in_text()
            .or_else(|| fields.parse_without_stack())
            .or_else(|| fields.parse_any_field(logged).filter(|_| !is_routine(entry.level()))),
    }
}
