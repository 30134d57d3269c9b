//! The kinds that a check reads, and the parts of their objects that it keeps.

use qd_kube_client::{Client, Error as ClientError, ListQuery, percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    dependencies, leases,
    model::{CLAIM, Object},
    references,
    work::Edit,
};
use Reach::{Cluster, Namespaced, Shared};
use Storage::{Json, Keys, Nothing, Typed};

const PAGE_SIZE: usize = 500;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reach {
    Namespaced,
    /// A cluster-wide kind that can explain the problems of a namespace.
    Shared,
    /// A kind that only a check of the whole cluster lists.
    Cluster,
}

/// The part of an object that is kept.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Storage {
    /// The typed fields of [`Object`].
    Typed,
    /// Its metadata and conditions, and all of it as JSON.
    Json,
    /// The keys of its data, as a JSON array.
    Keys,
    /// Only its existence. Its contents are not even requested.
    Nothing,
}

pub(super) struct Kind {
    /// The singular, in lower case.
    pub(super) name: &'static str,
    /// The singular, as in a manifest.
    pub(super) title: &'static str,
    pub(super) plural: &'static str,
    api: &'static str,
    pub(super) reach: Reach,
    pub(super) storage: Storage,
}

const fn kind(names: [&'static str; 3], api: &'static str, reach: Reach, storage: Storage) -> Kind {
    let [name, title, plural] = names;
    Kind {
        name,
        title,
        plural,
        api,
        reach,
        storage,
    }
}

const CORE: &str = "/api/v1";
const APPS: &str = "/apis/apps/v1";
const NETWORK: &str = "/apis/networking.k8s.io/v1";
const GATEWAY: &str = "/apis/gateway.networking.k8s.io/v1";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const CERTIFICATES: &str = "/apis/certificates.k8s.io/v1";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
pub(super) const AUTOSCALER: &str = "horizontalpodautoscaler";
pub(super) const CSR: &str = "certificatesigningrequest";
pub(super) const WEBHOOKS: [&str; 2] = ["mutatingwebhookconfiguration", "validatingwebhookconfiguration"];

/// The kinds without which a check is partial, besides pods and events.
#[rustfmt::skip]
pub(super) const REQUIRED: &[Kind] = &[
    kind(["node", "Node", "nodes"], CORE, Shared, Typed),
    kind(["deployment", "Deployment", "deployments"], APPS, Namespaced, Typed),
    kind(["replicaset", "ReplicaSet", "replicasets"], APPS, Namespaced, Typed),
    kind(["statefulset", "StatefulSet", "statefulsets"], APPS, Namespaced, Typed),
    kind(["daemonset", "DaemonSet", "daemonsets"], APPS, Namespaced, Typed),
    kind(["job", "Job", "jobs"], "/apis/batch/v1", Namespaced, Typed),
    kind(["cronjob", "CronJob", "cronjobs"], "/apis/batch/v1", Namespaced, Typed),
    kind(["service", "Service", "services"], CORE, Namespaced, Typed),
    kind(["ingress", "Ingress", "ingresses"], NETWORK, Namespaced, Json),
    kind([CLAIM, "PersistentVolumeClaim", "persistentvolumeclaims"], CORE, Namespaced, Typed),
    kind([AUTOSCALER, "HorizontalPodAutoscaler", "horizontalpodautoscalers"], "/apis/autoscaling/v2", Namespaced, Typed),
    kind(["persistentvolume", "PersistentVolume", "persistentvolumes"], CORE, Cluster, Typed),
    kind(["namespace", "Namespace", "namespaces"], CORE, Cluster, Typed),
    kind(["apiservice", "APIService", "apiservices"], "/apis/apiregistration.k8s.io/v1", Cluster, Typed),
];

/// The kinds that are listed if the server has them and the user may.
#[rustfmt::skip]
pub(super) const OPTIONAL: &[Kind] = &[
    kind(["networkpolicy", "NetworkPolicy", "networkpolicies"], NETWORK, Namespaced, Json),
    kind(["ingressclass", "IngressClass", "ingressclasses"], NETWORK, Shared, Json),
    kind(["poddisruptionbudget", "PodDisruptionBudget", "poddisruptionbudgets"], "/apis/policy/v1", Namespaced, Json),
    kind(["resourcequota", "ResourceQuota", "resourcequotas"], CORE, Namespaced, Json),
    kind(["limitrange", "LimitRange", "limitranges"], CORE, Namespaced, Json),
    kind([WEBHOOKS[0], "MutatingWebhookConfiguration", "mutatingwebhookconfigurations"], ADMISSION, Shared, Json),
    kind([WEBHOOKS[1], "ValidatingWebhookConfiguration", "validatingwebhookconfigurations"], ADMISSION, Shared, Json),
    kind(["rolebinding", "RoleBinding", "rolebindings"], RBAC, Namespaced, Json),
    kind(["clusterrolebinding", "ClusterRoleBinding", "clusterrolebindings"], RBAC, Shared, Json),
    kind(["gateway", "Gateway", "gateways"], GATEWAY, Namespaced, Json),
    kind(["httproute", "HTTPRoute", "httproutes"], GATEWAY, Namespaced, Json),
    kind(["grpcroute", "GRPCRoute", "grpcroutes"], GATEWAY, Namespaced, Json),
    kind(["lease", "Lease", "leases"], "/apis/coordination.k8s.io/v1", Namespaced, Json),
    kind([CSR, "CertificateSigningRequest", "certificatesigningrequests"], CERTIFICATES, Cluster, Json),
];

/// The kinds that are only requested by name.
#[rustfmt::skip]
const REFERENCED: &[Kind] = &[
    kind(["secret", "Secret", "secrets"], CORE, Namespaced, Nothing),
    kind(["configmap", "ConfigMap", "configmaps"], CORE, Namespaced, Keys),
    kind(["serviceaccount", "ServiceAccount", "serviceaccounts"], CORE, Namespaced, Nothing),
    kind(["role", "Role", "roles"], RBAC, Namespaced, Nothing),
    kind(["clusterrole", "ClusterRole", "clusterroles"], RBAC, Shared, Nothing),
    kind(["storageclass", "StorageClass", "storageclasses"], "/apis/storage.k8s.io/v1", Shared, Json),
    kind(["priorityclass", "PriorityClass", "priorityclasses"], "/apis/scheduling.k8s.io/v1", Shared, Nothing),
    kind(["runtimeclass", "RuntimeClass", "runtimeclasses"], "/apis/node.k8s.io/v1", Shared, Nothing),
    kind(["gatewayclass", "GatewayClass", "gatewayclasses"], GATEWAY, Shared, Nothing),
];

pub(super) fn path(api: &str, namespace: &str, plural: &str) -> String {
    match namespace {
        "" => format!("{api}/{plural}"),
        _ => format!("{api}/namespaces/{}/{plural}", percent_encode(namespace)),
    }
}

/// The first objects of a collection.
pub(super) struct Pages {
    pub(super) objects: Vec<Object>,
    pub(super) is_complete: bool,
}

/// Lists at most `max_pages` pages. Only one of them is in memory as JSON at a time.
pub(super) async fn list_pages(
    client: &Client,
    path: &str,
    max_pages: usize,
    parse: &(dyn Fn(Value) -> serde_json::Result<Object> + Sync),
) -> Result<Pages, ClientError> {
    let (mut objects, mut position) = (Vec::new(), String::new());
    for _ in 0..max_pages {
        let mut page = client.get(&format!("{path}?limit={PAGE_SIZE}{position}")).await?;
        if !page["metadata"].is_object() {
            return Err(ClientError::InvalidResponse("expected a list".to_owned()));
        }
        for item in page["items"].as_array_mut().into_iter().flatten() {
            objects.push(parse(item.take())?);
        }
        let next = match page["metadata"]["continue"].as_str() {
            None | Some("") => {
                return Ok(Pages {
                    objects,
                    is_complete: true,
                });
            }
            Some(token) => format!("&continue={}", percent_encode(token)),
        };
        if std::mem::replace(&mut position, next) == position {
            return Err(ClientError::InvalidResponse(
                "the list repeats its `continue` token".to_owned(),
            ));
        }
    }
    Ok(Pages {
        objects,
        is_complete: false,
    })
}

/// Parses the metadata of an object of any kind, and its conditions if they have the standard form.
pub(super) fn parse_untyped(json: &Value) -> serde_json::Result<Object> {
    let mut object = Object {
        metadata: Deserialize::deserialize(&json["metadata"])?,
        ..Object::default()
    };
    object.status.conditions = Deserialize::deserialize(&json["status"]["conditions"]).unwrap_or_default();
    Ok(object)
}

impl Kind {
    /// Finds a kind by its singular, in any case.
    pub(super) fn named(name: &str) -> Option<&'static Kind> {
        let mut all = REQUIRED.iter().chain(OPTIONAL).chain(REFERENCED);
        all.find(|kind| kind.name.eq_ignore_ascii_case(name))
    }

    /// Returns the API group, which is empty for the core group.
    pub(super) fn group(&self) -> &'static str {
        super::text::between(self.api, "/apis/", "/").unwrap_or_default()
    }

    pub(super) fn path(&self, namespace: &str) -> String {
        path(
            self.api,
            if self.reach == Namespaced { namespace } else { "" },
            self.plural,
        )
    }

    pub(super) fn parse(&self, mut json: Value) -> serde_json::Result<Object> {
        let mut object = match self.storage {
            Nothing => return Ok(Object::default()),
            Typed => Object::deserialize(&json)?,
            Json | Keys => parse_untyped(&json)?,
        };
        object.references = references::extract(self.name, &json);
        object.addresses = dependencies::configured_addresses(references::pod_spec(self.name, &json));
        object.electing_container = leases::electing_container(references::pod_spec(self.name, &json));
        if self.storage == Keys {
            object.edit = Edit::from_metadata(&json["metadata"]);
            let maps = ["data", "binaryData"]
                .into_iter()
                .filter_map(|field| json[field].as_object());
            object.json = json!(Vec::from_iter(maps.flat_map(|map| map.keys())));
        } else if self.storage == Json {
            for bulk in [
                "/metadata/managedFields",
                "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration",
            ] {
                json.pointer_mut(bulk).map(Value::take);
            }
            object.json = json;
        }
        Ok(object)
    }

    /// Lists all of its objects in `namespace`, or in the cluster if that is empty.
    pub(super) async fn list(&self, client: &Client, namespace: &str) -> Result<Vec<Object>, ClientError> {
        let path = self.path(namespace);
        if self.storage == Typed && !references::has_references(self.name) {
            return Ok(client.list(&ListQuery::new(path)).await?.items);
        }
        Ok(list_pages(client, &path, usize::MAX, &|json| self.parse(json))
            .await?
            .objects)
    }
}
