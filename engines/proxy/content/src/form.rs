//! Forms: `a=1&b=two+words`.

use encoding_rs::Encoding;

use crate::out::{Full, LineWriter};
use crate::redact::REDACTION_MARKER;

/// Decodes form encoding. An invalid escape is kept.
pub(crate) fn unescape(text: &[u8], charset: &'static Encoding) -> String {
    let bytes = qd_os::text::form_decode(text);
    // The URL standard encodes the form of a UTF-16 page as UTF-8.
    let (text, _) = charset.output_encoding().decode_without_bom_handling(&bytes);
    text.into_owned()
}

/// Returns the decoded names and values.
pub(crate) fn fields(body: &[u8], charset: &'static Encoding) -> impl Iterator<Item = (String, String)> {
    let pairs = body.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    pairs.map(move |pair| {
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        let mut next_part = || unescape(parts.next().unwrap_or_default(), charset);
        (next_part(), next_part())
    })
}

pub(crate) fn show(body: &[u8], charset: &'static Encoding, out: &mut LineWriter<'_>) -> Result<(), Full> {
    for (name, value) in fields(body, charset) {
        let value = if out.rules.is_key(&name) {
            REDACTION_MARKER
        } else {
            &value
        };
        out.line(0, &format!("{name} = {value}"))?;
    }
    Ok(())
}
