//! The repairs that the pane offers by key, the question before a change, and its record.

use qd_kv_external::redis::{Address, Plan};
use qd_kv_view::{CanWrite, Problem, Verdict};
use qd_pane::change::Change;

use super::RedisView;
use crate::redis::PROGRAM;

/// Returns whether a higher `maxmemory` is the repair of a problem. It is not if clients' buffers take the memory.
fn needs_more_memory(problem: &Problem) -> bool {
    problem.repair.starts_with(qd_kv_external::redis::RAISE_LIMIT_ADVICE)
}

/// Returns the question before a plan is applied, with its exact command and how long it lasts.
pub(super) fn question(plan: &Plan) -> String {
    let mut sentences = vec![format!("{}?", plan.description)];
    sentences.extend((!plan.changes_keys()).then(|| format!("It sends {}.", plan.command)));
    sentences.extend(plan.lifetime.clone());
    sentences.join(" ")
}

impl RedisView {
    /// Returns the first node that needs a higher `maxmemory`.
    pub(super) fn full_node(&self) -> Option<Address> {
        let problem = self
            .verdict
            .problems
            .iter()
            .find(|problem| needs_more_memory(problem))?;
        let mut addresses = self.status.nodes.iter().map(|node| &node.address);
        let named = addresses.find(|address| problem.address == Some(address.to_string()));
        named.cloned()
    }

    /// Replaces the shell commands in a verdict's repairs by the keys that do the same here.
    pub(super) fn offer_keys(&self, verdict: &mut Verdict) {
        if let Some(problem) = verdict.problems.iter_mut().find(|problem| needs_more_memory(problem)) {
            let is_writable = self.attachment.client.allows_writes();
            let keys = if is_writable { "R" } else { "W, then R" };
            problem.repair = format!("{keys} raises maxmemory; 3 shows its use");
        }
        let mut problems = verdict.problems.iter_mut();
        if let Some(problem) = problems.find(|problem| problem.can_write == CanWrite::Unknown)
            && self.needs_login()
        {
            "Enter asks for the password, and L for another user".clone_into(&mut problem.repair);
        }
    }

    /// Returns the record of a plan. It names no key, since a key can hold the ID of a user's session.
    pub(super) fn change_record(&self, plan: &Plan) -> Change {
        let address = format!("{PROGRAM} {}", self.status.seed);
        let (verb, description) = if plan.changes_keys() {
            ("write", format!("change keys in db {} of {address}", self.db))
        } else {
            ("configure", plan.description.clone())
        };
        let service = self.service.as_ref().map_or(address, |service| service.name.clone());
        let mut change = Change::new(service, verb, description);
        change.command = Some(plan.command.clone());
        change.caveat.clone_from(&plan.lifetime);
        change
    }
}
