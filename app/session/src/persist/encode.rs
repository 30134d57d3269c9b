//! Encodes the saved state as JSON. The text of each pane and tab is cached, so a change costs little more than copying the rest.

use std::io::Write as _;

use qd_mux::{Model, PaneInfo, Tab};
use serde::{
    Serialize, Serializer,
    ser::{Error as _, Impossible, SerializeStruct},
};
use serde_json::{Error, Result};

/// Starts the next member of an open object. `key` must need no escaping.
pub(super) fn write_key(out: &mut Vec<u8>, key: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.extend([b"\"", key.as_bytes(), b"\":"].into_iter().flatten());
}

pub(super) fn write_member<T: ?Sized + Serialize>(out: &mut Vec<u8>, key: &str, value: &T) -> Result<()> {
    write_key(out, key);
    serde_json::to_writer(out, value)
}

/// The members of an object by ascending ID, or of an array by index, each with the value that it was encoded from.
pub(super) struct MemberCache<T> {
    members: Vec<(u32, T, Vec<u8>)>,
    is_object: bool,
}

impl<T: Serialize> MemberCache<T> {
    pub(super) fn object() -> Self {
        let (members, is_object) = (Vec::new(), true);
        Self { members, is_object }
    }

    pub(super) fn array() -> Self {
        let (members, is_object) = (Vec::new(), false);
        Self { members, is_object }
    }

    /// Writes `items`, which ascend by ID. Only those that differ from the last call are encoded.
    pub(super) fn write<I>(
        &mut self,
        out: &mut Vec<u8>,
        items: impl Iterator<Item = (u32, I)>,
        is_same: impl Fn(&T, &I) -> bool,
        to_value: impl Fn(I) -> T,
    ) -> Result<()> {
        let mut count = 0;
        out.push(if self.is_object { b'{' } else { b'[' });
        for (id, item) in items {
            let removed = self.members[count..].iter().take_while(|(old, ..)| *old < id).count();
            if removed > 0 {
                self.members.drain(count..count + removed);
            }
            let cached = self.members.get(count).filter(|(old, ..)| *old == id);
            if cached.is_none_or(|(_, value, _)| !is_same(value, &item)) {
                let (end, value, mut text) = (count + usize::from(cached.is_some()), to_value(item), Vec::new());
                if self.is_object {
                    write!(text, "\"{id}\":").map_err(Error::io)?;
                }
                serde_json::to_writer(&mut text, &value)?;
                self.members.splice(count..end, [(id, value, text)]);
            }
            out.extend((count > 0).then_some(b','));
            out.extend_from_slice(&self.members[count].2);
            count += 1;
        }
        self.members.truncate(count);
        out.push(if self.is_object { b'}' } else { b']' });
        Ok(())
    }
}

/// The encoded panes and tabs of a model.
pub(super) type ModelCache = (MemberCache<PaneInfo>, MemberCache<Tab>);

/// Writes a model as `serde_json` does, but takes its fields `panes` and `tabs` from a cache.
pub(super) fn write_model(out: &mut Vec<u8>, model: &Model, cache: &mut ModelCache) -> Result<()> {
    model.serialize(ModelWriter { out, model, cache })
}

struct ModelWriter<'a> {
    out: &'a mut Vec<u8>,
    model: &'a Model,
    cache: &'a mut ModelCache,
}

impl SerializeStruct for ModelWriter<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: ?Sized + Serialize>(&mut self, key: &'static str, value: &T) -> Result<()> {
        let (out, (panes, tabs)) = (&mut *self.out, &mut *self.cache);
        write_key(out, key);
        let infos = self.model.panes().map(|info| (info.id.0, info));
        match key {
            "panes" => panes.write(out, infos, |a, b| a == *b, PaneInfo::clone),
            "tabs" => tabs.write(out, (0..).zip(self.model.tabs()), |a, b| a == *b, Tab::clone),
            _ => serde_json::to_writer(out, value),
        }
    }

    fn end(self) -> Result<()> {
        self.out.push(b'}');
        Ok(())
    }
}

/// Defines the parts of [`Serializer`] that a struct does not use.
macro_rules! unsupported {
    ($($kind:ident),*; $($name:ident $(<$t:ident>)? ($($argument:ty),*) -> $ok:ty),*) => {
        $(type $kind = Never;)*
        $(fn $name $(<$t: ?Sized + Serialize>)? (self, $(_: $argument),*) -> Result<$ok> {
            Err(Error::custom("the model is not a struct"))
        })*
    };
}

type Never = Impossible<(), Error>;
type Name = &'static str;

impl Serializer for ModelWriter<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeStruct = Self;

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self> {
        self.out.push(b'{');
        Ok(self)
    }

    unsupported! {
        SerializeSeq, SerializeTuple, SerializeTupleStruct, SerializeTupleVariant, SerializeMap, SerializeStructVariant;
        serialize_bool(bool) -> (), serialize_char(char) -> (), serialize_f32(f32) -> (), serialize_f64(f64) -> (),
        serialize_i8(i8) -> (), serialize_i16(i16) -> (), serialize_i32(i32) -> (), serialize_i64(i64) -> (),
        serialize_u8(u8) -> (), serialize_u16(u16) -> (), serialize_u32(u32) -> (), serialize_u64(u64) -> (),
        serialize_str(&str) -> (), serialize_bytes(&[u8]) -> (), serialize_none() -> (), serialize_some<T>(&T) -> (),
        serialize_unit() -> (), serialize_unit_struct(Name) -> (), serialize_unit_variant(Name, u32, Name) -> (),
        serialize_newtype_struct<T>(Name, &T) -> (), serialize_newtype_variant<T>(Name, u32, Name, &T) -> (),
        serialize_seq(Option<usize>) -> Never, serialize_map(Option<usize>) -> Never, serialize_tuple(usize) -> Never,
        serialize_tuple_struct(Name, usize) -> Never, serialize_tuple_variant(Name, u32, Name, usize) -> Never,
        serialize_struct_variant(Name, u32, Name, usize) -> Never
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use qd_mux::{LayoutSpec, PaneId, PaneSpec};

    use super::*;

    #[test]
    fn a_model_is_encoded_as_by_serde_json_after_every_change() {
        let mut model = Model::new("test", qd_tty::Size::new(80, 24));
        let mut cache = (MemberCache::object(), MemberCache::array());
        let mut check = |model: &Model| {
            let mut out = Vec::new();
            write_model(&mut out, model, &mut cache).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), serde_json::to_string(model).unwrap());
        };
        check(&model);
        for _ in 0..12 {
            model.open(&LayoutSpec::single(PaneSpec::default()));
            check(&model);
        }
        model.set_title(PaneId(3), "a \"title\" {".to_owned());
        check(&model);
        for id in [1, 12, 5] {
            model.remove_pane(PaneId(id));
            check(&model);
        }
    }

    #[test]
    fn only_changed_members_are_encoded_again() {
        let (mut cache, mut out, encoded) = (MemberCache::object(), Vec::new(), RefCell::new(String::new()));
        for items in [[(1, 'a'), (2, 'b'), (3, 'c')], [(2, 'x'), (3, 'c'), (4, 'd')]] {
            let to_value = |letter| {
                encoded.borrow_mut().push(letter);
                letter
            };
            out.clear();
            cache.write(&mut out, items.into_iter(), char::eq, to_value).unwrap();
        }
        assert_eq!(
            (encoded.take(), &out[..]),
            ("abcxd".to_owned(), &br#"{"2":"x","3":"c","4":"d"}"#[..])
        );
    }
}
