//! The use of a remote executor and of its action cache.

use std::{
    io::{self, ErrorKind},
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    sync::atomic::Ordering,
};

use super::Build;
use crate::{
    Action, Command, Digest, Event, Outputs, Placement, RemoteExecutor, RemoteRequest, ResultSource,
    disk::{self, TempPath},
    files::{File, Listing},
    outputs::OutputArea,
    store::Entry,
};

impl Build<'_> {
    /// Returns the executor, if it is usable and the action may go to it.
    pub(super) fn remote_executor(&self, action: &Action) -> Option<&dyn RemoteExecutor> {
        let is_eligible = action.placement == Placement::Any
            && !matches!(action.outputs, Outputs::Globs { .. })
            && !self.is_remote_executor_down.load(Ordering::Relaxed);
        self.options.remote_executor.as_deref().filter(|_| is_eligible)
    }

    /// Returns `None` if the command has to run on this machine.
    pub(super) fn run_remotely(
        &self,
        area: &OutputArea<'_>,
        command: &Command,
        inputs: &Listing,
        key: Digest,
        on_miss: &dyn Fn(),
        on_output: &mut dyn FnMut(&[u8]),
    ) -> io::Result<Option<(ExitStatus, ResultSource)>> {
        let action = &self.graph.actions()[area.index];
        let Some(executor) = self.remote_executor(action) else {
            return Ok(None);
        };
        let staging =
            TempPath::directory(&self.workspace.state).map_err(disk::context("write", disk::STATE_DIRECTORY))?;
        let files = self.workspace.portable(inputs).into_iter();
        let request = RemoteRequest {
            action,
            command,
            root: self.graph.root(),
            inputs: &files.map(File::to_input).collect::<Vec<_>>(),
            outputs: action.output_paths(),
            staging: &staging.0,
            skip_cache: self.bypass(action).is_some(),
            cancel: &self.cancel,
        };
        let response = executor.look_up_or_execute(&request, on_miss);
        let Some(Some(outcome)) = self.tolerate(&action.id, &self.is_remote_executor_down, response)? else {
            return if self.cancel.is_cancelled() {
                Err(ErrorKind::Interrupted.into())
            } else {
                Ok(None)
            };
        };
        if outcome.is_cached {
            let (id, source) = (action.id.as_str(), ResultSource::RemoteCache);
            self.observer.on_event(Event::Restored { id, key, source });
        }
        outcome.log.chunks(64 << 10).for_each(on_output);
        for path in action.output_paths().iter().filter(|_| outcome.exit_code == 0) {
            disk::check_no_links(&staging.0, disk::split(path).0)?;
            if staging.0.join(path).symlink_metadata().is_ok() {
                area.install(&staging.0.join(path), path)?;
            }
        }
        let status = ExitStatus::from_raw(i32::from(u8::try_from(outcome.exit_code).unwrap_or(u8::MAX)) << 8);
        Ok(Some((
            status,
            if outcome.is_cached {
                ResultSource::RemoteCache
            } else {
                ResultSource::Remote
            },
        )))
    }

    /// Offers the result of a local run to the executor's action cache.
    pub(super) fn store_in_action_cache(
        &self,
        action: &Action,
        command: &Command,
        inputs: &Listing,
        entry: &Entry,
    ) -> io::Result<()> {
        // An output that links into the checkout by its absolute path is valid only here.
        let is_portable = entry.attributes.as_ref().is_none_or(|it| it.root.is_none());
        let is_wanted = self.options.writes_action_cache && is_portable;
        let Some(executor) = self.remote_executor(action).filter(|_| is_wanted) else {
            return Ok(());
        };
        let files = self.workspace.portable(inputs).into_iter();
        let request = RemoteRequest {
            action,
            command,
            root: self.graph.root(),
            inputs: &files.map(File::to_input).collect::<Vec<_>>(),
            outputs: action.output_paths(),
            staging: &self.workspace.state,
            skip_cache: true,
            cancel: &self.cancel,
        };
        let outputs = Vec::from_iter(entry.files.iter().map(File::to_input));
        let response = executor.store(&request, &outputs, &entry.log);
        self.tolerate(&action.id, &self.is_remote_executor_down, response)
            .map(drop)
    }
}
