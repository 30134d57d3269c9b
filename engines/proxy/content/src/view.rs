//! Choosing how a body is shown.

use crate::decode::{StopReason, decode};
use crate::out::{Full, Limits, LineWriter};
use crate::redact::Rules;
use crate::{form, json, msgpack, multipart, proto, text};

/// A body's display format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Pretty-printed JSON.
    Json,
    /// A form's fields.
    Form,
    /// The parts of a multipart body.
    Multipart,
    /// gRPC's messages.
    Grpc,
    /// One message of protocol buffers.
    Protobuf,
    /// Pretty-printed MessagePack.
    Msgpack,
    /// HTML or XML in lines.
    Markup,
    /// Text.
    Text,
    /// Bytes.
    Hex,
}

impl Kind {
    /// All of them, in the order in which a pane offers them.
    pub const ALL: [Kind; 9] = [
        Kind::Json,
        Kind::Form,
        Kind::Multipart,
        Kind::Grpc,
        Kind::Protobuf,
        Kind::Msgpack,
        Kind::Markup,
        Kind::Text,
        Kind::Hex,
    ];

    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Json => "JSON",
            Kind::Form => "form",
            Kind::Multipart => "multipart",
            Kind::Grpc => "gRPC",
            Kind::Protobuf => "protobuf",
            Kind::Msgpack => "msgpack",
            Kind::Markup => "HTML",
            Kind::Text => "text",
            Kind::Hex => "hex",
        }
    }

    /// Returns the format for a content type, if it is known.
    pub fn of_type(content_type: &str) -> Option<Kind> {
        let essence = content_type
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase();
        let (kind, sub) = essence.split_once('/')?;
        match (kind, sub) {
            ("multipart", _) => Some(Kind::Multipart),
            (_, "json" | "x-ndjson" | "jsonl" | "json-seq") => Some(Kind::Json),
            (_, sub) if sub.ends_with("+json") => Some(Kind::Json),
            (_, "x-www-form-urlencoded") => Some(Kind::Form),
            (_, sub) if sub == "grpc" || sub.starts_with("grpc+") => Some(Kind::Grpc),
            (_, sub) if sub == "grpc-web" || sub.starts_with("grpc-web+") => Some(Kind::Grpc),
            (_, "protobuf" | "x-protobuf" | "vnd.google.protobuf") => Some(Kind::Protobuf),
            (_, "msgpack" | "x-msgpack" | "vnd.msgpack") => Some(Kind::Msgpack),
            (_, "html" | "xml" | "xhtml+xml") => Some(Kind::Markup),
            (_, sub) if sub.ends_with("+xml") => Some(Kind::Markup),
            ("text", _) | (_, "javascript" | "graphql" | "yaml" | "toml") => Some(Kind::Text),
            _ => None,
        }
    }
}

/// A captured body.
#[derive(Debug, Clone, Copy, Default)]
pub struct Body<'a> {
    /// Its bytes as they were sent.
    pub bytes: &'a [u8],
    /// `content-type`.
    pub content_type: &'a str,
    /// `content-encoding`.
    pub content_encoding: &'a str,
    /// `grpc-encoding`.
    pub grpc_encoding: &'a str,
}

/// A rendered body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The format used.
    pub kind: Kind,
    /// The lines, escaped and redacted.
    pub lines: Vec<String>,
    /// Notes on truncation, decoding errors or a fallback format.
    pub notes: Vec<String>,
}

/// Maximum multipart nesting.
pub(crate) const MAX_PARTS_DEPTH: usize = 4;

/// Renders a body as `choice`, or else by its content type and content.
pub fn show(body: &Body<'_>, choice: Option<Kind>, rules: &Rules, limits: Limits) -> View {
    let decoded = decode(body.bytes, body.content_encoding, limits.decoded);
    let mut notes = Vec::new();
    match &decoded.stopped {
        None => {}
        Some(StopReason::Limit) => notes.push(format!("truncated: more than {} bytes when decoded", limits.decoded)),
        Some(StopReason::Broken(why)) => {
            notes.push(format!("the encoding ends early: {}", qd_os::text::escape_line(why)))
        }
        Some(StopReason::Unknown(name)) => {
            notes.push(format!("unsupported encoding `{}`", qd_os::text::escape_line(name)))
        }
    }
    let limit = limits.decoded.min(decoded.bytes.len());
    let inner = Body {
        bytes: decoded.bytes.get(..limit).unwrap_or_default(),
        content_encoding: "",
        ..*body
    };
    let mut out = LineWriter::new(limits, rules);
    let shown = part(&inner, choice.or_else(|| Kind::of_type(body.content_type)), 0, &mut out);
    let kind = match shown {
        Ok(kind) => kind,
        Err((kind, Full)) => {
            notes.push(format!("truncated: more than {} lines", limits.lines));
            kind
        }
    };
    if let Some(choice) = choice.filter(|choice| *choice != kind) {
        notes.push(format!("not valid {}", choice.name()));
    }
    View {
        kind,
        lines: out.finish(),
        notes,
    }
}

/// The format that was being rendered when the output filled up.
type Truncation = (Kind, Full);

impl From<Truncation> for Full {
    fn from((_, full): Truncation) -> Full {
        full
    }
}

/// Renders a body or part, as `kind` if possible, and returns the format used.
pub(crate) fn part(
    body: &Body<'_>,
    kind: Option<Kind>,
    depth: usize,
    out: &mut LineWriter<'_>,
) -> Result<Kind, Truncation> {
    let limit = body.bytes.len().max(1 << 20);
    if let Some(kind) = kind {
        let cut = |full| (kind, full);
        let done = match kind {
            Kind::Json => as_json(body, out).map_err(cut)?,
            Kind::Form => form::show(body.bytes, text::charset(body.content_type), out)
                .map(|()| true)
                .map_err(cut)?,
            Kind::Multipart => {
                depth < MAX_PARTS_DEPTH && multipart::show(body.bytes, body.content_type, depth, out).map_err(cut)?
            }
            Kind::Grpc => proto::show_grpc(body.bytes, body.grpc_encoding, limit, out).map_err(cut)?,
            Kind::Protobuf => proto::show(body.bytes, out).map_err(cut)?,
            Kind::Msgpack => msgpack::show(body.bytes, out).map_err(cut)?,
            Kind::Markup => text::show_markup(&text::decoded(body.bytes, body.content_type), out)
                .map(|()| true)
                .map_err(cut)?,
            // Unprintable text falls back to hex.
            Kind::Text => {
                let plain = text::decoded(body.bytes, body.content_type);
                let fits = text::is_printable(&plain);
                if fits {
                    text::show(&plain, out).map_err(cut)?;
                }
                fits
            }
            Kind::Hex => text::show_hex(body.bytes, out).map(|()| true).map_err(cut)?,
        };
        if done || body.bytes.is_empty() {
            return Ok(kind);
        }
    }
    guess(body, kind, out)
}

fn as_json(body: &Body<'_>, out: &mut LineWriter<'_>) -> Result<bool, Full> {
    let plain = text::decoded(body.bytes, body.content_type);
    // Validate first, to avoid half-formatted output. The probe has the line limit too: unbounded, deep nesting takes
    // 50 times the body's size in memory.
    let rules = Rules::none();
    if json::show(&plain, &mut LineWriter::new(out.limits, &rules)) == Err(json::NotJson::Other) {
        return Ok(false);
    }
    // Some secrets are recognised only by other fields of their object.
    let redacted = out.rules.json(plain.as_bytes());
    match json::show(&redacted.as_deref().map_or(plain, String::from_utf8_lossy), out) {
        Ok(()) | Err(json::NotJson::Other) => Ok(true),
        Err(json::NotJson::Full) => Err(Full),
    }
}

/// Chooses a format from the content.
fn guess(body: &Body<'_>, tried: Option<Kind>, out: &mut LineWriter<'_>) -> Result<Kind, Truncation> {
    let plain = text::decoded(body.bytes, body.content_type);
    if text::is_printable(&plain) && std::str::from_utf8(body.bytes).is_ok() {
        let start = plain.trim_start();
        if tried != Some(Kind::Json)
            && start.starts_with(['{', '['])
            && as_json(body, out).map_err(|f| (Kind::Json, f))?
        {
            return Ok(Kind::Json);
        }
        if start.starts_with("<!") || start.starts_with("<?xml") || start.starts_with("<html") {
            text::show_markup(&plain, out).map_err(|f| (Kind::Markup, f))?;
            return Ok(Kind::Markup);
        }
        text::show(&plain, out).map_err(|f| (Kind::Text, f))?;
        return Ok(Kind::Text);
    }
    text::show_hex(body.bytes, out).map_err(|f| (Kind::Hex, f))?;
    Ok(Kind::Hex)
}
