//! The Node object and its Lease.

use std::{net::SocketAddr, path::Path};

use jiff::Timestamp;
use qd_kube_client::{Client, Error as KubeError, PatchType};
use serde_json::{Value, json};

use crate::ARCH;
use crate::kubelet::{Error, api::replacing};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const LEASE_SECONDS: u32 = 40;
const ARCH_KEY: &str = "kubernetes.io/arch";
const OS: &str = "wasi";
const MAX_PODS: u32 = 110;
/// Tools such as kubeadm parse this as the version of Kubernetes whose API the node uses.
const KUBELET_VERSION: &str = "v1.33.0-qd";

/// Returns `explicit`, or else the node that the credentials belong to, or else a name derived from the host name.
pub(crate) async fn node_name(client: &Client, explicit: Option<&str>) -> Result<String, Error> {
    let user = match client
        .post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({}))
        .await
    {
        Err(KubeError::NotFound(_)) => Value::Null,
        Err(KubeError::Forbidden(_)) if explicit.is_some() => Value::Null,
        review => review?["status"]["userInfo"]["username"].clone(),
    };
    let own = explicit.or_else(|| user.as_str()?.strip_prefix("system:node:"));
    let name = own.map_or_else(
        || format!("{}-wasi", host_name().split('.').next().unwrap_or_default()),
        str::to_owned,
    );
    let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    if name.is_empty() || name.len() > 63 || name.starts_with(['.', '-']) || !name.chars().all(is_valid) {
        let expected = "expected a lowercase DNS name of up to 63 characters; pass --node-name";
        return Err(Error::Config(format!("invalid node name `{name}`: {expected}")));
    }
    Ok(name)
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().to_lowercase()
}

fn ready_condition(node: &Value) -> &Value {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions
        .find(|condition| condition["type"] == "Ready")
        .unwrap_or(&Value::Null)
}

pub(crate) struct Registration {
    client: Client,
    pub(crate) name: String,
    path: String,
    pub(crate) endpoint: SocketAddr,
    /// Distinguishes this node from another process that uses its name. It stays the same across restarts.
    machine_id: String,
}

impl Registration {
    pub(crate) fn new(client: Client, name: String, endpoint: SocketAddr, state_dir: &Path) -> Self {
        let machine_id = format!(
            "{:016x}",
            seahash::hash(format!("{}:{}", host_name(), state_dir.display()).as_bytes())
        );
        Self {
            client,
            path: format!("/api/v1/nodes/{name}"),
            name,
            endpoint,
            machine_id,
        }
    }

    /// Creates the Node, or adopts an existing one and keeps its labels, taints and cordon. Returns it.
    ///
    /// Unless `is_tainted`, the Node gets no architecture taints, and loses those that it has.
    pub(crate) async fn register(&self, is_tainted: bool) -> Result<Value, Error> {
        let labels = json!({ARCH_KEY: ARCH, "kubernetes.io/os": OS, "kubernetes.io/hostname": self.name});
        let mut taints = Vec::from(
            ["NoSchedule", "NoExecute"].map(|effect| json!({"key": ARCH_KEY, "value": ARCH, "effect": effect})),
        );
        taints.retain(|_| is_tainted);
        let node = match self.client.get(&self.path).await {
            Err(KubeError::NotFound(_)) => {
                let node = json!({"metadata": {"name": self.name, "labels": labels}, "spec": {"taints": taints}});
                self.client.post("/api/v1/nodes", &node).await?
            }
            node => node?,
        };
        self.check_owner(&node)?;
        let existing = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
        taints.retain(|taint| {
            !existing
                .iter()
                .any(|old| old["key"] == ARCH_KEY && old["effect"] == taint["effect"])
        });
        let name = &self.name;
        // Once the Node has been ours, missing taints are an administrator's decision.
        if !taints.is_empty() && node["status"]["nodeInfo"]["architecture"] != ARCH {
            taints.extend(existing);
            let advice = format!(
                "node {name} exists without the taints that keep Linux pods away, and may not add them itself; run: \
                 kubectl taint node {name} {ARCH_KEY}={ARCH}:NoSchedule {ARCH_KEY}={ARCH}:NoExecute"
            );
            self.set_taints(&node, taints, advice).await?;
        } else if !is_tainted && existing.iter().any(|taint| taint["key"] == ARCH_KEY) {
            let others = existing.into_iter().filter(|taint| taint["key"] != ARCH_KEY);
            let advice = format!(
                "node {name} may not remove its own taints; as an administrator run: kubectl taint node {name} {ARCH_KEY}-"
            );
            self.set_taints(&node, others.collect(), advice).await?;
        }
        self.client
            .patch(&self.path, PatchType::Merge, &json!({"metadata": {"labels": labels}}))
            .await?;
        Ok(self
            .patch_status(true, ready_condition(&node)["status"] != "True")
            .await?)
    }

    /// Replaces the taints, unless `node` has changed since. The error is `advice` if NodeRestriction forbids it.
    async fn set_taints(&self, node: &Value, taints: Vec<Value>, advice: String) -> Result<(), Error> {
        let version = &node["metadata"]["resourceVersion"];
        let patch = json!({"metadata": {"resourceVersion": version}, "spec": {"taints": taints}});
        match self.client.patch(&self.path, PatchType::Merge, &patch).await {
            Err(KubeError::Forbidden(_)) => Err(Error::Config(advice)),
            result => Ok(result.map(drop)?),
        }
    }

    fn check_owner(&self, node: &Value) -> Result<(), Error> {
        let info = &node["status"]["nodeInfo"];
        let owner = match info["architecture"].as_str().unwrap_or_default() {
            ARCH if info["machineID"] != self.machine_id && ready_condition(node)["status"] == "True" => {
                "a running qd on another host or with another state directory".to_owned()
            }
            ARCH | "" => return Ok(()),
            other => format!("a kubelet ({other})"),
        };
        Err(Error::Config(format!(
            "node name {} is already in use by {owner}; pass another --node-name",
            self.name
        )))
    }

    /// Renews the Lease, and the status if `is_status_due` or if the cluster no longer considers the node ready.
    pub(crate) async fn heartbeat(&self, is_status_due: bool) -> Result<Value, Error> {
        let node = match self.client.get(&self.path).await {
            Err(KubeError::NotFound(_)) => return Err(Error::NodeDeleted(self.name.clone())),
            node => node?,
        };
        self.check_owner(&node)?;
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": self.name, "uid": node["metadata"]["uid"]});
        let renewed = format!("{:.6}", Timestamp::now());
        let lease = json!({
            "metadata": {"name": self.name, "ownerReferences": [owner]},
            "spec": {"holderIdentity": self.name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": renewed},
        });
        match self
            .client
            .patch(&format!("{LEASES}/{}", self.name), PatchType::Merge, &lease)
            .await
        {
            Err(KubeError::NotFound(_)) => self.client.post(LEASES, &lease).await?,
            lease => lease?,
        };
        let was_ready = ready_condition(&node)["status"] == "True";
        if is_status_due || !was_ready {
            self.patch_status(true, !was_ready).await?;
        }
        Ok(node)
    }

    pub(crate) async fn patch_status(&self, is_ready: bool, is_transition: bool) -> Result<Value, KubeError> {
        let now = format!("{:.0}", Timestamp::now());
        let (status, reason, message) = if is_ready {
            ("True", "KubeletReady", "qd runs WASI pods")
        } else {
            ("False", "NodeStopped", "qd was stopped")
        };
        let mut ready =
            json!({"type": "Ready", "status": status, "reason": reason, "message": message, "lastHeartbeatTime": now});
        if is_transition {
            ready["lastTransitionTime"] = json!(now);
        }
        let system = rustix::system::sysinfo();
        let capacity = json!({
            "cpu": std::thread::available_parallelism().map_or(1, usize::from).to_string(),
            "memory": format!("{}Ki", u128::from(system.totalram) * u128::from(system.mem_unit) / 1024),
            "pods": MAX_PODS.to_string(),
        });
        let patch = json!({"status": {
            "capacity": capacity,
            "allocatable": capacity,
            "conditions": [ready],
            // By default the API server would prefer a Hostname address, which it may be unable to resolve.
            "addresses": replacing(&json!({"type": "InternalIP", "address": self.endpoint.ip()})),
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.endpoint.port()}},
            "nodeInfo": {
                "architecture": ARCH, "operatingSystem": OS, "osImage": "WASI", "machineID": self.machine_id,
                "kubeletVersion": KUBELET_VERSION,
                "containerRuntimeVersion": concat!("qd://", env!("CARGO_PKG_VERSION")),
            },
        }});
        self.client
            .patch(&format!("{}/status", self.path), PatchType::Strategic, &patch)
            .await
    }
}
