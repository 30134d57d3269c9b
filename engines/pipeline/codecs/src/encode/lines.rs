//! Encodes lines as JSON without building values. Fields shared by the batch are serialized once.

use qd_pipeline_model::{Line, Lines, Origin, Value};
use vrl::path::{OwnedSegment, OwnedValuePath};

use super::json;

/// Returns whether `path` holds exactly the line's text.
pub(super) fn is_message(origin: &Origin, path: &OwnedValuePath) -> bool {
    origin.message == *path
        && path.segments.len() == 1
        && single_fields(origin).is_some_and(|f| f.iter().filter(|(k, _)| Some(*k) == single(path)).count() == 1)
}

pub(super) fn single(path: &OwnedValuePath) -> Option<&str> {
    match path.segments.as_slice() {
        [OwnedSegment::Field(name)] => Some(name.as_str()),
        _ => None,
    }
}

enum Source<'a> {
    Text,
    Time,
    Offset,
    Value(&'a Value),
}

/// The origin's fields in the order they are added; `None` if one of them is not a field of the root.
fn single_fields(o: &Origin) -> Option<Vec<(&str, Source<'_>)>> {
    let mut fields = vec![(single(&o.message)?, Source::Text)];
    if let Some(p) = &o.timestamp {
        fields.push((single(p)?, Source::Time));
    }
    if let Some(p) = &o.offset {
        fields.push((single(p)?, Source::Offset));
    }
    for (p, v) in &o.fields {
        fields.push((single(p)?, Source::Value(v)));
    }
    Some(fields)
}

enum Segment {
    Constant(Vec<u8>),
    Text,
    Offset,
}

/// A line's JSON, split into constant and per-line segments.
pub(super) struct LineTemplate {
    segments: Vec<Segment>,
    /// Whether the block is valid UTF-8, which implies that each line is.
    utf8: bool,
}

impl LineTemplate {
    /// Returns `None` if the fields overlap or are nested, which requires building values.
    pub(super) fn new(lines: &Lines) -> Option<LineTemplate> {
        let mut fields = single_fields(&lines.origin)?;
        fields.sort_by(|a, b| a.0.cmp(b.0));
        if fields.windows(2).any(|w| matches!(w, [a, b] if a.0 == b.0)) {
            return None;
        }
        let mut segments = Vec::new();
        let mut constant = vec![b'{'];
        for (i, (name, source)) in fields.into_iter().enumerate() {
            if i > 0 {
                constant.push(b',');
            }
            json::write_utf8(name.as_bytes(), &mut constant);
            constant.push(b':');
            let variable = match source {
                Source::Text => Segment::Text,
                Source::Offset => Segment::Offset,
                Source::Time => {
                    json::write_value(&Value::Timestamp(lines.read_at), &mut constant);
                    continue;
                }
                Source::Value(v) => {
                    json::write_value(v, &mut constant);
                    continue;
                }
            };
            segments.push(Segment::Constant(std::mem::take(&mut constant)));
            segments.push(variable);
        }
        constant.push(b'}');
        segments.push(Segment::Constant(constant));
        let whole = |l: &Line| lines.block.get(l.end as usize).is_none_or(|b| b.is_ascii());
        Some(LineTemplate {
            segments,
            utf8: std::str::from_utf8(&lines.block).is_ok() && lines.lines.iter().all(whole),
        })
    }

    pub(super) fn write(&self, lines: &Lines, i: usize, out: &mut Vec<u8>) {
        for segment in &self.segments {
            match segment {
                Segment::Constant(c) => out.extend_from_slice(c),
                Segment::Text if self.utf8 => json::write_utf8(lines.text(i), out),
                Segment::Text => json::write_string(lines.text(i), out),
                Segment::Offset => {
                    let offset = lines.lines.get(i).map_or(0, |l| l.offset);
                    let offset = i64::try_from(offset).unwrap_or(i64::MAX);
                    out.extend_from_slice(itoa::Buffer::new().format(offset).as_bytes());
                }
            }
        }
    }
}
