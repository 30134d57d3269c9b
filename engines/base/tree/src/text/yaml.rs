//! YAML parsing, using the events of `saphyr-parser`.
//!
//! Plain scalars resolve as in Vector: `true`/`false` and `null`/`~` in their three casings, integers in base 2, 8, 10
//! and 16, and floats. Everything else is a string, including `yes`, `on` and `012`.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
};

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

use super::{MAX_DEPTH, MAX_NODES, duplicate, float, too_deep, too_large, too_many};
use crate::{ConfigError, FileId, Key, Node, NodeValue, Span};

/// The limit on text that anchors and aliases copy.
const MAX_COPIED_BYTES: usize = 64 << 20;
/// The spaces that are put before a closing bracket.
const PADDING: usize = 256;
/// Limit on the bytes parsed to find such brackets. Each takes a pass over the text before it.
const MAX_PADDING_WORK: usize = 16 << 20;

pub(super) fn parse(text: &str, file: FileId) -> Result<Node, ConfigError> {
    let document = parse_documents(text, file, 1)?.pop();
    document.ok_or_else(|| ConfigError::new("no YAML document found"))
}

pub(super) fn parse_documents(text: &str, file: FileId, max_documents: usize) -> Result<Vec<Node>, ConfigError> {
    let body = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut offsets = OffsetMap::new(text, text.len() - body.len(), file);
    if is_empty(body) {
        return Ok(vec![Node {
            value: NodeValue::Table(Vec::new()),
            span: Some(offsets.span(0, 0)),
        }]);
    }
    let body = indent_closing_brackets(body, &mut offsets.paddings);
    let mut composer = Composer {
        parser: Parser::new_from_str(&body),
        offsets,
        anchors: HashMap::new(),
        nodes: 0,
        copied_bytes: 0,
    };
    composer.documents(max_documents)
}

/// Indents each `]` or `}` that stands below its key, as in JSON. YAML forbids that, but libyaml and go-yaml accept it.
/// Adds the character index of each insertion to `paddings`.
fn indent_closing_brackets<'a>(body: &'a str, paddings: &mut Vec<usize>) -> Cow<'a, str> {
    let (mut body, mut work) = (Cow::Borrowed(body), 0);
    let has_candidate = body.lines().any(|line| line.trim_start().starts_with([']', '}']));
    while has_candidate && work < MAX_PADDING_WORK {
        let error = Parser::new_from_str(&body).take(4 * MAX_NODES).find_map(Result::err);
        let index = error
            .filter(|error| error.info() == "invalid indentation")
            .map(|error| error.marker().index());
        let Some((index, (byte, ']' | '}'))) = index.and_then(|index| Some((index, body.char_indices().nth(index)?)))
        else {
            break;
        };
        body.to_mut().insert_str(byte, &" ".repeat(PADDING));
        paddings.push(index);
        work += byte;
    }
    body
}

/// Whether the text has blanks, comments, directives and document markers only.
fn is_empty(text: &str) -> bool {
    text.lines().all(|line| {
        let line = line.trim();
        let marker = |m: &str| {
            line.strip_prefix(m)
                .is_some_and(|rest| rest.trim_start().is_empty() || rest.trim_start().starts_with('#'))
        };
        line.is_empty() || line.starts_with(['#', '%']) || marker("---") || marker("...")
    })
}

/// Maps the parser's character positions to byte offsets.
struct OffsetMap<'a> {
    text: &'a str,
    file: FileId,
    /// Offset at which the parser's input starts.
    base: usize,
    /// Byte offset of each character. Empty if the text is ASCII.
    bytes: Vec<u32>,
    /// Ascending positions at which [`PADDING`] spaces were inserted into the parser's input.
    paddings: Vec<usize>,
}

impl<'a> OffsetMap<'a> {
    fn new(text: &'a str, base: usize, file: FileId) -> OffsetMap<'a> {
        let body = &text[base..];
        let bytes = if body.is_ascii() {
            Vec::new()
        } else {
            body.char_indices()
                .map(|(at, _)| u32::try_from(at).unwrap_or(u32::MAX))
                .collect()
        };
        OffsetMap {
            text,
            file,
            base,
            bytes,
            paddings: Vec::new(),
        }
    }

    fn byte(&self, index: usize) -> usize {
        let before = self.paddings.iter().take_while(|start| **start < index);
        let index = index - before.map(|start| PADDING.min(index - start)).sum::<usize>();
        let offset = match self.bytes.get(index) {
            Some(at) => *at as usize,
            None if self.bytes.is_empty() => index,
            None => self.text.len(),
        };
        self.base.saturating_add(offset)
    }

    /// Converts a character range to a span, without the trailing white space of block scalars and tables.
    fn span(&self, start: usize, end: usize) -> Span {
        let start = self.byte(start).min(self.text.len());
        let end = self.byte(end).clamp(start, self.text.len());
        let trimmed = self
            .text
            .get(start..end)
            .map_or(end, |inner| start + inner.trim_end().len());
        super::span(self.text, self.file, start, trimmed)
    }

    fn of(&self, span: saphyr_parser::Span) -> Span {
        self.span(span.start.index(), span.end.index())
    }
}

/// A finished anchored node and the number of values in it.
struct AnchoredNode {
    node: Node,
    nodes: usize,
}

struct Composer<'a> {
    parser: Parser<'a, StrInput<'a>>,
    offsets: OffsetMap<'a>,
    anchors: HashMap<usize, AnchoredNode>,
    nodes: usize,
    copied_bytes: usize,
}

impl<'a> Composer<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), ConfigError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, self.offsets.of(span))),
            Some(Err(e)) => {
                let at = e.marker().index();
                let error = match e.info() {
                    "recursion limit exceeded" => too_deep(),
                    message => ConfigError::new(message),
                };
                Err(error.at(Some(self.offsets.span(at, at.saturating_add(1)))))
            }
            None => Err(ConfigError::new("unexpected end of input")),
        }
    }

    fn documents(&mut self, max_documents: usize) -> Result<Vec<Node>, ConfigError> {
        let mut found = Vec::new();
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(found),
                (Event::DocumentStart(_), span) if found.len() >= max_documents => {
                    return Err(
                        ConfigError::new("only one YAML document is allowed; a second starts here").at(Some(span)),
                    );
                }
                (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing, _) => {}
                (event, span) => found.push(self.node(event, span, 0)?),
            }
        }
    }

    fn count(&mut self, more: usize, span: Span) -> Result<(), ConfigError> {
        self.nodes = self.nodes.saturating_add(more);
        if self.nodes > MAX_NODES {
            return Err(too_many().at(Some(span)));
        }
        Ok(())
    }

    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<Node, ConfigError> {
        if depth > MAX_DEPTH {
            return Err(too_deep().at(Some(span)));
        }
        let before = self.nodes;
        self.count(1, span)?;
        let (anchor, node) = match event {
            Event::Alias(id) => {
                let Some(AnchoredNode { node, nodes }) = self.anchors.get(&id) else {
                    return Err(ConfigError::new("recursive alias").at(Some(span)));
                };
                let more = *nodes;
                if self.nodes.saturating_add(more) > MAX_NODES {
                    return Err(too_many().at(Some(span)));
                }
                let mut node = copy(node, &mut self.copied_bytes, span)?;
                node.span = Some(span);
                // The depth check at the anchor does not include the depth of the alias.
                if depth.saturating_add(height(&node)) > MAX_DEPTH {
                    return Err(too_deep().at(Some(span)));
                }
                self.count(more, span)?;
                (0, node)
            }
            Event::Scalar(text, style, anchor, tag) => {
                let value = scalar(&text, style, tag.as_deref()).map_err(|e| e.at(Some(span)))?;
                (
                    anchor,
                    Node {
                        value,
                        span: Some(span),
                    },
                )
            }
            Event::SequenceStart(anchor, tag) => {
                collection_tag(tag.as_deref(), "seq").map_err(|e| e.at(Some(span)))?;
                let mut items = Vec::new();
                let end = loop {
                    match self.next()? {
                        (Event::SequenceEnd, end) => break end,
                        (event, at) => items.push(self.node(event, at, depth + 1)?),
                    }
                };
                let span = join(span, end, items.last().and_then(|n| n.span));
                (
                    anchor,
                    Node {
                        value: NodeValue::Array(items),
                        span: Some(span),
                    },
                )
            }
            Event::MappingStart(anchor, tag) => {
                collection_tag(tag.as_deref(), "map").map_err(|e| e.at(Some(span)))?;
                let (entries, end) = self.mapping(depth)?;
                let span = join(span, end, entries.last().and_then(|(_, n)| n.span));
                (
                    anchor,
                    Node {
                        value: NodeValue::Table(merge(entries)?),
                        span: Some(span),
                    },
                )
            }
            _ => return Err(ConfigError::new("expected a value").at(Some(span))),
        };
        if anchor > 0 {
            let nodes = self.nodes - before;
            // The stored copy counts too, because nested anchors are stored several times.
            self.count(nodes, span)?;
            self.anchors.insert(
                anchor,
                AnchoredNode {
                    node: copy(&node, &mut self.copied_bytes, span)?,
                    nodes,
                },
            );
        }
        Ok(node)
    }

    fn mapping(&mut self, depth: usize) -> Result<(Vec<(Key, Node)>, Span), ConfigError> {
        let mut entries: Vec<(Key, Node)> = Vec::new();
        let mut seen: HashMap<String, Option<Span>> = HashMap::new();
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd) {
                return Ok((entries, span));
            }
            let key = self.node(event, span, depth + 1)?;
            let NodeValue::String(name) = key.value else {
                return Err(ConfigError::new(format!(
                    "a key must be a string, but this is {}; put it in quotes",
                    key.kind()
                ))
                .at(Some(span)));
            };
            let key = Key { name, span: Some(span) };
            if let Some(first) = seen.insert(key.name.clone(), key.span) {
                return Err(duplicate(&key, first));
            }
            let (event, at) = self.next()?;
            let value = self.node(event, at, depth + 1)?;
            entries.push((key, value));
        }
    }
}

/// Returns the span of a collection. It ends at the last item, because a block's end event is at the next token.
fn join(start: Span, end: Span, last: Option<Span>) -> Span {
    let flow_end = if end.end > end.start { end.end } else { 0 };
    let inner = last.filter(|l| l.start >= start.start).map_or(0, |l| l.end);
    Span {
        end: start.end.max(flow_end).max(inner),
        ..start
    }
}

/// Clones a node for an anchor or alias, and adds the size of its text to `copied_bytes`.
fn copy(node: &Node, copied_bytes: &mut usize, span: Span) -> Result<Node, ConfigError> {
    *copied_bytes += text_bytes(node);
    if *copied_bytes > MAX_COPIED_BYTES {
        let message = format!("anchors and aliases expand to more than {MAX_COPIED_BYTES} bytes");
        return Err(ConfigError::new(message).at(Some(span)));
    }
    Ok(node.clone())
}

fn text_bytes(node: &Node) -> usize {
    match &node.value {
        NodeValue::String(text) => text.len(),
        NodeValue::Array(items) => items.iter().map(text_bytes).sum(),
        NodeValue::Table(entries) => entries
            .iter()
            .map(|(key, value)| key.name.len() + text_bytes(value))
            .sum(),
        _ => 0,
    }
}

fn height(node: &Node) -> usize {
    match &node.value {
        NodeValue::Array(items) => 1 + items.iter().map(height).max().unwrap_or(0),
        NodeValue::Table(entries) => 1 + entries.iter().map(|(_, n)| height(n)).max().unwrap_or(0),
        _ => 0,
    }
}

/// Resolves `<<`: keys of the table itself win, then those of the earlier merged tables.
fn merge(mut entries: Vec<(Key, Node)>) -> Result<Vec<(Key, Node)>, ConfigError> {
    let Some(at) = entries.iter().position(|(k, _)| k.name == "<<") else {
        return Ok(entries);
    };
    let (_, merged) = entries.remove(at);
    let refuse = |node: &Node| {
        ConfigError::new(format!("`<<` merges a table or a list of tables, not {}", node.kind())).at(node.span)
    };
    let mut names: HashSet<String> = entries.iter().map(|(key, _)| key.name.clone()).collect();
    let mut add = |node: Node| match node.value {
        NodeValue::Table(inner) => {
            for (key, value) in inner {
                if names.insert(key.name.clone()) {
                    entries.push((key, value));
                }
            }
            Ok(())
        }
        _ => Err(refuse(&node)),
    };
    match merged.value {
        NodeValue::Table(_) => add(merged)?,
        NodeValue::Array(items) => {
            for item in items {
                add(item)?;
            }
        }
        _ => return Err(refuse(&merged)),
    }
    Ok(entries)
}

fn collection_tag(tag: Option<&Tag>, kind: &str) -> Result<(), ConfigError> {
    match tag {
        None => Ok(()),
        Some(t) if t.is_yaml_core_schema() && t.suffix == kind => Ok(()),
        Some(t) => Err(unsupported(t)),
    }
}

fn unsupported(tag: &Tag) -> ConfigError {
    ConfigError::new(format!("unsupported YAML tag `{}{}`", tag.handle, tag.suffix))
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<NodeValue, ConfigError> {
    let plain = matches!(style, ScalarStyle::Plain);
    let Some(tag) = tag else {
        return if plain {
            resolve(text)
        } else {
            Ok(NodeValue::String(text.to_owned()))
        };
    };
    if format!("{}{}", tag.handle, tag.suffix) == "!" {
        return Ok(NodeValue::String(text.to_owned()));
    }
    if !tag.is_yaml_core_schema() {
        return Err(unsupported(tag));
    }
    let wrong = || ConfigError::new(format!("the tag `!!{}` does not match this value", tag.suffix));
    match (tag.suffix.as_str(), resolve(text)?) {
        ("str", _) => Ok(NodeValue::String(text.to_owned())),
        ("null", v @ NodeValue::Null) | ("bool", v @ NodeValue::Bool(_)) => Ok(v),
        ("int", v @ NodeValue::Int(_)) | ("float", v @ NodeValue::Float(_)) => Ok(v),
        #[allow(clippy::cast_precision_loss)]
        ("float", NodeValue::Int(i)) => Ok(NodeValue::Float(i as f64)),
        ("null" | "bool" | "int" | "float", _) => Err(wrong()),
        _ => Err(unsupported(tag)),
    }
}

/// Resolves the type of a plain scalar.
fn resolve(text: &str) -> Result<NodeValue, ConfigError> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(NodeValue::Null),
        "true" | "True" | "TRUE" => return Ok(NodeValue::Bool(true)),
        "false" | "False" | "FALSE" => return Ok(NodeValue::Bool(false)),
        _ => {}
    }
    let (negative, digits) = match text.as_bytes()[0] {
        b'+' => (false, &text[1..]),
        b'-' => (true, &text[1..]),
        _ => (false, text),
    };
    if matches!(digits, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") {
        return float(f64::INFINITY);
    }
    if !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return Ok(NodeValue::String(text.to_owned()));
    }
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(rest) = digits.strip_prefix(prefix) {
            if rest.is_empty() || !rest.chars().all(|c| c.is_digit(radix)) {
                return Ok(NodeValue::String(text.to_owned()));
            }
            return whole(rest, radix, negative);
        }
    }
    if digits.bytes().all(|b| b.is_ascii_digit()) {
        if digits.len() > 1 && digits.starts_with('0') {
            return Ok(NodeValue::String(text.to_owned()));
        }
        return whole(digits, 10, negative);
    }
    match digits.parse::<f64>() {
        Ok(value) if value.is_finite() => Ok(NodeValue::Float(if negative { -value } else { value })),
        _ => Ok(NodeValue::String(text.to_owned())),
    }
}

fn whole(digits: &str, radix: u32, negative: bool) -> Result<NodeValue, ConfigError> {
    let value = i128::from_str_radix(digits, radix).map_err(|_| too_large())?;
    i64::try_from(if negative { -value } else { value })
        .map(NodeValue::Int)
        .map_err(|_| too_large())
}
