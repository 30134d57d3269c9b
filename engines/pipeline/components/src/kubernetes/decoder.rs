//! Turns lines into events: selects files, merges partial records and adds the metadata.

use std::{
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use chrono::Utc;
use glob::{MatchOptions, Pattern};
use parking_lot::Mutex;
use qd_core::Severity;
use qd_pipeline_model::{
    BuildError, Context, Delivery, Finalizers, Lines, LogBatch, LogEvent, Value, telemetry::Intent,
};

use crate::kubernetes::{
    config::{KubernetesLogsConfig, OversizedAction, kubernetes_field},
    format::{self, Record},
    metadata::MetadataCache,
};
use crate::local::sources::{file::Extension, keys::OptionalPath};

/// An unfinished message is sent after this time, or when it reaches this size and no other limit is configured.
const MERGE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_MERGED_BYTES: usize = 16 << 20;
const TRUNCATED_SUFFIX: &[u8] = b"..TRUNCATED";
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A sequence of records: one file, or with `oldest_first` all rotations of one.
#[derive(Debug, PartialEq, Eq, Hash)]
enum LogId {
    File((u64, u64)),
    Rotations(PathBuf),
}

/// The unfinished messages of one log, at most one for each stream.
#[derive(Debug, Default)]
struct MergeState {
    messages: Vec<PartialMessage>,
    /// Whether the lines that the messages' finalizers cover have produced any event.
    has_sent: bool,
}

#[derive(Debug)]
struct PartialMessage {
    first: Record,
    /// Stops growing once it exceeds the configured limit.
    text: Vec<u8>,
    path: PathBuf,
    since: Instant,
    /// Keeps the checkpoint before the first record.
    finalizers: Finalizers,
}

#[derive(Debug)]
pub(crate) struct PodLogDecoder {
    config: KubernetesLogsConfig,
    cx: Context,
    cache: Arc<Mutex<MetadataCache>>,
    include: Vec<Pattern>,
    exclude: Vec<Pattern>,
    merges: HashMap<LogId, MergeState>,
    warned_at: Option<Instant>,
}

/// Returns the names of a log file's pod and container directories.
fn directories(path: &Path) -> Option<(&str, &str)> {
    let mut names = path.to_str()?.rsplit('/').skip(1);
    let container = names.next()?;
    Some((names.next()?, container))
}

fn insert(event: &mut Value, field: &OptionalPath, value: Option<impl Into<Value>>) {
    if let (Some(path), Some(value)) = (&field.0, value) {
        event.insert(path, value);
    }
}

/// Inserts entries one by one, so that several maps can share a field.
fn insert_map(event: &mut Value, field: &OptionalPath, map: &BTreeMap<String, String>) {
    for (path, (key, value)) in field.0.iter().cycle().zip(map) {
        event.insert(&path.with_field_appended(key), value.as_str());
    }
}

impl PodLogDecoder {
    pub(crate) fn new(
        config: &KubernetesLogsConfig,
        cx: &Context,
        cache: Arc<Mutex<MetadataCache>>,
    ) -> Result<Self, BuildError> {
        let compile = |key: &str, globs: &[String]| -> Result<Vec<Pattern>, BuildError> {
            let invalid = |glob, error| BuildError::at(key, format!("invalid glob `{glob}`: {error}"));
            globs
                .iter()
                .map(|glob| Pattern::new(glob).map_err(|error| invalid(glob, error)))
                .collect()
        };
        Ok(PodLogDecoder {
            include: compile("include_paths_glob_patterns", &config.include_paths_glob_patterns)?,
            exclude: compile("exclude_paths_glob_patterns", &config.exclude_paths_glob_patterns)?,
            config: config.clone(),
            cx: cx.clone(),
            cache,
            merges: HashMap::new(),
            warned_at: None,
        })
    }

    /// Returns the fields that all events of a file have now.
    fn common_fields(&self, path: &Path) -> Value {
        let (config, fields) = (&self.config, &self.config.pod_annotation_fields);
        let mut value = Value::Object(Default::default());
        let event = &mut value;
        insert(event, &OptionalPath::field("file"), path.to_str());
        insert(
            event,
            &OptionalPath(self.cx.globals.log_schema.source_type_key.clone()),
            Some("kubernetes_logs"),
        );
        insert(
            event,
            &config.ingestion_timestamp_field.clone().unwrap_or_default(),
            Some(Utc::now()),
        );
        let (pod_dir, container) = directories(path).unwrap_or_default();
        let mut names = pod_dir.splitn(3, '_');
        insert(event, &fields.container_name, Some(container));
        insert(event, &fields.pod_namespace, names.next());
        insert(event, &fields.pod_name, names.next());
        let cache = self.cache.lock();
        if let Some(node) = cache.nodes.first() {
            insert_map(event, &config.node_annotation_fields.node_labels, &node.metadata.labels);
        }
        let Some(pod) = cache.pods.get(pod_dir) else {
            insert(event, &kubernetes_field("pod_log_directory_id"), names.next());
            return value;
        };
        if let Some(namespace) = cache.namespaces.get(&pod.metadata.namespace) {
            insert_map(
                event,
                &config.namespace_annotation_fields.namespace_labels,
                &namespace.metadata.labels,
            );
        }
        let owner = pod.metadata.owner_references.first();
        let ips: Vec<Value> = pod
            .status
            .pod_ips
            .iter()
            .map(|entry| entry.ip.as_str().into())
            .collect();
        let (spec, status) = (pod.container_spec(container), pod.container_status(container));
        insert(event, &fields.pod_uid, Some(pod.metadata.uid.as_str()));
        insert(
            event,
            &fields.pod_owner,
            owner.map(|owner| format!("{}/{}", owner.kind, owner.name)),
        );
        insert_map(event, &fields.pod_labels, &pod.metadata.labels);
        insert_map(event, &fields.pod_annotations, &pod.metadata.annotations);
        insert(event, &fields.pod_node_name, pod.spec.node_name.as_deref());
        insert(event, &fields.pod_ip, pod.status.pod_ip.as_deref());
        insert(event, &fields.pod_ips, (!ips.is_empty()).then_some(Value::Array(ips)));
        insert(
            event,
            &fields.container_image,
            spec.and_then(|spec| spec.image.as_deref()),
        );
        insert(
            event,
            &fields.container_id,
            status.and_then(|status| status.id.as_deref()),
        );
        insert(
            event,
            &fields.container_image_id,
            status.and_then(|status| status.image_id.as_deref()),
        );
        value
    }

    fn discard(&mut self, error_type: &str, describe: impl FnOnce() -> String) {
        self.cx.telemetry.discarded(1, Intent::Unintended);
        self.report_error(error_type, describe);
    }

    fn report_error(&mut self, error_type: &str, describe: impl FnOnce() -> String) {
        self.cx.telemetry.error(error_type, "processing");
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            self.cx.log.emit(Severity::Warn, describe(), Vec::new());
        }
    }

    /// Builds the event of a whole message. Returns `None` if it is dropped for its size.
    fn event(&mut self, path: &Path, common_fields: &Value, mut record: Record) -> Option<LogEvent> {
        let limit = self
            .config
            .max_merged_line_bytes
            .filter(|_| self.config.auto_partial_merge);
        if let Some(limit) = limit.filter(|limit| record.message.len() > *limit) {
            if self.config.max_merged_line_action == OversizedAction::Drop {
                let file = path.display();
                self.discard("condition_failed", || {
                    format!("a message longer than max_merged_line_bytes ({limit}) was dropped from {file}")
                });
                return None;
            }
            self.cx.telemetry.truncated(1);
            let suffix = if limit < TRUNCATED_SUFFIX.len() {
                &[]
            } else {
                TRUNCATED_SUFFIX
            };
            record.message = [&record.message[..limit - suffix.len()], suffix].concat().into();
        }
        let (mut event, schema) = (common_fields.clone(), &self.cx.globals.log_schema);
        event.insert(&schema.message_key, record.message);
        if let Some(path) = &schema.timestamp_key {
            event.insert(path, record.timestamp);
        }
        if let Value::Object(fields) = &mut event {
            fields.insert("stream".into(), Bytes::from_static(record.stream.as_bytes()).into());
            fields.extend(record.is_partial.then(|| ("_partial".into(), true.into())));
        }
        Some(LogEvent::new(event))
    }

    /// Adds a record to its stream's unfinished message, and returns the message if that ends it.
    fn merge(
        &self,
        state: &mut MergeState,
        path: &Path,
        record: Record,
        finalizers: &mut Finalizers,
    ) -> Option<Record> {
        let position = state
            .messages
            .iter()
            .position(|message| message.first.stream == record.stream);
        let (text, is_partial) = (record.message.clone(), record.is_partial);
        let mut message = match position {
            Some(index) => state.messages.remove(index),
            None if !is_partial || !self.config.auto_partial_merge => return Some(record),
            None => PartialMessage {
                first: Record {
                    message: Bytes::new(),
                    ..record
                },
                text: Vec::new(),
                path: path.to_owned(),
                since: Instant::now(),
                finalizers: Finalizers::none(),
            },
        };
        let limit = self.config.max_merged_line_bytes;
        if limit.is_none_or(|limit| message.text.len() <= limit) {
            message.text.extend_from_slice(&text);
        }
        if is_partial && (limit.is_some() || message.text.len() < MAX_MERGED_BYTES) {
            message.finalizers.merge(finalizers.clone());
            state.messages.push(message);
            return None;
        }
        finalizers.merge(message.finalizers);
        Some(Record {
            message: message.text.into(),
            is_partial,
            ..message.first
        })
    }

    /// Returns a batch for each unfinished message.
    fn flush(&mut self, messages: Vec<PartialMessage>) -> Vec<LogBatch> {
        let batch = |PartialMessage {
                         first,
                         text,
                         path,
                         finalizers,
                         ..
                     }| {
            let event = self.event(
                &path,
                &self.common_fields(&path),
                Record {
                    message: text.into(),
                    ..first
                },
            );
            LogBatch {
                finalizers,
                ..LogBatch::events(Vec::from_iter(event))
            }
        };
        messages.into_iter().map(batch).collect()
    }
}

impl Extension for PodLogDecoder {
    fn selects(&self, path: &Path) -> bool {
        let options = MatchOptions {
            require_literal_separator: true,
            ..MatchOptions::new()
        };
        let matches = |globs: &[Pattern]| globs.iter().any(|glob| glob.matches_path_with(path, options));
        directories(path).is_some_and(|(pod_dir, container)| self.cache.lock().selects(pod_dir, container))
            && matches(&self.include)
            && !matches(&self.exclude)
    }

    fn is_partial(&self, line: &[u8]) -> bool {
        format::parse(&Bytes::copy_from_slice(line)).is_some_and(|record| record.is_partial)
    }

    fn decode(&mut self, path: &Path, file_id: (u64, u64), lines: &Lines, mut finalizers: Finalizers) -> LogBatch {
        // The kubelet renames `0.log` to `0.log.TIMESTAMP`, possibly in the middle of a message.
        let id = match path.file_prefix().filter(|_| self.config.oldest_first) {
            Some(restart_count) => LogId::Rotations(path.with_file_name(restart_count)),
            None => LogId::File(file_id),
        };
        let mut state = self.merges.remove(&id).unwrap_or_default();
        let (common_fields, mut events) = (self.common_fields(path), Vec::new());
        for line in &lines.lines {
            let text = lines.block.slice(line.start as usize..line.end as usize);
            // A cut between characters can leave three bytes fewer than the limit.
            let may_be_truncated = text.len() + 3 >= self.config.max_line_bytes;
            let record = match format::parse(&text) {
                None if may_be_truncated => format::parse_truncated(&text),
                record => record,
            };
            let record = record.unwrap_or_else(|| {
                self.report_error("parser_failed", || {
                    format!(
                        "kept the line at byte {} of {} as text: expected the CRI or Docker JSON format",
                        line.offset,
                        path.display()
                    )
                });
                format::from_text(text)
            });
            let message = self.merge(&mut state, path, record, &mut finalizers);
            events.extend(message.and_then(|message| self.event(path, &common_fields, message)));
        }
        if !state.messages.is_empty() {
            state.has_sent |= !events.is_empty();
            self.merges.insert(id, state);
        }
        LogBatch {
            finalizers,
            ..LogBatch::events(events)
        }
    }

    fn expire(&mut self) -> Vec<LogBatch> {
        let mut expired = Vec::new();
        self.merges.retain(|_, state| {
            let count = expired.len();
            expired.extend(
                state
                    .messages
                    .extract_if(.., |message| message.since.elapsed() >= MERGE_TIMEOUT),
            );
            state.has_sent |= expired.len() > count;
            !state.messages.is_empty()
        });
        self.flush(expired)
    }

    fn finish(&mut self) -> Vec<LogBatch> {
        let mut unfinished = Vec::new();
        for (_, state) in self.merges.drain() {
            if state.has_sent {
                unfinished.extend(state.messages);
            } else {
                // The next start reads these lines again, which repeats nothing and keeps the message whole.
                state
                    .messages
                    .iter()
                    .for_each(|message| message.finalizers.report(Delivery::Errored));
            }
        }
        self.flush(unfinished)
    }
}
