//! Finds the key and value types that an object declares for a map.

use super::{
    MapEntry,
    btf::{Member, TypeId, TypeKind, TypeTable},
};

/// The escapes in the names of Rust types, as bpf-linker writes them.
const ESCAPES: [(&str, &str); 8] = [
    ("_3C_", "<"),
    ("_3E_", ">"),
    ("_2C_", ","),
    ("_20_", " "),
    ("_3A_", ":"),
    ("_3B_", ";"),
    ("_5B_", "["),
    ("_5D_", "]"),
];

/// The reason why a name gives no type.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TypeError {
    #[error("type `{0}` not found in the object's BTF")]
    NotFound(String),
    #[error("the object's BTF has several types named `{0}`")]
    Ambiguous(String),
}

/// The types of a map's elements, where they are known. A buffer's events are its values.
#[derive(Debug, Default)]
pub(super) struct MapTypes {
    pub(super) key: Option<TypeId>,
    pub(super) value: Option<TypeId>,
    /// The reason why a type that the map names is unknown.
    pub(super) error: Option<TypeError>,
}

impl MapTypes {
    pub(super) fn find(types: &mut TypeTable, map: &MapEntry) -> Self {
        let mut found = Self::from_definition(types, map).unwrap_or_default();
        let has_size = |id: &TypeId, size: u32| types.size(*id) == Some(size as usize);
        found.key = found.key.filter(|id| has_size(id, map.key_size));
        found.value = found.value.filter(|id| map.is_buffer() || has_size(id, map.value_size));
        found
    }

    fn from_definition(types: &mut TypeTable, map: &MapEntry) -> Option<Self> {
        let (id, _) = types
            .find(&map.name)
            .find(|(_, kind)| matches!(kind, TypeKind::Variable(_) | TypeKind::Section { .. }))?;
        let definition = types.resolve(id)?;
        let TypeKind::Struct { members, .. } = &definition.kind else {
            return Some(Self {
                value: Some(id),
                ..Self::default()
            });
        };
        if members.iter().any(|member| member.name == "def") {
            let name = definition.name.clone();
            return Self::from_rust_name(types, &name);
        }
        // The value of a perf event array is a descriptor, so an integer there is not the type of its events.
        let is_descriptor = |id: TypeId| {
            let kind = types.resolve(id).map(|entry| &entry.kind);
            map.kind == "perf_event_array" && matches!(kind, Some(TypeKind::Integer { .. }))
        };
        Some(Self {
            key: pointee(types, members, "key"),
            value: pointee(types, members, "value").filter(|id| !is_descriptor(*id)),
            error: None,
        })
    }

    /// Reads the types of aya's `#[map]`, which appear only in a name such as `HashMap<u32, app::Stats>`.
    fn from_rust_name(types: &mut TypeTable, escaped: &str) -> Option<Self> {
        let name = unescape(escaped);
        let (container, arguments) = name.strip_suffix('>')?.split_once('<')?;
        let (key, value) = match arguments.split_once(", ") {
            // The key of a trie starts with a prefix length, which its argument lacks.
            Some((_, value)) if container == "LpmTrie" => (None, value),
            Some((key, value)) if container.ends_with("HashMap") => (Some(key), value),
            None if container.ends_with("Array") => (Some("u32"), arguments),
            _ => return None,
        };
        let mut error = None;
        let mut lookup = |name: &str| find_type(types, name).map_err(|cause| error = Some(cause)).ok();
        let key = key.and_then(&mut lookup);
        let value = lookup(value);
        Some(Self { key, value, error })
    }
}

/// Returns the type that a member declares in the manner of libbpf's `__type`.
fn pointee(types: &TypeTable, members: &[Member], name: &str) -> Option<TypeId> {
    let member = members.iter().find(|member| member.name == name)?;
    match types.resolve(member.id)?.kind {
        TypeKind::Pointer(target) => Some(target),
        _ => None,
    }
}

fn unescape(mut escaped: &str) -> String {
    let mut name = String::new();
    while let Some(letter) = escaped.chars().next() {
        let literal = &escaped[..letter.len_utf8()];
        let escape = ESCAPES.iter().find(|(escape, _)| escaped.starts_with(escape));
        let (consumed, text) = escape.copied().unwrap_or((literal, literal));
        name += text;
        escaped = &escaped[consumed.len()..];
    }
    name
}

/// Returns the type with a C or Rust name. Rust's integers and arrays are added, since BTF may lack them.
pub(super) fn find_type(types: &mut TypeTable, name: &str) -> Result<TypeId, TypeError> {
    let array = || {
        let (element, count) = name.strip_prefix('[')?.strip_suffix(']')?.split_once("; ")?;
        Some((element, count.parse().ok()?))
    };
    if let Some((element, count)) = array() {
        let element = find_type(types, element)?;
        return Ok(types.add("", TypeKind::Array { element, count }));
    }
    if let Some(kind) = rust_integer(name) {
        return Ok(types.add("", kind));
    }
    // BTF has neither module paths nor keywords such as `struct`.
    let short = name.rsplit([':', ' ']).next().unwrap_or(name);
    let is_value = |id: TypeId, kind: &TypeKind| !matches!(kind, TypeKind::Variable(_)) && types.size(id).is_some();
    let mut candidates = Vec::from_iter(types.find(name).filter(|(id, kind)| is_value(*id, kind)));
    if candidates.is_empty() && !short.is_empty() {
        candidates.extend(types.find(short).filter(|(id, kind)| is_value(*id, kind)));
    }
    // `typedef struct event event` gives one type two entries.
    let is_same = |first: TypeId, second: TypeId| {
        let both = types.resolve(first).zip(types.resolve(second));
        both.is_some_and(|(first, second)| std::ptr::eq(first, second))
    };
    match candidates.split_first() {
        None => Err(TypeError::NotFound(name.to_owned())),
        Some(((id, _), others)) if others.iter().all(|(other, _)| is_same(*id, *other)) => Ok(*id),
        Some(_) => Err(TypeError::Ambiguous(short.to_owned())),
    }
}

fn rust_integer(name: &str) -> Option<TypeKind> {
    let size = match name.strip_prefix(['u', 'i'])? {
        "8" => 1,
        "16" => 2,
        "32" => 4,
        "64" | "size" => 8,
        "128" => 16,
        _ => return None,
    };
    let is_signed = name.starts_with('i');
    Some(TypeKind::Integer { size, is_signed })
}

#[cfg(test)]
mod tests {
    use super::{super::value::format, *};

    #[test]
    fn the_types_of_an_aya_map_come_from_its_name() {
        let mut types = TypeTable::default();
        let found = MapTypes::from_rust_name(&mut types, "HashMap_3C__5B_u16_3B__20_2_5D__2C__20_i32_3E_").unwrap();
        assert_eq!(format(&types, found.key.unwrap(), &[1, 0, 2, 0]).unwrap(), "[1, 2]");
        assert_eq!(format(&types, found.value.unwrap(), &[0xff; 4]).unwrap(), "-1");
    }

    #[test]
    fn a_missing_or_ambiguous_type_is_named() {
        let mut types = TypeTable::default();
        let error = |types: &mut TypeTable| {
            let found = MapTypes::from_rust_name(types, "PerfEventArray_3C_app_3A__3A_Packet_3E_");
            found.unwrap().error
        };
        assert_eq!(error(&mut types), Some(TypeError::NotFound("app::Packet".to_owned())));
        types.add("Packet", TypeKind::Bool);
        assert_eq!(error(&mut types), None);
        types.add("Packet", TypeKind::Bool);
        assert_eq!(error(&mut types), Some(TypeError::Ambiguous("Packet".to_owned())));
    }
}
