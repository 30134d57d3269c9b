//! Text exports with one record a line, such as logcli's.

use std::sync::LazyLock;

use regex::Regex;

use super::catalog::CATALOG;
use super::convert::RecordConverter;
use super::cursor::Cursor;
use super::parser::{MAX_RECORD_BYTES, parse_object};
use super::value::{Json, Object};

pub(super) struct LineExport {
    pattern: Regex,
    header: Regex,
}

/// The compiled layouts of the catalogue. A test checks that none is missing.
pub(super) static LINE_EXPORTS: LazyLock<Vec<LineExport>> = LazyLock::new(|| {
    let compiled = CATALOG.lines.iter().filter_map(|layout| {
        Some(LineExport {
            pattern: Regex::new(&layout.pattern).ok()?,
            header: Regex::new(&layout.header).ok()?,
        })
    });
    compiled.collect()
});

/// Returns false if a line starts no export. This spares other logs the compilation of the patterns.
fn may_start_export(line: &[u8]) -> bool {
    let contains = |part: &[u8]| memchr::memmem::find(line, part).is_some();
    let mut words = line.splitn(2, |byte| *byte == b' ');
    let has_labels = words
        .nth(1)
        .is_some_and(|rest| rest.starts_with(b"{") && !rest.starts_with(b"{\""));
    let has_millis = line.get(13) == Some(&b'\t');
    has_labels
        || has_millis
        || contains(b"Common labels: ")
        || contains(b"query_range?")
        || line.starts_with(b"Line limit: ")
}

/// Parses `{app="shop", pod="shop-1"}`, or the same as JSON.
pub(super) fn labels(text: &str) -> Object {
    parse_object(text.as_bytes()).unwrap_or_else(|| {
        let (mut labels, mut rest) = (Object::default(), text);
        while let Some((name, quoted)) = rest.split_once('=') {
            let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
            let Some(Ok(value)) = strings.next() else { break };
            let name = name.trim_start_matches(['{', ',', ' ']);
            labels.0.push((name.to_owned(), Json::Text(value)));
            rest = &quoted[strings.byte_offset()..];
        }
        labels
    })
}

/// Returns whether a first line is a record or a header of an export.
pub(super) fn starts_export(line: &[u8]) -> bool {
    may_start_export(line) && {
        let line = crate::decode::text(line.trim_ascii_end());
        let is_match = |export: &LineExport| export.pattern.is_match(&line) || export.header.is_match(&line);
        LINE_EXPORTS.iter().any(is_match)
    }
}

/// Converts the records, and copies other lines, such as the further ones of a message.
pub(super) fn convert(cursor: &mut Cursor<'_>, converter: &mut RecordConverter) {
    let mut common = Object::default();
    while cursor.peek(0).is_some() {
        let bytes = cursor.line(MAX_RECORD_BYTES);
        let text = crate::decode::text(&bytes);
        let line = text.trim_end_matches(['\n', '\r']);
        if let Some(found) = LINE_EXPORTS.iter().find_map(|export| export.pattern.captures(line)) {
            let group = |name| found.name(name).map_or("", |group| group.as_str());
            let mut record = Object::default();
            record.prepend("message", Json::Text(group("message").to_owned()));
            record.prepend("timestamp", Json::Text(group("time").to_owned()));
            let mut context = labels(group("labels"));
            context.merge(common.clone(), "common");
            converter.write(record, &context, &mut cursor.pending);
        } else if let Some(found) = LINE_EXPORTS.iter().find_map(|export| export.header.captures(line)) {
            common = found.name("labels").map_or(common, |group| labels(group.as_str()));
        } else if !line.is_empty() {
            cursor.pending.extend_from_slice(&bytes);
        }
    }
}
