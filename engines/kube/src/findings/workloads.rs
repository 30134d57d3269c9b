//! Controllers that lack ready pods, and failed jobs.

use std::collections::HashMap;

use super::{
    ObjectName,
    causes::{Cause, Diagnosis, RECENT, START_GRACE},
    collect::Cluster,
    model::Object,
    text::{between, last_clause, missing_name},
};

/// The kinds that keep a number of pods running.
pub(super) const KINDS: [&str; 4] = ["deployment", "statefulset", "daemonset", "replicaset"];

pub(super) fn desired_pods(name: &ObjectName, object: &Object) -> u32 {
    match &*name.kind {
        "daemonset" => object.status.desired_number_scheduled,
        _ => object.spec.replicas,
    }
}

/// Returns whether a job has completed, or its CronJob has succeeded since the job was created.
pub(super) fn is_job_resolved(cluster: &Cluster, name: &ObjectName) -> bool {
    cluster.objects.get(name).is_some_and(|job| {
        let parent = job.metadata.controller().and_then(|owner| cluster.objects.get(&owner));
        let success = parent.and_then(|parent| parent.status.last_successful_time.0);
        job.condition("Complete", "True").is_some() || success > job.metadata.creation_timestamp.0
    })
}

pub(super) fn check(diagnosis: &mut Diagnosis<'_>) {
    let cluster = diagnosis.cluster;
    let mut live_pods = HashMap::<ObjectName, u32>::new();
    for pod in cluster.pods().filter(|pod| !pod.is_finished()) {
        for owner in cluster.owners(&pod.metadata) {
            *live_pods.entry(owner).or_default() += 1;
        }
    }
    let live = |name: &ObjectName| live_pods.get(name).copied().unwrap_or(0);
    // A Deployment does not always repeat the failure of its ReplicaSet.
    for (name, set) in cluster.all("replicaset").chain(cluster.all("deployment")) {
        if let Some(condition) = set
            .condition("ReplicaFailure", "True")
            .filter(|_| set.spec.replicas > 0)
        {
            let owner = set.metadata.controller().unwrap_or_else(|| name.clone());
            diagnosis.add(refusal(&owner, &condition.message).condition(condition), &owner);
        }
    }
    for kind in KINDS {
        for (name, object) in cluster.all(kind) {
            let is_counted_by_owner = kind == "replicaset" && object.metadata.controller().is_some();
            if object.metadata.deletion_timestamp.0.is_some() || is_counted_by_owner {
                continue;
            }
            // A DaemonSet whose pods are refused may never get a status.
            if live(name) < desired_pods(name, object) || object.status.observed_generation == 0 {
                check_creation(diagnosis, name, object);
            }
            check_replicas(diagnosis, name, object);
        }
    }
    for (name, job) in cluster.all("job").filter(|(name, _)| !is_job_resolved(cluster, name)) {
        check_job(diagnosis, name, job, live(name));
    }
    for (name, cron_job) in cluster.all("cronjob").filter(|(_, it)| !it.spec.suspend) {
        let events = cluster.events(name, &cron_job.metadata);
        let event = events.into_iter().find(|it| {
            let is_current = it.last() > cron_job.status.last_schedule_time.0 && diagnosis.age(it.last()) < RECENT;
            is_current && it.reason != "UnsupportedSchedule" && it.reason != "UnexpectedJob"
        });
        if let Some(event) = event {
            let summary = format!("{name} does not start its jobs: {}", last_clause(&event.message));
            let cause = Cause::new("job-failed", name, summary).variant("schedule").warning();
            diagnosis.add(cause.event(Some(event), diagnosis.now), name);
        }
    }
}

/// Adds the refusal that keeps a controller from creating a pod. These kinds record it only as an event.
fn check_creation(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, object: &Object) {
    let cluster = diagnosis.cluster;
    let events = cluster.events(name, &object.metadata);
    let Some(event) = events.into_iter().find(|event| event.reason == "FailedCreate") else {
        return;
    };
    let own = cluster
        .pods()
        .filter(|pod| pod.metadata.controller().as_ref() == Some(name));
    let newest_pod = own.filter_map(|pod| pod.metadata.creation_timestamp.0).max();
    if name.kind != "replicaset" && event.last() >= newest_pod {
        diagnosis.add(refusal(name, &event.message).event(Some(event), diagnosis.now), name);
    }
}

/// Returns the cause for the API server's refusal to create a pod.
fn refusal<'a>(workload: &ObjectName, message: &str) -> Cause<'a> {
    let local = |kind, name| ObjectName::new(kind, &workload.namespace, name);
    let refused = |subject: &ObjectName, summary: String| Cause::new("pods-refused", subject, summary);
    if let Some(quota) = between(message, "exceeded quota: ", ",") {
        let limit = message.split_once("limited: ").map_or("", |(_, limit)| limit);
        let summary = format!("ResourceQuota {quota} is exhausted: it allows {limit}");
        Cause::new("quota-exceeded", &local("resourcequota", quota), summary)
            .advice("Raise the quota, or lower the requests or the number of pods.")
    } else if let Some(quota) = between(message, "failed quota: ", ":") {
        let summary = format!("ResourceQuota {quota} refuses pods that lack requests or limits");
        refused(&local("resourcequota", quota), summary).advice("Set them in the pods, or defaults in a LimitRange.")
    } else if let Some(account) = missing_name(message, "serviceaccount") {
        let summary = format!("ServiceAccount {account} does not exist, so pods are refused");
        refused(&local("serviceaccount", account), summary).advice("Create it, or correct `serviceAccountName`.")
    } else if let Some(webhook) = between(message, "failed calling webhook \"", "\"") {
        let summary = format!("admission webhook {webhook} cannot be called, so pods are refused");
        (refused(&ObjectName::new("webhook", "", webhook), summary).clue(message))
            .advice("Restore the webhook's service, or remove its configuration.")
    } else if let Some(level) = between(message, "violates PodSecurity \"", "\"") {
        refused(
            workload,
            format!("the pods of {workload} violate the PodSecurity level {level}"),
        )
        .advice("Change the pods' security settings, or the namespace's `pod-security.kubernetes.io` labels.")
    } else {
        let why = message.split_once("is forbidden: ").map_or(message, |(_, why)| why);
        refused(workload, format!("{workload} cannot create pods: {}", last_clause(why)))
    }
}

fn check_replicas(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, object: &Object) {
    let (status, desired) = (&object.status, desired_pods(name, object));
    let (ready, updated) = (status.ready_replicas, status.updated_replicas);
    let progress = object.condition("Progressing", "False");
    let stalled = progress.filter(|it| it.reason == "ProgressDeadlineExceeded");
    let is_unseen = status.observed_generation < object.metadata.generation;
    let rollout = status.conditions.iter().find(|it| it.r#type == "Progressing");
    let is_rolling = rollout.is_some_and(|it| it.reason != "NewReplicaSetAvailable");
    let counts = format!("{ready} of {desired} pods ready");
    let state = match (stalled, is_rolling && ready > 0) {
        (Some(_), _) => format!("has a stuck rollout, past its deadline: {updated} updated, {counts}"),
        (None, true) => format!("has a stuck rollout: {updated} updated, {counts}"),
        (None, false) => format!("has {counts}"),
    };
    if ready >= desired && stalled.is_none() && !is_rolling && status.observed_generation > 0 {
        return;
    }
    if diagnosis.add_effect(&diagnosis.causes_of(name), name, &state) {
        return;
    }
    let changes = status.conditions.iter().map(|it| it.last_transition_time.0);
    let since = changes.max().flatten().or(object.metadata.creation_timestamp.0);
    let is_settling = diagnosis.in_transition.contains(name) || diagnosis.age(since) < START_GRACE;
    let cause = if stalled.is_some() {
        Cause::new("rollout-stuck", name, format!("{name} {state}"))
    } else if object.spec.paused && updated < desired {
        let summary = format!("the rollout of {name} is paused: {updated} updated, {counts}");
        (Cause::new("rollout-stuck", name, summary).warning()).advice("`kubectl rollout resume` continues it.")
    } else if is_settling || ready >= desired {
        diagnosis.in_transition.insert(name.clone());
        return;
    } else {
        // The status lags behind the pods, which were listed first.
        let pods = diagnosis.cluster.pods().filter(|pod| pod.is_ready());
        let own = pods.filter(|pod| diagnosis.cluster.owners(&pod.metadata).contains(name));
        if own.count() >= desired as usize {
            return;
        }
        Cause::new("workload-unavailable", name, format!("{name} has {counts}")).warning_if(ready > 0)
    };
    let failing = status.conditions.iter().filter(|it| it.status != "True");
    let note =
        is_unseen.then(|| "Its controller has not seen the last change; check kube-controller-manager.".to_owned());
    let event = diagnosis.cluster.events(name, &object.metadata).first().copied();
    let cause = failing.fold(cause, Cause::condition).evidence(note);
    diagnosis.add(cause.event(event, diagnosis.now).since(since), name);
}

fn check_job(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, job: &Object, live_pods: u32) {
    let Some(failure) = job
        .condition("Failed", "True")
        .or(job.condition("FailureTarget", "True"))
    else {
        if live_pods == 0 && !job.spec.suspend {
            check_creation(diagnosis, name, job);
        }
        diagnosis.add_effect(&diagnosis.causes_of(name), name, "has not completed");
        return;
    };
    let state = format!("failed: {} ({})", last_clause(&failure.message), failure.reason);
    if !diagnosis.add_effect(&diagnosis.causes_of(name), name, &state) {
        let owner = job.metadata.controller().unwrap_or_else(|| name.clone());
        let cause = Cause::new("job-failed", &owner, format!("{name} {state}"))
            .warning_if(diagnosis.age(failure.last_transition_time.0) > RECENT)
            .condition(failure)
            .advice("Its pods left no log. Run the job again to see one, and delete this job when it is resolved.");
        diagnosis.add(cause, name);
    }
}
