//! Decodes the records of aya-log.
//!
//! A record is a list of fields, each with a tag of one byte, a length of two, and a value. Six fields of a header come
//! before the arguments, which include the literal parts of the message. The versions of aya-log-common differ:
//!
//! | version | buffer | prefix | first tag | count of arguments |
//! | --- | --- | --- | --- | --- |
//! | 0.1.14, 0.1.15 | perf | none | 1 | 8 bytes |
//! | 0.2 | ring | the record's length, 2 bytes | 0 | 4 bytes |

use std::net::{Ipv4Addr, Ipv6Addr};

use qd_core::Severity;

use super::bytes::{float_text, little_endian, sign_extend};

/// The buffer that the records are written to.
pub(super) const LOG_MAP: &str = "AYA_LOGS";
/// The array in which versions before 0.2 assemble a record.
pub(super) const SCRATCH_MAP: &str = "AYA_LOG_BUF";

const LEVELS: [Severity; 5] = [
    Severity::Error,
    Severity::Warn,
    Severity::Info,
    Severity::Debug,
    Severity::Trace,
];

/// A decoded call of a macro such as `info!`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogRecord {
    pub(super) level: Severity,
    pub(super) target: String,
    pub(super) file: String,
    pub(super) line: u32,
    pub(super) message: String,
}

/// The format of the next argument, as in `{:x}`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hint {
    Default,
    LowerHex,
    UpperHex,
    Ip,
    LowerMac,
    UpperMac,
    Pointer,
}

impl Hint {
    fn from_value(value: &[u8]) -> Option<Self> {
        Some(match value {
            [1] => Self::Default,
            [2] => Self::LowerHex,
            [3] => Self::UpperHex,
            [4] => Self::Ip,
            [5] => Self::LowerMac,
            [6] => Self::UpperMac,
            [7] => Self::Pointer,
            _ => return None,
        })
    }
}

#[derive(Clone, Copy)]
enum ArgumentKind {
    Hint,
    Signed,
    Unsigned,
    Float,
    /// Bytes that the hint shows as an address or as hex.
    Bytes,
    /// An IP address, which needs no hint.
    Address,
    /// An IPv6 address as `[u16; 8]`.
    Segments,
    Text,
}

impl ArgumentKind {
    /// Returns the meaning of a tag in 0.1.15 and later.
    fn from_tag(tag: u8) -> Option<Self> {
        Some(match tag {
            0 => Self::Hint,
            1..=5 => Self::Signed,
            6..=10 | 21 => Self::Unsigned,
            11 | 12 => Self::Float,
            13..=15 => Self::Address,
            16 | 17 | 19 => Self::Bytes,
            18 => Self::Segments,
            20 => Self::Text,
            _ => return None,
        })
    }

    /// Returns the meaning of a tag in 0.1.14, which lacks the three tags from 13.
    fn from_old_tag(tag: u8) -> Option<Self> {
        Self::from_tag(if tag < 13 { tag } else { tag.checked_add(3)? })
    }
}

/// Returns `None` for a record that is damaged or of an unknown version.
pub(super) fn decode(event: &[u8]) -> Option<LogRecord> {
    let with_prefix = || {
        let length = u16::from_le_bytes(*event.first_chunk()?);
        decode_fields(event.get(2..length.into())?, 0)
    };
    with_prefix().or_else(|| decode_fields(event, 1))
}

fn decode_fields(mut bytes: &[u8], first_tag: u8) -> Option<LogRecord> {
    let mut header = [&[][..]; 6];
    for (field, expected) in header.iter_mut().zip(first_tag..) {
        *field = take_field(&mut bytes).filter(|(tag, _)| *tag == expected)?.1;
    }
    let [target, level, _module, file, line, count] = header;
    let arguments = (0..little_endian(count)?).map(|_| take_field(&mut bytes));
    let arguments: Vec<_> = arguments.collect::<Option<_>>()?;
    // Records do not name their version. Text has the tag 20 since 0.1.15 and 17 before, where it is now an array that
    // is invalid without a hint. So a message with any text fits only one of the two.
    let message =
        message(&arguments, ArgumentKind::from_tag).or_else(|| message(&arguments, ArgumentKind::from_old_tag))?;
    Some(LogRecord {
        level: *LEVELS.get(usize::from(level.first()?.checked_sub(1)?))?,
        target: String::from_utf8_lossy(target).into_owned(),
        file: String::from_utf8_lossy(file).into_owned(),
        line: u32::from_le_bytes(line.try_into().ok()?),
        message,
    })
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&[tag, low, high], rest) = bytes.split_first_chunk::<3>()?;
    let (value, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
    *bytes = rest;
    Some((tag, value))
}

fn message(arguments: &[(u8, &[u8])], kind_of: fn(u8) -> Option<ArgumentKind>) -> Option<String> {
    let mut message = String::new();
    let mut hint = Hint::Default;
    for &(tag, value) in arguments {
        match kind_of(tag)? {
            ArgumentKind::Hint => hint = Hint::from_value(value)?,
            kind => message += &format_argument(kind, std::mem::replace(&mut hint, Hint::Default), value)?,
        }
    }
    Some(message)
}

fn format_argument(kind: ArgumentKind, hint: Hint, value: &[u8]) -> Option<String> {
    use ArgumentKind::{Address, Bytes, Float, Segments, Signed, Text, Unsigned};
    let mac = || (value.len() == 6).then(|| Vec::from_iter(value.chunks(1).map(hex::encode)).join(":"));
    Some(match (kind, hint) {
        (Text, _) => String::from_utf8_lossy(value).into_owned(),
        (Signed, Hint::Default) => sign_extend(little_endian(value)?, value.len() * 8).to_string(),
        (Unsigned, Hint::Default) => little_endian(value)?.to_string(),
        (Signed | Unsigned, Hint::LowerHex) => format!("{:x}", little_endian(value)?),
        (Signed | Unsigned, Hint::UpperHex) => format!("{:X}", little_endian(value)?),
        (Unsigned, Hint::Pointer) => format!("{:#x}", little_endian(value)?),
        (Unsigned, Hint::Ip) => Ipv4Addr::from(u32::from_le_bytes(value.try_into().ok()?)).to_string(),
        (Float, Hint::Default) => float_text(value)?,
        (Address, Hint::Default | Hint::Ip) | (Bytes, Hint::Ip) => match <[u8; 4]>::try_from(value) {
            Ok(octets) => Ipv4Addr::from(octets).to_string(),
            Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(value).ok()?).to_string(),
        },
        (Segments, Hint::Ip) => Ipv6Addr::from(bytemuck::try_pod_read_unaligned::<[u16; 8]>(value).ok()?).to_string(),
        (Bytes | Address, Hint::LowerHex) => hex::encode(value),
        (Bytes | Address, Hint::UpperHex) => hex::encode_upper(value),
        (Bytes, Hint::LowerMac) => mac()?,
        (Bytes, Hint::UpperMac) => mac()?.to_uppercase(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Field<'a> = (u8, &'a [u8]);

    fn encode(first_tag: u8, count: &[u8], arguments: &[Field<'_>]) -> Vec<u8> {
        let header: [&[u8]; 6] = [b"app", &[2], b"app::net", b"src/main.rs", &[42, 0, 0, 0], count];
        let fields = (first_tag..).zip(header).chain(arguments.iter().copied());
        fields
            .flat_map(|(tag, value)| [&[tag][..], &(value.len() as u16).to_le_bytes(), value].concat())
            .collect()
    }

    /// Returns a record with the padding of a perf event.
    fn perf_record(arguments: &[Field<'_>]) -> Vec<u8> {
        [
            encode(1, &(arguments.len() as u64).to_le_bytes(), arguments),
            vec![9; 3],
        ]
        .concat()
    }

    /// Returns a record in a larger reservation.
    fn ring_record(arguments: &[Field<'_>]) -> Vec<u8> {
        let fields = encode(0, &(arguments.len() as u32).to_le_bytes(), arguments);
        [(fields.len() as u16 + 2).to_le_bytes().to_vec(), fields, vec![9; 30]].concat()
    }

    #[test]
    fn all_versions_give_the_same_record() {
        let expected = Some(LogRecord {
            level: Severity::Warn,
            target: "app".to_owned(),
            file: "src/main.rs".to_owned(),
            line: 42,
            message: "sixteen bytes of 80".to_owned(),
        });
        let arguments =
            |text: u8| -> [Field<'static>; 4] { [(text, b"sixteen bytes of"), (text, b" "), (0, &[1]), (7, &[80, 0])] };
        assert_eq!(decode(&ring_record(&arguments(20))), expected);
        assert_eq!(decode(&perf_record(&arguments(20))), expected);
        assert_eq!(decode(&perf_record(&arguments(17))), expected);
    }

    #[test]
    fn arguments_follow_their_hints() {
        let segments = [1, 0x20, 0xb8, 0x0d, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0];
        let cases: [(u8, Field<'_>, &str); 10] = [
            (1, (2, &[0xfb, 0xff]), "-5"),
            (2, (1, &[0xff]), "ff"),
            (3, (8, &[0xab, 0, 0, 0]), "AB"),
            (4, (8, &[1, 0, 0, 127]), "127.0.0.1"),
            (1, (13, &[10, 0, 0, 1]), "10.0.0.1"),
            (4, (18, &segments), "2001:db8::1"),
            (6, (16, &[2, 0, 0, 0, 0, 0xab]), "02:00:00:00:00:AB"),
            (2, (19, &[1, 2, 0xff]), "0102ff"),
            (1, (11, &[0, 0, 0xc0, 0x3f]), "1.5"),
            (7, (21, &[0, 1, 0, 0, 0, 0, 0, 0]), "0x100"),
        ];
        for (hint, argument, expected) in cases {
            let record = decode(&ring_record(&[(0, &[hint]), argument])).unwrap();
            assert_eq!(record.message, expected);
        }
    }

    #[test]
    fn a_truncated_record_or_an_unknown_tag_is_not_decoded() {
        let record = perf_record(&[(20, b"some text")]);
        assert_eq!(decode(&record[..record.len() - 4]), None);
        assert_eq!(decode(&ring_record(&[(99, b"x")])), None);
    }

    proptest! {
        #[test]
        fn arbitrary_arguments_keep_the_header(
            hint in 0..9u8,
            tag in 0..24u8,
            value in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            let record = decode(&ring_record(&[(0, &[hint]), (tag, &value)]));
            prop_assert!(record.is_none_or(|record| record.line == 42));
        }
    }
}
