//! The predictions of a dry run.

use std::io;

use super::Build;
use crate::{
    ActionPreview, CacheStatus, Operation, Reason,
    files::{File, Listing},
    hash,
    store::Entry,
};

impl Build<'_> {
    /// Fills in a dry run's prediction. Its dependencies' must have been computed.
    pub(crate) fn preview(&self, index: usize, with_git_hashes: bool, preview: &mut ActionPreview) -> io::Result<()> {
        let action = &self.graph.actions()[index];
        let is_unknown = |&&other: &&usize| self.results[other].get().is_none();
        let pending = self.graph.dependencies(index).iter().filter(is_unknown);
        preview.reasons = pending
            .map(|&other| Reason::DependencyChanged(self.graph.actions()[other].id.clone()))
            .take(20)
            .collect();
        let is_ready = preview.reasons.is_empty();
        let inputs = match self.area(index).inputs() {
            Err(_) if !is_ready => return Ok(()),
            inputs => inputs?,
        };
        preview.inputs = inputs.iter().map(File::to_input).collect();
        for file in inputs.iter().filter(|_| with_git_hashes) {
            preview.git_hashes.push(hash::git_blob(
                &mut self.workspace.read(&file.path, file.kind)?,
                file.size,
            )?);
        }
        let Some(key) = self.key(index, &inputs).filter(|_| is_ready) else {
            return Ok(());
        };
        let (is_command, bypass) = (matches!(action.operation, Operation::Run(_)), self.bypass(action));
        let reads_cache = is_command && bypass.is_none();
        let stored = (reads_cache && self.options.reads_local_cache && !self.options.remote_only)
            .then(|| self.store.get(&key.digest, false).ok()?)
            .flatten();
        preview.key = Some(key.digest);
        let conflict = stored.as_ref().map(|entry| self.area(index).conflict(entry, &inputs));
        let is_known = stored.is_some() || self.is_written(action)?;
        if let Some(reason) = conflict.transpose()?.flatten() {
            preview.reasons = vec![reason];
        } else if is_known {
            preview.cache = CacheStatus::Local;
        } else if let Some(remote) = self.remote_cache().filter(|_| reads_cache)
            && self.tolerate(
                &action.id,
                &self.is_remote_cache_down,
                remote.contains(&key.digest, &self.cancel),
            )? == Some(true)
        {
            preview.cache = CacheStatus::Remote;
        } else if !matches!(action.operation, Operation::None) {
            preview.reasons = bypass.map_or_else(|| key.explain(&self.workspace.state, &action.id), |it| vec![it]);
        }
        let has_outputs = !action.output_paths().is_empty() || !self.graph.nodes[index].outputs.include.is_empty();
        let writes = has_outputs && !matches!(action.operation, Operation::None);
        if !writes || is_known {
            let entry = Entry {
                key: key.digest,
                ..stored.unwrap_or_default()
            };
            self.results[index].get_or_init(|| (entry.result_digest(), Listing::default()));
        }
        Ok(())
    }
}
