//! The fields of the CRI's messages that are used. Tags are those of `runtime.v1`, and the same in `v1alpha2`.

use std::collections::BTreeMap;

use prost::Message;

/// A message whose first field is a text: the request of most calls, which is an ID, and an address or a URL.
#[derive(Clone, Message)]
pub(super) struct Text {
    #[prost(string, tag = "1")]
    pub(super) value: String,
}

#[derive(Message)]
pub(super) struct VersionResponse {
    #[prost(string, tag = "2")]
    pub(super) runtime_name: String,
}

#[derive(Message)]
pub(super) struct ListPodSandboxResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) items: Vec<PodSandbox>,
}

#[derive(Message)]
pub(super) struct PodSandbox {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(message, required, tag = "2")]
    pub(super) metadata: PodSandboxMetadata,
}

#[derive(Clone, Message)]
pub(super) struct PodSandboxMetadata {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) uid: String,
    #[prost(string, tag = "3")]
    pub(super) namespace: String,
}

#[derive(Message)]
pub(super) struct PodSandboxStatusResponse {
    #[prost(message, required, tag = "1")]
    pub(super) status: PodSandboxStatus,
}

#[derive(Message)]
pub(super) struct PodSandboxStatus {
    /// The pod's IP address.
    #[prost(message, required, tag = "5")]
    pub(super) network: Text,
}

#[derive(Message)]
pub(super) struct ListContainersResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<Container>,
}

#[derive(Message)]
pub(super) struct Container {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) pod_sandbox_id: String,
    #[prost(message, required, tag = "3")]
    pub(super) metadata: ContainerMetadata,
    #[prost(message, required, tag = "4")]
    pub(super) image: ImageSpec,
    #[prost(int32, tag = "6")]
    pub(super) state: i32,
    #[prost(int64, tag = "7")]
    pub(super) created_at: i64,
    #[prost(btree_map = "string, string", tag = "8")]
    pub(super) labels: BTreeMap<String, String>,
}

#[derive(Message)]
pub(super) struct ContainerMetadata {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// The number of restarts.
    #[prost(uint32, tag = "2")]
    pub(super) attempt: u32,
}

#[derive(Message)]
pub(super) struct ImageSpec {
    #[prost(string, tag = "1")]
    pub(super) image: String,
    #[prost(string, tag = "18")]
    pub(super) user_specified_image: String,
}

#[derive(Message)]
pub(super) struct ContainerStatusRequest {
    #[prost(string, tag = "1")]
    pub(super) container_id: String,
    #[prost(bool, tag = "2")]
    pub(super) verbose: bool,
}

#[derive(Message)]
pub(super) struct ContainerStatusResponse {
    #[prost(message, required, tag = "1")]
    pub(super) status: ContainerStatus,
    /// containerd and CRI-O send JSON with the OCI specification under the key `info`.
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) info: BTreeMap<String, String>,
}

#[derive(Message)]
pub(super) struct ContainerStatus {
    #[prost(int32, tag = "3")]
    pub(super) state: i32,
    #[prost(int64, tag = "5")]
    pub(super) started_at: i64,
    #[prost(int64, tag = "6")]
    pub(super) finished_at: i64,
    #[prost(int32, tag = "7")]
    pub(super) exit_code: i32,
    #[prost(message, required, tag = "8")]
    pub(super) image: ImageSpec,
    #[prost(string, tag = "9")]
    pub(super) image_ref: String,
    #[prost(string, tag = "10")]
    pub(super) reason: String,
    #[prost(string, tag = "11")]
    pub(super) message: String,
    #[prost(btree_map = "string, string", tag = "13")]
    pub(super) annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "14")]
    pub(super) mounts: Vec<Mount>,
    #[prost(string, tag = "15")]
    pub(super) log_path: String,
}

#[derive(Message)]
pub(super) struct Mount {
    #[prost(string, tag = "1")]
    pub(super) container_path: String,
    #[prost(string, tag = "2")]
    pub(super) host_path: String,
    #[prost(bool, tag = "3")]
    pub(super) readonly: bool,
}

#[derive(Message)]
pub(super) struct StopContainerRequest {
    #[prost(string, tag = "1")]
    pub(super) container_id: String,
    /// Seconds until it is killed.
    #[prost(int64, tag = "2")]
    pub(super) timeout: i64,
}

#[derive(Message)]
pub(super) struct ContainerStatsResponse {
    #[prost(message, required, tag = "1")]
    pub(super) stats: ContainerStats,
}

#[derive(Message)]
pub(super) struct ContainerStats {
    /// Nanoseconds of CPU time.
    #[prost(message, required, tag = "2")]
    pub(super) cpu: Reading,
    /// The working set in bytes, which excludes inactive file pages.
    #[prost(message, required, tag = "3")]
    pub(super) memory: Reading,
}

/// The first fields of `CpuUsage` and `MemoryUsage`.
#[derive(Message)]
pub(super) struct Reading {
    #[prost(int64, tag = "1")]
    pub(super) timestamp: i64,
    #[prost(message, required, tag = "2")]
    pub(super) amount: UInt64Value,
}

#[derive(Message)]
pub(super) struct UInt64Value {
    #[prost(uint64, tag = "1")]
    pub(super) value: u64,
}
