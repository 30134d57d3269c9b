//! Deletion of the marked objects, or of the selected one: the question, the requests and their combined result.

use std::collections::VecDeque;

use qd_core::{EngineHandle, supervise::PendingReply};
use qd_kit::{Marks, format};
use qd_kube::{Command, DeletionPlan, Error, KubeEngine, ObjectRef, Operation, Reply};

use super::{Context, confirm::Confirmation};

const MAX_CONCURRENT_REQUESTS: usize = 8;

/// Returns the question before deleting objects of the kind and context of `first`. It is open before the plan arrives,
/// so that keys which are typed ahead reach it and not the table.
pub(super) fn question(first: &ObjectRef, objects: &[ObjectRef], plan: Option<&DeletionPlan>) -> Confirmation {
    let is_one_namespace = objects.iter().all(|object| object.namespace == first.namespace);
    let name = |object: &ObjectRef| {
        if is_one_namespace {
            object.name.clone()
        } else {
            format!("{}/{}", object.namespace, object.name)
        }
    };
    let (subject, typed) = match objects {
        [one] => (one.label(), one.name.clone()),
        all => {
            let noun = format!("{} object", first.resource.kind);
            let count = format::plural(all.len() as u64, "object");
            (Marks::subject(&noun, all.iter().map(name)), count)
        }
    };
    let place = if is_one_namespace && !first.namespace.is_empty() {
        format!(" in namespace {}", first.namespace)
    } else {
        String::new()
    };
    Confirmation {
        question: format!("Delete {subject}{place} of context {}?", first.context),
        notes: plan.map_or_else(
            || vec!["Checking the consequences\u{2026}".to_owned()],
            |plan| plan.notes.clone(),
        ),
        typed: (!first.resource.is_namespaced || plan.is_some_and(|plan| plan.deletes_volumes)).then_some(typed),
    }
}

/// The confirmed deletions whose result has not been shown yet.
#[derive(Default)]
pub(super) struct Deletions {
    waiting: VecDeque<(ObjectRef, Operation)>,
    running: Vec<(PendingReply<Result<Reply, Error>>, String)>,
    /// The labels of the objects whose deletion the server has accepted.
    accepted: Vec<String>,
    errors: Vec<String>,
}

impl Deletions {
    pub(super) fn add(&mut self, objects: Vec<ObjectRef>, operation: &Operation) {
        self.waiting
            .extend(objects.into_iter().map(|object| (object, operation.clone())));
    }

    /// Collects replies and sends further requests. After the last reply, shows one message for all of them.
    pub(super) fn advance(&mut self, engine: &EngineHandle<KubeEngine>, cx: &mut Context) {
        self.running.retain_mut(|(reply, label)| {
            match reply.try_take() {
                None => return true,
                Some(Ok(Ok(_))) => self.accepted.push(std::mem::take(label)),
                Some(Ok(Err(error))) => self.errors.push(format!("cannot delete {label}: {error}")),
                Some(Err(error)) => self.errors.push(format!("cannot delete {label}: {error}")),
            }
            false
        });
        while self.running.len() < MAX_CONCURRENT_REQUESTS
            && let Some((object, operation)) = self.waiting.pop_front()
        {
            let label = object.label();
            match engine.call(Command::Run(object, operation)) {
                Ok(reply) => self.running.push((reply, label)),
                Err(error) => self.errors.push(format!("cannot delete {label}: {error}")),
            }
        }
        if !self.running.is_empty() {
            return;
        }
        let Self { accepted, errors, .. } = std::mem::take(self);
        match (accepted.as_slice(), errors.as_slice()) {
            ([], []) => {}
            ([one], []) => cx.info(format!("requested the deletion of {one}")),
            (all, []) => cx.info(format!("requested the deletion of {}", Marks::subject("object", all))),
            ([], [error]) => cx.error(error),
            (_, [first, ..]) => {
                let (failed, total) = (errors.len(), errors.len() + accepted.len());
                cx.error(format!("{failed} of {total} deletions failed; {first}"));
            }
        }
    }
}
