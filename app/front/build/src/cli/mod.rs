//! `qd build`: runs a build here or in a pane, and exits with its result.

mod input;
mod printer;
mod turbo;

use std::io::{IsTerminal, Write};
use std::os::unix::{net::UnixStream, process::CommandExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use qd_build::{BuildOptions, BuildRequest, Builder, DiagramFormat, Plan, Response, Update};
use qd_build_graph::LogMode;
use qd_command::{Cli, Failure, ResultExt, action, control, output, pane};
use qd_os::text::escape_line;
use sha2::{Digest, Sha256};

use printer::Printer;
pub(crate) use turbo::TURBO;

const LOG_ORDERS: [&str; 3] = ["auto", "stream", "grouped"];
const PANE_TIMEOUT: Duration = Duration::from_secs(15);
const MIN_SIDE_BY_SIDE_COLUMNS: u16 = 130;
const MIN_STACKED_ROWS: u16 = 18;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, clap::Args)]
#[command(
    after_help = "On a session's terminal the build runs in a build pane, with this shell's environment. \
    The command always waits for the result, and exits with 1 if a task failed."
)]
pub(crate) struct BuildArgs {
    /// List the tasks and targets instead of building
    #[arg(long)]
    list: bool,
    /// Print what would run and why, as text or with --dry=json in turbo's format
    #[arg(long, alias = "dry-run", value_name = "FORMAT", value_parser = ["text", "json"], num_args = 0..=1)]
    #[arg(require_equals = true, default_missing_value = "text", conflicts_with_all = ["watch", "run"])]
    dry: Option<String>,
    /// Print the graph of tasks in Graphviz's format, or write it to a .dot or .mermaid file, or through Graphviz to a
    /// .svg, .png, .jpg or .pdf file
    #[arg(long, value_name = "FILE", num_args = 0..=1, conflicts_with_all = ["watch", "run", "dry", "list", "json"])]
    graph: Option<Option<PathBuf>>,
    /// Start from this directory (default: the current one)
    #[arg(long, value_name = "DIR")]
    cwd: Option<PathBuf>,
    /// Logs to print: full, hash-only, new-only, errors-only or none (default: each task's `outputLogs`)
    #[arg(long, value_name = "MODE", value_parser = |name: &str| serde_json::from_value::<LogMode>(name.into()))]
    output_logs: Option<LogMode>,
    /// Print lines as they come, or each task's together; auto groups them in GitHub Actions
    /// (default: $TURBO_LOG_ORDER, or auto)
    #[arg(long, value_name = "ORDER", value_parser = LOG_ORDERS)]
    log_order: Option<String>,
    /// Start each line with its task's name, or not; auto leaves it out in the groups of GitHub Actions (default: auto)
    #[arg(long, value_name = "PREFIX", value_parser = ["auto", "task", "none"])]
    log_prefix: Option<String>,
    /// With stream, the same as --headless (default: $TURBO_UI, or tui)
    #[arg(long, value_name = "UI", value_parser = ["tui", "stream"])]
    ui: Option<String>,
    /// Flags of turbo for features that qd does not have
    #[arg(long, hide = true, action = clap::ArgAction::Count)]
    #[arg(aliases = ["no-color", "no-update-notifier", "skip-infer", "dangerously-disable-package-manager-check"])]
    no_daemon: u8,
    /// Print each BUCK target's outputs; progress goes to standard error
    #[arg(long, conflicts_with = "watch")]
    show_output: bool,
    /// Run the BUCK target once it is built; progress goes to standard error
    #[arg(long, conflicts_with_all = ["watch", "test"])]
    run: bool,
    /// Print events as JSON lines
    #[arg(long, conflicts_with_all = ["show_output", "run"])]
    json: bool,
    /// Print instead of using a pane, even in a session
    #[arg(long)]
    headless: bool,
    #[command(flatten)]
    options: BuildOptions,
    /// Whether qd runs as `turbo`, which builds no BUCK targets and exits with a failed task's status.
    #[arg(skip)]
    is_turbo: bool,
}

#[derive(clap::Subcommand)]
pub(crate) enum BuildCommands {
    /// Run the tasks of turbo.json or the targets of BUCK files with a cache, and show why each ran
    Build(Box<BuildArgs>),
}

impl qd_command::Command for BuildCommands {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Build(args) = self;
        run(Some(cli), &args)
    }
}

/// Runs the command. Without `cli`, there is no session and the build is headless.
fn run(cli: Option<&Cli>, args: &BuildArgs) -> Result<(), Failure> {
    let start = args.cwd.as_deref().unwrap_or(".".as_ref());
    let directory = start
        .canonicalize()
        .context(format_args!("cannot open {}", start.display()))?;
    let mut request = BuildRequest::new(args.options.clone(), directory);
    request.has_terminal = std::io::stdout().is_terminal();
    let root = request.root().map_err(Failure::failed)?;
    let (is_buck, is_quiet) = (request.is_buck(), args.run || args.show_output);
    if is_buck && args.is_turbo {
        return Err(Failure::failed(
            "BUCK targets are unsupported as `turbo`, which needs a turbo.json: use `qd build`",
        ));
    } else if is_quiet && !is_buck {
        return Err(Failure::usage(
            "--run and --show-output need a BUCK target, such as //app:main",
        ));
    } else if is_buck && !(args.run || args.options.test || args.options.arguments.is_empty()) {
        return Err(Failure::usage(
            "arguments after -- need --run or --test with BUCK targets",
        ));
    } else if args.list || (is_buck && args.options.targets.is_empty()) {
        list(&request, args.json)?;
        return args
            .list
            .then_some(())
            .ok_or_else(|| Failure::usage("nothing was built: name a target, or //... for all"));
    } else if let Some(format) = &args.dry {
        return dry_run(&request, args.json || format == "json");
    } else if let Some(file) = &args.graph {
        return graph(&request, file.as_deref());
    }
    let ui = args
        .ui
        .clone()
        .or_else(|| std::env::var("TURBO_UI").ok().filter(|_| !is_buck));
    let is_streamed = matches!(ui.as_deref(), Some("stream" | "false" | "0"));
    if let Some(cli) = cli
        && pane::should_open(args.headless || args.json || is_quiet || is_streamed)
    {
        return run_in_pane(cli, &request, &root.display().to_string());
    }
    run_headless(request, args)
}

fn list(request: &BuildRequest, is_json: bool) -> Result<(), Failure> {
    let targets = qd_build::list_targets(request, &AtomicBool::new(false)).map_err(Failure::failed)?;
    if is_json {
        output::print_json(&serde_json::json!(targets));
    } else {
        let row =
            |it: &qd_build::Target| Vec::from([&it.name, &it.kind, &it.description].map(|text| escape_line(text)));
        let rows = Vec::from_iter(targets.iter().map(row));
        output::print_table(&["NAME", "KIND", "DESCRIPTION"], &rows);
    }
    Ok(())
}

fn graph(request: &BuildRequest, file: Option<&Path>) -> Result<(), Failure> {
    let extension = file.map_or("dot", |file| {
        file.extension().and_then(|it| it.to_str()).unwrap_or_default()
    });
    let (format, is_image) = match extension {
        "dot" | "gv" => (DiagramFormat::Dot, false),
        "mermaid" | "mmd" => (DiagramFormat::Mermaid, false),
        "svg" | "png" | "jpg" | "pdf" => (DiagramFormat::Dot, true),
        _ => {
            return Err(Failure::usage(
                "unsupported --graph file: expected .dot, .mermaid, .svg, .png, .jpg or .pdf",
            ));
        }
    };
    let plan = Plan::for_dry_run(request, &AtomicBool::new(false)).map_err(Failure::failed)?;
    plan.warnings
        .iter()
        .for_each(|message| output::print_stderr(&format!("warning: {message}")));
    let text = plan.diagram(format);
    let Some(file) = file.map(|file| request.directory.join(file)) else {
        output::print_data(&text);
        return Ok(());
    };
    if !is_image {
        return std::fs::write(&file, text).context(format_args!("cannot write {}", file.display()));
    }
    let mut dot = std::process::Command::new("dot");
    dot.arg(format!("-T{extension}"))
        .arg("-o")
        .arg(&file)
        .stdin(Stdio::piped());
    let mut child = dot.spawn().context("cannot run Graphviz's `dot`, which draws images")?;
    let written = child.stdin.take().map(|mut input| input.write_all(text.as_bytes()));
    let status = child.wait().context("cannot wait for `dot`")?;
    if status.success() && matches!(written, Some(Ok(()))) {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "cannot write {}: `dot` failed with {status}",
        file.display()
    )))
}

fn dry_run(request: &BuildRequest, is_json: bool) -> Result<(), Failure> {
    let plan = Plan::for_dry_run(request, &AtomicBool::new(false)).map_err(Failure::failed)?;
    let warn = |message: &str| output::print_stderr(&format!("warning: {message}"));
    plan.warnings.iter().for_each(|message| warn(message));
    let listener = move |update: Update<'_>| {
        if let Update::Warning(message) = update {
            warn(message)
        }
    };
    let document = plan.dry_run(Box::new(listener)).map_err(Failure::failed)?;
    if is_json {
        output::print_json(&format_args!("{document:#}"));
        return Ok(());
    }
    let tasks = document["tasks"].as_array().into_iter().flatten();
    let row = |task: &serde_json::Value| {
        let (cache, reason) = (&task["cache"]["status"], &task["reasons"][0]);
        Vec::from([&task["taskId"], cache, reason, &task["command"]].map(output::cell))
    };
    let rows = Vec::from_iter(tasks.filter(|task| task["command"] != "<NONEXISTENT>").map(row));
    output::print_table(&["TASK", "CACHE", "WHY", "COMMAND"], &rows);
    Ok(())
}

/// Sends the request to the session's first idle pane of this project, which is opened if there is none.
fn run_in_pane(cli: &Cli, request: &BuildRequest, root: &str) -> Result<(), Failure> {
    let session = cli.session_name().unwrap_or_default();
    let hash = Sha256::digest(format!("{session:?} {root}"));
    let prefix = hex::encode(&hash[..6]);
    let failed = |error| Failure::failed(format!("cannot build in a pane: {error}; --headless builds here"));
    // Half of a narrow terminal has no room for the reasons.
    let size = rustix::termios::tcgetwinsize(std::io::stdout());
    let is_below = size.is_ok_and(|size| size.ws_col < MIN_SIDE_BY_SIDE_COLUMNS && size.ws_row >= MIN_STACKED_ROWS);
    output::print_stderr("building in the build pane; Ctrl-C here cancels");
    for name in (0..).map(|number: u32| format!("{prefix}-{number}")) {
        let path = control::socket_dir("build")?.join(format!("{name}.sock"));
        let (mut stream, started) = (UnixStream::connect(&path), Instant::now());
        if stream.is_err() {
            let settings = [("path", Some(root.to_owned())), ("socket", Some(name))];
            let mut action = pane::open_action(&session, "build", &settings, None, is_below.then_some("down"));
            // Ctrl-C and the next command are for the shell.
            if action.first().is_some_and(|name| name == "new-pane") {
                action.push("--no-focus".to_owned());
            }
            action::send(cli, action, |_pane_id| {})?;
        }
        while stream.is_err() && started.elapsed() < PANE_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
            stream = UnixStream::connect(&path);
        }
        if let Response::Ended { summary, error } =
            stream.and_then(|to| qd_build::submit(&to, request)).map_err(failed)?
        {
            output::print_data(&summary.unwrap_or_default());
            return error.map_or(Ok(()), |error| Err(Failure::failed(error)));
        }
    }
    Err(Failure::failed("cannot build in a pane: all are busy"))
}

fn run_headless(mut request: BuildRequest, args: &BuildArgs) -> Result<(), Failure> {
    let (printer, lines) = Printer::new(args, request.is_buck());
    let (listener, cancel) = (printer.clone(), &printer.cancel);
    let input = Arc::new(input::Forwarder::default());
    let forwarder = Arc::clone(&input);
    let mut builder = Builder::new(Box::new(move |update| {
        forwarder.observe(update);
        listener.print(update);
    }));
    input.connect(builder.control());
    let snapshot = builder.snapshots();
    printer
        .handle_signals(builder.control())
        .context("cannot install signal handlers")?;
    let writer = printer
        .start(lines, Box::new(builder.snapshots()))
        .map_err(Failure::failed)?;
    let mut watch_error = None;
    while watch_error.is_none() && !cancel.load(Ordering::Relaxed) {
        let state = builder.build(&request, None, cancel);
        if !request.options.watch && state.counts().running > 0 {
            builder.wait_persistent(cancel);
        }
        printer.print_summary(&snapshot(), request.options.watch);
        if !request.options.watch {
            break;
        }
        request.options.force = false;
        let mut is_needed = Ok(false);
        while matches!(is_needed, Ok(false)) && !cancel.load(Ordering::Relaxed) {
            is_needed = builder.needs_build(&request, POLL_INTERVAL * 2, cancel);
        }
        watch_error = is_needed.err();
    }
    let state = snapshot();
    let targets = builder.plan().map(|plan| plan.targets.clone()).unwrap_or_default();
    drop(builder);
    printer.finish(writer)?;
    if let Some(error) = watch_error {
        return Err(Failure::failed(error));
    } else if !state.is_success() {
        let codes = state.failed().filter_map(|task| task.result.exit_code);
        let highest = codes.filter_map(|code| u8::try_from(code).ok()).max();
        let status = highest.filter(|code| args.is_turbo && *code > 0).unwrap_or(1);
        return Err(Failure::new(status, ""));
    }
    for target in targets.iter().filter(|_| args.show_output) {
        for path in &target.outputs {
            output::print_data(&format!("{} {path}\n", target.label));
        }
    }
    let target = match &targets[..] {
        _ if !args.run => return Ok(()),
        [only] => only,
        all => {
            return Err(Failure::usage(format!(
                "--run needs one target, but {} match",
                all.len()
            )));
        }
    };
    let no_command = || Failure::failed(format!("cannot run {}: it has no RunInfo", target.label));
    let command = target.run.as_ref().ok_or_else(no_command)?;
    let (program, arguments) = command.arguments.split_first().ok_or_else(no_command)?;
    // The command's paths start at the root, but it runs in the caller's directory, as with `buck2 run`.
    let absolute = |word: &String| {
        if word.contains('/') && state.root.join(word).exists() {
            state.root.join(word)
        } else {
            word.into()
        }
    };
    let mut process = std::process::Command::new(absolute(program));
    process
        .args(arguments.iter().map(absolute))
        .args(&args.options.arguments)
        .envs(&command.env);
    Err(process.current_dir(&request.directory).exec()).context(format_args!("cannot run {program}"))
}
