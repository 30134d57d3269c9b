//! Services and ingresses without a working backend, and the failures that follow from them.

use std::collections::{BTreeSet, HashMap};

use super::{
    ObjectName,
    causes::{Cause, Diagnosis, START_GRACE},
    model::{Object, Pod},
    text::{contains_any, list, plain},
    workloads,
};
use crate::discovery::{array, text};

const NO_ENDPOINTS: &str = "has no ready endpoints";
/// The ports of these containers say nothing about those of the application.
const MESH_PROXIES: [&str; 2] = ["istio-proxy", "linkerd-proxy"];
const CONNECTION_ERRORS: &[&str] = &[
    "refused",
    "timed out",
    "timeout",
    "unreachable",
    "no route",
    "no endpoints",
    "connect",
    "unavailable",
    "waiting for",
    "cannot reach",
];

pub(super) fn check(diagnosis: &mut Diagnosis<'_>) {
    let cluster = diagnosis.cluster;
    let keys = BTreeSet::from_iter(
        cluster
            .all("service")
            .flat_map(|(_, it)| it.spec.selector.iter().map(|it| it.0)),
    );
    let mut by_label = HashMap::<(&str, &str, &str), Vec<&Pod>>::new();
    for pod in cluster.pods() {
        for (key, value) in pod.metadata.labels.iter().filter(|(key, _)| keys.contains(key)) {
            by_label
                .entry((&pod.metadata.namespace, key, value))
                .or_default()
                .push(pod);
        }
    }
    for (name, service) in cluster.all("service") {
        let selector = &service.spec.selector;
        if !selector.is_empty() && service.spec.r#type != "ExternalName" && cluster.has_listed("pods") {
            let candidates = selector
                .iter()
                .map(|(key, value)| by_label.get(&(&*name.namespace, key, value)));
            let fewest = candidates.min_by_key(|pods| pods.map_or(0, Vec::len)).flatten();
            let pods = fewest.into_iter().flatten().copied();
            let pods = Vec::from_iter(pods.filter(|pod| selector.selects(&pod.metadata.labels)));
            check_endpoints(diagnosis, name, service, &pods);
        }
        if service.spec.r#type == "LoadBalancer" && array(&service.status.load_balancer["ingress"]).is_empty() {
            let created = service.metadata.creation_timestamp.0;
            let event = cluster.events(name, &service.metadata).first().copied();
            if event.is_some() || diagnosis.age(created) >= START_GRACE {
                let cause = Cause::new("load-balancer-pending", name, format!("{name} has no external address"))
                    .warning()
                    .event(event, diagnosis.now)
                    .since(created)
                    .advice("Check that the cluster has a load balancer controller, and read its log.");
                diagnosis.add(cause, name);
            }
        }
    }
    for (name, ingress) in cluster.all("ingress").filter(|_| cluster.has_listed("services")) {
        check_ingress(diagnosis, name, ingress);
    }
}

/// Returns the causes that keep requests to a service from reaching a pod.
pub(super) fn outages(diagnosis: &Diagnosis<'_>, service: &ObjectName) -> Vec<usize> {
    let mut causes = diagnosis.causes_of(service);
    causes.retain(|id| diagnosis.causes[*id].finding.rule != "load-balancer-pending");
    causes
}

fn check_endpoints(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, service: &Object, pods: &[&Pod]) {
    let is_endpoint = |pod: &&Pod| pod.is_ready() || service.spec.publish_not_ready_addresses && !pod.is_finished();
    let ready = Vec::from_iter(pods.iter().copied().filter(is_endpoint));
    if !ready.is_empty() {
        return check_ports(diagnosis, name, service, &ready);
    }
    let (cluster, selector) = (diagnosis.cluster, &service.spec.selector);
    let all = workloads::KINDS
        .into_iter()
        .chain(["job"])
        .flat_map(|kind| cluster.all(kind));
    let backends = Vec::from_iter(all.filter(|(it, object)| {
        it.namespace == name.namespace
            && (it.kind != "replicaset" || object.metadata.controller().is_none())
            && selector.selects(&object.spec.template.metadata.labels)
    }));
    let live = pods
        .iter()
        .filter(|pod| !pod.is_finished() || pod.metadata.controller().is_none());
    let mut members = Vec::from_iter(live.map(|pod| pod.name()));
    members.extend(backends.iter().map(|(name, _)| (*name).clone()));
    let causes = Vec::from_iter(BTreeSet::from_iter(
        members.iter().flat_map(|it| diagnosis.causes_of(it)),
    ));
    let is_expected = |it: &ObjectName| it.kind == "job" || diagnosis.in_transition.contains(it);
    let is_expected = members.iter().any(is_expected);
    if diagnosis.add_effect(&causes, name, NO_ENDPOINTS) || is_expected {
        return;
    }
    let cause = |why: String| Cause::new("no-endpoints", name, format!("{name} has no endpoints: {why}"));
    let idle = backends
        .iter()
        .find(|(name, it)| workloads::desired_pods(name, it) == 0);
    let cause = if let Some((backend, _)) = idle {
        let state = if backend.kind == "daemonset" {
            "selects no node"
        } else {
            "is scaled to 0"
        };
        (cause(format!("{backend} {state}")).warning()).advice("Give it pods, unless this is intended.")
    } else if pods.is_empty() {
        let similar = similar_pod(diagnosis, name, service);
        let evidence = similar.map(|pod| {
            let label = |(key, _): (&str, &str)| match pod.metadata.labels.get(key) {
                Some(value) => format!("{key}={value}"),
                None => format!("no label {key}"),
            };
            let labels = Vec::from_iter(selector.iter().map(label)).join(", ");
            format!(
                "The pods of {} are the closest match, with {labels}.",
                cluster.workload(pod)
            )
        });
        cause(format!("no pod has the labels {}", selector.to_selector()))
            .warning_if(similar.is_none())
            .evidence(evidence)
            .advice("Correct the service's selector or the pods' labels, or deploy the missing workload.")
    } else {
        cause("none of its pods is ready".to_owned())
    };
    let selects = format!("It selects {} in namespace {}.", selector.to_selector(), name.namespace);
    diagnosis.add(cause.evidence([selects]), name);
}

/// Returns the pod that a selector was probably meant for: by equal or nearly equal labels, or by the service's name.
fn similar_pod<'a>(diagnosis: &Diagnosis<'a>, name: &ObjectName, service: &Object) -> Option<&'a Pod> {
    let is_near = |a: &str, b: &str| {
        let prefix = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
        let suffix = a.bytes().rev().zip(b.bytes().rev()).take_while(|(a, b)| a == b).count();
        prefix + suffix >= a.len().min(b.len()).max(3) || prefix + suffix + 2 >= a.len().max(b.len()).max(5)
    };
    let score = |pod: &Pod| {
        let labels = service
            .spec
            .selector
            .iter()
            .map(|(key, value)| match pod.metadata.labels.get(key) {
                Some(actual) if actual == value => 3,
                Some(actual) => usize::from(is_near(actual, value)),
                None => usize::from(pod.metadata.labels.iter().any(|(_, actual)| actual == value)),
            });
        labels.sum::<usize>() + 2 * usize::from(pod.metadata.name.starts_with(&name.name))
    };
    let pods = diagnosis.cluster.pods();
    let pods = pods.filter(|pod| pod.metadata.namespace == name.namespace && !pod.is_finished());
    let best = pods.map(|pod| (score(pod), pod)).max_by_key(|(score, _)| *score);
    best.filter(|(score, _)| *score > 0).map(|(_, pod)| pod)
}

fn check_ports(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, service: &Object, pods: &[&Pod]) {
    let containers = || {
        pods.iter()
            .flat_map(|pod| pod.spec.containers.iter().chain(&pod.spec.init_containers))
    };
    let own = || {
        containers()
            .filter(|it| !MESH_PROXIES.contains(&&*it.name))
            .flat_map(|it| &it.ports)
    };
    let is_probed = |target: &serde_json::Value| {
        let probes = containers().flat_map(|it| [&it.readiness_probe, &it.liveness_probe, &it.startup_probe]);
        let mut endpoints = probes.flatten().filter_map(|probe| probe.endpoint.as_ref());
        endpoints.any(|endpoint| endpoint.port == *target)
    };
    let is_served = |target: &serde_json::Value| {
        containers().any(|it| it.ports.iter().any(|port| port.is(target))) || target.is_number() && is_probed(target)
    };
    let ports = &service.spec.ports;
    // A program may listen on a port that it does not declare, so a number is suspect only if nothing else works.
    let has_working_port = ports.iter().any(|port| is_served(&port.target_port));
    let has_unused_port = own().any(|declared| !ports.iter().any(|port| declared.is(&port.target_port)));
    for port in ports.iter().filter(|port| !is_served(&port.target_port)) {
        let (target, is_named) = (plain(&port.target_port), port.target_port.is_string());
        // A headless service does not forward, so its clients choose the port.
        if !is_named && (has_working_port || !has_unused_port || service.spec.cluster_ip == "None") {
            continue;
        }
        let declared = own().map(|it| format!("{} {}", it.port, it.name).trim().to_owned());
        let declared = match Vec::from_iter(BTreeSet::from_iter(declared)) {
            declared if declared.is_empty() => "no port".to_owned(),
            declared => list(&declared),
        };
        let summary = format!(
            "{name} sends port {} to targetPort {target}, but its pods declare {declared}",
            port.port
        );
        let consequence = if is_named {
            "A name that no container declares gives the port no endpoints."
        } else {
            "This is an inference: a program can listen on a port that it does not declare."
        };
        let cause = Cause::new("wrong-target-port", name, summary)
            .variant(&target)
            .warning_if(!is_named || has_working_port)
            .evidence([consequence.to_owned()])
            .advice("Set `targetPort` to the port on which the program listens.");
        diagnosis.add(cause, name);
    }
}

fn check_ingress(diagnosis: &mut Diagnosis<'_>, name: &ObjectName, ingress: &Object) {
    let paths = array(&ingress.spec.rules)
        .iter()
        .flat_map(|rule| array(&rule["http"]["paths"]));
    for backend in paths
        .map(|path| &path["backend"])
        .chain([&ingress.spec.default_backend])
    {
        let (backend, port) = (&backend["service"], &backend["service"]["port"]);
        let port = port.get("number").unwrap_or(&port["name"]);
        // The AWS load balancer controller takes such a backend from an annotation.
        if backend.is_null() || port == "use-annotation" {
            continue;
        }
        let target = ObjectName::new("service", &name.namespace, text(&backend["name"]));
        let problem = match diagnosis.cluster.objects.get(&target) {
            None => "which does not exist".to_owned(),
            Some(it) if it.spec.r#type != "ExternalName" && !it.spec.ports.iter().any(|it| it.is(port)) => {
                format!("which has no port {}", plain(port))
            }
            Some(_) => {
                diagnosis.add_effect(&outages(diagnosis, &target), name, &format!("routes to {target}"));
                continue;
            }
        };
        let cause = Cause::new(
            "ingress-backend",
            &target,
            format!("{name} routes to {target}, {problem}"),
        );
        diagnosis.add(cause.advice("Correct the backend's service name and port."), name);
    }
}

/// Returns whether a line has the service's address. A bare name counts only before one of its ports, or if `is_wait`.
fn names_service(line: &str, name: &ObjectName, service: &Object, is_local: bool, is_wait: bool) -> bool {
    let qualified = format!("{}.{}", name.name, name.namespace);
    let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && !".-_:".contains(c));
    words.any(|word| {
        let (host, port) = word.split_once(':').unwrap_or((word, ""));
        let (host, port) = (host.trim_end_matches('.'), port.trim_end_matches([':', '.']));
        let has_port = service.spec.ports.iter().any(|it| port.parse() == Ok(it.port));
        host.contains('.') && host == service.spec.cluster_ip
            || host
                .strip_prefix(&qualified)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(".svc"))
            || is_local && host == name.name && (has_port || is_wait || line.contains(&format!("//{host}/")))
    })
}

/// Makes a cause the effect of another, if it fails to connect to a service that the other has taken down.
pub(super) fn link_dependencies(diagnosis: &mut Diagnosis<'_>) {
    for (name, service) in diagnosis.cluster.all("service") {
        let causes = outages(diagnosis, name);
        let Some(&parent) = causes.first() else { continue };
        for id in 0..diagnosis.causes.len() {
            let cause = &diagnosis.causes[id];
            let is_local = cause.finding.subject.namespace == name.namespace;
            let is_wait = cause.finding.rule == "init-waiting";
            let may_follow = cause.finding.rule != "oom-kill" && cause.parent.is_none() && !causes.contains(&id);
            // Earlier lines may be about a failure that the program survived.
            let clue = cause.clues.iter().rev().take(3).filter(|_| may_follow).find(|line| {
                (is_wait || contains_any(line, CONNECTION_ERRORS))
                    && names_service(line, name, service, is_local, is_wait)
            });
            if let Some(clue) = clue.filter(|_| diagnosis.root(parent) != id) {
                let reason = format!(", probably because it needs {name}: {clue}");
                diagnosis.causes[id].parent = Some((parent, reason));
            }
        }
    }
}
