//! Translates gRPC-Web to gRPC for HTTP/2 upstreams.
//!
//! The content type changes, and trailers become the body's last frame because browsers cannot read trailers. The
//! base64 variant is forwarded unchanged.

use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes, BytesMut};
use qd_proxy_policy::GrpcCode;
use qd_proxy_wire::{Fields, Framing, KnownHeader, RequestHead, ResponseHead};

use crate::protocol::side::{Filled, Source, TransferError};

const WEB: &[u8] = b"application/grpc-web";
const PLAIN: &[u8] = b"application/grpc";
/// The mark of the message that holds trailers.
const TRAILERS: u8 = 0x80;

/// Returns the content type's suffix (empty, `+proto`, …) of a binary gRPC-Web request.
pub(crate) fn kind(head: &RequestHead) -> Option<Vec<u8>> {
    let rest = head.fields.first(KnownHeader::ContentType)?.strip_prefix(WEB)?;
    matches!(rest.first(), None | Some(b'+' | b';')).then(|| rest.to_vec())
}

/// Converts the request to gRPC and returns its new framing.
pub(crate) fn request(head: &mut RequestHead, kind: &[u8], framing: Framing) -> Framing {
    head.fields.set(b"content-type", &[PLAIN, kind].concat());
    head.fields.remove(KnownHeader::ContentLength);
    head.fields.remove_name(b"x-grpc-web");
    match framing {
        Framing::Length(_) => Framing::Chunked,
        other => other,
    }
}

/// Converts a gRPC response head to gRPC-Web. Returns false for other responses.
pub(crate) fn answer(head: &mut ResponseHead) -> bool {
    let Some(rest) = head
        .fields
        .first(KnownHeader::ContentType)
        .and_then(|t| t.strip_prefix(PLAIN))
    else {
        return false;
    };
    if !matches!(rest.first(), None | Some(b'+' | b';')) {
        return false;
    }
    let content_type = [WEB, rest].concat();
    head.fields.set(b"content-type", &content_type);
    head.fields.remove(KnownHeader::ContentLength);
    head.fields.remove(KnownHeader::Trailer);
    true
}

/// The last message: the trailers, as lines with names in lower case.
fn message(trailers: &Fields) -> Bytes {
    let mut lines = Vec::new();
    for (name, value) in trailers.iter() {
        lines.extend(name.iter().map(u8::to_ascii_lowercase));
        lines.push(b':');
        lines.extend_from_slice(value);
        lines.extend_from_slice(b"\r\n");
    }
    let mut out = BytesMut::with_capacity(lines.len() + 5);
    out.put_u8(TRAILERS);
    out.put_u32(u32::try_from(lines.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(&lines);
    out.freeze()
}

#[derive(Debug, Default)]
pub(crate) struct Web {
    last: Option<Bytes>,
    /// The gRPC status from the trailers.
    pub(crate) status: Option<u16>,
}

/// A response body with its trailers appended as a frame.
pub(crate) struct WebBody<'a, S> {
    pub(crate) from: &'a mut S,
    pub(crate) web: &'a mut Web,
}

impl<S: Source> Source for WebBody<'_, S> {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        loop {
            match &self.web.last {
                Some(last) if last.is_empty() => return Poll::Ready(Ok(Filled::End(None))),
                Some(last) => return Poll::Ready(Ok(Filled::Data(last.len()))),
                None => match ready!(self.from.poll_fill(cx))? {
                    Filled::Data(n) => return Poll::Ready(Ok(Filled::Data(n))),
                    Filled::End(trailers) => {
                        let status = trailers.as_deref().and_then(|t| t.first(KnownHeader::GrpcStatus));
                        self.web.status = status.and_then(GrpcCode::parse).map(|code| code.0);
                        self.web.last = Some(trailers.as_deref().map(message).unwrap_or_default());
                    }
                },
            }
        }
    }

    fn front(&self) -> &[u8] {
        match &self.web.last {
            Some(last) => last,
            None => self.from.front(),
        }
    }

    fn consume(&mut self, n: usize) {
        let _ = self.take(n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        match &mut self.web.last {
            Some(last) => last.split_to(n.min(last.len())),
            None => self.from.take(n),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailers_are_a_message() {
        let mut trailers = Fields::new();
        trailers.push(b"Grpc-Status", b"0");
        trailers.push(b"x-b", b"1");
        assert_eq!(&message(&trailers)[..], b"\x80\0\0\0\x16grpc-status:0\r\nx-b:1\r\n");
    }

    #[test]
    fn only_the_binary_form_is_translated() {
        let head = |kind: &str| {
            let mut head = RequestHead::default();
            head.fields.push(b"Content-Type", kind.as_bytes());
            kind_of(&head)
        };
        fn kind_of(head: &RequestHead) -> Option<Vec<u8>> {
            super::kind(head)
        }
        assert_eq!(head("application/grpc-web+proto"), Some(b"+proto".to_vec()));
        assert_eq!(head("application/grpc-web"), Some(Vec::new()));
        assert_eq!(head("application/grpc-web-text"), None);
        assert_eq!(head("application/grpc+proto"), None);
    }
}
