//! Pipes carry one pane's records, through a filter and a bounded queue, to another pane, a file or a command. They
//! also carry a store's keys to a proxy's endpoints. Each delivery resolves the target by name, so a pipe survives the
//! reopening of a pane. The queue is in memory: when it is full, the oldest record is dropped and counted.
//!
//! | setting | meaning |
//! | --- | --- |
//! | `from` | a pane, or the channel of a pipeline's sink `pane` |
//! | `to` | a pane, `file:PATH` (JSON lines if it ends with `.jsonl`), or `exec:COMMAND` |
//! | `filter` | which records pass |
//! | `key`, `value` | what is written, with `{field}` for a field of the record, `{json}` for all of it |
//! | `prefix`, `cluster` | the keys whose values are endpoints, and the proxy's cluster that gets them |

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::inlet::InletKind;
use qd_core::{Fields as _, Filter, Overflow, Receiver, Record, TimeContext};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::task::AbortHandle;

use crate::engines::has_inlet;
use crate::{Bus, QUEUE_CAPACITY, RuleError, Settings, filter, invalid};

/// The delay between delivery attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_ATTEMPTS: usize = 20;
/// Maximum records per write.
const MAX_BATCH_RECORDS: usize = 512;

/// A pipe's delivery statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    /// Records accepted by the target. For service discovery, the number of endpoint changes.
    pub delivered: u64,
    /// Records rejected by the filter.
    pub filtered: u64,
    /// Records lost to a full queue, a missing field, or a target that failed for ten seconds.
    pub dropped: u64,
    /// Records in the queue.
    pub queued: usize,
    /// The last delivery error. A successful delivery clears it.
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum PipeTarget {
    Pane(String),
    File(PathBuf),
    Command(String),
}

/// The validated settings of a pipe.
#[derive(Debug, Clone)]
pub struct Plan {
    settings: Settings,
    from: String,
    to: PipeTarget,
    filter: Filter,
    cwd: PathBuf,
}

impl Plan {
    /// Validates settings. Files are relative to `cwd`, and commands run there.
    /// Fails if a setting is invalid or missing, or the pipe would form a cycle with `others`.
    pub fn new(settings: &Settings, cwd: &Path, now: &TimeContext, others: &[Pipe]) -> Result<Self, RuleError> {
        let need = |name| {
            settings
                .get(name)
                .filter(|v| !v.is_empty())
                .ok_or_else(|| invalid(name, "required for a pipe"))
        };
        let (from, to) = (need("from")?, need("to")?);
        let end = match to.split_once(':') {
            Some(("file" | "exec", "")) => return Err(invalid("to", "expected file:PATH or exec:COMMAND")),
            Some(("file", path)) => PipeTarget::File(cwd.join(path)),
            Some(("exec", line)) => PipeTarget::Command(line.to_owned()),
            _ => PipeTarget::Pane(to.clone()),
        };
        let unused: &[&'static str] = match (&end, settings.contains_key("prefix")) {
            (PipeTarget::Pane(_), true) => &["filter", "key", "value"],
            (PipeTarget::Pane(_), false) => &["cluster"],
            _ => &["key", "prefix", "cluster"],
        };
        if let Some(name) = unused.iter().find(|name| settings.contains_key(**name)) {
            return Err(invalid(name, "unsupported for this kind of pipe"));
        }
        let can_discover = has_inlet(InletKind::Keys) && has_inlet(InletKind::Endpoints);
        if settings.contains_key("prefix") && !can_discover {
            return Err(invalid(
                "prefix",
                "endpoint discovery needs a build with the `kv` and `proxy` features",
            ));
        }
        let plan = Self {
            settings: settings.clone(),
            from: from.clone(),
            to: end,
            filter: filter(settings, "filter", now)?,
            cwd: cwd.to_owned(),
        };
        let mut reached: Vec<&str> = plan.feeds().into_iter().collect();
        while let Some(pane) = reached.pop() {
            if pane == from {
                return Err(invalid("to", format!("the pipe would create a cycle back to {from}")));
            }
            reached.extend(
                others
                    .iter()
                    .filter(|p| p.plan.from == pane)
                    .filter_map(|p| p.plan.feeds()),
            );
        }
        Ok(plan)
    }

    /// Returns the pane that receives the records, for cycle detection.
    fn feeds(&self) -> Option<&str> {
        match &self.to {
            PipeTarget::Pane(name) if !self.settings.contains_key("prefix") => Some(name),
            _ => None,
        }
    }

    fn template<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        self.settings.get(name).map_or(default, String::as_str)
    }
}

/// A running pipe. Dropping it stops it.
pub struct Pipe {
    plan: Plan,
    counters: Arc<Mutex<Counters>>,
    queue: Option<Arc<Mutex<Receiver<Record>>>>,
    task: AbortHandle,
}

impl Pipe {
    /// Starts the pipe. It receives every record published after this returns.
    #[must_use]
    pub fn start(plan: Plan, bus: &Arc<Bus>, runtime: &tokio::runtime::Handle) -> Self {
        let counters = Arc::<Mutex<Counters>>::default();
        let (bus, counted) = (Arc::clone(bus), Arc::clone(&counters));
        if let (PipeTarget::Pane(proxy), Some(prefix)) = (&plan.to, plan.settings.get("prefix")) {
            let discovery = crate::discovery::Discovery {
                bus,
                counters: counted,
                store: plan.from.clone(),
                prefix: prefix.clone().into_bytes(),
                proxy: proxy.clone(),
                cluster: plan.settings.get("cluster").cloned(),
            };
            return Self {
                plan,
                counters,
                queue: None,
                task: runtime.spawn(discovery.run()).abort_handle(),
            };
        }
        let queue = Arc::new(Mutex::new(
            (bus.channels)(&plan.from).subscribe(QUEUE_CAPACITY, Overflow::DropOldest),
        ));
        let pipe_task = PipeTask {
            plan: plan.clone(),
            bus,
            counters: counted,
            stream: None,
        };
        let task = runtime.spawn(pipe_task.run(Arc::clone(&queue))).abort_handle();
        Self {
            plan,
            counters,
            queue: Some(queue),
            task,
        }
    }

    /// Returns the settings as declared.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.plan.settings
    }

    /// Returns current statistics, even while the target is blocked.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let mut counters = self.counters.lock().clone();
        if let Some(queue) = &self.queue {
            let queue = queue.lock();
            counters.dropped += queue.counters().dropped;
            counters.queued += queue.len();
        }
        counters
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Expands each `{field}` in a template. Other braces are kept, so that a template can be JSON.
fn fill(template: &str, record: &Record) -> Result<String, String> {
    let mut parts = template.split('{');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._-@".contains(c));
        out += &match part.split_once('}').filter(|(name, _)| is_name(name)) {
            Some(("json", rest)) => format!("{}{rest}", qd_recorder::export::json(record)),
            Some((name, rest)) => format!(
                "{}{rest}",
                record
                    .field(name)
                    .ok_or_else(|| format!("field `{name}` not found in a record"))?
            ),
            None => format!("{{{part}"),
        };
    }
    Ok(out)
}

struct PipeTask {
    plan: Plan,
    bus: Arc<Bus>,
    counters: Arc<Mutex<Counters>>,
    stream: Option<Box<dyn AsyncWrite + Send + Sync + Unpin>>,
}

impl PipeTask {
    async fn run(mut self, queue: Arc<Mutex<Receiver<Record>>>) {
        let ready = Arc::new(tokio::sync::Notify::new());
        let notify = Arc::clone(&ready);
        let _guard = queue.lock().on_ready(Arc::new(move || notify.notify_one()));
        let mut batch = Vec::new();
        loop {
            let taken = queue.lock().drain(&mut batch, MAX_BATCH_RECORDS);
            if taken == 0 {
                ready.notified().await;
                continue;
            }
            batch.retain(|record| self.plan.filter.matches(record));
            self.counters.lock().filtered += (taken - batch.len()) as u64;
            // A template error is permanent, so it is not retried.
            batch.retain(|record| {
                let filled = ["key", "value"]
                    .iter()
                    .try_for_each(|name| fill(self.plan.template(name, ""), record).map(drop));
                filled.map_err(|why| self.count_result(1, Err(why))).is_ok()
            });
            self.counters.lock().queued = batch.len();
            let at_once = if self.plan.feeds().is_some() {
                1
            } else {
                MAX_BATCH_RECORDS
            };
            for records in batch.chunks(at_once) {
                let done = self.deliver_with_retries(records).await;
                self.count_result(records.len(), done);
            }
            batch.clear();
            tokio::task::yield_now().await;
        }
    }

    fn count_result(&self, count: usize, done: Result<(), String>) {
        let mut counters = self.counters.lock();
        counters.queued = counters.queued.saturating_sub(count);
        match done {
            Ok(()) => counters.delivered += count as u64,
            Err(_) => counters.dropped += count as u64,
        }
        counters.trouble = done.err();
    }

    async fn deliver_with_retries(&mut self, records: &[Record]) -> Result<(), String> {
        for _ in 1..MAX_ATTEMPTS {
            let Err(why) = self.deliver(records).await else {
                return Ok(());
            };
            self.counters.lock().trouble = Some(why);
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.deliver(records).await
    }

    async fn deliver(&mut self, records: &[Record]) -> Result<(), String> {
        let default = match &self.plan.to {
            PipeTarget::Pane(name) => {
                for record in records {
                    self.deliver_to_pane(name, record).await?;
                }
                return Ok(());
            }
            PipeTarget::File(path) if path.extension().is_some_and(|e| e == "jsonl") => "{json}",
            PipeTarget::File(_) | PipeTarget::Command(_) => "{body}",
        };
        let line = |record| fill(self.plan.template("value", default), record).map(|line| line + "\n");
        let text = records.iter().map(line).collect::<Result<String, _>>()?;
        self.write(&text)
            .await
            .map_err(|e| format!("{}: {e}", self.plan.template("to", "")))
    }

    /// Writes to the file or command, reopening or restarting it after a failure.
    async fn write(&mut self, text: &str) -> std::io::Result<()> {
        let mut is_regular_file = false;
        let mut stream = match (self.stream.take(), &self.plan.to) {
            (Some(stream), _) => stream,
            (None, PipeTarget::File(path)) => {
                let mut options = tokio::fs::File::options();
                let file = options.append(true).create(true).mode(0o600).open(path).await?;
                is_regular_file = file.metadata().await?.is_file();
                Box::new(file)
            }
            (None, PipeTarget::Command(line)) => {
                let mut command = tokio::process::Command::new("/bin/sh");
                command.args(["-c", line]).current_dir(&self.plan.cwd);
                let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
                let stdin = child.stdin.take().ok_or(std::io::ErrorKind::BrokenPipe)?;
                let counters = Arc::clone(&self.counters);
                tokio::spawn(async move {
                    if let Some(status) = child.wait().await.ok().filter(|status| !status.success()) {
                        counters.lock().trouble = Some(format!("the command failed: {status}"));
                    }
                });
                Box::new(stdin)
            }
            (None, PipeTarget::Pane(_)) => return Err(std::io::ErrorKind::Unsupported.into()),
        };
        stream.write_all(text.as_bytes()).await?;
        stream.flush().await?;
        // A regular file is opened for each write, because it may have been rotated.
        self.stream = (!is_regular_file).then_some(stream);
        Ok(())
    }

    async fn deliver_to_pane(&self, pane: &str, record: &Record) -> Result<(), String> {
        self.bus.await_inlet(pane).await;
        let inlet = self.bus.find_inlet(pane);
        let inlet = inlet.ok_or_else(|| format!("pipeline or store `{pane}` not found"))?;
        match inlet.kind() {
            InletKind::Records => {
                let channel = (self.bus.channels)(&format!("{pane}.in"));
                if !channel.is_read() {
                    return Err(format!("the pipeline has no source {{type: pane, channel: {pane}.in}}"));
                }
                channel.offer(record.clone());
                Ok(())
            }
            InletKind::Keys => {
                let key = fill(self.plan.template("key", "{source}/{time}"), record)?;
                let value = fill(self.plan.template("value", "{body}"), record)?;
                inlet.put(key.into(), value.into()).await.map_err(|e| e.to_string())
            }
            InletKind::Endpoints => {
                Err("a proxy accepts only endpoints; pipe a store to it with a `prefix`".to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_core::{Hub, RealClock, Severity, Timestamp};

    use super::*;

    fn plan(words: &str, others: &[Pipe]) -> Result<Plan, RuleError> {
        let fields = qd_core::Schema::records;
        let engines = [InletKind::Keys, InletKind::Endpoints].map(|inlet| crate::EngineDescription { fields, inlet });
        crate::register_engines(engines);
        let pairs = words
            .split(' ')
            .filter_map(|w| w.split_once('='))
            .map(|(k, v)| (k.to_owned(), v.to_owned()));
        Plan::new(
            &pairs.collect(),
            Path::new("/"),
            &TimeContext::utc(Timestamp(0)),
            others,
        )
    }

    fn bus() -> Arc<Bus> {
        let channels = Mutex::new(std::collections::BTreeMap::<String, Hub<Record>>::new());
        let channel = move |name: &str| channels.lock().entry(name.to_owned()).or_default().clone();
        Bus::new(Arc::new(RealClock::new()), Box::new(channel), Arc::new(|| {}))
    }

    #[tokio::test(start_paused = true)]
    async fn every_record_is_accounted_for_while_the_other_end_is_away_and_when_it_is_back() {
        let bus = bus();
        let pipe = Pipe::start(
            plan("from=a to=p filter=n:>=1000", &[]).unwrap(),
            &bus,
            &tokio::runtime::Handle::current(),
        );
        let outlet = bus.outlet("a");
        outlet.publish((0..QUEUE_CAPACITY as u64 + 700).map(|n| outlet.record(Severity::Info).field("n", n).finish()));
        tokio::time::sleep(RETRY_DELAY * 2).await;
        let away = pipe.counters();
        assert_eq!(
            (away.dropped, away.filtered, away.queued, away.delivered),
            (700, 300, QUEUE_CAPACITY - 300, 0)
        );
        assert!(away.trouble.unwrap().contains("pipeline or store `p` not found"));

        let got = (bus.channels)("p.in").subscribe(QUEUE_CAPACITY, Overflow::DropNewest);
        bus.register_inlet("p", Arc::new(qd_core::inlet::ChannelInlet));
        tokio::time::sleep(RETRY_DELAY * 2).await;
        let back = pipe.counters();
        assert_eq!(
            (back.delivered, back.queued, back.trouble),
            (QUEUE_CAPACITY as u64 - 300, 0, None)
        );
        assert_eq!(got.len(), QUEUE_CAPACITY - 300);
    }

    #[tokio::test]
    async fn a_circle_of_records_is_refused_and_one_through_endpoints_is_not() {
        let first = [Pipe::start(
            plan("from=a to=b", &[]).unwrap(),
            &bus(),
            &tokio::runtime::Handle::current(),
        )];
        assert!(plan("from=b to=a", &first).unwrap_err().why.contains("cycle"));
        assert!(plan("from=c to=c", &first).is_err());
        assert!(plan("from=b to=a prefix=x/", &first).is_ok());
    }

    #[test]
    fn templates_take_fields_and_leave_other_braces() {
        let record = bus().outlet("a").record(Severity::Info).field("n", 7).finish();
        assert_eq!(fill(r#"{source}/{"n":{n}}{"#, &record).unwrap(), r#"a/{"n":7}{"#);
        assert!(fill("{nix}", &record).unwrap_err().contains("`nix`"));
    }
}
