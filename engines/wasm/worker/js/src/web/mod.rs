//! The web APIs other than fetch: streams, URLs, text encoding, cryptography, blobs, forms, events and dates.
//!
//! The rest of the runtime may use these exports besides the globals:
//!
//! | Extension | Export | Result |
//! | --- | --- | --- |
//! | `streams` | `isDisturbed(stream)` | Whether a stream was read or cancelled |
//! | `streams` | `knownLength(stream)` | The size in bytes, as of a `FixedLengthStream`, or `undefined` |
//! | `streams` | `streamFromPull(pull, cancel, length)` | A byte stream that calls `pull()` once per read |
//! | `streams` | `streamFromBytes(bytes)` | A byte stream of a copy of a `Uint8Array` |
//! | `blob` | `blobBytes(blob)` | A blob's `Uint8Array`, which must not be modified |
//! | `form` | `encodeFormData(form)` | `{ bytes, type }`, where `type` is the Content-Type with its boundary |
//! | `form` | `parseFormData(bytes, type)` | A `FormData` from a multipart or URL-encoded body, or a `TypeError` |
//!
//! `pull()` returns a `Uint8Array`, or `null` or `undefined` at the end, or a promise of one of those. Like every byte
//! stream, this one detaches the buffers that it receives. `cancel(reason)` and `length` are optional.

mod compression;
pub(crate) mod crypto;
mod encoding;
mod html;
mod locale;
mod pattern;
mod regexp;
mod sort;
mod url;

pub(crate) use regexp::prepare_regexp;

use crate::runtime::Extension;

/// Describes the source file `NAME.js`, with a space-separated list of its globals.
macro_rules! extension {
    ($name:literal, $natives:expr, $($global:ident)*) => {
        Extension {
            name: $name,
            source: include_str!(concat!($name, ".js")),
            globals: &[$(stringify!($global)),*],
            natives: $natives,
        }
    };
}

pub(crate) const EXTENSIONS: &[Extension] = &[
    extension!("blob", |_| Ok(()), Blob File),
    extension!("clone", |_| Ok(()), structuredClone),
    extension!("collation", |_| Ok(()),),
    extension!("compression", compression::register, CompressionStream DecompressionStream),
    extension!("date", |_| Ok(()), Date),
    extension!("date_format", locale::register,),
    extension!("date_parser", |_| Ok(()),),
    extension!("encoding", encoding::register, TextDecoder TextEncoder),
    extension!("events", |_| Ok(()), AbortController AbortSignal CustomEvent Event EventTarget),
    extension!("form", |_| Ok(()), FormData),
    extension!("html", html::register, HTMLRewriter),
    extension!("intl", locale::register, Intl),
    extension!("locale", |_| Ok(()),),
    extension!("negotiation", |_| Ok(()),),
    extension!("number_format", |_| Ok(()),),
    extension!("pattern", pattern::register, URLPattern),
    extension!("regexp", regexp::register,),
    extension!("streams", |_| Ok(()),
        ByteLengthQueuingStrategy CountQueuingStrategy ReadableByteStreamController ReadableStream
        ReadableStreamBYOBReader ReadableStreamBYOBRequest ReadableStreamDefaultController ReadableStreamDefaultReader),
    extension!("transform", |_| Ok(()),
        FixedLengthStream IdentityTransformStream TextDecoderStream TextEncoderStream TransformStream
        TransformStreamDefaultController),
    extension!("url", url::register, URL URLSearchParams),
    extension!("v8", sort::register,),
    extension!("writable", |_| Ok(()), WritableStream WritableStreamDefaultController WritableStreamDefaultWriter),
];
