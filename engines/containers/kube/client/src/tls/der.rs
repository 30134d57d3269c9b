//! DER elements as pairs of a tag and contents, for slice patterns.

use x509_parser::asn1_rs::{Any, FromDer};

pub(super) type Element<'a> = (u8, &'a [u8]);

pub(super) const BOOLEAN: u8 = 1;
pub(super) const INTEGER: u8 = 2;
pub(super) const BITS: u8 = 3;
pub(super) const OCTETS: u8 = 4;
pub(super) const NULL: u8 = 5;
pub(super) const OID: u8 = 6;
pub(super) const UTC_TIME: u8 = 0x17;
pub(super) const GENERALIZED_TIME: u8 = 0x18;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// The field `[3]` of a certificate.
pub(super) const EXTENSIONS: u8 = 0xa3;
/// A tag that no valid element has.
pub(super) const INVALID: u8 = 0x1f;

/// Splits consecutive elements. From the first that is not strict DER, the rest is one element tagged [`INVALID`].
pub(super) fn split(mut bytes: &[u8]) -> Vec<Element<'_>> {
    let mut all = Vec::new();
    while let [tag, ..] = *bytes {
        let next = Any::from_der(bytes).ok().map(|(rest, any)| ((tag, any.data), rest));
        let next = next.filter(|&(element, _)| is_canonical(element) && bytes.starts_with(&join(&[element])));
        let (element, rest) = next.unwrap_or(((INVALID, bytes), &[]));
        all.push(element);
        bytes = rest;
    }
    all
}

pub(super) fn is_canonical((tag, contents): Element<'_>) -> bool {
    match (tag, contents) {
        (BOOLEAN, [0 | 0xff]) | (BITS, [0]) => true,
        (BITS, [unused @ 0..8, .., last]) => last.trailing_zeros() >= u32::from(*unused),
        (OID, [.., 0..0x80]) => contents.split_inclusive(|byte| *byte < 0x80).all(|arc| arc[0] != 0x80),
        (BOOLEAN | BITS | OID, _) | (INTEGER, [] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..]) => false,
        _ => tag & INVALID != INVALID,
    }
}

/// Returns the members of the sequence that `bytes` starts with, or one [`INVALID`] element.
pub(super) fn members(bytes: &[u8]) -> Vec<Element<'_>> {
    match split(bytes)[..] {
        [(SEQUENCE, contents), ..] => split(contents),
        _ => vec![(INVALID, bytes)],
    }
}

pub(super) fn encode(tag: u8, contents: &[u8]) -> Vec<u8> {
    let length = &contents.len().to_be_bytes()[contents.len().leading_zeros() as usize / 8..];
    match contents.len() {
        short @ 0..0x80 => [&[tag, short as u8], contents].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, contents].concat(),
    }
}

pub(super) fn join(elements: &[Element<'_>]) -> Vec<u8> {
    Vec::from_iter(elements.iter().map(|(tag, contents)| encode(*tag, contents))).concat()
}
