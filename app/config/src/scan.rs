//! A linear pre-scan that splits KDL text into top-level statements. This confines a syntax error to its statement,
//! skips comments cheaply, and keeps nesting that could exhaust the stack or take too long away from the parser. It
//! understands only the strings, raw strings and comments of KDL v1 and v2.

use std::ops::Range;

use crate::diagnostic::Report;

/// Maximum file size, in bytes.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// Maximum statement size, in bytes. The parser's stack use grows with it.
const MAX_STATEMENT: usize = 64 << 10;
/// Maximum nesting of `/* */`.
const MAX_COMMENT_DEPTH: usize = 16;
/// Maximum nesting of braces.
const MAX_DEPTH: usize = 24;
/// The deepest nesting of `/-` before a block.
const MAX_DROPPED_DEPTH: usize = 3;
/// The most opening brackets in one statement.
const MAX_PARENS: usize = 64;

/// A tokenizer. All positions are byte offsets.
pub(crate) struct Scanner<'a> {
    text: &'a str,
    /// Where the next token is looked for.
    at: usize,
    /// Where the last token began.
    from: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Token {
    End,
    Newline,
    Semicolon,
    Open,
    Close,
    Paren,
    Dropped,
    /// A string, number, word or sign.
    Other,
    /// An unterminated string or comment.
    Unclosed(&'static str),
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a str, range: Range<usize>) -> Self {
        Self {
            text: &text[..range.end],
            at: range.start,
            from: range.start,
        }
    }

    pub(crate) const fn span(&self) -> Range<usize> {
        self.from..self.at
    }

    fn rest(&self) -> &str {
        self.text.get(self.at..).unwrap_or("")
    }

    /// Skips blanks and comments but no line break, and consumes one token.
    pub(crate) fn next(&mut self) -> Token {
        loop {
            self.from = self.at;
            let rest = self.rest();
            let Some(c) = rest.chars().next() else {
                return Token::End;
            };
            if rest.starts_with("//") {
                self.at += rest.find(is_newline).unwrap_or(rest.len());
                continue;
            }
            if rest.starts_with("/*") {
                match block_comment(rest) {
                    Some(len) => self.at += len,
                    None => return self.unclosed("comment"),
                }
                continue;
            }
            if rest.starts_with("/-") {
                self.at += 2;
                return Token::Dropped;
            }
            if let Some(quoted) = quoted(rest) {
                match quoted {
                    Some(len) => self.at += len,
                    None => return self.unclosed("string"),
                }
                return Token::Other;
            }
            self.at += c.len_utf8();
            match c {
                '\\' => self.continue_line(),
                '\r' if self.rest().starts_with('\n') => {
                    self.at += 1;
                    return Token::Newline;
                }
                c if is_newline(c) => return Token::Newline,
                c if c.is_whitespace() || c == '\u{feff}' => {}
                ';' => return Token::Semicolon,
                '{' => return Token::Open,
                '}' => return Token::Close,
                '(' => return Token::Paren,
                _ => {
                    if c == '#' {
                        self.at = self.text.len() - self.rest().trim_start_matches('#').len();
                    }
                    // The rest of a word: nothing in it opens anything.
                    let rest = self.rest();
                    self.at += rest.find(ends_word).unwrap_or(rest.len());
                    return Token::Other;
                }
            }
        }
    }

    fn unclosed(&mut self, what: &'static str) -> Token {
        self.at = self.text.len();
        Token::Unclosed(what)
    }

    /// Skips the line break after a backslash.
    fn continue_line(&mut self) {
        let rest = self.rest();
        let blank = rest
            .find(|c: char| is_newline(c) || !c.is_whitespace())
            .unwrap_or(rest.len());
        let tail = &rest[blank..];
        let comment = if tail.starts_with("//") {
            tail.find(is_newline).unwrap_or(tail.len())
        } else {
            0
        };
        let tail = &tail[comment..];
        let newline = match tail.chars().next() {
            Some('\r') if tail[1..].starts_with('\n') => 2,
            Some(c) if is_newline(c) => c.len_utf8(),
            _ => return,
        };
        self.at += blank + comment + newline;
    }
}

const fn is_newline(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{b}' | '\u{c}' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || is_newline(c) || matches!(c, '{' | '}' | ';' | '(' | ')' | '"' | '/' | '\\' | '=' | '#')
}

/// Returns the length of the nested `/* */` at the start of `rest`, or `None` if it is unterminated or too deep.
fn block_comment(rest: &str) -> Option<usize> {
    let bytes = rest.as_bytes();
    let (mut depth, mut i) = (0usize, 0usize);
    while i + 1 < bytes.len() {
        match &bytes[i..i + 2] {
            b"/*" => (depth, i) = (depth + 1, i + 2),
            b"*/" => (depth, i) = (depth - 1, i + 2),
            _ => i += 1,
        }
        if depth == 0 {
            return Some(i);
        }
        if depth > MAX_COMMENT_DEPTH {
            return None;
        }
    }
    None
}

/// If `rest` starts with a string, returns its length, or `Some(None)` if it is unterminated.
fn quoted(rest: &str) -> Option<Option<usize>> {
    let (old_raw, body) = rest.strip_prefix('r').map_or((false, rest), |b| (true, b));
    let hashes = body.bytes().take_while(|b| *b == b'#').count();
    let body = &body[hashes..];
    if !body.starts_with('"') {
        return None;
    }
    let quotes = if !old_raw && body.starts_with("\"\"\"") { 3 } else { 1 };
    let opened = usize::from(old_raw) + hashes + quotes;
    if old_raw || hashes > 0 {
        let end = format!("{}{}", "\"".repeat(quotes), "#".repeat(hashes));
        return Some(rest[opened..].find(&end).map(|i| opened + i + end.len()));
    }
    let bytes = rest.as_bytes();
    let mut i = opened;
    while i < bytes.len() {
        match bytes[i] {
            b'\\' => i += 2,
            b'"' if bytes[i..].starts_with(&b"\"\"\""[..quotes]) => return Some(Some(i + quotes)),
            _ => i += 1,
        }
    }
    Some(None)
}

/// The nesting state of the current statement.
#[derive(Default)]
struct Nesting {
    /// For each open brace, its byte and how many `/-` blocks it lies in.
    open: Vec<(usize, usize)>,
    parens: usize,
    /// The previous token was `/-`.
    dropping: bool,
    error: Option<(Range<usize>, String)>,
}

impl Nesting {
    fn open(&mut self, at: usize) {
        let outer = self.open.last().map_or(0, |(_, dropped)| *dropped);
        let dropped = outer + usize::from(self.dropping);
        self.open.push((at, dropped));
        if self.open.len() > MAX_DEPTH {
            let message = format!("blocks nest deeper than {MAX_DEPTH} levels");
            self.error.get_or_insert((at..at + 1, message));
        }
        if dropped > MAX_DROPPED_DEPTH {
            let message = format!("blocks commented out by “/-” nest deeper than {MAX_DROPPED_DEPTH} levels");
            self.error.get_or_insert((at..at + 1, message));
        }
    }

    fn paren(&mut self, at: usize) {
        self.parens += 1;
        if self.parens > MAX_PARENS {
            self.error.get_or_insert((
                at..at + 1,
                format!("too many brackets in one statement: the limit is {MAX_PARENS}"),
            ));
        }
    }
}

/// Returns the top-level statements that are safe to parse, in order. The others are reported and skipped.
pub(crate) fn statements(text: &str, report: &mut Report<'_>) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut scanner = Scanner::new(text, 0..text.len());
    let mut start: Option<usize> = None;
    let mut nest = Nesting::default();
    loop {
        let token = scanner.next();
        let (here, end) = (scanner.from, scanner.at);
        let over = match token {
            Token::End => true,
            Token::Newline | Token::Semicolon => nest.open.is_empty() && !nest.dropping,
            Token::Close if nest.open.is_empty() => {
                report.error(here..end, "unmatched “}”", None);
                true
            }
            _ => false,
        };
        if over {
            finish(start.take(), here, std::mem::take(&mut nest), &mut found, report);
            if token == Token::End {
                return found;
            }
            continue;
        }
        match token {
            Token::Unclosed(what) => {
                let help = (what == "comment")
                    .then(|| format!("end it with “*/”; comments nest at most {MAX_COMMENT_DEPTH} deep"));
                report.error(here..here + 1, format!("this {what} is never closed"), help);
                return found;
            }
            Token::Open => nest.open(here),
            Token::Close => drop(nest.open.pop()),
            Token::Paren => nest.paren(here),
            // The parser would try every way to pair them off.
            Token::Dropped if nest.dropping => {
                nest.error.get_or_insert((here..end, "two “/-” in a row".to_owned()));
            }
            _ => {}
        }
        nest.dropping = token == Token::Dropped || (nest.dropping && token == Token::Newline);
        if start.is_none() && token != Token::Newline {
            start = Some(here);
        }
    }
}

fn finish(start: Option<usize>, end: usize, nest: Nesting, found: &mut Vec<Range<usize>>, report: &mut Report<'_>) {
    let Some(start) = start else { return };
    if let Some((span, message)) = nest.error {
        report.error(span, message, Some("the whole statement is ignored".to_owned()));
    } else if let Some((at, _)) = nest.open.first() {
        report.error(
            *at..*at + 1,
            "this block is never closed",
            Some("add the missing “}”".to_owned()),
        );
    } else if end - start > MAX_STATEMENT {
        let message = format!("this statement is longer than {MAX_STATEMENT} bytes and is ignored");
        report.error(start..start + 1, message, None);
    } else {
        found.push(start..end);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn cut(text: &str) -> Vec<&str> {
        let mut report = Report::new("t", text);
        let found = statements(text, &mut report);
        assert!(report.finish().is_empty(), "{text}");
        found.into_iter().map(|span| &text[span]).collect()
    }

    #[test]
    fn statements_end_at_line_breaks_and_semicolons_outside_everything() {
        for (text, expected) in [
            ("a 1; b\nc", vec!["a 1", "b", "c"]),
            ("a { b; c\n d }\ne", vec!["a { b; c\n d }", "e"]),
            ("a \";\\\"\n\" ; b", vec!["a \";\\\"\n\" ", "b"]),
            (
                "a #\"x\"y;\"# \n b r#\"\";\"#;c",
                vec!["a #\"x\"y;\"# ", "b r#\"\";\"#", "c"],
            ),
            ("a \"\"\"\n ;\"\n \"\"\"\nb", vec!["a \"\"\"\n ;\"\n \"\"\"", "b"]),
            ("a \\ // on\n b; c", vec!["a \\ // on\n b", "c"]),
            ("// a; b\n/* c\n /* d; */ */ e", vec!["e"]),
            ("/- a { b; }\nc", vec!["/- a { b; }", "c"]),
            ("/-\n a; b", vec!["/-\n a", "b"]),
            ("a http://x; b", vec!["a http://x; b"]),
            ("\u{feff}a\r\nb\u{85}c", vec!["a", "b", "c"]),
        ] {
            assert_eq!(cut(text), expected, "{text:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        /// A document that the parser takes whole is cut into statements that give the same nodes.
        #[test]
        fn cutting_changes_nothing_that_is_valid(
            text in "(a|b-c|\"x;\\{\"|#\"y\n\"#|k=1|#true| | |\n|;|\\{|\\}|;\\}|/-|//z\n|/\\*;\\*/|\\\\\n|1.5|\\(t\\)a){0,16}",
        ) {
            let Ok(whole) = kdl::KdlDocument::parse_v2(&text) else { return Ok(()) };
            let mut report = Report::new("t", &text);
            let spans = statements(&text, &mut report);
            if report.has_errors() {
                let refused = report.finish();
                prop_assert!(refused[0].message.contains("/-"), "{:?}: {:?}", text, refused);
                return Ok(());
            }
            let names = |d: &kdl::KdlDocument| -> Vec<String> {
                d.nodes().iter().map(|n| format!("{} {} {:?}", n.name().value(), n.entries().len(), n.children().map(|c| c.nodes().len()))).collect()
            };
            let mut cut = Vec::new();
            for span in spans {
                let part = kdl::KdlDocument::parse_v2(&text[span.clone()]);
                prop_assert!(part.is_ok(), "{:?} has {:?}", text, &text[span]);
                cut.extend(part.iter().flat_map(names));
            }
            prop_assert_eq!(cut, names(&whole), "{:?}", text);
        }
    }
}
