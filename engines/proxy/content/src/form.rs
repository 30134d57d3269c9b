//! Forms: `a=1&b=two+words`.

use crate::out::{Full, LineWriter};
use crate::redact::REDACTION_MARKER;

/// Decodes form encoding. An invalid escape is kept.
pub(crate) fn unescape(text: &[u8]) -> String {
    String::from_utf8_lossy(&qd_os::text::form_decode(text)).into_owned()
}

pub(crate) fn show(body: &[u8], out: &mut LineWriter<'_>) -> Result<(), Full> {
    for pair in body.split(|b| *b == b'&').filter(|p| !p.is_empty()) {
        let at = pair.iter().position(|b| *b == b'=').unwrap_or(pair.len());
        let name = unescape(pair.get(..at).unwrap_or_default());
        let value = match out.rules.is_key(&name) {
            true => REDACTION_MARKER.to_owned(),
            false => unescape(pair.get(at + 1..).unwrap_or_default()),
        };
        out.line(0, &format!("{name} = {value}"))?;
    }
    Ok(())
}
