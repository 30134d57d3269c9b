//! Operations on single objects.

use std::sync::Arc;

use qd_kube_client::{Client, Error as ClientError, LogLocation, LogSelector, current_containers, percent_encode};
use serde_json::{Value, json};

use crate::{
    Catalog, Change, ChangePlan, DeletionPlan, Description, Drain, DrainedPod, Error, ObjectName, Resource, Revision,
    Scope, SecretEntry, Target, change, deletion, describe,
    discovery::{self, array, text},
    drain, helm, rollout, secret,
};

/// Each stream holds a connection to the server and to a kubelet.
const MAX_LOG_STREAMS: usize = 50;
const SHELL: &str = "command -v bash >/dev/null && exec bash; exec sh";

/// The identity of an object. A later object with the same name is a different one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRef {
    /// The context in which it was listed.
    pub context: String,
    /// Its kind.
    pub resource: Arc<Resource>,
    /// Its namespace; empty for a cluster-wide object.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

impl ObjectRef {
    /// Returns `KIND/NAME`, such as `pod/web-0`.
    pub fn label(&self) -> String {
        format!("{}/{}", self.resource.kind.to_lowercase(), self.name)
    }

    /// Returns the name that findings give it.
    pub fn object_name(&self) -> ObjectName {
        ObjectName::new(&self.resource.kind, &self.namespace, &self.name)
    }

    /// Returns its path in the API.
    pub fn path(&self) -> String {
        format!("{}/{}", self.resource.path(&self.namespace), percent_encode(&self.name))
    }

    fn replaced(&self) -> Error {
        Error::Unavailable(format!(
            "{} was replaced by another object with the same name",
            self.label()
        ))
    }

    pub(crate) async fn read(&self, client: &Client) -> Result<Value, Error> {
        let object = client.get(&self.path()).await?;
        if text(&object["metadata"]["uid"]) == self.uid {
            Ok(object)
        } else {
            Err(self.replaced())
        }
    }
}

/// The containers whose logs are opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogMode {
    /// Each pod's default container, and any init container that holds it up.
    Current,
    /// The previous run of each container that has restarted.
    Previous,
    /// All containers.
    AllContainers,
}

/// An interactive use of kubectl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tool {
    /// `kubectl exec` of a shell in this container, or in the default one.
    Shell(Option<String>),
    /// `kubectl debug` with this image.
    Debug(String),
    /// `kubectl edit`.
    Edit,
    /// `kubectl port-forward` with these `[LOCAL:]REMOTE` ports.
    PortForward(Vec<String>),
}

/// An operation on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Returns [`Reply::Description`].
    Describe,
    /// Returns the [`Reply::Target`] of the pods of a workload, service, node or namespace.
    FindPods,
    /// Returns the [`Reply::Logs`] of a pod or of an object's pods, merged with those of the listed objects.
    FindLogs(LogMode, Vec<ObjectRef>),
    /// Returns the same logs as [`Reply::LogPaths`], which also cover the pods that an object gets later.
    FollowLogs(LogMode, Vec<ObjectRef>),
    /// Returns the [`Reply::CommandLine`] that runs a tool. Refused by a read-only engine.
    Kubectl(Tool),
    /// Deletes the object if its UID is unchanged. Refused by a read-only engine.
    Delete,
    /// Returns the [`Reply::Object`] that owns the object, or that an event is about.
    FindOwner,
    /// Returns the [`Reply::Revisions`] of a workload.
    ListRevisions,
    /// Returns the decoded [`Reply::Secret`].
    RevealSecret,
    /// Checks a change and returns its [`Reply::ChangePlan`].
    Plan(Change),
    /// Makes a planned change and returns [`Reply::Changed`]. Refused by a read-only engine.
    Apply(ChangePlan),
    /// Returns the [`Reply::DrainPlan`] of a node.
    PlanDrain,
    /// Cordons a node and returns its [`Reply::Drain`]. A pod or its local data is only lost if it is in this plan.
    /// Refused by a read-only engine.
    Drain(Vec<DrainedPod>),
    /// Returns the [`Reply::DeletionPlan`] of the object and the listed ones.
    PlanDelete(Vec<ObjectRef>),
    /// Like [`Operation::Delete`], for a user who has not seen the plan. Refused if volumes may be deleted.
    DeleteUnplanned,
    /// Returns the [`Reply::WorkloadPlan`] of a restart of the workload that controls a pod or ReplicaSet.
    PlanOwnerRestart,
}

impl Operation {
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(
            self,
            Operation::Describe
                | Operation::FindPods
                | Operation::FindLogs(..)
                | Operation::FollowLogs(..)
                | Operation::FindOwner
                | Operation::ListRevisions
                | Operation::RevealSecret
                | Operation::Plan(_)
                | Operation::PlanDrain
                | Operation::PlanDelete(_)
                | Operation::PlanOwnerRestart
        )
    }
}

/// The result of a command.
#[derive(Debug, Clone)]
pub enum Reply {
    /// The command was carried out.
    Done,
    /// An object's details.
    Description(Description),
    /// The pods of an object.
    Target(Target),
    /// The logs to open; never empty.
    Logs(Vec<LogLocation>),
    /// The text of each [`LogLocation`] or [`LogSelector`] to open; never empty.
    LogPaths(Vec<String>),
    /// A program and its arguments, for a terminal.
    CommandLine(Vec<String>),
    /// Another object, which exists.
    Object(ObjectRef),
    /// A workload's revisions, oldest first.
    Revisions(Vec<Revision>),
    /// The keys and values of a Secret.
    Secret(Vec<SecretEntry>),
    /// A change to confirm.
    ChangePlan(ChangePlan),
    /// A message about a change that the server has accepted, or about a change of the cluster.
    Changed(String),
    /// The pods of a node, and how a drain would treat them.
    DrainPlan(Vec<DrainedPod>),
    /// A drain that has started.
    Drain(Drain),
    /// A deletion to confirm.
    DeletionPlan(DeletionPlan),
    /// The workload that controls an object, and a change of it to confirm.
    WorkloadPlan(ObjectRef, ChangePlan),
}

pub(crate) async fn run(
    client: &Client,
    catalog: &Catalog,
    target: &ObjectRef,
    operation: Operation,
) -> Result<Reply, Error> {
    if target.resource.is_helm_release() {
        return run_on_release(client, target, &operation).await;
    }
    // The replies to these name the kubeconfig, which their user reads again.
    if matches!(
        operation,
        Operation::Kubectl(_) | Operation::FindLogs(..) | Operation::FollowLogs(..)
    ) && !client.kubeconfig_files().is_empty()
    {
        let cluster = client.cluster();
        Client::connect_to(&cluster.config, Some(cluster.id)).await?;
    }
    match operation {
        Operation::FindOwner => find_owner(client, catalog, target).await.map(Reply::Object),
        Operation::ListRevisions => {
            let object = target.read(client).await?;
            rollout::history(client, target, &object).await.map(Reply::Revisions)
        }
        Operation::RevealSecret => secret::decode(target, &target.read(client).await?).map(Reply::Secret),
        Operation::Plan(change) => change::plan(client, target, change).await.map(Reply::ChangePlan),
        Operation::PlanOwnerRestart => {
            let mut owner = find_owner(client, catalog, target).await?;
            if owner.resource.is("replicasets") {
                owner = find_owner(client, catalog, &owner).await?;
            }
            let plan = change::plan(client, &owner, Change::Restart).await?;
            Ok(Reply::WorkloadPlan(owner, plan))
        }
        Operation::Apply(plan) => change::apply(client, target, &plan).await.map(Reply::Changed),
        Operation::PlanDrain => drain::plan(client, target).await.map(Reply::DrainPlan),
        Operation::Drain(confirmed) => drain::start(client, target, &confirmed).await.map(Reply::Drain),
        Operation::Describe => Ok(Reply::Description(
            describe::describe(client, target, target.read(client).await?).await,
        )),
        Operation::FindPods => Ok(Reply::Target(pods_of(target, &target.read(client).await?)?)),
        Operation::FindLogs(mode, others) => find_logs(client, target, &others, mode).await.map(Reply::Logs),
        Operation::FollowLogs(mode, others) => log_paths(client, target, &others, mode).await.map(Reply::LogPaths),
        Operation::Kubectl(tool) => tool_command(client, target, &target.read(client).await?, tool),
        Operation::PlanDelete(mut objects) => {
            objects.insert(0, target.clone());
            Ok(Reply::DeletionPlan(deletion::plan(client, objects).await))
        }
        Operation::Delete | Operation::DeleteUnplanned => {
            if operation == Operation::DeleteUnplanned {
                let plan = deletion::plan(client, vec![target.clone()]).await;
                if plan.deletes_volumes || !plan.is_complete {
                    let notes = plan.notes.join(" ");
                    return Err(Error::Unavailable(format!(
                        "refused: it was confirmed before its check had ended; try again. {notes}"
                    )));
                }
            }
            let options = json!({"preconditions": {"uid": target.uid}, "propagationPolicy": "Background"});
            match client.delete(&target.path(), &options).await {
                Ok(_) => Ok(Reply::Done),
                Err(ClientError::Conflict(cause)) if cause.contains("UID") => Err(target.replaced()),
                Err(error) => Err(error.into()),
            }
        }
    }
}

async fn run_on_release(client: &Client, release: &ObjectRef, operation: &Operation) -> Result<Reply, Error> {
    match operation {
        Operation::Describe => helm::describe(client, release).await.map(Reply::Description),
        // Helm recommends this label, but a chart need not set it. The title therefore shows the selector.
        Operation::FindPods => Ok(Reply::Target(Target {
            scope: Scope::Namespace(release.namespace.clone()),
            selector: format!("app.kubernetes.io/instance={}", release.name),
            ..Target::default()
        })),
        _ => Err(Error::Unavailable(
            "unsupported for a Helm release; use helm".to_owned(),
        )),
    }
}

/// Returns an object's controller, or else its first owner, or the subject of an event.
async fn find_owner(client: &Client, catalog: &Catalog, target: &ObjectRef) -> Result<ObjectRef, Error> {
    let object = target.read(client).await?;
    let owners = array(&object["metadata"]["ownerReferences"]);
    let owner = (owners.iter().find(|owner| owner["controller"] == true)).or(owners.first());
    let reference = (owner.or(object.get("involvedObject")).or(object.get("regarding")))
        .ok_or_else(|| Error::Unavailable(format!("{} has no owner", target.label())))?;
    let (kind, (group, _)) = (
        text(&reference["kind"]),
        text(&reference["apiVersion"]).split_once('/').unwrap_or_default(),
    );
    let find = |catalog: &Catalog| {
        let mut resources = catalog.resources.iter();
        (resources
            .find(|resource| resource.kind == kind && resource.group == group)
            .cloned())
        .ok_or_else(|| Error::UnknownResource {
            name: kind.to_owned(),
            failed_groups: catalog.failed_groups.clone(),
        })
    };
    let resource = match find(catalog) {
        Ok(resource) => resource,
        Err(_) => find(&discovery::discover(client).await?)?,
    };
    let namespace = reference["namespace"].as_str().unwrap_or(&target.namespace);
    let mut found = ObjectRef {
        context: target.context.clone(),
        namespace: if resource.is_namespaced { namespace } else { "" }.to_owned(),
        resource,
        name: text(&reference["name"]).to_owned(),
        uid: String::new(),
    };
    text(&client.get(&found.path()).await?["metadata"]["uid"]).clone_into(&mut found.uid);
    // An event may name its subject without the real UID.
    if owner.is_some_and(|owner| owner["uid"] != *found.uid) {
        return Err(found.replaced());
    }
    Ok(found)
}

pub(crate) fn pods_of(owner: &ObjectRef, object: &Value) -> Result<Target, Error> {
    let mut pods = Target {
        owner: Some(owner.label()),
        ..Target::default()
    };
    if owner.resource.is("nodes") {
        (pods.scope, pods.node) = (Scope::All, Some(owner.name.clone()));
    } else if owner.resource.is("namespaces") {
        (pods.scope, pods.owner) = (Scope::Namespace(owner.name.clone()), None);
    } else {
        (pods.scope, pods.selector) = (
            Scope::Namespace(owner.namespace.clone()),
            selector_text(&object["spec"]["selector"]),
        );
        if pods.selector.is_empty() {
            return Err(Error::Unavailable(format!("{} has no pod selector", owner.label())));
        }
    }
    Ok(pods)
}

/// Formats a `LabelSelector`, or the plain map of a Service or ReplicationController.
pub(crate) fn selector_text(selector: &Value) -> String {
    let labels = selector["matchLabels"]
        .as_object()
        .or(selector.as_object())
        .into_iter()
        .flatten();
    let mut terms = Vec::from_iter(labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?))));
    for expression in array(&selector["matchExpressions"]) {
        let (key, values) = (
            text(&expression["key"]),
            Vec::from_iter(array(&expression["values"]).iter().map(text)),
        );
        terms.push(match text(&expression["operator"]) {
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
        });
    }
    terms.join(",")
}

async fn log_paths(
    client: &Client,
    first: &ObjectRef,
    others: &[ObjectRef],
    mode: LogMode,
) -> Result<Vec<String>, Error> {
    if first.resource.is("pods") || mode == LogMode::Previous {
        let locations = find_logs(client, first, others, mode).await?;
        return Ok(locations.iter().map(ToString::to_string).collect());
    }
    let mut paths = Vec::new();
    for target in std::iter::once(first).chain(others) {
        let pods = pods_of(target, &target.read(client).await?)?;
        let mut selector = LogSelector {
            namespace: Some(pods.scope.name().to_owned()).filter(|name| !name.is_empty()),
            ..LogSelector::default()
        };
        (selector.labels, selector.node) = (pods.selector, pods.node);
        selector.all_containers = mode == LogMode::AllContainers;
        (selector.context, selector.kubeconfig) =
            (Some(client.context().to_owned()), client.cluster().config.kubeconfig);
        paths.push(selector.to_string());
    }
    Ok(paths)
}

async fn find_logs(
    client: &Client,
    first: &ObjectRef,
    others: &[ObjectRef],
    mode: LogMode,
) -> Result<Vec<LogLocation>, Error> {
    let mut locations = Vec::new();
    for target in std::iter::once(first).chain(others) {
        let object = target.read(client).await?;
        let pods = if target.resource.is("pods") {
            vec![object]
        } else {
            client
                .list(&pods_of(target, &object)?.query(&Resource::pods(), false))
                .await?
                .items
        };
        for pod in &pods {
            for container in log_containers(pod, mode) {
                let location = LogLocation {
                    namespace: text(&pod["metadata"]["namespace"]).to_owned(),
                    pod: text(&pod["metadata"]["name"]).to_owned(),
                    container: container.map(str::to_owned),
                    context: Some(client.context().to_owned()),
                    kubeconfig: client.cluster().config.kubeconfig,
                    previous: mode == LogMode::Previous,
                };
                if !locations.contains(&location) {
                    locations.push(location);
                }
                if locations.len() > MAX_LOG_STREAMS {
                    return Err(Error::Unavailable(format!(
                        "cannot merge more than {MAX_LOG_STREAMS} logs; mark fewer pods"
                    )));
                }
            }
        }
    }
    if locations.is_empty() {
        let missing = if mode == LogMode::Previous {
            "container that has restarted"
        } else {
            "pods"
        };
        return Err(Error::Unavailable(format!("{} has no {missing}", first.label())));
    }
    Ok(locations)
}

/// Returns the names of containers. `None` stands for the default one.
fn log_containers(pod: &Value, mode: LogMode) -> Vec<Option<&str>> {
    let status = &pod["status"];
    let (init, main) = (
        array(&status["initContainerStatuses"]),
        array(&status["containerStatuses"]),
    );
    let containers: Vec<&Value> = match mode {
        LogMode::Current => return current_containers(pod, false),
        LogMode::Previous => init
            .iter()
            .chain(main)
            .filter(|status| status["lastState"]["terminated"].is_object())
            .collect(),
        LogMode::AllContainers => return current_containers(pod, true),
    };
    containers.iter().map(|container| container["name"].as_str()).collect()
}

/// Returns a kubectl command line that is pinned to the client's kubeconfig and context.
pub(crate) fn kubectl(client: &Client, namespace: &str, arguments: &[&str]) -> Result<Reply, Error> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let has_kubectl = |directory: std::path::PathBuf| {
        let program = directory.join("kubectl");
        qd_os::blocking::run(directory, move || Ok(program.is_file())).unwrap_or(false)
    };
    if !std::env::split_paths(&path).any(has_kubectl) {
        return Err(Error::Unavailable(
            "kubectl not found in the session's PATH; this action needs it".to_owned(),
        ));
    }
    let mut words = vec!["kubectl".to_owned()];
    if let Some(files) = client.cluster().config.kubeconfig {
        // kubectl's flag takes only one file.
        if client.kubeconfig_files().len() == 1 {
            words.push(format!("--kubeconfig={}", files.display()));
        } else {
            words.splice(..0, ["env".to_owned(), format!("KUBECONFIG={}", files.display())]);
        }
        words.push(format!("--context={}", client.context()));
    }
    words.extend((!namespace.is_empty()).then(|| format!("--namespace={namespace}")));
    words.extend(arguments.iter().map(|word| (*word).to_owned()));
    Ok(Reply::CommandLine(words))
}

fn tool_command(client: &Client, target: &ObjectRef, object: &Value, tool: Tool) -> Result<Reply, Error> {
    let name = format!("{}/{}", target.resource.full_name(), target.name);
    let run = |arguments: &[&str]| kubectl(client, &target.namespace, arguments);
    let containers = Vec::from_iter(
        array(&object["spec"]["containers"])
            .iter()
            .map(|entry| text(&entry["name"])),
    );
    let annotated = text(&object["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"]);
    let default = containers
        .iter()
        .find(|name| **name == annotated)
        .or(containers.first())
        .copied()
        .unwrap_or_default();
    match tool {
        Tool::Shell(container) => {
            let container = format!("--container={}", container.as_deref().unwrap_or(default));
            run(&["exec", "-it", &name, &container, "--", "sh", "-c", SHELL])
        }
        Tool::Debug(image) => run(&[
            "debug",
            "-it",
            &name,
            &format!("--image={image}"),
            &format!("--target={default}"),
        ]),
        Tool::Edit => run(&["edit", &name]),
        Tool::PortForward(ports) => run(&Vec::from_iter(
            ["port-forward", &name, "--"]
                .into_iter()
                .chain(ports.iter().map(String::as_str)),
        )),
    }
}
