//! GELF 1.1 encoding. Standard fields are validated, and all others get a `_` prefix.

use qd_pipeline_model::{LogSchema, Value};
use vrl::{path::OwnedValuePath, value::ObjectMap};

use crate::decode::gelf::{VERSION, valid_name};

/// Converts an event to GELF. Fails if a field is missing, or has a name or type that GELF does not allow.
pub(super) fn event(mut value: Value, schema: &LogSchema) -> Result<Value, String> {
    let short = OwnedValuePath::single_field("short_message");
    let Some(object) = value.as_object_mut() else {
        return Err("the event is not an object".to_owned());
    };
    if !object.contains_key("version") {
        object.insert("version".into(), VERSION.into());
    }
    if !object.contains_key("host") {
        return Err("the field `host` is missing".to_owned());
    }
    if !object.contains_key("short_message") {
        let message = value.remove(&schema.message_key, false);
        value.insert(&short, message.ok_or("the field `short_message` is missing")?);
    }
    let Value::Object(object) = value else {
        return Err("the event is not an object".to_owned());
    };
    let mut out = ObjectMap::new();
    for (name, mut v) in object {
        let wrong =
            |wanted: &str, v: &Value| format!("invalid field `{name}`: expected {wanted}, found {}", v.kind_str());
        match name.as_str() {
            "version" | "host" | "short_message" | "full_message" | "facility" | "file" => {
                if !v.is_bytes() {
                    return Err(wrong("a string", &v));
                }
            }
            "timestamp" => match &v {
                Value::Timestamp(t) => {
                    let ms = t.timestamp_millis();
                    v = match ms % 1000 {
                        0 => Value::Integer(t.timestamp()),
                        _ => Value::from_f64_or_zero(ms as f64 / 1000.0),
                    };
                }
                Value::Integer(_) => {}
                other => return Err(wrong("a timestamp", other)),
            },
            "level" => {
                if !v.is_integer() {
                    return Err(wrong("an integer", &v));
                }
            }
            "line" => {
                if !(v.is_float() || v.is_integer()) {
                    return Err(wrong("a number", &v));
                }
            }
            _ => {
                if !valid_name(&name) {
                    return Err(format!(
                        "the field `{name}` has characters other than letters, digits, `_`, `-`, `.`"
                    ));
                }
                if !(v.is_integer() || v.is_float() || v.is_bytes()) {
                    return Err(wrong("a string or a number", &v));
                }
                if !name.is_empty() && !name.starts_with('_') {
                    out.insert(format!("_{name}").into(), v);
                    continue;
                }
            }
        }
        out.insert(name, v);
    }
    Ok(Value::Object(out))
}
