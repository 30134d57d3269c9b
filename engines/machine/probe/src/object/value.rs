//! Formats keys, values and events by their BTF types.

use qd_probe_loader::c_string;

use super::{
    btf::{MAX_DEPTH, Member, TypeId, TypeKind, TypeTable},
    bytes::{float_text, little_endian, sign_extend},
};

/// The length from which further members and elements are left out.
const MAX_TEXT_BYTES: usize = 4096;
/// Shorter arrays of bytes are mostly IPv4 or MAC addresses, even if they happen to be printable.
const MIN_STRING_BYTES: usize = 8;

/// Returns a value as text, such as `{pid: 7, comm: "sh"}`, or `None` if the bytes do not fit the type.
pub(super) fn format(types: &TypeTable, id: TypeId, bytes: &[u8]) -> Option<String> {
    let mut writer = ValueWriter {
        types,
        text: String::new(),
    };
    writer.write(id, bytes, 0)?;
    Some(writer.text)
}

struct ValueWriter<'a> {
    types: &'a TypeTable,
    text: String,
}

impl ValueWriter<'_> {
    fn write(&mut self, id: TypeId, bytes: &[u8], depth: usize) -> Option<()> {
        let types = self.types;
        let bytes = bytes.get(..types.size(id)?).filter(|_| depth < MAX_DEPTH)?;
        let entry = types.resolve(id)?;
        match &entry.kind {
            TypeKind::Array { element, .. } => self.write_array(*element, bytes, depth)?,
            TypeKind::Struct { members, .. } | TypeKind::Section { members, .. } => {
                self.write_members(&entry.name, members, ", ", bytes, depth)?;
            }
            TypeKind::Union { members, .. } => self.write_members(&entry.name, members, " | ", bytes, depth)?,
            TypeKind::Float { .. } => self.text += &float_text(bytes)?,
            kind => self.text += &scalar(kind, little_endian(bytes)?, bytes.len() * 8)?,
        }
        Some(())
    }

    /// Starts an item of a list. Returns false, after an ellipsis, if the text is full.
    fn start_item(&mut self, index: usize, separator: &str) -> bool {
        if index > 0 {
            self.text += separator;
        }
        let is_full = self.text.len() >= MAX_TEXT_BYTES;
        if is_full {
            self.text.push('\u{2026}');
        }
        !is_full
    }

    fn write_array(&mut self, element: TypeId, bytes: &[u8], depth: usize) -> Option<()> {
        let entry = self.types.resolve(element)?;
        if matches!(entry.kind, TypeKind::Integer { size: 1, .. }) {
            self.text += &byte_array(bytes, entry.name == "char");
            return Some(());
        }
        self.text.push('[');
        for (index, item) in bytes.chunks(self.types.size(element)?.max(1)).enumerate() {
            if !self.start_item(index, ", ") {
                break;
            }
            self.write(element, item, depth + 1)?;
        }
        self.text.push(']');
        Some(())
    }

    fn write_members(
        &mut self,
        type_name: &str,
        members: &[Member],
        separator: &str,
        bytes: &[u8],
        depth: usize,
    ) -> Option<()> {
        let types = self.types;
        let members = Vec::from_iter(members.iter().filter(|member| types.size(member.id) != Some(0)));
        if let [only] = members[..]
            && is_rust_wrapper(type_name, &only.name)
        {
            return self.write_member(only, bytes, depth);
        }
        self.text.push('{');
        for (index, member) in members.into_iter().enumerate() {
            if !self.start_item(index, separator) {
                break;
            }
            let entry = types.get(member.id)?;
            let is_variable = matches!(entry.kind, TypeKind::Variable(_));
            let name = if is_variable { &entry.name } else { &member.name };
            if !name.is_empty() {
                self.text.extend([name.as_str(), ": "]);
            }
            self.write_member(member, bytes, depth)?;
        }
        self.text.push('}');
        Some(())
    }

    fn write_member(&mut self, member: &Member, bytes: &[u8], depth: usize) -> Option<()> {
        let bytes = bytes.get(member.bit_offset / 8..)?;
        if member.bits == 0 {
            return self.write(member.id, bytes, depth + 1);
        }
        let shift = member.bit_offset % 8;
        let covering = little_endian(bytes.get(..(shift + member.bits).div_ceil(8))?)?;
        let value = low_bits(covering >> shift, member.bits);
        self.text += &scalar(&self.types.resolve(member.id)?.kind, value, member.bits)?;
        Some(())
    }
}

/// Recognises a newtype, and generic wrappers such as `UnsafeCell<T>`. bpf-linker writes `<` as `_3C_`.
fn is_rust_wrapper(type_name: &str, member_name: &str) -> bool {
    member_name == "__0" || (member_name == "value" && type_name.contains("_3C_"))
}

/// Keeps the lowest 1 to 128 bits.
fn low_bits(value: u128, bits: usize) -> u128 {
    value & (u128::MAX >> (128 - bits))
}

fn scalar(kind: &TypeKind, value: u128, bits: usize) -> Option<String> {
    let number = |is_signed: bool| {
        if is_signed {
            sign_extend(value, bits).to_string()
        } else {
            value.to_string()
        }
    };
    Some(match kind {
        TypeKind::Bool if value <= 1 => (value == 1).to_string(),
        TypeKind::Bool => number(false),
        TypeKind::Integer { is_signed, .. } => number(*is_signed),
        TypeKind::Pointer(_) => format!("{value:#x}"),
        TypeKind::Enum {
            size,
            is_signed,
            variants,
        } => {
            // A negative variant is stored with 32 bits, and a narrow bit field must not match a cut variant.
            let width = (size * 8).clamp(1, 64);
            let extended = if *is_signed {
                sign_extend(value, bits).cast_unsigned()
            } else {
                value
            };
            let variant = variants
                .iter()
                .find(|variant| low_bits(variant.value.into(), width) == low_bits(extended, width));
            variant.map_or_else(|| number(*is_signed), |variant| variant.name.clone())
        }
        _ => return None,
    })
}

/// Returns a string if the array holds one, and hex otherwise. Only an array of `char` may have data after its NUL.
fn byte_array(bytes: &[u8], is_char: bool) -> String {
    let text = c_string(bytes);
    let is_printable = !text.contains(|letter: char| letter.is_control() || letter == char::REPLACEMENT_CHARACTER);
    let is_padded = bytes.iter().skip(text.len()).all(|byte| *byte == 0);
    let is_likely_text = is_char || (is_padded && bytes.len() >= MIN_STRING_BYTES);
    let is_string = is_printable && is_likely_text;
    let (shown, is_cut) = if is_string {
        let end = text.floor_char_boundary(MAX_TEXT_BYTES);
        (format!("{:?}", &text[..end]), end < text.len())
    } else {
        let end = bytes.len().min(MAX_TEXT_BYTES / 2);
        (format!("0x{}", hex::encode(&bytes[..end])), end < bytes.len())
    };
    if is_cut { shown + "\u{2026}" } else { shown }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_arrays_are_strings_only_if_nothing_is_hidden() {
        assert_eq!(byte_array(b"curl\0\0\0\0", false), "\"curl\"");
        assert_eq!(byte_array(b"sh\0stale", true), "\"sh\"");
        assert_eq!(byte_array(b"sh\0stale", false), "0x7368007374616c65");
        assert_eq!(byte_array(b"ABCD", false), "0x41424344");
        assert_eq!(byte_array(b"\x1b[0m", true), "0x1b5b306d");
    }

    #[test]
    fn cyclic_and_huge_types_end() {
        let mut types = TypeTable::default();
        let member = Member {
            name: "next".to_owned(),
            id: 0,
            bit_offset: 0,
            bits: 0,
        };
        let members = vec![member];
        let cycle = types.add("node", TypeKind::Struct { size: 1, members });
        assert_eq!(format(&types, cycle, &[0]), None);
        let element = types.add("bool", TypeKind::Bool);
        let huge = types.add(
            "",
            TypeKind::Array {
                element,
                count: 100_000,
            },
        );
        let text = format(&types, huge, &vec![1; 100_000]).unwrap();
        assert!(text.ends_with("true, \u{2026}]") && text.len() < 2 * MAX_TEXT_BYTES);
        assert_eq!(format(&types, huge, &[1]), None);
    }
}
