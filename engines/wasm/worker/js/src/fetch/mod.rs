//! `Headers`, `Request`, `Response` and `fetch`, and the call of a Worker's handler.
//!
//! Header fields cross into JavaScript as one string of alternating names and values, separated by line feeds, which
//! is split only if the Worker reads it. Names are in lower case. Values are UTF-8, as in workerd, or else Latin-1.

pub(crate) mod body;
mod coding;

use std::sync::Arc;

use bytes::Bytes;
use qd_worker_model::{Body, HandlerError, Headers, Outbound, Request, Response};
use rquickjs::{
    Array, CString, Ctx, Function, IntoJs, Object, Promise, Result, Value, function::Func, promise::PromiseState,
};

use self::coding::Coding;
use crate::runtime::{
    Extension, Reservation, Text,
    scope::{self, Resource},
};

/// The approximate size of the host's buffers for one outbound request.
pub(crate) const FETCH_BYTES: usize = 16 << 10;

pub(crate) const EXTENSIONS: &[Extension] = &[
    Extension {
        name: "headers",
        source: include_str!("headers.js"),
        globals: &["Headers"],
        natives: register,
    },
    Extension {
        name: "messages",
        source: include_str!("messages.js"),
        globals: &["Request", "Response"],
        natives: register,
    },
    Extension {
        name: "sources",
        source: include_str!("sources.js"),
        globals: &[],
        natives: body::register,
    },
    Extension {
        name: "client",
        source: include_str!("client.js"),
        globals: &["fetch"],
        natives: |native| native.set("fetch", Func::from(fetch)),
    },
    Extension {
        name: "server",
        source: include_str!("server.js"),
        globals: &["addEventListener"],
        natives: |native| {
            native.set("respond", Func::from(respond))?;
            native.set(
                "fail",
                Func::from(|id: u64| scope::respond(id, Err(HandlerError::Exception))),
            )?;
            native.set("isPending", Func::from(scope::is_pending))?;
            native.set("peek", Func::from(peek))?;
            native.set("watch", Func::from(scope::watch))?;
            native.set("addBackground", Func::from(scope::add_background))
        },
    },
];

fn register(native: &Object<'_>) -> Result<()> {
    let resolve_url = |url: Text, base: Option<String>| {
        let base = base.and_then(|base| url::Url::parse(&base).ok());
        url::Url::options()
            .base_url(base.as_ref())
            .parse(&url.0)
            .ok()
            .map(String::from)
    };
    native.set("resolveUrl", Func::from(resolve_url))?;
    native.set("isPlainValue", Func::from(is_plain_value))
}

/// Returns whether a header value is valid and needs no trimming.
fn is_plain_value(value: CString<'_>) -> bool {
    let value = value.as_bytes();
    value.trim_ascii().len() == value.len() && !value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n'))
}

/// Returns the value of a promise that is already fulfilled, and anything else as it is.
fn peek(value: Value<'_>) -> Result<Value<'_>> {
    let fulfilled = value
        .as_promise()
        .filter(|promise| promise.state() == PromiseState::Resolved);
    fulfilled.and_then(Promise::result).unwrap_or(Ok(value))
}

pub(crate) fn join_headers(headers: &Headers) -> String {
    let mut text = String::with_capacity(headers.iter().map(|(name, value)| name.len() + value.len() + 2).sum());
    let mut push = |bytes: &[u8], is_name: bool| {
        let start = text.len();
        match str::from_utf8(bytes) {
            Ok(part) if !part.contains('\n') => text.push_str(part),
            _ => text.extend(
                bytes
                    .iter()
                    .map(|&byte| if byte == b'\n' { ' ' } else { char::from(byte) }),
            ),
        }
        if is_name {
            text[start..].make_ascii_lowercase();
        }
        text.push('\n');
    };
    for (name, value) in headers {
        push(name, true);
        push(value, false);
    }
    text.pop();
    text
}

/// Splits header fields, without those that describe the framing.
pub(crate) fn split_headers(text: Text, keeps_length: bool) -> Headers {
    let text = Bytes::from(text.0);
    let mut parts = text.split(|&byte| byte == b'\n');
    let mut headers = Headers::new();
    while let (Some(name), Some(value)) = (parts.next(), parts.next()) {
        if name != b"transfer-encoding" && (keeps_length || name != b"content-length") {
            headers.push((text.slice_ref(name), text.slice_ref(value)));
        }
    }
    headers
}

/// Passes a request to the `dispatch` function of `server.js`.
pub(crate) fn dispatch(function: &Function<'_>, id: u64, request: Request) -> Result<()> {
    let body = body::import(request.body, None);
    function.call((id, request.method, request.url, join_headers(&request.headers), body))
}

/// Takes a response's body from JavaScript, encoded as its header fields state.
pub(crate) fn export_body(headers: Text, body: Value<'_>, is_encoded: bool) -> Result<(Headers, Body)> {
    let (body, actual) = body::export(body)?;
    let mut headers = split_headers(headers, matches!(body, Body::Empty));
    let body = coding::conform(body, actual, &mut headers, is_encoded);
    Ok((headers, body))
}

fn respond(id: u64, status: u16, reason: Text, headers: Text, body: Value<'_>, is_encoded: bool) -> Result<()> {
    let (headers, body) = export_body(headers, body, is_encoded)?;
    scope::respond(
        id,
        Ok(Response {
            status,
            reason: reason.0,
            headers,
            body,
        }),
    );
    Ok(())
}

fn fetch<'js>(method: String, url: Text, headers: Text, body: Value<'js>, callback: Function<'js>) -> Result<u64> {
    send(scope::outbound(callback.ctx())?, method, url, headers, body, callback)
}

/// Sends a request to the network or to a binding, and passes its response to `callback`.
pub(crate) fn send<'js>(
    outbound: Arc<dyn Outbound>,
    method: String,
    url: Text,
    headers: Text,
    body: Value<'js>,
    callback: Function<'js>,
) -> Result<u64> {
    let memory = Reservation::new(FETCH_BYTES + url.0.len() + headers.0.len());
    let mut headers = split_headers(headers, false);
    headers.retain(|(name, _)| name != "host");
    coding::restrict_accepted(&mut headers);
    let (body, actual) = body::export(body)?;
    let body = coding::conform(body, actual, &mut headers, true);
    let response = outbound.fetch(Request {
        method,
        url: url.0,
        headers,
        body,
    });
    scope::spawn(callback, async move {
        let _memory = memory;
        response.await.map(Fetched)
    })
}

/// A response as `[status, reason, headers, body]`.
pub(crate) struct Fetched(pub(crate) Response);

impl<'js> IntoJs<'js> for Fetched {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        let Response {
            status,
            reason,
            headers,
            body,
        } = self.0;
        let array = Array::new(ctx.clone())?;
        array.set(0, status)?;
        let usual = http::StatusCode::from_u16(status)
            .ok()
            .and_then(|status| status.canonical_reason());
        array.set(1, usual.filter(|_| reason.is_empty()).unwrap_or(&reason))?;
        array.set(2, join_headers(&headers))?;
        array.set::<Option<Resource>>(3, body::import(body, Coding::from_headers(&headers)))?;
        Ok(array.into_value())
    }
}
