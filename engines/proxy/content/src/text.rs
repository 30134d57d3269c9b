//! Text in any charset, HTML in lines, and hex.

use crate::multipart::parameter;
use crate::out::{Full, LineWriter};

/// Whether there is no NUL and at most one character in 50 is a control character.
pub(crate) fn is_printable(text: &str) -> bool {
    let odd = text
        .chars()
        .filter(|c| c.is_control() && !matches!(c, '\n' | '\r' | '\t') || *c == char::REPLACEMENT_CHARACTER)
        .count();
    odd * 50 <= text.chars().count() && !text.contains('\0')
}

/// Decodes text by its byte order mark or charset; default: UTF-8.
pub(crate) fn decoded<'b>(bytes: &'b [u8], content_type: &str) -> std::borrow::Cow<'b, str> {
    charset(content_type).decode(bytes).0
}

/// Returns the charset that a content type names; default: UTF-8.
pub(crate) fn charset(content_type: &str) -> &'static encoding_rs::Encoding {
    let named = parameter(content_type, "charset").and_then(|label| encoding_rs::Encoding::for_label(label.as_bytes()));
    named.unwrap_or(encoding_rs::UTF_8)
}

pub(crate) fn show(text: &str, out: &mut LineWriter<'_>) -> Result<(), Full> {
    // Some secrets span lines.
    out.rules
        .redact(text)
        .lines()
        .try_for_each(|line| out.line(0, line.trim_end_matches('\r')))
}

/// Renders HTML or XML with one indented tag per line.
pub(crate) fn show_markup(text: &str, out: &mut LineWriter<'_>) -> Result<(), Full> {
    const VOID: [&str; 14] = [
        "area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track", "wbr",
        "!doctype",
    ];
    let mut depth = 0usize;
    let text = out.rules.redact(text);
    let mut rest = &*text;
    while !rest.is_empty() {
        let end = match rest.strip_prefix("<!--") {
            Some(comment) => comment.find("-->").map_or(rest.len(), |at| at + 7),
            None if rest.starts_with('<') => rest.find('>').map_or(rest.len(), |at| at + 1),
            None => rest.find('<').unwrap_or(rest.len()),
        };
        let (piece, after) = rest.split_at(end);
        rest = after;
        let name: String = piece
            .trim_start_matches(['<', '/'])
            .chars()
            .take_while(|c| c.is_ascii_alphanumeric() || *c == '!')
            .map(|c| c.to_ascii_lowercase())
            .collect();
        let is_tag = piece.starts_with('<') && !piece.starts_with("<!--") && !piece.starts_with("<?");
        if is_tag && piece.starts_with("</") {
            depth = depth.saturating_sub(1);
        }
        for line in piece.lines().map(str::trim).filter(|l| !l.is_empty()) {
            out.line(depth, line)?;
        }
        if is_tag && !piece.starts_with("</") && !piece.ends_with("/>") && !VOID.contains(&name.as_str()) {
            depth += 1;
            // The content of scripts and styles is not markup.
            if matches!(name.as_str(), "script" | "style") {
                let close = format!("</{name}");
                let end = rest
                    .as_bytes()
                    .windows(close.len())
                    .position(|w| w.eq_ignore_ascii_case(close.as_bytes()))
                    .unwrap_or(rest.len());
                let (inner, after) = rest.split_at(end);
                rest = after;
                for line in inner.lines().map(str::trim_end).filter(|l| !l.trim().is_empty()) {
                    out.line(depth, line)?;
                }
            }
        }
    }
    Ok(())
}

/// Renders a hex dump: offset, 16 bytes and ASCII per line.
pub(crate) fn show_hex(bytes: &[u8], out: &mut LineWriter<'_>) -> Result<(), Full> {
    let mut masked = bytes.to_vec();
    out.rules
        .find(bytes)
        .into_iter()
        .for_each(|span| masked[span].fill(b'*'));
    for (row, chunk) in masked.chunks(16).enumerate() {
        let mut line = format!("{:08x} ", row * 16);
        for at in 0..16 {
            if at == 8 {
                line.push(' ');
            }
            match chunk.get(at) {
                Some(byte) => line.push_str(&format!(" {byte:02x}")),
                None => line.push_str("   "),
            }
        }
        line.push_str("  ");
        line.extend(
            chunk
                .iter()
                .map(|b| if (b' '..0x7f).contains(b) { char::from(*b) } else { '.' }),
        );
        out.plain(line)?;
    }
    Ok(())
}
