//! Decodes the protobuf objects that Kubernetes stores in etcd to the JSON of its API.

mod schema;
mod wire;

use base64::{Engine, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use serde_json::{Map, Value};

use self::{
    schema::{Field, Shape},
    wire::Raw,
};

/// The prefix of a stored object. A `runtime.Unknown` follows, with the type as field 1 and the object as field 2.
pub(crate) const MAGIC: &[u8] = b"k8s\0";
/// The prefix of an object that is encrypted at rest.
pub(crate) const ENCRYPTED_MAGIC: &[u8] = b"k8s:enc:";
/// Unknown messages that are nested deeper are shown as bytes.
const MAX_DEPTH: usize = 24;

/// Returns the API version and the kind of a stored object, which may be truncated.
pub(crate) fn type_of(value: &[u8]) -> Option<(&str, &str)> {
    let (1, Raw::Bytes(type_meta)) = wire::next_field(&mut value.strip_prefix(MAGIC)?)? else {
        return None;
    };
    let fields = wire::fields(type_meta)?;
    Some((wire::text(&fields, 1)?, wire::text(&fields, 2)?))
}

/// Decodes a stored object. Fields that the schema lacks are named by number, and a Secret's values are masked.
pub(crate) fn decode(value: &[u8]) -> Option<Value> {
    let (version, kind) = type_of(value)?;
    let body = wire::bytes(&wire::fields(value.strip_prefix(MAGIC)?)?, 2)?;
    let known = schema::message(&format!("{version}/{kind}")).or_else(|| schema::message("Object"));
    let mut object = Map::from_iter([("apiVersion".into(), version.into()), ("kind".into(), kind.into())]);
    object.extend(message(body, known.unwrap_or_default(), 0)?);
    let mut object = Value::Object(object);
    if kind == "Secret" {
        mask(&mut object);
    }
    Some(object)
}

/// Replaces the values of a Secret by their sizes. `kubectl apply` also copies them to an annotation.
fn mask(secret: &mut Value) {
    for path in ["/data", "/stringData", "/metadata/annotations"] {
        let values = secret.pointer_mut(path).and_then(Value::as_object_mut);
        for value in values.into_iter().flat_map(Map::values_mut) {
            let text = value.as_str().unwrap_or_default();
            let size = match path {
                "/data" => text.trim_end_matches('=').len() * 3 / 4,
                _ => text.len(),
            };
            *value = format!("(masked, {size} B)").into();
        }
    }
}

fn message(bytes: &[u8], known: &[Field], depth: usize) -> Option<Map<String, Value>> {
    let mut object = Map::new();
    for (number, raw) in wire::fields(bytes)? {
        let field = known.iter().find(|field| field.number == number);
        if field.and_then(|field| insert(&mut object, field, raw, depth)).is_some() {
            continue;
        }
        let value = untyped(raw, depth);
        match object.get_mut(&number.to_string()) {
            Some(Value::Array(repeated)) => repeated.push(value),
            Some(first) => *first = vec![first.take(), value].into(),
            None => drop(object.insert(number.to_string(), value)),
        }
    }
    Some(object)
}

/// Adds one occurrence of a field. Returns `None` if it does not have the field's type.
fn insert(object: &mut Map<String, Value>, field: &Field, raw: Raw<'_>, depth: usize) -> Option<()> {
    match (field.shape, raw) {
        (Shape::Map, Raw::Bytes(entry)) => {
            let entry = wire::fields(entry)?;
            let value = typed(
                Raw::Bytes(wire::bytes(&entry, 2).unwrap_or_default()),
                field.kind,
                depth,
            )?;
            let key = wire::text(&entry, 1)?.to_owned();
            let map = object.entry(field.name).or_insert_with(|| Map::new().into());
            map.as_object_mut()?.insert(key, value);
        }
        (Shape::Map, _) => return None,
        (Shape::List, _) => {
            let value = typed(raw, field.kind, depth)?;
            let list = object.entry(field.name).or_insert_with(|| Value::Array(Vec::new()));
            list.as_array_mut()?.push(value);
        }
        (Shape::Single, _) => match typed(raw, field.kind, depth)? {
            Value::Object(inline) if field.name.is_empty() => object.extend(inline),
            Value::Null => {}
            // Go writes unset fields too, unless they are pointers.
            value if !field.shows_zero && (value == "" || value == 0 || value == false) && field.kind != "intstr" => {}
            value => drop(object.insert(field.name.to_owned(), value)),
        },
    }
    Some(())
}

fn typed(raw: Raw<'_>, kind: &str, depth: usize) -> Option<Value> {
    let bytes = match (raw, kind) {
        (_, "?") => return Some(untyped(raw, depth)),
        (Raw::Number(number), "int") => return Some(number.into()),
        (Raw::Number(number), "bool") => return Some((number != 0).into()),
        (Raw::Number(_), _) => return None,
        (Raw::Bytes(bytes), _) => bytes,
    };
    Some(match kind {
        "" => String::from_utf8_lossy(bytes).into(),
        "bytes" => BASE64_STANDARD.encode(bytes).into(),
        "time" | "microtime" | "json" if bytes.is_empty() => Value::Null,
        "time" | "microtime" => {
            let fields = wire::fields(bytes)?;
            let time = Timestamp::new(wire::number(&fields, 1), wire::number(&fields, 2).try_into().ok()?).ok()?;
            let digits = if kind == "time" { 0 } else { 6 };
            format!("{time:.digits$}").into()
        }
        "quantity" => wire::text(&wire::fields(bytes)?, 1)?.into(),
        "json" => serde_json::from_slice(wire::bytes(&wire::fields(bytes)?, 1)?).ok()?,
        "intstr" => match wire::fields(bytes)? {
            fields if wire::number(&fields, 1) == 0 => wire::number(&fields, 2).into(),
            fields => wire::text(&fields, 3)?.into(),
        },
        name => message(bytes, schema::message(name)?, depth + 1)?.into(),
    })
}

/// Guesses the type of a field: text if it is printable, else a message, else bytes in base64.
fn untyped(raw: Raw<'_>, depth: usize) -> Value {
    let bytes = match raw {
        Raw::Number(number) => return number.into(),
        Raw::Bytes(bytes) => bytes,
    };
    // A newline is also the tag of a message's first field.
    let is_printable = |text: &&str| !text.starts_with('\n') && !text.contains(|c: char| c.is_control() && c != '\n');
    if let Some(text) = std::str::from_utf8(bytes).ok().filter(is_printable) {
        return text.into();
    }
    let nested = (depth < MAX_DEPTH).then(|| message(bytes, &[], depth + 1)).flatten();
    nested.map_or_else(|| BASE64_STANDARD.encode(bytes).into(), Value::Object)
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
        let (mut out, body) = (Vec::new(), parts.concat());
        for mut value in [(number << 3 | 2) as usize, body.len()] {
            while value >= 0x80 {
                out.push(value as u8 | 0x80);
                value >>= 7;
            }
            out.push(value as u8);
        }
        [out, body].concat()
    }

    pub(crate) fn stored(version: &str, kind: &str, body: &[&[u8]]) -> Vec<u8> {
        let type_meta = field(1, &[&field(1, &[version.as_bytes()]), &field(2, &[kind.as_bytes()])]);
        [MAGIC, &type_meta, &field(2, body)].concat()
    }

    #[test]
    fn unknown_fields_and_kinds_keep_their_numbers() {
        let metadata = field(1, &[&field(1, &[b"web"]), &field(2, &[]), &field(99, &[b"new"])]);
        let spec = field(2, &[b"\x08\x00", &field(2, &[b"a"]), &field(2, &[b"\xff"])]);
        let expected = json!({
            "apiVersion": "x/v1", "kind": "Other", "metadata": {"name": "web", "99": "new"}, "2": {"1": 0, "2": ["a", "/w=="]},
        });
        assert_eq!(decode(&stored("x/v1", "Other", &[&metadata, &spec])), Some(expected));
    }

    #[test]
    fn a_secret_shows_only_keys_and_sizes() {
        let entry = |number| field(number, &[&field(1, &[b"key"]), &field(2, &[b"hunter2"])]);
        let secret = decode(&stored("v1", "Secret", &[&field(1, &[&entry(12)]), &entry(2)])).unwrap();
        let masked = json!({"key": "(masked, 7 B)"});
        assert_eq!(
            (&secret["data"], &secret["metadata"]["annotations"]),
            (&masked, &masked)
        );
    }

    #[test]
    fn truncated_and_deeply_nested_values_are_handled() {
        let nested = (0..2000).fold(vec![0xff], |inner, _| field(3, &[&inner]));
        let value = stored("v1", "Other", &[&nested]);
        assert!(decode(&value).is_some());
        for length in (0..40).chain([value.len() - 1]) {
            assert_eq!(decode(&value[..length]), None);
        }
        assert_eq!(type_of(&value[..40]), Some(("v1", "Other")));
    }
}
