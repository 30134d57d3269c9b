//! The panes and the overlay that the session shows itself.

mod choice;
mod idle;
mod still;
mod timeline;

pub(crate) use choice::plain_list;
pub use idle::IdlePane;
pub use still::RecordedScreen;
pub use timeline::{Request as TimelineRequest, Timeline};
