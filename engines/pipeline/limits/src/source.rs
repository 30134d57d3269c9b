//! Limits on VRL source text, checked before the lexer, which takes quadratic time on brackets and paths.

use crate::{LimitError, MAX_DEPTH, check_depth, nesting::skip_string};

const MAX_SOURCE_BYTES: usize = 1 << 20;

/// A limit that the source exceeds at a byte offset.
#[derive(Debug)]
pub(crate) struct SourceError {
    pub(crate) offset: usize,
    pub(crate) error: LimitError,
}

impl LimitError {
    pub(crate) fn at(self, offset: usize) -> SourceError {
        SourceError { offset, error: self }
    }
}

pub(crate) fn check(text: &[u8]) -> Result<(), SourceError> {
    if text.len() > MAX_SOURCE_BYTES {
        return Err(LimitError::Size("the program", MAX_SOURCE_BYTES).at(MAX_SOURCE_BYTES));
    }
    // Grok patterns hold paths too: `%{matcher:path}`.
    for start in memchr::memmem::find_iter(text, b"%{") {
        let pattern = text[start + 2..].iter().take_while(|byte| !b"%}( \n".contains(byte));
        let segments = pattern.filter(|byte| b".[".contains(byte)).count();
        check_depth("the path", segments, MAX_DEPTH).map_err(|error| error.at(start))?;
    }
    // For each open bracket, the number of path segments before it.
    let mut open = Vec::new();
    let (mut at, mut segments) = (0, 0);
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' | b'\'' => at = skip_string(text, at) - 1,
            b'#' => at += memchr::memchr(b'\n', &text[at..]).unwrap_or(text.len()) - 1,
            b'(' | b'[' | b'{' => open.push(std::mem::take(&mut segments)),
            b']' => segments = open.pop().unwrap_or(0) + 1,
            b')' | b'}' => segments = open.pop().unwrap_or(0),
            b'.' => segments += 1,
            b'_' | b'@' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => {}
            _ => segments = 0,
        }
        check_depth("the expression", open.len(), MAX_DEPTH)
            .and(check_depth("the path", segments, MAX_DEPTH))
            .map_err(|error| error.at(at))?;
        at += 1;
    }
    Ok(())
}
