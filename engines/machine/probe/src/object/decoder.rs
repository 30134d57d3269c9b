//! Turns the events and map elements of a user's object into records.

use std::collections::HashMap;

use qd_core::{Bytes, Clock, RealClock, Record, Severity, Value};

use super::{
    Assignment, KIND, ObjectFile,
    aya_log::{self, LOG_MAP, SCRATCH_MAP},
    btf::{TypeId, TypeTable},
    declared::{MapTypes, TypeError, find_type},
    value,
};

const MAX_HEX_BYTES: usize = 1024;
/// The kernel pads a perf event, so that it ends at a multiple of 8 bytes.
const MAX_PERF_PADDING: usize = 7;

/// The reason why `--type` cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecoderError {
    #[error("map `{0}` not found")]
    UnknownMap(String),
    #[error(transparent)]
    Type(#[from] TypeError),
    #[error("type `{name}` has {size} bytes, and the values of map `{map}` have {expected}")]
    Size {
        name: String,
        size: usize,
        map: String,
        expected: u32,
    },
}

pub(super) struct Decoder {
    types: TypeTable,
    maps: HashMap<String, MapTypes>,
    has_failed_log: bool,
    pub(super) notices: Vec<String>,
}

impl Decoder {
    pub(super) fn new(file: &ObjectFile, chosen: &[Assignment]) -> Result<Self, DecoderError> {
        let mut notices = Vec::new();
        let mut types = match file.btf.as_deref().map(TypeTable::parse) {
            Some(Some(types)) => types,
            Some(None) => {
                notices.push("the object's BTF is invalid, so values are shown as hex".to_owned());
                TypeTable::default()
            }
            None => TypeTable::default(),
        };
        let is_unknown = |choice: &&Assignment| !file.maps.iter().any(|map| map.name == choice.name);
        if let Some(choice) = chosen.iter().find(is_unknown) {
            return Err(DecoderError::UnknownMap(choice.name.clone()));
        }
        let mut maps = HashMap::new();
        for map in file.maps.iter().filter(|map| map.name != SCRATCH_MAP) {
            let mut found = MapTypes::find(&mut types, map);
            if let Some(choice) = chosen.iter().rfind(|choice| choice.name == map.name) {
                let id = find_type(&mut types, &choice.value)?;
                let size = types.size(id).unwrap_or_default();
                if !map.is_buffer() && size != map.value_size as usize {
                    return Err(DecoderError::Size {
                        name: choice.value.clone(),
                        size,
                        map: map.name.clone(),
                        expected: map.value_size,
                    });
                }
                found.value = Some(id);
            } else if let Some(error) = &found.error {
                notices.push(format!("map `{}` is shown as hex: {error}", map.name));
            }
            maps.insert(map.name.clone(), found);
        }
        Ok(Self {
            types,
            maps,
            has_failed_log: false,
            notices,
        })
    }

    /// Returns the record of an event of a ring buffer, or of a perf buffer if it has a CPU.
    pub(super) fn event(&mut self, map: &str, data: &[u8], cpu: Option<u32>) -> Record {
        let (event, padding) = if cpu.is_some() {
            ("perf", MAX_PERF_PADDING)
        } else {
            ("ring", 0)
        };
        let mut fields = raw_fields(map, Some(data), cpu);
        fields.push(("event", event.into()));
        if map == LOG_MAP {
            if let Some(log) = aya_log::decode(data) {
                fields.extend([
                    ("text", log.message.into()),
                    ("log_target", log.target.into()),
                    ("file", log.file.into()),
                    ("line", log.line.into()),
                ]);
                return record(log.level, fields);
            }
            if !std::mem::replace(&mut self.has_failed_log, true) {
                self.notices.push(format!(
                    "a record of `{LOG_MAP}` is shown as hex: expected the format of aya-log-common 0.1.14 to 0.2"
                ));
            }
        }
        let id = self.maps.get(map).and_then(|types| types.value);
        let text = id.and_then(|id| self.event_text(id, data, padding));
        fields.push(("text", text.into()));
        record(Severity::Info, fields)
    }

    /// Formats an event. Bytes after the end of its type follow as hex.
    fn event_text(&self, id: TypeId, data: &[u8], padding: usize) -> Option<String> {
        let text = value::format(&self.types, id, data)?;
        let rest = data.get(self.types.size(id)?..)?;
        if rest.len() <= padding {
            return Some(text);
        }
        Some(format!("{text} + 0x{}", short_hex(rest)))
    }

    /// Returns the record of a map's element, which was removed if it has no value.
    pub(super) fn element(&self, map: &str, key: &[u8], value: Option<&[u8]>, cpu: Option<u32>) -> Record {
        let types = self.maps.get(map);
        let key_text = types.and_then(|types| value::format(&self.types, types.key?, key));
        let text = types.and_then(|types| value::format(&self.types, types.value?, value?));
        let event = if value.is_some() { "entry" } else { "removed" };
        let mut fields = raw_fields(map, value, cpu);
        fields.extend([
            ("event", event.into()),
            ("key", short_hex(key).into()),
            ("key_text", key_text.into()),
            ("text", text.into()),
        ]);
        record(Severity::Info, fields)
    }
}

fn short_hex(bytes: &[u8]) -> String {
    hex::encode(&bytes[..bytes.len().min(MAX_HEX_BYTES)])
}

fn raw_fields(map: &str, data: Option<&[u8]>, cpu: Option<u32>) -> Vec<(&'static str, Value)> {
    vec![
        ("map", map.into()),
        ("data", data.map(short_hex).into()),
        ("length", data.map(|data| Bytes(data.len() as u64)).into()),
        ("cpu", cpu.into()),
    ]
}

fn record(severity: Severity, fields: Vec<(&'static str, Value)>) -> Record {
    KIND.record(RealClock::new().now().wall, severity, fields)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const PACKET: &[u8] = b"\x2b\0\0\0\xfd\xff\xe4\x01\x02\0\0\0lo\0\0\x50\0\xbb\x01";
    const PACKET_TEXT: &str = "{length: 43, delta: -3, version: 4, offset: -2, is_local: true, verdict: DROP, \
        device: \"lo\", ports: [80, 443]}";

    fn object() -> ObjectFile {
        ObjectFile::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/objects/classifier.bpf.o")).unwrap()
    }

    fn decoder(choice: &str) -> Result<Decoder, DecoderError> {
        Decoder::new(&object(), &[choice.parse().unwrap()])
    }

    fn text(record: &Record) -> Option<String> {
        record.get("text").map(ToString::to_string)
    }

    #[test]
    fn elements_and_globals_have_their_declared_types() {
        let decoder = Decoder::new(&object(), &[]).unwrap();
        let json = crate::to_json(&decoder.element("last", &[7, 0, 0, 0], Some(PACKET), None));
        assert_eq!(
            [&json["key"], &json["key_text"], &json["text"]],
            ["07000000", "7", PACKET_TEXT]
        );
        let globals = decoder.element(".bss", &[0; 4], Some(&[1, 0, 0, 0, 43, 0, 0, 0]), None);
        assert_eq!(text(&globals).unwrap(), "{seen: 1, last_length: 43}");
    }

    #[test]
    fn an_event_of_another_size_hides_no_bytes() {
        let mut decoder = decoder("packets=struct packet").unwrap();
        let longer = [PACKET, &[1, 2]].concat();
        let mut decode = |data: &[u8], cpu| text(&decoder.event("packets", data, cpu));
        assert_eq!(decode(&longer, None).unwrap(), format!("{PACKET_TEXT} + 0x0102"));
        assert_eq!(decode(&longer, Some(0)).unwrap(), PACKET_TEXT);
        assert_eq!(decode(&PACKET[..8], None), None);
    }

    #[test]
    fn a_log_message_keeps_the_raw_fields_beside_its_text() {
        let log = b"\0\0\0\x03\0app\x01\x01\0\x02\x02\x03\0app\x03\x04\0a.rs\x04\x04\0\x07\0\0\0\x05\x04\0\x01\0\0\0\
            \x14\x04\0sent";
        let mut log = log.to_vec();
        log[0] = log.len() as u8;
        let json = crate::to_json(&Decoder::new(&object(), &[]).unwrap().event(LOG_MAP, &log, None));
        assert_eq!([&json["event"], &json["text"]], ["ring", "sent"]);
        assert_eq!(json["data"], hex::encode(&log));
        assert_eq!(json["length"], log.len());
    }

    #[test]
    fn invalid_type_choices_are_named() {
        for (choice, expected) in [
            ("other=packet", "map `other` not found"),
            ("last=other", "type `other` not found in the object's BTF"),
            (
                "last=u32",
                "type `u32` has 4 bytes, and the values of map `last` have 20",
            ),
        ] {
            assert_eq!(decoder(choice).err().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn damaged_btf_gives_hex_or_bounded_text() {
        let mut file = object();
        let intact = file.btf.take().unwrap();
        for position in 0..intact.len() {
            for byte in [0, 1, 0xff] {
                let mut damaged = intact.clone();
                damaged[position] = byte;
                file.btf = Some(damaged);
                let record = Decoder::new(&file, &[])
                    .unwrap()
                    .element("last", &[0; 4], Some(PACKET), None);
                assert!(record.get("data").is_some() && text(&record).is_none_or(|text| text.len() < 1 << 14));
            }
        }
    }
}
