//! An instance's metrics as JSON lines, with Firecracker's names. Each line has the deltas since the previous one.

use std::collections::BTreeMap;

use qd_vm::model::config;
use serde_json::{Value, json};

use crate::logger;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    file: Option<logger::LogFile>,
    calls: BTreeMap<(&'static str, String), u64>,
    /// The machine's counters, each group as of the last flush that had it.
    last: Value,
    lost: u64,
    /// Fields that every line gets.
    labels: Vec<(&'static str, Value)>,
}

/// Returns Firecracker's metric name for an API path.
fn name_of(path: &str) -> &'static str {
    let mut parts = path.trim_start_matches('/').split('/');
    match (parts.next().unwrap_or(""), parts.next()) {
        ("", _) => "instance_info",
        ("version", _) => "vmm_version",
        ("actions", _) => "actions",
        ("boot-source", _) => "boot_source",
        ("cpu-config", _) => "cpu_cfg",
        ("machine-config", _) => "machine_cfg",
        ("drives", _) => "drive",
        ("network-interfaces", _) => "network",
        ("logger", _) => "logger",
        ("metrics", _) => "metrics",
        ("mmds", _) => "mmds",
        ("vsock", _) => "vsock",
        ("balloon", _) => "balloon",
        ("entropy", _) => "entropy",
        ("serial", _) => "serial",
        ("snapshot", _) => "snapshot",
        ("vm", Some("config")) => "vm_config",
        ("vm", _) => "vm",
        _ => "unknown",
    }
}

impl Metrics {
    /// Writes to this file from now on.
    pub(crate) fn open(&mut self, path: &str) -> Result<(), String> {
        self.file = Some(logger::LogFile::open(path)?);
        Ok(())
    }

    pub(crate) fn set_labels(&mut self, settings: &config::Metrics, id: &str) {
        let id = settings.emit_id.then(|| ("id", json!(id)));
        self.labels = id
            .into_iter()
            .chain(settings.properties.as_ref().map(|all| ("properties", json!(all))))
            .collect();
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn call(&mut self, method: &str, path: &str, refused: bool) {
        let group = match method {
            "GET" => "get_api_requests",
            "PUT" => "put_api_requests",
            "PATCH" => "patch_api_requests",
            _ => return,
        };
        let name = name_of(path);
        *self.calls.entry((group, format!("{name}_count"))).or_default() += 1;
        if refused {
            *self.calls.entry((group, format!("{name}_fails"))).or_default() += 1;
        }
    }

    /// Resets the baseline for a new machine, whose counters start at 0.
    pub(crate) fn restart(&mut self) {
        self.last = json!({});
    }

    /// Writes the deltas since the last flush. `now` has the machine's counters, if one is running.
    pub(crate) fn flush(&mut self, now: Option<Value>) {
        let now = now.unwrap_or_else(|| json!({}));
        let mut line = qd_vm::since(&self.last, &now);
        match (&mut self.last, now) {
            // An emulated machine omits its drives while QEMU is slow. Their next deltas need the older baseline.
            (Value::Object(last), Value::Object(now)) => last.extend(now),
            (last, now) => *last = now,
        }
        line["utc_timestamp_ms"] = (logger::timestamp().0 / 1_000_000).into();
        for ((group, name), n) in std::mem::take(&mut self.calls) {
            line[group][name] = n.into();
        }
        for (name, value) in &self.labels {
            line[name] = value.clone();
        }
        line["logger"] = json!({ "missed_metrics_count": self.lost });
        let Some(file) = &mut self.file else { return };
        if file.append(&format!("{line}\n")).is_err() {
            self.lost += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_one_sample_lacks_keeps_its_baseline() {
        let mut metrics = Metrics::default();
        metrics.flush(Some(json!({"block": {"read_bytes": 100}})));
        metrics.flush(Some(json!({"uart": {"write_count": 1}})));
        let deltas = qd_vm::since(&metrics.last, &json!({"block": {"read_bytes": 130}}));
        assert_eq!(deltas, json!({"block": {"read_bytes": 30}}));
    }
}
