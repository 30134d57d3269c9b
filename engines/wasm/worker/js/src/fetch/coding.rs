//! Keeps `Content-Encoding` true to the body. A Worker sees decoded bytes, and an untouched body is not recoded.

use std::{
    io::{self, Read, Write},
    mem,
    sync::Arc,
};

use bytes::{Buf, Bytes};
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use qd_worker_model::{Body, Headers, NetworkError};

use crate::runtime::Reservation;

/// The most that one step decodes, so that a small input cannot expand without backpressure.
const CHUNK_BYTES: usize = 32 << 10;
/// The approximate size of a compressor's or decompressor's state.
const STATE_BYTES: usize = 256 << 10;

/// The codings that workerd decodes. Bodies with any other are left as they are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coding {
    Gzip,
    Brotli,
}

fn is_content_encoding(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"content-encoding")
}

impl Coding {
    pub(super) fn from_headers(headers: &Headers) -> Option<Coding> {
        let mut values = headers
            .iter()
            .filter(|(name, _)| is_content_encoding(name))
            .map(|(_, value)| value);
        match (values.next()?, values.next()) {
            (value, None) if value.eq_ignore_ascii_case(b"gzip") => Some(Coding::Gzip),
            (value, None) if value.eq_ignore_ascii_case(b"br") => Some(Coding::Brotli),
            _ => None,
        }
    }
}

/// Removes the codings that cannot be decoded from the `Accept-Encoding` of an outbound request.
///
/// A Worker often passes on a browser's header, which offers zstd. On Cloudflare it would see only `br` and `gzip`.
pub(super) fn restrict_accepted(headers: &mut Headers) {
    let is_decoded = |item: &&[u8]| {
        let name = item.split(|&byte| byte == b';').next().unwrap_or_default().trim_ascii();
        let mut names = ["br", "gzip", "identity"].iter();
        names.any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
    };
    for (_, value) in headers.iter_mut().filter(|(name, _)| name == "accept-encoding") {
        let items = value.split(|&byte| byte == b',').map(<[u8]>::trim_ascii);
        let kept = Vec::from_iter(items.filter(is_decoded)).join(&b", "[..]);
        *value = if kept.is_empty() {
            "identity".into()
        } else {
            kept.into()
        };
    }
}

/// Converts a body from its `actual` coding to the one in `headers`, unless the Worker has encoded it itself.
pub(super) fn conform(body: Body, actual: Option<Coding>, headers: &mut Headers, is_encoded: bool) -> Body {
    let declared = Coding::from_headers(headers);
    let body = match actual {
        _ if actual == declared || matches!(body, Body::Empty) => return body,
        Some(coding) => decode(body, coding),
        None => body,
    };
    match declared {
        Some(Coding::Gzip) if !is_encoded => return gzip(body),
        // There is no Brotli encoder, so the header changes instead of the body.
        Some(Coding::Brotli) if !is_encoded => headers.retain(|(name, _)| !is_content_encoding(name)),
        _ => {}
    }
    body
}

fn into_chunks(body: Body) -> BoxStream<'static, Result<Bytes, NetworkError>> {
    match body {
        Body::Empty => stream::empty().boxed(),
        Body::Full(data) => stream::iter([Ok(data)]).boxed(),
        Body::Stream { chunks, .. } => chunks,
    }
}

fn gzip(body: Body) -> Body {
    let failure = |error: io::Error| NetworkError(format!("cannot compress the body: {error}"));
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let state = (into_chunks(body), encoder, Bytes::new(), Reservation::new(STATE_BYTES));
    let chunks = stream::try_unfold(Some(state), move |state| async move {
        let Some((mut chunks, mut encoder, mut input, memory)) = state else {
            return Ok(None);
        };
        while input.is_empty() {
            match chunks.try_next().await? {
                Some(chunk) => input = chunk,
                None => return Ok(Some((encoder.finish().map_err(failure)?.into(), None))),
            }
        }
        // Flushing sends each chunk of a slow stream at once.
        let part = input.split_to(input.len().min(CHUNK_BYTES));
        encoder
            .write_all(&part)
            .and_then(|()| encoder.flush())
            .map_err(failure)?;
        Ok(Some((
            Bytes::from(mem::take(encoder.get_mut())),
            Some((chunks, encoder, input, memory)),
        )))
    });
    Body::Stream {
        length: None,
        chunks: chunks.boxed(),
    }
}

/// The input of a decoder: `None` at the end, and empty while the next chunk is awaited.
#[derive(Clone)]
struct Input(Arc<Mutex<Option<Bytes>>>);

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut *self.0.lock() {
            None => Ok(0),
            Some(data) if data.is_empty() => Err(io::ErrorKind::WouldBlock.into()),
            Some(data) => data.reader().read(buffer),
        }
    }
}

pub(super) fn decode(body: Body, coding: Coding) -> Body {
    let memory = Reservation::new(STATE_BYTES);
    let start = async move {
        let mut chunks = into_chunks(body).try_filter(|chunk| std::future::ready(!chunk.is_empty()));
        let Some(first) = chunks.try_next().await? else {
            return Ok(stream::empty().boxed());
        };
        // The decoder also accepts this extension of Brotli, whose window can take a gigabyte.
        if coding == Coding::Brotli && first[0] == 0x11 {
            return Err(NetworkError(
                "cannot decompress the body: invalid Brotli window size".into(),
            ));
        }
        let input = Input(Arc::new(Mutex::new(Some(first))));
        let decoder: Box<dyn Read + Send> = match coding {
            Coding::Gzip => Box::new(MultiGzDecoder::new(input.clone())),
            Coding::Brotli => Box::new(brotli_decompressor::Decompressor::new(input.clone(), CHUNK_BYTES)),
        };
        let decoded = stream::try_unfold((chunks, input, decoder, memory), |mut state| async move {
            let (chunks, input, decoder, _) = &mut state;
            let mut output = vec![0; CHUNK_BYTES];
            loop {
                match decoder.read(&mut output) {
                    Ok(0) => return Ok(None),
                    Ok(size) => return Ok(Some((Bytes::copy_from_slice(&output[..size]), state))),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        let next = chunks.try_next().await?;
                        *input.0.lock() = next;
                    }
                    Err(error) => return Err(NetworkError(format!("cannot decompress the body: {error}"))),
                }
            }
        });
        Ok(decoded.boxed())
    };
    Body::Stream {
        length: None,
        chunks: stream::once(start).try_flatten().boxed(),
    }
}
