//! Paged lists, and watches that recover from outages.

use std::time::Duration;

use qd_core::retry::RetryPolicy;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    Client, Error,
    client::{Failure, JSON, ResponseBody},
    percent_encode,
};

const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
const PAGE_SIZE: usize = 500;
/// The server ends each watch after this time, so a longer silence means that the connection is dead.
const WATCH_SECONDS: u64 = 45;
const IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS + 10);
/// The interval between lists of a collection that cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two requests for the same watch.
const MIN_WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The delay after a credential plugin failed. Plugins are slow, and some open a browser.
const LOGIN_BACKOFF: Duration = Duration::from_secs(30);
const QUEUE_CAPACITY: usize = 256;

/// A collection and the part of it to list or watch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListQuery {
    /// The collection's path, such as `/api/v1/pods`. It may have a query.
    pub path: String,
    /// A label selector such as `app=web`; empty for none.
    pub label_selector: String,
    /// A field selector such as `spec.nodeName=a`; empty for none.
    pub field_selector: String,
    /// Requests a `Table`. Items are then its rows: `{"cells": […], "object": {"metadata": …}}`.
    pub table: bool,
}

impl ListQuery {
    /// Selects all objects of the collection at `path`.
    pub fn new(path: impl Into<String>) -> ListQuery {
        ListQuery {
            path: path.into(),
            ..ListQuery::default()
        }
    }

    async fn open_watch(&self, client: &Client, version: &str) -> Result<ResponseBody, Error> {
        let parameters = format!("watch=true&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}");
        client
            .open(&self.url(&parameters, ("resourceVersion", version)), self.accept())
            .await
    }

    fn url(&self, parameters: &str, position: (&str, &str)) -> String {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let mut url = format!("{}{separator}{parameters}", self.path);
        for (name, value) in [
            ("labelSelector", &*self.label_selector),
            ("fieldSelector", &self.field_selector),
            position,
        ] {
            if !value.is_empty() {
                url.push_str(&format!("&{name}={}", percent_encode(value)));
            }
        }
        url
    }

    fn accept(&self) -> &'static str {
        if self.table { TABLE } else { JSON }
    }
}

/// A column of a server-side `Table`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct TableColumn {
    /// The heading, such as `Nominated Node`.
    pub name: String,
    /// The OpenAPI type: `string`, `integer`, `number`, `boolean` or `date`.
    #[serde(rename = "type")]
    pub data_type: String,
    /// Zero for kubectl's default columns, and higher for those of `-o wide`.
    pub priority: i32,
}

/// A consistent snapshot of a collection.
#[derive(Debug, Clone, PartialEq)]
pub struct List<T> {
    /// The objects, or the rows of a table.
    pub items: Vec<T>,
    /// The columns of a table; empty for objects.
    pub columns: Vec<TableColumn>,
}

/// A change of a watched collection or of its connection.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchEvent<T> {
    /// The whole collection, which replaces all earlier items. Sent first, and whenever the watch had to start again.
    Replaced(List<T>),
    /// An item was added or modified.
    Applied(T),
    /// An item was deleted or no longer matches the selectors. Holds its last state.
    Deleted(T),
    /// A request failed. The items are stale until the next `Replaced`. The watch retries after every kind of error.
    Failed {
        /// The cause.
        error: Error,
        /// The delay before the next attempt.
        retry_in: Duration,
    },
}

/// A running watch, which stops when dropped. A slow reader slows the watch down and loses nothing.
#[derive(Debug)]
pub struct Watch<T> {
    events: mpsc::Receiver<WatchEvent<T>>,
    task: JoinHandle<()>,
}

impl<T> Watch<T> {
    /// Waits for the next event. Cancel safe.
    pub async fn next(&mut self) -> WatchEvent<T> {
        match self.events.recv().await {
            Some(event) => event,
            // The task ends only when the runtime shuts down.
            None => std::future::pending().await,
        }
    }
}

impl<T> Drop for Watch<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ListMeta {
    resource_version: String,
    r#continue: String,
}

/// One page of a list or table. The server writes `null` for some empty arrays.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page<T> {
    metadata: ListMeta,
    #[serde(alias = "rows")]
    items: Option<Vec<T>>,
    column_definitions: Option<Vec<TableColumn>>,
}

/// A line of a watch stream.
#[derive(Deserialize)]
struct Envelope<T> {
    #[serde(rename = "type")]
    event_type: String,
    object: T,
}

/// The part that objects, tables and bookmarks have in common.
#[derive(Deserialize)]
struct Versioned {
    #[serde(default)]
    metadata: ListMeta,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    code: u16,
    message: String,
}

impl Client {
    /// Reads a whole collection, in pages of 500. `T` may be any subset of an item's fields.
    pub async fn list<T: DeserializeOwned>(&self, query: &ListQuery) -> Result<List<T>, Error> {
        let result = list_with_version(self, query, true).await;
        Ok(result.map_err(|failure| failure.error)?.0)
    }

    /// Lists a collection and then follows its changes, on a task of the current runtime.
    ///
    /// A collection that may be listed but not watched is listed again every 5 s.
    pub fn watch<T: DeserializeOwned + Send + 'static>(&self, query: ListQuery) -> Watch<T> {
        let (sender, events) = mpsc::channel(QUEUE_CAPACITY);
        Watch {
            events,
            task: tokio::spawn(run(self.clone(), query, sender)),
        }
    }
}

/// Without `retries_start`, a failure of the first page is returned at once, so that a watch can report the outage.
async fn list_with_version<T: DeserializeOwned>(
    client: &Client,
    query: &ListQuery,
    retries_start: bool,
) -> Result<(List<T>, String), Failure> {
    let mut list = List {
        items: Vec::new(),
        columns: Vec::new(),
    };
    let mut token = String::new();
    loop {
        let url = query.url(&format!("limit={PAGE_SIZE}"), ("continue", &token));
        let body = if retries_start || !token.is_empty() {
            client.get_bytes(&url, query.accept()).await?
        } else {
            client.read_once(&url, query.accept()).await?
        };
        let page: Page<T> = serde_json::from_slice(&body)?;
        list.items.extend(page.items.into_iter().flatten());
        if list.columns.is_empty() {
            list.columns = page.column_definitions.unwrap_or_default();
        }
        if page.metadata.r#continue.is_empty() {
            return Ok((list, page.metadata.resource_version));
        }
        if page.metadata.r#continue == token {
            return Err(Error::InvalidResponse("the list repeats its `continue` token".to_owned()).into());
        }
        token = page.metadata.r#continue;
    }
}

async fn run<T: DeserializeOwned>(client: Client, query: ListQuery, events: mpsc::Sender<WatchEvent<T>>) {
    let mut backoff = RetryPolicy::RECONNECT.backoff();
    while !events.is_closed() {
        let started = Instant::now();
        // Every failure leads to a new list: a restored cluster accepts the old version, but then sends nothing.
        let result = list_and_watch(&client, &query, &events).await;
        if started.elapsed() > IDLE_TIMEOUT {
            backoff.reset();
        }
        match result {
            Ok(()) => sleep(POLL_INTERVAL).await,
            Err(Failure {
                error: Error::Api { code: 410, .. },
                ..
            }) => sleep_until(started + backoff.next_delay()).await,
            Err(Failure { error, retry }) => {
                let is_login_failure = matches!(error, Error::Credentials(_));
                let retry_in = if is_login_failure {
                    LOGIN_BACKOFF
                } else {
                    backoff.reconnect_delay(retry)
                };
                let _closed = events.send(WatchEvent::Failed { error, retry_in }).await;
                sleep(retry_in).await;
            }
        }
    }
}

/// Returns `Ok` after the list if the collection cannot be watched.
async fn list_and_watch<T: DeserializeOwned>(
    client: &Client,
    query: &ListQuery,
    events: &mpsc::Sender<WatchEvent<T>>,
) -> Result<(), Failure> {
    let (list, mut version) = list_with_version(client, query, false).await?;
    let _closed = events.send(WatchEvent::Replaced(list)).await;
    while !version.is_empty() {
        let started = Instant::now();
        let mut body = match query.open_watch(client, &version).await {
            Err(Error::Forbidden(_) | Error::Api { code: 405, .. }) => break,
            body => body?,
        };
        while let Some(lines) = body.read_lines(IDLE_TIMEOUT).await? {
            for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let Some(is_deleted) = read_header(client, line, &mut version)? else {
                    continue;
                };
                let items = if query.table {
                    serde_json::from_slice::<Envelope<Page<T>>>(line)?
                        .object
                        .items
                        .unwrap_or_default()
                } else {
                    vec![serde_json::from_slice::<Envelope<T>>(line)?.object]
                };
                for item in items {
                    let event = if is_deleted {
                        WatchEvent::Deleted(item)
                    } else {
                        WatchEvent::Applied(item)
                    };
                    let _closed = events.send(event).await;
                }
            }
        }
        sleep_until(started + MIN_WATCH_INTERVAL).await;
    }
    Ok(())
}

/// Advances `version`. Returns whether the event is a deletion, or `None` for a bookmark.
fn read_header(client: &Client, line: &[u8], version: &mut String) -> Result<Option<bool>, Error> {
    let header: Envelope<Versioned> = serde_json::from_slice(line)?;
    if header.event_type == "ERROR" {
        let status = serde_json::from_slice::<Envelope<Status>>(line)?.object;
        return Err(Error::from_status(status.code, status.message, client.context()));
    }
    if !header.object.metadata.resource_version.is_empty() {
        *version = header.object.metadata.resource_version;
    }
    Ok((header.event_type != "BOOKMARK").then(|| header.event_type == "DELETED"))
}
