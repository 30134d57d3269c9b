//! VRL conditions over log entries.

use std::sync::Arc;

use qd_core::filter::{Diagnostic, Level, Span};
use qd_logs_view::{Entry, Predicate, SharedPredicate, value_json};
use qd_pipeline_model::{LogEvent, Value};
use qd_pipeline_vrl::Condition;
use serde_json::{Map, Value as Json};

/// Compiles `source`, which starts at byte `at` of the filter `text`.
pub(crate) fn compile(text: &str, at: usize, source: &str) -> Result<SharedPredicate, Diagnostic> {
    let condition = condition(source).map_err(|message| located(&message, text, at))?;
    Ok(Arc::new(Vrl(condition)))
}

/// Compiles a condition. A fallible one, such as a comparison with a missing field, is false where it fails.
fn condition(source: &str) -> Result<Condition, String> {
    Condition::vrl(source).or_else(|first| {
        let careful = format!("({source}) ?? false");
        match Condition::vrl(&careful) {
            Ok(found) if !source.trim().is_empty() => Ok(found),
            _ => Err(first.message),
        }
    })
}

/// Converts VRL's rendered error to a one-line diagnostic. The program starts at byte `at` of `text`.
fn located(words: &str, text: &str, at: usize) -> Diagnostic {
    let mut lines = words.lines();
    let head = lines.next().unwrap_or_default();
    let mut message = head.split_once("]: ").map_or(head, |(_, m)| m).to_owned();
    let mut span = Span {
        start: at,
        end: text.len(),
    };
    let place = lines.by_ref().find_map(|line| line.split_once("\u{250c}\u{2500} :"));
    if let Some((row, column)) = place.and_then(|(_, p)| p.split_once(':')) {
        // Filters are normally one line. For errors on later lines, mark the start of the program.
        let column: usize = column.trim().parse().unwrap_or(1);
        let program = text.get(at..).unwrap_or_default();
        let inside = program.char_indices().nth(column.saturating_sub(1));
        if row.trim() == "1" {
            span.start = at + inside.map_or(program.len(), |(i, _)| i);
        }
    }
    if let Some((carets, line)) = lines.by_ref().find_map(|line| Some((line.find('^')?, line))) {
        let rest = line.get(carets..).unwrap_or_default();
        let label = rest.trim_start_matches('^');
        let marked = text.get(span.start..).unwrap_or_default().chars();
        let width: usize = marked.take(rest.len() - label.len()).map(char::len_utf8).sum();
        span.end = span.start + width;
        // The label is beside or below the carets.
        let bare = |l: &str| {
            l.trim_matches(|c: char| c.is_whitespace() || c == '\u{2502}')
                .to_owned()
        };
        let label = std::iter::once(bare(label))
            .chain(lines.map(bare))
            .find(|l| !l.is_empty());
        if let Some(label) = label {
            message = format!("{message}: {label}");
        }
    }
    Diagnostic {
        span,
        level: Level::Error,
        message,
        suggestions: Vec::new(),
    }
}

/// A VRL condition over log entries. The crate docs list the fields it sees.
struct Vrl(Condition);

impl Predicate for Vrl {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        self.0.check(&LogEvent::new(event(entry)))
    }

    fn slow(&self) -> bool {
        true
    }
}

fn event(entry: &Entry<'_>) -> Value {
    let mut object = Map::new();
    entry.each_field(&mut |name, value| insert(&mut object, name, value_json(value)));
    let mut add = |name: &str, value: &str| {
        object.entry(name).or_insert_with(|| value.into());
    };
    add("message", entry.body());
    add("line", entry.text());
    add("file", entry.source());
    if let Some(level) = entry.level() {
        add("level", level.name());
    }
    let mut event = Value::from(Json::Object(object));
    if let (Value::Object(object), Some(at)) = (&mut event, entry.time()) {
        let at = Value::Timestamp(chrono::DateTime::from_timestamp_nanos(at.0));
        object.entry("timestamp".into()).or_insert(at);
    }
    event
}

/// Inserts a field, nesting it at the dots in its name unless that would exceed the depth limit.
fn insert(object: &mut Map<String, Json>, name: &str, value: Json) {
    if let Some((first, rest)) = name.split_once('.')
        && !first.is_empty()
        && !rest.is_empty()
        && name.split('.').nth(qd_pipeline_limits::MAX_DEPTH).is_none()
        && let Json::Object(inner) = object.entry(first).or_insert_with(|| Json::Object(Map::new()))
    {
        return insert(inner, rest, value);
    }
    object.insert(name.to_owned(), value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use qd_core::{TimeContext, Timestamp};

    fn now() -> TimeContext {
        TimeContext::utc(Timestamp(0))
    }

    fn faults(text: &str) -> Vec<Diagnostic> {
        crate::compile(text, &now()).err().unwrap_or_default()
    }

    #[test]
    fn a_condition_may_compare_what_may_be_missing() {
        for good in [
            "vrl: .status >= 500",
            " vrl:.a == 1 && exists(.b)",
            "vrl: contains(string!(.message), \"x\")",
            "status:>=500",
        ] {
            assert!(faults(good).is_empty(), "{good}: {:?}", faults(good));
        }
    }

    #[test]
    fn errors_have_spans() {
        let text = "vrl: .status >= ";
        let fault = faults(text).remove(0);
        assert_eq!(fault.span.start, text.trim_end().len(), "{fault:?}");
        assert!(fault.message.contains("unexpected end"), "{}", fault.message);
        let fault = faults("vrl: .a == nosuch(.b)").remove(0);
        assert_eq!((fault.span.start, fault.span.end), (11, 17), "{fault:?}");
        // A condition must return a boolean and must not write.
        assert!(faults("vrl: .status")[0].message.contains("boolean"));
        assert!(!faults("vrl: .a = 1; true").is_empty());
        assert!(!faults("vrl:").is_empty());
        assert!(faults("level:zz")[0].message.contains("severity"));
    }

    #[test]
    fn dots_are_objects_in_objects() {
        let mut object = Map::new();
        insert(&mut object, "client.ip", "::1".into());
        insert(&mut object, "client.port", 1.into());
        insert(&mut object, "x", 1.into());
        insert(&mut object, "x.y", 2.into());
        let wanted = serde_json::json!({"client": {"ip": "::1", "port": 1}, "x": 1, "x.y": 2});
        assert_eq!(Json::Object(object), wanted);
    }
}
