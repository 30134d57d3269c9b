//! Finds the IDs of one request on all hosts, for `qd fleet logs --request`.

use std::{collections::HashSet, convert::Infallible};

use qd_fleet::{Host, HostError};
use qd_fleet_collector::protocol::{LogOutput, LogQuery, Message};
use qd_logs_view::RequestIds;
use tokio::sync::mpsc;

use super::request::Request;

/// Returns the values of each group that a host counts.
async fn fetch_groups(host: &Host, query: LogQuery) -> Result<Vec<Vec<String>>, HostError> {
    let (results, mut messages) = mpsc::channel(32);
    let mut groups = Vec::new();
    let send = async move { host.query_logs(query, &results).await };
    let receive = async {
        while let Some(message) = messages.recv().await {
            if let Message::Group(group) = message {
                groups.push(group.values);
            }
        }
    };
    let (result, ()) = tokio::join!(send, receive);
    result.map(|()| groups)
}

/// Returns `id` and the IDs that entries link to it, in the logs and the time range of `query`.
pub(super) fn find(request: &Request, id: String, query: &LogQuery, time_filter: Option<&str>) -> RequestIds {
    let mut linking = LogQuery::default();
    linking.paths.clone_from(&query.paths);
    linking.settings.clone_from(&query.settings);
    linking.redaction.clone_from(&query.redaction);
    linking.output = LogOutput::Counts(vec!["request_id".to_owned(), "trace_id".to_owned()]);
    // A host that fails is not waited for again. The query for the entries reports it.
    let mut failed = HashSet::new();
    let mut ids = RequestIds::new(id);
    let Ok(()) = ids.complete(|ids| {
        linking.filters = Vec::from_iter(time_filter.map(str::to_owned).into_iter().chain([ids.filter()]));
        let tasks = request.spawn(|index, host| {
            let query = (!failed.contains(&index)).then(|| linking.clone());
            async move {
                match query {
                    Some(query) => fetch_groups(&host, query).await,
                    None => Ok(Vec::new()),
                }
            }
        });
        let notes = request.collect(tasks, |_, groups| groups.iter().for_each(|values| ids.link(values)));
        failed.extend(notes.missing.into_iter().map(|(index, _)| index));
        Ok::<(), Infallible>(())
    });
    ids
}
