//! Response compression.
//!
//! The encoder is flushed whenever its source has no more data ready, so a stream is never delayed.

use std::{
    io::{self, Write},
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use flate2::write::GzEncoder;
use qd_proxy_config::{CompressionConfig, ContentCoding};
use qd_proxy_policy::{ConcurrencyLimit, shed::Permit};
use qd_proxy_wire::{Fields, Framing, KnownHeader, RequestHead, ResponseHead, Version, fields::trimmed};

use crate::cache::{forbids_transform, list};
use crate::protocol::side::{Filled, Source, TransferError};

/// Encoders per route, each of which holds up to 1 MiB. Further responses are not compressed.
const MAX_ENCODERS: usize = 1024;
/// Bytes compressed before other tasks may run.
const MAX_BATCH_BYTES: usize = 128 * 1024;
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 3;
const ZSTD_WINDOW_LOG: u32 = 17;

#[derive(Debug)]
pub(crate) struct Compression {
    config: Arc<CompressionConfig>,
    encoders: Arc<ConcurrencyLimit>,
}

impl Compression {
    pub(crate) fn new(config: Arc<CompressionConfig>) -> Compression {
        let encoders = ConcurrencyLimit::new(MAX_ENCODERS);
        Compression { config, encoders }
    }

    fn is_compressible(&self, response: &Fields) -> Option<bool> {
        let text = |name| std::str::from_utf8(response.first(name)?).ok();
        let kind = text(KnownHeader::ContentType)?
            .split(';')
            .next()?
            .trim()
            .to_ascii_lowercase();
        let is_listed = self.config.types.iter().any(|pattern| match pattern.split_once('*') {
            Some((start, end)) => kind.starts_with(start) && kind.ends_with(end),
            None => *pattern == kind,
        });
        Some(is_listed && !kind.starts_with("application/grpc"))
    }

    /// Returns the coding with the highest q-value, unless the client prefers `identity`.
    fn negotiate(&self, request: &Fields) -> Option<ContentCoding> {
        let weight = |name: &str| {
            list(request, b"accept-encoding").find_map(|item| {
                let mut parts = item.split(|b| *b == b';').map(trimmed);
                parts.next().filter(|own| own.eq_ignore_ascii_case(name.as_bytes()))?;
                let value = parts.find_map(|part| part.strip_prefix(b"q=").or(part.strip_prefix(b"Q=")));
                Some(value.map_or(1.0, |text| String::from_utf8_lossy(text).parse().unwrap_or(0.0f32)))
            })
        };
        let offers = self.config.encodings.iter().rev();
        let weighted = offers.filter_map(|coding| Some((*coding, weight(name(*coding)).or_else(|| weight("*"))?)));
        let (coding, best) = weighted.max_by(|a, b| a.1.total_cmp(&b.1))?;
        (best > 0.0 && best >= weight("identity").unwrap_or(0.0)).then_some(coding)
    }

    /// Adjusts a response head. Returns an encoder if its body is to be compressed, which makes its length unknown.
    pub(crate) fn apply(
        &self,
        request: &RequestHead,
        response: &mut ResponseHead,
        framing: Framing,
    ) -> Option<Box<Encoder>> {
        let (status, fields) = (response.status, &mut response.fields);
        let weak_tag = || {
            fields
                .get(b"etag")
                .filter(|tag| !tag.starts_with(b"W/"))
                .map(|tag| [b"W/", tag].concat())
        };
        let weak_tag = weak_tag();
        if status == 304 {
            // The client validates a compressed copy if it sent the weak form of a strong tag.
            let tag = weak_tag.filter(|tag| list(&request.fields, b"if-none-match").any(|own| own == tag));
            tag.iter().for_each(|tag| fields.set(b"ETag", tag));
            // The `Vary` of a 304 replaces the stored one.
            if tag.is_some() || fields.get(b"vary").is_some() {
                add_vary(fields);
            }
            return None;
        }
        let length = fields.first(KnownHeader::ContentLength);
        // `Transfer-Encoding` overrides the length.
        let length = length.filter(|_| matches!(framing, Framing::Length(_) | Framing::None));
        let length = length.and_then(|text| std::str::from_utf8(text).ok()?.parse::<u64>().ok());
        let is_head = request.method() == b"HEAD";
        let is_small = framing == Framing::None && !is_head || length.is_some_and(|n| n < self.config.min_size);
        let is_final = fields.get(b"content-encoding").is_some() || forbids_transform(fields);
        if matches!(status, ..200 | 204) || is_small && status != 206 || is_final || !self.is_compressible(fields)? {
            return None;
        }
        add_vary(fields);
        let is_range = status == 206 || fields.get(b"content-range").is_some();
        // HTTP/1.0 has no chunks, so a truncated body would look complete.
        if is_range || request.version == Version::Http10 || forbids_transform(&request.fields) {
            return None;
        }
        let coding = self.negotiate(&request.fields)?;
        let encoder = if is_head {
            None
        } else {
            Some(Encoder::new(coding, length, self.encoders.try_acquire()?).ok()?)
        };
        for name in [
            "content-length",
            "accept-ranges",
            "content-md5",
            "digest",
            "content-digest",
            "repr-digest",
        ] {
            fields.remove_name(name.as_bytes());
        }
        fields.push(b"Content-Encoding", name(coding).as_bytes());
        weak_tag.iter().for_each(|tag| fields.set(b"ETag", tag));
        encoder
    }
}

fn name(coding: ContentCoding) -> &'static str {
    if coding == ContentCoding::Zstd { "zstd" } else { "gzip" }
}

fn add_vary(fields: &mut Fields) {
    if !list(fields, b"vary").any(|name| name == b"*" || name.eq_ignore_ascii_case(b"accept-encoding")) {
        fields.push(b"Vary", b"Accept-Encoding");
    }
}

enum Codec {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

/// The state of one compressed body.
pub(crate) struct Encoder {
    codec: Codec,
    output: Bytes,
    is_flushed: bool,
    batch_bytes: usize,
    /// The end of the source, which follows `output`.
    end: Option<Filled>,
    _permit: Permit,
}

impl Encoder {
    fn new(coding: ContentCoding, length: Option<u64>, permit: Permit) -> io::Result<Box<Encoder>> {
        let codec = if coding == ContentCoding::Zstd {
            let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
            encoder.window_log(ZSTD_WINDOW_LOG)?;
            // A known length keeps the tables of a small body small.
            encoder.set_pledged_src_size(length)?;
            Codec::Zstd(encoder)
        } else {
            Codec::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::new(GZIP_LEVEL)))
        };
        Ok(Box::new(Encoder {
            codec,
            output: Bytes::new(),
            is_flushed: true,
            batch_bytes: 0,
            end: None,
            _permit: permit,
        }))
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.codec {
            Codec::Gzip(encoder) => encoder,
            Codec::Zstd(encoder) => encoder,
        }
    }
}

/// A body in compressed form.
pub(crate) struct Compressed<'a> {
    pub(crate) from: &'a mut dyn Source,
    pub(crate) encoder: &'a mut Encoder,
}

impl Source for Compressed<'_> {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        let encoder = &mut *self.encoder;
        while encoder.output.is_empty() {
            if let Some(end) = encoder.end.take() {
                return Poll::Ready(Ok(end));
            }
            if encoder.batch_bytes >= MAX_BATCH_BYTES {
                encoder.batch_bytes = 0;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            match self.from.poll_fill(cx)? {
                Poll::Pending if encoder.is_flushed => return Poll::Pending,
                Poll::Pending => {
                    encoder.writer().flush()?;
                    (encoder.is_flushed, encoder.batch_bytes) = (true, 0);
                }
                Poll::Ready(Filled::Data(n)) => {
                    let n = n.min(MAX_BATCH_BYTES);
                    encoder
                        .writer()
                        .write_all(self.from.front().get(..n).unwrap_or_default())?;
                    self.from.consume(n);
                    (encoder.is_flushed, encoder.batch_bytes) = (false, encoder.batch_bytes + n);
                }
                Poll::Ready(end) => {
                    encoder.end = Some(end);
                    match &mut encoder.codec {
                        Codec::Gzip(gzip) => gzip.try_finish()?,
                        Codec::Zstd(zstd) => zstd.do_finish()?,
                    }
                }
            }
            encoder.output = Bytes::from(std::mem::take(match &mut encoder.codec {
                Codec::Gzip(gzip) => gzip.get_mut(),
                Codec::Zstd(zstd) => zstd.get_mut(),
            }));
        }
        Poll::Ready(Ok(Filled::Data(encoder.output.len())))
    }

    fn front(&self) -> &[u8] {
        &self.encoder.output
    }

    fn consume(&mut self, n: usize) {
        let _ = self.take(n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        self.encoder.output.split_to(n.min(self.encoder.output.len()))
    }
}
