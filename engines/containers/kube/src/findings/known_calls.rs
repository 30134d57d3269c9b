//! A check that also knows the calls which an investigation has found in arguments and ConfigMaps.

use qd_kube_client::Client;

use super::{Check, ObjectName, analyse, collect::collect, dependencies::Address};
use crate::Error;

/// An address of a Service in a workload's configuration.
#[derive(Debug, Clone)]
pub(crate) struct KnownCall {
    pub(crate) workload: ObjectName,
    /// It need not exist.
    pub(crate) service: ObjectName,
    pub(crate) port: Option<u16>,
    /// The place of the setting, such as `variable API_URL`.
    pub(crate) source: String,
}

/// Checks `namespace`, and applies the rules about configured addresses to `calls` too.
pub(crate) async fn check_with_calls(
    client: &Client,
    namespace: &str,
    focus: &[ObjectName],
    failed: &[ObjectName],
    calls: &[KnownCall],
) -> Result<Check, Error> {
    let mut cluster = collect(client, namespace).await?;
    for call in calls.iter().filter(|call| call.service.namespace == namespace) {
        let Some(workload) = cluster.objects.get_mut(&call.workload) else {
            continue;
        };
        let port = call.port.map(u32::from);
        let is_same = |known: &Address| known.host.split('.').next() == Some(&call.service.name) && known.port == port;
        if !workload.addresses.iter().any(is_same) {
            let host = call.service.name.clone();
            workload.addresses.push(Address { host, port });
        }
    }
    Ok(analyse(client, &cluster, focus, failed).await)
}
