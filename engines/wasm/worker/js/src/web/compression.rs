//! Native functions of `compression.js`.

use std::io::{self, BufRead, Cursor, ErrorKind, Read};

use flate2::{Compression, bufread};
use rquickjs::{Ctx, Exception, Object, Result, function::Func};

use crate::runtime::{Binary, Reservation, Text, scope::Resource};

/// The most bytes that one step returns, however well its input is compressed.
const OUTPUT_SIZE: usize = 64 << 10;
/// The approximate native memory of a codec with its input, in bytes.
const ENCODER_SIZE: usize = 384 << 10;
const DECODER_SIZE: usize = 112 << 10;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("createCodec", Func::from(create_codec))?;
    native.set("step", Func::from(step))
}

/// The current chunk of a stream. After it, reads fail with `WouldBlock` unless it is the last.
#[derive(Default)]
struct Input {
    chunk: Cursor<Vec<u8>>,
    is_last: bool,
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.chunk.read(buffer)
    }
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        match self.chunk.fill_buf()? {
            [] if !self.is_last => Err(ErrorKind::WouldBlock.into()),
            rest => Ok(rest),
        }
    }

    fn consume(&mut self, count: usize) {
        self.chunk.consume(count);
    }
}

/// An encoder or a decoder.
trait Codec: Read {
    fn input(&mut self) -> &mut Input;
}

macro_rules! impl_codec {
    ($($name:ident)*) => {
        $(impl Codec for bufread::$name<Input> {
            fn input(&mut self) -> &mut Input {
                self.get_mut()
            }
        })*
    };
}
impl_codec!(GzEncoder GzDecoder ZlibEncoder ZlibDecoder DeflateEncoder DeflateDecoder);

/// Returns a codec as a resource, so that it is freed with its request even if the isolate never runs finalizers.
fn create_codec(ctx: Ctx<'_>, Text(format): Text, compress: bool) -> Result<Resource> {
    let (input, level) = (Input::default(), Compression::default());
    let codec: Box<dyn Codec> = match (format.as_str(), compress) {
        ("gzip", true) => Box::new(bufread::GzEncoder::new(input, level)),
        ("gzip", false) => Box::new(bufread::GzDecoder::new(input)),
        ("deflate", true) => Box::new(bufread::ZlibEncoder::new(input, level)),
        ("deflate", false) => Box::new(bufread::ZlibDecoder::new(input)),
        ("deflate-raw", true) => Box::new(bufread::DeflateEncoder::new(input, level)),
        ("deflate-raw", false) => Box::new(bufread::DeflateDecoder::new(input)),
        _ => {
            return Err(Exception::throw_type(
                &ctx,
                "The format must be 'deflate', 'deflate-raw' or 'gzip'.",
            ));
        }
    };
    let reservation = Reservation::new(if compress { ENCODER_SIZE } else { DECODER_SIZE });
    Ok(Resource::new((codec, reservation)))
}

/// Converts a chunk. Call it again without one until it returns `undefined` instead of output.
fn step(ctx: Ctx<'_>, codec: Resource, chunk: Option<Binary>, is_last: bool) -> Result<Option<Binary>> {
    let result = codec.with(|(codec, _): &mut (Box<dyn Codec>, Reservation)| {
        codec.input().is_last = is_last;
        if let Some(Binary(chunk)) = chunk {
            codec.input().chunk = Cursor::new(chunk);
        }
        let mut output = vec![0; OUTPUT_SIZE];
        match codec.read(&mut output) {
            Ok(0) if codec.input().fill_buf().is_ok_and(|rest| !rest.is_empty()) => Err("trailing bytes".to_owned()),
            Ok(count) => {
                output.truncate(count);
                Ok((count > 0).then_some(Binary(output)))
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    });
    result
        .ok_or_else(|| {
            Exception::throw_type(
                &ctx,
                "Cannot use a stream after the request that created it has finished.",
            )
        })?
        .map_err(|cause| Exception::throw_type(&ctx, &format!("Decompression failed: {cause}")))
}
