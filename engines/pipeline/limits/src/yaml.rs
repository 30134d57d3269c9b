//! Measures YAML with its aliases expanded, without building the value.

use std::{cell::Cell, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use vrl::value::Value;

use crate::{LimitError, check_size};

const SUBJECT: &str = "the expanded YAML";

pub(crate) fn check_aliases(text: &[u8]) -> Result<(), LimitError> {
    let bytes = Cell::new(0);
    if text.contains(&b'&') && text.contains(&b'*') {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        // `parse_yaml` reports syntax errors itself.
        let _ = SizeCounter(&bytes).deserialize(serde_yaml_ng::Deserializer::from_slice(text));
    }
    check_size(SUBJECT, bytes.get())
}

#[derive(Clone, Copy)]
struct SizeCounter<'a>(&'a Cell<usize>);

impl SizeCounter<'_> {
    fn add<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.0.set(self.0.get() + bytes);
        check_size(SUBJECT, self.0.get()).map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for SizeCounter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.add(size_of::<Value>())?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for SizeCounter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.add(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(key) = entries.next_key::<String>()? {
            self.add(size_of::<String>() + key.len())?;
            entries.next_value_seed(self)?;
        }
        Ok(())
    }
}
