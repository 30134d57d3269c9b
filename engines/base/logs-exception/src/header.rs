//! Parses the line that names an exception's type and message.

use crate::{Frame, Language, Throwable, UNTYPED, frame};

/// The endings of the names of exceptions.
const SUFFIXES: [&str; 6] = ["Error", "Exception", "Throwable", "Fault", "Interrupt", "Rejection"];
/// The number of words of a log message among which an exception is looked for.
const MAX_WORDS: usize = 64;

/// The evidence that a name is the type of an exception.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Confidence {
    /// Any capitalised name. Its position must show that it is a type.
    Name,
    /// A name with a namespace, such as `Net::ReadTimeout`.
    Qualified,
    /// A name with one of the [`SUFFIXES`].
    Certain,
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '.' | '_' | '$' | '\\' | '+' | '`')
}

/// Splits off a leading name, which may have Ruby's `::`.
pub(crate) fn split_name(text: &str) -> (&str, &str) {
    let mut rest = text.trim_start_matches(is_in_name);
    while let Some(after) = rest.strip_prefix("::") {
        rest = after.trim_start_matches(is_in_name);
    }
    text.split_at(text.len() - rest.len())
}

/// Returns a type without its namespace.
pub(crate) fn class_of(name: &str) -> &str {
    name.rsplit(['.', '\\', ':', '$', '+']).next().unwrap_or(name)
}

fn confidence(name: &str) -> Option<Confidence> {
    let class = class_of(name).split('`').next()?;
    if !class.starts_with(char::is_uppercase) {
        None
    } else if SUFFIXES.iter().any(|suffix| class.ends_with(suffix)) {
        Some(Confidence::Certain)
    } else if class.len() < name.len() {
        Some(Confidence::Qualified)
    } else {
        class.contains(char::is_lowercase).then_some(Confidence::Name)
    }
}

/// Parses a text that starts with a type. Also returns the evidence for that.
pub(crate) fn parse(text: &str) -> Option<(Throwable, Confidence)> {
    // Node brackets an error without a stack, and Ruby inspects one as `#<RuntimeError: message>`.
    let bracketed = text.strip_prefix('[').or(text.strip_prefix("#<"));
    let bare = bracketed.map(|rest| rest.trim_end_matches([' ', '{', ',', ']', '>']));
    let (name, rest) = split_name(bare.unwrap_or(text));
    let confidence = confidence(name)?;
    let message = if rest.is_empty() {
        ""
    } else if let Some(message) = rest.strip_prefix(':') {
        message
    } else if let Some(message) = rest.strip_prefix(" - ").filter(|_| rest.ends_with(':')) {
        // Sinatra: `NoMethodError - message:`
        message.trim_end_matches(':')
    } else if let Some(code) = rest.strip_prefix(" [").or(rest.strip_prefix('[')) {
        // Node: `TypeError [ERR_INVALID_URL]: message`
        code.split_once("]:")?.1
    } else {
        let inside = rest.strip_prefix(" (")?;
        match inside.split_once("): ") {
            // .NET: `SqlException (0x80131904): message`
            Some((code, message)) if !code.contains(' ') => message,
            // Rails: `NoMethodError (message):`
            _ => inside.strip_suffix("):").or(inside.strip_suffix(')')).unwrap_or(inside),
        }
    };
    Some((Throwable::new(name, message), confidence))
}

/// Finds an exception after a logger's own words, as in `Exception in thread "main" java.io.IOException: closed`.
pub(crate) fn find(text: &str) -> Option<Throwable> {
    let starts = text.match_indices([' ', '"', '=']).map(|(at, _)| at + 1);
    let candidates = std::iter::once(0).chain(starts).take(MAX_WORDS);
    let found = candidates.filter_map(|start| parse(&text[start..]));
    // Many exceptions of Ruby have no suffix.
    let is_ruby = |link: &Throwable| link.kind.contains("::") && !link.message.is_empty();
    let mut found = found.filter(|(link, confidence)| *confidence == Confidence::Certain || is_ruby(link));
    let (first, _) = found.next()?;
    // In `Unhandled Exception: System.IO.IOException: closed`, the first name is prose.
    let is_prose = SUFFIXES.contains(&first.kind.as_str());
    let inner = parse(&first.message).filter(|(_, confidence)| is_prose && *confidence > Confidence::Name);
    Some(inner.map_or(first, |(inner, _)| inner))
}

/// Parses `message (NoMethodError)`, as Ruby's logger prints an exception.
pub(crate) fn parse_trailing_type(text: &str) -> Option<Throwable> {
    let (message, kind) = text.strip_suffix(')')?.rsplit_once(" (")?;
    let (name, rest) = split_name(kind);
    (rest.is_empty() && confidence(name)? > Confidence::Name).then(|| Throwable::new(name, message))
}

/// Parses a text that is known to describe an exception, whether or not it names a type.
pub(crate) fn parse_known(text: &str) -> Throwable {
    parse(text).map_or_else(|| Throwable::new(UNTYPED, text), |(link, _)| link)
}

/// Splits PHP's `MESSAGE in PATH:LINE`, `MESSAGE in PATH on line LINE` or `MESSAGE at PATH line LINE`.
fn split_php_position(text: &str) -> Option<(&str, Frame)> {
    let (at, _) = text.match_indices(".php").chain(text.match_indices(".phtml")).last()?;
    let end = at + 1 + text[at + 1..].find(|c: char| !c.is_ascii_alphabetic())?;
    let separators = [":", " on line ", " line "];
    let number = separators.iter().find_map(|word| text[end..].strip_prefix(word))?;
    let line = number.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    let start = text[..end].rfind(" in ").max(text[..end].rfind(" at "))?;
    let file = &text[start + " in ".len()..end];
    Some((&text[..start], Frame::new(Language::Php, "", file, Some(line))))
}

/// Returns the place at which a PHP exception was thrown, from the last line of its message.
pub(crate) fn php_position(text: &str) -> Option<Frame> {
    split_php_position(&format!(" {text}")).map(|(_, frame)| frame)
}

/// Parses the text after PHP's `Uncaught`, which starts with a type. Some built-in types are in lower case.
fn parse_uncaught(text: &str) -> Throwable {
    let (name, rest) = split_name(text);
    rest.strip_prefix(": ")
        .map_or_else(|| parse_known(text), |message| Throwable::new(name, message))
}

/// Parses the forms in which PHP and Monolog print an exception. The frame is the place at which it was thrown.
pub(crate) fn parse_php(text: &str) -> Option<(Throwable, Option<Frame>)> {
    let (described, frame) = split_php_position(text).map_or((text, None), |(text, frame)| (text, Some(frame)));
    let link = if let Some((_, object)) = described.split_once("[object] (") {
        // Monolog: `[object] (PDOException(code: 7): message at /srv/db.php:4)`
        let (kind, rest) = object.split_once("(code: ")?;
        Throwable::new(kind, rest.split_once("): ").map_or("", |(_, message)| message))
    } else if let Some((_, quoted)) = described.split_once("exception '").filter(|_| frame.is_some()) {
        // PHP 5: `exception 'PDOException' with message 'message' in /srv/db.php:4`
        let (kind, rest) = quoted.split_once('\'')?;
        Throwable::new(kind, rest.trim_start_matches(" with message ").trim_matches('\''))
    } else if let Some((_, rest)) = described.split_once("Fatal error: ") {
        let uncaught = rest.trim_start().strip_prefix("Uncaught ");
        let link = uncaught.map(parse_uncaught);
        link.or_else(|| frame.is_some().then(|| Throwable::new("Fatal error", rest)))?
    } else if let Some((_, message)) = described.split_once("Parse error: ").filter(|_| frame.is_some()) {
        Throwable::new("Parse error", message)
    } else {
        frame.as_ref()?;
        let qualified = parse(described).filter(|(_, confidence)| *confidence > Confidence::Name);
        qualified.map(|(link, _)| link).or_else(|| find(described))?
    };
    Some((link, frame))
}

/// Parses ``cart.rb:40:in `sum': message (TypeError)``.
pub(crate) fn parse_ruby(text: &str) -> Option<(Throwable, Option<Frame>)> {
    let (frame, after) = frame::parse_ruby(text)?;
    let described = after.strip_prefix(": ")?;
    let typed = described.strip_suffix(')').and_then(|text| text.rsplit_once(" ("));
    let (message, kind) = typed.unwrap_or((described, UNTYPED));
    Some((Throwable::new(kind, message), Some(frame)))
}
