//! Reads the part of KDL that the catalogue's files use: all but type annotations and multi-line strings.
//!
//! The kdl crate would need longer for the built-in files than qd needs to start, and a user's file could exhaust its
//! stack. A test checks that both read the built-in files alike.

use crate::error::ParseError;

/// A program has settings, and those have no blocks.
const MAX_DEPTH: usize = 1;

/// A node. Numbers and keywords such as `#true` are kept as they are written.
#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) arguments: Vec<String>,
    pub(crate) properties: Vec<(String, String)>,
    pub(crate) children: Vec<Node>,
}

impl Node {
    pub(crate) fn error(&self, message: impl Into<String>) -> ParseError {
        ParseError {
            line: self.line,
            message: message.into(),
        }
    }
}

pub(crate) fn parse(text: &str) -> Result<Vec<Node>, ParseError> {
    let rest = text.trim_start_matches('\u{feff}');
    Reader { rest, line: 1 }.nodes(0)
}

struct Reader<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Reader<'a> {
    fn error(&self, message: impl Into<String>) -> ParseError {
        ParseError {
            line: self.line,
            message: message.into(),
        }
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn skip_newline(&mut self) -> bool {
        let is_skipped = self.skip("\n");
        self.line += usize::from(is_skipped);
        is_skipped
    }

    /// Skips spaces, comments and escaped line breaks.
    fn skip_space(&mut self) -> Result<(), ParseError> {
        let mut is_continued = false;
        loop {
            match self.rest.as_bytes() {
                [b' ' | b'\t' | b'\r', ..] => self.rest = &self.rest[1..],
                [b'/', b'/', ..] => self.rest = &self.rest[self.rest.find('\n').unwrap_or(self.rest.len())..],
                [b'/', b'*', ..] => {
                    let (comment, rest) = (self.rest.split_once("*/")).ok_or_else(|| self.error("unclosed comment"))?;
                    self.line += comment.matches('\n').count();
                    self.rest = rest;
                }
                [b'\\', ..] if !is_continued => is_continued = self.skip("\\"),
                [b'\n', ..] if is_continued => is_continued = !self.skip_newline(),
                _ if is_continued => return Err(self.error("expected the end of the line after `\\`")),
                _ => return Ok(()),
            }
        }
    }

    /// Reads the nodes up to the end of the block or file.
    fn nodes(&mut self, depth: usize) -> Result<Vec<Node>, ParseError> {
        let (mut nodes, first_line) = (Vec::new(), self.line);
        loop {
            self.skip_space()?;
            if self.skip_newline() || self.skip(";") {
                continue;
            }
            let is_closed = if depth == 0 {
                self.rest.is_empty()
            } else {
                self.skip("}")
            };
            if is_closed {
                return Ok(nodes);
            }
            if self.rest.is_empty() {
                self.line = first_line;
                return Err(self.error("unclosed `{`"));
            }
            let is_disabled = self.skip("/-");
            self.skip_space()?;
            let node = self.node(depth)?;
            if !is_disabled {
                nodes.push(node);
            }
        }
    }

    fn node(&mut self, depth: usize) -> Result<Node, ParseError> {
        let mut node = Node {
            line: self.line,
            name: self.value()?,
            ..Node::default()
        };
        loop {
            self.skip_space()?;
            if matches!(self.rest.as_bytes(), [] | [b'\n' | b';' | b'}', ..]) {
                return Ok(node);
            }
            if self.skip("{") {
                if depth == MAX_DEPTH {
                    return Err(self.error(format!("`{}` takes no block", node.name)));
                }
                node.children = self.nodes(depth + 1)?;
                return Ok(node);
            }
            let value = self.value()?;
            self.skip_space()?;
            if self.skip("=") {
                self.skip_space()?;
                node.properties.push((value, self.value()?));
            } else {
                node.arguments.push(value);
            }
        }
    }

    fn value(&mut self) -> Result<String, ParseError> {
        let hashes = self.rest.bytes().take_while(|byte| *byte == b'#').count();
        if self.rest[hashes..].starts_with("\"\"\"") {
            return Err(self.error("unsupported multi-line string: write `\\n` for a line break"));
        }
        if self.skip("\"") {
            return self.quoted();
        }
        if self.rest[hashes..].starts_with('"') {
            let end = format!("\"{}", &self.take(hashes + 1)[..hashes]);
            let raw = self.rest.split_once(&end).filter(|(text, _)| !text.contains('\n'));
            let (text, rest) = raw.ok_or_else(|| self.error("unclosed string"))?;
            self.rest = rest;
            return Ok(text.to_owned());
        }
        let is_delimiter = |byte: u8| byte.is_ascii_whitespace() || b"\\/(){};[]\"=".contains(&byte);
        match self.rest.bytes().position(is_delimiter).unwrap_or(self.rest.len()) {
            0 => Err(self.error(match self.rest.chars().next() {
                Some('\n') | None => "expected a value".to_owned(),
                Some(other) => format!("unexpected `{other}`: write text in double quotes"),
            })),
            length => Ok(self.take(length).to_owned()),
        }
    }

    /// Reads a string after its opening quote.
    fn quoted(&mut self) -> Result<String, ParseError> {
        let mut text = String::new();
        loop {
            let special = self.rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | b'\n'));
            text.push_str(self.take(special.unwrap_or(self.rest.len())));
            if self.skip("\"") {
                return Ok(text);
            }
            if !self.skip("\\") {
                return Err(self.error("unclosed string"));
            }
            text.push(match self.rest.as_bytes().first() {
                Some(b'n') => '\n',
                Some(b't') => '\t',
                Some(b's') => ' ',
                Some(byte @ (b'"' | b'\\')) => char::from(*byte),
                _ => return Err(self.error("invalid escape: expected \\n, \\t, \\s, \\\" or \\\\")),
            });
            self.take(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flatten(nodes: &[Node], words: &mut Vec<String>) {
        for node in nodes {
            words.push(node.name.clone());
            words.extend(node.arguments.iter().cloned());
            words.extend(node.properties.iter().map(|(name, value)| format!("{name}={value}")));
            flatten(&node.children, words);
        }
    }

    fn flatten_document(document: &kdl::KdlDocument, words: &mut Vec<String>) {
        let text = |value: &kdl::KdlValue| value.as_string().map_or_else(|| value.to_string(), str::to_owned);
        for node in document.nodes() {
            words.push(node.name().value().to_owned());
            let arguments = node.entries().iter().filter(|entry| entry.name().is_none());
            words.extend(arguments.map(|entry| text(entry.value())));
            let properties = node
                .entries()
                .iter()
                .filter_map(|entry| Some((entry.name()?, entry.value())));
            words.extend(properties.map(|(name, value)| format!("{}={}", name.value(), text(value))));
            if let Some(children) = node.children() {
                flatten_document(children, words);
            }
        }
    }

    #[test]
    fn files_are_read_as_the_kdl_crate_reads_them() {
        let rare = "/* a\n */ a b \\ // c\n #\"d\"e\"# f = 1 { g; /-h \"i\"\n j \"\\\"\\n\" k=#true }\n";
        for (name, text) in crate::BUILT_IN_FILES.iter().chain([&("rare forms", rare)]) {
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            flatten(&parse(text).unwrap(), &mut ours);
            flatten_document(&kdl::KdlDocument::parse_v2(text).expect(name), &mut theirs);
            assert_eq!(ours, theirs, "{name}");
        }
    }

    proptest::proptest! {
        #[test]
        fn an_error_is_within_the_file(text in r##"(a|é|"|#|\\|\{|\}|=|/|\*|-|;|\n| ){0,40}"##) {
            if let Err(error) = parse(&text) {
                assert!((1..=text.matches('\n').count() + 1).contains(&error.line));
            }
        }
    }
}
