//! Decides which exceptions are the same one.

use std::fmt;

use crate::{Exception, Frame, Language, header::class_of};

/// The types that stand for many different failures, so that only the message tells these apart.
#[rustfmt::skip]
const BROAD_TYPES: [&str; 24] = [
    "error", "panic", "fatal error", "Fatal error", "Parse error", "Error", "Exception", "Throwable", "ErrorException",
    "RuntimeError", "RuntimeException", "StandardError", "TypeError", "IllegalStateException",
    "InvalidOperationException", "OSError", "IOException", "OperationalError", "DatabaseError", "PDOException",
    "SQLException", "PSQLException", "SqlException", "PostgresException",
];
/// The number of a message's words that are compared. Later ones tend to be details.
const MAX_WORDS: usize = 8;
/// A word of this many hexadecimal digits is an ID, even if they are all letters.
const MIN_HASH_DIGITS: usize = 6;
/// The directories that stand for a release, and those whose entries do.
const RELEASES: [&str; 5] = ["current", "previous", "latest", "blue", "green"];
const RELEASE_PARENTS: [&str; 5] = ["releases", "release", "deployments", "versions", "builds"];

/// Identifies a group of equal exceptions. It is displayed as `x` and 12 hexadecimal digits, which saved filters contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(u64);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x{:012x}", self.0)
    }
}

impl From<GroupId> for u64 {
    fn from(id: GroupId) -> Self {
        id.0
    }
}

fn is_value(word: &str) -> bool {
    let is_hash = word.len() >= MIN_HASH_DIGITS && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash || word.contains(|c: char| c.is_ascii_digit())
}

/// Returns the first words of a message, without quotations, numbers, IDs, paths and addresses.
fn message_shape(message: &str) -> String {
    let (mut words, mut closing_quote) = (Vec::new(), None);
    for word in message.split([' ', '=', '(', ')', '[', ']', '{', '}', ',']) {
        let word = word.trim_end_matches([':', '.', ';']);
        // Backticks hold code, not values.
        let opening = word.chars().next().filter(|c| matches!(c, '\'' | '"'));
        if let Some(quote) = closing_quote.or(opening) {
            let rest = if closing_quote.is_some() { word } else { &word[1..] };
            closing_quote = (!rest.ends_with(quote)).then_some(quote);
        } else if !word.is_empty() && !is_value(word) && !word.contains(['/', '\\', '@', '.']) {
            words.push(word);
        }
    }
    words.truncate(MAX_WORDS);
    words.join(" ")
}

/// Returns a function without the numbers that compilers give to closures, as in `lambda$sum$0` or `<Sum>d__12`.
fn stable_function(function: &str) -> String {
    // PHP 8.4 names a closure by its path and line.
    let function = function.split("{closure").next().unwrap_or(function);
    let mut stable = String::new();
    for c in function.chars() {
        let is_generated =
            stable.ends_with(['$', '_', '.', '|']) || stable.ends_with(".func") || stable.ends_with("DisplayClass");
        if !(c.is_ascii_digit() && is_generated) {
            stable.push(c);
        }
    }
    // Rails names a template's method by a hash, which may be negative.
    stable.trim_end_matches('_').to_owned()
}

/// Returns a file's name without a bundler's hash, after its directory unless that is a release.
fn stable_file(path: &str) -> String {
    let mut parts = path.rsplit('/');
    let name = parts.next().unwrap_or_default().split(['.', '-']);
    let name = Vec::from_iter(name.filter(|part| part.len() < MIN_HASH_DIGITS || !is_value(part))).join(".");
    let directory = parts.next().unwrap_or_default();
    let is_listed = parts.next().is_some_and(|parent| RELEASE_PARENTS.contains(&parent));
    let is_release = is_listed || is_value(directory) || RELEASES.contains(&directory);
    format!("{}/{name}", if is_release { "" } else { directory })
}

fn stable_frame(frame: &Frame) -> String {
    let function = stable_function(&frame.function);
    let is_qualified = matches!(
        frame.language,
        Language::Java | Language::DotNet | Language::Go | Language::Rust
    );
    if is_qualified && !function.is_empty() {
        function
    } else {
        format!("{function} {}", stable_file(&frame.file))
    }
}

impl Exception {
    /// Returns its group, which depends on the type, the root cause's type and the application's top frame.
    ///
    /// The words of the root's message count too where these are not specific: the type is one such as `Error`, or the
    /// frame is missing or has no function.
    #[must_use]
    pub fn group(&self) -> GroupId {
        let root = self.root_cause().unwrap_or(self.outermost());
        let has_function = self.top_frame().is_some_and(|frame| !frame.function.is_empty());
        let is_specific = has_function && !BROAD_TYPES.contains(&class_of(&root.kind));
        let message = if is_specific {
            String::new()
        } else {
            message_shape(&root.message)
        };
        let frame = self.group_frame().map(stable_frame);
        let key = [&self.outermost().kind, &root.kind, &frame.unwrap_or_default(), &message]
            .map(String::as_str)
            .join("\n");
        // FNV-1a, because the standard hasher may change between versions.
        let hash = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |state, byte| {
            (state ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        GroupId((hash ^ (hash >> 48)) & 0xffff_ffff_ffff)
    }
}
