//! Maps positions in a bundle back to the user's files.

use std::{
    path::{Component, Path, PathBuf},
    sync::OnceLock,
};

use serde::Deserialize;

use crate::Position;

/// The file name under which a bundle runs, and which its stack frames have until they are mapped.
pub(crate) const BUNDLE_NAME: &str = "qd-bundle.js";

/// A line and column of the bundle, followed by the source's index, line and column. All count from 0.
type Segment = [i32; 5];

/// A source map of version 3. Its mappings are decoded on first use.
#[derive(Deserialize)]
pub(crate) struct SourceMap {
    sources: Vec<PathBuf>,
    mappings: String,
    #[serde(skip)]
    segments: OnceLock<Vec<Segment>>,
}

impl SourceMap {
    /// Makes the sources absolute, given the canonical directory of the map.
    pub(crate) fn resolve_sources(&mut self, dir: &Path) {
        for source in &mut self.sources {
            let mut path = dir.to_owned();
            for component in source.components() {
                match component {
                    Component::ParentDir => _ = path.pop(),
                    name => path.push(name),
                }
            }
            *source = path;
        }
    }

    /// Returns the origin of a position of the bundle, or `None` for generated code. Lines and columns count from 1.
    pub(crate) fn lookup(&self, line: u32, column: u32) -> Option<Position> {
        let segments = self.segments.get_or_init(|| decode(&self.mappings));
        let target = [i32::try_from(line).ok()? - 1, i32::try_from(column).ok()? - 1];
        let after = segments.partition_point(|segment| segment[..2] <= target[..]);
        let mut nearest = segments.iter().skip(after.saturating_sub(1)).take(2);
        let [_, _, source, line, column] = *nearest.find(|segment| segment[0] == target[0])?;
        Some(Position {
            file: self.sources.get(usize::try_from(source).ok()?)?.clone(),
            line: u32::try_from(line).ok()? + 1,
            column: u32::try_from(column).ok()? + 1,
        })
    }

    /// Replaces each position of the bundle in `text` by its origin, relative to `root` if it is inside.
    pub(crate) fn rewrite(&self, text: &str, root: &Path) -> String {
        let mut parts = text.split(BUNDLE_NAME);
        let mut rewritten = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let origin = split_number(part).and_then(|(line, rest)| {
                let (column, rest) = split_number(rest).unwrap_or((1, rest));
                let Position { file, line, column } = self.lookup(line, column)?;
                Some(format!(
                    "{}:{line}:{column}{rest}",
                    file.strip_prefix(root).unwrap_or(&file).display()
                ))
            });
            rewritten += &origin.unwrap_or_else(|| format!("{BUNDLE_NAME}{part}"));
        }
        rewritten
    }
}

/// Splits `:12rest` into the number and the rest.
fn split_number(text: &str) -> Option<(u32, &str)> {
    let text = text.strip_prefix(':')?;
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

fn decode(mappings: &str) -> Vec<Segment> {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut segments, mut current) = (Vec::new(), [0_i32; 5]);
    for (line, encoded) in (0..).zip(mappings.split(';')) {
        (current[0], current[1]) = (line, 0);
        for segment in encoded.split(',') {
            // Each field is a difference, in groups of five bits with the sign in the lowest.
            let (mut field, mut bits, mut shift) = (1, 0_i32, 0);
            for digit in segment.chars().filter_map(|c| DIGITS.find(c)) {
                bits |= (digit as i32 & 31).wrapping_shl(shift);
                shift = shift.wrapping_add(5);
                if digit & 32 == 0 && field < current.len() {
                    current[field] = current[field].wrapping_add(if bits & 1 == 0 { bits >> 1 } else { -(bits >> 1) });
                    (field, bits, shift) = (field + 1, 0, 0);
                }
            }
            if field == current.len() {
                segments.push(current);
            }
        }
    }
    segments
}
