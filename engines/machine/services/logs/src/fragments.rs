//! Masks the secrets in lines that a container runtime has split. An entry may be read without its other fragments.

use std::{fs::File, io, ops::Range};

use qd_os::sparse::{self, Excerpt};
use qd_redact::{MAX_CONTEXT_BYTES, Redactor, clip, may_be_fragment};

/// Masks whole lines that follow those in `before`. Their length stays, because it marks Docker's fragments.
pub(crate) fn mask(before: &[u8], lines: &mut [u8]) {
    let all = [before, lines].concat();
    let secrets = Redactor::configured().with_known_values().find_in_context(&all, None);
    clip(&secrets, before.len()..all.len()).for_each(|span| lines[span].fill(b'*'));
}

/// Reads lines as [`sparse::read_lines`] does, and masks them.
pub(crate) fn read_masked(file: &File, range: Range<u64>, line_start: u64) -> io::Result<Excerpt> {
    let mut excerpt = sparse::read_lines(file, range, line_start)?;
    let first = excerpt.text.split(|byte| *byte == b'\n').next();
    if first.is_some_and(may_be_fragment) {
        let start = excerpt.end.saturating_sub(excerpt.text.len() as u64);
        let before = sparse::read_lines(file, start.saturating_sub(MAX_CONTEXT_BYTES as u64)..start, 0)?;
        mask(&before.text, &mut excerpt.text);
    }
    Ok(excerpt)
}

#[cfg(test)]
mod tests {
    use crate::OpenLog;

    #[test]
    fn a_tail_that_starts_within_a_secret_lacks_its_rest() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (record, padding) = ("2020-01-01T00:00:01Z stderr", "a b ".repeat(4096));
        let text = format!("{record} P ERROR {padding}password=plum\n{record} F pear4711 refused\n");
        std::fs::write(&file, text).unwrap();
        let log = OpenLog::open(file.path().to_str().unwrap()).unwrap();
        let (_, message) = log.tail(1 << 10, |entry| entry.message()).unwrap().pop().unwrap();
        assert_eq!(message, "******** refused");
    }
}
