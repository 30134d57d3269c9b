//! The configuration of `host_metrics`, with Vector's keys.

use std::{num::NonZeroU64, path::PathBuf};

use serde::{Deserialize, Deserializer, de::Error};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Config {
    pub(super) scrape_interval_secs: Option<NonZeroU64>,
    collectors: Option<Vec<Collector>>,
    pub(super) namespace: Option<String>,
    pub(super) cgroups: Cgroups,
    pub(super) disk: Devices,
    pub(super) filesystem: Filesystems,
    pub(super) network: Devices,
    pub(super) process: Processes,
}

impl Config {
    pub(super) fn collectors(&self) -> impl Iterator<Item = Collector> {
        use Collector::{Cgroups, Cpu, Disk, Filesystem, Host, Load, Memory, Network, Process, Tcp};
        let all = [
            Cgroups, Cpu, Process, Disk, Filesystem, Load, Host, Memory, Network, Tcp,
        ];
        all.into_iter()
            .filter(|collector| self.collectors.as_ref().is_none_or(|chosen| chosen.contains(collector)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Collector {
    Cgroups,
    Cpu,
    Disk,
    Filesystem,
    Host,
    Load,
    Memory,
    Network,
    Process,
    Tcp,
}

impl Collector {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Cgroups {
    pub(super) levels: Option<usize>,
    pub(super) base: PathBuf,
    pub(super) base_dir: Option<PathBuf>,
    pub(super) groups: Filter,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Devices {
    pub(super) devices: Filter,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Filesystems {
    pub(super) devices: Filter,
    pub(super) filesystems: Filter,
    pub(super) mountpoints: Filter,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Processes {
    pub(super) processes: Filter,
}

/// Selects names by glob patterns.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Filter {
    includes: Option<Vec<Pattern>>,
    excludes: Vec<Pattern>,
}

impl Filter {
    pub(super) fn selects(&self, name: &str) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.0.matches(name));
        self.includes.as_deref().is_none_or(matches) && !matches(&self.excludes)
    }
}

#[derive(Debug, Clone)]
struct Pattern(glob::Pattern);

impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        glob::Pattern::new(&String::deserialize(deserializer)?)
            .map(Pattern)
            .map_err(D::Error::custom)
    }
}
