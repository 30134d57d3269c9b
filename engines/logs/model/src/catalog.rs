//! The registry of component types, by `type` name.

use qd_logs_config::{ConfigError, Node};

use crate::{SinkConfig, SourceConfig, TransformConfig};

/// Parses a component's table, from which `type`, `inputs` and the other pipeline-level keys have been removed.
pub type Parse<T> = fn(&Node) -> Result<Box<T>, ConfigError>;

/// A kind of component.
#[derive(Clone, Copy)]
pub struct Entry<T: ?Sized> {
    /// The name of its `type`.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Reads its configuration.
    pub parse: Parse<T>,
}

/// Every kind of component that is compiled in.
#[derive(Default)]
pub struct Catalog {
    /// The sources.
    pub sources: Vec<Entry<dyn SourceConfig>>,
    /// The transforms.
    pub transforms: Vec<Entry<dyn TransformConfig>>,
    /// The sinks.
    pub sinks: Vec<Entry<dyn SinkConfig>>,
}

impl Catalog {
    /// Adds all entries of another catalog.
    pub fn extend(&mut self, other: Catalog) {
        self.sources.extend(other.sources);
        self.transforms.extend(other.transforms);
        self.sinks.extend(other.sinks);
    }
}
