//! The state that a pane shows, live or from history.

use std::sync::Arc;

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Finding, Interval, Sample};

/// The machine at one time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HostState {
    /// The sample.
    pub sample: Arc<Sample>,
    /// The sample before it, for rates. There is none after a gap.
    pub previous: Option<Arc<Sample>>,
    /// The active findings, most severe first, and then the recently ended ones.
    pub findings: Vec<Arc<Finding>>,
}

impl HostState {
    /// Returns the interval that ends at the sample.
    #[must_use]
    pub fn interval(&self) -> Interval<'_> {
        Interval::new(self.previous.as_deref(), &self.sample)
    }
}

/// The headline figures of one sample, for charts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct TrendPoint {
    /// The time of the sample.
    pub time: Timestamp,
    /// Busy CPU time, in percent of all CPUs.
    pub cpu: Option<f32>,
    /// Memory that is not available, in bytes.
    pub memory: Option<f32>,
    /// The share of time in which a task waited for a CPU, in percent.
    pub cpu_pressure: Option<f32>,
    /// The same for memory.
    pub memory_pressure: Option<f32>,
    /// The same for I/O.
    pub io_pressure: Option<f32>,
    /// Bytes read per second.
    pub disk_read: Option<f32>,
    /// Bytes written per second.
    pub disk_write: Option<f32>,
    /// Bytes received per second.
    pub network_in: Option<f32>,
    /// Bytes sent per second.
    pub network_out: Option<f32>,
}

/// The host engine's snapshot.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HostSnapshot {
    /// The state, unless it is still loading or there is none at that time.
    pub state: Option<Arc<HostState>>,
    /// Up to five minutes of figures, oldest first, which end at the state.
    pub trend: Vec<TrendPoint>,
    /// Why there is no state, or why history is not recorded.
    pub notice: Option<String>,
}
