//! Loads and reloads a plan. If the new one is invalid, the current one stays active.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use qd_core::EngineHandle;
use qd_proxy_config::{CacheConfig, Filter, ShortConfig};

use crate::{
    manage::engine::{Command, ProxyEngine, Reply},
    manage::proxy::Changes,
    plan::Plan,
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
    /// Adds the filters that the options `cache`, `cache-ttl`, `stale-if-error` and `compress` select.
    /// Fails if a value is invalid, or if there is a filter and the source is a file.
    pub fn with_options(self, options: &BTreeMap<String, String>) -> Result<Source, String> {
        let value = |key| options.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
        let switch = |key| match value(key) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(text) => Err(format!("invalid `{key}` value `{text}`: expected true or false")),
        };
        let time = |key| {
            let parse =
                |text| qd_core::parse_duration(text).map_err(|e| format!("invalid `{key}` value `{text}`: {e}"));
            value(key).map(parse).transpose()
        };
        let (mut cache, stale_if_error) = (CacheConfig::default(), time("stale-if-error")?);
        (cache.default_ttl, cache.stale_if_error) = (time("cache-ttl")?, stale_if_error.unwrap_or_default());
        let has_cache = switch("cache")? || cache.default_ttl.or(stale_if_error).is_some();
        let compression = switch("compress")?.then(|| Filter::Compression(Default::default()));
        let filters = Vec::from_iter(has_cache.then_some(Filter::Cache(cache)).into_iter().chain(compression));
        match self {
            _ if filters.is_empty() => Ok(self),
            Source::Short(short) => Ok(Source::Short(ShortConfig { filters, ..short })),
            Source::File(_) => Err("with a configuration file, use the filters Cache and Compression".to_owned()),
        }
    }

    /// Loads the plan. Fails with all errors as text, with file positions.
    pub fn read(&self) -> Result<LoadedPlan, String> {
        let (config, mut warnings): (_, Vec<(String, String)>) = match self {
            Source::Short(short) => (short.config().map_err(|e| e.to_string())?, Vec::new()),
            Source::File(path) => {
                let loaded = qd_proxy_config::load(path).map_err(|e| e.to_string())?;
                let warnings = loaded.warnings.iter();
                let warnings = warnings.map(|warning| (warning.message.clone(), loaded.files.render(warning)));
                (loaded.config, warnings.collect())
            }
        };
        let deadline = match self {
            Source::Short(_) => SHUTDOWN_TIMEOUT,
            Source::File(_) => config.shutdown.deadline,
        };
        let plan = crate::manage::from_config::build_plan(&config).map_err(|e| e.to_string())?;
        // Service bindings are in the projects' own files, which the check of the configuration does not read.
        if !warnings.is_empty() {
            for name in crate::workers::called_workers(&plan) {
                let unused = format!("Worker `{name}` is unused");
                warnings.retain(|(message, _)| *message != unused);
            }
        }
        Ok(LoadedPlan {
            plan,
            deadline,
            warnings: warnings.into_iter().map(|(_, rendered)| rendered).collect(),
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

    /// Reloads the plan and applies it. Returns the changes, and the rendered warnings of the new configuration.
    /// Fails if the plan is rejected. The current one stays active.
    pub async fn reload(&self, handle: &EngineHandle<ProxyEngine>) -> Result<(Changes, Vec<String>), String> {
        let source = self.clone();
        let read = tokio::task::spawn_blocking(move || source.read()).await;
        let read = read.map_err(|error| error.to_string())??;
        match handle.ask(Command::Apply(Box::new(read.plan))).await {
            Ok(Reply::Applied(result)) => result
                .map(|changes| (changes, read.warnings))
                .map_err(|e| e.to_string()),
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
