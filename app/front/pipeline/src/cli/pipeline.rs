//! `qd logs run`, `validate`, `graph`, `test` and `vrl`.

use std::{
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use qd_command::{
    Failure, ResultExt,
    output::{print_data, print_stderr},
};
use qd_core::Severity;
use qd_pipeline::{Error, Options, Pipeline, Plan, facade};
use qd_pipeline_config::{ConfigError, ConfigPath, Files, Format, Interpolation, LoadOptions, load};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tokio::sync::broadcast::error::RecvError;

use super::args::{ConfigArgs, GraphArgs, GraphFormat, RunArgs, ValidateArgs, VrlArgs};

/// How often `--watch-config` polls the files.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

impl ConfigArgs {
    fn paths(&self) -> Vec<ConfigPath> {
        let files = |list: &[PathBuf], f: Option<Format>| -> Vec<ConfigPath> {
            list.iter().map(|p| ConfigPath::File(p.clone(), f)).collect()
        };
        let mut out = files(&self.config, None);
        out.extend(files(&self.files, None));
        out.extend(files(&self.config_toml, Some(Format::Toml)));
        out.extend(files(&self.config_yaml, Some(Format::Yaml)));
        out.extend(files(&self.config_json, Some(Format::Json)));
        out.extend(self.config_dir.iter().map(|d| ConfigPath::Dir(d.clone())));
        if out.is_empty() {
            out.push(ConfigPath::File(PathBuf::from(qd_pipeline_config::DEFAULT_PATH), None));
        }
        out
    }

    fn options(&self) -> LoadOptions {
        LoadOptions {
            interpolation: if self.dangerously_allow_env_var_interpolation || allowed_by_environment() {
                Interpolation::by_environment()
            } else {
                Interpolation::default()
            },
            ..LoadOptions::default()
        }
    }
}

/// Returns true if Vector's variable for `--dangerously-allow-env-var-interpolation` is set.
fn allowed_by_environment() -> bool {
    std::env::var("VECTOR_DANGEROUSLY_ALLOW_ENV_VAR_INTERPOLATION").is_ok_and(|v| matches!(v.as_str(), "true" | "1"))
}

fn rendered(files: &Files, errors: &[ConfigError]) -> String {
    let all: Vec<String> = errors.iter().map(|e| files.render(e)).collect();
    all.join("\n")
}

/// Loads the configuration and plans the topology. Errors are rendered with their source locations.
pub(super) fn plan(a: &ConfigArgs) -> Result<(Plan, Files, Vec<ConfigError>), Failure> {
    let catalog = facade::full_catalog();
    let loaded = load(&a.paths(), &a.options())
        .map_err(|e| Failure::failed(rendered(&e.files, &facade::load_errors(&e, &catalog))))?;
    let plan = Plan::new(&loaded.config, &catalog).map_err(|e| Failure::failed(rendered(&loaded.files, &e)))?;
    let mut warnings = loaded.warnings;
    warnings.extend(plan.warnings.iter().cloned());
    Ok((plan, loaded.files, warnings))
}

pub(super) fn print_warnings(files: &Files, warnings: &[ConfigError]) {
    for warning in warnings {
        print_stderr(&format!("warning: {}", files.render(warning)));
    }
}

pub(super) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    qd_command::runtime("qd-logs", 2)
}

pub(crate) fn validate(a: &ValidateArgs) -> Result<(), Failure> {
    let (plan, files, warnings) = plan(&a.config)?;
    print_warnings(&files, &warnings);
    let errors = runtime()?.block_on(build_all(&plan, &files, !a.no_environment));
    if !errors.is_empty() {
        return Err(Failure::failed(errors.join("\n")));
    }
    if a.deny_warnings && !warnings.is_empty() {
        let message = format!("{} warnings treated as errors (--deny-warnings)", warnings.len());
        return Err(Failure::failed(message));
    }
    print_data("Validated\n");
    Ok(())
}

/// Builds and drops every component, which compiles programs, binds sockets and opens files. Returns the errors.
///
/// Without the environment only transforms are built, and one that needs a missing file gets a warning.
async fn build_all(plan: &Plan, files: &Files, has_environment: bool) -> Vec<String> {
    let telemetry = qd_pipeline_model::Telemetry::new();
    let log = qd_pipeline_model::InternalLog::new();
    let context = |common: &qd_pipeline::ComponentPlan, kind: &str| qd_pipeline_model::Context {
        id: common.id.clone(),
        globals: plan.globals.clone(),
        telemetry: telemetry.component(&common.id, kind, &common.kind),
        log: log.component(&common.id),
        aborted: Arc::default(),
    };
    let (tables, has_tables) = match plan.load_tables() {
        Ok(tables) => (tables, true),
        Err(e) if has_environment => return vec![e.to_string()],
        Err(_) => (qd_pipeline::LoadedTables::default(), false),
    };
    let needs_environment = |e: &qd_pipeline_model::BuildError| {
        e.message.starts_with("cannot read VRL program") || !has_tables && e.message.contains("enrichment_table")
    };
    let mut errors = Vec::new();
    let mut note = |common: &qd_pipeline::ComponentPlan, e: &qd_pipeline_model::BuildError| {
        errors.push(files.render(&plan.place(&common.id, e)));
    };
    for s in plan.sources.values().filter(|_| has_environment) {
        if let Err(e) = tables.within_future(s.config.build(context(&s.common, "source"))).await {
            note(&s.common, &e);
        }
    }
    for t in plan.transforms.values() {
        match tables.within(|| t.config.build(context(&t.common, "transform"))) {
            Err(e) if !has_environment && needs_environment(&e) => {
                print_stderr(&format!(
                    "warning: transform `{}` was not compiled: a file that it needs cannot be read",
                    t.common.id
                ));
            }
            Err(e) => note(&t.common, &e),
            Ok(_) => {}
        }
    }
    for s in plan.sinks.values().filter(|_| has_environment) {
        if let Err(e) = tables.within_future(s.config.build(context(&s.common, "sink"))).await {
            note(&s.common, &e);
        }
    }
    errors
}

pub(crate) fn graph(a: &GraphArgs) -> Result<(), Failure> {
    let (plan, ..) = plan(&a.config)?;
    let language = match a.format {
        GraphFormat::Dot => facade::GraphFormat::Dot,
        GraphFormat::Mermaid => facade::GraphFormat::Mermaid,
    };
    print_data(&facade::graph(&plan, language));
    Ok(())
}

pub(crate) fn test(a: &ConfigArgs) -> Result<(), Failure> {
    let results = facade::test(&a.paths(), &a.options(), &facade::full_catalog())
        .map_err(|r| Failure::failed(r.errors.join("\n")))?;
    if results.is_empty() {
        print_data("no tests found\n");
        return Ok(());
    }
    print_data("Running tests\n");
    for r in &results {
        let outcome = if r.passed() { "passed" } else { "failed" };
        print_data(&format!("test {} ... {outcome}\n", r.name));
    }
    for r in results.iter().filter(|r| !r.inspections.is_empty()) {
        print_data(&format!("\ninspections of {}:\n{}\n", r.name, r.inspections.join("\n")));
    }
    let failed: Vec<_> = results.iter().filter(|r| !r.passed()).collect();
    for r in &failed {
        print_data(&format!("\nfailures of {}:\n{}\n", r.name, r.errors.join("\n")));
    }
    if failed.is_empty() {
        return Ok(());
    }
    let (failed, total) = (failed.len(), results.len());
    Err(Failure::failed(format!("{failed} of {total} tests failed")))
}

pub(crate) fn vrl(a: &VrlArgs) -> Result<(), Failure> {
    let mut program = a.program.clone();
    if let Some(file) = &a.file {
        let text = qd_os::input::read_text(file, qd_pipeline_config::MAX_FILE_BYTES);
        program = Some(text.context(format_args!("cannot read {}", file.display()))?);
    }
    let mut objects = Vec::new();
    if let Some(input) = &a.input {
        let text = std::fs::read_to_string(input).context(format_args!("cannot read {}", input.display()))?;
        for (i, line) in text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty()) {
            let json: serde_json::Value =
                serde_json::from_str(line).context(format_args!("{}:{}", input.display(), i + 1))?;
            objects.push(qd_pipeline_model::Value::from(json));
        }
    }
    let empty = || qd_pipeline_model::Value::Object(Default::default());
    if let Some(program) = program {
        if objects.is_empty() {
            objects.push(empty());
        }
        for object in objects {
            let mut repl = qd_pipeline_vrl::Repl::new(object, a.timezone.clone());
            let result = repl.eval(&program);
            let shown = if a.print_object {
                repl.object().to_string()
            } else {
                result
            };
            print_data(&format!("{}\n", shown.trim_end()));
        }
        return Ok(());
    }
    let mut repl = qd_pipeline_vrl::Repl::new(objects.into_iter().next().unwrap_or_else(empty), a.timezone.clone());
    let mut line = String::new();
    let interactive = io::stdin().is_terminal();
    loop {
        if interactive {
            print_data("$ ");
        }
        line.clear();
        let length = io::stdin().read_line(&mut line).context("cannot read standard input")?;
        match line.trim() {
            "" if length > 0 => {}
            "" | "exit" | "quit" => return Ok(()),
            "help" => print_data(
                "Enter one VRL expression per line. `.` is the event, which persists between lines. Type exit to quit.\n",
            ),
            text => print_data(&format!("{}\n", repl.eval(text).trim_end())),
        }
    }
}

/// Prints a message of the pipeline's internal log to standard error.
pub(super) fn print_log_event(e: &qd_pipeline_model::InternalEvent) {
    let fields: String = e.fields.iter().map(|(k, v)| format!(" {k}={v}")).collect();
    let component = if e.component.is_empty() {
        String::new()
    } else {
        format!(" {}:", e.component)
    };
    let text = format!(
        "{} {:5}{component} {}{fields}",
        e.time.format("%Y-%m-%dT%H:%M:%S%.3fZ"),
        e.severity.name().to_uppercase(),
        e.message
    );
    let _closed = writeln!(io::stderr(), "{}", qd_logs_view::plain(&text));
}

/// Returns the latest modification time of these paths, including directory entries.
fn newest(paths: &[ConfigPath]) -> Option<SystemTime> {
    fn modified(path: &Path, depth: u8) -> Option<SystemTime> {
        let meta = std::fs::metadata(path).ok()?;
        let own = meta.modified().ok();
        if !meta.is_dir() || depth == 0 {
            return own;
        }
        let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
        entries.filter_map(|e| modified(&e.path(), depth - 1)).chain(own).max()
    }
    let existing = paths.iter().flat_map(ConfigPath::existing_paths);
    existing.filter_map(|path| modified(&path, 3)).max()
}

/// A command from a signal or the file watcher.
enum PipelineCommand {
    Stop,
    Reload,
}

pub(crate) fn run(a: &RunArgs) -> Result<(), Failure> {
    qd_command::raise_descriptor_limit();
    let (mut plan, files, warnings) = plan(&a.config)?;
    plan.require_healthy |= a.require_healthy;
    print_warnings(&files, &warnings);
    let min_severity = match i16::from(a.quiet) - i16::from(a.verbose) {
        2.. => Severity::Error,
        1 => Severity::Warn,
        0 => Severity::Info,
        -1 => Severity::Debug,
        _ => Severity::Trace,
    };
    let options = Options {
        shutdown_deadline: a.graceful_shutdown_limit_secs,
        ..Options::default()
    };
    let log = options.log.clone();
    let mut messages = log.subscribe();
    let (commands, mut received) = tokio::sync::mpsc::channel(4);
    let mut signals =
        signal_hook::iterator::Signals::new([SIGINT, SIGTERM, SIGHUP]).context("cannot install signal handlers")?;
    let by_signal = commands.clone();
    std::thread::spawn(move || {
        for s in signals.forever() {
            let command = match s {
                SIGHUP => PipelineCommand::Reload,
                _ => PipelineCommand::Stop,
            };
            if by_signal.blocking_send(command).is_err() {
                return;
            }
        }
    });
    if a.watch_config {
        let paths = a.config.paths();
        std::thread::spawn(move || {
            let mut seen = newest(&paths);
            loop {
                std::thread::sleep(WATCH_INTERVAL);
                let now = newest(&paths);
                if std::mem::replace(&mut seen, now) != now && commands.blocking_send(PipelineCommand::Reload).is_err()
                {
                    return;
                }
            }
        });
    }
    let name = a.name.clone().unwrap_or_else(|| std::process::id().to_string());
    runtime()?.block_on(async move {
        let printer = tokio::spawn(async move {
            loop {
                match messages.recv().await {
                    Ok(e) if e.severity >= min_severity => print_log_event(&e),
                    Ok(_) => {}
                    Err(RecvError::Lagged(n)) => print_stderr(&format!("{n} log messages were dropped")),
                    Err(RecvError::Closed) => return,
                }
            }
        });
        let (listener, _socket_file) = super::control::listen(&name)?;
        let started = Pipeline::start(plan.clone(), options).await;
        let pipeline = started.map_err(|e| explain(&plan, &files, &e))?;
        tokio::spawn(super::control::serve(listener, pipeline.clone()));
        let ended = loop {
            tokio::select! {
                ended = pipeline.wait() => break ended.map_err(|e| explain(&plan, &files, &e)),
                command = received.recv() => match command {
                    Some(PipelineCommand::Reload) => reload(&pipeline, &a.config).await,
                    Some(PipelineCommand::Stop) | None => break Ok(pipeline.stop().await),
                },
            }
        };
        // Let the last log messages print before exiting.
        tokio::task::yield_now().await;
        drop(pipeline);
        drop(log);
        let _in_time = tokio::time::timeout(Duration::from_millis(200), printer).await;
        let report = ended?;
        if report.lost_events() > 0 {
            return Err(Failure::failed(format!(
                "{} events were not delivered before the deadline",
                report.lost_events()
            )));
        }
        Ok(())
    })
}

fn explain(plan: &Plan, files: &Files, e: &Error) -> Failure {
    Failure::failed(facade::explain(e, plan, files))
}

/// Loads and applies the configuration again, and logs the outcome.
async fn reload(pipeline: &Pipeline, args: &ConfigArgs) {
    let log = pipeline.log().clone();
    match try_reload(pipeline, args.clone()).await {
        Ok(summary) => log.emit(Severity::Info, summary, Vec::new()),
        Err(failure) => log.emit(Severity::Error, failure.text, Vec::new()),
    }
}

async fn try_reload(pipeline: &Pipeline, args: ConfigArgs) -> Result<String, Failure> {
    // Reading files may block.
    let loaded = tokio::task::spawn_blocking(move || plan(&args)).await;
    let loaded = loaded.context("cannot read the configuration")?;
    let (plan, files, _) = loaded.context("cannot load the new configuration; the current one stays active")?;
    let applied = pipeline.reload(plan.clone()).await;
    let applied = applied.map_err(|e| explain(&plan, &files, &e));
    let changes = applied.context("cannot apply the new configuration; the current one stays active")?;
    let (added, removed) = (changes.added.len(), changes.removed.len());
    let (changed, kept) = (changes.changed.len(), changes.kept.len());
    Ok(format!(
        "configuration reloaded: {added} added, {removed} removed, {changed} changed, {kept} unchanged"
    ))
}
