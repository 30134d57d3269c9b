//! Finds the object at which the path starts.

use std::net::IpAddr;

use futures::future::{join, join3};
use qd_diagnosis::text;
use serde_json::Value;

use super::{
    Error, Request, StepStatus, Subject,
    reader::{Query, Reader, name_of},
    routes::{Route, has_load_balancer},
};
use crate::{
    ObjectName,
    discovery::{array, text},
    findings::qualified_service,
};

/// The start of a path.
pub(super) struct Entry {
    pub(super) name: ObjectName,
    /// The object, or null for a route that was chosen by its URL.
    pub(super) object: Value,
    pub(super) route: Option<Route>,
    /// The Ingress or HTTPRoute that has the URL's host, if that is how the entry was found.
    pub(super) matched_route: Option<Value>,
    /// The port of the Service or pod that the user has named.
    pub(super) port: Option<u16>,
    /// For the URL of an Ingress, the Service of its controller, if they have the same load balancer.
    pub(super) controller: Option<ObjectName>,
}

impl Entry {
    fn new(kind: &str, object: Value, port: Option<u16>) -> Self {
        let name = name_of(kind, &object);
        Self {
            route: matches!(kind, "ingress" | "httproute").then(|| Route::from_object(&name, &object)),
            name,
            object,
            matched_route: None,
            port,
            controller: None,
        }
    }
}

pub(super) async fn find(reader: &Reader<'_>, request: &Request) -> Result<Entry, Error> {
    let namespace = request.namespace.as_deref();
    match &request.subject {
        Subject::Object { kind, name } => find_object(reader, kind, name, namespace).await,
        Subject::Address { host, port, path } => {
            let host = host.trim_end_matches('.').to_ascii_lowercase();
            find_address(reader, &host, *port, path.as_deref(), namespace).await
        }
    }
}

async fn find_object(reader: &Reader<'_>, kind: &str, name: &str, namespace: Option<&str>) -> Result<Entry, Error> {
    let wanted = ObjectName::new(kind, namespace.unwrap_or(reader.client.namespace()), name);
    if let Some(object) = reader.get(&wanted).await? {
        return Ok(Entry::new(kind, object, None));
    }
    let selector = format!("metadata.name={name}");
    let everywhere = reader.list(Query::new(kind, "").with_fields(&selector));
    let beside = reader.list(Query::new(kind, &wanted.namespace).metadata_only());
    // These lists only improve the error, and many users may not read them.
    let (namesakes, neighbours) = join(everywhere, beside).await;
    let mut namesakes = namesakes.unwrap_or_default();
    namesakes.retain(|object| object["metadata"]["name"] == name);
    if namespace.is_none() && namesakes.len() == 1 {
        let entry = Entry::new(kind, namesakes.remove(0), None);
        let note = text!(
            "{} is in namespace {}, and in no other",
            entry.name.to_string(),
            &entry.name.namespace
        );
        reader.step(StepStatus::Neutral, note);
        return Ok(entry);
    }
    let neighbours = neighbours.unwrap_or_default();
    let others = neighbours.iter().map(|object| name_of(kind, object));
    let similar = others.filter(|other| is_similar(&other.name, name));
    Err(Error::NotFound {
        object: wanted,
        similar: similar.map(|other| other.to_string()).collect(),
        namespaces: namesakes.iter().map(|object| name_of(kind, object).namespace).collect(),
    })
}

/// Returns whether one name contains the other, or they differ in at most two adjacent characters.
fn is_similar(first: &str, second: &str) -> bool {
    let is_equal = |(left, right): &(u8, u8)| left == right;
    let prefix = first.bytes().zip(second.bytes()).take_while(is_equal).count();
    let suffix = first
        .bytes()
        .rev()
        .zip(second.bytes().rev())
        .take_while(is_equal)
        .count();
    let common = prefix + suffix;
    first.contains(second) || second.contains(first) || common > 0 && common + 2 >= first.len().max(second.len())
}

/// Lists a kind in the given namespace. Without one, it tries all of them and then that of the context.
pub(super) async fn list_visible(
    reader: &Reader<'_>,
    kind: &str,
    fields: &str,
    namespace: Option<&str>,
) -> Result<Vec<Value>, Error> {
    let query = |namespace| Query::new(kind, namespace).with_fields(fields);
    match reader.list(query(namespace.unwrap_or_default())).await {
        Err(Error::Forbidden { .. }) if namespace.is_none() => reader.list(query(reader.client.namespace())).await,
        result => result,
    }
}

async fn find_address(
    reader: &Reader<'_>,
    host: &str,
    port: u16,
    path: Option<&str>,
    namespace: Option<&str>,
) -> Result<Entry, Error> {
    let not_served = || Error::NotServed {
        context: reader.client.context().to_owned(),
        address: format!("{host}:{port}"),
    };
    if let Some(name) = qualified_service(host) {
        let service = reader.get(&name).await?.ok_or_else(not_served)?;
        return Ok(Entry::new("service", service, Some(port)));
    }
    let list = |kind| list_visible(reader, kind, "", namespace);
    let (ingresses, routes, services) = join3(list("ingress"), list("httproute"), list("service")).await;
    let mut objects = Vec::from_iter(ingresses.iter().flatten().map(|object| ("ingress", object.clone())));
    // RBAC refuses this list even where the Gateway API is not installed.
    objects.extend(routes.into_iter().flatten().map(|object| ("httproute", object)));
    if let Some(route) = Route::for_url(&objects, host, port, path.unwrap_or("/")) {
        let mut named = objects
            .into_iter()
            .filter(|(kind, object)| name_of(kind, object) == route.name);
        let matched_route = named.next().map(|(_, object)| object);
        let services = services.as_deref().unwrap_or_default();
        return Ok(Entry {
            name: route.name.clone(),
            object: Value::Null,
            controller: matched_route.as_ref().and_then(|ingress| controller(ingress, services)),
            matched_route,
            route: Some(route),
            port: None,
        });
    }
    let services = services?;
    if let Some(service) = services.iter().find(|service| has_address(service, host, port)) {
        return Ok(Entry::new("service", service.clone(), Some(port)));
    }
    if let Some(entry) = find_node_port(reader, &services, host, port).await? {
        return Ok(entry);
    }
    if host.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback()) {
        let pods = list_visible(reader, "pod", &format!("status.podIP={host}"), namespace).await?;
        // A finished pod keeps an address that another may have now, and one in the host's network has the node's.
        let owns_address = |pod: &Value| {
            let is_running = matches!(text(&pod["status"]["phase"]), "Running" | "Pending");
            is_running && pod["status"]["podIP"] == host && pod["spec"]["hostNetwork"] != true
        };
        if let Some(pod) = pods.into_iter().find(owns_address) {
            return Ok(Entry::new("pod", pod, Some(port)));
        }
    }
    Err(ingresses.err().unwrap_or_else(not_served))
}

fn controller(ingress: &Value, services: &[Value]) -> Option<ObjectName> {
    let balancer = &ingress["status"]["loadBalancer"]["ingress"][0];
    let address = balancer["ip"].as_str().or(balancer["hostname"].as_str())?;
    let service = services
        .iter()
        .find(|service| has_address(service, address, 443) || has_address(service, address, 80))?;
    Some(name_of("service", service))
}

/// Returns whether an IP address is one of a Service's own.
pub(super) fn has_cluster_ip(service: &Value, address: &str) -> bool {
    let spec = &service["spec"];
    spec["clusterIP"] == address || array(&spec["clusterIPs"]).iter().any(|own| own == address)
}

fn has_address(service: &Value, host: &str, port: u16) -> bool {
    let spec = &service["spec"];
    // Several Services may share an external address.
    let is_external = has_load_balancer(service, host) || array(&spec["externalIPs"]).iter().any(|own| own == host);
    has_cluster_ip(service, host) || is_external && array(&spec["ports"]).iter().any(|own| own["port"] == port)
}

async fn find_node_port(
    reader: &Reader<'_>,
    services: &[Value],
    host: &str,
    port: u16,
) -> Result<Option<Entry>, Error> {
    let found = services.iter().find_map(|service| {
        let mut ports = array(&service["spec"]["ports"]).iter();
        Some((service, ports.find(|own| own["nodePort"] == port)?["port"].as_u64()?))
    });
    let Some((service, service_port)) = found else {
        return Ok(None);
    };
    let mut is_node = false;
    let visit = |node: Value| {
        let mut addresses = array(&node["status"]["addresses"]).iter();
        is_node |= addresses.any(|address| address["address"] == host);
    };
    reader.for_each(Query::new("node", ""), visit).await?;
    Ok(is_node.then(|| Entry::new("service", service.clone(), service_port.try_into().ok())))
}
