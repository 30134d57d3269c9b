//! The map of who calls whom around one service of this machine.
//!
//! For each sample, a [`Tracker`] builds a [`Scene`] without I/O. The parts that need files are read by a [`Survey`],
//! which its caller renews less often and on a thread of its own, so that a hung mount does not stop the map.

mod calls;
mod containers;
mod profile;
mod scene;
mod sharers;
mod survey;
mod tracker;

pub use profile::{Profile, StorePane};
pub use scene::{Member, MemberKind, Scene, TrackedService};
pub use survey::{Survey, SurveyRequest};
pub use tracker::{Input, Tracker};
