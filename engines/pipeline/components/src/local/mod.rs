//! Local sources and sinks: files, pipes, sockets, journals and processes.

pub mod pane;
pub mod sinks;
pub mod sources;

use qd_pipeline_model::Catalog;

/// Returns the catalog of the local components.
pub fn catalog() -> Catalog {
    Catalog {
        sources: sources::entries(),
        transforms: Vec::new(),
        sinks: sinks::entries(),
    }
}
