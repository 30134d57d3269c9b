//! Bounded reading: text files that users edit, and buffers that may end early.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    os::unix::fs::FileExt,
    path::Path,
};

/// Reads UTF-8, or UTF-16 with a byte order mark. The mark is not part of the result.
///
/// # Errors
/// I/O errors, a file of more than `max_bytes`, and invalid text (with its line).
pub fn read_text(path: impl AsRef<Path>, max_bytes: usize) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take((max_bytes as u64).saturating_add(1))
        .read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        let message = format!("the file is too large: at most {max_bytes} bytes are allowed");
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    decode_text(&bytes)
}

/// Decodes UTF-8, or the encoding that a byte order mark names. The mark is not part of the result.
///
/// # Errors
/// Invalid text, with its line.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if !has_errors {
        return Ok(text.into_owned());
    }
    let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    let line = valid.split('\n').count();
    let message = format!("the file is not {}: invalid bytes in line {line}", encoding.name());
    Err(io::Error::new(ErrorKind::InvalidData, message))
}

/// Calls `read` with the unfilled rest of `buffer` and its offset, until the buffer is full or `read` returns 0.
/// Returns the number of bytes read.
///
/// # Errors
/// The first error of `read` other than an interruption.
pub fn fill_with(buffer: &mut [u8], mut read: impl FnMut(&mut [u8], u64) -> io::Result<usize>) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match read(&mut buffer[filled..], filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Like [`fill_with`], from a reader.
pub fn fill(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    fill_with(buffer, |rest, _| reader.read(rest))
}

/// Like [`fill_with`], from an offset in a file.
pub fn fill_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    fill_with(buffer, |rest, filled| file.read_at(rest, offset + filled))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_continues_after_short_and_interrupted_reads() {
        let mut buffer = [0; 4];
        assert_eq!(
            fill(&mut b"ab".as_slice().chain(b"cde".as_slice()), &mut buffer).unwrap(),
            4
        );
        assert_eq!(&buffer, b"abcd");
        let file = crate::descriptors::memory_file(b"12345").unwrap();
        assert_eq!(fill_at(&file, &mut buffer, 3).unwrap(), 2);
        assert_eq!(&buffer, b"45cd");
        let mut results = vec![Ok(0), Ok(1), Err(ErrorKind::Interrupted.into()), Ok(2)];
        assert_eq!(fill_with(&mut buffer, |_, _| results.pop().unwrap()).unwrap(), 3);
    }

    #[test]
    fn text_is_decoded_and_bounded() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_text(&file, 6).map_err(|error| error.to_string())
        };
        for bytes in ["\u{feff}aé".as_bytes(), b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"] {
            assert_eq!(read(bytes).unwrap(), "aé");
        }
        assert_eq!(
            read(b"a\n\xe9").unwrap_err(),
            "the file is not UTF-8: invalid bytes in line 2"
        );
        assert_eq!(
            read(b"\xff\xfea\0b").unwrap_err(),
            "the file is not UTF-16LE: invalid bytes in line 1"
        );
        assert_eq!(read_text("/dev/zero", 6).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
