//! Findings: problems with their evidence and culprit.

use std::sync::Arc;

use qd_core::{Severity, Timestamp};
use serde::{Deserialize, Serialize};

use crate::Process;

/// The process that causes a finding.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Culprit {
    /// Its pid.
    pub pid: Option<u32>,
    /// Its name.
    pub name: String,
    /// Its last known state, which outlives the process.
    pub process: Option<Arc<Process>>,
}

impl Culprit {
    /// Returns its name, without the kernel's truncation if the rest is known.
    #[must_use]
    pub fn display_name(&self) -> &str {
        let process = self.process.as_ref().filter(|process| process.info.name == self.name);
        process.map_or(&self.name, |process| process.info.display_name())
    }
}

/// A problem of the machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// The rule's stable name, such as `disk-full`.
    pub rule: String,
    /// The affected object, such as a mount point or cgroup. With the rule and `since` it identifies the finding.
    pub subject: String,
    /// `Warn` or `Error`.
    pub severity: Severity,
    /// The problem in a few words, without the culprit: `/var is 98 % full`.
    pub summary: String,
    /// The figures behind it, one sentence each.
    pub evidence: Vec<String>,
    /// What to check or do next.
    pub advice: Option<String>,
    /// The process that causes it, if there is evidence for one.
    pub culprit: Option<Culprit>,
    /// The affected cgroup.
    pub cgroup: Option<Arc<str>>,
    /// The affected systemd unit.
    pub unit: Option<String>,
    /// When it began.
    pub since: Timestamp,
    /// Whether it was already present in the first sample, so that it began at `since` or before. It is false
    /// when the exact time is on record, as that of an OOM kill is.
    pub began_earlier: bool,
    /// When it ended.
    pub ended: Option<Timestamp>,
}

/// A change of the findings.
#[derive(Debug, Clone, PartialEq)]
pub enum FindingEvent {
    /// A finding began.
    Began(Arc<Finding>),
    /// A finding ended.
    Ended(Arc<Finding>),
}
