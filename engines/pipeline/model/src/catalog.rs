//! The registry of component types, by `type` name.

use qd_pipeline_config::{ConfigError, Node, decode};
use serde::de::DeserializeOwned;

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

impl Entry<dyn SourceConfig> {
    /// Returns the entry of a source whose table is decoded as `C`.
    pub fn source<C: SourceConfig + DeserializeOwned + 'static>(name: &'static str, about: &'static str) -> Self {
        let parse: Parse<dyn SourceConfig> = |node| Ok(Box::new(decode::<C>(node)?));
        Entry { name, about, parse }
    }
}

impl Entry<dyn TransformConfig> {
    /// Returns the entry of a transform whose table is decoded as `C`.
    pub fn transform<C: TransformConfig + DeserializeOwned + 'static>(name: &'static str, about: &'static str) -> Self {
        let parse: Parse<dyn TransformConfig> = |node| Ok(Box::new(decode::<C>(node)?));
        Entry { name, about, parse }
    }
}

impl Entry<dyn SinkConfig> {
    /// Returns the entry of a sink whose table is decoded as `C`.
    pub fn sink<C: SinkConfig + DeserializeOwned + 'static>(name: &'static str, about: &'static str) -> Self {
        let parse: Parse<dyn SinkConfig> = |node| Ok(Box::new(decode::<C>(node)?));
        Entry { name, about, parse }
    }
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
