//! The protobuf wire format.

/// A field's value, whose meaning depends on the schema.
#[derive(Debug, Clone, Copy)]
pub(super) enum Raw<'a> {
    Number(i64),
    Bytes(&'a [u8]),
}

fn varint(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Removes a field from `input`, and returns its number and value.
pub(super) fn next_field<'a>(input: &mut &'a [u8]) -> Option<(u64, Raw<'a>)> {
    let tag = varint(input).filter(|tag| tag >> 3 != 0)?;
    let length = match tag & 7 {
        0 => return Some((tag >> 3, Raw::Number(varint(input)?.cast_signed()))),
        1 => 8,
        2 => usize::try_from(varint(input)?).ok()?,
        5 => 4,
        _ => return None,
    };
    Some((tag >> 3, Raw::Bytes(input.split_off(..length)?)))
}

/// Returns all fields of a message, or `None` if it is malformed.
pub(super) fn fields(mut input: &[u8]) -> Option<Vec<(u64, Raw<'_>)>> {
    std::iter::from_fn(|| (!input.is_empty()).then(|| next_field(&mut input))).collect()
}

pub(super) fn bytes<'a>(fields: &[(u64, Raw<'a>)], wanted: u64) -> Option<&'a [u8]> {
    fields.iter().find_map(|field| match *field {
        (number, Raw::Bytes(bytes)) if number == wanted => Some(bytes),
        _ => None,
    })
}

pub(super) fn text<'a>(fields: &[(u64, Raw<'a>)], wanted: u64) -> Option<&'a str> {
    std::str::from_utf8(bytes(fields, wanted)?).ok()
}

/// Returns a numeric field, which is 0 if it is absent.
pub(super) fn number(fields: &[(u64, Raw<'_>)], wanted: u64) -> i64 {
    match fields.iter().find(|(number, _)| *number == wanted) {
        Some((_, Raw::Number(value))) => *value,
        _ => 0,
    }
}
