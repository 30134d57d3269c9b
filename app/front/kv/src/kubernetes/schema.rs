//! The names and types of fields. `schema.txt` lists them, and describes its format.

use std::{collections::BTreeMap, sync::LazyLock};

#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    Single,
    List,
    Map,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u64,
    pub(super) name: &'static str,
    pub(super) shows_zero: bool,
    pub(super) shape: Shape,
    /// The type of the value, or of each item. It is empty for a string.
    pub(super) kind: &'static str,
}

static MESSAGES: LazyLock<BTreeMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let (mut messages, mut current) = (BTreeMap::<_, Vec<Field>>::new(), "");
    for line in include_str!("schema.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        if !line.starts_with(' ') {
            current = words.next().unwrap_or_default();
        }
        let fields = messages.entry(current).or_default();
        for word in words {
            fields.push(parse_field(word, fields.last().map_or(1, |last| last.number + 1)));
        }
    }
    messages
});

fn parse_field(word: &'static str, next_number: u64) -> Field {
    let (number, word) = word.split_once('=').unwrap_or(("", word));
    let (name, kind) = word.split_once(':').unwrap_or((word, ""));
    let (shape, kind) = match kind.split_at_checked(2) {
        Some(("[]", item)) => (Shape::List, item),
        Some(("{}", item)) => (Shape::Map, item),
        _ => (Shape::Single, kind),
    };
    Field {
        number: number.parse().unwrap_or(next_number),
        name: name.trim_end_matches('!'),
        shows_zero: name.ends_with('!'),
        shape,
        kind,
    }
}

/// Returns the fields of a message. That of a kind is named like `apps/v1/Deployment`.
pub(super) fn message(name: &str) -> Option<&'static [Field]> {
    MESSAGES.get(name).map(Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_is_defined_and_numbers_ascend() {
        let scalars = [
            "",
            "?",
            "int",
            "bool",
            "bytes",
            "time",
            "microtime",
            "quantity",
            "intstr",
            "json",
        ];
        for (name, fields) in MESSAGES.iter() {
            assert!(fields.is_sorted_by(|a, b| a.number < b.number), "{name}");
            for field in fields {
                assert!(
                    scalars.contains(&field.kind) || message(field.kind).is_some(),
                    "{name}: {field:?}"
                );
            }
        }
    }
}
