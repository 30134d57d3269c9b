//! TOML parsing, using the `toml` crate's spanned tables.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{MAX_DEPTH, MAX_NODES, float, too_deep, too_large, too_many};
use crate::{ConfigError, FileId, Key, Node, NodeValue, Span};

/// Maximum errors reported per file. One mistake often causes many.
const MAX_ERRORS: usize = 16;

/// The `toml` crate's limit on inline nesting, and on the parts of a key.
const MAX_PARSER_DEPTH: usize = 80;

/// The two limits multiply, so dropping a refused document may recurse 6,400 levels.
pub(super) const STACK_BYTES: usize = 16 << 20;

/// Returns the first line that may hold a key with too many parts. The `toml` crate gives no position for it.
fn find_long_key(text: &str, file: FileId) -> Option<Span> {
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        if line.matches('.').count() >= MAX_PARSER_DEPTH && !line.trim_start().starts_with('#') {
            return Some(super::span(text, file, start, start + 1));
        }
        start += line.len();
    }
    None
}

pub(super) fn parse(text: &str, file: FileId) -> Result<Node, Vec<ConfigError>> {
    let (table, errors) = DeTable::parse_recoverable(text);
    if !errors.is_empty() {
        return Err(errors
            .into_iter()
            .take(MAX_ERRORS)
            .map(|e| {
                let place = e.span().map(|s| super::span(text, file, s.start, s.end));
                if e.message().contains("recursion") {
                    let message = format!("keys or inline values are nested more than {MAX_PARSER_DEPTH} deep");
                    return ConfigError::new(message).at(place.or_else(|| find_long_key(text, file)));
                }
                ConfigError::new(e.message().trim().replace('\n', ", ")).at(place)
            })
            .collect());
    }
    let mut reader = Reader { text, file, nodes: 0 };
    let place = reader.place(table.span());
    reader
        .table(table.into_inner(), 0)
        .map(|value| Node { value, span: place })
        .map_err(|e| vec![e.at(place)])
}

struct Reader<'a> {
    text: &'a str,
    file: FileId,
    nodes: usize,
}

impl Reader<'_> {
    fn place(&self, range: std::ops::Range<usize>) -> Option<Span> {
        Some(super::span(self.text, self.file, range.start, range.end))
    }

    fn table(&mut self, table: DeTable<'_>, depth: usize) -> Result<NodeValue, ConfigError> {
        let mut entries = Vec::with_capacity(table.len());
        for (key, value) in table {
            let at = key.span().start;
            let key = Key {
                span: self.place(key.span()),
                name: key.into_inner().into_owned(),
            };
            let value = self.value(value, depth + 1)?;
            entries.push((at, (key, value)));
        }
        // The crate sorts tables by name, but the pipeline graph and route order depend on file order.
        entries.sort_by_key(|(at, _)| *at);
        Ok(NodeValue::Table(entries.into_iter().map(|(_, entry)| entry).collect()))
    }

    fn value(&mut self, value: Spanned<DeValue<'_>>, depth: usize) -> Result<Node, ConfigError> {
        let span = self.place(value.span());
        self.nodes += 1;
        if depth > MAX_DEPTH {
            return Err(too_deep().at(span));
        }
        if self.nodes > MAX_NODES {
            return Err(too_many().at(span));
        }
        let value = match value.into_inner() {
            DeValue::String(s) => NodeValue::String(s.into_owned()),
            DeValue::Boolean(b) => NodeValue::Bool(b),
            DeValue::Datetime(d) => NodeValue::String(d.to_string()),
            DeValue::Integer(i) => i64::from_str_radix(i.as_str(), i.radix())
                .map(NodeValue::Int)
                .map_err(|_| too_large().at(span))?,
            DeValue::Float(f) => {
                let number = f.as_str().parse::<f64>().unwrap_or(f64::NAN);
                float(number).map_err(|e| e.at(span))?
            }
            DeValue::Array(items) => {
                let mut list = Vec::with_capacity(items.len());
                for item in items {
                    list.push(self.value(item, depth + 1)?);
                }
                NodeValue::Array(list)
            }
            DeValue::Table(table) => self.table(table, depth)?,
        };
        Ok(Node { value, span })
    }
}
