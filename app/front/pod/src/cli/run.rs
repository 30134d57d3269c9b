//! `qd pod run`: opens the pod pane, or prints the containers' output and exits with the pods' result.

use std::{
    collections::HashSet,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_command::{Cli, Failure, output, pane};
use qd_core::{
    EngineHandle, Handle, Overflow, Policy, RealClock, Receiver, Record, Severity, SourceId, Supervisor, Value,
    supervise::Restart,
};
use qd_pod::{Command, Manifests, Runner, RunnerConfig};
use serde_json::json;
use signal_hook::consts::SIGPIPE;

const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_QUEUE_CAPACITY: usize = 512;

#[derive(Debug, Clone, clap::Args)]
#[command(
    after_help = "In a session this opens the pod pane. Elsewhere it prints the containers' output, and exits with \
    the first failed pod's exit code once all pods have finished. As in Kubernetes, a pod without \
    `restartPolicy: Never` or `OnFailure` never finishes."
)]
pub(crate) struct RunArgs {
    /// YAML or JSON files with Pod, ConfigMap and Secret documents, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Let pods use this machine's network
    #[arg(long)]
    allow_network: bool,
    /// Allow hostPath volumes under this directory; repeatable
    #[arg(long, value_name = "DIR")]
    allow_host_path: Vec<PathBuf>,
    /// Pull images over HTTP without TLS
    #[arg(long)]
    plain_http: bool,
    /// Print events and output as JSON lines, and finally each pod's status
    #[arg(long)]
    json: bool,
    /// Print instead of opening a pane, even in a session
    #[arg(long)]
    headless: bool,
}

fn load(args: &RunArgs) -> Result<RunnerConfig, Failure> {
    let mut config = Manifests::load(&args.files).map_err(Failure::usage)?.into_config();
    (config.allow_network, config.plain_http) = (args.allow_network, args.plain_http);
    for dir in &args.allow_host_path {
        let invalid = |error| Failure::usage(format!("invalid --allow-host-path {}: {error}", dir.display()));
        // A manifest may name the directory with or without its symbolic links resolved.
        for name in [dir.canonicalize(), std::path::absolute(dir)] {
            config.allowed_host_paths.push(name.map_err(invalid)?);
        }
    }
    config.allowed_host_paths.dedup();
    config.check_permissions().map_err(Failure::usage)?;
    Ok(config)
}

pub(crate) fn run(cli: &Cli, args: &RunArgs) -> Result<(), Failure> {
    let config = load(args)?;
    // The session cannot read this process's pipes.
    let private = ["-", "/dev/fd", "/dev/stdin", "/proc"];
    let is_shared = |path: &PathBuf| path.is_file() && !private.iter().any(|dir| path.starts_with(dir));
    if !pane::should_open(args.headless || args.json || !args.files.iter().all(is_shared)) {
        return run_headless(config, args.json);
    }
    let list = |paths: &[PathBuf]| {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_default().display().to_string();
        pane::list_setting(&Vec::from_iter(paths.iter().map(|path| absolute(path))), "\n")
    };
    let settings = [
        ("file", list(&args.files)),
        ("allow-network", args.allow_network.then(|| "true".to_owned())),
        ("allow-host-path", list(&config.allowed_host_paths)),
        ("plain-http", args.plain_http.then(|| "true".to_owned())),
    ];
    pane::open(cli, "pod", &settings, None, None)
}

fn run_headless(mut config: RunnerConfig, is_json: bool) -> Result<(), Failure> {
    qd_command::raise_descriptor_limit();
    (config.lossless_output, config.redact_output) = (true, is_json);
    let pod_count = config.pods.len();
    let mut specs = config.pods.iter().filter_map(|request| request.pod.spec.as_ref());
    let mut printer = Printer {
        is_json,
        names_pods: pod_count > 1,
        names_containers: specs
            .any(|spec| spec.containers.len() + spec.init_containers.as_ref().map_or(0, Vec::len) > 1),
        ..Printer::default()
    };
    let mut signals = signal_hook::iterator::Signals::new(qd_command::stop_signals()).map_err(Failure::failed)?;
    let runtime = qd_command::runtime("qd-pod", 1)?;
    let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
    let policy = Policy {
        restart: Restart::Never,
        command_queue: pod_count,
        ..Policy::default()
    };
    let runner = supervisor
        .start_with(
            SourceId::new("pod"),
            config,
            policy,
            super::run_when_subscribed::<Runner>,
        )
        .map_err(Failure::failed)?;
    let records = runner.subscribe(RECORD_QUEUE_CAPACITY, Overflow::Block);
    // This thread exits the process, because the main thread may be blocked on a full pipe.
    let (handle, stopper, closer) = (runtime.handle().clone(), runner.clone(), signals.handle());
    let on_signal = std::thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            handle.block_on(stopper.shutdown(STOP_TIMEOUT));
            std::process::exit(128 + signal);
        }
    });
    let result = runtime.block_on(follow(&runner, records, &mut printer, pod_count));
    supervisor.shutdown_blocking(STOP_TIMEOUT);
    closer.close();
    let _no_signal = on_signal.join();
    runtime.shutdown_background();
    if let Some(failure) = runner.last_failure() {
        return Err(Failure::failed(failure));
    }
    match result {
        Ok(code) => Failure::check_status(code.try_into().unwrap_or(1)),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(Failure::new(128 + SIGPIPE as u8, "")),
        Err(error) => Err(Failure::failed(format!("cannot write the pods' output: {error}"))),
    }
}

/// Prints records until all pods have finished or the engine has stopped, and returns the exit code.
async fn follow(
    runner: &EngineHandle<Runner>,
    mut records: Receiver<Record>,
    printer: &mut Printer,
    pod_count: usize,
) -> io::Result<i32> {
    let mut snapshots = runner.snapshots().watch();
    let mut ended = std::pin::pin!(runner.wait_state(|state| matches!(state.as_str(), "stopped" | "crashed")));
    let (mut batch, mut unstartable) = (Vec::new(), HashSet::new());
    loop {
        // A pod's records precede its final status, so the batch completes this snapshot.
        let snapshot = runner.snapshot();
        records.drain(&mut batch, RECORD_QUEUE_CAPACITY);
        for record in batch.drain(..) {
            printer.print(&record)?;
            // A node would retry, but a script needs a result.
            if matches!(text(&record, "reason"), "Failed" | "FailedMount")
                && unstartable.insert(text(&record, "uid").to_owned())
            {
                let _stopped_already = runner.call(Command::Stop(text(&record, "uid").to_owned()));
            }
        }
        printer.flush()?;
        if snapshot.pods.len() == pod_count && snapshot.pods.iter().all(|pod| pod.is_finished()) {
            for pod in snapshot.pods.iter().filter(|_| printer.is_json) {
                output::write_json(&json!({"namespace": pod.namespace, "pod": pod.name, "status": pod.status}))?;
            }
            let mut codes = snapshot.pods.iter().map(|pod| {
                if unstartable.contains(&pod.uid) {
                    Some(1)
                } else {
                    pod.exit_code()
                }
            });
            return Ok(codes.find(|code| *code != Some(0)).flatten().unwrap_or(0));
        }
        tokio::select! {
            biased;
            Some(record) = records.recv() => batch.push(record),
            _ = snapshots.changed() => {}
            _ = &mut ended => return Ok(1),
        }
    }
}

fn text<'a>(record: &'a Record, field: &str) -> &'a str {
    match record.get(field) {
        Some(Value::Str(text)) => text,
        _ => "",
    }
}

/// A buffer for standard output and error that keeps the order of their lines.
#[derive(Default)]
struct Printer {
    is_json: bool,
    names_pods: bool,
    names_containers: bool,
    buffer: Vec<u8>,
    is_stderr: bool,
    /// For standard output and error, the prefix of the line that lacks its newline.
    open_lines: [Option<String>; 2],
}

impl Printer {
    fn print(&mut self, record: &Record) -> io::Result<()> {
        let stream = text(record, "stream");
        if self.is_json {
            self.buffer
                .extend(output::json_line(&qd_recorder::export::json(record)).as_bytes());
            return Ok(());
        } else if stream.is_empty() && record.severity() < Severity::Warn && text(record, "reason") != "Pulling" {
            return Ok(());
        }
        if self.is_stderr != (stream != "stdout") {
            self.flush()?;
            self.is_stderr = !self.is_stderr;
        }
        let (pod, container) = (text(record, "pod"), text(record, "container"));
        let prefix = match (stream, self.names_pods, self.names_containers) {
            ("", ..) => format!("qd: pod {pod}: "),
            (_, true, true) => format!("[{pod}/{container}] "),
            (_, true, false) => format!("[{pod}] "),
            (_, false, true) => format!("[{container}] "),
            (_, false, false) => String::new(),
        };
        let open_line = &mut self.open_lines[usize::from(self.is_stderr)];
        if open_line.as_ref() != Some(&prefix) {
            self.buffer
                .extend(open_line.as_ref().map(|_| b'\n').iter().chain(prefix.as_bytes()));
        }
        if let reason @ ("OOMKilled" | "DeadlineExceeded" | "Evicted") = text(record, "reason") {
            write!(self.buffer, "{reason}: ")?;
        }
        self.buffer.extend_from_slice(match record.get("bytes") {
            Some(Value::Blob(bytes)) => bytes,
            _ => record.body().as_bytes(),
        });
        *open_line = record.get("partial").map(|_| prefix);
        self.buffer.extend(open_line.is_none().then_some(b'\n'));
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.buffer);
        if !self.is_stderr {
            output::write_data(&bytes).and_then(|()| io::stdout().flush())
        } else if io::IsTerminal::is_terminal(&io::stderr()) {
            io::stderr().write_all(qd_os::text::escape_controls(&String::from_utf8_lossy(&bytes)).as_bytes())
        } else {
            io::stderr().write_all(&bytes)
        }
    }
}
