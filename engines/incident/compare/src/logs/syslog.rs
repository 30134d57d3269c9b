//! Selects a service's requests and jobs in a file of syslog, which all services share.

use std::{collections::HashMap, sync::Arc};

use qd_host_model::Sample;
use qd_logs_entry::ScannedEntry;
use qd_service_logs::ServiceWriters;
use qd_services::Service;

use super::Machine;
use crate::LoggedWork;

/// Each tag costs a pass over the services, and any user can choose new ones.
const MAX_TAGS: usize = 1024;

/// Returns whether the host that a line of syslog names is this machine. Either name may lack its domain.
#[must_use]
pub fn is_local_host(host: &str, own: &str) -> bool {
    let is_own = match (host.split_once('.'), own.split_once('.')) {
        (Some((short, _)), None) => short.eq_ignore_ascii_case(own),
        (None, Some((short, _))) => short.eq_ignore_ascii_case(host),
        _ => host.eq_ignore_ascii_case(own),
    };
    is_own || matches!(host, "localhost" | "127.0.0.1" | "::1")
}

/// The services that log under a tag.
#[derive(Debug, Clone, Copy)]
enum TagUse {
    Own,
    /// Another service has it too, so the pid decides.
    Shared,
    Other,
}

/// The filter for the lines of one service's instances.
#[derive(Debug, Clone)]
pub(super) struct SyslogFilter {
    sample: Arc<Sample>,
    instances: Arc<[Service]>,
    others: Arc<[Service]>,
    tags: HashMap<String, TagUse>,
}

impl SyslogFilter {
    pub(super) fn new(machine: Machine<'_>, instances: &[&Service]) -> Self {
        let is_other =
            |other: &&Service| other.main().is_some() && instances.iter().all(|own| own.entity != other.entity);
        Self {
            sample: Arc::new(machine.sample.clone()),
            instances: instances.iter().copied().cloned().collect(),
            others: machine.services.iter().filter(is_other).cloned().collect(),
            tags: HashMap::new(),
        }
    }

    fn tag_use(&mut self, tag: String) -> TagUse {
        if let Some(known) = self.tags.get(&tag) {
            return *known;
        } else if self.tags.len() >= MAX_TAGS {
            return TagUse::Other;
        }
        let has_tag = |service: &Service| ServiceWriters::new(service, &self.sample).has_tag(&tag);
        let found = if !self.instances.iter().any(has_tag) {
            TagUse::Other
        } else if self.others.iter().any(has_tag) {
            TagUse::Shared
        } else {
            TagUse::Own
        };
        self.tags.insert(tag, found);
        found
    }

    /// Returns whether a line reports the service's work. As in a session, its other lines do not count.
    pub(super) fn includes(&mut self, entry: &ScannedEntry<'_>) -> bool {
        let is_own = match entry.field("program").map(|tag| self.tag_use(tag)) {
            Some(TagUse::Own) => true,
            Some(TagUse::Shared) => {
                let pid = entry.field("pid").and_then(|pid| pid.parse().ok());
                pid.is_some_and(|pid| self.instances.iter().any(|own| own.has_pid(pid)))
            }
            Some(TagUse::Other) | None => false,
        };
        let is_local = || (entry.field("host")).is_none_or(|host| is_local_host(&host, &self.sample.machine.hostname));
        is_own && is_local() && LoggedWork::from_entry(entry, None).is_some()
    }
}
