//! The syntax that Go requires of every certificate. webpki and x509-parser skip what they do not need or understand.

use x509_parser::{certificate::X509Certificate, extensions::X509Extension, x509::X509Version};

use super::{der::*, error::Fault, names, signature::PublicKey};

pub(super) fn check(certificate: &X509Certificate<'_>) -> Result<(), Fault> {
    let require = |is_valid: bool, part: &str| is_valid.then_some(()).ok_or_else(|| Fault::Malformed(part.to_owned()));
    let [(SEQUENCE, body), (SEQUENCE, algorithm), (BITS, _)] = members(certificate.as_raw())[..] else {
        return require(false, "encoding");
    };
    let fields = split(body);
    let ([(0xa0, [INTEGER, 1, 0..=2]), fields @ ..] | fields) = &fields[..];
    let [
        serial,
        inner_algorithm,
        issuer,
        dates,
        subject,
        (SEQUENCE, key),
        ref rest @ ..,
    ] = *fields
    else {
        return require(false, "encoding");
    };
    require(matches!(serial, (INTEGER, [0..0x80, ..])), "serial number or version")?;
    let is_same = inner_algorithm == (SEQUENCE, algorithm);
    require(is_same && is_algorithm(&inner_algorithm), "signature algorithm")?;
    require(is_name(issuer), "issuer")?;
    require(is_list(dates, SEQUENCE, is_time), "validity period")?;
    require(is_name(subject), "subject")?;
    let is_key = split(key).first().is_some_and(is_algorithm);
    require(
        is_key && PublicKey::from_spki(certificate.public_key().raw).is_some(),
        "public key",
    )?;
    let is_unique_id = |field: &&Element<'_>| matches!(field.0, 0x81 | 0x82);
    let encoded = match Vec::from_iter(rest.iter().skip_while(is_unique_id))[..] {
        [] => Vec::new(),
        [(EXTENSIONS, list)] if certificate.version() == X509Version::V3 => members(list),
        _ => return require(false, "list of extensions"),
    };
    let parsed = certificate.extensions();
    require(encoded.len() == parsed.len(), "list of extensions")?;
    for (index, (element, extension)) in encoded.into_iter().zip(parsed).enumerate() {
        let is_valid =
            matches!(sequence(element)[..], [id, (OCTETS, _)] | [id, (BOOLEAN, _), (OCTETS, _)] if is_oid(id));
        let is_repeated = parsed[..index].iter().any(|old| old.oid == extension.oid);
        let part = format!("extension {}", extension.oid);
        require(is_valid && !is_repeated && is_extension(extension), &part)?;
    }
    Ok(())
}

fn sequence((tag, contents): Element<'_>) -> Vec<Element<'_>> {
    if tag == SEQUENCE {
        split(contents)
    } else {
        vec![(INVALID, contents)]
    }
}

fn is_list<'a>(element: Element<'a>, tag: u8, is_member: impl FnMut(Element<'a>) -> bool) -> bool {
    element.0 == tag && split(element.1).into_iter().all(is_member)
}

/// Go limits each arc to 31 bits, except in policies.
fn is_oid((tag, contents): Element<'_>) -> bool {
    let mut arcs = contents.split_inclusive(|byte| *byte < 0x80);
    tag == OID && arcs.all(|arc| (arc.len(), arc[0]) < (5, 0x88))
}

fn is_int64(contents: &[u8]) -> bool {
    is_canonical((INTEGER, contents)) && contents.len() <= 8
}

fn is_algorithm(element: &Element<'_>) -> bool {
    matches!(sequence(*element)[..], [id, ref rest @ ..] if is_oid(id) && !matches!(rest, [(INVALID, _)]))
}

fn is_time((tag, text): Element<'_>) -> bool {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    matches!((tag, digits), (UTC_TIME, 10 | 12) | (GENERALIZED_TIME, 14)) && text[digits..] == *b"Z"
}

fn is_name(name: Element<'_>) -> bool {
    let is_attribute = |pair| matches!(sequence(pair)[..], [id, value, ..] if is_oid(id) && is_string(value));
    is_list(name, SEQUENCE, |set| is_list(set, SET, is_attribute))
}

fn is_string((tag, text): Element<'_>) -> bool {
    use x509_parser::asn1_rs::Tag;
    let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(byte);
    let is_reserved = |unit: &[u8]| matches!(unit, [_] | [0xd8..=0xdf, _] | [0xfd, 0xd0..=0xef] | [0xff, 0xfe | 0xff]);
    match Tag(tag.into()) {
        Tag::Utf8String => str::from_utf8(text).is_ok(),
        Tag::NumericString => text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' ')),
        Tag::PrintableString => text.iter().all(is_printable),
        Tag::Ia5String => text.is_ascii(),
        Tag::BmpString => !text.chunks(2).any(is_reserved),
        other => other == Tag::T61String,
    }
}

/// Checks the extensions that Go reads, against their definitions in RFC 5280, section 4.2.
fn is_extension(extension: &X509Extension<'_>) -> bool {
    let values = split(extension.value);
    let value = values.first().copied().unwrap_or((INVALID, &[]));
    let items = sequence(value);
    let each = |is_valid: fn(&[Element<'_>]) -> bool| items.iter().all(|item| is_valid(&sequence(*item)));
    match extension.oid.to_id_string().as_str() {
        // Subject and authority key identifiers, and authority information access
        "2.5.29.14" | "2.5.29.35" | "1.3.6.1.5.5.7.1.1" if extension.critical => false,
        "2.5.29.14" => value.0 == OCTETS,
        "2.5.29.35" => !matches!(items[..], [(INVALID, _)]),
        "1.3.6.1.5.5.7.1.1" => each(|access| matches!(*access, [id, (tag, _), ..] if is_oid(id) && tag != INVALID)),
        // Key usage, extended key usage and basic constraints
        "2.5.29.15" => value.0 == BITS,
        "2.5.29.37" => is_list(value, SEQUENCE, is_oid),
        "2.5.29.19" => items.iter().all(|item| match item {
            (INTEGER, length @ [0..0x80, ..]) => is_int64(length),
            (tag, _) => *tag == BOOLEAN,
        }),
        // Subject alternative names and name constraints
        "2.5.29.17" => is_list(value, SEQUENCE, names::is_valid_name),
        "2.5.29.30" => {
            use names::{EXCLUDED, PERMITTED};
            let trees = Vec::from_iter(items.iter().flat_map(|(_, list)| split(list)).map(sequence));
            matches!(items[..], [(PERMITTED | EXCLUDED, _)] | [(PERMITTED, _), (EXCLUDED, _)])
                && values.len() == 1
                && !trees.is_empty()
                && (trees.iter()).all(|tree| tree.first().copied().is_some_and(names::is_valid_constraint))
        }
        // CRL distribution points
        "2.5.29.31" => each(|point| match point {
            [(0xa0, name), ..] => matches!(split(name)[..], [full, ..] if is_list(full, 0xa0, |it| it.0 != INVALID)),
            _ => !matches!(point, [(INVALID, _)]),
        }),
        // Policies, their mappings and constraints, and inhibitAnyPolicy
        "2.5.29.32" => {
            let mut seen = std::collections::HashSet::new();
            (items.iter()).all(|policy| matches!(sequence(*policy)[..], [(OID, id), ..] if seen.insert(id)))
        }
        "2.5.29.33" => each(|mapping| matches!(mapping, [(OID, _), (OID, _), ..])),
        "2.5.29.36" => is_list(value, SEQUENCE, |(tag, skip)| {
            matches!(tag, 0x80 | 0x81) && is_int64(skip)
        }),
        "2.5.29.54" => value.0 == INTEGER && is_int64(value.1),
        _ => true,
    }
}
