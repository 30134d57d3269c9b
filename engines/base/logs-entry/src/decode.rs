//! Turns stored bytes into lines of text: decompression, encodings and line ends.
//!
//! A byte order mark decides the encoding, and then the user's choice. Everything else is UTF-8 with replacement
//! characters. Nothing is guessed: readers report what [`invalid_bytes`] and [`has_interleaved_nuls`] find.

mod check;

use std::borrow::Cow;
use std::io::{self, BufReader, Read};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use memchr::memchr;

pub use check::{InvalidBytes, has_interleaved_nuls, invalid_bytes};

/// The number of bytes by which input is recognised.
pub const HEAD_BYTES: usize = 64 << 10;
/// The length of the longest signature at the start of a file.
const SIGNATURE_BYTES: usize = 10;
/// The memory limit for an xz stream, in KiB. `xz -9` needs 65 MiB.
const MAX_XZ_MEMORY_KIB: u32 = 1 << 20;
/// The number of layers of compression that are removed. logrotate sometimes compresses a file twice.
const MAX_LAYERS: usize = 4;

type Input = Box<dyn Read + Send>;

/// A format that [`open`] decompresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// bzip2.
    Bzip2,
    /// gzip.
    Gzip,
    /// xz.
    Xz,
    /// Zstandard.
    Zstd,
}

/// Returns the compression of input that starts with `head`.
pub fn compression(head: &[u8]) -> Option<Compression> {
    match head {
        [0x1f, 0x8b, ..] => Some(Compression::Gzip),
        // pzstd starts with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Compression::Zstd),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Compression::Xz),
        [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, ..] | [b'B', b'Z', b'h', _, 0x17, 0x72, ..] => {
            Some(Compression::Bzip2)
        }
        _ => None,
    }
}

/// Fails for input that is recognisably not a text log.
pub fn check_supported(head: &[u8]) -> io::Result<()> {
    let (kind, remedy) = match head {
        [b'P', b'K', 3, 4, ..] => ("a zip archive", "unpack it first"),
        [b'7', b'z', 0xbc, 0xaf, ..] => ("a 7z archive", "unpack it first"),
        [0x04, 0x22, 0x4d, 0x18, ..] => ("lz4", "pipe it through lz4cat"),
        [0x1f, 0x9d, ..] => ("compress (.Z)", "pipe it through zcat"),
        [0x5d, 0, 0, ..] | [b'L', b'Z', b'I', b'P', 1, ..] => ("lzma or lzip", "pipe it through xzcat"),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => ("UTF-32", "pipe it through iconv -f UTF-32 -t UTF-8"),
        [b'P', b'A', b'R', b'1' | b'E', 0..0x20, ..] if !head[4].is_ascii_whitespace() => (
            "a Parquet file",
            "convert it to JSON or CSV, for example with duckdb -json",
        ),
        [b'O', b'R', b'C', 0..0x20, ..] if head.contains(&0) => ("an ORC file", "convert it to JSON or CSV"),
        [b'O', b'b', b'j', 1, ..] => ("an Avro file", "pipe it from avro-tools tojson"),
        [0xd4, 0xc3, 0xb2, 0xa1, ..] | [0xa1, 0xb2, 0xc3, 0xd4, ..] | [0x4d, 0x3c, 0xb2, 0xa1, ..] => {
            ("a packet capture", "pipe it from tshark -T json -r")
        }
        [0x0a, 0x0d, 0x0d, 0x0a, _, _, 0, 0, ..] => ("a packet capture", "pipe it from tshark -T json -r"),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => ("an Excel or Office file", "export it as CSV"),
        [0xfe, b'b', b'i', b'n', ..] => ("a MySQL binary log", "pipe it from mysqlbinlog"),
        _ if head.starts_with(b"ARROW1\0") => ("an Arrow file", "convert it to JSON or CSV"),
        _ if head.starts_with(b"SQLite format 3\0") => ("an SQLite database", "pipe a query from sqlite3 -json"),
        _ if head.get(8..12) == Some(b"DUCK") && head.contains(&0) => {
            ("a DuckDB database", "pipe a query from duckdb -json")
        }
        _ if head.starts_with(b"\xff\x06\0\0sNaPpY") => ("snappy", "unpack it first"),
        _ if head.starts_with(b"%PDF-") => ("a PDF document", "pipe it from pdftotext"),
        _ if head.starts_with(b"LPKSHHRH") => ("a journal file", "pipe it from journalctl -o json --file"),
        _ if head.starts_with(b"ElfFile\0") => ("a Windows event log", "export it as text"),
        _ if matches!(head.get(257..263), Some(b"ustar\0" | b"ustar ")) && head[99] == 0 => {
            ("a tar archive", "unpack it first")
        }
        _ => return Ok(()),
    };
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("unsupported format, {kind}: {remedy}"),
    ))
}

/// Returns whether an encoding is UTF-16, whose bytes cannot be split at line feeds.
pub fn is_utf16(encoding: &'static Encoding) -> bool {
    encoding == UTF_16LE || encoding == UTF_16BE
}

/// Returns the bytes of a line feed.
pub fn line_feed(encoding: &'static Encoding) -> &'static [u8] {
    if encoding == UTF_16LE {
        b"\n\0"
    } else if encoding == UTF_16BE {
        b"\0\n"
    } else {
        b"\n"
    }
}

/// Returns the encoding of text that starts with `head`, unless that is UTF-8.
///
/// Fails if UTF-16 was chosen for other text. Nearly any bytes are valid UTF-16, so no later check would notice.
pub fn encoding(head: &[u8], chosen: Option<&'static Encoding>) -> io::Result<Option<&'static Encoding>> {
    let marked = Encoding::for_bom(head).map(|(encoding, _)| encoding);
    if let Some(chosen) = chosen.filter(|chosen| marked.is_none() && is_utf16(chosen)) {
        // A log has at least line ends in ASCII.
        let has_ascii = chosen
            .decode_without_bom_handling(head)
            .0
            .contains(|c: char| c.is_ascii());
        if !has_ascii && head.contains(&b'\n') {
            let message = format!("the text is not {}: set another encoding (--encoding)", chosen.name());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    Ok(marked.or(chosen).filter(|encoding| *encoding != UTF_8))
}

/// Whether lines end with a carriage return alone.
fn has_bare_returns(head: &[u8]) -> bool {
    let text = head.trim_ascii_end();
    memchr(b'\n', text).is_none() && memchr(b'\r', text).is_some()
}

/// Whether a file that starts with `head` must be read through [`open`].
pub fn is_needed(head: &[u8], chosen: Option<&'static Encoding>) -> io::Result<bool> {
    check_supported(head)?;
    Ok(compression(head).is_some() || encoding(head, chosen)?.is_some() || has_bare_returns(head))
}

/// Whether a file that starts with `head` may be a log, whatever its name.
pub fn is_text(head: &[u8]) -> bool {
    let start = head.iter().position(|c| *c != 0).unwrap_or(head.len());
    let text = &head[start..];
    let (lines, rest) = text.split_at(memchr(0, text).unwrap_or(text.len()));
    // A hole may follow the first lines.
    let is_hole = lines.ends_with(b"\n") && rest.starts_with(&[0; qd_os::sparse::MIN_HOLE_BYTES]);
    let is_plain = !lines.is_empty() && (rest.is_empty() || is_hole);
    // UTF-16 without a mark is opened too, so that it is decoded as configured, or else reported.
    let is_wide = Encoding::for_bom(head).is_some_and(|(marked, _)| is_utf16(marked)) || has_interleaved_nuls(head);
    is_plain || is_wide || compression(head).is_some()
}

/// Returns the first bytes of a stream, and the whole stream. It waits only for as much as a signature or one line needs.
fn peek(mut input: Input) -> io::Result<(Vec<u8>, Input)> {
    let (mut head, mut length) = (vec![0; HEAD_BYTES], 0);
    while length < SIGNATURE_BYTES && !head[..length].contains(&b'\n') {
        match input.read(&mut head[length..]) {
            Ok(0) => break,
            Ok(count) => length += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    head.truncate(length);
    Ok((head.clone(), Box::new(io::Cursor::new(head).chain(input))))
}

/// A reader of text with a line feed after each line. Only invalid bytes of UTF-8 are passed on unreplaced.
pub struct TextReader {
    input: Input,
    encoding: Option<&'static Encoding>,
}

impl TextReader {
    /// Returns the encoding from which the text is converted, if it is.
    pub fn encoding(&self) -> Option<&'static Encoding> {
        self.encoding
    }
}

impl std::fmt::Debug for TextReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TextReader").field(&self.encoding).finish()
    }
}

impl Read for TextReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.input.read(buf)
    }
}

/// Decompresses input, and converts its encoding and line ends.
pub fn open(input: Input, chosen: Option<&'static Encoding>) -> io::Result<TextReader> {
    let (mut head, mut input) = peek(input)?;
    for _ in 0..MAX_LAYERS {
        let Some(kind) = compression(&head) else { break };
        let packed = BufReader::with_capacity(HEAD_BYTES, input);
        (head, input) = peek(match kind {
            Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(packed)),
            Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(packed)),
            Compression::Xz => Box::new(lzma_rust2::XzReader::new_mem_limit(packed, true, MAX_XZ_MEMORY_KIB)),
            Compression::Zstd => Box::new(zstd::stream::read::Decoder::with_buffer(packed)?),
        })?;
    }
    if compression(&head).is_some() {
        return Err(io::Error::other(format!("compressed more than {MAX_LAYERS} times")));
    }
    check_supported(&head)?;
    let encoding = encoding(&head, chosen)?;
    if encoding.is_some() {
        let mut builder = encoding_rs_io::DecodeReaderBytesBuilder::new();
        (head, input) = peek(Box::new(builder.encoding(encoding).strip_bom(true).build(input)))?;
    }
    if has_bare_returns(&head) {
        input = Box::new(BareReturns {
            input,
            after_return: false,
        });
    }
    Ok(TextReader { input, encoding })
}

/// A reader that turns CR and CR LF into LF.
struct BareReturns {
    input: Input,
    after_return: bool,
}

impl Read for BareReturns {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let (count, mut kept) = (self.input.read(buf)?, 0);
            for i in 0..count {
                let byte = buf[i];
                if !(std::mem::replace(&mut self.after_return, byte == b'\r') && byte == b'\n') {
                    buf[kept] = if byte == b'\r' { b'\n' } else { byte };
                    kept += 1;
                }
            }
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}

/// Returns a line of UTF-8 as text, with replacement characters for its invalid bytes.
#[inline]
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    // `from_utf8_lossy` alone is several times slower on valid text.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}
