//! Protocol switches: HTTP/1 `Upgrade` and HTTP/2 extended CONNECT (RFC 8441).
//!
//! Internally both are an upgrade request and a 101 response. The WebSocket key exists only in HTTP/1, so the proxy
//! generates or accepts it when the other side is HTTP/2.

use base64::{Engine, engine::general_purpose::STANDARD};
use h2::ext::Protocol;
use http::{Method, Request};
use qd_proxy_wire::{KnownHeader, RequestHead, ResponseHead, Scheme, Version};
use sha1::{Digest, Sha1};

use crate::{
    protocol::fault::Fault,
    protocol::translate::{self, Untranslatable},
};

pub(crate) const KEY: &[u8] = b"sec-websocket-key";
pub(crate) const ACCEPT: &[u8] = b"sec-websocket-accept";
/// The GUID appended to a key before hashing (RFC 6455).
const MAGIC: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Computes `Sec-WebSocket-Accept`.
pub(crate) fn accept(key: &[u8]) -> String {
    STANDARD.encode(Sha1::new().chain_update(key).chain_update(MAGIC).finalize())
}

pub(crate) fn is_websocket(protocol: &[u8]) -> bool {
    protocol.eq_ignore_ascii_case(b"websocket")
}

/// Adds the WebSocket headers that an HTTP/1 upstream needs.
pub(crate) fn for_h1(head: &mut RequestHead, protocol: &[u8]) {
    if is_websocket(protocol) && head.fields.get(KEY).is_none() {
        head.fields
            .push(KEY, STANDARD.encode(rand::random::<[u8; 16]>()).as_bytes());
        if head.fields.get(b"sec-websocket-version").is_none() {
            head.fields.push(b"sec-websocket-version", b"13");
        }
    }
}

/// Converts an upgrade request to an extended CONNECT.
pub(crate) fn to_h2(head: &RequestHead, scheme: Scheme, protocol: &[u8]) -> Result<Request<()>, Untranslatable> {
    let mut request = translate::request_to_h2(head, scheme)?;
    let protocol = std::str::from_utf8(protocol).map_err(|_| Untranslatable::Method)?;
    *request.method_mut() = Method::CONNECT;
    request.headers_mut().remove("sec-websocket-key");
    request.extensions_mut().insert(Protocol::from(protocol));
    Ok(request)
}

/// Returns whether the response switches protocols, and if so adapts it to the client's version.
pub(crate) fn switches(
    head: &RequestHead,
    answer: &mut ResponseHead,
    protocol: Option<&[u8]>,
    upstream_is_h2: bool,
) -> Result<bool, Fault> {
    let switched = match (protocol, upstream_is_h2) {
        (Some(_), true) => (200..300).contains(&answer.status),
        _ => answer.status == 101,
    };
    if !switched {
        return Ok(false);
    }
    let protocol = protocol.ok_or(Fault::Protocol)?;
    let key = head.fields.get(KEY).filter(|_| is_websocket(protocol));
    match (upstream_is_h2, head.version) {
        // The proxy generated the key, so it verifies the reply.
        (false, Version::Http2) => {
            if key.is_some_and(|key| answer.fields.get(ACCEPT) != Some(accept(key).as_bytes())) {
                return Err(Fault::Protocol);
            }
            answer.fields.remove_name(ACCEPT);
        }
        (true, Version::Http10 | Version::Http11) => {
            if let Some(key) = key {
                answer.fields.set(ACCEPT, accept(key).as_bytes());
            }
        }
        _ => {}
    }
    answer.fields.remove(KnownHeader::ContentLength);
    answer.fields.remove(KnownHeader::TransferEncoding);
    answer.status = match head.version {
        Version::Http2 => 200,
        _ => 101,
    };
    answer.set_reason(b"");
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accept_value_matches_rfc_6455() {
        assert_eq!(accept(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
