//! The readable layout of log lines, which the pane and the terminal share.
//!
//! A [`Gutter`] has the aligned time, level and source, and a [`Content`] the message and the other fields. Both are
//! [`Text`], which has tones instead of colours. It becomes safe to print only as [`Printable`].

mod content;
mod gutter;
mod header;
mod highlight;
mod parts;
mod relative;
#[cfg(test)]
mod tests;
mod text;
mod wrap;

pub(crate) use content::Content;
pub(crate) use gutter::{DateStyle, Gutter, TimeColumn, source_labels};
pub(crate) use highlight::filter_patterns;
pub(crate) use text::{Printable, Run, Text, Tone};
pub(crate) use wrap::{from_column, wrap};

/// Returns the palette index of a source's colour. Red and yellow are left to the levels.
pub(crate) fn source_color(source: usize) -> u8 {
    const COLORS: [u8; 8] = [6, 5, 4, 2, 14, 13, 12, 10];
    COLORS[source % COLORS.len()]
}
