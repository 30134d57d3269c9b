//! The steps of a build that concern other builds of the checkout.

use std::{fs, io, thread};

use super::Build;
use crate::{
    Operation,
    claims::{Attempt, Claims, lock_checkout},
    disk, outputs,
    owners::Owners,
    process::POLL_INTERVAL,
};

impl Build<'_> {
    /// Prepares the state directory, cleans up after killed builds, and announces this one.
    pub(crate) fn begin(&mut self) {
        let (root, state) = (self.graph.root(), &self.workspace.state);
        let _lock = lock_checkout(root, &self.cancel);
        if self.cancel.is_cancelled() {
            return;
        }
        self.check_state(disk::create_private(state, &["actions", "claims", "running", "tmp"]));
        // Another build may have compacted the journal since it was opened.
        self.owners = Owners::open(state);
        match Claims::register(state, self.graph, &self.parents) {
            Ok(claims) => self.claims = Some(claims),
            Err(error) => return self.check_state(Err(error)),
        }
        self.claims.iter().for_each(|claims| {
            claims.with_peers(&|peers| {
                if peers.is_empty() {
                    let leftovers = fs::read_dir(state.join("tmp")).into_iter().flatten().flatten();
                    leftovers.for_each(|entry| drop(disk::remove_all(&entry.path())));
                    self.check_state(self.owners.compact(root));
                }
                self.recover(&|id| peers.is_active(id));
            });
        });
    }

    fn recover(&self, is_active: &dyn Fn(&str) -> bool) {
        self.owners.refresh();
        self.check_state(outputs::recover(&self.workspace, &self.owners, self.graph, is_active));
    }

    /// Waits until no other build is in the way of an action.
    pub(super) fn claim(&self, index: usize, before_wait: &dyn Fn()) -> io::Result<()> {
        let action = &self.graph.actions()[index];
        let Some(claims) = &self.claims else { return Ok(()) };
        match action.operation {
            Operation::None => return Ok(()),
            _ => drop(self.parents.for_action(self.graph.root(), action)?),
        }
        let (mut must_write, mut has_waited) = (false, false);
        loop {
            let recover = |is_active: &dyn Fn(&str) -> bool| self.recover(is_active);
            let attempt = claims.try_start(self.graph.root(), index, must_write, &self.cancel, &recover)?;
            if let Attempt::Blocked(other) = attempt {
                if !std::mem::replace(&mut has_waited, true) {
                    let message = format!("waiting for another build, which runs or needs {other}");
                    self.warn(Some(&action.id), &message);
                    before_wait();
                }
                thread::sleep(POLL_INTERVAL);
                continue;
            }
            if self.owners.refresh() || has_waited {
                self.workspace.invalidate();
            }
            if matches!(attempt, Attempt::Granted) || self.is_up_to_date(index)? {
                return Ok(());
            }
            must_write = true;
        }
    }

    /// Returns whether an action would be a hit that changes no file.
    fn is_up_to_date(&self, index: usize) -> io::Result<bool> {
        let (action, area) = (&self.graph.actions()[index], self.area(index));
        if matches!(action.operation, Operation::Write { .. }) {
            return self.is_written(action);
        } else if self.bypass(action).is_some() || !self.options.reads_local_cache || self.options.remote_only {
            return Ok(false);
        }
        let inputs = area.inputs()?;
        let entry = self
            .key(index, &inputs)
            .and_then(|key| self.store.get(&key.digest, true).ok()?);
        entry.map_or(Ok(false), |entry| area.is_restored(&entry, &inputs))
    }

    /// Fails if another build has rewritten outputs that an action may have read.
    pub(super) fn check_claims(&self, index: usize) -> io::Result<()> {
        let mut ancestors = self.graph.ancestors(index).into_iter();
        match ancestors.find(|&other| self.claims.as_ref().is_some_and(|claims| claims.is_overwritten(other))) {
            Some(other) => Err(io::Error::other(format!(
                "another build rewrote the outputs of {}",
                self.graph.actions()[other].id
            ))),
            None => Ok(()),
        }
    }
}
