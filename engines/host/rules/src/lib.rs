//! The rules that turn samples into findings.

use std::{sync::Arc, time::Duration};

use qd_host_model::{Finding, FindingEvent, Sample};

/// The time that the samples must span for a fault that was present from the start to be found.
pub const DETECTION_TIME: Duration = Duration::from_secs(3);

/// Applies the rules to a series of samples.
#[derive(Debug, Default)]
pub struct Detector {}

impl Detector {
    /// Adds the next sample, and returns the findings that began or ended.
    pub fn update(&mut self, _sample: &Arc<Sample>) -> Vec<FindingEvent> {
        Vec::new()
    }

    /// Returns the active findings, most severe first, and then the recently ended ones.
    #[must_use]
    pub fn findings(&self) -> Vec<Arc<Finding>> {
        Vec::new()
    }
}
