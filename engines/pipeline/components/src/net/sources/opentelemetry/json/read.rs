//! Reads protobuf's JSON field by field. Errors name the path of the invalid value.

use std::fmt;

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde_json::{Map, Value};

/// Base64 with or without padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// An invalid value, as a message.
#[derive(Debug)]
pub(super) struct ValueError(String);

/// The path of a value.
#[derive(Clone, Copy)]
enum JsonPath<'a> {
    Top,
    Field(&'a JsonPath<'a>, &'static str),
    Item(&'a JsonPath<'a>, usize),
}

impl fmt::Display for JsonPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JsonPath::Top => Ok(()),
            JsonPath::Field(JsonPath::Top, name) => f.write_str(name),
            JsonPath::Field(outer, name) => write!(f, "{outer}.{name}"),
            JsonPath::Item(outer, i) => write!(f, "{outer}[{i}]"),
        }
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

impl JsonPath<'_> {
    fn mismatch<T>(&self, wanted: &str, found: &Value) -> Result<T, ValueError> {
        let found = match found {
            Value::Number(n) => format!("the number {n}"),
            Value::String(s) => format!("the text {:?}", s.chars().take(40).collect::<String>()),
            other => kind(other).to_owned(),
        };
        let path = match self {
            JsonPath::Top => "the message".to_owned(),
            path => format!("`{path}`"),
        };
        Err(ValueError(format!("{path}: expected {wanted}, found {found}")))
    }

    fn u64(&self, value: &Value) -> Result<u64, ValueError> {
        let found = match value {
            Value::Number(n) => n.as_u64().or_else(|| whole(n.as_f64()?)?.try_into().ok()),
            Value::String(s) => s.parse().ok(),
            _ => None,
        };
        found.map_or_else(|| self.mismatch("an integer of 0 to 2^64-1", value), Ok)
    }

    fn i64(&self, value: &Value) -> Result<i64, ValueError> {
        let found = match value {
            Value::Number(n) => n.as_i64().or_else(|| whole(n.as_f64()?)?.try_into().ok()),
            Value::String(s) => s.parse().ok(),
            _ => None,
        };
        found.map_or_else(|| self.mismatch("an integer of 64 bits", value), Ok)
    }

    fn f64(&self, value: &Value) -> Result<f64, ValueError> {
        let found = match value {
            Value::Number(n) => n.as_f64(),
            Value::String(s) => match s.as_str() {
                "NaN" => Some(f64::NAN),
                "Infinity" => Some(f64::INFINITY),
                "-Infinity" => Some(f64::NEG_INFINITY),
                // Rust also parses spellings such as `inf`, which are not allowed here.
                s => s.parse().ok().filter(|f: &f64| f.is_finite()),
            },
            _ => None,
        };
        found.map_or_else(
            || self.mismatch("a number, \"NaN\", \"Infinity\" or \"-Infinity\"", value),
            Ok,
        )
    }
}

/// A float such as `1e3` as the integer that it is.
fn whole(f: f64) -> Option<i128> {
    (f.fract() == 0.0 && f.abs() < 2f64.powi(64)).then_some(f as i128)
}

/// The fields of an object, with its path.
pub(super) struct Fields<'a> {
    map: &'a Map<String, Value>,
    path: JsonPath<'a>,
}

/// Reads a whole message. The parser limits nesting to 127 levels.
pub(super) fn message<T>(body: &[u8], read: impl Fn(&Fields<'_>) -> Result<T, ValueError>) -> Result<T, String> {
    let value: Value = serde_json::from_slice(body).map_err(|e| format!("invalid JSON: {e}"))?;
    let path = JsonPath::Top;
    object(&value, path)
        .and_then(|f| read(&f))
        .map_err(|ValueError(why)| why)
}

fn object<'a>(value: &'a Value, path: JsonPath<'a>) -> Result<Fields<'a>, ValueError> {
    match value {
        Value::Object(map) => Ok(Fields { map, path }),
        other => path.mismatch("an object", other),
    }
}

impl Fields<'_> {
    fn find<T>(
        &self,
        name: &'static str,
        read: impl FnOnce(&Value, JsonPath<'_>) -> Result<T, ValueError>,
    ) -> Result<Option<T>, ValueError> {
        match self.map.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => read(value, JsonPath::Field(&self.path, name)).map(Some),
        }
    }

    fn items<T>(
        &self,
        name: &'static str,
        read: impl Fn(&Value, JsonPath<'_>) -> Result<T, ValueError>,
    ) -> Result<Vec<T>, ValueError> {
        let list = self.find(name, |value, path| match value {
            Value::Array(items) => {
                let items = items.iter().enumerate();
                items.map(|(i, v)| read(v, JsonPath::Item(&path, i))).collect()
            }
            other => path.mismatch("a list", other),
        })?;
        Ok(list.unwrap_or_default())
    }

    /// The messages of a list; none if the field is absent.
    pub(super) fn list<T>(
        &self,
        name: &'static str,
        read: impl Fn(&Fields<'_>) -> Result<T, ValueError>,
    ) -> Result<Vec<T>, ValueError> {
        self.items(name, |value, path| read(&object(value, path)?))
    }

    /// A message within this one.
    pub(super) fn message<T>(
        &self,
        name: &'static str,
        read: impl Fn(&Fields<'_>) -> Result<T, ValueError>,
    ) -> Result<Option<T>, ValueError> {
        self.find(name, |value, path| read(&object(value, path)?))
    }

    pub(super) fn find_text(&self, name: &'static str) -> Result<Option<String>, ValueError> {
        self.find(name, |value, path| match value {
            Value::String(s) => Ok(s.clone()),
            other => path.mismatch("text", other),
        })
    }

    pub(super) fn text(&self, name: &'static str) -> Result<String, ValueError> {
        Ok(self.find_text(name)?.unwrap_or_default())
    }

    pub(super) fn find_bool(&self, name: &'static str) -> Result<Option<bool>, ValueError> {
        self.find(name, |value, path| match value {
            Value::Bool(b) => Ok(*b),
            other => path.mismatch("true or false", other),
        })
    }

    pub(super) fn find_i64(&self, name: &'static str) -> Result<Option<i64>, ValueError> {
        self.find(name, |value, path| path.i64(value))
    }

    pub(super) fn find_f64(&self, name: &'static str) -> Result<Option<f64>, ValueError> {
        self.find(name, |value, path| path.f64(value))
    }

    pub(super) fn u64(&self, name: &'static str) -> Result<u64, ValueError> {
        Ok(self.find(name, |value, path| path.u64(value))?.unwrap_or_default())
    }

    pub(super) fn u32(&self, name: &'static str) -> Result<u32, ValueError> {
        let found = self.find(name, |value, path| match u32::try_from(path.u64(value)?) {
            Ok(n) => Ok(n),
            Err(_) => path.mismatch("an integer of 0 to 2^32-1", value),
        })?;
        Ok(found.unwrap_or_default())
    }

    pub(super) fn i32(&self, name: &'static str) -> Result<i32, ValueError> {
        let found = self.find(name, |value, path| match i32::try_from(path.i64(value)?) {
            Ok(n) => Ok(n),
            Err(_) => path.mismatch("an integer of 32 bits", value),
        })?;
        Ok(found.unwrap_or_default())
    }

    pub(super) fn u64s(&self, name: &'static str) -> Result<Vec<u64>, ValueError> {
        self.items(name, |value, path| path.u64(value))
    }

    pub(super) fn f64s(&self, name: &'static str) -> Result<Vec<f64>, ValueError> {
        self.items(name, |value, path| path.f64(value))
    }

    /// Bytes in hexadecimal digits of either case; none if the field is absent.
    pub(super) fn hex(&self, name: &'static str) -> Result<Vec<u8>, ValueError> {
        let found = self.find(name, |value, path| {
            let bytes = match value {
                Value::String(s) => hex::decode(s).ok(),
                _ => None,
            };
            bytes.map_or_else(|| path.mismatch("pairs of hexadecimal digits", value), Ok)
        })?;
        Ok(found.unwrap_or_default())
    }

    pub(super) fn find_base64(&self, name: &'static str) -> Result<Option<Vec<u8>>, ValueError> {
        self.find(name, |value, path| {
            let bytes = match value {
                // The URL-safe alphabet is accepted too.
                Value::String(s) => BASE64.decode(s.replace('-', "+").replace('_', "/")).ok(),
                _ => None,
            };
            bytes.map_or_else(|| path.mismatch("base64", value), Ok)
        })
    }
}
