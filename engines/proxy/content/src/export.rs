//! Redacts a body for export, keeping it valid in its own format.

use std::io::Read as _;

use crate::{
    Body, Kind, REDACTION_MARKER, Rules, StopReason, decode, form, msgpack, multipart, proto, text,
    view::MAX_PARTS_DEPTH,
};

/// Maximum number of bytes that one body is decompressed to, over all its layers and parts.
const MAX_DECODED: usize = 16 << 20;
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b, 8];

/// A body without its secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedactedBody {
    /// The new body, without content encoding. `None` if the original can be exported as it is.
    pub bytes: Option<Vec<u8>>,
    /// The number of secrets, and of parts that were removed because they could not be inspected.
    pub count: u64,
}

/// Redacts a body of any type.
#[must_use]
pub fn redact_body(body: &Body<'_>, rules: &Rules) -> RedactedBody {
    let mut pass = Pass {
        rules,
        grpc_encoding: body.grpc_encoding,
        capacity: MAX_DECODED,
        count: 0,
    };
    let bytes = pass.encoded(body.bytes, body.content_encoding, body.content_type, 0);
    RedactedBody {
        bytes,
        count: pass.count,
    }
}

struct Pass<'a> {
    rules: &'a Rules,
    grpc_encoding: &'a str,
    /// Bytes that may still be decompressed.
    capacity: usize,
    count: u64,
}

impl Pass<'_> {
    fn remove(&mut self) -> Vec<u8> {
        self.count += 1;
        REDACTION_MARKER.into()
    }

    /// Returns the decoded and redacted bytes, or `None` if they were inspected whole and hold no secret.
    fn encoded(&mut self, bytes: &[u8], encoding: &str, content_type: &str, depth: usize) -> Option<Vec<u8>> {
        let mut decoded = decode(bytes, encoding, self.capacity);
        if !encoding.is_empty() {
            self.capacity = self.capacity.saturating_sub(decoded.bytes.len());
        }
        if matches!(decoded.stopped, Some(StopReason::Unknown(_)))
            || decoded.stopped.is_some() && decoded.bytes.is_empty()
        {
            // A browser's HAR file keeps the header but has the decoded body.
            if std::str::from_utf8(bytes).is_err() {
                return Some(self.remove());
            }
            decoded = decode(bytes, "", 0);
        }
        let mut redacted = self.plain(&decoded.bytes, content_type, depth);
        if decoded.stopped == Some(StopReason::Limit) {
            redacted.extend(self.remove());
        }
        (redacted != decoded.bytes).then_some(redacted)
    }

    fn plain(&mut self, bytes: &[u8], content_type: &str, depth: usize) -> Vec<u8> {
        if depth > MAX_PARTS_DEPTH {
            return self.remove();
        }
        if bytes.starts_with(GZIP_MAGIC) {
            return self
                .encoded(bytes, "gzip", "", depth + 1)
                .map_or_else(|| bytes.to_vec(), |inner| gzip(&inner));
        }
        let (kind, mut masked) = (Kind::of_type(content_type), bytes.to_vec());
        let spans = match kind {
            Some(Kind::Multipart) if let Some(boundary) = multipart::boundary(content_type) => {
                return self.multipart(bytes, &boundary, depth);
            }
            _ if let Some(redacted) = self.grpc(bytes, content_type, depth) => return redacted,
            Some(Kind::Msgpack) => msgpack::secrets(bytes, self.rules),
            Some(Kind::Protobuf) => proto::secrets(bytes, self.rules, 0),
            _ if let Some(redacted) = self.utf16(bytes, content_type) => return redacted,
            None if bytes.contains(&0) => self.rules.find(bytes),
            _ => return self.text(bytes, kind),
        };
        // Binary formats store lengths, so each secret keeps its own.
        self.count += spans.len() as u64;
        spans.into_iter().for_each(|span| masked[span].fill(b'*'));
        masked
    }

    fn text(&mut self, bytes: &[u8], kind: Option<Kind>) -> Vec<u8> {
        let redact = |bytes: &[u8]| qd_redact::replace(bytes, &self.rules.find(bytes));
        let field = |pair: &[u8]| match pair.iter().position(|b| *b == b'=') {
            Some(at) if at + 1 < pair.len() && self.rules.is_key(&form::unescape(&pair[..at], encoding_rs::UTF_8)) => {
                [&pair[..=at], REDACTION_MARKER.as_bytes()].concat()
            }
            _ => pair.to_vec(),
        };
        // `curl -d` labels everything as a form, so JSON is recognised by its content.
        let redacted = self.rules.json(bytes).unwrap_or_else(|| match kind {
            Some(Kind::Form) if !bytes.starts_with(b"<") => {
                let query = redact(&[b"?", bytes].concat());
                query
                    .strip_prefix(b"?")
                    .unwrap_or(&query)
                    .split(|b| *b == b'&')
                    .map(field)
                    .collect::<Vec<_>>()
                    .join(&b'&')
            }
            _ => redact(bytes),
        });
        self.count += qd_redact::count_markers(&redacted);
        redacted
    }

    fn utf16(&mut self, bytes: &[u8], content_type: &str) -> Option<Vec<u8>> {
        let encoding =
            encoding_rs::Encoding::for_bom(bytes).map_or_else(|| text::charset(content_type), |(found, _)| found);
        let unit = match encoding.name() {
            "UTF-16LE" => u16::to_le_bytes,
            "UTF-16BE" => u16::to_be_bytes,
            _ => return None,
        };
        let decoded = encoding.decode_without_bom_handling(bytes).0;
        let redacted = self.text(decoded.as_bytes(), None);
        if redacted == decoded.as_bytes() {
            return Some(bytes.to_vec());
        }
        Some(
            String::from_utf8_lossy(&redacted)
                .encode_utf16()
                .flat_map(unit)
                .collect(),
        )
    }

    fn multipart(&mut self, bytes: &[u8], boundary: &str, depth: usize) -> Vec<u8> {
        let delimiter = format!("--{boundary}");
        let (mut parts, mut start) = (Vec::new(), 0);
        let delimiters = memchr::memmem::find_iter(bytes, &delimiter).filter(|at| *at == 0 || bytes[at - 1] == b'\n');
        for end in delimiters.chain([bytes.len()]) {
            parts.push(self.part(&bytes[start..end], depth));
            start = end + delimiter.len();
        }
        parts.join(delimiter.as_bytes())
    }

    /// Redacts everything between two delimiters.
    fn part(&mut self, bytes: &[u8], depth: usize) -> Vec<u8> {
        let end_of = |gap: &str| Some(memchr::memmem::find(bytes, gap.as_bytes())? + gap.len());
        let Some(head_end) = ["\n\r\n", "\n\n"].into_iter().filter_map(end_of).min() else {
            return self.text(bytes, None);
        };
        let (head, rest) = bytes.split_at(head_end);
        let content = rest
            .strip_suffix(b"\r\n")
            .or_else(|| rest.strip_suffix(b"\n"))
            .unwrap_or(rest);
        let lines = String::from_utf8_lossy(head);
        let header = |name: &str| {
            let mut fields = lines.lines().filter_map(|line| line.split_once(':'));
            fields
                .find(|(key, _)| key.eq_ignore_ascii_case(name))
                .map_or("", |(_, value)| value.trim())
        };
        let is_secret =
            multipart::parameter(header("content-disposition"), "name").is_some_and(|name| self.rules.is_key(&name));
        let redacted = if is_secret {
            self.remove()
        } else {
            self.plain(content, header("content-type"), depth + 1)
        };
        [&self.text(head, None), &redacted, &rest[content.len()..]].concat()
    }

    /// Redacts the frames of gRPC. A changed message is written uncompressed.
    fn grpc(&mut self, mut rest: &[u8], content_type: &str, depth: usize) -> Option<Vec<u8>> {
        if !content_type.starts_with("application/grpc") || rest.first()? & 0x7e != 0 {
            return None;
        }
        let mut out = Vec::with_capacity(rest.len());
        while let Some((&[flags, a, b, c, d], after)) = rest.split_first_chunk() {
            let (message, later) = after.split_at(after.len().min(u32::from_be_bytes([a, b, c, d]) as usize));
            let encoding = if flags & 1 == 1 { self.grpc_encoding } else { "" };
            let is_text = flags & 0x80 != 0 || content_type.contains("+json");
            let inner_type = if is_text { "text/plain" } else { "application/protobuf" };
            match self.encoded(message, encoding, inner_type, depth + 1) {
                Some(new) => out.extend(
                    [flags & !1]
                        .into_iter()
                        .chain((new.len() as u32).to_be_bytes())
                        .chain(new),
                ),
                None => out.extend_from_slice(&rest[..rest.len() - later.len()]),
            }
            rest = later;
        }
        out.extend_from_slice(rest);
        Some(out)
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    // Reading from memory cannot fail.
    let _ = flate2::read::GzEncoder::new(bytes, flate2::Compression::fast()).read_to_end(&mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redact(bytes: &[u8], content_type: &str, content_encoding: &str) -> RedactedBody {
        redact_body(
            &Body {
                bytes,
                content_type,
                content_encoding,
                grpc_encoding: "gzip",
            },
            &Rules::default(),
        )
    }

    #[test]
    fn each_format_stays_valid_and_loses_only_its_secret() {
        for (content_type, template) in [
            (
                "application/json",
                r#"{"user": "kim", "tokens": ["@"], "max_tokens": 10}"#,
            ),
            ("application/json", r#"{"inner":"{\"password\":\"@\"}"}"#),
            ("application/json", r#"{"password":"@"#),
            ("application/x-www-form-urlencoded", "user%5Bpassword%5D=@&n=1"),
            ("application/x-www-form-urlencoded", r#"{"password":"@"}"#),
            ("text/xml", "<a><wsse:Password Type=\"t\">@</wsse:Password></a>"),
            (
                "multipart/form-data; boundary=b",
                "--b\r\nContent-Disposition: form-data; name=\"pass\"\r\n\r\n@\r\n--b\r\n\r\nkim\r\n--b--\r\n",
            ),
        ] {
            let body = template.replace('@', "plum").into_bytes();
            let expected = RedactedBody {
                bytes: Some(template.replace('@', REDACTION_MARKER).into()),
                count: 1,
            };
            assert_eq!(redact(&body, content_type, ""), expected, "{template}");
            assert_eq!(redact(&gzip(&body), content_type, "gzip"), expected, "{template}");
        }
    }

    #[test]
    fn binary_formats_keep_their_lengths() {
        let redacted = |bytes: &[u8], content_type| redact(bytes, content_type, "").bytes.unwrap();
        assert_eq!(
            redacted(b"\x82\xa5token\x91\xa2ab\xa1n\xa1x", "application/msgpack"),
            b"\x82\xa5token\x91\xa2**\xa1n\xa1x"
        );
        let message = gzip(b"\x0a\x08token=ab\x28\x31");
        let frame = [&[1, 0, 0, 0, message.len() as u8], &message[..]].concat();
        assert_eq!(
            redacted(&frame, "application/grpc"),
            b"\0\0\0\0\x0c\x0a\x08token=**\x28\x31"
        );
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        assert_eq!(
            redacted(&utf16("\u{feff}token=ab"), ""),
            utf16("\u{feff}token=[redacted]")
        );
    }

    #[test]
    fn a_clean_body_is_kept_and_an_unreadable_one_is_removed() {
        assert_eq!(
            redact(&gzip(b"hello"), "text/plain", "gzip"),
            RedactedBody { bytes: None, count: 0 }
        );
        assert_eq!(
            redact(b"\xff\x06sNaPpY", "", "snappy").bytes,
            Some(REDACTION_MARKER.into())
        );
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        for (opener, content_type) in [
            (&b"["[..], "application/json"),
            (b"\x91", "application/msgpack"),
            (b"<script></script><a>", "text/html"),
        ] {
            let bytes = opener.repeat(50_000);
            assert_eq!(redact(&bytes, content_type, "").bytes, None);
            let (body, limits) = (
                Body {
                    bytes: &bytes,
                    content_type,
                    ..Body::default()
                },
                crate::Limits::default(),
            );
            assert!((1..=limits.lines).contains(&crate::show(&body, None, &Rules::default(), limits).lines.len()));
        }
    }
}
