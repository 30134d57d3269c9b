//! Finds a finding's incident in the facts. The stored format of a finding has no field for it.

use qd_diagnosis::{Incident, Window};
use qd_host_model::Finding;

use crate::HostFacts;

impl HostFacts {
    /// Returns the incident of an active or recently ended finding. Information has none.
    #[must_use]
    pub fn incident<'a>(&'a self, finding: &'a Finding) -> Option<&'a Incident> {
        incident_of(self.window()?, finding)
    }
}

pub(crate) fn incident_of<'a>(window: &'a Window, finding: &'a Finding) -> Option<&'a Incident> {
    // Information that becomes a problem ends and begins again with the same start. Only the second is in the incident.
    let mut members = window.incident_findings(&finding.rule, &finding.subject);
    members
        .find(|(_, member)| member.since == finding.since && member.ended.is_some() == finding.ended.is_some())
        .map(|(incident, _)| incident)
}
