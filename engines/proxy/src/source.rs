//! Loads and reloads a plan. If the new one is invalid, the current one stays active.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use qd_core::EngineHandle;
use qd_proxy_config::ShortConfig;

#[allow(deprecated)]
pub use crate::compat::{Read, WATCH};
use crate::{
    Changes, Plan, ProxyEngine,
    engine::{Command, Reply},
};

/// The polling interval for configuration files.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The origin of a plan.
#[derive(Debug, Clone)]
pub enum Source {
    /// Command-line options.
    Short(ShortConfig),
    /// A configuration file.
    File(PathBuf),
}

/// A plan loaded from a [`Source`].
#[derive(Debug, Clone)]
pub struct LoadedPlan {
    /// The plan.
    pub plan: Plan,
    /// The graceful shutdown timeout.
    pub deadline: Duration,
    /// Rendered warnings.
    pub warnings: Vec<String>,
}

/// Size and time of a file, to see that it changed.
pub type Stamp = Option<(u64, SystemTime)>;

impl Source {
    /// Loads the plan. Fails with all errors as text, with file positions.
    pub fn read(&self) -> Result<LoadedPlan, String> {
        let (config, warnings) = match self {
            Source::Short(short) => (short.config().map_err(|e| e.to_string())?, Vec::new()),
            Source::File(path) => {
                let loaded = qd_proxy_config::load(path).map_err(|e| e.to_string())?;
                let warnings = loaded.warnings.iter().map(|w| loaded.files.render(w)).collect();
                (loaded.config, warnings)
            }
        };
        let deadline = match self {
            Source::Short(_) => SHUTDOWN_TIMEOUT,
            Source::File(_) => config.shutdown.deadline,
        };
        Ok(LoadedPlan {
            plan: crate::plan_of(&config).map_err(|e| e.to_string())?,
            deadline,
            warnings,
        })
    }

    /// The file, where it is one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Source::Short(_) => None,
            Source::File(path) => Some(path),
        }
    }

    /// Returns the total size and the latest modification time of the file and its manifests, or `None` while the file
    /// is missing.
    pub fn stamp(&self) -> Stamp {
        let stamp = |path: &Path| {
            let metadata = std::fs::metadata(path).ok()?;
            Some((metadata.len(), metadata.modified().ok()?))
        };
        let manifests = qd_proxy_config::manifest_files(self.path()?);
        let stamps = manifests.iter().filter_map(|path| stamp(path));
        Some(stamps.fold(stamp(self.path()?)?, |all, one| (all.0 + one.0, all.1.max(one.1))))
    }

    /// Reloads the plan and applies it. Fails if the plan is rejected. The current one stays active.
    pub async fn reload(&self, handle: &EngineHandle<ProxyEngine>) -> Result<Changes, String> {
        let read = self.read()?;
        match handle.ask(Command::Apply(Box::new(read.plan))).await {
            Ok(Reply::Applied(result)) => result.map_err(|e| e.to_string()),
            Ok(_) => Err("unexpected reply from the proxy".to_owned()),
            Err(e) => Err(e.to_string()),
        }
    }
}

impl Changes {
    /// Describes the changes for the user.
    pub fn summary(&self) -> String {
        let list = |what: &str, names: &[String]| match names {
            [] => None,
            names => Some(format!("{what} {}", names.join(", "))),
        };
        let parts: Vec<String> = [
            list("opened", &self.opened),
            list("closed", &self.closed),
            list("changed", &self.changed),
            (self.removed_endpoints > 0).then(|| format!("{} endpoints removed", self.removed_endpoints)),
        ]
        .into_iter()
        .flatten()
        .collect();
        match parts.is_empty() {
            true => "nothing has changed".to_owned(),
            false => parts.join("; "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_file_is_an_error_and_a_changed_manifest_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let (file, manifest) = (dir.path().join("p.yaml"), dir.path().join("route.yaml"));
        let source = Source::File(file.clone());
        for text in ["", "\n", "# generated\n", "{}", "---\n", "listeners: []"] {
            std::fs::write(&file, text).unwrap();
            assert!(
                source.read().unwrap_err().contains("is empty or has no listener"),
                "{text}"
            );
        }
        std::fs::write(&file, "manifests: route.yaml").unwrap();
        let before = source.stamp();
        std::fs::write(manifest, "kind: Gateway").unwrap();
        assert_ne!(source.stamp(), before);
    }
}
