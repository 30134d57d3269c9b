//! A JSON value that keeps the order of its members and the spelling of its numbers.

use super::spool::Run;

/// The approximate memory that a value needs besides its text, in bytes.
pub(super) const VALUE_BYTES: usize = 64;
/// An object with more members is not searched for a name before one is added, which would take quadratic time.
const MAX_COMPARED_MEMBERS: usize = 4096;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Json {
    /// A number, `true`, `false` or `null`.
    Literal(String),
    Text(String),
    Array(Vec<Json>),
    Object(Object),
    /// Elements of the array around it, or members of the object, that are in a temporary file.
    Spooled(Run),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Object(pub Vec<(String, Json)>);

fn write_text(text: &str, out: &mut Vec<u8>) {
    let _vectors_never_fail = serde_json::to_writer(out, text);
}

impl Json {
    pub(super) fn null() -> Json {
        Json::Literal("null".to_owned())
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        match self {
            Json::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn is_nested(&self) -> bool {
        matches!(self, Json::Array(_) | Json::Object(_))
    }

    /// Returns whether a part of it is in a temporary file.
    pub(super) fn has_runs(&self) -> bool {
        match self {
            Json::Literal(_) | Json::Text(_) => false,
            Json::Array(items) => items.iter().any(Json::has_runs),
            Json::Object(object) => object.0.iter().any(|(_, value)| value.has_runs()),
            Json::Spooled(_) => true,
        }
    }

    /// Returns the text of a string, a number or a boolean, unless it is empty.
    pub(super) fn scalar(&self) -> Option<&str> {
        match self {
            Json::Literal(text) if text != "null" => Some(text),
            Json::Text(text) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    pub(super) fn as_object(&self) -> Option<&Object> {
        match self {
            Json::Object(object) => Some(object),
            _ => None,
        }
    }

    pub(super) fn as_array(&self) -> Option<&[Json]> {
        match self {
            Json::Array(items) => Some(items),
            _ => None,
        }
    }

    /// Returns whether it is anything but empty, null, false or zero.
    pub(super) fn is_set(&self) -> bool {
        matches!(self, Json::Object(_)) || self.scalar().is_some_and(|text| !matches!(text, "false" | "0"))
    }

    /// Returns its approximate size in memory, in bytes.
    pub(super) fn weight(&self) -> usize {
        let contents = match self {
            Json::Literal(text) | Json::Text(text) => text.len(),
            Json::Array(items) => items.iter().map(Json::weight).sum(),
            Json::Object(object) => object.0.iter().map(|(name, value)| name.len() + value.weight()).sum(),
            Json::Spooled(_) => 0,
        };
        VALUE_BYTES + contents
    }

    /// Appends it without whitespace.
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Json::Literal(text) => out.extend_from_slice(text.as_bytes()),
            Json::Text(text) => write_text(text, out),
            Json::Object(object) => object.write(out),
            // A record is restored before it is written.
            Json::Spooled(_) => out.extend_from_slice(b"null"),
            Json::Array(items) => {
                out.push(b'[');
                for (index, item) in items.iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    item.write(out);
                }
                out.push(b']');
            }
        }
    }
}

/// Returns the part of a dotted path after the member `name`.
fn path_below<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    path.strip_prefix(name)?.strip_prefix('.')
}

impl Object {
    /// Returns the value at a dotted path. A member's name may itself have dots.
    pub(super) fn get(&self, path: &str) -> Option<&Json> {
        self.0.iter().find_map(|(name, value)| match value {
            _ if name == path => Some(value),
            Json::Object(inner) => inner.get(path_below(path, name)?),
            _ => None,
        })
    }

    pub(super) fn scalar(&self, path: &str) -> Option<&str> {
        self.get(path)?.scalar()
    }

    /// Removes the value at a dotted path, and the objects that this leaves empty.
    pub(super) fn take(&mut self, path: &str) -> Option<Json> {
        for (index, (name, value)) in self.0.iter_mut().enumerate() {
            if name == path {
                return Some(self.0.remove(index).1);
            }
            if let (Json::Object(inner), Some(below)) = (value, path_below(path, name))
                && let Some(found) = inner.take(below)
            {
                if inner.0.is_empty() {
                    self.0.remove(index);
                }
                return Some(found);
            }
        }
        None
    }

    pub(super) fn prepend(&mut self, name: &str, value: Json) {
        self.0.insert(0, (name.to_owned(), value));
    }

    /// Adds a member. If its name has another value already, objects are merged, and anything else gets the prefix.
    pub(super) fn add(&mut self, name: String, value: Json, prefix: &str) {
        // A dotted name and a nested member can spell the same path, and the later one would hide the other.
        let is_compared = self.0.len() <= MAX_COMPARED_MEMBERS;
        let has_dotted_members = || self.0.iter().any(|(other, _)| path_below(other, &name).is_some());
        let value = match value {
            Json::Object(inner) if is_compared && has_dotted_members() => {
                for (member, value) in inner.0 {
                    self.add(format!("{name}.{member}"), value, prefix);
                }
                return;
            }
            other => other,
        };
        let is_hiding =
            is_compared && name.contains('.') && self.get(&name).is_some_and(|known| known.scalar() != value.scalar());
        let mut compared = self.0.iter_mut().take(MAX_COMPARED_MEMBERS);
        match (compared.find(|(other, _)| *other == name), value) {
            (None, value) if !is_hiding => self.0.push((name, value)),
            (Some((_, Json::Object(known))), Json::Object(other)) => known.merge(other, prefix),
            (Some((_, known)), value) if *known == value => {}
            (Some((_, known)), value) if known.scalar().is_some() && known.scalar() == value.scalar() => {}
            (_, value) => self.0.push((format!("{prefix}.{name}"), value)),
        }
    }

    /// Adds all members of `other`, as [`Object::add`] does.
    pub(super) fn merge(&mut self, other: Object, prefix: &str) {
        for (name, value) in other.0 {
            self.add(name, value, prefix);
        }
    }

    /// Appends it without whitespace.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        for (index, (name, value)) in self.0.iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            write_text(name, out);
            out.push(b':');
            value.write(out);
        }
        out.push(b'}');
    }
}
