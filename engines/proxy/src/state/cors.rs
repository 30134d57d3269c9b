//! Applies a route's CORS policy to preflight requests and responses.

use qd_proxy_config::Cors;
use qd_proxy_wire::{Fields, RequestHead};

const REQUEST_METHOD: &[u8] = b"access-control-request-method";

/// Returns whether this is a preflight request, to which the proxy itself responds.
pub(crate) fn is_preflight(request: &RequestHead) -> bool {
    request.method() == b"OPTIONS"
        && request
            .fields
            .get(b"origin")
            .and(request.fields.get(REQUEST_METHOD))
            .is_some()
}

/// Replaces the CORS headers of a response. An origin that is not allowed gets none, whatever the upstream sent.
pub(crate) fn add_headers(cors: &Cors, request: &RequestHead, response: &mut Fields) {
    response.retain(|_, name, _| {
        !name
            .get(..15)
            .is_some_and(|start| start.eq_ignore_ascii_case(b"access-control-"))
    });
    response.push(b"vary", b"Origin");
    let is_allowed = |origin: &&[u8]| std::str::from_utf8(origin).is_ok_and(|origin| cors.allows(origin));
    let Some(origin) = request.fields.get(b"origin").filter(is_allowed) else {
        return;
    };
    let names: Vec<_> = response.iter().map(|(name, _)| name).collect();
    let names = names.join(&b", "[..]);
    response.push(b"access-control-allow-origin", origin);
    if cors.allow_credentials {
        response.push(b"access-control-allow-credentials", b"true");
    }
    // Browsers take `*` literally in a request with credentials, so it is spelled out then.
    let mut add_list = |name: &[u8], list: &[String], everything: Option<&[u8]>| {
        let value = if cors.allow_credentials && list.iter().any(|item| item == "*") {
            everything.unwrap_or_default().to_vec()
        } else {
            list.join(", ").into_bytes()
        };
        if !value.is_empty() {
            response.push(name, &value);
        }
    };
    add_list(b"access-control-expose-headers", &cors.expose_headers, Some(&names));
    if is_preflight(request) {
        add_list(
            b"access-control-allow-methods",
            &cors.allow_methods,
            request.fields.get(REQUEST_METHOD),
        );
        add_list(
            b"access-control-allow-headers",
            &cors.allow_headers,
            request.fields.get(b"access-control-request-headers"),
        );
        response.push(b"access-control-max-age", cors.max_age.to_string().as_bytes());
    }
}
