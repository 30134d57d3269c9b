//! The whole configuration, in the format of `--config-file` and `GET /vm/config`.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::model::Fault;
use crate::model::config::{
    Balloon, BootSource, Drive, Entropy, Logger, Machine, Metrics, Mmds, NetworkInterface, Serial, Vsock,
};
use crate::model::cpu::CpuConfig;

/// The top-level keys of a configuration file that have a meaning.
const FILE_KEYS: [&str; 14] = [
    "drives",
    "boot-source",
    "machine-config",
    "cpu-config",
    "network-interfaces",
    "vsock",
    "balloon",
    "logger",
    "metrics",
    "mmds-config",
    "entropy",
    "serial",
    "pmem",
    "memory-hotplug",
];

/// The keys of the file; unknown ones are refused.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct VmConfig {
    /// Block devices, the root device first.
    #[serde(default)]
    pub drives: Vec<Drive>,
    /// The kernel to boot.
    pub boot_source: Option<BootSource>,
    /// Processors and memory.
    pub machine_config: Option<Machine>,
    /// A CPU template, or the path of its file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_config: Option<CpuSource>,
    /// Network devices.
    #[serde(default)]
    pub network_interfaces: Vec<NetworkInterface>,
    /// The vsock device.
    pub vsock: Option<Vsock>,
    /// The balloon.
    pub balloon: Option<Balloon>,
    /// The logger.
    pub logger: Option<Logger>,
    /// The metrics.
    pub metrics: Option<Metrics>,
    /// MMDS.
    pub mmds_config: Option<Mmds>,
    /// The entropy device.
    pub entropy: Option<Entropy>,
    /// The serial port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serial: Option<Serial>,
    /// Persistent memory: refused unless it is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pmem: Vec<Value>,
    /// Memory hotplug, which is unsupported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_hotplug: Option<Value>,
}

/// A CPU template in the file: the path of one, as Firecracker takes it, or the template itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CpuSource {
    /// The template's file.
    Path(String),
    /// The template.
    Inline(CpuConfig),
}

impl VmConfig {
    /// Parses a configuration file.
    ///
    /// # Errors
    /// Invalid JSON, or an unknown or missing key. The error includes the line and column.
    pub fn read(text: &str) -> Result<VmConfig, Fault> {
        Ok(serde_json::from_str(text)?)
    }
}

/// A configuration file, read as leniently as Firecracker reads it.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigFile {
    /// The machine.
    pub config: VmConfig,
    /// Unknown top-level keys, which have no effect.
    pub ignored_keys: Vec<String>,
}

impl ConfigFile {
    /// Parses the text of a file. Fails on invalid JSON, or an unknown or missing key below the top level.
    pub fn read(text: &str) -> Result<ConfigFile, Fault> {
        let mut root: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
        let is_unknown = |key: &&String| !FILE_KEYS.contains(&key.as_str());
        let ignored_keys: Vec<String> = root.keys().filter(is_unknown).cloned().collect();
        // Only the text gives errors a line and column.
        let config = if ignored_keys.is_empty() {
            VmConfig::read(text)?
        } else {
            root.retain(|key, _| !ignored_keys.contains(key));
            serde_json::from_value(root.into())?
        };
        Ok(ConfigFile { config, ignored_keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_top_level_keys_are_ignored() {
        let file = ConfigFile::read(r#"{"comment": 1, "metrics": {"metrics_path": "m", "emit_id": true}}"#).unwrap();
        assert_eq!(file.ignored_keys, ["comment"]);
        assert!(file.config.metrics.unwrap().emit_id);
        assert!(ConfigFile::read(r#"{"comment": 1, "entropy": {"comment": 1}}"#).is_err());
        let expected = FILE_KEYS.map(|key| format!("`{key}`")).join(", ");
        assert!(
            VmConfig::read(r#"{"comment": 1}"#)
                .unwrap_err()
                .to_string()
                .contains(&format!("{expected} at line"))
        );
    }
}
