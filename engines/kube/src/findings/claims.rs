//! Claims without a volume.

use super::{
    ObjectName,
    causes::{Cause, Diagnosis, WAIT_GRACE},
    model::{CLAIM, Object},
    text::{between, last_clause, missing_name},
};

pub(super) fn check(diagnosis: &mut Diagnosis<'_>) {
    for (name, claim) in diagnosis.cluster.all(CLAIM) {
        let cause = match &*claim.status.phase {
            "Pending" => explain_pending(diagnosis, name, claim),
            "Lost" => {
                let summary = format!("claim {} has lost its volume {}", name.name, claim.spec.volume_name);
                let event = diagnosis.cluster.events(name, &claim.metadata).first().copied();
                Some(Cause::new("unbound-claim", name, summary).event(event, diagnosis.now))
            }
            _ => None,
        };
        if let Some(cause) = cause {
            let id = diagnosis.add(cause, name);
            if diagnosis.causes[id].finding.subject != *name {
                diagnosis.add_effect(&[id], name, "is not bound");
            }
        }
    }
}

fn explain_pending<'a>(diagnosis: &Diagnosis<'a>, name: &ObjectName, claim: &Object) -> Option<Cause<'a>> {
    let (events, created) = (
        diagnosis.cluster.events(name, &claim.metadata),
        claim.metadata.creation_timestamp.0,
    );
    // Such a claim is bound when its pod is scheduled. Without events, that cannot be told from a fault.
    let is_waiting_for_pod = events.first().is_some_and(|event| event.reason.starts_with("WaitFor"));
    let is_used = || diagnosis.cluster.pods().any(|pod| pod.claims().any(|it| it == *name));
    if is_waiting_for_pod || !diagnosis.cluster.has_listed("events") && !is_used() {
        return None;
    }
    let event = events.iter().find(|it| it.is_warning()).or(events.first()).copied();
    let (reason, message) = event.map_or(("", ""), |event| (&*event.reason, &*event.message));
    let (class, volume) = (&claim.spec.storage_class_name, &claim.spec.volume_name);
    let unbound = |why: &str| Cause::new("unbound-claim", name, format!("claim {} is not bound{why}", name.name));
    let cause = if let Some(class) = missing_name(message, "storageclass.storage.k8s.io") {
        let summary = format!("claim {} is not bound: StorageClass {class} does not exist", name.name);
        Cause::new("unbound-claim", &ObjectName::new("storageclass", "", class), summary)
            .advice("Create the class, or create the claim again with one that `qd kube sc` lists.")
    } else if reason == "FailedBinding" && class.is_empty() && volume.is_empty() {
        unbound(": it has no StorageClass, and no volume matches")
            .advice("Name a class in the claim, mark one as the default, or create a matching PersistentVolume.")
    } else if event.is_some_and(|event| event.is_warning()) {
        unbound(&format!(": {}", last_clause(message))).advice("Check the log of the class's provisioner.")
    } else if diagnosis.age(created) < WAIT_GRACE {
        return None;
    } else if reason == "ExternalProvisioning" {
        let provisioner = between(message, "'", "'").or(between(message, "\"", "\""));
        let summary = format!(
            "claim {} is not bound: provisioner {} has created no volume",
            name.name,
            provisioner.unwrap_or(class)
        );
        Cause::new("unbound-claim", &ObjectName::new("storageclass", "", class), summary)
            .advice("Check that the provisioner is installed and running.")
    } else {
        unbound("")
    };
    let wanted = [("StorageClass", class), ("volume", volume)].into_iter();
    let wanted = wanted.filter(|(_, value)| !value.is_empty());
    Some(
        cause
            .event(event, diagnosis.now)
            .evidence(wanted.map(|(what, value)| format!("The claim asks for {what} {value}.")))
            .since(created),
    )
}
