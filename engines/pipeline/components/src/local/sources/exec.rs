//! The `exec` source: reads a program's output.
//!
//! The program runs in its own process group. When the source stops, the group gets SIGTERM, then SIGKILL after
//! [`KILL_TIMEOUT`].

use std::{collections::BTreeMap, path::PathBuf, process::Stdio, sync::Arc, time::Duration};

use qd_core::Severity;
use qd_os::process::{signal_group, to_pid};
use qd_pipeline_codecs::{DecodingConfig, FramingConfig};
use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, Entry, Origin, OutputPort, PipelineClosed, Shutdown, Source,
    SourceConfig, SourceOut, Value,
};
use rustix::process::Signal;
use serde::Deserialize;
use tokio::process::{Child, Command};
use vrl::path::OwnedValuePath;

use super::{
    keys::{hostname, legacy_namespace},
    stream::{Codec, SourceReporter, StopReason, origin, pump},
};

/// The time between SIGTERM and SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mode {
    Scheduled,
    Streaming,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Scheduled {
    #[serde(default = "interval")]
    exec_interval_secs: u64,
}

fn interval() -> u64 {
    60
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Streaming {
    #[serde(default = "yes")]
    respawn_on_exit: bool,
    #[serde(default = "respawn_interval")]
    respawn_interval_secs: u64,
}

fn yes() -> bool {
    true
}

fn respawn_interval() -> u64 {
    5
}

fn buffer_size() -> usize {
    1_000_000
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    mode: Mode,
    scheduled: Option<Scheduled>,
    streaming: Option<Streaming>,
    command: Vec<String>,
    environment: Option<BTreeMap<String, String>>,
    #[serde(default)]
    clear_environment: bool,
    working_directory: Option<PathBuf>,
    #[serde(default = "yes")]
    include_stderr: bool,
    #[serde(default = "buffer_size")]
    maximum_buffer_size_bytes: usize,
    framing: Option<FramingConfig>,
    #[serde(default)]
    decoding: DecodingConfig,
    #[serde(default)]
    log_namespace: Option<bool>,
}

/// Returns the catalog entry.
pub fn entry() -> Entry<dyn SourceConfig> {
    Entry::source::<Config>(
        "exec",
        "Runs a program, on a schedule or continuously, and reads its output",
    )
}

impl SourceConfig for Config {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort {
            name: None,
            kinds: self.decoding.kinds(),
        }]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            legacy_namespace(self.log_namespace)?;
            if self.command.is_empty() {
                return Err(BuildError::at("command", "`command` must name a program"));
            }
            if self.maximum_buffer_size_bytes == 0 {
                return Err(BuildError::at(
                    "maximum_buffer_size_bytes",
                    "the buffer size must be greater than 0",
                ));
            }
            let limit = self.maximum_buffer_size_bytes;
            Ok(Box::new(Exec {
                codec: Codec::stream(&cx, self.framing.as_ref(), &self.decoding, Some(limit))?,
                received: SourceReporter::new(&cx, "none"),
                config: self.clone(),
                cx,
            }) as Box<dyn Source>)
        })
    }
}

struct Exec {
    config: Config,
    cx: Context,
    codec: Codec,
    received: SourceReporter,
}

impl Source for Exec {
    fn run(self: Box<Self>, out: SourceOut, mut shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            match self.config.mode {
                Mode::Scheduled => {
                    let every = self
                        .config
                        .scheduled
                        .as_ref()
                        .map_or_else(interval, |s| s.exec_interval_secs);
                    let every = Duration::from_secs(every.max(1));
                    let mut timer = tokio::time::interval(every);
                    loop {
                        tokio::select! {
                            _ = timer.tick() => {}
                            () = shutdown.wait() => break,
                        }
                        if self.once(&out, &mut shutdown, Some(every)).await.is_err() {
                            break;
                        }
                    }
                }
                Mode::Streaming => {
                    let streaming = self.config.streaming.clone().unwrap_or(Streaming {
                        respawn_on_exit: true,
                        respawn_interval_secs: respawn_interval(),
                    });
                    loop {
                        if self.once(&out, &mut shutdown, None).await.is_err() || !streaming.respawn_on_exit {
                            break;
                        }
                        tokio::select! {
                            () = tokio::time::sleep(Duration::from_secs(streaming.respawn_interval_secs)) => {}
                            () = shutdown.wait() => break,
                        }
                    }
                }
            }
            Ok(())
        })
    }
}

impl Exec {
    fn line(&self) -> String {
        self.config.command.join(" ")
    }

    fn spawn(&self) -> std::io::Result<Child> {
        let c = &self.config;
        let mut words = c.command.iter();
        let mut command = Command::new(words.next().map_or("", String::as_str));
        command.args(words);
        if c.clear_environment {
            command.env_clear();
        }
        command.envs(c.environment.iter().flatten());
        if let Some(dir) = &c.working_directory {
            command.current_dir(dir);
        }
        command
            .process_group(0)
            .kill_on_drop(true)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(if c.include_stderr {
                Stdio::piped()
            } else {
                Stdio::null()
            })
            .spawn()
    }

    fn origin(&self, stream: &str, pid: Option<u32>) -> Arc<Origin> {
        let field = OwnedValuePath::single_field;
        let mut fields = vec![(field("stream"), Value::from(stream))];
        fields.extend(pid.map(|p| (field("pid"), Value::from(i64::from(p)))));
        fields.extend(self.cx.globals.log_schema.host_key.clone().zip(hostname(&self.cx)));
        let command = self.config.command.iter().map(|w| Value::from(w.as_str())).collect();
        fields.push((field("command"), Value::Array(command)));
        origin(&self.cx, "exec", fields)
    }

    /// Runs the program once, with an optional timeout.
    async fn once(
        &self,
        out: &SourceOut,
        shutdown: &mut Shutdown,
        limit: Option<Duration>,
    ) -> Result<(), PipelineClosed> {
        if shutdown.is_set() {
            return Ok(());
        }
        let begin = tokio::time::Instant::now();
        let mut child = match qd_pipeline_model::blocking(|| self.spawn()) {
            Ok(child) => child,
            Err(e) => {
                let text = format!("cannot run `{}`: {e}", self.line());
                self.received.error("command_failed", text);
                return Ok(());
            }
        };
        let pid = child.id();
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let (mut stop1, mut stop2) = (shutdown.clone(), shutdown.clone());
        let read_out = async {
            match stdout {
                Some(s) => {
                    let (d, o) = (self.codec.decoder(), self.origin("stdout", pid));
                    pump(s, d, &o, &self.received, out, &mut stop1, limit, |_| {}).await
                }
                None => Ok(StopReason::End),
            }
        };
        let read_err = async {
            match stderr {
                Some(s) => {
                    let (d, o) = (self.codec.decoder(), self.origin("stderr", pid));
                    pump(s, d, &o, &self.received, out, &mut stop2, limit, |_| {}).await
                }
                None => Ok(StopReason::End),
            }
        };
        let (a, b) = tokio::join!(read_out, read_err);
        let over = (a, b);
        if over == (Ok(StopReason::End), Ok(StopReason::End)) {
            // Both pipes are closed: the program has ended, or is about to.
            let rest = limit.map_or(KILL_TIMEOUT, |m| m.saturating_sub(begin.elapsed()));
            let _late = tokio::time::timeout(rest, child.wait()).await;
        }
        if let (Ok(StopReason::Time), _) | (_, Ok(StopReason::Time)) = over {
            let text = format!(
                "`{}` timed out: still running at its next scheduled run, so it was stopped",
                self.line()
            );
            self.received.error("timed_out", text);
        }
        self.end(&mut child, pid).await;
        let status = child.try_wait().ok().flatten();
        let code = status.and_then(|s| s.code());
        let t = self.received.telemetry();
        t.counter("command_executed_total").add(1);
        t.histogram("command_execution_duration_seconds")
            .record(begin.elapsed());
        let severity = if code == Some(0) {
            Severity::Debug
        } else {
            Severity::Info
        };
        let text = match status {
            Some(s) => format!("`{}` exited: {s}", self.line()),
            None => format!("exit status of `{}` is unknown", self.line()),
        };
        self.received.say(severity, text);
        a.and(b).map(|_| ())
    }

    /// Terminates the process group if the program is still running.
    async fn end(&self, child: &mut Child, pid: Option<u32>) {
        let Some(group) = pid.and_then(to_pid) else { return };
        if matches!(child.try_wait(), Ok(Some(_))) {
            return;
        }
        signal_group(group, Signal::TERM);
        if tokio::time::timeout(KILL_TIMEOUT, child.wait()).await.is_err() {
            signal_group(group, Signal::KILL);
            let _waited = child.wait().await;
        }
    }
}
