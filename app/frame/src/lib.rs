//! The screen as a grid of cells, and a painter that turns the difference between two grids into minimal terminal
//! output. This crate does no I/O, reads no clock, and never emits a control character from a cell.

mod caps;
mod frame;
mod glyph;
mod painter;
mod pen;
mod scroll;
mod writer;

pub use caps::{Caps, ColorDepth};
pub use frame::{Frame, Style};
pub use painter::Painter;
