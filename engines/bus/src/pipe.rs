//! Pipes: the records of one pane, through a filter and a bounded queue, into another pane, a file or a command; or the keys of
//! a store into a proxy's endpoints. Ends are found by name at each delivery, so a pipe outlives a pane that is opened anew.
//! The queue is memory: when it is full the oldest record is dropped and counted, and a killed process loses what waits.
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
use qd_core::{Fields as _, Filter, Now, Overflow, Receiver, Record};
#[cfg(feature = "kv")]
use qd_kv_view::{Answer, Cluster, Command, Expect, Keyspace};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::task::AbortHandle;

use crate::{Bus, Inlet, QUEUE, RuleError, Settings, filter, wrong};

/// The pause before a delivery that failed is tried again, and how often it is tried.
const RETRY: Duration = Duration::from_millis(500);
const TRIES: usize = 20;
/// Records that are written at once.
const BATCH: usize = 512;

/// What became of the records that were offered to a pipe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    /// Taken by the other end; of a pipe of endpoints, how often they changed.
    pub delivered: u64,
    /// Left out by the filter.
    pub filtered: u64,
    /// Lost: the queue was full, a field was missing, or the other end did not take them for ten seconds.
    pub dropped: u64,
    /// In the queue now.
    pub queued: usize,
    /// Why the last delivery failed, until one succeeds.
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum End {
    Pane(String),
    File(PathBuf),
    Command(String),
}

/// A pipe as it was declared, checked.
#[derive(Debug, Clone)]
pub struct Plan {
    settings: Settings,
    from: String,
    to: End,
    filter: Filter,
    cwd: PathBuf,
}

impl Plan {
    /// Checks settings. Files are relative to `cwd`, and commands run there.
    ///
    /// # Errors
    /// The first setting that is wrong or missing, or that the pipe would close a circle with `others`.
    pub fn new(settings: &Settings, cwd: &Path, now: &Now, others: &[Pipe]) -> Result<Self, RuleError> {
        let need = |name| {
            settings
                .get(name)
                .filter(|v| !v.is_empty())
                .ok_or_else(|| wrong(name, "a pipe needs it"))
        };
        let (from, to) = (need("from")?, need("to")?);
        let end = match to.split_once(':') {
            Some(("file" | "exec", "")) => return Err(wrong("to", "write file:PATH or exec:COMMAND")),
            Some(("file", path)) => End::File(cwd.join(path)),
            Some(("exec", line)) => End::Command(line.to_owned()),
            _ => End::Pane(to.clone()),
        };
        let unused: &[&'static str] = match (&end, settings.contains_key("prefix")) {
            (End::Pane(_), true) => &["filter", "key", "value"],
            (End::Pane(_), false) => &["cluster"],
            _ => &["key", "prefix", "cluster"],
        };
        if let Some(name) = unused.iter().find(|name| settings.contains_key(**name)) {
            return Err(wrong(name, "it means nothing for a pipe of this kind"));
        }
        if settings.contains_key("prefix") && !cfg!(all(feature = "kv", feature = "proxy")) {
            return Err(wrong(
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
                return Err(wrong(
                    "to",
                    format!("records would go round in a circle back to {from}"),
                ));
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

    /// The pane that gets its records, and may make others of them.
    fn feeds(&self) -> Option<&str> {
        match &self.to {
            End::Pane(name) if !self.settings.contains_key("prefix") => Some(name),
            _ => None,
        }
    }

    fn template<'a>(&'a self, name: &str, usual: &'a str) -> &'a str {
        self.settings.get(name).map_or(usual, String::as_str)
    }
}

/// A pipe that runs, until it is dropped.
pub struct Pipe {
    plan: Plan,
    counters: Arc<Mutex<Counters>>,
    queue: Option<Arc<Mutex<Receiver<Record>>>>,
    task: AbortHandle,
}

impl Pipe {
    /// Starts it; it has every record that is published after this returns.
    #[must_use]
    pub fn start(plan: Plan, bus: &Arc<Bus>, runtime: &tokio::runtime::Handle) -> Self {
        let counters = Arc::<Mutex<Counters>>::default();
        let (bus, counted) = (Arc::clone(bus), Arc::clone(&counters));
        #[cfg(all(feature = "kv", feature = "proxy"))]
        if let (End::Pane(proxy), Some(prefix)) = (&plan.to, plan.settings.get("prefix")) {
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
            (bus.channels)(&plan.from).subscribe(QUEUE, Overflow::DropOldest),
        ));
        let carrier = Carrier {
            plan: plan.clone(),
            bus,
            counters: counted,
            stream: None,
        };
        let task = runtime.spawn(carrier.run(Arc::clone(&queue))).abort_handle();
        Self {
            plan,
            counters,
            queue: Some(queue),
            task,
        }
    }

    /// As it was declared.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.plan.settings
    }

    /// Its counts, also while the other end stands still.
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

/// A template with each `{field}` filled in; braces around anything but a name stay, so that JSON can be written.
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
                    .ok_or_else(|| format!("a record has no field `{name}`"))?
            ),
            None => format!("{{{part}"),
        };
    }
    Ok(out)
}

/// Asks a store, and gives whatever went wrong as a sentence.
#[cfg(feature = "kv")]
pub(crate) async fn ask(store: &dyn Cluster, command: Command) -> Result<Answer, String> {
    let pending = store.ask(command).map_err(|e| e.to_string())?;
    pending.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

/// The task of a pipe of records.
struct Carrier {
    plan: Plan,
    bus: Arc<Bus>,
    counters: Arc<Mutex<Counters>>,
    stream: Option<Box<dyn AsyncWrite + Send + Sync + Unpin>>,
}

impl Carrier {
    async fn run(mut self, queue: Arc<Mutex<Receiver<Record>>>) {
        let ready = Arc::new(tokio::sync::Notify::new());
        let notify = Arc::clone(&ready);
        let _guard = queue.lock().on_ready(Arc::new(move || notify.notify_one()));
        let mut batch = Vec::new();
        loop {
            let taken = queue.lock().drain(&mut batch, BATCH);
            if taken == 0 {
                ready.notified().await;
                continue;
            }
            batch.retain(|record| self.plan.filter.matches(record));
            self.counters.lock().filtered += (taken - batch.len()) as u64;
            // What cannot be written at all is not tried again.
            batch.retain(|record| {
                let filled = ["key", "value"]
                    .iter()
                    .try_for_each(|name| fill(self.plan.template(name, ""), record).map(drop));
                filled.map_err(|why| self.settle(1, Err(why))).is_ok()
            });
            self.counters.lock().queued = batch.len();
            let at_once = if self.plan.feeds().is_some() { 1 } else { BATCH };
            for records in batch.chunks(at_once) {
                let done = self.insist(records).await;
                self.settle(records.len(), done);
            }
            batch.clear();
            tokio::task::yield_now().await;
        }
    }

    fn settle(&self, count: usize, done: Result<(), String>) {
        let mut counters = self.counters.lock();
        counters.queued = counters.queued.saturating_sub(count);
        match done {
            Ok(()) => counters.delivered += count as u64,
            Err(_) => counters.dropped += count as u64,
        }
        counters.trouble = done.err();
    }

    async fn insist(&mut self, records: &[Record]) -> Result<(), String> {
        for _ in 1..TRIES {
            let Err(why) = self.deliver(records).await else {
                return Ok(());
            };
            self.counters.lock().trouble = Some(why);
            tokio::time::sleep(RETRY).await;
        }
        self.deliver(records).await
    }

    async fn deliver(&mut self, records: &[Record]) -> Result<(), String> {
        let usual = match &self.plan.to {
            End::Pane(name) => {
                for record in records {
                    self.give(name, record).await?;
                }
                return Ok(());
            }
            End::File(path) if path.extension().is_some_and(|e| e == "jsonl") => "{json}",
            End::File(_) | End::Command(_) => "{body}",
        };
        let line = |record| fill(self.plan.template("value", usual), record).map(|line| line + "\n");
        let text = records.iter().map(line).collect::<Result<String, _>>()?;
        self.write(&text)
            .await
            .map_err(|e| format!("{}: {e}", self.plan.template("to", "")))
    }

    /// Writes to the file or the command, which is opened or started anew after a failure.
    async fn write(&mut self, text: &str) -> std::io::Result<()> {
        let mut stream = match (self.stream.take(), &self.plan.to) {
            (Some(stream), _) => stream,
            (None, End::File(path)) => Box::new(
                tokio::fs::File::options()
                    .append(true)
                    .create(true)
                    .mode(0o600)
                    .open(path)
                    .await?,
            ),
            (None, End::Command(line)) => {
                let mut command = tokio::process::Command::new("/bin/sh");
                command.args(["-c", line]).current_dir(&self.plan.cwd);
                let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
                let stdin = child.stdin.take().ok_or(std::io::ErrorKind::BrokenPipe)?;
                let counters = Arc::clone(&self.counters);
                tokio::spawn(async move {
                    if let Some(status) = child.wait().await.ok().filter(|status| !status.success()) {
                        counters.lock().trouble = Some(format!("the command ended: {status}"));
                    }
                });
                Box::new(stdin)
            }
            (None, End::Pane(_)) => return Err(std::io::ErrorKind::Unsupported.into()),
        };
        stream.write_all(text.as_bytes()).await?;
        stream.flush().await?;
        self.stream = Some(stream);
        Ok(())
    }

    async fn give(&self, pane: &str, record: &Record) -> Result<(), String> {
        match self.bus.inlet(pane) {
            Some(Inlet::Pipeline) => {
                let channel = (self.bus.channels)(&format!("{pane}.in"));
                if !channel.is_read() {
                    return Err(format!("the pipeline has no source {{type: pane, channel: {pane}.in}}"));
                }
                channel.offer(record.clone());
                Ok(())
            }
            #[cfg(feature = "kv")]
            Some(Inlet::Store(store)) => {
                let put = Command::Put {
                    space: Keyspace::Versioned,
                    key: fill(self.plan.template("key", "{source}/{time}"), record)?.into_bytes(),
                    value: fill(self.plan.template("value", "{body}"), record)?.into_bytes(),
                    expect: Expect::Anything,
                };
                ask(&*store, put).await.map(drop)
            }
            #[cfg(feature = "proxy")]
            Some(Inlet::Proxy(_)) => Err("a proxy takes endpoints: pipe a store to it, with a `prefix`".to_owned()),
            None => Err(format!("there is no pipeline or store called {pane}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_core::{Hub, RealClock, Severity, Timestamp};

    use super::*;

    fn plan(words: &str, others: &[Pipe]) -> Result<Plan, RuleError> {
        let pairs = words
            .split(' ')
            .filter_map(|w| w.split_once('='))
            .map(|(k, v)| (k.to_owned(), v.to_owned()));
        Plan::new(&pairs.collect(), Path::new("/"), &Now::utc(Timestamp(0)), others)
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
        outlet.publish((0..QUEUE as u64 + 700).map(|n| outlet.record(Severity::Info).field("n", n).finish()));
        tokio::time::sleep(RETRY * 2).await;
        let away = pipe.counters();
        assert_eq!(
            (away.dropped, away.filtered, away.queued, away.delivered),
            (700, 300, QUEUE - 300, 0)
        );
        assert!(away.trouble.unwrap().contains("no pipeline or store called p"));

        let got = (bus.channels)("p.in").subscribe(QUEUE, Overflow::DropNewest);
        bus.set_inlet("p", Some(Inlet::Pipeline));
        tokio::time::sleep(RETRY * 2).await;
        let back = pipe.counters();
        assert_eq!(
            (back.delivered, back.queued, back.trouble),
            (QUEUE as u64 - 300, 0, None)
        );
        assert_eq!(got.len(), QUEUE - 300);
    }

    #[tokio::test]
    async fn a_circle_of_records_is_refused_and_one_through_endpoints_is_not() {
        let first = [Pipe::start(
            plan("from=a to=b", &[]).unwrap(),
            &bus(),
            &tokio::runtime::Handle::current(),
        )];
        assert!(plan("from=b to=a", &first).unwrap_err().why.contains("circle"));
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
