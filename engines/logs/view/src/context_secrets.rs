//! Finds the secrets that a line does not reveal by itself: the cells of secret columns, and the parts of a secret that
//! a container runtime split. Whatever passes a line on without its neighbours must redact these first.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use qd_logs_entry::Format;
use qd_logs_entry::internal::{columns, has_unlabelled_fields};
use qd_redact::{LineSecrets, MAX_CONTEXT_BYTES, Redactor, Table, clip, may_be_fragment, merge, replace_text};

use crate::block::BLOCK;
use crate::row::{Row, Span};
use crate::source::Kind;
use crate::store::Store;
use crate::view::View;

/// Enough for the rows of a screen, and for a reader of new lines beside it.
const MAX_CACHED_RANGES: usize = 4;

/// The secrets in a range of a store.
#[derive(Debug)]
struct RangeSecrets {
    range: Range<u64>,
    /// Relative to the start of the range.
    spans: Vec<Span>,
}

/// The header of a store's table, and the secrets that were last looked up in the store.
#[derive(Debug, Default)]
pub(crate) struct SecretContext {
    table: ArcSwapOption<Table>,
    /// Each with the generation of its source.
    cache: Mutex<VecDeque<(u32, RangeSecrets)>>,
}

impl SecretContext {
    /// Looks for a header in the first bytes of the store. They must not be redacted.
    pub(crate) fn detect_table(&self, head: &[u8]) {
        self.table.store(Table::detect(head).map(Arc::new));
        self.cache.lock().clear();
    }

    /// Returns whether other lines may reveal a secret in this one.
    pub(crate) fn applies_to(&self, line: &[u8]) -> bool {
        self.table.load().is_some() || may_be_fragment(line)
    }
}

/// Returns the secrets in a range of a store, relative to its start, and the number of its bytes that exist.
pub(crate) fn find(store: &Store, range: Range<u64>, redactor: &Redactor) -> io::Result<(Vec<Span>, u64)> {
    let before = range.start.min(MAX_CONTEXT_BYTES as u64) as usize;
    let end = before + (range.end - range.start) as usize;
    let mut text = vec![0; end + MAX_CONTEXT_BYTES];
    let count = store.read_at(&mut text, range.start - before as u64)?;
    text.truncate(count);
    let found = redactor.find_in_context(&text, store.secret_context.table.load().as_deref());
    let available = count.min(end).saturating_sub(before);
    Ok((clip(&found, before..end).collect(), available as u64))
}

fn redactor() -> Redactor {
    Redactor::configured().with_known_values()
}

/// Returns the secrets in the bytes of a row that only the lines around it reveal.
fn find_around(store: &Store, row: &Row) -> io::Result<Vec<Span>> {
    let context = &store.secret_context;
    if store.mount.is_some() && crate::read_limit::must_not_block() {
        return Ok(redactor().find_in_context(&row.bytes, context.table.load().as_deref()));
    }
    let own = row.store_offset..row.store_offset + row.bytes.len() as u64;
    let in_row = |secrets: &RangeSecrets| {
        let start = (own.start - secrets.range.start) as usize;
        Vec::from_iter(clip(&secrets.spans, start..start + row.bytes.len()))
    };
    let has_row = |(generation, secrets): &&(u32, RangeSecrets)| {
        *generation == row.pos.generation && secrets.range.start <= own.start && own.end <= secrets.range.end
    };
    if let Some((_, secrets)) = context.cache.lock().iter().find(has_row) {
        return Ok(in_row(secrets));
    }
    let start = own.start - own.start % BLOCK;
    let (spans, available) = find(store, start..own.end.max(start + BLOCK), &redactor())?;
    let range = start..start + available;
    if range.end < own.end {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let secrets = RangeSecrets { range, spans };
    let (found, mut cache) = (in_row(&secrets), context.cache.lock());
    cache.push_front((row.pos.generation, secrets));
    cache.truncate(MAX_CACHED_RANGES);
    Ok(found)
}

/// Returns the secret fields of a line whose format names them.
fn secret_fields(format: Option<&Format>, line: &[u8]) -> impl Iterator<Item = Span> + use<> {
    let fields = format
        .filter(|format| has_unlabelled_fields(format))
        .map(|format| columns(format, line));
    fields
        .into_iter()
        .flatten()
        .filter_map(|(span, is_secret)| is_secret.then_some(span))
}

/// Converts spans of a row's bytes to spans of its text, which differs if the bytes are not UTF-8.
fn in_text(row: &Row, spans: Vec<Span>) -> Vec<Span> {
    if spans.is_empty() || std::str::from_utf8(&row.bytes).is_ok() {
        return spans;
    }
    let text = row.text();
    let starts = Vec::from_iter(text.char_indices().map(|(start, _)| start).chain([text.len()]));
    // The positions are known only if each character stands for one byte.
    let is_aligned = starts.len() == row.bytes.len() + 1;
    let convert = |span: Span| {
        if is_aligned {
            starts[span.start]..starts[span.end]
        } else {
            0..text.len()
        }
    };
    merge(spans.into_iter().map(convert).collect())
}

impl View {
    /// Returns the sorted, disjoint spans of [`Row::text`] that are secret because of the header or of other fragments.
    ///
    /// That is the whole text if the lines around it are needed and cannot be read.
    pub fn context_secrets(&self, row: &Row) -> Vec<Span> {
        let mut found = Vec::from_iter(secret_fields(row.format.as_ref(), &row.bytes));
        if let Ok(source) = self.shared().sources.get(row.pos.source)
            && let Kind::File(store) = &source.kind
            && let store = store.load_full()
            && store.redactor.is_none()
            && store.secret_context.applies_to(&row.bytes)
        {
            let whole = 0..row.bytes.len();
            found.extend(find_around(&store, row).unwrap_or_else(|_| vec![whole]));
        }
        found.retain(|span| !span.is_empty());
        in_text(row, merge(found))
    }

    /// Returns the texts of [`View::context_secrets`].
    pub fn context_secret_texts(&self, row: &Row) -> Vec<String> {
        let spans = self.context_secrets(row).into_iter();
        spans
            .filter_map(|span| row.text().get(span).map(str::to_owned))
            .collect()
    }

    /// Returns whether the header of any source names a secret column.
    pub fn has_secret_columns(&self) -> bool {
        self.shared().sources.all().iter().any(|source| match &source.kind {
            Kind::File(store) => store.load().secret_context.table.load().is_some(),
            Kind::Live(_) => false,
        })
    }

    /// Returns a row without its [`View::context_secrets`]. The secrets that it reveals by itself remain.
    pub fn without_context_secrets(&self, row: &Row) -> Row {
        let (text, mut redacted) = (row.text(), row.clone());
        let secrets = LineSecrets::new(text.as_bytes(), self.context_secrets(row));
        if let Some(bytes) = secrets.redact(0..text.len()) {
            redacted.bytes = bytes.into();
        }
        if let Some(joined) = &row.joined {
            let spans = merge(secret_fields(row.format.as_ref(), joined.as_bytes()).collect());
            redacted.joined = Some(replace_text(joined, &spans).into());
        }
        redacted
    }
}
