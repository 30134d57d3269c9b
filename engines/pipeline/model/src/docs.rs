//! JSON documents kept as text, whose fields can be read, replaced and serialized without building values.
//!
//! A document is a row of fields sorted by key. Each field is the text `"key":value` in the canonical form of Vector's
//! `json` encoding: no whitespace, sorted objects, normalized numbers and escapes. Text that was already canonical
//! stays in the input block, and the rest goes into an arena, so serializing only copies spans. [`DocsBuilder`] rejects
//! what it cannot represent exactly (a non-object root, invalid UTF-8, anything that `parse_json` rejects), and the
//! caller falls back to values.

mod scan;
mod value;

use bytes::Bytes;
use vrl::value::ObjectMap;

use crate::Value;

/// Offsets from this value up refer to the arena instead of the input block.
const ARENA_BASE: u32 = 1 << 31;

/// The type that a field's text represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldKind {
    /// The JSON value.
    Json,
    /// A timestamp, written as a string.
    Time,
}

/// The location of one `"key":value`.
#[derive(Debug, Clone, Copy)]
struct Field {
    at: u32,
    len: u32,
    /// Length of the key with its quotes.
    key: u16,
    kind: FieldKind,
}

#[derive(Debug, Clone, Copy)]
struct Doc {
    first: u32,
    count: u32,
}

/// The raw text of a document's field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldSpan<'a> {
    /// `"key":value`, canonical.
    pub text: &'a [u8],
    /// Bytes of the key at the front, with its quotes.
    pub key: u16,
    /// The type that the value represents.
    pub kind: FieldKind,
}

/// The documents of a batch.
#[derive(Debug, Clone, Default)]
pub struct Docs {
    block: Bytes,
    own: Vec<u8>,
    fields: Vec<Field>,
    docs: Vec<Doc>,
}

impl Docs {
    /// Returns the number of documents.
    pub fn len(&self) -> usize {
        self.docs.len()
    }

    /// Returns whether there are no documents.
    pub fn is_empty(&self) -> bool {
        self.docs.is_empty()
    }

    /// Estimates the memory used in bytes.
    pub fn size(&self) -> usize {
        let text: usize = self
            .docs
            .iter()
            .flat_map(|d| self.row(*d))
            .map(|f| f.len as usize)
            .sum();
        text + self.fields.len() * size_of::<Field>() + self.docs.len() * size_of::<Doc>()
    }

    fn row(&self, d: Doc) -> &[Field] {
        self.fields
            .get(d.first as usize..(d.first + d.count) as usize)
            .unwrap_or_default()
    }

    /// Document `i` as a value; null beyond the end.
    pub fn value(&self, i: usize) -> Value {
        let Some(d) = self.docs.get(i) else {
            return Value::Null;
        };
        let mut object = ObjectMap::new();
        for f in self.row(*d) {
            let text = text_of(&self.block, &self.own, f);
            object.insert(value::key(key_of(text, f)), value::parse(value_of(text, f), f.kind));
        }
        Value::Object(object)
    }

    /// Returns the canonical JSON text and kind of a top-level field of document `i`. `key` is unescaped.
    pub fn get(&self, i: usize, key: &str) -> Option<(&[u8], FieldKind)> {
        find(&self.block, &self.own, self.row(*self.docs.get(i)?), key)
    }

    /// The top-level field of document `i` as a value.
    pub fn field(&self, i: usize, key: &str) -> Option<Value> {
        self.get(i, key).map(|(text, kind)| value::parse(text, kind))
    }

    /// Returns the raw fields of document `i`, sorted by key; empty if `i` is out of range.
    pub fn spans(&self, i: usize) -> impl ExactSizeIterator<Item = FieldSpan<'_>> {
        let row = self.docs.get(i).map(|d| self.row(*d)).unwrap_or_default();
        row.iter().map(|f| FieldSpan {
            text: text_of(&self.block, &self.own, f),
            key: f.key,
            kind: f.kind,
        })
    }

    /// Keeps the documents for which `keep` is true.
    pub fn retain(&mut self, mut keep: impl FnMut(usize) -> bool) {
        let mut i = 0..;
        self.docs.retain(|_| i.next().is_some_and(&mut keep));
    }

    /// Appends document `i` as JSON text, as Vector's `json` encoding writes it: keys sorted, no white space.
    pub fn write_json(&self, i: usize, out: &mut Vec<u8>) {
        let row = self.docs.get(i).map(|d| self.row(*d)).unwrap_or_default();
        let len: usize = row.iter().map(|f| f.len as usize + 1).sum();
        out.reserve(len + 2);
        out.push(b'{');
        let mut fields = row.iter();
        if let Some(f) = fields.next() {
            out.extend_from_slice(text_of(&self.block, &self.own, f));
        }
        for f in fields {
            out.push(b',');
            out.extend_from_slice(text_of(&self.block, &self.own, f));
        }
        out.push(b'}');
    }

    /// Returns a builder that shares this text, for editing rows loaded with [`DocsBuilder::load`].
    pub fn edit(&self) -> DocsBuilder {
        DocsBuilder {
            kept: self.own.len(),
            docs: Docs {
                block: self.block.clone(),
                own: self.own.clone(),
                fields: Vec::with_capacity(self.fields.len()),
                docs: Vec::with_capacity(self.docs.len()),
            },
            ..DocsBuilder::default()
        }
    }
}

fn text_of<'a>(block: &'a [u8], own: &'a [u8], f: &Field) -> &'a [u8] {
    let (arena, at) = if f.at < ARENA_BASE {
        (block, f.at as usize)
    } else {
        (own, (f.at - ARENA_BASE) as usize)
    };
    arena.get(at..at + f.len as usize).unwrap_or_default()
}

/// The key without its quotes, still escaped.
fn key_of<'a>(text: &'a [u8], f: &Field) -> &'a [u8] {
    text.get(1..(f.key as usize).saturating_sub(1)).unwrap_or_default()
}

fn value_of<'a>(text: &'a [u8], f: &Field) -> &'a [u8] {
    text.get(f.key as usize + 1..).unwrap_or_default()
}

fn find<'a>(block: &'a [u8], own: &'a [u8], row: &[Field], key: &str) -> Option<(&'a [u8], FieldKind)> {
    let at = position(block, own, row, key).ok()?;
    let f = row.get(at)?;
    Some((value_of(text_of(block, own, f), f), f.kind))
}

/// Keys never contain escapes, so their text sorts as the keys do.
fn position(block: &[u8], own: &[u8], row: &[Field], key: &str) -> Result<usize, usize> {
    row.binary_search_by(|f| key_of(text_of(block, own, f), f).cmp(key.as_bytes()))
}

/// Input that the text representation cannot hold. The caller must fall back to values, which report any error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedsValues;

/// The key order of the previous document. Events of one source usually have the same keys, which can then be compared
/// in place and need no sorting.
#[derive(Debug, Clone, Default)]
struct Shape {
    /// `"key":` one after another, in the order of the text.
    keys: Vec<u8>,
    /// The end offset of each key in `keys`.
    ends: Vec<u32>,
    /// The field indexes in sorted order.
    order: Vec<u16>,
}

/// Builds documents one row at a time.
#[derive(Debug, Clone, Default)]
pub struct DocsBuilder {
    docs: Docs,
    /// The current row, sorted.
    row: Vec<Field>,
    /// Fields in the order of the text.
    found: Vec<Field>,
    /// Text that was rewritten while the row was scanned.
    made: Vec<u8>,
    /// The length of the arena prefix that future rows may refer to.
    kept: usize,
    shape: Shape,
}

/// A row saved with [`DocsBuilder::save`].
#[derive(Debug, Clone, Default)]
pub struct Row(Vec<Field>);

impl DocsBuilder {
    /// Creates a builder over the input block.
    pub fn new(block: Bytes) -> DocsBuilder {
        DocsBuilder {
            docs: Docs {
                block,
                ..Docs::default()
            },
            ..DocsBuilder::default()
        }
    }

    /// Returns the number of documents committed since the last [`DocsBuilder::take`].
    pub fn len(&self) -> usize {
        self.docs.docs.len()
    }

    /// Returns whether no documents are committed.
    pub fn is_empty(&self) -> bool {
        self.docs.docs.is_empty()
    }

    /// Takes the committed documents. The builder continues with the same block.
    pub fn take(&mut self) -> Docs {
        let next = Docs {
            block: self.docs.block.clone(),
            own: self.docs.own.get(..self.kept).unwrap_or_default().to_vec(),
            ..Docs::default()
        };
        std::mem::replace(&mut self.docs, next)
    }

    /// Starts a row without fields.
    pub fn clear(&mut self) {
        self.row.clear();
    }

    /// Appends the field at `at..at + len` of the block, whose first `key` bytes are the quoted key. Fields must be
    /// pushed as [`Docs::spans`] returned them, in the same order.
    /// Fails with [`NeedsValues`] if the block has no such field, or the keys are out of order.
    pub fn push(&mut self, at: u32, len: u32, key: u16, kind: FieldKind) -> Result<(), NeedsValues> {
        let field = Field { at, len, key, kind };
        let block = &self.docs.block;
        let end = at.checked_add(len).filter(|end| *end < ARENA_BASE).ok_or(NeedsValues)?;
        let text = block.get(at as usize..end as usize).ok_or(NeedsValues)?;
        let (name, value) = text.split_at_checked(key as usize).ok_or(NeedsValues)?;
        let quoted = matches!(name, [b'"', .., b'"']);
        let sorted = self
            .row
            .last()
            .is_none_or(|f| key_of(text_of(block, &self.docs.own, f), f) < key_of(text, &field));
        if !quoted || !sorted || value.len() < 2 || value.first() != Some(&b':') {
            return Err(NeedsValues);
        }
        self.row.push(field);
        Ok(())
    }

    /// Saves the row as a template for later rows.
    pub fn save(&mut self) -> Row {
        self.kept = self.docs.own.len();
        Row(self.row.clone())
    }

    /// Starts a row from a saved one.
    pub fn restore(&mut self, row: &Row) {
        self.row.clear();
        self.row.extend_from_slice(&row.0);
    }

    /// Starts a row from document `i`. The builder must come from [`Docs::edit`] on `from`.
    pub fn load(&mut self, from: &Docs, i: usize) {
        self.row.clear();
        if let Some(d) = from.docs.get(i) {
            self.row.extend_from_slice(from.row(*d));
        }
    }

    /// Starts a row from the JSON object at `start..end` of the block.
    ///
    /// # Errors
    /// [`NeedsValues`] if the text is not a JSON object or cannot be represented. The row is then empty.
    pub fn parse(&mut self, start: u32, end: u32) -> Result<(), NeedsValues> {
        self.row.clear();
        if self.docs.block.len() >= ARENA_BASE as usize {
            return Err(NeedsValues);
        }
        let text = self.docs.block.get(start as usize..end as usize).ok_or(NeedsValues)?;
        let mut scanner = scan::Scanner {
            text,
            base: start,
            found: &mut self.found,
            made: &mut self.made,
        };
        let same_shape = scanner.run(&self.shape).ok_or(NeedsValues)?;
        self.settle(same_shape)
    }

    /// Replaces the row with the JSON object held in its string field `key`.
    /// Fails like [`DocsBuilder::parse`], and if the field is missing or not a string.
    pub fn parse_field(&mut self, key: &str) -> Result<(), NeedsValues> {
        let (text, kind) = self.get(key).ok_or(NeedsValues)?;
        if kind != FieldKind::Json || text.first() != Some(&b'"') {
            return Err(NeedsValues);
        }
        let decoded = value::string(text).into_owned();
        let at = self.docs.own.len();
        self.room(decoded.len())?;
        self.docs.own.extend_from_slice(decoded.as_bytes());
        self.row.clear();
        // The scanner borrows the arena, so rewritten text goes to a separate buffer until it finishes.
        let text = self.docs.own.get(at..).unwrap_or_default();
        let mut scanner = scan::Scanner {
            text,
            base: ARENA_BASE + u32::try_from(at).map_err(|_| NeedsValues)?,
            found: &mut self.found,
            made: &mut self.made,
        };
        let same_shape = scanner.run(&self.shape).ok_or(NeedsValues)?;
        self.settle(same_shape)
    }

    /// Merges the JSON object at `start..end` of the block into the row, overwriting existing fields.
    /// Fails like [`DocsBuilder::parse`].
    pub fn merge(&mut self, start: u32, end: u32) -> Result<(), NeedsValues> {
        let before = std::mem::take(&mut self.row);
        self.parse(start, end)?;
        self.add_missing(&before);
        Ok(())
    }

    /// As [`DocsBuilder::merge`], with the object in the string of field `key`.
    ///
    /// # Errors
    /// [`NeedsValues`] as [`DocsBuilder::parse_field`].
    pub fn merge_field(&mut self, key: &str) -> Result<(), NeedsValues> {
        let before = self.row.clone();
        self.parse_field(key)?;
        self.add_missing(&before);
        Ok(())
    }

    fn add_missing(&mut self, before: &[Field]) {
        for f in before {
            let text = text_of(&self.docs.block, &self.docs.own, f);
            let key = key_of(text, f);
            let at = self
                .row
                .binary_search_by(|g| key_of(text_of(&self.docs.block, &self.docs.own, g), g).cmp(key));
            if let Err(at) = at {
                self.row.insert(at, *f);
            }
        }
    }

    /// Checks that `more` bytes fit into the arena.
    fn room(&self, more: usize) -> Result<(), NeedsValues> {
        if self.docs.own.len() + more < (scan::SCRATCH_BASE - ARENA_BASE) as usize {
            Ok(())
        } else {
            Err(NeedsValues)
        }
    }

    /// Sorts what the scanner found into the row.
    fn settle(&mut self, same_shape: bool) -> Result<(), NeedsValues> {
        if !self.made.is_empty() {
            self.room(self.made.len())?;
            let base = ARENA_BASE + u32::try_from(self.docs.own.len()).map_err(|_| NeedsValues)?;
            self.docs.own.append(&mut self.made);
            for f in &mut self.found {
                if f.at >= scan::SCRATCH_BASE {
                    f.at = base + (f.at - scan::SCRATCH_BASE);
                }
            }
        }
        if same_shape {
            self.row
                .extend(self.shape.order.iter().filter_map(|i| self.found.get(*i as usize)));
            return Ok(());
        }
        let (block, own) = (&self.docs.block, &self.docs.own);
        let key = |f: &Field| key_of(text_of(block, own, f), f);
        let mut order: Vec<u16> = (0..u16::try_from(self.found.len()).map_err(|_| NeedsValues)?).collect();
        let field = |i: &u16| self.found.get(*i as usize).map(key).unwrap_or_default();
        order.sort_by(|a, b| field(a).cmp(field(b)));
        self.row
            .extend(order.iter().filter_map(|i| self.found.get(*i as usize)));
        // The last of duplicate keys wins. The sort was stable.
        let repeated = |w: &[Field]| matches!(w, [a, b] if key(a) == key(b));
        if self.row.windows(2).any(repeated) {
            self.row.reverse();
            self.row.dedup_by(|b, a| key(a) == key(b));
            self.row.reverse();
            self.shape = Shape::default();
            return Ok(());
        }
        let shape = &mut self.shape;
        shape.keys.clear();
        shape.ends.clear();
        for f in &self.found {
            let text = text_of(&self.docs.block, &self.docs.own, f);
            shape
                .keys
                .extend_from_slice(text.get(..f.key as usize + 1).unwrap_or_default());
            shape
                .ends
                .push(u32::try_from(shape.keys.len()).map_err(|_| NeedsValues)?);
        }
        shape.order = order;
        Ok(())
    }

    /// Returns the canonical JSON text and kind of a field of the row. `key` is unescaped.
    pub fn get(&self, key: &str) -> Option<(&[u8], FieldKind)> {
        find(&self.docs.block, &self.docs.own, &self.row, key)
    }

    /// As [`DocsBuilder::get`], trying index `hint` first and updating it.
    pub fn get_near(&self, key: &str, hint: &mut usize) -> Option<(&[u8], FieldKind)> {
        let (block, own) = (&self.docs.block, &self.docs.own);
        if let Some(f) = self.row.get(*hint) {
            let text = text_of(block, own, f);
            if key_of(text, f) == key.as_bytes() {
                return Some((value_of(text, f), f.kind));
            }
        }
        *hint = position(block, own, &self.row, key).ok()?;
        find(block, own, &self.row, key)
    }

    /// Writes a field of the row. `value` must be canonical JSON, as [`DocsBuilder::get`] gives it or `serde_json` writes
    /// a [`Value`]; `key` is unescaped.
    ///
    /// # Errors
    /// [`NeedsValues`] for a key that needs escapes or is longer than 65,000 bytes, and when the arena is full.
    pub fn set(&mut self, key: &str, value: &[u8], kind: FieldKind) -> Result<(), NeedsValues> {
        let plain = |b: &u8| *b >= 0x20 && *b != b'"' && *b != b'\\';
        if key.len() > 65_000 || !key.as_bytes().iter().all(plain) {
            return Err(NeedsValues);
        }
        self.room(key.len() + value.len() + 3)?;
        let own = &mut self.docs.own;
        let at = own.len();
        own.push(b'"');
        own.extend_from_slice(key.as_bytes());
        own.extend_from_slice(b"\":");
        own.extend_from_slice(value);
        let field = Field {
            at: ARENA_BASE + u32::try_from(at).map_err(|_| NeedsValues)?,
            len: u32::try_from(own.len() - at).map_err(|_| NeedsValues)?,
            key: u16::try_from(key.len() + 2).map_err(|_| NeedsValues)?,
            kind,
        };
        match position(&self.docs.block, &self.docs.own, &self.row, key) {
            Ok(i) => {
                if let Some(f) = self.row.get_mut(i) {
                    *f = field;
                }
            }
            Err(i) => self.row.insert(i, field),
        }
        Ok(())
    }

    /// Removes a field of the row, if it is there.
    pub fn remove(&mut self, key: &str) {
        if let Ok(i) = position(&self.docs.block, &self.docs.own, &self.row, key) {
            self.row.remove(i);
        }
    }

    /// Appends the row as the next document.
    pub fn commit(&mut self) {
        let first = self.docs.fields.len();
        self.docs.fields.extend_from_slice(&self.row);
        // Rows are bounded by the block's 2 GiB, and fields take at least five bytes of it.
        self.docs.docs.push(Doc {
            first: u32::try_from(first).unwrap_or(u32::MAX),
            count: u32::try_from(self.row.len()).unwrap_or_default(),
        });
    }
}

#[cfg(test)]
mod tests;
