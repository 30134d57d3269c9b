//! Decodes content encodings, with a limit on the output size.

use std::io::Read;

/// Maximum number of encodings per body.
pub const MAX_ENCODINGS: usize = 4;

/// The reason that decoding stopped early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// The output limit was reached.
    Limit,
    /// The input is truncated or corrupt.
    Broken(String),
    /// The encoding is unsupported and was left in place.
    Unknown(String),
}

/// A body without its encodings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodedBody {
    /// The decoded bytes.
    pub bytes: Vec<u8>,
    /// Set if the result is incomplete.
    pub stopped: Option<StopReason>,
}

/// Log2 of the maximum zstd window: 8 MiB, as HTTP allows (RFC 9659).
const ZSTD_WINDOW: u32 = 23;

/// Removes the encodings listed in `content-encoding`, last first, with at most `limit` bytes of output each. A
/// truncated or corrupt body is decoded as far as possible.
pub fn decode(body: &[u8], content_encoding: &str, limit: usize) -> DecodedBody {
    let mut decoded = DecodedBody {
        bytes: body.to_vec(),
        stopped: None,
    };
    let names = content_encoding.split(',').map(str::trim).filter(|n| !n.is_empty());
    let names: Vec<String> = names.map(str::to_ascii_lowercase).filter(|n| n != "identity").collect();
    if names.len() > MAX_ENCODINGS {
        decoded.stopped = Some(StopReason::Unknown(format!("{} encodings", names.len())));
        return decoded;
    }
    for name in names.iter().rev() {
        let input = decoded.bytes.as_slice();
        let (bytes, stopped) = match name.as_str() {
            "gzip" | "x-gzip" => take(flate2::read::MultiGzDecoder::new(input), limit),
            "deflate" => deflate(input, limit),
            "br" => take(brotli_decompressor::Decompressor::new(input, 4_096), limit),
            "zstd" => match zstd::stream::read::Decoder::new(input) {
                Ok(mut decoder) => match decoder.window_log_max(ZSTD_WINDOW) {
                    Ok(()) => take(decoder, limit),
                    Err(error) => (Vec::new(), Some(StopReason::Broken(error.to_string()))),
                },
                Err(error) => (Vec::new(), Some(StopReason::Broken(error.to_string()))),
            },
            other => {
                decoded.stopped = Some(StopReason::Unknown(other.chars().take(40).collect()));
                return decoded;
            }
        };
        // Keep the first reason: an outer truncation also truncates every inner layer.
        decoded.stopped = decoded.stopped.or(stopped);
        decoded.bytes = bytes;
    }
    decoded
}

fn take(mut reader: impl Read, limit: usize) -> (Vec<u8>, Option<StopReason>) {
    let mut out = Vec::new();
    let mut block = [0; 8_192];
    loop {
        match reader.read(&mut block) {
            Ok(0) => return (out, None),
            Ok(n) => {
                let room = limit - out.len();
                out.extend_from_slice(block.get(..n.min(room)).unwrap_or_default());
                if n > room {
                    return (out, Some(StopReason::Limit));
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return (out, Some(StopReason::Broken(error.to_string()))),
        }
    }
}

/// `deflate` is zlib's format by the standard, and bare by some servers.
fn deflate(input: &[u8], limit: usize) -> (Vec<u8>, Option<StopReason>) {
    let (bytes, stopped) = take(flate2::read::ZlibDecoder::new(input), limit);
    if bytes.is_empty() && matches!(stopped, Some(StopReason::Broken(_))) {
        return take(flate2::read::DeflateDecoder::new(input), limit);
    }
    (bytes, stopped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    /// `hello hello hello` as another program's brotli (quality 11) writes it.
    const BROTLI: &[u8] = &[
        27, 16, 0, 248, 141, 148, 110, 222, 68, 85, 134, 150, 108, 32, 111, 1, 79, 28, 96, 28,
    ];

    #[test]
    fn every_encoding_is_taken_away() {
        let text = b"hello hello hello";
        let plain = |body: &[u8], name: &str| {
            let decoded = decode(body, name, 1_000);
            assert_eq!(
                (decoded.bytes.as_slice(), &decoded.stopped),
                (&text[..], &None),
                "{name}"
            );
        };
        plain(text, "");
        plain(text, "identity");
        plain(&gzip(text), "GZIP");
        plain(BROTLI, "br");
        let zstd = zstd::encode_all(&text[..], 3).unwrap();
        plain(&zstd, "zstd");
        plain(&gzip(&zstd), "zstd, gzip");
        let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        zlib.write_all(text).unwrap();
        plain(&zlib.finish().unwrap(), "deflate");
        let mut bare = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
        bare.write_all(text).unwrap();
        plain(&bare.finish().unwrap(), "deflate");
        assert_eq!(
            decode(text, "rot13", 9).stopped,
            Some(StopReason::Unknown("rot13".to_owned()))
        );
        assert!(matches!(
            decode(text, "gzip,gzip,gzip,gzip,gzip", 9).stopped,
            Some(StopReason::Unknown(_))
        ));
    }

    #[test]
    fn a_bomb_stops_at_the_limit() {
        let zeros = vec![0; 50 << 20];
        for (bomb, name) in [
            (gzip(&zeros), "gzip"),
            (gzip(&gzip(&zeros)), "gzip, gzip"),
            (zstd::encode_all(&zeros[..], 3).unwrap(), "zstd"),
        ] {
            assert!(bomb.len() < 1 << 20);
            let decoded = decode(&bomb, name, 1 << 20);
            assert_eq!(
                (decoded.bytes.len(), decoded.stopped),
                (1 << 20, Some(StopReason::Limit)),
                "{name}"
            );
        }
    }

    #[test]
    fn what_was_cut_is_shown_as_far_as_it_goes() {
        let data: Vec<u8> = (0..100_000u32).flat_map(|i| i.to_le_bytes()).collect();
        let whole = gzip(&data);
        let cut = decode(&whole[..whole.len() / 2], "gzip", 1 << 20);
        assert!(matches!(cut.stopped, Some(StopReason::Broken(_))));
        assert!(cut.bytes.len() > 1_000 && data.starts_with(&cut.bytes));
    }

    proptest! {
        #[test]
        fn nothing_panics_and_the_limit_is_kept(
            body in prop::collection::vec(any::<u8>(), 0..200),
            names in prop::collection::vec(prop::sample::select(vec!["gzip", "br", "zstd", "deflate"]), 0..3),
            limit in 0usize..100
        ) {
            let decoded = decode(&body, &names.join(","), limit);
            prop_assert!(names.is_empty() || decoded.bytes.len() <= limit);
        }
    }
}
