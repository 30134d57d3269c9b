//! The options with which a service's tab attaches to a store of this machine.

use qd_kit::{service::ServiceRef, verbs::SelectedService};
use qd_kv_external::redis::MemoryBounds;
use qd_mux::PaneSpec;
use qd_pane::{Refused, companions::Role, option};

use crate::pane::flag;

/// The service of this machine that a store is. An address alone does not show that, since it may lead into a tunnel.
#[derive(Clone)]
pub(crate) struct LocalService {
    pub(crate) name: String,
    /// The limit of its container or unit, in bytes.
    memory_limit: Option<u64>,
}

/// Returns whether the pane must attach without credentials from the environment, because no user named its address.
pub(crate) fn is_anonymous(spec: &PaneSpec) -> Result<bool, Refused> {
    Ok(flag(spec, "anonymous")? || Role::from_spec(spec).is_some())
}

fn available_memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kib: u64 = value.trim_end_matches("kB").trim().parse().ok()?;
    kib.checked_mul(1024)
}

impl LocalService {
    /// Reads the options `service` and `memory-limit`.
    pub(crate) fn from_spec(spec: &PaneSpec) -> Result<Option<Self>, Refused> {
        let memory_limit = option(spec, "memory-limit").map(str::parse).transpose();
        let memory_limit = memory_limit.map_err(|_| "invalid `memory-limit` option: expected a number of bytes")?;
        Ok(option(spec, "service").map(|name| Self {
            name: name.to_owned(),
            memory_limit,
        }))
    }

    pub(crate) fn selection(&self) -> SelectedService {
        let shown = self.name.trim_start_matches("container:");
        SelectedService::new(ServiceRef::Local(self.name.clone())).with_name(shown)
    }

    /// Reads how much memory it can get.
    pub(crate) fn read_memory_bounds(&self) -> MemoryBounds {
        let mut bounds = MemoryBounds::default();
        (bounds.limit, bounds.available) = (self.memory_limit, available_memory());
        bounds
    }
}
