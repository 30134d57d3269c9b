//! Samples the usage of a table's pods or nodes from `metrics.k8s.io`.
//!
//! A table's rows lack requests and limits. They are read only if the cluster has metrics, and once for each object.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use qd_kube_client::{Client, Error as ClientError, ListQuery};
use tokio::{task::JoinSet, time};

use crate::{
    Resource, Row, Snapshot, Table, Target,
    usage::{ResourceReport, Sample, Usage, UsageState},
};

pub(crate) const GROUP: &str = "metrics.k8s.io";
/// The resolution of metrics-server.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// A node's allocatable resources change without a new generation, so they are read again after this many samples.
const NODE_REFRESH_SAMPLES: u32 = 20;
const MAX_CONCURRENT_READS: usize = 8;

/// Samples the usage of the watched table at an interval.
#[derive(Default)]
pub(crate) struct UsagePoller {
    /// At most one running sample.
    task: JoinSet<Result<Sample, ClientError>>,
    due: Option<time::Instant>,
    count: u32,
}

impl UsagePoller {
    /// Waits for the next sample, or forever if the table can have none. Cancel safe.
    pub(crate) async fn next(&mut self, client: Option<&Client>, snapshot: &Snapshot) -> Result<Sample, ClientError> {
        loop {
            if let Some(Ok(result)) = self.task.join_next().await {
                self.due = Some(time::Instant::now() + POLL_INTERVAL);
                return result;
            }
            let (Some(client), Some(table), Some(version)) = (client, &snapshot.table, metrics_version(snapshot))
            else {
                return std::future::pending().await;
            };
            if let Some(due) = self.due {
                time::sleep_until(due).await;
            }
            (self.due, self.count) = (Some(time::Instant::now() + POLL_INTERVAL), self.count + 1);
            let keeps_bounds = table.resource.is("pods") || !self.count.is_multiple_of(NODE_REFRESH_SAMPLES);
            let metrics = Resource {
                group: GROUP.to_owned(),
                version: version.to_owned(),
                ..Resource::clone(&table.resource)
            };
            let (client, target, table) = (client.clone(), snapshot.target.clone(), Arc::clone(table));
            self.task
                .spawn(async move { sample(&client, &target, &table, &metrics, keeps_bounds).await });
        }
    }
}

/// Returns the version of the metrics API, if the cluster has one and the table needs it.
fn metrics_version(snapshot: &Snapshot) -> Option<&str> {
    let (table, catalog) = (snapshot.table.as_ref()?, &snapshot.catalog);
    if *table.usage_state() == UsageState::Unsupported || table.rows.is_empty() {
        return None;
    }
    let served = catalog.resources.iter().find(|resource| resource.group == GROUP);
    // An API that was down during discovery may recover.
    let failed = || (catalog.failed_groups.iter()).find_map(|name| name.strip_prefix(GROUP)?.strip_prefix('/'));
    served.map(|resource| &*resource.version).or_else(failed)
}

pub(crate) async fn sample(
    client: &Client,
    target: &Target,
    table: &Table,
    metrics: &Resource,
    keeps_bounds: bool,
) -> Result<Sample, ClientError> {
    // The metrics API cannot select by node.
    let query = ListQuery {
        label_selector: target.selector.clone(),
        ..ListQuery::new(metrics.path(target.scope.name()))
    };
    let (mut sample, mut unbounded) = (Sample::new(), Vec::new());
    for report in client.list::<ResourceReport>(&query).await?.items {
        let Ok(index) = table.position(&format!("{}/{}", report.metadata.namespace, report.metadata.name)) else {
            continue;
        };
        let row = &table.rows[index];
        let known = (table.usage(row)).filter(|known| keeps_bounds && known.generation == row.generation);
        let usage = Usage {
            used: report.used(),
            bounds: known.and_then(|known| known.bounds),
            generation: row.generation,
        };
        unbounded.extend(usage.bounds.is_none().then_some(&**row));
        sample.insert(row.uid.clone(), usage);
    }
    for report in read_bounds(client, target, table, &unbounded).await? {
        if let Some(usage) = sample.get_mut(&*report.metadata.uid) {
            usage.bounds = Some(report.bounds());
        }
    }
    Ok(sample)
}

/// Reads the objects of `rows`: one by one if they are a small part of the table, and otherwise in a list.
async fn read_bounds(
    client: &Client,
    target: &Target,
    table: &Table,
    rows: &[&Row],
) -> Result<Vec<ResourceReport>, ClientError> {
    if rows.len() <= table.rows.len() / 10 {
        let read = |path: String| async move { client.get_bytes(&path, "application/json").await };
        let paths = Vec::from_iter(rows.iter().map(|row| table.object(row).path()));
        let mut responses = futures::stream::iter(paths).map(read).buffered(MAX_CONCURRENT_READS);
        let mut reports = Vec::new();
        loop {
            match responses.next().await {
                None => return Ok(reports),
                Some(Ok(body)) => reports.push(serde_json::from_slice(&body)?),
                Some(Err(ClientError::NotFound(_))) => {}
                // The user may have the right to list, but not to get.
                Some(Err(_)) => break,
            }
        }
    }
    Ok(client.list(&target.query(&table.resource, false)).await?.items)
}
