//! Options of Firecracker's newer releases. They are taken out of a request or file before the rest is parsed.

use std::collections::BTreeMap;

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::model::config::HugePages;
use crate::model::{Fault, VmConfig};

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
const LABEL_KEYS: [&str; 2] = ["emit_id", "properties"];
const RESTORE_KEYS: [&str; 2] = ["clock_realtime", "huge_pages"];

/// The fields that every line of metrics gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct MetricsLabels {
    /// Whether the machine's ID is added as `id`.
    pub emit_id: bool,
    /// Added as `properties`.
    pub properties: Option<BTreeMap<String, String>>,
}

/// Options of `PUT /snapshot/load`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// Whether the guest's clock advances by the time since the snapshot.
    pub clock_realtime: bool,
    /// The pages of guest memory. `None`, which the API calls `Snapshot`, keeps the setting of the snapshot.
    #[serde(deserialize_with = "huge_pages")]
    pub huge_pages: Option<HugePages>,
}

fn huge_pages<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<HugePages>, D::Error> {
    match Value::deserialize(deserializer)? {
        value if value == "Snapshot" => Ok(None),
        value => serde_json::from_value(value).map_err(serde::de::Error::custom),
    }
}

/// The options that came with one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extras {
    /// For `PUT /metrics`.
    pub labels: MetricsLabels,
    /// For `PUT /snapshot/load`.
    pub restore: RestoreOptions,
}

/// Moves these keys out of an object. Returns `None` if it has none of them.
fn take<T: DeserializeOwned>(object: &mut Value, keys: [&str; 2]) -> Result<Option<T>, Fault> {
    let taken: Map<_, _> = keys
        .into_iter()
        .filter_map(|key| object.as_object_mut()?.remove_entry(key))
        .collect();
    Ok(if taken.is_empty() {
        None
    } else {
        Some(serde_json::from_value(taken.into())?)
    })
}

impl Extras {
    /// Returns the options in a request's body, and the rest of the body if there were any.
    /// Fails if an option has an invalid value.
    pub fn split(path: &str, body: &[u8]) -> Result<(Extras, Option<Vec<u8>>), Fault> {
        let (mut extras, mut rest) = (Extras::default(), Value::Null);
        let parse = || serde_json::from_slice(body).unwrap_or_default();
        let found = match path.trim_matches('/') {
            "metrics" => {
                rest = parse();
                take(&mut rest, LABEL_KEYS)?.map(|labels| extras.labels = labels)
            }
            "snapshot/load" => {
                rest = parse();
                take(&mut rest, RESTORE_KEYS)?.map(|options| extras.restore = options)
            }
            _ => None,
        };
        Ok((extras, found.map(|()| rest.to_string().into_bytes())))
    }
}

/// A configuration file, read as leniently as Firecracker reads it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConfigFile {
    /// The machine.
    pub config: VmConfig,
    /// The labels under `metrics`.
    pub labels: MetricsLabels,
    /// Unknown top-level keys, which have no effect.
    pub ignored_keys: Vec<String>,
}

impl From<VmConfig> for ConfigFile {
    fn from(config: VmConfig) -> Self {
        ConfigFile {
            config,
            ..ConfigFile::default()
        }
    }
}

impl ConfigFile {
    /// Parses the text of a file. Fails on invalid JSON, or an unknown or missing key below the top level.
    pub fn read(text: &str) -> Result<ConfigFile, Fault> {
        let Ok(Value::Object(mut root)) = serde_json::from_str(text) else {
            return VmConfig::read(text).map(ConfigFile::from);
        };
        let ignored_keys: Vec<String> = root
            .keys()
            .filter(|key| !FILE_KEYS.contains(&key.as_str()))
            .cloned()
            .collect();
        root.retain(|key, _| !ignored_keys.contains(key));
        let labels = root
            .get_mut("metrics")
            .map(|metrics| take(metrics, LABEL_KEYS))
            .transpose()?
            .flatten();
        // Only the text gives errors a line and column.
        let config = if ignored_keys.is_empty() && labels.is_none() {
            VmConfig::read(text)?
        } else {
            serde_json::from_value(root.into())?
        };
        Ok(ConfigFile {
            config,
            labels: labels.unwrap_or_default(),
            ignored_keys,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_top_level_keys_are_ignored() {
        let file = ConfigFile::read(r#"{"comment": 1, "metrics": {"metrics_path": "m", "emit_id": true}}"#).unwrap();
        assert!(file.ignored_keys == ["comment"] && file.labels.emit_id && file.config.metrics.is_some());
        assert!(ConfigFile::read(r#"{"comment": 1, "entropy": {"comment": 1}}"#).is_err());
        let expected = FILE_KEYS.map(|key| format!("`{key}`")).join(", ");
        assert!(
            VmConfig::read(r#"{"comment": 1}"#)
                .unwrap_err()
                .to_string()
                .contains(&format!("{expected} at line"))
        );
    }

    #[test]
    fn options_leave_the_body() {
        let split = |body: &str| Extras::split("/snapshot/load", body.as_bytes());
        let (extras, rest) =
            split(r#"{"snapshot_path": "s", "clock_realtime": true, "huge_pages": "Snapshot"}"#).unwrap();
        assert_eq!(
            extras.restore,
            RestoreOptions {
                clock_realtime: true,
                huge_pages: None
            }
        );
        assert_eq!(rest.unwrap(), br#"{"snapshot_path":"s"}"#);
        assert_eq!(
            split(r#"{"huge_pages": "2M"}"#).unwrap().0.restore.huge_pages,
            Some(HugePages::TwoMiB)
        );
        assert!(split(r#"{"huge_pages": "1G"}"#).is_err());
    }
}
