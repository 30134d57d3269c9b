//! Reads configuration files and locates their errors.

use std::{fs::File, io, io::Read, path::Path};

use qd_build_graph::Location;
use qd_tree::{ConfigError, FileId, Format, MAX_FILE_BYTES, Node, Span};
use serde::de::DeserializeOwned;

use crate::turbo::Error;

/// A text file of the repository.
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    /// Reads a regular file without its byte order mark. Returns `None` if there is none at `path`.
    pub(crate) fn read(root: &Path, path: &str) -> Result<Option<Source>, Error> {
        let (file, mut bytes) = (root.join(path), Vec::new());
        let failed = |cause: &dyn std::fmt::Display| Error::new(format!("cannot read {path}: {cause}"));
        match file.metadata() {
            Ok(metadata) if metadata.len() > MAX_FILE_BYTES as u64 => return Err(failed(&"it is larger than 16 MiB")),
            Ok(metadata) if metadata.is_file() => {}
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(failed(&error)),
            _ => return Ok(None),
        }
        let read = File::open(file).and_then(|mut file| file.read_to_end(&mut bytes));
        read.map_err(|error| failed(&error))?;
        let text = str::from_utf8(&bytes).map_err(|_| failed(&"invalid UTF-8"))?;
        let (path, text) = (path.to_owned(), text.trim_start_matches('\u{feff}').to_owned());
        Ok(Some(Source { path, text }))
    }

    /// Parses YAML, or JSON with comments and trailing commas.
    pub(crate) fn parse(&self) -> Result<Node, Error> {
        let parsed = match Format::from_path(Path::new(&self.path)) {
            Some(Format::Yaml) => qd_tree::parse(&self.text, Format::Yaml, FileId(0)),
            _ => qd_tree::parse(&blank_comments(&self.text), Format::Json, FileId(0)),
        };
        parsed.map_err(|errors| self.convert(errors.first().unwrap_or(&ConfigError::new("invalid syntax"))))
    }

    /// Parses strict JSON in which, as for npm, the last of two equal keys counts.
    pub(crate) fn parse_json(&self) -> Result<serde_json::Value, Error> {
        serde_json::from_str(&self.text).map_err(|error| {
            let (path, line) = (self.path.clone(), error.line() as u32);
            Error::at(Some(Location { path, line }), format!("invalid JSON: {error}"))
        })
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, node: &Node) -> Result<T, Error> {
        qd_tree::decode(node).map_err(|error| self.convert(&error.at(node.span)))
    }

    pub(crate) fn locate(&self, span: Option<Span>) -> Option<Location> {
        let before = self.text.as_bytes().iter().take(span.map_or(0, |s| s.start as usize));
        let (path, line) = (self.path.clone(), before.filter(|b| **b == b'\n').count() as u32 + 1);
        Some(Location { path, line })
    }

    pub(crate) fn error(&self, span: Option<Span>, message: impl Into<String>) -> Error {
        Error::at(self.locate(span), message)
    }

    fn convert(&self, error: &ConfigError) -> Error {
        self.error(error.span, error.to_string())
    }
}

/// Replaces comments and trailing commas by spaces, so that offsets stay valid.
fn blank_comments(text: &str) -> String {
    let mut json = text.as_bytes().to_vec();
    let (mut offset, mut comma, mut is_quoted) = (0, None, false);
    while let Some(rest @ [byte, ..]) = text.as_bytes().get(offset..) {
        let mut length = 1;
        match rest {
            [b'\\', ..] => length = 2,
            [b'"', ..] => (is_quoted, comma) = (!is_quoted, None),
            _ if is_quoted || byte.is_ascii_whitespace() => {}
            [b'/', kind @ (b'/' | b'*'), body @ ..] => {
                let end = match kind {
                    b'/' => Some(body.iter().take_while(|byte| !b"\r\n".contains(byte)).count()),
                    _ => body.windows(2).position(|pair| pair == b"*/").map(|at| at + 2),
                };
                let Some(end) = end else { break };
                length = end + 2;
                json[offset..offset + length].fill(b' ');
            }
            [b']' | b'}', ..] => comma.take().into_iter().for_each(|at: usize| json[at] = b' '),
            _ => comma = (*byte == b',').then_some(offset),
        }
        offset += length;
    }
    String::from_utf8_lossy(&json).into_owned()
}

/// Appends a relative path or pattern to a directory and resolves `.` and `..`. Returns `None` outside the root.
pub(crate) fn join(directory: &str, path: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    (!path.starts_with('/')).then(|| parts.join("/"))
}

/// Returns the path of a file name in a directory, which is empty for the root.
pub(crate) fn child(directory: &str, name: &str) -> String {
    let separator = if directory.is_empty() { "" } else { "/" };
    format!("{directory}{separator}{name}")
}
