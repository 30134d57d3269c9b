//! Validates the fields of a request (RFC 9113, section 8) and builds its HTTP/1 head.

use http::uri::{Authority, PathAndQuery, Scheme};
use qd_proxy_wire::{KnownHeader, RequestHead, Version, fields};

use crate::protocol::translate::{self, Untranslatable};

/// A well-formed request.
#[derive(Debug, Default)]
pub(crate) struct Request {
    pub(super) stream: u32,
    /// An extended CONNECT has its HTTP/1 form here, which is a GET.
    pub(crate) head: RequestHead,
    /// The protocol of an extended CONNECT.
    pub(crate) protocol: Option<Vec<u8>>,
    /// Whether the stream stayed open after the head.
    pub(crate) has_body: bool,
    /// The reason to respond with an error instead of forwarding the request.
    pub(crate) error: Option<Untranslatable>,
}

/// A request or trailers that must be rejected with a stream error.
pub(super) struct MalformedError;

/// Returns the kind of a regular field, or `None` if the field makes its message malformed.
pub(super) fn check_field(name: &[u8], value: &[u8]) -> Option<KnownHeader> {
    let known = KnownHeader::of(name);
    let has_upper_case = name.iter().fold(false, |found, byte| found | byte.is_ascii_uppercase());
    let is_valid = fields::is_name(name) && !has_upper_case && fields::is_value(value);
    (is_valid && !translate::is_forbidden(known, value)).then_some(known)
}

#[derive(Default)]
struct SeenFields {
    method: bool,
    scheme: bool,
    authority: bool,
    path: bool,
    protocol: bool,
    host: bool,
    regular: bool,
}

pub(super) struct RequestBuilder<'a> {
    request: &'a mut Request,
    seen: SeenFields,
    content_length: Option<u64>,
    cookies: Option<Vec<u8>>,
    is_malformed: bool,
}

impl<'a> RequestBuilder<'a> {
    /// Clears `request`, keeping its capacity.
    pub(super) fn new(request: &'a mut Request, stream: u32, has_body: bool) -> RequestBuilder<'a> {
        request.head.clear();
        request.head.version = Version::Http2;
        (request.stream, request.has_body) = (stream, has_body);
        (request.protocol, request.error) = (None, None);
        RequestBuilder {
            request,
            seen: SeenFields::default(),
            content_length: None,
            cookies: None,
            is_malformed: false,
        }
    }

    pub(super) fn push(&mut self, name: &[u8], value: &[u8]) {
        let pushed = match name.strip_prefix(b":") {
            Some(name) => self.push_pseudo(name, value),
            None => self.push_regular(name, value),
        };
        self.is_malformed |= pushed.is_none();
    }

    fn push_pseudo(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let head = &mut self.request.head;
        let seen = match name {
            b"method" if fields::is_name(value) => {
                head.set_method(value);
                &mut self.seen.method
            }
            b"scheme" if matches!(value, b"https" | b"http") || Scheme::try_from(value).is_ok() => {
                &mut self.seen.scheme
            }
            b"authority" if Authority::try_from(value).is_ok() => {
                head.fields.push(b"host", value);
                &mut self.seen.authority
            }
            b"path" if matches!(value, [b'/', ..] | [b'*']) => {
                head.set_target(PathAndQuery::try_from(value).ok()?.as_str().as_bytes());
                &mut self.seen.path
            }
            b"protocol" if fields::is_value(value) && str::from_utf8(value).is_ok() => {
                self.request.protocol = Some(value.to_vec());
                &mut self.seen.protocol
            }
            _ => return None,
        };
        (!std::mem::replace(seen, true) && !self.seen.regular).then_some(())
    }

    fn push_regular(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        self.seen.regular = true;
        let head = &mut self.request.head;
        match check_field(name, value)? {
            KnownHeader::Host if self.seen.host => self.request.error = Some(Untranslatable::Host),
            KnownHeader::Host => {
                self.seen.host = true;
                match head.host() {
                    None => head.fields.push(name, value),
                    Some(authority) if authority.eq_ignore_ascii_case(value) => {}
                    Some(_) => self.request.error = Some(Untranslatable::Host),
                }
            }
            // HTTP/2 may split cookies; HTTP/1 needs one header.
            KnownHeader::Cookie => match &mut self.cookies {
                Some(cookies) => {
                    cookies.extend_from_slice(b"; ");
                    cookies.extend_from_slice(value);
                }
                None => self.cookies = Some(value.to_vec()),
            },
            KnownHeader::ContentLength => {
                let digits = str::from_utf8(value).ok().filter(|text| !text.starts_with('+'))?;
                let length = digits.parse().ok()?;
                match self.content_length.replace(length) {
                    None => head.fields.push(name, value),
                    Some(first) if first == length => {}
                    Some(_) => return None,
                }
            }
            _ => head.fields.push(name, value),
        }
        Some(())
    }

    /// Completes the request, and returns its `Content-Length`.
    pub(super) fn finish(self) -> Result<Option<u64>, MalformedError> {
        let (request, seen) = (self.request, self.seen);
        let is_connect = request.head.method() == b"CONNECT";
        let is_tunnel = is_connect && !seen.protocol;
        let has_pseudo_fields = seen.method && seen.scheme != is_tunnel && seen.path != is_tunnel;
        let lacks_body = !request.has_body && self.content_length.is_some_and(|length| length > 0);
        if self.is_malformed || !has_pseudo_fields || (seen.protocol && !is_connect) || lacks_body {
            return Err(MalformedError);
        }
        let head = &mut request.head;
        if seen.protocol {
            head.set_method(b"GET");
        }
        match head.host() {
            Some(authority) if is_tunnel && seen.authority => {
                let authority = authority.to_vec();
                head.set_target(&authority);
            }
            Some(_) if !is_tunnel => {}
            _ => request.error = Some(Untranslatable::Host),
        }
        if let Some(cookies) = self.cookies {
            head.fields.push(b"cookie", &cookies);
        }
        Ok(self.content_length)
    }
}
