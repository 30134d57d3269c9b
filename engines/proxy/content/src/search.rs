//! The text of a body that filters search.

use std::fmt::Write;

use crate::{Body, Kind, Limits, Rules, decode, form, show, text};

/// A filter decodes every stored body, so the work must stay in proportion to what a client has sent. JSON and HTML
/// rarely shrink to less than a twentieth.
const MAX_EXPANSION: usize = 32;
/// The number of decoded bytes that are searched however well they were compressed.
const MIN_SEARCHED_BYTES: usize = 64 << 10;

/// Returns a body without its content encoding, decoded by its charset. Secrets are not redacted.
///
/// A form's fields and compressed gRPC messages are encoded once more. They follow in the form in which they are shown.
pub fn searched_text(body: &Body<'_>) -> String {
    let limit = (body.bytes.len().saturating_mul(MAX_EXPANSION)).clamp(MIN_SEARCHED_BYTES, Limits::default().decoded);
    let bytes = decode(body.bytes, body.content_encoding, limit).bytes;
    let mut searched = text::decoded(&bytes, body.content_type).into_owned();
    match Kind::of_type(body.content_type) {
        Some(Kind::Form) => {
            for (name, value) in form::fields(&bytes, text::charset(body.content_type)) {
                let _infallible = write!(searched, "\n{name} = {value}");
            }
        }
        Some(Kind::Grpc) if !matches!(body.grpc_encoding, "" | "identity") => {
            let limits = Limits {
                decoded: limit,
                line: limit,
                ..Limits::default()
            };
            let shown = show(body, None, &Rules::none(), limits).lines.join("\n");
            searched.push_str(&shown[..shown.floor_char_boundary(limit)]);
        }
        _ => {}
    }
    searched
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    fn searched(bytes: &[u8], content_type: &str, content_encoding: &str) -> String {
        searched_text(&Body {
            bytes,
            content_type,
            content_encoding,
            grpc_encoding: "gzip",
        })
    }

    #[test]
    fn the_content_encoding_and_the_charset_are_removed() {
        let latin = gzip(b"M\xfcller");
        assert_eq!(searched(&latin, "text/plain; charset=ISO-8859-1", "gzip"), "Müller");
        assert_eq!(searched(b"\xff\xfeo\0k\0", "application/json", ""), "ok");
    }

    #[test]
    fn a_form_is_searched_as_sent_and_as_shown() {
        let form = "application/x-www-form-urlencoded";
        let text = searched(b"name=J%C3%B6rg+M&empty", form, "");
        assert_eq!(text, "name=J%C3%B6rg+M&empty\nname = Jörg M\nempty = ");
        let text = searched(b"name=J%F6rg", &format!("{form}; charset=windows-1252"), "");
        assert!(text.ends_with("name = Jörg"), "{text}");
    }

    #[test]
    fn a_compressed_grpc_message_is_searched() {
        let message = gzip(b"\x0a\x14OutOfStockOutOfStock");
        let frame = [&[1, 0, 0, 0, message.len() as u8], &message[..]].concat();
        assert!(searched(&frame, "application/grpc", "").contains("OutOfStockOutOfStock"));
    }

    #[test]
    fn only_compressed_text_is_limited() {
        let long = vec![b'a'; 200_000];
        assert_eq!(searched(&long, "text/plain", "").len(), long.len());
        let bomb = gzip(&gzip(&long));
        assert_eq!(searched(&bomb, "text/plain", "gzip, gzip").len(), MIN_SEARCHED_BYTES);
    }
}
