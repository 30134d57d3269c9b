//! Process exits and OOM kills between two samples.

use qd_host_model::Sample;

/// Watches for process exits and OOM kills.
#[derive(Debug, Default)]
pub struct EventWatcher {}

impl EventWatcher {
    /// Fills in the exits and OOM kills of a sample that is otherwise complete. It does not block.
    pub fn complete(&mut self, _sample: &mut Sample) {}
}
