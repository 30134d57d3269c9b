//! Finds what the deletion of objects also removes, and what delays it.

use std::time::Duration;

use futures::future::join_all;
use qd_kube_client::{Client, ListQuery, percent_encode};
use serde_json::Value;
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    Error, ObjectRef,
    discovery::{array, text},
    loss::{claims_of_replicas, deleted_claims_note, local_data_note, name_list},
};

/// The time for the checks of all objects.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_CHECKS: usize = 8;
const CLAIMS: &str = "persistentvolumeclaims";
/// The finalizers that the cluster adds to every object of a kind, and removes by itself.
const ROUTINE_FINALIZERS: [&str; 3] = [
    "kubernetes.io/pvc-protection",
    "kubernetes.io/pv-protection",
    "batch.kubernetes.io/job-tracking",
];

/// A deletion to confirm.
#[derive(Debug, Clone)]
pub struct DeletionPlan {
    /// The objects.
    pub objects: Vec<ObjectRef>,
    /// Sentences about what else is lost, what delays the deletion, and what could not be checked.
    pub notes: Vec<String>,
    /// Whether persistent volumes or their claims are deleted.
    pub deletes_volumes: bool,
    /// Whether every check succeeded.
    pub is_complete: bool,
}

/// Checks the objects. A failed check becomes a note, since a user may have the right to delete but not to read.
pub(crate) async fn plan(client: &Client, objects: Vec<ObjectRef>) -> DeletionPlan {
    let (permits, mut checks) = (&Semaphore::new(MAX_CONCURRENT_CHECKS), Vec::new());
    for target in &objects {
        checks.push(async move {
            let deletes_volumes = target.resource.is(CLAIMS) || target.resource.is("persistentvolumes");
            let mut check = Check {
                client,
                target,
                notes: Vec::new(),
                deletes_volumes,
                is_complete: false,
            };
            let run = async {
                let _permit = permits.acquire().await;
                check.run().await
            };
            let cause = match timeout(CHECK_TIMEOUT, run).await {
                Ok(result) => result.err().map(|error| error.to_string()),
                Err(_) => Some("timed out".to_owned()),
            };
            check.is_complete = cause.is_none();
            check
                .notes
                .extend(cause.map(|cause| format!("Cannot check what else is lost: {cause}.")));
            check
        });
    }
    let mut checks = join_all(checks).await;
    checks.sort_by_key(|check| !check.deletes_volumes);
    let mut groups = Vec::<(&str, Vec<&str>)>::new();
    for check in &checks {
        for note in &check.notes {
            match groups.iter_mut().find(|(known, _)| known == note) {
                Some((_, names)) => names.push(&check.target.name),
                None => groups.push((note, vec![&check.target.name])),
            }
        }
    }
    let sentence = |(note, names): (&str, Vec<&str>)| match name_list(names) {
        Some(names) if objects.len() > 1 => format!("{names}: {note}"),
        _ => note.to_owned(),
    };
    DeletionPlan {
        notes: groups.into_iter().map(sentence).collect(),
        deletes_volumes: checks.iter().any(|check| check.deletes_volumes),
        is_complete: checks.iter().all(|check| check.is_complete),
        objects,
    }
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The check of one object.
struct Check<'a> {
    client: &'a Client,
    target: &'a ObjectRef,
    notes: Vec<String>,
    deletes_volumes: bool,
    is_complete: bool,
}

impl Check<'_> {
    fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    fn note_claims(&mut self, names: Option<String>) {
        self.deletes_volumes |= names.is_some();
        self.notes.extend(names.as_deref().map(deleted_claims_note));
    }

    fn note_reclaim(&mut self, volume: &Value) {
        let (name, policy) = (name(volume), text(&volume["spec"]["persistentVolumeReclaimPolicy"]));
        self.note(match policy {
            "Retain" => format!("The storage of volume {name} is retained."),
            _ => format!("The data of volume {name} is lost (reclaim policy {policy})."),
        });
    }

    async fn list(&self, namespace: &str, kind: &str) -> Result<Vec<Value>, Error> {
        let query = ListQuery::new(format!("/api/v1/namespaces/{}/{kind}", percent_encode(namespace)));
        Ok(self.client.list(&query).await?.items)
    }

    async fn run(&mut self) -> Result<(), Error> {
        let object = self.target.read(self.client).await?;
        let result = self.check_kind(&object).await;
        let finalizers = array(&object["metadata"]["finalizers"]).iter().map(text);
        if let Some(names) = name_list(finalizers.filter(|name| !ROUTINE_FINALIZERS.contains(name))) {
            self.note(format!("It waits for its finalizers: {names}."));
        }
        result
    }

    async fn check_kind(&mut self, object: &Value) -> Result<(), Error> {
        let (target, spec) = (self.target, &object["spec"]);
        let resource = &target.resource;
        match (&*resource.group, &*resource.name) {
            ("", "pods") => {
                let owners = array(&object["metadata"]["ownerReferences"]);
                if owners.iter().all(|owner| owner["controller"] != true) {
                    self.note("It has no controller and will not come back.");
                }
                self.notes.extend(local_data_note(spec));
            }
            ("", "namespaces") => {
                self.note("Everything in it is deleted.");
                let claims = self.list(&target.name, CLAIMS).await?;
                self.note_claims(name_list(claims.iter().map(name)));
            }
            ("", CLAIMS) => self.check_claim(spec).await?,
            ("", "persistentvolumes") => {
                self.note_reclaim(object);
                if object["status"]["phase"] == "Bound" {
                    let [namespace, name] = ["namespace", "name"].map(|key| text(&spec["claimRef"][key]));
                    self.note(format!("It waits for the deletion of claim {namespace}/{name}."));
                }
            }
            ("", "nodes") => self.note("Its pods are deleted, whatever their disruption budgets allow."),
            ("", "services") if spec["type"] == "LoadBalancer" => {
                self.note("Its load balancer is deleted, and its address may be lost.");
            }
            ("batch", "cronjobs") => self.note("Its jobs and their pods are deleted."),
            ("apiextensions.k8s.io", "customresourcedefinitions") => {
                let kind = text(&spec["names"]["kind"]);
                self.note(format!(
                    "Every {kind} object in the cluster is deleted, with all that it owns."
                ));
            }
            _ if resource.is_scalable() || resource.has_rollouts() || resource.is("jobs") => {
                self.note("Its pods go with it.");
                self.notes.extend(local_data_note(&spec["template"]["spec"]));
                if spec["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete" {
                    // It also owns the claims of replicas that it no longer has.
                    let owned = self.owned_claims().await;
                    let current = claims_of_replicas(object, 0..spec["replicas"].as_u64().unwrap_or(0));
                    self.note_claims(owned.clone().ok().flatten().or(current));
                    owned?;
                }
            }
            // The operator of a database makes its custom resource the owner of the claims.
            (group, _) if resource.is_namespaced && group.contains('.') && !group.ends_with(".k8s.io") => {
                self.note("All that it owns is deleted.");
                let owned = self.owned_claims().await?;
                self.note_claims(owned);
            }
            _ => {}
        }
        Ok(())
    }

    async fn owned_claims(&self) -> Result<Option<String>, Error> {
        let mut claims = self.list(&self.target.namespace, CLAIMS).await?;
        claims.retain(|claim| {
            let mut owners = array(&claim["metadata"]["ownerReferences"]).iter();
            owners.any(|owner| owner["uid"] == *self.target.uid)
        });
        Ok(name_list(claims.iter().map(name)))
    }

    async fn check_claim(&mut self, spec: &Value) -> Result<(), Error> {
        if let Some(volume) = spec["volumeName"].as_str() {
            match self
                .client
                .get(&format!("/api/v1/persistentvolumes/{}", percent_encode(volume)))
                .await
            {
                Ok(volume) => self.note_reclaim(&volume),
                Err(_) => self.note(format!(
                    "The data of volume {volume} may be lost: cannot read its reclaim policy."
                )),
            }
        }
        let mut pods = self.list(&self.target.namespace, "pods").await?;
        pods.retain(|pod| {
            let mut volumes = array(&pod["spec"]["volumes"]).iter();
            volumes.any(|volume| volume["persistentVolumeClaim"]["claimName"] == *self.target.name)
        });
        if let Some(names) = name_list(pods.iter().map(name)) {
            self.note(format!("It waits for the pods that use it: {names}."));
        }
        Ok(())
    }
}
