//! Parses KDL into a tree of nodes with byte spans. Each node is tried as v2, then v1, so zellij's files load
//! unchanged. This is the only module that uses the `kdl` crate, and no input makes it panic or overflow the stack.

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
};

use kdl::{KdlDocument, KdlNode, KdlValue};

use crate::{
    diagnostic::Report,
    scan::{MAX_BYTES, Scanner, Token, statements},
};

/// Maximum syntax errors reported per statement.
const MAX_SYNTAX_FINDINGS: usize = 2;

/// No further statement is read after this many nodes.
const MAX_NODES: usize = 20_000;

/// No further statement is read after this many bytes of statements with syntax errors.
const MAX_INVALID_BYTES: usize = 64 << 10;

/// The limit on a run of `#`. The `kdl` crate rescans the run from each of them.
const MAX_HASHES: usize = 255;

/// The limit on entries of one node that `/-` comments out. The `kdl` crate backtracks over them.
const MAX_COMMENTED_ENTRIES: usize = 64;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Text(String),
    Integer(i128),
    Float(f64),
    Bool(bool),
    Null,
}

impl Value {
    /// Formats the value as a command-line argument.
    pub(crate) fn word(&self) -> String {
        match self {
            Self::Text(s) => s.clone(),
            Self::Integer(i) => i.to_string(),
            Self::Float(x) => x.to_string(),
            Self::Bool(b) => b.to_string(),
            Self::Null => String::new(),
        }
    }
}

/// An argument or, with a key, a property.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub(crate) key: Option<String>,
    pub(crate) value: Value,
    pub(crate) span: Range<usize>,
}

/// A node with its children.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) name_span: Range<usize>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) children: Vec<Node>,
    /// From the name to the end of the last argument, or of the block.
    pub(crate) span: Range<usize>,
}

impl Node {
    /// The arguments, without properties.
    pub(crate) fn args(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|e| e.key.is_none())
    }

    /// The properties with their keys.
    pub(crate) fn props(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.entries.iter().filter_map(|e| e.key.as_deref().map(|k| (k, e)))
    }
}

/// Reads `text`; every statement that cannot be read is reported and left out.
pub(crate) fn parse(text: &str, report: &mut Report<'_>) -> Vec<Node> {
    if text.len() > MAX_BYTES {
        let message = format!("the file is larger than {MAX_BYTES} bytes and is ignored");
        report.error(0..0, message, None);
        return Vec::new();
    }
    let mut nodes = Vec::new();
    let (mut node_count, mut invalid_bytes) = (0, 0);
    for span in statements(text, report) {
        if node_count >= MAX_NODES || invalid_bytes >= MAX_INVALID_BYTES {
            let message = format!("reading stops after {MAX_NODES} nodes or {MAX_INVALID_BYTES} bytes of invalid KDL");
            report.error(span.start..span.start, message, None);
            break;
        }
        match parse_block(text, &mut Scanner::new(text, span.clone())) {
            Ok(parsed) => {
                node_count += count_nodes(&parsed);
                nodes.extend(parsed);
            }
            Err(failures) => {
                invalid_bytes += span.len();
                for failure in failures.into_iter().take(MAX_SYNTAX_FINDINGS) {
                    report.error(failure.at, failure.message, failure.help);
                }
            }
        }
    }
    nodes
}

fn count_nodes(nodes: &[Node]) -> usize {
    nodes.iter().map(|node| 1 + count_nodes(&node.children)).sum()
}

/// Parses nodes up to a closing brace or the end. [`statements`] has checked the balance and depth of the braces.
///
/// The `kdl` crate is given one node at a time, without its children: across blocks, its backtracking and error
/// recovery take exponential time.
fn parse_block(text: &str, scanner: &mut Scanner<'_>) -> Result<Vec<Node>, Vec<SyntaxError>> {
    let mut nodes = Vec::new();
    let mut token = next_token(scanner);
    loop {
        match token {
            (Token::End | Token::Close, None) => return Ok(nodes),
            (Token::Newline | Token::Semicolon, None) => token = next_token(scanner),
            (Token::Other | Token::Paren, slashdash) => {
                let (node, next) = parse_node(text, scanner, slashdash.is_some())?;
                if slashdash.is_none() {
                    nodes.push(node);
                }
                token = next;
            }
            _ => return Err(syntax_error(scanner.span(), "expected a node name")),
        }
    }
}

/// A token, and the offset of the `/-` that comments it out.
type MarkedToken = (Token, Option<usize>);

fn next_token(scanner: &mut Scanner<'_>) -> MarkedToken {
    let mut slashdash = None;
    loop {
        match scanner.next() {
            Token::Dropped => slashdash = Some(scanner.span().start),
            Token::Newline if slashdash.is_some() => {}
            token => return (token, slashdash),
        }
    }
}

/// Parses the node that starts at the scanner's last token. Also returns the token that ends it.
fn parse_node(
    text: &str,
    scanner: &mut Scanner<'_>,
    is_commented: bool,
) -> Result<(Node, MarkedToken), Vec<SyntaxError>> {
    let start = scanner.span().start;
    let mut token = next_token(scanner);
    let mut commented = 0;
    let mut head = String::new();
    while matches!(token, (Token::Other | Token::Paren, _) | (Token::Open, Some(_))) {
        // In v1, entries may follow a block that is commented out. Spaces in its place keep their offsets.
        if let (Token::Open, Some(at)) = token {
            parse_block(text, scanner)?;
            head.push_str(&text[start + head.len()..at]);
            head.push_str(&" ".repeat(scanner.span().end - at));
        }
        commented += usize::from(token.1.is_some());
        if commented > MAX_COMMENTED_ENTRIES {
            let message = format!("more than {MAX_COMMENTED_ENTRIES} “/-” in one node");
            return Err(syntax_error(scanner.span(), &message));
        }
        token = next_token(scanner);
    }
    head.push_str(&text[start + head.len()..token.1.unwrap_or(scanner.span().start)]);
    let mut node = parse_head(text, start, &head)?;
    let (mut has_block, mut entry_end) = (false, 0);
    loop {
        match token {
            (Token::Open, Some(_)) => drop(parse_block(text, scanner)?),
            (Token::Open, None) if !has_block => {
                has_block = true;
                node.children = parse_block(text, scanner)?;
                node.span.end = scanner.span().end;
            }
            (Token::End | Token::Close | Token::Newline | Token::Semicolon, None) => return Ok((node, token)),
            // A node that is commented out needs no terminator after its block.
            (Token::Other | Token::Paren, _) if is_commented => return Ok((node, token)),
            // In v1, entries that are commented out may follow the block. One entry is a run of adjacent tokens.
            (Token::Other | Token::Paren, slashdash) if slashdash.is_some() || scanner.span().start == entry_end => {
                entry_end = scanner.span().end;
            }
            (_, Some(at)) => return Err(syntax_error(at..at + 2, "unexpected “/-”")),
            _ => {
                return Err(syntax_error(
                    scanner.span(),
                    "expected “;” or a new line after the block",
                ));
            }
        }
        token = next_token(scanner);
    }
}

/// Parses the name and entries of a node.
fn parse_head(text: &str, start: usize, head: &str) -> Result<Node, Vec<SyntaxError>> {
    let span = start..start + head.len();
    if head.split(|c| c != '#').any(|run| run.len() > MAX_HASHES) {
        return Err(syntax_error(span, &format!("more than {MAX_HASHES} “#” in a row")));
    }
    let document = parse_chunk(head).map_err(|mut failures| {
        let in_file = |at: usize| span.start + at.min(span.len());
        for failure in &mut failures {
            failure.at = in_file(failure.at.start)..in_file(failure.at.end);
        }
        failures
    })?;
    match document.nodes() {
        [node] if node.children().is_none() => Ok(NodeConverter { text, base: span.start }.node(node)),
        _ => Err(syntax_error(span, "expected one node")),
    }
}

fn syntax_error(at: Range<usize>, message: &str) -> Vec<SyntaxError> {
    vec![SyntaxError {
        at,
        message: format!("not valid KDL: {message}"),
        help: None,
    }]
}

struct SyntaxError {
    at: Range<usize>,
    message: String,
    help: Option<String>,
}

fn parse_chunk(chunk: &str) -> Result<KdlDocument, Vec<SyntaxError>> {
    let parse = || {
        let v2 = match parse_v2(chunk) {
            Ok(document) => return Ok(document),
            Err(error) => error,
        };
        match KdlDocument::parse_v1(chunk) {
            Ok(document) => Ok(document),
            Err(v1) if looks_like_v1(chunk) => Err(v1),
            Err(_) => Err(v2),
        }
    };
    let whole = |message: &str| {
        vec![SyntaxError {
            at: 0..chunk.len(),
            message: message.to_owned(),
            help: None,
        }]
    };
    match with_large_stack(chunk.len(), parse) {
        Some(Ok(document)) => Ok(document),
        Some(Err(error)) if error.diagnostics.is_empty() => Err(whole("this is not valid KDL")),
        Some(Err(error)) => Err(error.diagnostics.into_iter().map(failure).collect()),
        None => Err(whole("this statement cannot be read as KDL")),
    }
}

/// Parses a node without children as KDL v2.
///
/// After an invalid string, the crate resumes inside it and reads its contents as blocks and comments of any depth.
/// A copy without those characters is therefore validated first.
fn parse_v2(head: &str) -> Result<KdlDocument, kdl::KdlError> {
    let mut masked = head.to_owned();
    for (at, _) in head.match_indices('{') {
        let rest = head[at + 1..].trim_start_matches(|c: char| c.is_ascii_hexdigit());
        if !(head[..at].ends_with("\\u") && rest.starts_with('}')) {
            masked.replace_range(at..=at, "x");
        }
    }
    let mut scanner = Scanner::new(head, 0..head.len());
    while scanner.next() != Token::End {
        let token = &masked[scanner.span()];
        if token.contains('"') {
            masked.replace_range(scanner.span(), &token.replace("/*", "x*").replace("/-", "x-"));
        }
    }
    if masked != head {
        KdlDocument::parse_v2(&masked)?;
    }
    KdlDocument::parse_v2(head)
}

/// Statements up to this many bytes are parsed on the current thread.
const MAX_INLINE_BYTES: usize = 512;
/// Stack reserved per byte of a longer statement. The parser recurses at each error that it recovers from, measured at
/// up to 0.8 KiB per byte. Pages are touched only when needed.
const STACK_PER_BYTE: usize = 2048;

/// Runs a parser with enough stack. Returns `None` if it panics or the stack cannot be allocated.
fn with_large_stack<T: Send>(bytes: usize, parse: impl FnOnce() -> T + Send) -> Option<T> {
    if bytes <= MAX_INLINE_BYTES {
        return catch_unwind(AssertUnwindSafe(parse)).ok();
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(bytes * STACK_PER_BYTE);
        thread.spawn_scoped(scope, parse).ok()?.join().ok()
    })
}

/// Whether a statement has bare keywords that only v1 allows, in which case v1's error is the useful one.
fn looks_like_v1(chunk: &str) -> bool {
    [" true", " false", " null", "=true", "=false", "=null"]
        .iter()
        .any(|w| chunk.contains(w))
}

fn failure(d: kdl::KdlDiagnostic) -> SyntaxError {
    let at = d.span.offset()..d.span.offset().saturating_add(d.span.len());
    let message = d.message.unwrap_or_else(|| "syntax error".to_owned());
    let message = message.trim_end_matches('.');
    let mut letters = message.chars();
    let lowered = letters
        .next()
        .map_or_else(String::new, |c| c.to_lowercase().chain(letters).collect());
    SyntaxError {
        at,
        message: format!("not valid KDL: {lowered}"),
        help: d.help,
    }
}

/// Turns the crate's nodes into ours, with spans in the whole text.
struct NodeConverter<'a> {
    text: &'a str,
    base: usize,
}

impl NodeConverter<'_> {
    fn node(&self, node: &KdlNode) -> Node {
        let name_span = self.span(node.name().span().offset(), node.name().span().len());
        let end = self
            .span(node.span().offset(), node.span().len())
            .end
            .max(name_span.end);
        Node {
            name: node.name().value().to_owned(),
            span: name_span.start..end,
            name_span,
            entries: node.entries().iter().map(|e| self.entry(e)).collect(),
            children: Vec::new(),
        }
    }

    fn entry(&self, entry: &kdl::KdlEntry) -> Entry {
        Entry {
            key: entry.name().map(|n| n.value().to_owned()),
            value: match entry.value() {
                KdlValue::String(s) => Value::Text(s.clone()),
                KdlValue::Integer(i) => Value::Integer(*i),
                KdlValue::Float(x) => Value::Float(*x),
                KdlValue::Bool(b) => Value::Bool(*b),
                KdlValue::Null => Value::Null,
            },
            span: self.span(entry.span().offset(), entry.span().len()),
        }
    }

    /// The span in the whole text, without blanks and terminators at its ends.
    fn span(&self, offset: usize, len: usize) -> Range<usize> {
        let start = (self.base + offset).min(self.text.len());
        let end = (start + len).min(self.text.len());
        let Some(text) = self.text.get(start..end) else {
            return start..start;
        };
        let useless = |c: char| c.is_whitespace() || c == ';';
        let lead = text.len() - text.trim_start_matches(useless).len();
        let body = text.trim_matches(useless).len();
        start + lead..start + lead + body
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn outline(nodes: &[Node]) -> String {
        let line = |node: &Node| format!("{} {} [{}]", node.name, node.entries.len(), outline(&node.children));
        nodes.iter().map(line).collect()
    }

    fn reference_outline(document: &KdlDocument) -> String {
        let line = |node: &KdlNode| {
            let children = node.children().map(reference_outline).unwrap_or_default();
            format!("{} {} [{children}]", node.name().value(), node.entries().len())
        };
        document.nodes().iter().map(line).collect()
    }

    #[test]
    fn nested_commented_nodes_are_parsed_once() {
        let text = format!("a {{{}{}}}", "b; /-c {".repeat(23), "};".repeat(23));
        assert_eq!(outline(&parse(&text, &mut Report::new("t", &text))), "a 0 [b 0 []]");
    }

    #[test]
    fn the_contents_of_a_string_are_never_parsed_as_nodes() {
        let blocks = "/-a{b;".repeat(40);
        for (source, value) in [
            (format!("\n{blocks}"), Some(format!("\n{blocks}"))),
            (r"\s{/*\u{41}".to_owned(), Some(" {/*A".to_owned())),
            (r"\u{".repeat(20_000), None),
        ] {
            let text = format!("a \"{source}\"");
            let nodes = parse(&text, &mut Report::new("t", &text));
            assert_eq!(nodes.first().map(|node| node.entries[0].value.word()), value);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::with_cases(5000)
        })]

        #[test]
        fn parsing_node_by_node_matches_the_crate(
            body in "(a| b-c| \"x;\\{\"| k=1| #true| true| r\"\\\\\"| |\n|;| \\{c;\\}| /-| //z\n| /\\*;\\*/| \\\\\n| \\(t\\)1){0,8}",
        ) {
            let text = format!("root {{ n{body}\n}}");
            if let Ok(whole) = KdlDocument::parse(&text) && body.matches("/-").count() < 2 {
                let nodes = parse(&text, &mut Report::new("t", &text));
                prop_assert_eq!(outline(&nodes), reference_outline(&whole), "{:?}", text);
            }
        }
    }
}
