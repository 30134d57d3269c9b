//! Autoscalers, aggregated APIs, volumes, and objects of any kind whose deletion is stuck.

use super::{
    ObjectName,
    causes::{Cause, Diagnosis, START_GRACE, WAIT_GRACE},
    model::{CLAIM, Metadata, Object},
    services,
    text::{last_clause, list},
};
use crate::format_age;

pub(super) fn check(diagnosis: &mut Diagnosis<'_>) {
    let cluster = diagnosis.cluster;
    for (name, api) in cluster.all("apiservice") {
        let Some(condition) = api.condition("Available", "False") else {
            continue;
        };
        let field = |key| api.spec.service.get(key).unwrap_or_default();
        let service = ObjectName::new("service", field("namespace"), field("name"));
        if !diagnosis.add_effect(&services::outages(diagnosis, &service), name, "is unavailable") {
            let summary = format!("the API {} is unavailable: {}", name.name, condition.reason);
            let cause = Cause::new("api-unavailable", name, summary).condition(condition);
            diagnosis.add(cause.advice("Restore its service, or delete the APIService."), name);
        }
    }
    for (name, autoscaler) in cluster.all("horizontalpodautoscaler") {
        check_autoscaler(diagnosis, name, autoscaler);
    }
    for (name, volume) in cluster
        .all("persistentvolume")
        .filter(|(_, it)| it.status.phase == "Failed")
    {
        let cause = Cause::new("volume-failed", name, format!("{name} cannot be reclaimed")).warning();
        diagnosis.add(cause.message("", &volume.status.message), name);
    }
    // A namespace waits for its contents, so it comes last.
    let contents = cluster.objects.iter().filter(|(name, _)| name.kind != "namespace");
    for (name, object) in contents.chain(cluster.all("namespace")) {
        if let Some(cause) = stuck_deletion(diagnosis, name, &object.metadata) {
            check_deletion(diagnosis, name, object, cause);
        }
    }
}

fn check_autoscaler(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, autoscaler: &Object) {
    let (cluster, reference) = (diagnosis.cluster, &autoscaler.spec.scale_target_ref);
    let target = ObjectName::new(&reference.kind, &name.namespace, &reference.name);
    let inactive = autoscaler
        .condition("ScalingActive", "False")
        .filter(|it| it.reason != "ScalingDisabled");
    let limited = autoscaler
        .condition("ScalingLimited", "True")
        .filter(|it| it.reason == "TooManyReplicas");
    let (condition, summary) = match (autoscaler.condition("AbleToScale", "False").or(inactive), limited) {
        (Some(condition), _) => {
            let mut causes = diagnosis.causes_of(&target);
            if condition.message.contains("metrics.k8s.io") {
                let apis = cluster.all("apiservice").filter(|(api, _)| {
                    let group = api.name.split_once('.').map_or("", |(_, group)| group);
                    condition.message.contains(group) && group.ends_with("metrics.k8s.io")
                });
                causes = apis.flat_map(|(api, _)| diagnosis.causes_of(api)).collect();
            }
            // New pods have no metrics yet.
            let is_new = diagnosis.age(condition.last_transition_time.0) < WAIT_GRACE;
            if diagnosis.add_effect(&causes, name, "cannot scale") || is_new {
                return;
            }
            let why = last_clause(&condition.message);
            (
                condition,
                format!("autoscaler {} cannot scale {target}: {why}", name.name),
            )
        }
        (None, Some(condition)) => {
            let most = autoscaler.spec.max_replicas;
            (
                condition,
                format!("{target} needs more than its autoscaler's maximum of {most} pods"),
            )
        }
        (None, None) => return,
    };
    diagnosis.add(
        Cause::new("autoscaler", name, summary).warning().condition(condition),
        name,
    );
}

/// Returns the cause for an object that should have disappeared by now.
pub(super) fn stuck_deletion<'a>(
    diagnosis: &Diagnosis<'a>,
    name: &ObjectName,
    metadata: &Metadata,
) -> Option<Cause<'a>> {
    let due = metadata.deletion_timestamp.0?;
    // A pod's timestamp is the end of its grace period. Other objects also wait for their pods.
    let overdue = diagnosis.now.since(due);
    if overdue < if name.kind == "pod" { WAIT_GRACE } else { START_GRACE } {
        return None;
    }
    let cause = match list(&metadata.finalizers) {
        finalizers if finalizers.is_empty() => {
            let cause = Cause::new("stuck-terminating", name, format!("{name} is stuck terminating"));
            match &*name.kind {
                "pod" => cause.advice("Its kubelet has not confirmed that it stopped. Check the kubelet's log."),
                _ => cause,
            }
        }
        finalizers => {
            let summary = format!("{name} is stuck terminating: it waits for the finalizer {finalizers}");
            Cause::new("stuck-terminating", name, summary)
                .shared_by(&format!("{} {} {finalizers}", name.namespace, name.kind))
                .advice("Check the controller that owns the finalizer. Removing it by hand skips that cleanup.")
        }
    };
    let evidence = format!("Its deletion was due {} ago.", format_age(overdue));
    Some(cause.warning().evidence([evidence]).since(Some(due)))
}

fn check_deletion<'a>(diagnosis: &mut Diagnosis<'a>, name: &ObjectName, object: &Object, mut cause: Cause<'a>) {
    let cluster = diagnosis.cluster;
    if name.kind == "namespace" {
        let is_inside =
            |it: &Cause<'_>| it.finding.rule == "stuck-terminating" && it.finding.namespaces.contains(&name.name);
        let mut causes = Vec::from_iter((0..diagnosis.causes.len()).filter(|id| is_inside(&diagnosis.causes[*id])));
        if object.condition("NamespaceDeletionDiscoveryFailure", "True").is_some() {
            causes.extend(cluster.all("apiservice").flat_map(|(api, _)| diagnosis.causes_of(api)));
        }
        if diagnosis.add_effect(&causes, name, "is stuck terminating") {
            return;
        }
        let reasons = object.status.conditions.iter().filter(|it| it.status == "True");
        cause = reasons.fold(cause, Cause::condition);
    } else if name.kind == CLAIM {
        let users = cluster.pods().filter(|pod| pod.claims().any(|claim| claim == *name));
        let users = Vec::from_iter(users.map(|pod| pod.name().to_string()));
        if !users.is_empty() {
            cause = (cause
                .variant(&name.name)
                .evidence([format!("It is still used by {}.", list(&users))]))
            .advice("The claim is deleted when no pod uses it any more.");
        }
    }
    let id = diagnosis.add(cause, name);
    if diagnosis.causes[id].finding.subject != *name {
        diagnosis.add_effect(&[id], name, "is stuck terminating");
    }
}
