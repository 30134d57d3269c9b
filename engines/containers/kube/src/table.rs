//! Server-side tables, with cells that are typed for filters and ages that advance without the server.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use qd_core::{
    Filter, Schema, Timestamp,
    crash_loop::{self, Instability},
    filter::{FieldType, TextSearch},
};
use qd_kube_client::{Client, ClusterRef, Error as ClientError, List, TableColumn};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    ObjectRef, Resource, Row, RowFields, RowHealth, UsageState,
    age::{self, format_age, parse_age},
    column::{Column, ColumnType, Measure},
    health,
    helm::{self, Release},
    json::nullable,
    metadata::Metadata,
    row::Cell,
    usage::{Sample, Usage},
    workload,
};

/// The allowed difference between the server's age of an object and ours, for latency and clock skew.
const AGE_TOLERANCE: Duration = Duration::from_secs(5);

/// The statuses of pods that filters accept even while no pod has them.
const POD_STATUSES: &str = "Running Pending Completed Succeeded Failed Error Unknown Terminating CrashLoopBackOff \
    OOMKilled Evicted ImagePullBackOff ErrImagePull ErrImageNeverPull InvalidImageName ContainerCreating PodInitializing \
    CreateContainerConfigError CreateContainerError RunContainerError StartError ContainerCannotRun \
    ContainerStatusUnknown DeadlineExceeded NotReady NodeLost NodeAffinity OutOfcpu OutOfmemory OutOfpods \
    UnexpectedAdmissionError SchedulingGated Init:Error Init:CrashLoopBackOff Init:OOMKilled Init:ImagePullBackOff \
    Init:ErrImagePull";

/// A row as the server sends it, without the metadata that is not stored.
#[derive(Deserialize)]
pub(crate) struct RawRow {
    #[serde(default, deserialize_with = "nullable")]
    cells: Vec<Value>,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) object: RawObject,
    #[serde(skip, default = "age::now")]
    received: Timestamp,
}

impl RawRow {
    pub(crate) fn new(cells: Vec<Value>, metadata: Metadata) -> RawRow {
        RawRow {
            cells,
            object: RawObject {
                metadata,
                ..RawObject::default()
            },
            received: age::now(),
        }
    }
}

/// The object of a row. All fields but the metadata are unset unless the whole object was requested.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RawObject {
    #[serde(deserialize_with = "nullable")]
    pub(crate) metadata: Metadata,
    status: Value,
    #[serde(rename = "data", deserialize_with = "helm::release_in")]
    pub(crate) release: Option<Box<Release>>,
    series: Option<Box<Value>>,
    #[serde(alias = "deprecatedLastTimestamp")]
    last_timestamp: Option<Box<Value>>,
    event_time: Option<Box<Value>>,
}

impl RawObject {
    /// Returns when an event last occurred.
    fn last_seen(&self) -> Option<Timestamp> {
        let in_series = self.series.as_ref().map(|series| &series["lastObservedTime"]);
        let times = [in_series, self.last_timestamp.as_deref(), self.event_time.as_deref()];
        times.into_iter().find_map(|time| age::parse_time(time?.as_str()?))
    }
}

/// The number of rows with each health and cell length. Updating it per event spares readers a scan of all rows.
#[derive(Debug, Clone)]
struct RowCounts {
    by_health: BTreeMap<RowHealth, usize>,
    /// One histogram for each column.
    by_len: Vec<BTreeMap<usize, usize>>,
}

impl RowCounts {
    /// Adds a row if `change` is 1, and removes it if it is -1.
    fn update(&mut self, row: &Row, change: isize) {
        adjust(&mut self.by_health, row.health, change);
        for (histogram, cell) in self.by_len.iter_mut().zip(&row.cells) {
            adjust(histogram, cell.max_len(), change);
        }
    }
}

fn adjust<K: Ord + Copy>(histogram: &mut BTreeMap<K, usize>, key: K, change: isize) {
    let count = histogram.entry(key).or_default();
    *count = count.saturating_add_signed(change);
    if *count == 0 {
        histogram.remove(&key);
    }
}

/// The objects of one kind in one context.
#[derive(Debug, Clone)]
pub struct Table {
    /// The context that the rows came from.
    pub context: String,
    /// Their kind.
    pub resource: Arc<Resource>,
    /// The columns. A table of several namespaces starts with the namespace.
    pub columns: Vec<Column>,
    /// The rows, ordered by key. Successive tables share the unchanged ones.
    pub rows: Vec<Arc<Row>>,
    cluster: ClusterRef,
    counts: RowCounts,
    usage_state: UsageState,
    /// The last sample that succeeded; `None` while there are no usage columns.
    sample: Option<Arc<Sample>>,
}

impl Table {
    /// Returns the cluster that the rows came from.
    pub fn cluster(&self) -> &ClusterRef {
        &self.cluster
    }

    pub(crate) fn new(client: &Client, resource: Arc<Resource>, list: List<RawRow>, has_namespace: bool) -> Table {
        let namespace = TableColumn {
            name: "Namespace".to_owned(),
            ..TableColumn::default()
        };
        let mut columns = Vec::from_iter(has_namespace.then(|| Column::new(&namespace, None, &resource)));
        let all = list
            .columns
            .iter()
            .enumerate()
            .map(|(index, column)| Column::new(column, Some(index), &resource));
        let (wide, default): (Vec<_>, Vec<_>) = all.partition(|column| column.is_wide);
        columns.extend(default.into_iter().chain(wide));
        let mut table = Table {
            context: client.context().to_owned(),
            cluster: client.cluster(),
            resource,
            counts: RowCounts {
                by_health: BTreeMap::new(),
                by_len: vec![BTreeMap::new(); columns.len()],
            },
            columns,
            rows: Vec::new(),
            usage_state: UsageState::Unsupported,
            sample: None,
        };
        table.rows = list
            .items
            .into_iter()
            .map(|raw| Arc::new(table.convert(&raw)))
            .collect();
        table.rows.sort_by(|a, b| a.key.cmp(&b.key));
        table.rows.iter().for_each(|row| table.counts.update(row, 1));
        table
    }

    pub(crate) fn apply(&mut self, raw: &RawRow, is_deleted: bool) {
        let row = self.convert(raw);
        let position = self.position(&row.key);
        if let Ok(index) = position {
            self.counts.update(&self.rows[index], -1);
        }
        if !is_deleted {
            self.counts.update(&row, 1);
        }
        match (position, is_deleted) {
            (Ok(index), false) => self.rows[index] = Arc::new(row),
            (Err(index), false) => self.rows.insert(index, Arc::new(row)),
            (Ok(index), true) => drop(self.rows.remove(index)),
            (Err(_), true) => {}
        }
    }

    /// Returns whether the table has CPU and memory columns, and whether they are current.
    pub fn usage_state(&self) -> &UsageState {
        &self.usage_state
    }

    /// Returns a row's part of the last sample that succeeded.
    pub(crate) fn usage(&self, row: &Row) -> Option<&Usage> {
        self.sample.as_ref()?.get(&row.uid)
    }

    /// Marks a table of pods or nodes as one that is sampled. It takes over the usage of the table that it replaces.
    pub(crate) fn expect_usage(&mut self, previous: Option<&Table>) {
        if let Some(previous) = previous {
            (self.usage_state, self.sample) = (previous.usage_state.clone(), previous.sample.clone());
            self.fill_usage_cells();
        } else if !Measure::columns(&self.resource).is_empty() {
            self.usage_state = UsageState::Absent;
        }
    }

    pub(crate) fn set_usage(&mut self, sample: Result<Sample, ClientError>) {
        match sample {
            Ok(sample) => (self.usage_state, self.sample) = (UsageState::Live, Some(Arc::new(sample))),
            Err(error) => self.usage_state = UsageState::Failed(error),
        }
        self.fill_usage_cells();
    }

    fn usage_cell(&self, measure: Measure, uid: &str) -> Cell {
        let sample = self.sample.as_ref().filter(|_| self.usage_state == UsageState::Live);
        Cell::fixed(measure.text(sample.and_then(|sample| sample.get(uid))))
    }

    /// Adds the usage columns before the wide ones if they are missing, and replaces the rows whose usage has changed.
    fn fill_usage_cells(&mut self) {
        if self.sample.is_none() {
            return;
        }
        let measures = Measure::columns(&self.resource);
        let start = self
            .columns
            .iter()
            .take_while(|column| !column.is_wide && !column.is_usage())
            .count();
        let old = start..start + self.columns.iter().filter(|column| column.is_usage()).count();
        if old.is_empty() {
            for (index, measure) in (start..).zip(measures) {
                self.columns.insert(index, Column::for_usage(measure));
                self.counts.by_len.insert(index, BTreeMap::new());
            }
        }
        for index in 0..self.rows.len() {
            let row = &self.rows[index];
            let new = Vec::from_iter(measures.iter().map(|(_, measure)| self.usage_cell(*measure, &row.uid)));
            if new
                .iter()
                .map(|cell| &cell.text)
                .eq(row.cells[old.clone()].iter().map(|cell| &cell.text))
            {
                continue;
            }
            for (cells, change) in [(&row.cells[old.clone()], -1), (&new[..], 1)] {
                for (histogram, cell) in self.counts.by_len[start..].iter_mut().zip(cells) {
                    adjust(histogram, cell.max_len(), change);
                }
            }
            let cells = [&row.cells[..start], &new[..], &row.cells[old.end..]].concat().into();
            self.rows[index] = Arc::new(Row {
                key: row.key.clone(),
                uid: row.uid.clone(),
                workload: row.workload.clone(),
                cells,
                ..**row
            });
        }
    }

    /// Returns the earliest time at which [`Table::recover`] changes a row.
    pub(crate) fn next_recovery(&self) -> Option<Timestamp> {
        self.rows.iter().filter_map(|row| Some(row.recovery?.0)).min()
    }

    /// Updates the health of pods whose restarts are no longer recent. The server sends no event for that.
    pub(crate) fn recover(&mut self, now: Timestamp) {
        for row in &mut self.rows {
            let Some((_, health)) = row.recovery.filter(|(time, _)| *time <= now) else {
                continue;
            };
            self.counts.update(row, -1);
            *row = Arc::new(Row {
                health,
                recovery: None,
                ..Row::clone(row)
            });
            self.counts.update(row, 1);
        }
    }

    /// Returns the index of the row with this key, or else the index at which it would be.
    pub fn position(&self, key: &str) -> Result<usize, usize> {
        self.rows.binary_search_by(|row| (*row.key).cmp(key))
    }

    /// Returns the number of rows with this health, without visiting them.
    pub fn count(&self, health: RowHealth) -> usize {
        self.counts.by_health.get(&health).copied().unwrap_or(0)
    }

    /// Returns the most bytes that [`Row::text`] needs in a column at any time, without visiting the rows.
    pub fn max_len(&self, column: usize) -> usize {
        let longest = self.counts.by_len.get(column).and_then(BTreeMap::last_key_value);
        longest.map_or(0, |(len, _)| *len)
    }

    fn convert(&self, raw: &RawRow) -> Row {
        let metadata = &raw.object.metadata;
        let created = metadata.creation_timestamp.as_deref().and_then(age::parse_time);
        let source_text = |field: &str| {
            let column = self.columns.iter().find(|column| column.field == field);
            let Some(index) = column.and_then(|column| column.source) else {
                return String::new();
            };
            let cell = raw.cells.get(index);
            // A custom kind prints a count of zero as null, because its status omits it.
            let is_count = column.is_some_and(|column| column.column_type == ColumnType::Number);
            if is_count && cell.is_none_or(Value::is_null) {
                "0".to_owned()
            } else {
                cell_text(cell)
            }
        };
        let status = source_text("status");
        let is_job_running = !matches!(&*status, "" | "Complete");
        let health = health::judge(&self.resource, &source_text, &raw.object.status);
        let cell = |column: &Column| {
            if let Some(measure) = column.measure {
                return self.usage_cell(measure, &metadata.uid);
            }
            let text = column
                .source
                .map_or_else(|| metadata.namespace.clone(), |index| cell_text(raw.cells.get(index)));
            let (fixed, age) = match column.column_type {
                ColumnType::Age if column.field != "duration" || is_job_running => ("", &*text),
                ColumnType::Restarts => text.trim_end_matches(" ago)").split_once(" (").unwrap_or_default(),
                _ => ("", ""),
            };
            let exact = || match &*column.field {
                "age" => created,
                "updated" if self.resource.is_helm_release() => created,
                "last_seen" => raw.object.last_seen(),
                _ => None,
            };
            let since = parse_age(age).map(|age| start_of(age, raw.received, exact()));
            Cell {
                text: if since.is_some() { fixed } else { &text }.into(),
                since,
                whole: (column.source)
                    .and_then(|index| raw.cells.get(index)?.as_str())
                    .filter(|whole| *whole != text)
                    .map(Box::from)
                    .or_else(|| {
                        column
                            .is_own_health()
                            .then(|| format!("{text} {}", health.as_str()).into())
                    }),
            }
        };
        let name = if metadata.name.is_empty() {
            source_text("name")
        } else {
            metadata.name.clone()
        };
        let mut row = Row {
            key: format!("{}/{name}", metadata.namespace).into(),
            uid: metadata.uid.as_str().into(),
            created,
            health,
            generation: metadata.generation,
            workload: workload::owner_of(&metadata.owner_references, &metadata.labels).map(Box::from),
            cells: self.columns.iter().map(cell).collect(),
            recovery: None,
        };
        if matches!(row.health, RowHealth::Ok | RowHealth::Warning)
            && status != "Terminating"
            && let Some((health, until)) = self.health_by_restarts(&row, raw.received)
        {
            (row.recovery, row.health) = (Some((until, row.health)), health);
        }
        row
    }

    /// Returns the health of a pod that has restarted recently, and the time until which that holds.
    fn health_by_restarts(&self, row: &Row, now: Timestamp) -> Option<(RowHealth, Timestamp)> {
        let mut cells = self.columns.iter().zip(&row.cells);
        let (_, cell) = cells.find(|(column, _)| column.column_type == ColumnType::Restarts)?;
        let (restarts, last) = (cell.text.parse::<u64>().ok()?, cell.since?);
        let health = match Instability::from_restarts(restarts, now.since(last))? {
            Instability::Restarted => RowHealth::Warning,
            _ => RowHealth::Failing,
        };
        Some((health, last.after(crash_loop::window(restarts))))
    }

    /// Returns the identity of a row's object, for a command.
    pub fn object(&self, row: &Row) -> ObjectRef {
        ObjectRef {
            context: self.context.clone(),
            resource: Arc::clone(&self.resource),
            namespace: row.namespace().to_owned(),
            name: row.name().to_owned(),
            uid: row.uid.to_string(),
        }
    }

    /// Returns the usual values of a column and those that rows have now, or nothing if any value is possible.
    fn choices(&self, field: &str) -> Vec<&str> {
        let usual = match (&*self.resource.name, field) {
            (_, "health") if self.columns.iter().any(Column::is_own_health) => {
                "ok finished warning failing green yellow red healthy unhealthy degraded"
            }
            (_, "health") => "ok finished warning failing",
            _ if !self.resource.is_built_in() => return Vec::new(),
            ("pods", "status") => POD_STATUSES,
            ("nodes", "status") => "Ready NotReady Unknown Ready,SchedulingDisabled NotReady,SchedulingDisabled",
            ("namespaces", "status") => "Active Terminating",
            ("persistentvolumes", "status") => "Available Bound Released Failed Pending Terminating",
            ("persistentvolumeclaims", "status") => "Bound Pending Lost Terminating",
            ("jobs", "status") => "Running Complete Failed Suspended Terminating FailureTarget SuccessCriteriaMet",
            ("services", "type") => "ClusterIP NodePort LoadBalancer ExternalName",
            ("events", "type") => "Normal Warning",
            _ => return Vec::new(),
        };
        let index = self.columns.iter().position(|column| column.field == field);
        let seen = self.rows.iter().filter_map(|row| Some(&*row.cells.get(index?)?.text));
        usual.split(' ').chain(seen.filter(|text| !text.is_empty())).collect()
    }

    /// Returns the fields for filters: the columns, `name`, `namespace` and `health`.
    pub fn schema(&self) -> Schema {
        let common = Schema::empty()
            .with("name", FieldType::Keyword, "the object's name")
            .with("namespace", FieldType::Keyword, "the object's namespace")
            .with("health", FieldType::Keyword, "ok, finished, warning or failing")
            .with_values("health", self.choices("health"))
            .with_values("status", self.choices("status"))
            .with_values("type", self.choices("type"));
        let has_messages = self.columns.iter().any(|column| column.field == "message");
        let common = common.with_text_search(if has_messages {
            TextSearch::UnknownNames
        } else {
            TextSearch::Never
        });
        // A filter may name the usage columns before the first sample adds them.
        let is_awaited = self.usage_state != UsageState::Unsupported && self.sample.is_none();
        let awaited = Measure::columns(&self.resource).iter().filter(|_| is_awaited);
        let awaited = Vec::from_iter(awaited.map(Column::for_usage));
        self.columns.iter().chain(&awaited).fold(common, |schema, column| {
            let (field_type, doc) = match column.column_type {
                ColumnType::Text if column.field == "message" || column.is_own_health() => (FieldType::Text, ""),
                ColumnType::Text => (FieldType::Keyword, ""),
                ColumnType::Number | ColumnType::Restarts => (FieldType::Number, "a number"),
                ColumnType::Ratio => (FieldType::Number, "a fraction from 0 to 1"),
                ColumnType::Age => (FieldType::Duration, "a duration such as 5m"),
                ColumnType::Cpu => (FieldType::Number, "millicores, without a unit"),
                ColumnType::Memory => (FieldType::Bytes, "a size such as 500MiB"),
                ColumnType::Percent => (FieldType::Number, "a percentage"),
            };
            schema.with(column.field.clone(), field_type, doc)
        })
    }

    /// Returns a row as input for a filter that is evaluated at `now`.
    pub fn fields<'a>(&'a self, row: &'a Row, now: Timestamp) -> RowFields<'a> {
        RowFields {
            columns: &self.columns,
            row,
            now,
        }
    }

    /// Applies the terms, order and limit of `filter` to `rows` of this table. Events are newest first unless it has
    /// an order.
    pub fn select(&self, rows: &mut Vec<Arc<Row>>, filter: &Filter, now: Timestamp) {
        let filter = filter.at(now);
        rows.retain(|row| filter.matches(&self.fields(row, now)));
        let is_event_time = |column: &Column| self.resource.is_events() && column.field == "last_seen";
        let time_column = self.columns.iter().position(is_event_time);
        if !filter.sort().is_empty() || time_column.is_some() {
            rows.sort_by(|a, b| match time_column.filter(|_| filter.sort().is_empty()) {
                Some(index) => b.cells[index].since.cmp(&a.cells[index].since),
                None => filter.compare(&self.fields(a, now), &self.fields(b, now)),
            });
        }
        rows.truncate(
            filter
                .limit()
                .and_then(|limit| limit.try_into().ok())
                .unwrap_or(usize::MAX),
        );
    }
}

/// Formats a cell as kubectl does, which cuts a text at its first line break.
fn cell_text(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => match text.split_once(['\n', '\r', '\x0c']) {
            Some((first, _)) => format!("{first}..."),
            None => text.clone(),
        },
        Some(other) => other.to_string(),
    }
}

/// Returns the start of an age that the server rounded down. `exact` is used if it agrees with the server.
fn start_of(age: Duration, received: Timestamp, exact: Option<Timestamp>) -> Timestamp {
    let agrees = |created: &Timestamp| {
        let own = received.since(*created);
        parse_age(&format_age(own.saturating_sub(AGE_TOLERANCE))) <= Some(age)
            && age <= own + AGE_TOLERANCE
            && *created <= received
    };
    exact.filter(agrees).unwrap_or(received.before(age))
}

pub(crate) fn parse_ratio(text: &str) -> Option<f64> {
    // A job without a completion count shows `0/1 of 3`.
    let (part, whole) = text.split(' ').next()?.split_once('/')?;
    let (part, whole): (u32, u32) = (part.parse().ok()?, whole.parse().ok()?);
    Some(if whole == 0 {
        1.0
    } else {
        f64::from(part) / f64::from(whole)
    })
}
