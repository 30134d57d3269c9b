//! Truncates JSON records so that they still parse.

use serde_json::{Map, Value};

/// How far before a cut the last complete token can end: a surrogate pair, or a short key with its punctuation.
const MAX_BACKTRACK_BYTES: usize = 16;
/// The bytes kept of each field of an oversized record.
const MAX_FIELD_BYTES: usize = 1 << 20;
/// The size of a shortened record from which further fields keep only [`SHORT_FIELD_BYTES`].
const MAX_RECORD_BYTES: usize = 16 << 20;
const SHORT_FIELD_BYTES: usize = 1 << 10;

/// Parses the start of a JSON object whose values are strings or arrays, closing the value that was cut.
pub fn parse_prefix(prefix: &[u8]) -> Option<Map<String, Value>> {
    let ends = (prefix.len().saturating_sub(MAX_BACKTRACK_BYTES)..=prefix.len()).rev();
    let mut candidates = ends.flat_map(|end| ["}", "\"}", "]}", "\"]}", "]]}"].map(|closing| (end, closing)));
    candidates.find_map(|(end, closing)| serde_json::from_slice(&[&prefix[..end], closing.as_bytes()].concat()).ok())
}

/// Reads a JSON object of any size in chunks, and keeps the start of each field.
#[derive(Debug, Default)]
pub(crate) struct FieldTruncator {
    fields: Map<String, Value>,
    kept_bytes: usize,
    /// The start of the current field, after an opening brace.
    field: Vec<u8>,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl FieldTruncator {
    pub(crate) fn feed(&mut self, chunk: &[u8]) {
        for &byte in chunk {
            if self.is_in_string {
                self.is_in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
            } else {
                match byte {
                    b',' if self.depth == 1 => {
                        self.end_field();
                        continue;
                    }
                    b'"' => self.is_in_string = true,
                    b'{' | b'[' => self.depth += 1,
                    b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                    _ => {}
                }
            }
            let limit = if self.kept_bytes < MAX_RECORD_BYTES {
                MAX_FIELD_BYTES
            } else {
                SHORT_FIELD_BYTES
            };
            if self.field.len() < limit {
                self.field.push(byte);
            }
        }
    }

    fn end_field(&mut self) {
        let field = std::mem::replace(&mut self.field, vec![b'{']);
        self.kept_bytes += field.len();
        self.fields.extend(parse_prefix(&field).unwrap_or_default());
    }

    /// Returns the shortened object as JSON.
    pub(crate) fn finish(mut self) -> String {
        self.end_field();
        Value::Object(self.fields).to_string()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_prefix_parses_wherever_it_is_cut() {
        let text = r#"{"log":"a\"\ud83d\ude00é\n","stream":"stdout","bytes":[1,22]}"#.as_bytes();
        for end in 9..=text.len() {
            let fields = parse_prefix(&text[..end]).unwrap();
            assert!(fields["log"].as_str().unwrap().starts_with('a'), "{end}");
        }
    }

    #[test]
    fn fields_after_a_long_one_are_kept() {
        let record = json!({"A": "x,\"".repeat(MAX_FIELD_BYTES), "B": [1, 2], "__CURSOR": "s=1"}).to_string();
        let mut truncator = FieldTruncator::default();
        record.as_bytes().chunks(1000).for_each(|chunk| truncator.feed(chunk));
        let short: Value = serde_json::from_str(&truncator.finish()).unwrap();
        assert!((MAX_FIELD_BYTES / 2..MAX_FIELD_BYTES).contains(&short["A"].as_str().unwrap().len()));
        assert_eq!((&short["B"], &short["__CURSOR"]), (&json!([1, 2]), &json!("s=1")));
    }
}
