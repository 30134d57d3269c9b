//! Text forms of keys and values, and detection of a value's format.

use qd_core::Timestamp;
use qd_os::text::escape_line;
use qd_proxy_content::{Body, Kind, Limits, Rules, View, show};

use crate::kubernetes::{self, MAGIC as KUBERNETES_MAGIC};

const RENDER_LIMITS: Limits = Limits {
    decoded: 4 << 20,
    lines: 20_000,
    line: 2_000,
};
const DETECTION_LIMITS: Limits = Limits {
    decoded: 64 << 10,
    lines: 200,
    line: 200,
};
pub(super) const FORMATS: [Kind; 6] = [
    Kind::Json,
    Kind::Protobuf,
    Kind::Msgpack,
    Kind::Markup,
    Kind::Text,
    Kind::Hex,
];

/// Returns a key for display. One with control characters or invalid UTF-8 is escaped, and [`parse_key`] restores it.
pub(crate) fn key_text(key: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(key) else {
        return escape_bytes(key);
    };
    if escape_line(text) == text {
        return text.to_owned();
    }
    let characters = text.split_inclusive(|_| true);
    let escaped = characters.map(|character| {
        if character == "\\" || escape_line(character) != character {
            escape_bytes(character.as_bytes())
        } else {
            character.to_owned()
        }
    });
    escaped.collect()
}

/// Escapes all but printable ASCII, with only the escapes that [`parse_escape`] knows.
fn escape_bytes(bytes: &[u8]) -> String {
    let escaped = bytes.iter().map(|byte| match byte {
        b'\r' => r"\x0d".to_owned(),
        b'\'' | b'"' => char::from(*byte).to_string(),
        _ => byte.escape_ascii().to_string(),
    });
    escaped.collect()
}

/// Returns the byte that the start of `text` stands for, and the length of its escape.
pub(crate) fn parse_escape(text: &[u8]) -> Option<(u8, usize)> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    match text.strip_prefix(b"\\")? {
        [b'x', high, low, ..] => Some(((digit(high)? << 4 | digit(low)?) as u8, 4)),
        [b'n', ..] => Some((b'\n', 2)),
        [b't', ..] => Some((b'\t', 2)),
        [b'\\', ..] => Some((b'\\', 2)),
        _ => None,
    }
}

/// Parses a typed key, which may contain the escapes `\xNN`, `\n`, `\t` and `\\`.
pub(crate) fn parse_key(text: &str) -> Vec<u8> {
    let mut rest = text.as_bytes();
    let mut key = Vec::with_capacity(rest.len());
    while let Some(first) = rest.first() {
        let (byte, length) = parse_escape(rest).unwrap_or((*first, 1));
        key.push(byte);
        rest = &rest[length..];
    }
    key
}

/// Formats a revision, or the time of day of a transaction timestamp, whose low 18 bits are a counter.
pub(super) fn revision_text(at: u64) -> String {
    // Revisions never grow this large, and timestamps are always larger.
    const MIN_TIMESTAMP: u64 = 1 << 50;
    if at < MIN_TIMESTAMP {
        return at.to_string();
    }
    let ms = i64::try_from(at >> 18).unwrap_or(i64::MAX);
    qd_kit::format::clock(Timestamp(ms.saturating_mul(1_000_000)))
}

/// Detects the binary formats that `show` only recognises from a content type.
fn binary_format(value: &[u8]) -> Option<Kind> {
    let is = |kind: Kind| {
        let body = Body {
            bytes: value,
            ..Body::default()
        };
        show(&body, Some(kind), &Rules::none(), DETECTION_LIMITS).kind == kind
    };
    // Almost any bytes are valid msgpack, so only maps and arrays count.
    let is_collection = matches!(value.first(), Some(0x80..=0x9f | 0xdc..=0xdf));
    let kinds = [Kind::Protobuf, Kind::Msgpack];
    kinds
        .into_iter()
        .find(|k| (*k != Kind::Msgpack || is_collection) && is(*k))
}

/// Returns a value as printable text. A character that was cut off at the end is ignored.
fn text(value: &[u8]) -> Option<&str> {
    let text = match std::str::from_utf8(value) {
        Ok(text) => text,
        Err(e) if e.error_len().is_none() => std::str::from_utf8(value.get(..e.valid_up_to())?).ok()?,
        Err(_) => return None,
    };
    let plain = |c: char| !c.is_control() || matches!(c, '\n' | '\t' | '\r');
    text.chars().all(plain).then_some(text)
}

/// Returns the type of a value, which may be truncated.
pub(super) fn type_name(value: &[u8]) -> &'static str {
    if value.is_empty() {
        return "empty";
    }
    if value.starts_with(KUBERNETES_MAGIC) {
        return "k8s";
    }
    match text(value) {
        Some(t) => match t.trim_start() {
            t if t.starts_with(['{', '[']) => "json",
            t if t.trim_end().parse::<f64>().is_ok() => "number",
            _ => "text",
        },
        None => match binary_format(value) {
            Some(Kind::Protobuf) => "protobuf",
            Some(_) => "msgpack",
            None => "bytes",
        },
    }
}

/// Returns the start of a value on one line.
pub(super) fn preview(value: &[u8]) -> String {
    const MAX_PREVIEW_BYTES: usize = 200;
    if let Some((version, kind)) = kubernetes::type_of(value) {
        return escape_line(&format!("{version} {kind}"));
    }
    let cut = value.get(..MAX_PREVIEW_BYTES).unwrap_or(value);
    match text(cut) {
        Some(t) => escape_line(&t.split_whitespace().collect::<Vec<_>>().join(" ")),
        None => {
            // Embedded strings are more useful than hex.
            let words: Vec<String> = cut
                .split(|b| !b.is_ascii_graphic() && *b != b' ')
                .filter(|w| w.len() >= 4)
                .map(|w| String::from_utf8_lossy(w).into_owned())
                .collect();
            let hex = || Vec::from_iter(cut.iter().take(32).map(|byte| format!("{byte:02x}")));
            if words.is_empty() { hex() } else { words }.join(" ")
        }
    }
}

/// Renders a Kubernetes object with its field names.
fn render_object(value: &[u8]) -> Option<View> {
    let mut object = kubernetes::decode(value)?;
    let mut note = "Kubernetes object".to_owned();
    // kubectl omits them too. They are often longer than all the rest.
    let metadata = object.get_mut("metadata").and_then(serde_json::Value::as_object_mut);
    if metadata.and_then(|metadata| metadata.remove("managedFields")).is_some() {
        note += ", without managedFields";
    }
    let text = object.to_string();
    let body = Body {
        bytes: text.as_bytes(),
        ..Body::default()
    };
    let mut view = show(&body, Some(Kind::Json), &Rules::none(), RENDER_LIMITS);
    view.notes.insert(0, note);
    Some(view)
}

/// Renders a value in the format `kind`, or else in the detected one.
pub(crate) fn render(value: &[u8], kind: Option<Kind>) -> View {
    if kind.is_none_or(|kind| kind == Kind::Json)
        && let Some(view) = render_object(value)
    {
        return view;
    }
    let (kubernetes, bytes) = match value.strip_prefix(KUBERNETES_MAGIC) {
        Some(rest) if kind.is_none_or(|k| k == Kind::Protobuf) => (true, rest),
        _ => (false, value),
    };
    let kind = match kind {
        None if kubernetes => Some(Kind::Protobuf),
        None if text(bytes).is_none() => binary_format(bytes),
        kind => kind,
    };
    let body = Body {
        bytes,
        ..Body::default()
    };
    let mut view = show(&body, kind, &Rules::none(), RENDER_LIMITS);
    if kubernetes {
        view.notes.insert(0, "Kubernetes object".to_owned());
    } else if value.starts_with(kubernetes::ENCRYPTED_MAGIC) {
        let note = "Kubernetes object, encrypted at rest; only its API server can read it";
        view.notes.insert(0, note.to_owned());
    }
    view
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_types_are_detected() {
        let all: [(&[u8], &str); 9] = [
            (b"", "empty"),
            (b" {\"a\": 1}", "json"),
            (b"12.5", "number"),
            (b"hello there", "text"),
            ("caf\u{e9}".as_bytes().split_last().unwrap().1, "text"),
            (b"k8s\0\x0a\x02v1", "k8s"),
            (b"\x0a\x03abc\x10\x96\x01", "protobuf"),
            (b"\x82\xa1a\x01\xa1b\xc3", "msgpack"),
            (b"\xff\xfe\x00\x01", "bytes"),
        ];
        for (value, expected) in all {
            assert_eq!(type_name(value), expected, "{value:?}");
        }
        assert_eq!(render(b"\x0a\x03abc", None).kind, Kind::Protobuf);
        assert_eq!(render(b"{\"a\":1}", None).kind, Kind::Json);
        assert_eq!(render(b"{\"a\":1}", Some(Kind::Hex)).kind, Kind::Hex);
        assert_eq!(preview(b"a\n  b\x1b"), "61 0a 20 20 62 1b");
        assert_eq!(preview(b"a\n  b"), "a b");
    }

    #[test]
    fn kubernetes_objects_have_field_names_unless_another_format_is_chosen() {
        use kubernetes::tests::{field, stored};
        let value = stored("v1", "Pod", &[&field(1, &[&field(1, &[b"web"]), &field(17, &[])])]);
        let (named, numbered) = (render(&value, None), render(&value, Some(Kind::Protobuf)));
        assert_eq!(named.notes, ["Kubernetes object, without managedFields"]);
        assert!(named.lines.concat().contains(r#""name": "web""#), "{named:?}");
        assert!(!numbered.lines.concat().contains("name"), "{numbered:?}");
        assert_eq!(preview(&value), "v1 Pod");
    }

    #[test]
    fn displayed_keys_parse_back() {
        let hidden = "é\u{85}\u{202e}\\n\r".as_bytes();
        for key in [&b"app/x"[..], b"\\", b"\x00\xff", b"a\nb", b"\xac\xed'\"\\t\r", hidden] {
            assert_eq!(parse_key(&key_text(key)), key, "{}", key_text(key));
        }
        assert_eq!(key_text(br"App\Models\User"), r"App\Models\User");
    }
}
