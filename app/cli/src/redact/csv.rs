//! Redacts CSV cell by cell. In a whole line, a secret would take the following commas and cells with it.

use std::borrow::Cow;

use qd_redact::Redactor;

/// Returns the cells, each with the comma or line feed that ends it.
fn cells(csv: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = csv;
    std::iter::from_fn(move || {
        let mut is_quoted = false;
        let separator = rest.iter().position(|byte| {
            is_quoted ^= *byte == b'"';
            !is_quoted && matches!(byte, b',' | b'\n')
        });
        let cell;
        (cell, rest) = rest.split_at(separator.map_or(rest.len(), |at| at + 1));
        Some(cell).filter(|cell| !cell.is_empty())
    })
}

/// Returns the length of the complete records at the start.
pub(super) fn complete_len(csv: &[u8]) -> usize {
    let mut is_quoted = false;
    let ends_record = |(_, byte): &(usize, &u8)| {
        is_quoted ^= **byte == b'"';
        !is_quoted && **byte == b'\n'
    };
    let ends = csv.iter().enumerate().filter(ends_record);
    ends.fold(0, |_, (at, _)| at + 1)
}

pub(super) fn redact(csv: &[u8], redactor: &Redactor) -> Vec<u8> {
    let mut out = Vec::with_capacity(csv.len());
    for cell in cells(csv) {
        let text = String::from_utf8_lossy(cell);
        let (content, separator) = text.split_at(text.trim_end_matches([',', '\r', '\n']).len());
        let quoted = content.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let value = quoted.map_or(Cow::Borrowed(content), |inner| inner.replace("\"\"", "\"").into());
        let secrets = redactor.by_line(value.as_bytes());
        let Some(redacted) = secrets.redact(0..value.len()) else {
            out.extend_from_slice(cell);
            continue;
        };
        let mut redacted = String::from_utf8_lossy(&redacted).into_owned();
        if quoted.is_some() {
            redacted = format!("\"{}\"", redacted.replace('"', "\"\""));
        }
        out.extend((redacted + separator).bytes());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_ends_with_its_cell() {
        let csv = "password=plum4711,200,\"a,\n\"\"token\"\": \"\"pear0815\"\"\"\r\nCookie: a=b,,7\r\n";
        assert_eq!(
            String::from_utf8(redact(csv.as_bytes(), &Redactor::default())).unwrap(),
            "password=[redacted],200,\"a,\n\"\"token\"\": \"\"[redacted]\"\"\"\r\nCookie: [redacted],,7\r\n"
        );
    }

    #[test]
    fn a_redacted_cell_stays_as_it_is() {
        let csv = b"\"a,token=[redacted],200\",1\r\n";
        assert_eq!(redact(csv, &Redactor::default()), csv);
    }

    #[test]
    fn a_line_feed_in_quotes_ends_no_record() {
        assert_eq!(complete_len(b"a,b\r\nc,\"d\n"), 5);
    }
}
