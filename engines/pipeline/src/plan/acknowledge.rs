//! Decides which sinks the sources wait for, and which sources need a spool.

use std::{collections::HashSet, path::Path, sync::Arc};

use qd_pipeline_config::{Config, ConfigError, common::Acknowledgements};
use rustix::fs::{Access, access};

use super::{Inputs, Plan, SourcePlan};

type Ids = HashSet<Arc<str>>;

fn own_setting(source: &SourcePlan) -> Option<bool> {
    let node = source.common.node.get("acknowledgements")?;
    qd_pipeline_config::decode::<Acknowledgements>(node).ok()?.enabled
}

fn producers(inputs: &Inputs) -> impl Iterator<Item = Arc<str>> {
    inputs.iter().map(|input| input.component.clone())
}

impl Plan {
    /// Fills [`Plan::unacknowledged`] and [`Plan::spooled`]. The transforms must be in topological order.
    ///
    /// A source waits for a sink unless either has `acknowledgements: false`. The global option applies to the sinks
    /// without one of their own, except those that read from a source with `acknowledgements: true`.
    pub(super) fn decide_acknowledgements(&mut self, config: &Config) {
        let sources_with = |setting: bool| -> Ids {
            let sources = self
                .sources
                .values()
                .filter(|source| own_setting(source) == Some(setting));
            sources.map(|source| source.common.id.clone()).collect()
        };
        let (demanding, declining) = (sources_with(true), sources_with(false));
        let demanded = self.with_downstream(demanding);
        let mut sinks = Ids::new();
        for (id, sink) in &self.sinks {
            let options = config.sinks.get(&**id).and_then(|spec| spec.sink.as_ref());
            let own = options.and_then(|options| options.acknowledgements.enabled);
            let is_demanded = producers(&sink.inputs).any(|input| demanded.contains(&input));
            if own.unwrap_or(is_demanded || config.globals.acknowledgements.is_enabled()) {
                sinks.insert(id.clone());
                sinks.extend(producers(&sink.inputs));
            }
        }
        let acknowledged = &self.with_upstream(sinks) - &declining;

        let stateful = self
            .transforms
            .values()
            .filter(|transform| transform.config.needs_spool());
        let stateful = stateful.map(|transform| transform.common.id.clone());
        let before_stateful = self.with_upstream(stateful.filter(|id| acknowledged.contains(id)).collect());
        let responding = self
            .sources
            .values()
            .filter(|source| source.config.responds_to_senders());
        self.spooled = responding
            .map(|source| source.common.id.clone())
            .filter(|id| acknowledged.contains(id) && before_stateful.contains(id))
            .collect();

        let all = self
            .sources
            .keys()
            .chain(self.transforms.keys())
            .chain(self.sinks.keys());
        self.unacknowledged = all.filter(|id| !acknowledged.contains(*id)).cloned().collect();
    }

    /// Adds the components that feed the transforms in `ids`, directly or not.
    fn with_upstream(&self, mut ids: Ids) -> Ids {
        for (id, transform) in self.transforms.iter().rev() {
            if ids.contains(id) {
                ids.extend(producers(&transform.inputs));
            }
        }
        ids
    }

    /// Adds the transforms that read from `ids`, directly or not.
    fn with_downstream(&self, mut ids: Ids) -> Ids {
        for (id, transform) in &self.transforms {
            if producers(&transform.inputs).any(|input| ids.contains(&input)) {
                ids.insert(id.clone());
            }
        }
        ids
    }

    /// Checks that `data_dir` can be written or created, if a source needs it. Changes nothing on disk.
    ///
    /// # Errors
    /// The directory is not writable.
    pub fn check_data_dir(&self) -> Result<(), ConfigError> {
        let needs_directory =
            |source: &&SourcePlan| source.config.needs_data_dir() || self.spooled.contains(&source.common.id);
        let Some(source) = self.sources.values().find(needs_directory) else {
            return Ok(());
        };
        let data_dir = &self.globals.data_dir;
        let existing = data_dir.ancestors().find(|path| path.exists());
        access(existing.unwrap_or(Path::new(".")), Access::WRITE_OK).map_err(|error| {
            let message = format!(
                "source `{}` cannot store its state in {}: {error}; set `data_dir` to a writable directory",
                source.common.id,
                data_dir.display()
            );
            ConfigError::new(message).at(source.common.node.span)
        })
    }
}
