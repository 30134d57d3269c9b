//! Bounded reading of text files that users edit.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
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
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => str::from_utf8(rest).map(str::to_owned).map_err(|error| {
            let offset = bytes.len() - rest.len() + error.valid_up_to();
            let line = bytes[..offset].split(|byte| *byte == b'\n').count();
            io::Error::new(
                ErrorKind::InvalidData,
                format!("the file is not UTF-8: byte {offset}, in line {line}"),
            )
        }),
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> io::Result<String> {
    let (pairs, rest) = bytes.as_chunks();
    char::decode_utf16(pairs.iter().copied().map(unit))
        .collect::<Result<String, _>>()
        .ok()
        .filter(|_| rest.is_empty())
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the file is not UTF-8 or valid UTF-16"))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            "the file is not UTF-8: byte 2, in line 2"
        );
        assert_eq!(read_text("/dev/zero", 6).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
